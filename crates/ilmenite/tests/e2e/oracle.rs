//! Runs a fixed sample of the `ilmenite-oracle` differential tests, which compare Ilmenite with itself and so
//! need no other database. The oracle can also be run separately for longer.

use std::time::Duration;

use ilmenite_oracle::{ChainSettings, ComparisonTarget, HistorySettings, Settings, StoreKind};
use ilmenite_testkit::{by_tier, rounds};

use crate::support::share_machine;

/// The time limit for the sample. Seeds that are not reached by then are skipped.
const PATIENCE: Duration = Duration::from_secs(900);

async fn check_queries(family: ComparisonTarget, store: StoreKind, rounds: u64) {
    share_machine();
    let settings = Settings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        store,
        family,
        peer: None,
        arbiters: Vec::new(),
        disputed: false,
        seeds: vec![1],
        rounds,
        patience: PATIENCE,
        theme: None,
        without: Vec::new(),
        verbose: false,
    };
    let found = ilmenite_oracle::run(settings).await.expect("the run completes");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn equivalent_queries_return_the_same_results() {
    check_queries(ComparisonTarget::BesideItself, StoreKind::Embedded, rounds(3, 20)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_return_the_same_results_with_pushdown_on_and_off() {
    check_queries(
        ComparisonTarget::BesidePushdown,
        StoreKind::Process,
        rounds(2, 20),
    )
    .await;
}

/// Runs random sequences of schema changes and transactions, and compares the results with a reference
/// database: the MySQL server binary named by `ILMENITE_MYSQLD`, or else a second Ilmenite.
async fn check_histories(store: StoreKind, seeds: std::ops::Range<u64>) {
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
    check_histories(StoreKind::Embedded, 1..1 + rounds(4, 40)).await;
}

#[tokio::test]
async fn histories_on_a_store_process_match_the_reference() {
    check_histories(StoreKind::Process, 41..41 + rounds(2, 12)).await;
}

/// Runs random triggers, functions and procedures, and compares their effects with a reference database: the
/// MySQL server binary named by `ILMENITE_MYSQLD`, or else a second Ilmenite.
#[tokio::test]
async fn stored_programs_match_the_reference() {
    share_machine();
    let settings = ilmenite_oracle::ProgramSettings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        store: StoreKind::Embedded,
        mysqld: std::env::var_os("ILMENITE_MYSQLD").map(Into::into),
        seeds: 1..1 + rounds(8, 200),
        duration: PATIENCE,
        reduce: false,
    };
    let found = ilmenite_oracle::programs(settings).await;
    let found = found.expect("the servers start");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Runs random full-text searches, and compares their results with a reference database: the MySQL server
/// binary named by `ILMENITE_MYSQLD`, or else a second Ilmenite that rebuilds its indexes after each change.
#[tokio::test]
async fn full_text_searches_match_the_reference() {
    share_machine();
    let settings = ilmenite_oracle::FulltextSettings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        store: StoreKind::Embedded,
        mysqld: std::env::var_os("ILMENITE_MYSQLD").map(Into::into),
        seeds: 1..1 + rounds(4, 100),
        duration: PATIENCE,
    };
    let found = ilmenite_oracle::fulltext(settings).await;
    let found = found.expect("the servers start");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Replicates random DML and DDL through three Ilmenite servers, and kills each of them. In the long tier, the
/// two ends are MySQL if `ILMENITE_MYSQLD` is set.
#[tokio::test]
async fn replication_chain_survives_kills() {
    share_machine();
    let mysqld = by_tier(None, std::env::var_os("ILMENITE_MYSQLD").map(Into::into));
    let settings = ChainSettings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        store: StoreKind::Embedded,
        source: mysqld.clone(),
        replica: mysqld,
        seed: 1,
        duration: Duration::from_secs(by_tier(4, 300)),
        kills: by_tier(3, 30),
    };
    let found = ilmenite_oracle::chain(settings).await;
    let found = found.unwrap_or_else(|problem| panic!("{problem}"));
    assert!(found.is_empty(), "{}", found.join("\n"));
}
