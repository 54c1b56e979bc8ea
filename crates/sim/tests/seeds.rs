//! The simulation as part of the suite: a fixed set of seeds and some new ones, repeatability, and that what is broken on
//! purpose is found.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ilmenite_sim::mutation::Mutation;
use ilmenite_sim::run::{Trace, run_seed};

/// Runs the seeds, on all cores, until they or the time are used up; stops at the first failure and says how to repeat it.
fn run(seeds: std::ops::Range<u64>, time: Duration) -> u64 {
    let (next, ran) = (AtomicU64::new(seeds.start), AtomicU64::new(0));
    let deadline = Instant::now() + time;
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while Instant::now() < deadline {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let report = run_seed(seed, None, Trace::No);
                    ran.fetch_add(1, Ordering::Relaxed);
                    assert!(
                        report.passed(),
                        "{report}\nagain: cargo run --release -p ilmenite-sim -- --seed {seed}"
                    );
                }
            });
        }
    });
    ran.into_inner()
}

/// Enough for every kind of trouble. What seeds have found is in `scenarios`.
/// Against F74 of docs/faults.md.
#[test]
fn a_fixed_set_passes() {
    assert_eq!(run(0..40, Duration::from_secs(600)), 40);
}

/// An owner's scan that was slow, while time jumped and its node froze, came when the versions at its timestamp were gone:
/// a permanent error, by which the job was rolled back, until such errors were made ones that pass.
#[test]
fn a_seed_with_a_read_that_came_too_late_passes() {
    run(29_567..29_568, Duration::from_secs(600));
}

/// A node for which the definition of a table did not parse took it for one without indexes: entries of a partition that was emptied
/// stayed in an index over all partitions.
#[test]
fn a_seed_with_an_unreadable_table_in_partitions_passes() {
    run(710_639..710_640, Duration::from_secs(600));
}

/// No job was left to wait for, so the tables were looked at before the only node had tried their definitions again.
#[test]
fn a_seed_whose_troubles_end_with_an_unreadable_table_passes() {
    run(869..870, Duration::from_secs(600));
}

/// Others each time: `ILMENITE_SIM_SEED` repeats one.
#[test]
fn new_seeds_pass() {
    match std::env::var("ILMENITE_SIM_SEED")
        .ok()
        .and_then(|s| s.parse().ok())
    {
        Some(seed) => drop(run(seed..seed + 1, Duration::from_secs(600))),
        None => {
            let from = ilmenite_base::clock::wall_ms();
            assert!(run(from..u64::MAX, Duration::from_secs(8)) > 0);
        }
    }
}

#[test]
fn a_seed_repeats_itself() {
    for seed in [3, 7, 11] {
        let (one, two) = (run_seed(seed, None, Trace::No), run_seed(seed, None, Trace::Keep));
        assert_eq!((one.hash, one.events), (two.hash, two.events), "seed {seed}");
        assert!(one.events > 1000);
    }
    let (one, other) = (run_seed(3, None, Trace::No), run_seed(4, None, Trace::No));
    assert_ne!(one.hash, other.hash);
}

/// Each mutation must be found, within so many seeds: by the seed that is known to, unless a changed simulation means
/// something else by it.
/// Against P10 of docs/faults.md.
#[test]
fn what_is_broken_on_purpose_is_found() {
    for mutation in Mutation::ALL {
        let known = match mutation {
            Mutation::NoReconcile => 118,
            Mutation::NoLeaseCheck => 11,
            Mutation::ErrorIsEmpty => 48,
            Mutation::GapInRanges | Mutation::LockRecordsLeft => 1,
            Mutation::GoesOnWriting => 4,
            Mutation::EntriesLeft => 19,
            // It takes two rows that meet at a certain moment: see partitions.rs.
            Mutation::MovesForgotten => continue,
            Mutation::NoFencing | Mutation::InputsDeletedEarly => 0,
        };
        let found = first_to_fail(mutation, known..known + 1).or_else(|| first_to_fail(mutation, 0..600));
        assert!(found.is_some(), "{mutation:?} was not found");
        println!("{mutation:?}: {}", found.unwrap_or_default());
    }
}

/// The first of the seeds, about, that fails, with what it found.
fn first_to_fail(mutation: Mutation, seeds: std::ops::Range<u64>) -> Option<String> {
    let next = AtomicU64::new(seeds.start);
    let found = Mutex::new(None);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while found.lock().is_ok_and(|found| found.is_none()) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let report = run_seed(seed, Some(mutation), Trace::No);
                    if let (Some(first), Ok(mut found)) = (report.violations.first(), found.lock()) {
                        *found = Some(format!("seed {seed}: {first}"));
                    }
                }
            });
        }
    });
    found.into_inner().ok().flatten()
}
