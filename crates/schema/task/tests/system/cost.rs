//! Counts store operations at two sizes, to check that no cost grows with the number of subtasks.

use ilmenite_task::*;
use ilmenite_testkit::by_tier;
use serde_json::json;

use crate::cluster::{Cluster, FAST, NEVER, Node, ScriptedKind, cancelled, task_keys, until};
use crate::counting_store::Counts;

const WORKERS: u64 = 4;

/// Runs a task on the workers, and returns the counts of the owner and of each worker.
async fn run_on_workers(subtasks: u64) -> (Counts, Vec<Counts>) {
    let (cluster, kind) = (Cluster::new(NEVER), ScriptedKind::echo());
    let owner = cluster.start(&kind, "sql", 1).await;
    let mut workers = Vec::new();
    for _ in 0..WORKERS {
        workers.push(cluster.start(&kind, "work", 2).await);
    }
    let know_each_other = async || {
        let mut nodes = workers.iter().chain([&owner]);
        nodes.all(|node| node.catalog.peer_addresses().len() as u64 == WORKERS)
    };
    until("the nodes can wake each other", know_each_other).await;
    let id = owner.submit(json!([subtasks, 0]), "work").await;
    assert_eq!(owner.end(id).await.state, TaskState::Succeed);
    let counts = (
        owner.take_counts(),
        workers.iter().map(Node::take_counts).collect(),
    );
    assert_eq!(u64::from(owner.status(id).await.steps[0].succeeded), subtasks);
    counts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cost_per_subtask_does_not_grow_with_the_task() {
    for subtasks in [200, by_tier(2000, 20_000)] {
        let (owner, workers) = run_on_workers(subtasks).await;
        println!("{subtasks} subtasks: the owner {owner:?}, the workers {workers:?}");
        // The owner works per page of the plan and per worker, and not per subtask.
        assert!(owner.requests + owner.rows_read < 300 + subtasks / 4, "{owner:?}");
        let sum = |count: fn(&Counts) -> u64| workers.iter().map(count).sum::<u64>();
        assert!(sum(|of| of.requests) < 15 * subtasks, "{workers:?}");
        assert!(sum(|of| of.rows_read) < 12 * subtasks, "{workers:?}");
        assert!(sum(|of| of.conflicts) < subtasks, "{workers:?}");
        // Each worker passes a deleted entry once, apart from the few before a randomly chosen one.
        assert!(
            sum(|of| of.delete_markers) < 3 * WORKERS * subtasks,
            "{workers:?}"
        );
        assert!(
            workers.iter().chain([&owner]).all(|of| of.meta_reads <= 2),
            "{workers:?}"
        );
    }
}

/// Returns the counts of one status call, and of a pause, resume and cancellation, for a task without
/// workers.
async fn control(subtasks: u32) -> (Counts, Counts) {
    let (cluster, kind) = (Cluster::new(NEVER), ScriptedKind::echo());
    let owner = cluster.start(&kind, "sql", 1).await;
    let id = owner.submit(json!([subtasks, 0]), "work").await;
    until("it is planned", async || {
        owner.status(id).await.task.subtasks == subtasks
    })
    .await;
    let observer = cluster.start(&kind, "sql", 1).await;
    observer.tasks.shutdown(NEVER).await;
    observer.take_counts();
    assert_eq!(observer.status(id).await.steps[0].subtasks, subtasks);
    let status = observer.take_counts();

    owner.take_counts();
    owner.tasks.pause(id, cancelled(), &owner.term()).await.unwrap();
    assert_eq!(owner.end(id).await.state, TaskState::Paused);
    owner.tasks.resume(id, &owner.term()).await.unwrap();
    let is_running = async || observer.status(id).await.task.state == TaskState::Running;
    until("it is resumed", is_running).await;
    owner.tasks.cancel(id, cancelled(), &owner.term()).await.unwrap();
    assert_eq!(owner.end(id).await.state, TaskState::Reverted);
    (status, owner.take_counts())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_pause_resume_and_cancel_read_and_write_no_subtasks() {
    let (small, large) = (control(100).await, control(10_000).await);
    assert_eq!(small.0, large.0);
    for counts in [small.1, large.1] {
        assert!(counts.rows_read < 100 && counts.largest_commit <= 2, "{counts:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_task_is_deleted_in_bounded_transactions() {
    let (cluster, kind) = (Cluster::new(FAST), ScriptedKind::echo());
    let owner = cluster.start(&kind, "sql", 1).await;
    let id = owner.submit(json!([3000, 0]), "work").await;
    until("it is planned", async || {
        owner.status(id).await.task.subtasks == 3000
    })
    .await;
    owner.tasks.cancel(id, cancelled(), &owner.term()).await.unwrap();
    let task = owner.end(id).await;
    assert_eq!(owner.tasks.subtasks(&task, 10).await.unwrap().len(), 10);
    owner.forget(&task).await;
    assert!(owner.tasks.get(id).await.unwrap().is_none());
    until("no row is left", async || {
        task_keys(&cluster.store).await == ["i/task/id"]
    })
    .await;
    let counts = owner.take_counts();
    assert!(counts.largest_commit <= PAGE_SUBTASKS + 5, "{counts:?}");
}
