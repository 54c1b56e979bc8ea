//! Tests planning in pages, reading outputs in pages, and cleanup in parts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use futures::FutureExt;
use ilmenite_base::ErrorClass;
use ilmenite_task::*;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::cluster::{Cluster, FAST, NEVER, ScriptedKind, until};

fn page(subtasks: Vec<Value>, next: NextPage) -> Plan {
    Plan {
        next,
        ..Plan::last_page(subtasks, "")
    }
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap()
}

/// The second step adds up the first step's outputs in passes. Each of its pages reads at most ten outputs,
/// and its cursor is the range of ordinals that the pass still has to read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_can_have_several_passes_over_paged_outputs() {
    let mut kind = ScriptedKind::echo();
    let position = |task: &Task, cursor: Option<&Value>| match cursor {
        None => (0, 0, task.planned(0)),
        Some(cursor) => serde_json::from_value::<(usize, u32, u32)>(cursor.clone()).unwrap(),
    };
    kind.gather = Arc::new(move |input| {
        async move {
            if input.step == 0 {
                return Ok(Value::Null);
            }
            let (step, from, to) = position(input.task, input.cursor);
            let subtasks = input.subtasks.page(step, from..to.min(from + 10)).await?;
            Ok(json!(
                subtasks
                    .iter()
                    .map(|s| number(s.output.as_ref().unwrap()))
                    .sum::<u64>()
            ))
        }
        .boxed()
    });
    let first_step = kind.plan.clone();
    kind.plan = Arc::new(move |input| {
        if input.step == 0 {
            return first_step(input);
        }
        let (step, from, to) = position(input.task, input.cursor);
        let pass = (if step == 0 { 0 } else { to }, input.task.planned(1) + 1);
        let next = if from + 10 < to {
            NextPage::Now(json!((step, from + 10, to)))
        } else if pass.1 - pass.0 > 1 {
            NextPage::AfterSubtasks(json!((1, pass.0, pass.1)))
        } else {
            NextPage::None
        };
        page(vec![input.facts.clone()], next)
    });
    let cluster = Cluster::new(NEVER);
    let node = cluster.start(&kind, "", 3).await;
    let task = node.end(node.submit(json!([250]), "").await).await;
    assert_eq!((task.state, &task.error), (TaskState::Succeed, &None));
    let sums = node.subtasks(&task, 1).await;
    assert_eq!(sums.len(), 25 + 3 + 1);
    assert_eq!(sums[28].output, Some(json!((0..250).sum::<u64>())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_steps_progress_does_not_drop_when_a_further_pass_is_planned() {
    let permits = Arc::new(tokio::sync::Semaphore::new(0));
    let waiting = permits.clone();
    let mut kind = ScriptedKind::new(move |_| {
        let waiting = waiting.clone();
        async move {
            waiting.acquire().await.unwrap().forget();
            Ok(Value::Null)
        }
    });
    kind.plan = Arc::new(|input| match (input.step, input.cursor) {
        (0, None) => page(vec![Value::Null; 2], NextPage::AfterSubtasks(json!(1))),
        (0, Some(_)) => page(vec![Value::Null; 4], NextPage::None),
        _ => page(Vec::new(), NextPage::None),
    });
    let cluster = Cluster::new(NEVER);
    let node = cluster.start(&kind, "", 1).await;
    let id = node.submit(Value::Null, "").await;
    for (succeeded, subtasks, fraction) in [(1, 2, 0.25), (2, 6, 0.5), (3, 6, 0.625)] {
        permits.add_permits(1);
        let step = async || node.status(id).await.steps.remove(0);
        let is_reached = async || {
            let step = step().await;
            (step.succeeded, step.subtasks) == (succeeded, subtasks)
        };
        until("a subtask has succeeded", is_reached).await;
        assert_eq!(step().await.fraction, fraction);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subtasks_run_during_planning_and_a_new_owner_continues_from_the_cursor() {
    let (cluster, kind) = (Cluster::new(FAST), ScriptedKind::echo());
    let mut stalling = kind.clone();
    stalling.gather = Arc::new(|input| match input.cursor == Some(&json!(200)) {
        true => std::future::pending().boxed(),
        false => async { Ok(Value::Null) }.boxed(),
    });
    let first = cluster.start(&stalling, "", 2).await;
    let id = first.submit(json!([350]), "").await;
    until("two pages have run", async || {
        first.status(id).await.steps[0].succeeded == 200
    })
    .await;
    first.tasks.shutdown(NEVER).await;
    first.catalog.shutdown().await;
    let second = cluster.start(&kind, "", 2).await;
    let task = second.end(id).await;
    let outputs = second
        .subtasks(&task, 0)
        .await
        .into_iter()
        .map(|s| number(&s.output.unwrap()));
    assert_eq!(Vec::from_iter(outputs), Vec::from_iter(0..350));
    let step = second.status(id).await.steps.remove(0);
    assert_eq!((step.succeeded, step.repeated, step.done), (350, 0, 350.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_pages_advance_but_must_change_the_cursor() {
    for (increment, state) in [(1, TaskState::Succeed), (0, TaskState::Reverted)] {
        let mut kind = ScriptedKind::echo();
        kind.plan = Arc::new(move |input| match input.cursor.map_or(0, number) {
            5 => page(Vec::new(), NextPage::None),
            cursor => page(Vec::new(), NextPage::Now(json!(cursor + increment))),
        });
        let cluster = Cluster::new(NEVER);
        let node = cluster.start(&kind, "", 1).await;
        let task = node.end(node.submit(Value::Null, "").await).await;
        assert_eq!((task.state, task.step), (state, None));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_page_is_written_in_bounded_transactions() {
    let mut kind = ScriptedKind::echo();
    kind.plan = Arc::new(|_| page((0..5000).map(|number| json!(number)).collect(), NextPage::None));
    let cluster = Cluster::new(NEVER);
    let node = cluster.start(&kind, "sql", 1).await;
    let id = node.submit(Value::Null, "work").await;
    until("it is published", async || {
        node.status(id).await.task.subtasks > 0
    })
    .await;
    let metas = node
        .subtasks(&node.status(id).await.task, 0)
        .await
        .into_iter()
        .map(|s| number(&s.meta));
    assert_eq!(Vec::from_iter(metas), Vec::from_iter(0..5000));
    assert!(node.take_counts().largest_commit <= 2 * PAGE_SUBTASKS + 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_outputs_are_read_in_pages_of_bounded_size() {
    let kind = ScriptedKind::new(|_| async { Ok(json!("x".repeat(1 << 20))) });
    let cluster = Cluster::new(NEVER);
    let node = cluster.start(&kind, "", 1).await;
    let task = node.end(node.submit(json!([9]), "").await).await;
    let first = node.tasks.reader(&task).page(0, 0..u32::MAX).await.unwrap();
    assert!((1..9).contains(&first.len()), "{}", first.len());
    let all = node.subtasks(&task, 0).await;
    assert!(all.len() == 9 && all.iter().all(|subtask| subtask.output.is_some()));
}

/// A task without subtasks used to stay pending during its cleanup, which was then retried without a delay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_cleanup_of_a_task_without_subtasks_is_retried_with_backoff() {
    let (mut kind, calls) = (ScriptedKind::echo(), Arc::new(Mutex::new(Vec::new())));
    let times = calls.clone();
    kind.clean_up = Arc::new(move || {
        let mut times = times.lock();
        times.push(Instant::now());
        match times.len() {
            ..4 => Err(TaskError::new(ErrorClass::Transient, "503 slow down")),
            _ => Ok(Cleanup::Done),
        }
    });
    let cluster = Cluster::new(NEVER);
    let node = cluster.start(&kind, "", 1).await;
    let task = node.end(node.submit(json!([0, 0]), "").await).await;
    assert_eq!(task.state, TaskState::Succeed);
    // The three delays are at least 50, 100 and 200 ms.
    let calls = calls.lock();
    assert!(calls[3] - calls[0] >= Duration::from_millis(300), "{calls:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cleanup_in_parts_is_not_limited_by_the_retry_policy() {
    let (mut kind, calls) = (ScriptedKind::echo(), Arc::new(AtomicU32::new(0)));
    let count = calls.clone();
    kind.clean_up = Arc::new(move || match count.fetch_add(1, Ordering::SeqCst) {
        ..100 => Ok(Cleanup::More),
        _ => Ok(Cleanup::Done),
    });
    let cluster = Cluster::new(NEVER);
    let node = cluster.start(&kind, "", 1).await;
    let task = node.end(node.submit(json!([1, 0]), "").await).await;
    assert_eq!(
        (task.state, calls.load(Ordering::SeqCst)),
        (TaskState::Succeed, 101)
    );
}
