//! Tests for the data that is retained so that a schema change can be undone, and for how long it is
//! retained.

use std::time::Duration;

use ilmenite_alter::{JobId, JobOutcome, JobSettings, Result};
use tempfile::TempDir;

use crate::common::*;

fn undoable(seconds: u64) -> JobSettings {
    JobSettings {
        undo_seconds: seconds,
        ..Default::default()
    }
}

async fn drop_it(node: &Node, index: &str, seconds: u64) -> JobId {
    let statement = alter("t", vec![drop_index(index)]);
    node.run_with(statement, undoable(seconds)).await.unwrap().job_id
}

async fn undo(node: &Node, job: JobId) -> Result<JobOutcome> {
    let mut settings = undoable(60);
    let statement = node.ddl.prepare_undo(job, &mut settings).await?;
    node.run_with(statement, settings).await
}

async fn table(node: &Node, keys: &[&str]) -> i64 {
    let mut table = plain("t");
    table.indexes.extend(keys.iter().map(|name| key(name, &["a"])));
    let id = node.create(table).await.id;
    let rows: Vec<_> = (0..50).map(|i| row(i, Some(i), "x")).collect();
    node.insert("t", &rows).await;
    id
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_index_is_retained_until_the_undo_window_expires() {
    let dir = TempDir::new().unwrap();
    let node = Node::open(dir.path()).await;
    let t = table(&node, &["k"]).await;
    let index = node.table("t").indexes[0].id;
    let dropped = drop_it(&node, "k", 4).await;
    assert!(node.table("t").indexes.is_empty());
    node.insert("t", &[row(100, Some(7), "new")]).await;
    node.write(
        "t",
        vec![Op::Delete(handle_of(&node.table("t"), &row(3, None, "")))],
    )
    .await
    .unwrap();
    assert_eq!(node.entries(t, index).await, 50);
    node.check("t").await;
    let deadline = tokio::time::Instant::now() + Duration::from_secs(40);
    while !node.table("t").retained_indexes.is_empty() {
        assert!(tokio::time::Instant::now() < deadline, "kept for ever");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    node.assert_nothing_left(dir.path()).await;
    assert_eq!(node.entries(t, index).await, 0);
    let late = undo(&node, dropped).await.unwrap_err();
    assert!(
        late.to_string().contains("(ilmenite_ddl_undo_hours) has expired"),
        "{late}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_column_change_deletes_the_retained_index_it_discarded() {
    let dir = TempDir::new().unwrap();
    let node = Node::open(dir.path()).await;
    let t = table(&node, &["k", "k2"]).await;
    let index = node.table("t").indexes[0].id;
    let dropped = drop_it(&node, "k", 3600).await;
    // Changing the column's type discards the dropped index that was retained for an undo. The index stays
    // discarded although the change then fails because the values do not fit.
    let narrower = modify(varchar("a", 1));
    assert_eq!(node.alter("t", vec![narrower]).await.unwrap_err().code(), 1406);
    assert!(node.table("t").retained_indexes.is_empty());
    node.assert_nothing_left(dir.path()).await;
    assert_eq!(node.entries(t, index).await, 0);
    // The undo still works, by rebuilding the index.
    undo(&node, dropped).await.unwrap();
    node.check("t").await;
    assert_eq!(node.table("t").indexes.len(), 2);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn at_most_four_dropped_indexes_are_retained_per_table() {
    let dir = TempDir::new().unwrap();
    let node = Node::open(dir.path()).await;
    table(&node, &["k0", "k1", "k2", "k3", "k4"]).await;
    let mut dropped = Vec::new();
    for index in ["k0", "k1", "k2", "k3", "k4"] {
        dropped.push(drop_it(&node, index, 3600).await);
    }
    let kept: Vec<_> = node
        .table("t")
        .retained_indexes
        .iter()
        .map(|kept| kept.job)
        .collect();
    assert_eq!(kept, dropped[1..]);
    node.assert_nothing_left(dir.path()).await;
    // The drops can be undone in any order. The oldest index is no longer retained, so it is rebuilt.
    for (job, kept) in [(2, 3), (0, 3), (4, 2), (1, 1), (3, 0)] {
        undo(&node, dropped[job]).await.unwrap();
        assert_eq!(node.table("t").retained_indexes.len(), kept);
        node.check("t").await;
    }
    assert_eq!(node.table("t").indexes.len(), 5);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_waits_for_earlier_jobs_and_sees_their_changes() {
    let dir = TempDir::new().unwrap();
    let node = Node::open(dir.path()).await;
    table(&node, &["k"]).await;
    let dropped = drop_it(&node, "k", 3600).await;
    // An open transaction holds the first job in its first step.
    let mut pins = node.catalog.pins(1, "app");
    pins.pin(&node.catalog.view(), node.table("t").id, true);
    let build = node
        .submit(
            alter("t", vec![add(key("other", &["b"]))]),
            JobSettings::default(),
        )
        .await;
    let again = node
        .submit(alter("t", vec![add(key("k", &["b"]))]), undoable(0))
        .await;
    let mut settings = undoable(0);
    let statement = node.ddl.prepare_undo(dropped, &mut settings).await.unwrap();
    let undo = node.submit(statement, settings).await;
    let waits = node.ddl.jobs(0).await.unwrap();
    let waits = waits.iter().find(|job| job.job_id == undo).unwrap();
    assert!(
        waits.comments.contains(&format!("waits for job {build}")),
        "{waits:?}"
    );
    pins.clear();
    node.wait(again).await.unwrap();
    assert_eq!(node.wait(undo).await.unwrap_err().code(), 1061);
    assert_eq!(
        node.table("t").retained_indexes.len(),
        1,
        "and it can be tried again"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn postponed_index_with_a_missing_entry_fails_to_complete() {
    use ilmenite_store::{Check, KeyRange, Transaction, TxnMode};

    let dir = TempDir::new().unwrap();
    let node = Node::open(dir.path()).await;
    let t = table(&node, &[]).await;
    let postponed = JobSettings {
        postpones: true,
        ..Default::default()
    };
    let id = node
        .submit(alter("t", vec![add(key("k", &["a"]))]), postponed)
        .await;
    node.wait(id).await.unwrap();
    let (start, end) = ilmenite_codec::key::index_range(t, node.table("t").indexes[0].id);
    let entries = node.scan(KeyRange::new(start, end)).await;
    assert_eq!(entries.len(), 50);
    let mut txn = Transaction::begin(&node.store, TxnMode::Optimistic)
        .await
        .unwrap();
    txn.delete(entries[7].0.clone(), Check::None).unwrap();
    txn.commit(Default::default()).await.unwrap();

    assert!(node.ddl.complete(&[id]).await[0].1.is_ok());
    let error = node.wait(id).await.unwrap_err();
    assert_eq!(error.code(), 8223);
    for part in ["handle: 7,", "entries in the index: 49 ", "verified at"] {
        assert!(error.to_string().contains(part), "{error}");
    }
    node.assert_nothing_left(dir.path()).await;
    assert!(node.table("t").indexes.is_empty());
    node.stop().await;
}
