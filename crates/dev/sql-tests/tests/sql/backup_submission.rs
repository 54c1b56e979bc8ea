//! Tests of the transaction that submits a backup.

use futures::FutureExt;
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{Check, CommitOptions, KeyRange, ScanOptions, run_txn};

use super::gated_store::{gated_node, hold_at_first_scan};
use super::ok;
use crate::testing::{Node, run};

/// If the submission read all earlier jobs, it would take seconds on a busy TiKV, and every concurrent schema
/// change would make it fail with a write conflict.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn submission_does_not_read_finished_jobs() {
    let node = Node::open().await;
    let (a, directory) = (&mut node.session(), tempfile::tempdir().unwrap());
    let backup = |name: &str| format!("BACKUP TABLE t TO 'file://{}/{name}'", directory.path().display());
    ok(a, "CREATE TABLE t AS SELECT 1 AS id").await;
    ok(a, &backup("first")).await;

    // Make the subtasks of the finished job unreadable, so that a read of them fails the next backup.
    let store = a.engine.catalog.store().clone();
    let (range, now) = (KeyRange::prefix(b"i/task/s/"), store.timestamp().await.unwrap());
    let subtasks = pairs_at(&store, range, now, ScanOptions::default())
        .await
        .unwrap();
    assert!(!subtasks.is_empty());
    for (key, _) in subtasks {
        let damaged = run_txn(&store, CommitOptions::default(), |txn| {
            let key = key.clone();
            async move { txn.put(key, "unreadable", Check::None) }.boxed()
        });
        damaged.await.unwrap();
    }
    ok(a, &backup("second")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_backup_to_a_destination_is_refused_while_the_first_runs() {
    let (node, gate) = gated_node().await;
    let s = &mut node.session();
    let directory = tempfile::tempdir().unwrap();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    ok(s, "INSERT INTO t VALUES (1)").await;
    let backup = format!("BACKUP TABLE t TO 'file://{}'", directory.path().display());
    let second = async {
        let message = run(s, &backup)
            .await
            .err()
            .expect("the second backup has run")
            .message;
        assert!(
            message.contains("another backup to this destination"),
            "{message}"
        );
    };
    hold_at_first_scan(&node, &gate, &backup, second).await;
    node.stop().await;
}
