//! Moves subtasks from the ledgers back to the queue: those that were handed back, whose retry is due, or
//! whose node is dead. Resuming a task also requeues its failed subtasks.
//!
//! Each ledger takes one transaction, whose size depends only on the node's slots.

use std::time::Duration;

use ilmenite_store::rows::read;

use super::review::Review;
use crate::error::{Error, Result};
use crate::ledger::{AttemptState, Ledger, LedgerEntry, StoredLedger};
use crate::rows::enqueue;
use crate::schedule::{Queue, QueueEntry};
use crate::{Subtask, SubtaskState, Task, TaskState};

/// The number of times that a live node's ledger is read again because the node wrote it concurrently.
const MAX_REREADS: u32 = 4;
/// The delay before the next decision if a ledger kept changing.
const CONTENTION_DELAY: Duration = Duration::from_millis(50);

/// Requeues all subtasks that are due. Returns the time until more are due, or `None` if none is waiting.
pub(super) async fn requeue_all(review: &mut Review<'_>) -> Result<Option<Duration>> {
    let ends = review.task.value.schedule.queue_ends;
    let result = requeue_ledgers(review).await;
    if review.task.value.schedule.queue_ends != ends {
        review.context.rows.notify();
    }
    result?;
    let mut wait = None;
    for ledger in &review.ledgers {
        for entry in &ledger.value.attempts {
            let until_due = match is_due(review, ledger, entry) {
                true => Some(CONTENTION_DELAY),
                false => entry
                    .due_ms()
                    .map(|due| Duration::from_millis(due - review.now_ms)),
            };
            wait = wait.into_iter().chain(until_due).min();
        }
    }
    Ok(wait)
}

fn is_due(review: &Review<'_>, ledger: &StoredLedger, entry: &LedgerEntry) -> bool {
    match entry.state {
        AttemptState::Running => !review.is_live(ledger),
        _ if review.task.value.state == TaskState::Resuming => true,
        _ => entry.due_ms().is_some_and(|due| due <= review.now_ms),
    }
}

async fn requeue_ledgers(review: &mut Review<'_>) -> Result<()> {
    let rows = &review.context.rows;
    // The order is reversed because a ledger may be removed from the list.
    for at in (0..review.ledgers.len()).rev() {
        for _ in 0..MAX_REREADS {
            let ledger = &review.ledgers[at];
            let (is_live, attempts) = (review.is_live(ledger), &ledger.value.attempts);
            let is_obsolete = !is_live && attempts.is_empty();
            if !is_obsolete && !attempts.iter().any(|entry| is_due(review, ledger, entry)) {
                break;
            }
            match requeue(review, at).await {
                // A dead node's ledger is not read again here. If it has changed, the node has rejoined.
                Err(Error::Conflict) if is_live => {}
                result => {
                    result?;
                    break;
                }
            }
            let task = rows.task(review.task.value.id).await?;
            if task.is_none_or(|task| task.raw != review.task.raw) {
                return Err(Error::Conflict);
            }
            let ledger = read::<Ledger>(&rows.store, review.ledgers[at].key.clone()).await?;
            review.ledgers[at] = ledger.ok_or(Error::Conflict)?;
        }
    }
    Ok(())
}

/// Requeues the due subtasks of one ledger. Deletes the ledger if it becomes empty and its node is dead.
async fn requeue(review: &mut Review<'_>, at: usize) -> Result<()> {
    let (rows, stored) = (&review.context.rows, review.ledgers[at].clone());
    let (mut change, mut task) = (review.context.begin_write()?, review.task.value.clone());
    let mut ledger = stored.value.clone();
    let (due, waiting): (Vec<_>, Vec<_>) = std::mem::take(&mut ledger.attempts)
        .into_iter()
        .partition(|entry| is_due(review, &stored, entry));
    ledger.attempts = waiting;
    for entry in due {
        let Some(row) = rows.subtask(task.id, entry.id.subtask()).await? else {
            continue;
        };
        let Some(subtask) = requeued_subtask(&mut task, &entry, &row.value) else {
            continue;
        };
        change.replace(&row, &subtask)?;
        let best_node = review.kind().and_then(|kind| kind.best_node(&subtask.meta));
        let entry = QueueEntry {
            step: subtask.step,
            ordinal: subtask.ordinal,
            best_node: best_node.map(str::to_owned),
            duplicate_of: None,
        };
        enqueue(&mut change, &mut task, Queue::Requeued, &entry)?;
    }
    if ledger.attempts.is_empty() && !review.is_live(&stored) {
        ledger.fold_into(&mut task);
        change.remove(&stored);
        review.commit(change, task).await?;
        review.ledgers.remove(at);
    } else {
        let raw = change.replace(&stored, &ledger)?;
        review.commit(change, task).await?;
        (review.ledgers[at].raw, review.ledgers[at].value) = (raw, ledger);
    }
    Ok(())
}

/// Returns the subtask as it is requeued, or `None` if another attempt has replaced the one in `entry`.
fn requeued_subtask(task: &mut Task, entry: &LedgerEntry, stored: &Subtask) -> Option<Subtask> {
    if stored.attempt != entry.id.number || stored.state == SubtaskState::Succeed {
        return None;
    }
    let mut subtask = stored.clone();
    (subtask.state, subtask.node) = (SubtaskState::Pending, None);
    (subtask.error, subtask.end_time_ms) = (None, None);
    if entry.is_running() || task.state == TaskState::Resuming {
        subtask.retry = None;
    }
    subtask.progress = stored.progress.at_least(entry.progress);
    let totals = task.schedule.totals.step_mut(subtask.step);
    totals.record_progress(stored.progress, subtask.progress);
    Some(subtask)
}
