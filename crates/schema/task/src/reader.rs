//! Reads the subtasks of one task and their outputs, in pages of bounded size.

use std::ops::Range;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use serde_json::Value;

use crate::error::{Error, Result};
use crate::rows::TaskRows;
use crate::totals::TaskTotals;
use crate::{Subtask, SubtaskState, Task, TaskId, keys};

/// A reader of the subtasks that had been planned when the task's row was read.
#[derive(Clone)]
pub struct SubtaskReader {
    rows: TaskRows,
    id: TaskId,
    /// The planned counts. Rows beyond them belong to a page that was never published.
    totals: TaskTotals,
}

impl SubtaskReader {
    pub(crate) fn new(rows: &TaskRows, task: &Task) -> SubtaskReader {
        SubtaskReader {
            rows: rows.clone(),
            id: task.id,
            totals: task.schedule.totals.clone(),
        }
    }

    /// Returns the first subtasks of `ordinals` in order, with their outputs. The page has at most
    /// `PAGE_SUBTASKS` subtasks and a few MiB. It is empty only if no subtask is left. Fails with `NotFound`
    /// if the task has been deleted.
    pub fn page(&self, step: usize, ordinals: Range<u32>) -> BoxFuture<'_, Result<Vec<Subtask>>> {
        Box::pin(async move {
            let mut ordinals = ordinals.start..ordinals.end.min(self.totals.step(step).planned);
            if ordinals.is_empty() {
                return Ok(Vec::new());
            }
            let ts = self.rows.store.timestamp().await?;
            let range = keys::subtask_range(keys::SUBTASK, self.id, step, &ordinals);
            let rows = self.rows.page::<Subtask>(range, ts).await?;
            if rows.first().is_none_or(|row| row.value.ordinal != ordinals.start) {
                return Err(Error::NotFound(self.id));
            }
            ordinals.end = ordinals.start + rows.len() as u32;
            let range = keys::subtask_range(keys::OUTPUT, self.id, step, &ordinals);
            let mut outputs = self.rows.page::<Value>(range, ts).await?.into_iter().peekable();
            let mut subtasks = Vec::with_capacity(rows.len());
            for mut subtask in rows.into_iter().map(|row| row.value) {
                let key = keys::subtask_key(keys::OUTPUT, self.id, (step, subtask.ordinal));
                if let Some(output) = outputs.next_if(|output| output.key == key) {
                    subtask.output = Some(output.value);
                } else if subtask.state == SubtaskState::Succeed && subtask.output.is_none() {
                    // The page of outputs was full before the page of subtasks.
                    if !subtasks.is_empty() {
                        break;
                    }
                    return Err(Error::Damaged(format!(
                        "subtask {}/{step}/{} has succeeded but has no output",
                        self.id, subtask.ordinal
                    )));
                }
                subtasks.push(subtask);
            }
            Ok(subtasks)
        })
    }

    /// Returns all subtasks of `step` in order, with their outputs. Only one page is in memory at a time.
    pub fn stream(&self, step: usize) -> BoxStream<'static, Result<Subtask>> {
        let pages = stream::try_unfold((self.clone(), 0), move |(reader, from)| async move {
            let page = reader.page(step, from..u32::MAX).await?;
            let next = page.last().map(|last| last.ordinal + 1);
            let subtasks = stream::iter(page.into_iter().map(Ok::<Subtask, Error>));
            Ok::<_, Error>(next.map(|next| (subtasks, (reader, next))))
        });
        pages.try_flatten().boxed()
    }
}
