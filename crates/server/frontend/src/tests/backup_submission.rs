//! Tests of the transaction that submits a backup.

use std::time::Duration;

use futures::FutureExt;
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{Check, CommitOptions, KeyRange, ScanOptions, run_txn};

use super::{ok, rows};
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
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    let directory = tempfile::tempdir().unwrap();
    ok(
        a,
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, v LONGBLOB)",
    )
    .await;
    ok(a, "INSERT INTO t (v) VALUES (REPEAT('x', 1000000))").await;
    for _ in 0..5 {
        ok(a, "INSERT INTO t (v) SELECT v FROM t").await;
    }
    let backup = format!("BACKUP TABLE t TO 'file://{}'", directory.path().display());
    let slow = format!("{backup} RATE_LIMIT = 1 MB/SECOND");
    let second = async {
        while rows(b, "SHOW BACKUPS").await.is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        run(b, &backup).await
    };
    tokio::select! {
        _ = run(a, &slow) => panic!("the throttled backup has ended"),
        refused = second => {
            let message = refused.err().expect("the second backup has run").message;
            assert!(message.contains("another backup to this destination"), "{message}");
        }
    }
}
