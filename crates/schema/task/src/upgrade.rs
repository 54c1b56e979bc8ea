//! Builds the queue and the totals of a task of catalog format 3, which had only task and subtask rows.
//!
//! No node of that format can still be running, so every unfinished subtask becomes pending. It keeps its
//! attempt number and its checkpoint. The task's current step was planned completely.

use ilmenite_store::Timestamp;
use ilmenite_store::rows::ConditionalWrite;

use crate::error::Result;
use crate::rows::{TaskRows, enqueue};
use crate::schedule::{Queue, QueueEntry};
use crate::{Progress, Subtask, SubtaskState, Task, keys};

/// Adds the next page of subtasks to the totals of `task`, and their queue entries to `change`. Marks the
/// task as indexed if no subtask is left.
pub(crate) async fn index_page(
    rows: &TaskRows,
    task: &mut Task,
    change: &mut ConditionalWrite,
    ts: Timestamp,
) -> Result<()> {
    let mut range = keys::task_range(keys::SUBTASK, task.id);
    range.start = keys::subtask_key(keys::SUBTASK, task.id, task.schedule.indexed_to);
    let page = rows.page::<Subtask>(range, ts).await?;
    if page.is_empty() {
        task.schedule.is_indexed = true;
        task.schedule.next_step = task.step.map_or(0, |step| step + 1);
    }
    for row in page {
        let subtask = &row.value;
        task.schedule.indexed_to = (subtask.step, subtask.ordinal + 1);
        let totals = task.schedule.totals.step_mut(subtask.step);
        totals.planned += 1;
        totals.record_start(subtask.start_time_ms);
        totals.record_progress(Progress::default(), subtask.progress);
        if subtask.state == SubtaskState::Succeed {
            totals.record_success(subtask.progress, subtask.attempt > 1, subtask.end_time_ms);
            let times = subtask.start_time_ms.zip(subtask.end_time_ms);
            totals.busy_ms += times.map_or(0, |(start, end)| end.saturating_sub(start));
        } else if !task.state.is_final() {
            let pending = Subtask {
                state: SubtaskState::Pending,
                node: None,
                error: None,
                retry: None,
                retrying: None,
                bottleneck: None,
                end_time_ms: None,
                ..subtask.clone()
            };
            change.replace(&row, &pending)?;
            let entry = QueueEntry {
                step: subtask.step,
                ordinal: subtask.ordinal,
                best_node: None,
                duplicate_of: None,
            };
            enqueue(change, task, Queue::Planned, &entry)?;
        }
    }
    Ok(())
}
