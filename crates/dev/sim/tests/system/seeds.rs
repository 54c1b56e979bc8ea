//! Runs the simulation in the test suite with fixed and new seeds. Also checks that runs are deterministic.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ilmenite_sim::run::{Trace, run_seed};
use ilmenite_testkit::by_tier;

/// Runs seeds on all cores until the range or the time is exhausted, and returns the number of seeds run. A
/// failing seed panics with the command that reproduces it.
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
                        "{report}\nreproduce with: cargo run --release -p ilmenite-sim -- --seed {seed}"
                    );
                }
            });
        }
    });
    ran.into_inner()
}

/// The long tier runs enough seeds to cover every kind of fault. Regression tests for bugs that seeds exposed
/// are in `scenarios.rs`.
#[test]
fn fixed_seeds_pass() {
    // In the fast tier, `new_seeds_pass` runs seed 1, and the test of determinism runs seeds 3 and 4.
    for seeds in by_tier([2..3, 5..6], [0..20, 20..40]) {
        let count = seeds.end - seeds.start;
        assert_eq!(run(seeds, Duration::from_secs(600)), count);
    }
}

/// Guards against an insert that waits for a lock skipping its unique keys, because its hidden row id is in use.
#[test]
fn seed_with_a_reused_row_id_passes() {
    assert_reaches(
        &[384, 427, 503, 507, 547],
        &["waiting insert finds its row id in use"],
    );
}

/// The seeds that `fixed_seeds_pass` runs in the fast tier have no FULLTEXT indexes.
#[test]
fn seed_with_fulltext_indexes_passes() {
    assert!(ilmenite_sim::settings::Settings::of(8, None).fulltext);
    run(8..9, Duration::from_secs(600));
}

#[test]
fn seeds_exchange_partitions_with_and_without_a_copy() {
    let marks = [
        "exchange swapped ids",
        "exchange copied rows",
        "exchange rejected a concurrent write",
    ];
    assert_reaches(&[19, 62, 23, 58, 6, 10, 36, 45], &marks);
}

#[test]
fn seeds_build_a_spatial_index() {
    assert_reaches(
        &[136, 201, 32, 97, 110, 149, 162, 188],
        &["SPATIAL index checked"],
    );
}

#[test]
fn seeds_train_a_vector_index() {
    assert_reaches(&[204, 243, 269, 334, 360, 386], &["trained VECTOR index checked"]);
}

/// Runs the seeds in order until they have reached all marks. Each must pass. The first seed should suffice, and
/// the others take over when a change to the code gives it another course.
fn assert_reaches(seeds: &[u64], marks: &[&str]) {
    let mut missing = marks.to_vec();
    for seed in seeds {
        let report = run_seed(*seed, None, Trace::No);
        assert!(report.passed(), "{report}");
        missing.retain(|mark| !report.marks.contains(mark));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed reaches {missing:?}; find another with: ilmenite-sim --seeds 0..1000 --mark NAME");
}

/// Runs consecutive seeds from the seed of the test run, which is new in a search.
#[test]
fn new_seeds_pass() {
    let from = ilmenite_testkit::seed();
    assert!(run(from..by_tier(from + 1, u64::MAX), Duration::from_secs(8)) > 0);
}

#[test]
fn same_seed_produces_the_same_events() {
    let other = run_seed(4, None, Trace::No);
    assert!(other.passed(), "{other}");
    let mut hashes = vec![other.hash];
    for seed in by_tier(vec![3], vec![3, 7, 11, 19, 191]) {
        let (one, two) = (run_seed(seed, None, Trace::No), run_seed(seed, None, Trace::Keep));
        assert_eq!((one.hash, one.events), (two.hash, two.events), "seed {seed}");
        assert!(one.passed() && one.events > 1000, "{one}");
        assert!(!hashes.contains(&one.hash), "seed {seed}");
        hashes.push(one.hash);
    }
}
