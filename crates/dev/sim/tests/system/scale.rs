//! Tests the simulation of very large builds, and the memory measurements that it relies on.

use ilmenite_sim::heap::{self, UnmeteredMutex};
use ilmenite_sim::link::Link;
use ilmenite_sim::run::{Trace, run_course};
use ilmenite_sim::scale::{Growth, ScaleReport, ScaleSettings, run_scale};
use ilmenite_sim::settings::Settings;
use ilmenite_testkit::by_tier;

const GB: u64 = 1_000_000_000;

fn simulate(index_bytes: u64, workers: usize) -> ScaleReport {
    let settings = ScaleSettings {
        seed: 0,
        index_bytes,
        workers,
    };
    let report = run_scale(settings).unwrap_or_else(|violations| panic!("{violations:#?}"));
    println!("{report}");
    let attempts: u64 = report.steps.iter().map(|step| step.attempts).sum();
    assert!(attempts > report.work().subtasks, "the faults had no effect");
    report
}

#[test]
fn a_larger_build_costs_the_owner_and_the_nodes_little_more() {
    let (small, large, workers) = by_tier((50 * GB, 150 * GB, 4), (2_000 * GB, 200_000 * GB, 200));
    let (small, large) = (simulate(small, workers), simulate(large, workers));
    let mut growth = Growth::between(&small, &large);
    assert!(large.owner_peak_bytes < 64 << 20, "{large}");
    // The owner's memory stops growing only when its pages are full, which they are not in the fast tier.
    growth.owner_memory = by_tier(1.0, growth.owner_memory);
    assert!(growth.is_within_limit(), "{growth}");
    // In the fast tier, one of four workers is slow, and a lease is a large part of the build's duration.
    assert!(large.efficiency() > by_tier(0.4, 0.85), "{large}");
}

#[test]
fn memory_is_charged_to_the_node_whose_task_allocated_it() {
    const MIB: u64 = 1 << 20;
    let megabytes = |count: u64| std::hint::black_box(vec![1_u8; (count * MIB) as usize]);
    let course = |_| async move {
        let of_first = tokio::spawn(async move {
            let early = megabytes(2);
            Link::new(1).running().await;
            drop(megabytes(3));
            let store = UnmeteredMutex::new(Vec::new());
            store.lock().push(megabytes(20));
            early
        });
        let early = of_first.await.expect("the task ends");
        assert_eq!(heap::usage_of(1).live_bytes / MIB, 2);
        let of_second = tokio::spawn(async move {
            Link::new(2).running().await;
            drop((early, megabytes(1)));
        });
        of_second.await.expect("the task ends");
        let [first, second] = [1, 2].map(heap::usage_of);
        assert_eq!((first.live_bytes / MIB, first.peak_bytes / MIB), (0, 5));
        assert_eq!((second.live_bytes / MIB, second.peak_bytes / MIB), (0, 1));
    };
    heap::measure(|| run_course(Settings::still(0, 0), Trace::No, course));
}
