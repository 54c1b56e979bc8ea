//! Tests the retention of finished jobs.

use std::time::Duration;

use ilmenite_alter::{DdlStatement, JobId, JobSettings};
use tempfile::TempDir;

use crate::common::*;

async fn history(node: &Node) -> Vec<JobId> {
    let jobs = node.ddl.jobs(1000).await.unwrap();
    jobs.iter().rev().map(|job| job.job_id).collect()
}

async fn run(node: &Node, statement: DdlStatement, undo_seconds: u64) -> JobId {
    let settings = JobSettings {
        undo_seconds,
        ..JobSettings::default()
    };
    node.run_with(statement, settings).await.unwrap().job_id
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_jobs_are_deleted_unless_they_can_be_undone() {
    let dir = TempDir::new().unwrap();
    let node = Node::open(dir.path()).await;
    let create = |table: &str| DdlStatement::CreateTable(Box::new(plain(table)));
    run(&node, create("t"), 3600).await;
    let undoable = run(&node, alter("t", vec![add(key("k", &["a"]))]), 3600).await;
    // These jobs fill more than one page.
    for number in 0..40 {
        run(&node, create(&format!("t{number}")), 0).await;
    }
    let drop_table = DdlStatement::DropTables {
        tables: vec![name("t0")],
        if_exists: false,
        temporary: false,
    };
    let recoverable = run(&node, drop_table, 3600).await;
    run(&node, create("last"), 0).await;
    let all = history(&node).await;
    assert_eq!(all.len(), 44);

    let stop = tokio_util::sync::CancellationToken::new();
    node.ddl.limit_history(&stop, || Some(Duration::from_secs(3600)));
    tokio::time::sleep(Duration::from_millis(2500)).await;
    assert_eq!(history(&node).await, all);

    let pruned = async {
        while history(&node).await != [undoable, recoverable] {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    node.ddl.limit_history(&stop, || Some(Duration::ZERO));
    let ended = tokio::time::timeout(Duration::from_secs(60), pruned).await;
    ended.expect("two jobs remain");
    stop.cancel();
    let mut settings = JobSettings::default();
    let statement = node.ddl.prepare_undo(undoable, &mut settings).await.unwrap();
    node.run_with(statement, settings).await.unwrap();
    assert!(node.table("t").indexes.is_empty());
    node.stop().await;
}
