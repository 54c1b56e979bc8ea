//! Runs the simulation of TiKV clients.

use ilmenite_sim::run::Trace;
use ilmenite_sim::tikv::run_seed;
use ilmenite_testkit::by_tier;

#[test]
fn commits_and_ingests_survive_store_and_client_failures() {
    let seeds = by_tier(12, 500);
    let (mut commits, mut ingests) = (0, 0);
    for seed in 0..seeds {
        let report = run_seed(seed, Trace::No);
        assert!(
            report.passed(),
            "{report}\nreproduce with: cargo run --release -p ilmenite-sim -- --tikv --seed {seed}"
        );
        commits += report.commits;
        ingests += report.jobs;
    }
    assert!(
        commits > 30 * seeds && ingests > 3 * seeds,
        "only {commits} commits and {ingests} ingests"
    );
}

#[test]
fn a_seed_determines_the_run() {
    for seed in 0..3 {
        assert_eq!(run_seed(seed, Trace::No).hash, run_seed(seed, Trace::No).hash);
    }
}
