//! Tests failed writes of a running subtask's row, and slow scheduler decisions. These tests need their own
//! binary because failpoints are process-wide.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ilmenite_base::ErrorClass;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{Catalog, CatalogConfig};
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_store::{CommitOptions, StoreRef, Transaction, TxnMode};
use ilmenite_task::*;
use serde_json::{Value, json};

/// A task kind that counts to `up_to` and checkpoints each value.
struct CountingKind {
    up_to: u64,
}

#[boxed_async]
impl TaskKind for CountingKind {
    fn name(&self) -> &'static str {
        "counts"
    }

    fn steps(&self) -> &'static [&'static str] {
        &["count"]
    }

    fn plan(&self, _: &PlanInput<'_>) -> Result<Plan, TaskError> {
        Ok(Plan::last_page(vec![Value::Null], "one"))
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let mut rows = 0;
        while !context.cancel.is_cancelled() {
            if rows == self.up_to {
                return Ok(Value::Null);
            }
            rows += 1;
            context.progress(Progress {
                rows,
                ..Default::default()
            });
            // Ignore a failed checkpoint, because the next one supersedes it.
            drop(context.report.checkpoint(json!(rows)).await);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Err(TaskError::new(ErrorClass::Cancelled, "told to stop"))
    }

    async fn clean_up(&self, _: &Task) -> Result<Cleanup, TaskError> {
        Ok(Cleanup::Done)
    }
}

/// Starts a node and submits one counting task.
async fn counting(dir: &Path, kind: CountingKind, poll: Duration) -> (Arc<Catalog>, Arc<Tasks>, TaskId) {
    let options = EmbeddedOptions {
        partition: partition_prefix_len,
        ..Default::default()
    };
    let store: StoreRef = Arc::new(EmbeddedStore::open(dir, options).unwrap());
    let catalog = Catalog::open(CatalogConfig::new(store.clone())).await.unwrap();
    let mut config = TasksConfig::new(store.clone(), catalog.clone(), 1);
    config.poll = poll;
    let tasks = Tasks::start(config, vec![Arc::new(kind)]);
    let mut txn = Transaction::begin(&store, TxnMode::Optimistic).await.unwrap();
    let spec = TaskSpec {
        key: "counting".into(),
        kind: "counts".into(),
        meta: Value::Null,
        concurrency: 0,
        service_scope: String::new(),
        pinned_node: None,
        manual_recovery: false,
    };
    let id = tasks.put(&mut txn, spec).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    tasks.wake();
    (catalog, tasks, id)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_change_during_a_scheduler_decision_is_handled_without_polling() {
    let _alone = fail::FailScenario::setup();
    // Slow down the scheduler, so that the subtask ends after the scheduler has read it as running but before
    // the scheduler has finished deciding.
    let slow = || tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(600)));
    fail::cfg_callback("task::decide::before", slow).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let (_catalog, tasks, id) =
        counting(dir.path(), CountingKind { up_to: 2 }, Duration::from_secs(3600)).await;
    let began = Instant::now();
    while tasks.get(id).await.unwrap().unwrap().task.state != TaskState::Succeed {
        assert!(began.elapsed() < Duration::from_secs(60), "nobody looks again");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A failed write of progress or of a checkpoint must not prevent later writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_that_could_not_be_written_is_written_later() {
    let _alone = fail::FailScenario::setup();
    let dir = tempfile::tempdir().unwrap();
    let endless = CountingKind { up_to: u64::MAX };
    let (catalog, tasks, id) = counting(dir.path(), endless, Duration::from_secs(1)).await;
    let kept = async || {
        let task = tasks.get(id).await.unwrap()?.task;
        let subtasks = tasks.subtasks(&task, 1).await.unwrap();
        // The attempt is 0 until the subtask has been claimed.
        let subtask = subtasks.first().filter(|subtask| subtask.attempt > 0)?;
        assert_eq!(subtask.attempt, 1, "the subtask was restarted");
        Some((subtask.progress.rows, subtask.checkpoint.as_ref()?.as_u64()?))
    };
    let until = async |what: &str, at_least: u64| {
        let began = Instant::now();
        loop {
            match kept().await {
                Some((rows, checkpoint)) if rows >= at_least && checkpoint >= at_least => return checkpoint,
                other => assert!(began.elapsed() < Duration::from_secs(60), "{what}: {other:?}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let mut before = until("before", 2).await;
    for point in ["task::write::before", "task::write::after"] {
        fail::cfg(point, "25*return->off").unwrap();
        // Wait for the count to advance by 40, which outlasts the 25 injected write failures, because
        // progress is written once per second and checkpoints ten times per second.
        before = until(point, before + 40).await;
        fail::remove(point);
    }
    let why = TaskError::new(ErrorClass::Cancelled, "enough");
    let term = catalog.owner_term().unwrap();
    tasks.cancel(id, why, &term).await.unwrap();
}
