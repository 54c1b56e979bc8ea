//! Tests tasks that version 0.1.0 stored, from literal rows of catalog format 3.

use std::sync::Arc;

use futures::FutureExt;
use ilmenite_store::{Check, CommitOptions, StoreRef, Transaction, TxnMode};
use ilmenite_task::*;
use serde_json::{Value, json};

use crate::cluster::{Cluster, NEVER, ScriptedKind, cancelled, task_keys};

/// Stores task 7 in its first step, with a subtask in each of the given states.
async fn store_old_task(store: &StoreRef, state: &str, subtasks: &[&str]) {
    let id = 7u64.to_be_bytes();
    let task = format!(
        r#"{{"id":7,"key":"old","kind":"scripted","state":"{state}","step":0,"subtasks":{},"meta":[0,1],
        "concurrency":0,"service_scope":"","only_at":null,"manual_recovery":false,"error":null,"retry":null,
        "create_time_ms":1000,"start_time_ms":1001,"end_time_ms":null}}"#,
        subtasks.len()
    );
    let mut txn = Transaction::begin(store, TxnMode::Optimistic).await.unwrap();
    txn.put("i/task/id", id.to_vec(), Check::None).unwrap();
    txn.put("i/task/key/old", id.to_vec(), Check::None).unwrap();
    txn.put([b"i/task/t/".as_slice(), &id].concat(), task, Check::None)
        .unwrap();
    for (ordinal, state) in (0u32..).zip(subtasks) {
        let key = |prefix: &[u8]| [prefix, &id, &[0, 0], &ordinal.to_be_bytes()].concat();
        let subtask = format!(
            r#"{{"task_id":7,"step":0,"ordinal":{ordinal},"state":"{state}","node":"gone","attempt":1,
            "meta":{ordinal},"checkpoint":"saved","output":null,"progress":{{"rows":10,"bytes":0,
            "rows_expected":20,"object_requests":0,"object_bytes":0,"rows_written":0,"bytes_written":0,
            "writes_expected":0}},"error":null,"retry":null,"retrying":null,"bottleneck":"processor",
            "start_time_ms":1002,"end_time_ms":null}}"#
        );
        txn.put(key(b"i/task/s/"), subtask, Check::None).unwrap();
        if *state == "succeed" {
            txn.put(key(b"i/task/o/"), r#""old output""#, Check::None)
                .unwrap();
        }
    }
    txn.commit(CommitOptions::default()).await.unwrap();
}

/// Returns a kind whose subtasks return their checkpoint. The second step's subtask is the list of the first
/// step's last five outputs.
fn kind() -> ScriptedKind {
    let mut kind = ScriptedKind::new(|context| async move {
        assert_eq!(*context.task.meta, json!([0, 1]));
        Ok(context.subtask.checkpoint.unwrap_or(context.subtask.meta))
    });
    kind.gather = Arc::new(|input| {
        async move {
            assert_eq!(input.step, 1, "the stored step was planned again");
            let last = input
                .subtasks
                .page(0, input.task.planned(0) - 5..u32::MAX)
                .await?;
            Ok(last
                .into_iter()
                .filter_map(|subtask| subtask.output)
                .collect::<Value>())
        }
        .boxed()
    });
    kind.plan = Arc::new(|input| Plan::last_page(vec![input.facts.clone()], ""));
    kind
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_and_interrupted_tasks_of_format_3_finish() {
    for state in ["paused", "pausing", "resuming", "running"] {
        // The unfinished subtasks are in the second page.
        let mut subtasks = vec!["succeed"; PAGE_SUBTASKS + 1];
        subtasks.extend(["running", "paused", "failed", "pending"]);
        let cluster = Cluster::new(NEVER);
        store_old_task(&cluster.store, state, &subtasks).await;
        let node = cluster.start(&kind(), "", 2).await;
        let step = node
            .tasks
            .get_by_key("old")
            .await
            .unwrap()
            .unwrap()
            .steps
            .remove(0);
        assert_eq!((step.subtasks, step.progress.rows), (1029, 10_290));
        if node.end(7).await.state == TaskState::Paused {
            assert!(state.starts_with("paus"));
            assert_eq!(node.status(7).await.steps[0].done, 1027.0);
            node.tasks.resume(7, &node.term()).await.unwrap();
        }
        let task = node.end(7).await;
        assert_eq!((task.state, &task.error), (TaskState::Succeed, &None));
        let outputs = json!(["old output", "saved", "saved", "saved", "saved"]);
        assert_eq!(node.subtasks(&task, 1).await[0].output, Some(outputs));
        assert_eq!(node.status(7).await.steps[0].repeated, 4);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_and_finished_tasks_of_format_3_can_be_read_and_deleted() {
    for (state, last, end) in [
        ("succeed", "succeed", TaskState::Succeed),
        ("reverting", "running", TaskState::Reverted),
        ("paused", "paused", TaskState::Reverted),
    ] {
        let cluster = Cluster::new(NEVER);
        store_old_task(&cluster.store, state, &["succeed", last]).await;
        let node = cluster.start(&kind(), "", 2).await;
        node.tasks.cancel(7, cancelled(), &node.term()).await.unwrap();
        let task = node.end(7).await;
        assert_eq!((task.state, &*task.meta), (end, &json!([0, 1])));
        assert_eq!(node.subtasks(&task, 0).await[0].output, Some(json!("old output")));
        node.forget(&task).await;
        assert_eq!(task_keys(&cluster.store).await, ["i/task/id"]);
    }
}
