//! Decides and writes the next state transition of one task. A decision reads the task's ledgers and the live
//! nodes, but only those subtasks that it changes.

use std::time::Duration;

use ilmenite_base::ErrorClass;
use ilmenite_catalog::Topic;

use super::review::{Review, SchedulerContext, Verdict, with_timeout};
use super::{planning, requeue, stragglers};
use crate::backlog::TaskBacklog;
use crate::error::Result;
use crate::ledger::{self, LedgerEntry};
use crate::retry::next_retry;
use crate::rows::StoredTask;
use crate::{Cleanup, TaskError, TaskState, metrics, upgrade};

/// The number of ledgers from which the decisions on a task are spaced out, and the pause per further ledger.
/// At the end of a step every node wakes the owner, and one decision then serves several wakeups.
const UNTHROTTLED_LEDGERS: usize = 8;
const PAUSE_PER_LEDGER: Duration = Duration::from_millis(2);

/// The time for which one call of a cancelled task's cleanup may delay the end of the task.
const CANCELLED_CLEANUP_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn decide(context: &SchedulerContext, mut task: StoredTask) -> Result<Verdict> {
    let rows = &context.rows;
    let ts = rows.store.timestamp().await?;
    if !task.value.schedule.is_indexed {
        let (mut change, mut next) = (context.begin_write()?, task.value.clone());
        upgrade::index_page(rows, &mut next, &mut change, ts).await?;
        rows.commit_task(change, &mut task, next).await?;
        rows.notify();
        return Ok(Verdict::Again);
    }
    if !rows.load_meta(&mut task.value).await? {
        return Ok(Verdict::Wait(context.timing.poll));
    }
    let ledgers = rows.ledgers_at(&task.value, ts).await?;
    fail::fail_point!("task::decide::before");
    let mut review = Review {
        context,
        task,
        ledgers,
        nodes: rows.live_nodes().await?,
        now_ms: ts.millis(),
    };
    let verdict = advance(&mut review).await?;
    let excess_ledgers = review.ledgers.len().saturating_sub(UNTHROTTLED_LEDGERS) as u32;
    drop(review);
    if excess_ledgers > 0 && matches!(verdict, Verdict::Wait(_)) {
        tokio::time::sleep(PAUSE_PER_LEDGER * excess_ledgers).await;
    }
    Ok(verdict)
}

async fn advance(review: &mut Review<'_>) -> Result<Verdict> {
    let mut next = review.task.value.clone();
    let wait = Verdict::Wait(review.context.timing.review_interval());
    match next.state {
        TaskState::Pending | TaskState::Running => return advance_running(review).await,
        TaskState::Pausing | TaskState::Reverting if review.running() > 0 => return Ok(wait),
        TaskState::Reverting => return finish(review, TaskState::Reverted).await,
        TaskState::Pausing => next.state = TaskState::Paused,
        TaskState::Resuming => {
            if requeue::requeue_all(review).await?.is_some() {
                return Ok(Verdict::Again);
            }
            next = review.task.value.clone();
            (next.state, next.error, next.retry) = (TaskState::Running, None, None);
        }
        TaskState::Cancelling => {
            (next.state, next.retry) = (TaskState::Reverting, None);
            next.error
                .get_or_insert_with(|| TaskError::new(ErrorClass::Cancelled, "cancelled"));
        }
        TaskState::Succeed | TaskState::Reverted | TaskState::Failed | TaskState::Paused => return Ok(wait),
    }
    review.transition(next).await
}

async fn advance_running(review: &mut Review<'_>) -> Result<Verdict> {
    let (task, timing) = (&review.task.value, review.context.timing);
    let steps = review.kind().map(|kind| kind.steps().len());
    let is_complete = steps.is_some_and(|steps| task.schedule.next_step >= steps) && review.unfinished() == 0;
    let ends_with_its_node = review.kind().is_some_and(|kind| kind.ends_with_its_node());
    if ends_with_its_node && task.pinned_node.is_some() && review.eligible_nodes().next().is_none() {
        let message = "the node that holds the task's local files has left the cluster";
        return planning::fail(review, TaskError::new(ErrorClass::Permanent, message)).await;
    }
    // Pause if an operator can fix every failure, such as an exhausted resource. Any other failure makes the
    // task revert.
    let failures = ledger::entries(&review.ledgers).filter_map(LedgerEntry::error);
    let decisive = failures.min_by_key(|error| task.pauses_for(error)).cloned();
    if let Some(error) = decisive {
        return review.stop_for(error).await;
    }
    if is_complete {
        export_backlog(review);
        if review.running() == 0 {
            return finish(review, TaskState::Succeed).await;
        }
        // The losing attempt of a duplicated subtask must stop before the cleanup. Its node may not know yet,
        // because a worker cannot wake other workers.
        review.context.rows.catalog.wake_others(Topic::Tasks);
        return Ok(Verdict::Wait(timing.review_interval()));
    }
    let mut wait = timing.review_interval_for(review.step_totals().mean_ms());
    wait = wait.min(requeue::requeue_all(review).await?.unwrap_or(wait));
    export_backlog(review);
    if review.task.value.schedule.plans_ahead || review.unfinished() == 0 {
        match until_retry(review) {
            Some(retry) => wait = wait.min(retry),
            None => return planning::plan(review).await,
        }
    }
    stragglers::offer(review).await?;
    Ok(Verdict::Wait(wait))
}

fn export_backlog(review: &Review<'_>) {
    let task = &review.task.value;
    // More nodes do not help a task that only one node can run.
    if task.pinned_node.is_none() {
        let unfinished = review.unfinished();
        let running = review.running().min(unfinished);
        let backlog = TaskBacklog {
            service_scope: task.service_scope.clone(),
            pending: unfinished - running,
            running,
        };
        review.context.backlog.lock().set(task.id, backlog);
    }
}

/// Returns the time until planning or cleanup may be retried, or `None` if it may run now.
fn until_retry(review: &Review<'_>) -> Option<Duration> {
    let next_try_ms = review.task.value.retry.as_ref()?.next_try_ms;
    (next_try_ms > review.now_ms).then(|| Duration::from_millis(next_try_ms - review.now_ms))
}

/// Runs the task's cleanup and then marks the task final, so that no leftovers remain when callers see it
/// end.
async fn finish(review: &mut Review<'_>, state: TaskState) -> Result<Verdict> {
    if let Some(wait) = until_retry(review) {
        return Ok(Verdict::Wait(wait));
    }
    let (context, mut next) = (review.context, review.task.value.clone());
    let is_cancelled = next
        .error
        .as_ref()
        .is_some_and(|error| error.class == ErrorClass::Cancelled);
    let cleaned = match review.kind() {
        Some(kind) if is_cancelled && kind.has_periodic_cleanup() => {
            let cleaned = tokio::time::timeout(CANCELLED_CLEANUP_TIMEOUT, kind.clean_up(&next)).await;
            cleaned.unwrap_or_else(|_| {
                tracing::warn!(
                    task = next.id,
                    "task cleanup timed out, and continues in the background"
                );
                Ok(Cleanup::Done)
            })
        }
        Some(kind) => with_timeout("cleaning up", kind.clean_up(&next)).await,
        None => Ok(Cleanup::Done),
    };
    let now_ms = context.rows.now_ms().await?;
    let retry = next.retry.take();
    match cleaned {
        Ok(Cleanup::Done) => {}
        Ok(Cleanup::More) if retry.is_some() => return review.transition(next).await,
        Ok(Cleanup::More) => return Ok(Verdict::Again),
        Err(mut error) => {
            tracing::warn!(task = next.id, key = next.key, %error, "clean-up failed");
            // Retry cleanup after any error. The retry policy still limits the attempts.
            error.class = ErrorClass::Transient;
            next.retry = next_retry(&context.retry, retry.as_ref(), &error, now_ms);
            if next.retry.is_some() {
                return review.transition(next).await;
            }
            tracing::error!(task = next.id, %error, "task cleanup abandoned after repeated failures; the \
                periodic background cleanup will remove the task's leftover data");
        }
    }
    (next.state, next.end_time_ms) = (state, Some(now_ms));
    let mut change = context.begin_write()?;
    for ledger in &review.ledgers {
        ledger.value.fold_into(&mut next);
        change.remove(ledger);
    }
    review.commit(change, next).await?;
    metrics::TASKS_ENDED.with_label_values(&[state.as_str()]).inc();
    context.rows.notify();
    Ok(Verdict::Again)
}
