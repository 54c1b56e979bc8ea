//! Plans a task's steps page by page, and stores each page atomically with the cursor for the next one.
//!
//! Planning is not limited to stay close to execution. The rows of a step exist until the task is deleted in
//! any case, and a complete plan makes the progress and the backlog exact.

use ilmenite_base::ErrorClass;
use ilmenite_store::rows::{encode, read};
use serde_json::Value;
use tokio::time::Instant;

use super::review::{Review, Verdict, with_timeout};
use crate::error::{Error, Result};
use crate::retry::next_retry;
use crate::rows::enqueue;
use crate::schedule::{Pass, Queue, QueueEntry};
use crate::{
    GatherInput, NOMINAL_SLOTS, NextPage, PAGE_BYTES, PAGE_SUBTASKS, Plan, PlanInput, Subtask, SubtaskReader,
    TaskError, TaskKind, TaskState, keys, metrics,
};

/// Plans pages until the next one has to wait. It also returns after one review interval, so that failures
/// and dead nodes are handled while a long step is planned.
pub(super) async fn plan(review: &mut Review<'_>) -> Result<Verdict> {
    let Some(kind) = review.kind() else {
        let error = Error::UnknownKind(review.task.value.kind.clone());
        return fail(review, error.into()).await;
    };
    let (context, began) = (review.context, Instant::now());
    let mut cursor: Option<Value> = None;
    if review.task.value.schedule.has_cursor {
        let key = keys::task_key(keys::CURSOR, review.task.value.id);
        let row = read::<Value>(&context.rows.store, key).await?;
        // Only a later version of the task's row comes without the cursor.
        cursor = Some(row.ok_or(Error::Conflict)?.value);
    }
    loop {
        let (step, page) = match next_page(review, kind, cursor.as_ref()).await {
            Ok(planned) => planned,
            Err(error) => return fail(review, error).await,
        };
        let next = page.next.clone();
        match store_page(review, kind, step, page).await {
            // The page cannot be stored, for example because a subtask is too large. Planning again would
            // produce the same page, so treat this as a planning failure.
            Err(error) if error.is_permanent() => return fail(review, error.into()).await,
            stored => stored?,
        }
        match next {
            NextPage::Now(next) if began.elapsed() < context.timing.review_interval() => cursor = Some(next),
            _ => return Ok(Verdict::Again),
        }
    }
}

/// Returns the next page to store, and its step. It skips the steps that turn out to have no subtasks.
async fn next_page(
    review: &Review<'_>,
    kind: &dyn TaskKind,
    mut cursor: Option<&Value>,
) -> Result<(usize, Plan), TaskError> {
    let (task, names) = (&review.task.value, kind.steps());
    let slots = match review.eligible_nodes().map(|node| node.slots.max(1)).sum::<u32>() {
        0 => NOMINAL_SLOTS,
        slots => slots,
    };
    let (subtasks, is_drained) = (
        SubtaskReader::new(&review.context.rows, task),
        review.unfinished() == 0,
    );
    let mut step = task.schedule.next_step;
    loop {
        let input = GatherInput {
            task,
            step,
            cursor,
            slots,
            subtasks: &subtasks,
        };
        let facts = with_timeout("reading the input for planning", kind.gather(&input)).await?;
        let page = kind.plan(&PlanInput {
            task,
            step,
            cursor,
            facts,
            slots,
        })?;
        let (name, count) = (names.get(step).copied().unwrap_or_default(), page.subtasks.len());
        let (key, reason) = (&task.key, &page.reason);
        match page.next {
            NextPage::Now(_) => {
                tracing::debug!(task = task.id, key, step = name, count, reason, "page planned")
            }
            _ => {
                let subtasks = task.planned(step) as usize + count;
                tracing::info!(task = task.id, key, step = name, subtasks, reason, "step planned");
            }
        }
        let is_stuck = match &page.next {
            NextPage::None if count == 0 && is_drained && step + 1 < names.len() => {
                (step, cursor) = (step + 1, None);
                continue;
            }
            NextPage::None => false,
            NextPage::Now(next) => count == 0 && cursor == Some(next),
            NextPage::AfterSubtasks(next) => count == 0 && cursor == Some(next) && is_drained,
        };
        if is_stuck {
            let message = format!("the planner of step '{name}' returned no subtasks and the same cursor");
            return Err(TaskError::new(ErrorClass::Bug, message));
        }
        return Ok((step, page));
    }
}

/// Stores a page. A large page takes several transactions, of which only the last publishes the new counts
/// and the new end of the queue. Until then its rows are ignored, and a repeated plan overwrites them.
async fn store_page(review: &mut Review<'_>, kind: &dyn TaskKind, step: usize, page: Plan) -> Result<()> {
    let (context, mut next) = (review.context, review.task.value.clone());
    let (mut change, mut rows, mut bytes) = (context.begin_write()?, 0, 0);
    let has_subtasks = !page.subtasks.is_empty();
    if has_subtasks && next.step != Some(step) {
        next.schedule.pass = Pass::default();
    } else if has_subtasks && next.schedule.pass.has_ended {
        next.schedule.pass = Pass {
            number: next.schedule.pass.number + 1,
            first_ordinal: next.planned(step),
            has_ended: false,
        };
    }
    for meta in page.subtasks {
        if rows == PAGE_SUBTASKS || bytes >= PAGE_BYTES {
            let mut unpublished = review.task.value.clone();
            unpublished.schedule.revision += 1;
            review.commit(change, unpublished).await?;
            (change, rows, bytes) = (context.begin_write()?, 0, 0);
        }
        let ordinal = next.planned(step);
        let entry = QueueEntry {
            step,
            ordinal,
            best_node: kind.best_node(&meta).map(str::to_owned),
            duplicate_of: None,
        };
        let row = encode(&Subtask::pending(next.id, step, ordinal, meta))?;
        (rows, bytes) = (rows + 1, bytes + row.len());
        change.put(keys::subtask_key(keys::SUBTASK, next.id, (step, ordinal)), row);
        enqueue(&mut change, &mut next, Queue::Planned, &entry)?;
        next.set_planned(step, ordinal + 1);
    }
    let (key, schedule) = (keys::task_key(keys::CURSOR, next.id), &mut next.schedule);
    match &page.next {
        NextPage::None if schedule.has_cursor => change.delete(key),
        NextPage::None => {}
        NextPage::Now(cursor) | NextPage::AfterSubtasks(cursor) => change.put(key, encode(cursor)?),
    }
    schedule.has_cursor = page.next != NextPage::None;
    schedule.next_step = step + usize::from(!schedule.has_cursor);
    schedule.plans_ahead = matches!(page.next, NextPage::Now(_));
    schedule.pass.has_ended |= matches!(page.next, NextPage::AfterSubtasks(_));
    schedule.revision = review.task.value.schedule.revision + 1;
    (next.state, next.retry) = (TaskState::Running, None);
    next.start_time_ms.get_or_insert(review.now_ms);
    review.commit(change, next).await?;
    if has_subtasks {
        context.rows.notify();
    }
    Ok(())
}

/// Handles a planning failure. Schedules a retry if the policy allows one, and otherwise pauses or reverts
/// the task.
pub(super) async fn fail(review: &mut Review<'_>, error: TaskError) -> Result<Verdict> {
    let (context, mut next) = (review.context, review.task.value.clone());
    let now_ms = context.rows.now_ms().await?;
    tracing::warn!(
        task = next.id,
        key = next.key,
        error = error.class.loggable(&error),
        "planning failed"
    );
    metrics::PLAN_FAILURES
        .with_label_values(&[error.class.as_str()])
        .inc();
    next.retry = next_retry(&context.retry, next.retry.as_ref(), &error, now_ms);
    if next.retry.is_none() {
        return review.stop_for(error).await;
    }
    next.state = TaskState::Running;
    review.transition(next).await
}
