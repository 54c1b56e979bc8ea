//! Tests nodes that join, leave, die or are slow while a task runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use ilmenite_task::*;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, FAST, Output, ScriptedKind, cancelled, until};

const LONG: Duration = Duration::from_secs(120);

/// Returns the pending and running subtasks that the metrics page shows for a service scope.
fn backlog(scope: &str) -> [Option<u32>; 2] {
    let page = prometheus::TextEncoder::new()
        .encode_to_string(&prometheus::gather())
        .unwrap();
    ["pending", "running"].map(|state| {
        let series =
            format!("ilmenite_task_backlog_subtasks{{service_scope=\"{scope}\",state=\"{state}\"}} ");
        page.lines()
            .find_map(|line| line.strip_prefix(&series)?.parse().ok())
    })
}

/// A subtask body that returns the checkpoint from which it started.
async fn resumes(context: SubtaskContext) -> Output {
    Ok(context.subtask.checkpoint.unwrap_or_default())
}

/// A subtask body that writes a checkpoint and then hangs, ignoring its cancellation.
async fn hangs(context: SubtaskContext) -> Output {
    context.progress(Progress {
        rows: 5,
        rows_expected: 10,
        ..Progress::default()
    });
    context.report.checkpoint(json!("half")).await?;
    std::future::pending().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_for_a_scope_without_nodes_waits_visibly_until_a_node_joins() {
    let release = CancellationToken::new();
    let released = release.clone();
    let kind = ScriptedKind::new(move |_| {
        let released = released.clone();
        async move {
            released.cancelled().await;
            Ok(Value::Null)
        }
    });
    let cluster = Cluster::new(FAST);
    let owner = cluster.start(&kind, "sql", 1).await;
    let id = owner.submit(json!([7, 0]), "elastic").await;
    until("the backlog shows", async || {
        backlog("elastic") == [Some(7), Some(0)]
    })
    .await;
    assert!(owner.status(id).await.waits_for_node);

    let worker = cluster.start(&kind, "elastic", 2).await;
    until("the worker is busy", async || {
        backlog("elastic") == [Some(5), Some(2)]
    })
    .await;
    assert!(!owner.status(id).await.waits_for_node);
    let mut idle = std::pin::pin!(worker.tasks.until_idle(Duration::ZERO));
    assert!(tokio::time::timeout(5 * FAST, &mut idle).await.is_err());

    release.cancel();
    tokio::time::timeout(LONG, idle)
        .await
        .expect("the worker becomes idle");
    assert_eq!(owner.status(id).await.steps[0].succeeded, 7);
    until("the backlog is empty", async || {
        backlog("elastic") == [Some(0); 2]
    })
    .await;
}

/// The leaving node keeps its lease, so only its own hand-back can free the subtasks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_hands_subtasks_back_with_their_checkpoints_and_without_a_retry() {
    let leaving = ScriptedKind::new(|context| async move {
        if context.subtask.ordinal == 1 {
            return hangs(context).await;
        }
        context.cancel.cancelled().await;
        context.report.checkpoint(json!("on the way out")).await?;
        Err(cancelled())
    });
    let staying = ScriptedKind::new(|context| async move {
        assert_eq!((context.subtask.attempt, &context.subtask.retry), (2, &None));
        resumes(context).await
    });
    let cluster = Cluster::new(FAST);
    let owner = cluster.start(&staying, "sql", 1).await;
    let first = cluster.start(&leaving, "work", 2).await;
    let id = owner.submit(json!([2, 0]), "work").await;
    let has_started = async || {
        let subtasks = owner
            .tasks
            .subtasks(&owner.status(id).await.task, 2)
            .await
            .unwrap();
        subtasks
            .get(1)
            .is_some_and(|subtask| subtask.checkpoint.is_some())
    };
    until("both run", has_started).await;
    first.tasks.shutdown(Duration::from_secs(4)).await;
    // The subtask that hangs has been dropped, unless this machine is too slow for that time limit.
    first.tasks.shutdown(Duration::from_secs(10)).await;
    let _second = cluster.start(&staying, "work", 2).await;
    let task = owner.end(id).await;
    assert_eq!((task.state, &task.error), (TaskState::Succeed, &None));
    let outputs = owner
        .subtasks(&task, 0)
        .await
        .into_iter()
        .map(|s| s.output.unwrap());
    assert_eq!(Vec::from_iter(outputs), ["on the way out", "half"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_nodes_subtasks_are_requeued_and_its_results_stay_counted() {
    let dying = ScriptedKind::new(|context| async move {
        match context.subtask.ordinal {
            ..3 => Ok(Value::Null),
            _ => hangs(context).await,
        }
    });
    let (cluster, kind) = (Cluster::new(FAST), ScriptedKind::new(resumes));
    let owner = cluster.start(&kind, "sql", 1).await;
    let first = cluster.start(&dying, "work", 2).await;
    let id = owner.submit(json!([6, 0]), "work").await;
    until("two subtasks hang", async || {
        owner.status(id).await.steps[0].done == 4.0
    })
    .await;
    first.catalog.shutdown().await;
    until("they are requeued", async || {
        owner.status(id).await.waits_for_node
    })
    .await;
    assert_eq!(owner.status(id).await.steps[0].done, 4.0);
    let _second = cluster.start(&kind, "work", 1).await;
    assert_eq!(owner.end(id).await.state, TaskState::Succeed);
    let step = owner.status(id).await.steps.remove(0);
    assert_eq!(
        (step.succeeded, step.repeated, step.done, step.progress.rows),
        (6, 2, 6.0, 10)
    );
}

/// Counts the attempts that are running.
struct AttemptGuard(Arc<AtomicU32>);

impl Drop for AttemptGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_node_takes_over_a_stalled_subtask_and_cleanup_waits_for_the_loser() {
    let stalled = Arc::new(AtomicU32::new(0));
    let (count, seen) = (stalled.clone(), stalled.clone());
    let mut kind = ScriptedKind::new(move |context| {
        let count = count.clone();
        async move {
            let Subtask {
                step,
                ordinal,
                attempt,
                ..
            } = context.subtask;
            if (step, ordinal, attempt) != (0, 1, 1) {
                return resumes(context).await;
            }
            count.fetch_add(1, Ordering::SeqCst);
            let _guard = AttemptGuard(count);
            hangs(context).await
        }
    });
    kind.may_overlap = true;
    let early_cleanups = Arc::new(AtomicU32::new(0));
    let early = early_cleanups.clone();
    kind.clean_up = Arc::new(move || {
        early.fetch_add(seen.load(Ordering::SeqCst), Ordering::SeqCst);
        Ok(Cleanup::Done)
    });
    let cluster = Cluster::new(FAST);
    let owner = cluster.start(&kind, "", 1).await;
    let id = owner.submit(json!([2, 1]), "").await;
    until("it has stalled", async || {
        owner.status(id).await.steps[0].done == 1.5
    })
    .await;
    let _idle = cluster.start(&kind, "", 1).await;
    let task = owner.end(id).await;
    assert_eq!(
        (task.state, early_cleanups.load(Ordering::SeqCst)),
        (TaskState::Succeed, 0)
    );
    let straggler = owner.subtasks(&task, 0).await.remove(1);
    assert_eq!((straggler.duplicates, straggler.output), (1, Some(json!("half"))));
    let step = owner.status(id).await.steps.remove(0);
    assert_eq!((step.succeeded, step.done), (2, 2.0));
}

/// The second subtask is slow on every node, and only its first attempt ever finishes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn duplicates_are_bounded_need_consent_and_lose_against_an_earlier_result() {
    for (may_overlap, attempts) in [(true, 3), (false, 1)] {
        let release = CancellationToken::new();
        let released = release.clone();
        let mut kind = ScriptedKind::new(move |context| {
            let released = released.clone();
            async move {
                match (context.subtask.ordinal, context.subtask.attempt) {
                    (0, _) => {}
                    (_, 1) => released.cancelled().await,
                    _ => context.cancel.cancelled().await,
                }
                Ok(json!(context.subtask.attempt))
            }
        });
        kind.may_overlap = may_overlap;
        let cluster = Cluster::new(FAST);
        let owner = cluster.start(&kind, "", 1).await;
        let id = owner.submit(json!([2, 0]), "").await;
        until("one has succeeded", async || {
            owner.status(id).await.steps[0].succeeded == 1
        })
        .await;
        let mut others = Vec::new();
        for _ in 0..4 {
            others.push(cluster.start(&kind, "", 1).await);
        }
        let slow = async || owner.subtasks(&owner.status(id).await.task, 0).await.remove(1);
        until("it is duplicated", async || slow().await.attempt == attempts).await;
        tokio::time::sleep(40 * FAST).await;
        release.cancel();
        assert_eq!(owner.end(id).await.state, TaskState::Succeed);
        let subtask = slow().await;
        assert_eq!((subtask.attempt, subtask.output), (attempts, Some(json!(1))));
    }
}
