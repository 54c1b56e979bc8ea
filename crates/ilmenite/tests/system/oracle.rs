//! Runs a sample of the `ilmenite-oracle` differential tests, which compare Ilmenite with itself and
//! with MySQL. The oracle can also be run separately for longer.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use ilmenite_oracle::{
    ChainSettings, ComparisonTarget, HistorySettings, LockingSettings, Settings, StoreKind,
};
use ilmenite_testkit::{by_tier, rounds, seed};

use crate::support::mysqld_program;

/// The oracle skips the seeds that it has not reached within its time budget, so the budget must not run out.
const TIME_BUDGET: Duration = Duration::from_secs(24 * 3600);

/// Returns `count` consecutive seeds, which start `offset` after the seed of the test run.
fn seeds(offset: u64, count: u64) -> Range<u64> {
    let first = seed() + offset;
    first..first + count
}

async fn check_queries(family: ComparisonTarget, store: StoreKind, rounds: u64) {
    let settings = Settings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        store,
        family,
        peer: (family == ComparisonTarget::BesideMysql).then(mysqld_program),
        seeds: vec![seed()],
        rounds,
        patience: TIME_BUDGET,
        theme: None,
        without: Vec::new(),
        verbose: false,
    };
    let found = ilmenite_oracle::run(settings).await.expect("the run completes");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn equivalent_queries_return_the_same_results() {
    check_queries(ComparisonTarget::BesideItself, StoreKind::Embedded, rounds(2, 20)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_return_the_same_results_with_pushdown_on_and_off() {
    check_queries(
        ComparisonTarget::BesidePushdown,
        StoreKind::Process,
        rounds(1, 20),
    )
    .await;
}

/// Every fifth statement is prepared, and sends typed parameters through the binary protocol.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn queries_and_writes_match_mysql() {
    check_queries(ComparisonTarget::BesideMysql, StoreKind::Embedded, rounds(4, 40)).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn excuses_explain_their_examples_but_not_their_neighbours() {
    let found =
        ilmenite_oracle::excuses(env!("CARGO_BIN_EXE_ilmenite").as_ref(), Some(&mysqld_program())).await;
    let found = found.expect("the servers start");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Runs random sequences of schema changes and transactions, and compares the results with MySQL's.
async fn check_histories(store: StoreKind, seeds: Range<u64>) {
    let settings = HistorySettings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        store,
        mysqld: Some(mysqld_program()),
        seeds,
    };
    let found = ilmenite_oracle::histories(settings)
        .await
        .expect("the servers start");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn histories_on_the_embedded_store_match_mysql() {
    check_histories(StoreKind::Embedded, seeds(0, rounds(4, 40))).await;
}

#[tokio::test]
#[ignore = "long tier: the gate runs histories on the embedded store"]
async fn long_tier_histories_on_a_store_process_match_mysql() {
    check_histories(StoreKind::Process, seeds(40, rounds(1, 12))).await;
}

/// Undoes random jobs and previews migration files, and compares the results with a model.
#[tokio::test]
async fn undo_histories_match_the_model() {
    for (store, seeds) in [
        (StoreKind::Embedded, seeds(0, rounds(3, 100))),
        (StoreKind::Process, seeds(100, rounds(1, 10))),
    ] {
        let settings = ilmenite_oracle::UndoHistorySettings {
            server: env!("CARGO_BIN_EXE_ilmenite").into(),
            store,
            nodes: Vec::new(),
            seeds,
        };
        let found = ilmenite_oracle::undo_histories(settings).await;
        assert_eq!(
            found.expect("the servers start").len(),
            0,
            "see the printed histories"
        );
    }
}

/// Runs random triggers, functions and procedures, and compares their effects with MySQL's.
#[tokio::test]
#[ignore = "needs MySQL"]
async fn stored_programs_match_mysql() {
    let settings = ilmenite_oracle::ProgramSettings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        store: StoreKind::Embedded,
        mysqld: Some(mysqld_program()),
        seeds: seeds(0, rounds(4, 200)),
        duration: TIME_BUDGET,
        reduce: false,
    };
    let found = ilmenite_oracle::programs(settings).await;
    let found = found.expect("the servers start");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn valid_and_mutated_syntax_matches_mysql() {
    let settings = ilmenite_oracle::SeededRunSettings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        store: StoreKind::Embedded,
        mysqld: Some(mysqld_program()),
        seeds: seeds(0, rounds(10, 200)),
        duration: TIME_BUDGET,
    };
    let found = ilmenite_oracle::syntax(settings).await;
    let found = found.expect("the servers start");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn full_text_searches_match_mysql() {
    let settings = ilmenite_oracle::SeededRunSettings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        store: StoreKind::Embedded,
        mysqld: Some(mysqld_program()),
        seeds: seeds(0, rounds(4, 100)),
        duration: TIME_BUDGET,
    };
    let found = ilmenite_oracle::fulltext(settings).await;
    let found = found.expect("the servers start");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

fn locking_on(store: StoreKind) -> LockingSettings {
    LockingSettings {
        server: Some(env!("CARGO_BIN_EXE_ilmenite").into()),
        store,
        mysqld: None,
    }
}

async fn check_scripted_interleavings(settings: LockingSettings) {
    let found = ilmenite_oracle::scripted_interleavings(&settings, None).await;
    let found = found.expect("the run completes");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[tokio::test]
async fn scripted_interleavings_on_the_embedded_store_end_as_on_mysql() {
    check_scripted_interleavings(locking_on(StoreKind::Embedded)).await;
}

#[tokio::test]
async fn scripted_interleavings_on_a_store_process_are_never_silently_wrong() {
    check_scripted_interleavings(locking_on(StoreKind::Process)).await;
}

#[tokio::test]
#[ignore = "long tier: it tests only MySQL"]
async fn long_tier_mysql_meets_the_expectations_of_the_scripted_interleavings() {
    check_scripted_interleavings(LockingSettings {
        server: None,
        store: StoreKind::Embedded,
        mysqld: Some(mysqld_program()),
    })
    .await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn random_interleavings_match_mysql() {
    let settings = LockingSettings {
        mysqld: Some(mysqld_program()),
        ..locking_on(StoreKind::Embedded)
    };
    let found =
        ilmenite_oracle::random_interleavings(&settings, seeds(0, rounds(32, 2000)), TIME_BUDGET).await;
    let found = found.expect("the run completes");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[tokio::test]
async fn lock_workloads_keep_their_invariants() {
    let found = ilmenite_oracle::lock_workloads(&locking_on(StoreKind::Embedded), rounds(8, 100)).await;
    let found = found.expect("the run completes");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Replicates random DML and DDL through a chain of three servers, and kills them in turn. The server in the
/// middle is Ilmenite. The two ends run `mysqld`, or Ilmenite if it is `None`.
async fn check_chain(mysqld: Option<PathBuf>, seconds: u64, kills: u32) {
    let settings = ChainSettings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        store: StoreKind::Embedded,
        source: mysqld.clone(),
        replica: mysqld,
        seed: seed(),
        duration: Duration::from_secs(seconds),
        kills,
    };
    let found = ilmenite_oracle::chain(settings).await;
    let found = found.unwrap_or_else(|problem| panic!("{problem}"));
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[tokio::test]
async fn replication_chain_survives_kills() {
    check_chain(None, by_tier(4, 60), by_tier(3, 9)).await;
}

/// Without kills or a minimum duration, the fast tier runs the same three seeds on every machine.
#[tokio::test]
#[ignore = "needs MySQL"]
async fn changes_replicate_from_mysql_through_ilmenite_to_mysql() {
    check_chain(Some(mysqld_program()), by_tier(0, 300), by_tier(0, 30)).await;
}
