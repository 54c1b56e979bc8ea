//! Tests that backups and exports are planned in pages, and that their subtasks resume from checkpoints.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_session::SessionContext;
use tokio::sync::watch;

use super::gated_store::{ScanGate, gated_node};
use super::imports::uri;
use super::{ok, rows};
use crate::testing::Node;

/// Starts a node with the table `t`, which has four partitions of 400 kB.
async fn node_with_table() -> (Node, Arc<watch::Sender<ScanGate>>) {
    let (node, gate) = gated_node().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, v LONGTEXT) PARTITION BY HASH (id) PARTITIONS 4",
    )
    .await;
    for id in 0..8 {
        ok(s, &format!("INSERT INTO t VALUES ({id}, REPEAT('{id}', 200000))")).await;
    }
    (node, gate)
}

/// Runs `sql` as one subtask, which is slow enough to write a checkpoint and then fails in the third
/// partition. Asserts that the retry does not start from the first key again.
async fn interrupt(s: &mut SessionContext, gate: &watch::Sender<ScanGate>, sql: &str) {
    gate.send_replace(ScanGate {
        is_shut: true,
        failing_scan: Some(3),
        has_real_regions: true,
        ..ScanGate::default()
    });
    let open = async {
        gate.subscribe()
            .wait_for(|gate| !gate.starts.is_empty())
            .await
            .unwrap();
        tokio::time::sleep(Duration::from_millis(2100)).await;
        gate.send_modify(|gate| gate.is_shut = false);
    };
    tokio::join!(ok(s, sql), open);
    let starts = gate.borrow().starts.clone();
    assert!(
        starts.len() > 4 && !starts[1..].contains(&starts[0]),
        "{starts:?}"
    );
}

async fn assert_same_rows(s: &mut SessionContext, table: &str) {
    let query = |table: &str| format!("SELECT id, MD5(v) FROM {table} ORDER BY id");
    assert_eq!(rows(s, &query(table)).await, rows(s, &query("t")).await);
}

fn sums(directory: &Path, name: &str) -> String {
    std::fs::read_to_string(directory.join(name).join("SHA256SUMS")).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_backup_resumes_from_its_checkpoint() {
    let (node, gate) = node_with_table().await;
    let (s, directory) = (&mut node.session(), tempfile::tempdir().unwrap());
    let place = uri(directory.path(), "backup");
    interrupt(s, &gate, &format!("BACKUP TABLE t TO {place}")).await;
    ok(s, &format!("RESTORE TABLE t TO again FROM {place}")).await;
    assert_same_rows(s, "again").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_export_resumes_from_its_checkpoint_and_writes_the_same_files() {
    let (node, gate) = node_with_table().await;
    let (s, directory) = (&mut node.session(), tempfile::tempdir().unwrap());
    let export = |name| {
        format!(
            "EXPORT TABLE t TO {} WITH file_size = 1",
            uri(directory.path(), name)
        )
    };
    interrupt(s, &gate, &export("resumed")).await;
    ok(s, &export("whole")).await;
    assert_eq!(sums(directory.path(), "resumed"), sums(directory.path(), "whole"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plans_of_several_pages_cover_every_row_once() {
    let (node, gate) = node_with_table().await;
    let (s, directory) = (&mut node.session(), tempfile::tempdir().unwrap());
    let (backup, export) = (uri(directory.path(), "backup"), uri(directory.path(), "export"));
    gate.send_replace(ScanGate::default());
    ok(s, &format!("BACKUP TABLE t TO {backup}")).await;
    assert!(gate.borrow().surveyed >= 4, "the plan had only one page");
    ok(s, "UPDATE t SET v = 'changed' WHERE id = 2").await;
    ok(s, &format!("BACKUP TABLE t TO {backup} INCREMENTAL")).await;
    ok(s, "CREATE TABLE u LIKE t").await;
    ok(s, "INSERT INTO u SELECT * FROM t").await;
    ok(s, &format!("EXPORT DATABASE test TO {export}")).await;
    gate.send_modify(|gate| gate.has_real_regions = true);
    ok(s, &format!("RESTORE TABLE t TO restored FROM {backup}")).await;
    assert_same_rows(s, "restored").await;
    ok(s, "CREATE TABLE imported (id INT, v LONGTEXT)").await;
    for table in ["t", "u"] {
        let files = uri(directory.path(), &format!("export/test.{table}.*.csv"));
        ok(s, "TRUNCATE imported").await;
        ok(s, &format!("IMPORT INTO imported FROM {files}")).await;
        assert_same_rows(s, "imported").await;
    }
    node.stop().await;
}
