//! Tests for MODIFY COLUMN changes that convert values under concurrent DML. Afterwards every row must have
//! its value in the new type, and every index must be consistent.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ilmenite_alter::{JobChange, JobSettings};
use ilmenite_base::ErrorClass;
use ilmenite_codec::Handle;
use ilmenite_codec::key::record_range;
use ilmenite_store::{Check, CommitOptions, KeyRange, Transaction, TxnMode};
use ilmenite_table::RowOutcome;
use ilmenite_testkit::rounds;
use ilmenite_types::Datum;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::common::*;

/// The last committed value of column `a` in each row, by handle. The outer `None` means that the row was
/// deleted, and the inner `None` means NULL.
type AcknowledgedValues = HashMap<i64, Option<Option<i64>>>;

/// Builds a row `id, a, b` in which `a` has the column's current type.
fn typed(node: &Node, id: i64, a: Option<i64>) -> Vec<Datum> {
    let mut row = row(id, a, "w");
    if node.table("t").columns[1].field_type.is_string() {
        row[1] = a.map_or(Datum::Null, |a| Datum::text(a.to_string()));
    }
    row
}

async fn write_until(
    node: Arc<Node>,
    stop: Arc<AtomicBool>,
    commits: Arc<AtomicU64>,
    writer: i64,
    seed: u64,
) -> AcknowledgedValues {
    let mut rng = StdRng::seed_from_u64(seed + writer as u64);
    let mut acknowledged = AcknowledgedValues::new();
    while !stop.load(Ordering::Relaxed) {
        let mut pins = node.catalog.pins(writer as u64, "root");
        let mut txn = Transaction::begin(&node.store, TxnMode::Pessimistic)
            .await
            .unwrap();
        let mut mine = AcknowledgedValues::new();
        let mut failed = false;
        for _ in 0..rng.random_range(1..4) {
            let handle = rng.random_range(0..60) * 4 + writer;
            let value = (rng.random_range(0..10) > 0).then(|| rng.random_range(0..1_000_000));
            // If the column's type changes right after this row is built, writing the row fails with a type
            // error. The test tolerates that error.
            let new = typed(&node, handle, value);
            let op = match rng.random_range(0..4) {
                0 => Op::Delete(Handle::Int(handle)),
                1 => Op::Update(Handle::Int(handle), new),
                _ => Op::Insert(new),
            };
            let deletes = matches!(op, Op::Delete(_));
            match node.write_in(&mut txn, &mut pins, "t", vec![op]).await {
                Ok(outcomes) if outcomes[0] == RowOutcome::Written => {
                    mine.insert(handle, (!deletes).then_some(value));
                }
                Ok(_) => {}
                Err(error) => {
                    let of_other_type = error.to_string().contains("column value");
                    assert!(of_other_type || error.class() == ErrorClass::Transient, "{error}");
                    failed = true;
                    break;
                }
            }
        }
        if failed || rng.random_range(0..8) == 0 {
            txn.rollback().await.unwrap();
        } else {
            txn.commit(node.catalog.commit_options().unwrap()).await.unwrap();
            acknowledged.extend(mine);
            commits.fetch_add(1, Ordering::Relaxed);
        }
        drop(pins);
        tokio::task::yield_now().await;
    }
    acknowledged
}

/// Rows inserted, updated or deleted during the conversion must not be lost or leave stale entries in the
/// rebuilt indexes.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn indexed_column_converts_to_varchar_under_concurrent_dml() {
    for seed in 0..rounds(1, 4) {
        let dir = data_directory();
        let node = Arc::new(Node::open(dir.path()).await);
        node.create(plain("t")).await;
        let rows: Vec<_> = (0..6000).map(|i| row(1_000_000 + i, Some(i), "base")).collect();
        node.insert("t", &rows).await;
        node.alter(
            "t",
            vec![add(key("k", &["a"])), add(unique("u", &["b", "a", "id"]))],
        )
        .await
        .unwrap();
        let before = node.table("t");
        let (stop, commits) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let writers: Vec<_> = (0..4)
            .map(|writer| {
                tokio::spawn(write_until(
                    node.clone(),
                    stop.clone(),
                    commits.clone(),
                    writer,
                    seed,
                ))
            })
            .collect();
        while commits.load(Ordering::Relaxed) < 50 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        node.alter("t", vec![modify(varchar("a", 20))]).await.unwrap();
        let during = commits.load(Ordering::Relaxed);
        while commits.load(Ordering::Relaxed) < during + 20 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        stop.store(true, Ordering::Relaxed);
        let mut acknowledged = AcknowledgedValues::new();
        for writer in writers {
            acknowledged.extend(writer.await.unwrap());
        }
        let table = node.table("t");
        let names: Vec<&str> = table.columns.iter().map(|c| c.name.original.as_str()).collect();
        assert_eq!(names, ["id", "a", "b"]);
        assert_eq!(table.indexes.len(), 2);
        for (old, new) in before.indexes.iter().zip(&table.indexes) {
            assert_eq!(old.name, new.name);
            assert_ne!(old.id, new.id);
        }
        let rows: HashMap<Handle, Vec<Datum>> = node.rows("t").await.into_iter().collect();
        for i in 0..6000 {
            let row = &rows[&Handle::Int(1_000_000 + i)];
            assert_eq!(row[1], Datum::text(i.to_string()));
        }
        for (handle, expected) in acknowledged {
            let found = rows.get(&Handle::Int(handle)).map(|row| row[1].clone());
            let expected = expected.map(|a| a.map_or(Datum::Null, |a| Datum::text(a.to_string())));
            assert_eq!(found, expected, "seed {seed}, row {handle}");
        }
        node.check("t").await;
        node.assert_nothing_left(dir.path()).await;
        for old in &before.indexes {
            assert_eq!(
                node.entries(table.id, old.id).await,
                0,
                "the old entries are gone"
            );
        }
        Arc::try_unwrap(node)
            .ok()
            .expect("all writers are gone")
            .stop()
            .await;
    }
}

/// The first row that cannot be converted fails the job and leaves the table unchanged.
#[tokio::test(flavor = "multi_thread")]
async fn unconvertible_row_fails_the_job() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    node.create(plain("t")).await;
    let rows: Vec<_> = (1..=3000)
        .map(|i| row(i, Some(i), if i == 2500 { "many" } else { "7" }))
        .collect();
    node.insert("t", &rows).await;
    node.alter("t", vec![add(key("k", &["b"]))]).await.unwrap();
    let before = node.table("t");
    let error = node.alter("t", vec![modify(int("b"))]).await.unwrap_err();
    assert_eq!(
        (error.code(), error.to_string().as_str()),
        (1366, "Incorrect integer value: 'many' for column 'b' at row 2500")
    );
    let after = node.table("t");
    assert_eq!(
        (&after.columns, &after.indexes),
        (&before.columns, &before.indexes)
    );
    node.assert_nothing_left(dir.path()).await;
    node.write("t", vec![Op::Delete(Handle::Int(2500))])
        .await
        .unwrap();
    node.alter("t", vec![modify(int("b"))]).await.unwrap();
    let rows = node.rows("t").await;
    assert!(rows.len() == 2999 && rows.iter().all(|(_, row)| row[2] == Datum::Int(7)));
    node.check("t").await;
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

/// A job that rewrites a column and rebuilds its index does both in a single scan.
#[tokio::test(flavor = "multi_thread")]
async fn column_rewrite_and_index_rebuild_share_one_scan() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    node.create(plain("t")).await;
    let rows: Vec<_> = (0..300).map(|i| row(i, Some(i), "b")).collect();
    node.insert("t", &rows).await;
    node.alter("t", vec![add(key("k", &["a"]))]).await.unwrap();
    // The job stalls at this speed until the test has seen its first subtask.
    let slow = JobSettings {
        max_write_speed_bytes: 1,
        ..Default::default()
    };
    let id = node
        .submit(alter("t", vec![modify(varchar("a", 20))]), slow)
        .await;
    let mut steps = BTreeSet::new();
    let first_subtask = async {
        while steps.is_empty() {
            steps.extend(node.ddl.subtasks().await.unwrap().iter().map(|row| row.step));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), first_subtask)
        .await
        .unwrap();
    let unlimited = JobChange {
        max_write_speed_bytes: Some(0),
        ..JobChange::default()
    };
    node.ddl.alter(id, unlimited).await.unwrap();
    while !node
        .ddl
        .job_details(id)
        .await
        .unwrap()
        .unwrap()
        .state
        .is_finished()
    {
        steps.extend(node.ddl.subtasks().await.unwrap().iter().map(|row| row.step));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(
        steps.contains("read-index") && !steps.contains("validate"),
        "{steps:?}"
    );
    node.wait(id).await.unwrap();
    node.check("t").await;
    node.stop().await;
}

/// When a unique index replaces another, the publish step schedules the deletion of the keys that DML
/// recorded during the build. That pending deletion must not be lost while the old index goes through its
/// drop states.
#[tokio::test(flavor = "multi_thread")]
async fn replacing_a_unique_index_cleans_up_its_reconciliation_notes() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    node.create(plain("t")).await;
    let rows: Vec<_> = (0..300).map(|i| row(i, Some(i), "b")).collect();
    node.insert("t", &rows).await;
    node.alter("t", vec![add(unique("u", &["b", "id"]))])
        .await
        .unwrap();
    let slow = JobSettings {
        max_write_speed_bytes: 8 << 10,
        ..Default::default()
    };
    let actions = vec![drop_index("u"), add(unique("v", &["a", "id"]))];
    let id = node.submit(alter("t", actions), slow).await;
    let mut next = 1000;
    while !node
        .ddl
        .job_details(id)
        .await
        .unwrap()
        .unwrap()
        .state
        .is_finished()
    {
        node.insert("t", &[row(next, Some(next), "later")]).await;
        next += 1;
    }
    node.wait(id).await.unwrap();
    node.check("t").await;
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewritten_column_that_has_lost_a_value_is_not_published() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    let (start, end) = record_range(node.create(plain("t")).await.id);
    node.insert("t", &[row(1, Some(5), "x")]).await;
    let stored = async || {
        node.scan(KeyRange::new(start.clone(), end.clone()))
            .await
            .remove(0)
    };
    let (before, (key_of_row, old_row)) = (node.rows("t").await, stored().await);
    // With a write speed limit of 1 byte per second, the job ingests the rewritten row and then stalls before
    // it ingests the index.
    let slow = JobSettings {
        max_write_speed_bytes: 1,
        ..JobSettings::default()
    };
    let change = alter("t", vec![modify(varchar("a", 9)), add(key("k", &["b"]))]);
    let id = node.submit(change, slow).await;
    let rewritten = async {
        while stored().await.1 == old_row {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), rewritten)
        .await
        .unwrap();
    let mut txn = Transaction::begin(&node.store, TxnMode::Optimistic)
        .await
        .unwrap();
    txn.put(key_of_row, old_row, Check::None).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    let unlimited = JobChange {
        max_write_speed_bytes: Some(0),
        ..JobChange::default()
    };
    node.ddl.alter(id, unlimited).await.unwrap();

    let error = node.wait(id).await.unwrap_err().to_string();
    assert!(
        error.contains("column 'a' holds 'NULL' instead of '5'"),
        "{error}"
    );
    assert_eq!(node.rows("t").await, before);
    node.stop().await;
}
