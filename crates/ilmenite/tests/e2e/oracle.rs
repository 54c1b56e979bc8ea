//! Runs a fixed sample of the `ilmenite-oracle` differential tests, which compare Ilmenite with itself and so
//! need no other database. The oracle can also be run separately for longer.

use std::time::Duration;

use ilmenite_oracle::{ComparisonTarget, HistorySettings, HistoryStore, Settings};
use ilmenite_testkit::rounds;

use crate::support::share_machine;

/// The time limit for the sample. Seeds that are not reached by then are skipped.
const PATIENCE: Duration = Duration::from_secs(900);

#[tokio::test(flavor = "multi_thread")]
async fn equivalent_queries_return_the_same_results() {
    share_machine();
    let settings = Settings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        family: ComparisonTarget::BesideItself,
        peer: None,
        arbiters: Vec::new(),
        disputed: false,
        seeds: vec![1],
        rounds: rounds(3, 20),
        patience: PATIENCE,
        theme: None,
        without: Vec::new(),
        verbose: false,
    };
    let found = ilmenite_oracle::run(settings).await.expect("the server comes up");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Runs random sequences of schema changes and transactions, and compares the results with a reference
/// database: the MySQL server binary named by `ILMENITE_MYSQLD`, or else a second Ilmenite.
async fn check_histories(store: HistoryStore, seeds: std::ops::Range<u64>) {
    share_machine();
    let settings = HistorySettings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        store,
        mysqld: std::env::var_os("ILMENITE_MYSQLD").map(Into::into),
        seeds,
    };
    let found = ilmenite_oracle::histories(settings)
        .await
        .expect("the servers start");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[tokio::test]
async fn histories_on_the_embedded_store_match_the_reference() {
    check_histories(HistoryStore::Embedded, 1..1 + rounds(4, 40)).await;
}

#[tokio::test]
async fn histories_on_a_store_process_match_the_reference() {
    check_histories(HistoryStore::Process, 41..41 + rounds(2, 12)).await;
}
