//! Executes DELETE. REPLACE deletes its conflicting rows with the same steps.

use ilmenite_catalog::TriggerEvent::Delete;
use ilmenite_catalog::TriggerTiming::{self, After, Before};
use ilmenite_error::Result;
use ilmenite_plan::DeletePlan;
use ilmenite_table::{RowChange, RowOutcome};

use super::batch::WriteBatch;
use super::cascade::has_cascades;
use super::chunk::{ChunkKind, ChunkReader, ChunkWork, InputRows};
use super::context::DmlContext;
use super::input::{Input, InputMode, SeenRows};
use super::target::{StoredRow, StoredRowSlots, Target};
use super::unfilled_limit::UnfilledLimit;
use super::visibility::{is_self_joined, may_write_first};
use crate::attempt::AttemptResult;
use crate::result::Row;
use crate::row_queue::RowQueue;
use crate::runtime::row_bytes;

/// Deletes the rows of one target while the input is read, and then those of each other target.
pub(crate) async fn run<'a>(cx: &mut DmlContext<'a>, plan: &'a DeletePlan) -> Result<AttemptResult> {
    // A row that the cascade of an earlier row has deleted does not count towards LIMIT.
    let may_skip = has_cascades(&plan.targets[0].table.info);
    let limit = UnfilledLimit::of(cx, &plan.rows, &plan.targets)?.filter(|_| may_skip);
    let mut seen = SeenRows::new(&plan.targets, &plan.rows, limit.is_some(), cx.env());
    let (first, mode) = match plan.leading_target {
        _ if !cx.observes_writes => (
            0,
            InputMode::unobserved(cx, (&plan.rows, &plan.subqueries), seen.may_repeat())?,
        ),
        Some(at) if may_write_first(&plan.targets, at) && !is_self_joined(&plan.rows, &plan.targets[at]) => (
            at,
            InputMode::observing(&plan.rows, &plan.subqueries, &plan.targets[at], false),
        ),
        _ => (0, InputMode::Buffered),
    };
    let mut deleter = Deleter::new(cx, Target::among(cx, &plan.targets, first)?, 0);
    let mut later = Vec::new();
    for at in (0..plan.targets.len()).filter(|at| *at != first) {
        later.push((at, Target::among(cx, &plan.targets, at)?, RowQueue::new(cx.env())));
    }
    let (env, allows_chunks) = (cx.env(), later.is_empty() && !seen.remembers_rows());
    // A row is deleted once, under whichever alias of its table.
    let mut unseen = |row: &Row, at: usize| -> Result<Option<StoredRow>> {
        Ok(match StoredRow::of_input(row, &plan.targets[at])? {
            Some(found) if env.is_in_batch(&found.key) && seen.is_new(0, &found.key)? => Some(found),
            _ => None,
        })
    };
    let (mut input, mut read) = (ChunkReader::new(Input::new(cx, &plan.rows, mode)?, 0), 0);
    let kind = || ChunkKind::Delete(StoredRowSlots::of(&plan.targets[first]));
    while let Some(rows) = input
        .next(cx, |cx| {
            allows_chunks.then(|| ChunkWork::new(cx, &deleter.target, kind()))?
        })
        .await?
    {
        let rows = match rows {
            InputRows::Plain(rows) => rows,
            InputRows::Chunk(chunk, work) => {
                let (rows, target) = (chunk.input_rows as u64, &mut deleter.target);
                deleter.deleted += Box::pin(chunk.write(cx, (target, &work), read, |_| ())).await?;
                read += rows;
                cx.end_batch(deleter.deleted).await?;
                continue;
            }
        };
        read += rows.len() as u64;
        for row in rows {
            if let Some(found) = unseen(&row, first)? {
                deleter.push(cx, found).await?;
            }
            for (at, _, queue) in &mut later {
                if let Some(found) = unseen(&row, *at)? {
                    queue.push(found.appended_to(Row::new()))?;
                }
            }
        }
        deleter.flush(cx).await?;
    }
    drop(input);
    if let Some(mut limit) = limit.filter(|_| deleter.counted() < read) {
        while let Some((found, _)) = Box::pin(limit.next(cx, &mut seen, deleter.counted())).await? {
            deleter.push(cx, found).await?;
            deleter.flush(cx).await?;
        }
    }
    let mut rows = Vec::new();
    for (_, target, mut queue) in later {
        deleter = Deleter::new(cx, target, deleter.deleted);
        while queue.pop(&mut rows)? {
            for row in &mut rows {
                deleter.push(cx, StoredRow::pop(row)?).await?;
            }
            deleter.flush(cx).await?;
        }
    }
    Ok(AttemptResult::Delete(deleter.deleted))
}

/// The state of a DELETE for one of its targets.
struct Deleter<'a> {
    target: Target<'a>,
    /// The rows with their RETURNING values, which are computed before the deletion and its cascades.
    batch: WriteBatch<(StoredRow, Option<Row>)>,
    /// The number of rows that the statement has deleted.
    deleted: u64,
    /// The number of rows of this target that IGNORE has left in place.
    refused: u64,
}

impl<'a> Deleter<'a> {
    fn new(cx: &DmlContext<'a>, target: Target<'a>, deleted: u64) -> Self {
        Deleter {
            batch: WriteBatch::new(cx, target.write.may_undo_cascades(&target.table)),
            target,
            deleted,
            refused: 0,
        }
    }

    /// Returns the number of rows that count towards LIMIT.
    fn counted(&self) -> u64 {
        self.deleted + self.refused
    }

    async fn push(&mut self, cx: &mut DmlContext<'_>, mut row: StoredRow) -> Result<()> {
        let target = &self.target;
        if !target.before_delete(cx, &mut row).await? {
            return Ok(());
        }
        let returned = cx.returning(|| target.shown(&target.decode(&row)?)).await?;
        let bytes = row.memory_bytes() + returned.as_ref().map_or(0, |values| row_bytes(values));
        if self.batch.push(cx, (row, returned), bytes) {
            self.flush(cx).await?;
        }
        Ok(())
    }

    async fn flush(&mut self, cx: &mut DmlContext<'_>) -> Result<()> {
        cx.env().statement.turn().await?;
        let target = &mut self.target;
        let Some(batch) = self.batch.close(&Ok(()), target.write.eval) else {
            return Ok(());
        };
        let changes = Vec::from_iter(batch.rows.iter().map(|batched| target.deletion(&batched.row.0)));
        let mut outcomes = target
            .apply(cx, &changes, target.options_for_found(cx, None))
            .await?;
        for batched in &batch.rows {
            batched.resume(target.write.eval);
            let outcome = outcomes.take()?;
            self.refused += u64::from(!matches!(outcome, RowOutcome::Written | RowOutcome::Missing));
            if target.after_delete(cx, &batched.row.0, outcome).await? {
                self.deleted += 1;
                cx.add_returned(batched.row.1.clone())?;
            }
        }
        batch.finish();
        cx.end_batch(self.deleted).await
    }
}

impl Target<'_> {
    /// Runs the BEFORE DELETE triggers. Returns `false` if the row no longer exists.
    pub(super) async fn before_delete(&self, cx: &mut DmlContext<'_>, row: &mut StoredRow) -> Result<bool> {
        if self.has_stale_rows && self.has_any(Delete) && !self.reread(cx, row).await? {
            return Ok(false);
        }
        self.fire_delete(cx, Before, row).await.map(|()| true)
    }

    pub(super) fn deletion<'r>(&self, row: &'r StoredRow) -> RowChange<'r> {
        let mut old = row.as_old();
        // Without the stored value, the writer reads the current one.
        old.stored.take_if(|_| self.has_stale_rows || self.retries_writes);
        RowChange {
            old: Some(old),
            new: None,
        }
    }

    /// Handles the outcome of a deletion, and returns whether the row was deleted.
    pub(super) async fn after_delete(
        &self,
        cx: &DmlContext<'_>,
        row: &StoredRow,
        outcome: RowOutcome,
    ) -> Result<bool> {
        if !self.is_written(&outcome, &[])? {
            return Ok(false);
        }
        self.fire_delete(cx, After, row).await.map(|()| true)
    }

    async fn fire_delete(&self, cx: &DmlContext<'_>, timing: TriggerTiming, row: &StoredRow) -> Result<()> {
        if self.has(timing, Delete) {
            let old = self.shown(&self.decode(row)?)?;
            self.fire(cx, (timing, Delete), Some(old), None).await?;
        }
        Ok(())
    }
}
