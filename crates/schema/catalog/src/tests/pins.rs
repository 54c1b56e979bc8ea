use std::time::Instant;

use ilmenite_testkit::assert_time_limit;

use super::*;

fn pins(node: &Catalog, connection: u64, statement: &str) -> TransactionPins {
    let pins = node.pins(connection, "root");
    pins.set_statement(statement.into());
    pins
}

fn as_table(pinned: PinOutcome) -> TableRef {
    match pinned {
        PinOutcome::As(table) => table,
        PinOutcome::Changed | PinOutcome::Locked | PinOutcome::Deadlocked => panic!("changed"),
    }
}

#[tokio::test]
async fn a_transaction_keeps_its_pinned_table_version() {
    let t = TestStore::new();
    let node = t.node("keeps").await;
    let (a, _) = create_table(&node, "a").await;
    let (b, _) = create_table(&node, "b").await;
    let old_view = node.view();
    let mut txn = pins(&node, 7, "select 1");
    assert_eq!(as_table(txn.pin(&old_view, a, true)).comment, "");

    let version = change_table(&node, a, "new a").await;
    change_table(&node, b, "new b").await;
    node.refresh().await.unwrap();
    // The transaction keeps the definition of table `a` on which it holds a metadata lock, whichever schema
    // snapshot the statement was planned with.
    assert_eq!(as_table(txn.pin(&node.view(), a, true)).comment, "");
    assert_eq!(txn.pinned(a).unwrap().comment, "");
    // The transaction holds no metadata lock on table `b`, and cannot take one with the old schema snapshot,
    // in which the table's definition is outdated.
    assert!(matches!(txn.pin(&old_view, b, true), PinOutcome::Changed));
    assert!(txn.pinned(b).is_none());
    assert_eq!(as_table(txn.pin(&node.view(), b, true)).comment, "new b");
    assert!(matches!(txn.pin(&node.view(), 999, true), PinOutcome::Changed));

    txn.set_statement("update a".into());
    let holders = node.local.pins.holders_older_than(&node.view(), &[a, b], version);
    assert_eq!(holders.len(), 1);
    assert_eq!((holders[0].connection_id, holders[0].table.id), (7, a));
    assert_eq!((&*holders[0].user, &*holders[0].statement), ("root", "update a"));
    assert!(
        node.local
            .pins
            .holders_older_than(&node.view(), &[b], version)
            .is_empty()
    );
    assert!(
        node.local
            .pins
            .holders_older_than(&node.view(), &[], version)
            .is_empty()
    );

    txn.clear();
    assert!(
        node.local
            .pins
            .holders_older_than(&node.view(), &[a, b], i64::MAX)
            .is_empty()
    );
    assert_eq!(as_table(txn.pin(&node.view(), a, true)).comment, "new a");
    drop(txn);
    assert!(
        node.local
            .pins
            .holders_older_than(&node.view(), &[a, b], i64::MAX)
            .is_empty()
    );
}

/// Checks the race between taking a metadata lock and loading a new schema version. After the DDL owner's
/// wait for a version has completed, no transaction may hold or take a lock on an older version.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_pin_on_an_old_version_survives_a_completed_wait() {
    let t = TestStore::new();
    let node = t.node("racing").await;
    let (id, _) = create_table(&node, "t").await;
    let stop = Arc::new(std::sync::atomic::AtomicBool::new(false));
    // The minimum version that every open transaction must use. It is updated after each wait completes.
    let reached = Arc::new(std::sync::atomic::AtomicI64::new(0));
    let threads: Vec<_> = (0..3)
        .map(|n| {
            let (node, stop, reached) = (node.clone(), stop.clone(), reached.clone());
            std::thread::spawn(move || {
                let mut pinned = 0u64;
                while !stop.load(std::sync::atomic::Ordering::SeqCst) {
                    let view = node.view();
                    let floor = reached.load(std::sync::atomic::Ordering::SeqCst);
                    let mut txn = pins(&node, n, "x");
                    match txn.pin(&view, id, true) {
                        PinOutcome::As(table) => {
                            let has: i64 = table.comment.parse().unwrap_or(0);
                            // The wait for the next schema version may run while this metadata lock is held,
                            // and must not complete before the transaction ends.
                            let after = reached.load(std::sync::atomic::Ordering::SeqCst);
                            assert!(has >= floor, "pinned {has} after {floor} was everywhere");
                            assert!(after <= has.max(floor), "{after} was reached over a pin of {has}");
                            pinned += 1;
                        }
                        PinOutcome::Changed | PinOutcome::Locked | PinOutcome::Deadlocked => {}
                    }
                }
                pinned
            })
        })
        .collect();
    let cancel = tokio_util::sync::CancellationToken::new();
    for _ in 0..150 {
        let next = node.view().version() + 1;
        let version = change_table(&node, id, &next.to_string()).await;
        assert_eq!(version, next);
        node.wait_synced(1, version, &[id], &cancel, |_| {})
            .await
            .unwrap();
        reached.store(version, std::sync::atomic::Ordering::SeqCst);
    }
    stop.store(true, std::sync::atomic::Ordering::SeqCst);
    let pinned: u64 = threads.into_iter().map(|t| t.join().unwrap()).sum();
    assert!(pinned > 100, "{pinned}");
}

#[tokio::test]
async fn pinning_is_cheap() {
    let t = TestStore::new();
    let node = t.node("cheap").await;
    let (id, _) = create_table(&node, "t").await;
    let statement: Arc<str> = "select * from t where id = 1".into();
    let view = node.view();
    let mut txn = node.pins(1, "root");
    const ROUNDS: u32 = 20_000;
    let mut best = Duration::MAX;
    for _ in 0..5 {
        let began = Instant::now();
        for _ in 0..ROUNDS {
            txn.set_statement(statement.clone());
            std::hint::black_box(txn.pin(&view, id, true));
            txn.clear();
        }
        best = best.min(began.elapsed() / ROUNDS);
    }
    println!("a transaction with one pin: {best:?}");
    // The time limit only catches gross regressions, because the test may run unoptimized and concurrently
    // with other tests.
    let bound = if cfg!(debug_assertions) { 20_000 } else { 1_000 };
    assert_time_limit(best, Duration::from_nanos(bound), "a transaction with one pin");
}
