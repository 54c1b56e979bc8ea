//! Executes UPDATE.
//!
//! As in MySQL, at most one target is written while the input is read. For the other targets, the new values
//! are computed and the BEFORE triggers run at that time, and the rows are written afterwards, target by target.

use std::sync::atomic::Ordering;

use ilmenite_catalog::{TriggerEvent, TriggerTiming};
use ilmenite_codec::Handle;
use ilmenite_error::{Error, Result};
use ilmenite_plan::UpdatePlan;
use ilmenite_types::Datum;

use super::assignments::{RowAssigner, RowUpdate, Validation};
use super::batch::WriteBatch;
use super::chunk::{Chunk, ChunkKind, ChunkReader, ChunkWork, InputRows};
use super::context::DmlContext;
use super::input::{Input, InputMode, SeenRows};
use super::target::{StoredRow, StoredRowSlots, Target};
use super::unfilled_limit::UnfilledLimit;
use super::visibility::{is_self_joined, may_write_first, moves_rows, rereads_table, scans_of_target};
use crate::attempt::AttemptResult;
use crate::result::Row;
use crate::row_queue::RowQueue;
use crate::runtime::row_bytes;

pub(crate) async fn run<'a>(cx: &mut DmlContext<'a>, plan: &'a UpdatePlan) -> Result<AttemptResult> {
    // A row that IGNORE skips for a check does not count towards LIMIT, unless MySQL would select all rows first.
    let may_skip = plan.ignore && !plan.is_ordered && !changes_key(plan, 0);
    let limit = UnfilledLimit::of(cx, &plan.rows, &plan.targets)?.filter(|_| may_skip);
    let mut seen = SeenRows::new(&plan.targets, &plan.rows, limit.is_some(), cx.env());
    let (immediate, mode) = write_order(cx, plan, seen.may_repeat())?;
    cx.reads_committed = mode == InputMode::Committed;
    let mut updaters = Vec::with_capacity(plan.targets.len());
    for at in 0..plan.targets.len() {
        updaters.push(Updater::new(cx, plan, at, immediate == Some(at))?);
    }
    let (mut input, mut number) = (ChunkReader::new(Input::new(cx, &plan.rows, mode)?, 0), 0);
    let allows_chunks = plan.targets.len() == 1 && immediate.is_some() && !seen.remembers_rows();
    while let Some(rows) = input
        .next(cx, |cx| {
            allows_chunks.then(|| updaters[0].chunk_work(cx, plan))?
        })
        .await?
    {
        let rows = match rows {
            InputRows::Plain(rows) => rows,
            InputRows::Chunk(chunk, work) => {
                number += Box::pin(updaters[0].write_chunk(cx, (*chunk, &work), number)).await?;
                continue;
            }
        };
        let computed = async {
            for mut row in rows {
                number += 1;
                cx.env().statement.turn_at(number).await?;
                for (at, updater) in updaters.iter_mut().enumerate() {
                    // A target row that is joined to several rows is updated only once.
                    let found = match StoredRow::of_input(&row, &plan.targets[at])? {
                        Some(found) if cx.env().is_in_batch(&found.key) && seen.is_new(at, &found.key)? => {
                            found
                        }
                        _ => continue,
                    };
                    // The assignments of each target start from the values that were read.
                    let mut copy = (at + 1 < plan.targets.len()).then(|| row.clone());
                    cx.work
                        .write
                        .eval
                        .row_number
                        .store(number as u64, Ordering::Relaxed);
                    updater
                        .compute(cx, found, copy.as_mut().unwrap_or(&mut row))
                        .await?;
                }
            }
            Ok(())
        }
        .await;
        match immediate {
            Some(at) => updaters[at].flush(cx, computed).await?,
            None => computed?,
        }
    }
    drop(input);
    if let Some(limit) = limit.filter(|_| immediate.is_some() && updaters[0].skipped > 0) {
        Box::pin(updaters[0].fill_limit(cx, limit, &mut seen)).await?;
    }
    drop(seen);
    let (mut matched, mut changed) = (0, 0);
    for updater in &mut updaters {
        if let Some(queue) = updater.deferred.take() {
            Box::pin(updater.write_deferred(cx, queue)).await?;
        }
        (matched, changed) = (matched + updater.matched, changed + updater.changed);
    }
    Ok(AttemptResult::Update { matched, changed })
}

/// Returns the target that is written while the input is read, if there is one, and how the input is read.
fn write_order(
    cx: &mut DmlContext<'_>,
    plan: &UpdatePlan,
    may_repeat_rows: bool,
) -> Result<(Option<usize>, InputMode)> {
    let is_reread = |at: usize| {
        let values = plan.assignments.iter().map(|assignment| &assignment.value);
        let exprs = values.chain(plan.checks.iter().map(|check| &check.condition));
        // An outer join may have no row for another target at first.
        rereads_table(
            exprs,
            &plan.subqueries,
            &plan.targets[at].table.info,
            plan.targets.len() == 1,
        )
    };
    if !cx.observes_writes {
        let mode = InputMode::unobserved(cx, (&plan.rows, &plan.subqueries), may_repeat_rows)?;
        return Ok(((mode == InputMode::Committed || !is_reread(0)).then_some(0), mode));
    }
    let Some(at) = plan
        .leading_target
        .filter(|at| may_write_first(&plan.targets, *at) && !is_reread(*at))
    else {
        return Ok((None, InputMode::Buffered));
    };
    let (target, table) = (&plan.targets[at], &plan.targets[at].table.info);
    let changes_key = changes_key(plan, at);
    Ok(
        if plan.is_multi_table && (changes_key || is_self_joined(&plan.rows, target)) {
            (None, InputMode::Buffered)
        } else if changes_key || plan.is_ordered {
            (Some(at), InputMode::Buffered)
        } else {
            let mut triggers = table.triggers_for(TriggerTiming::Before, TriggerEvent::Update);
            let may_move_rows = triggers.next().is_some() || table.partition.is_some();
            (
                Some(at),
                InputMode::observing(&plan.rows, &plan.subqueries, target, may_move_rows),
            )
        },
    )
}

/// Returns whether the statement may move the rows of target `at` within the key by which it reads them.
fn changes_key(plan: &UpdatePlan, at: usize) -> bool {
    let is_assigned = |column| {
        plan.assignments
            .iter()
            .any(|a| a.target == at && a.column == column)
    };
    let scans = scans_of_target(&plan.rows, &plan.targets[at]);
    scans.iter().any(|scan| moves_rows(scan, is_assigned))
}

/// The state of an UPDATE for one of its targets.
struct Updater<'a> {
    target: Target<'a>,
    assigner: RowAssigner<'a>,
    /// The updates that wait for the end of the input. Each has the new values, the row's number and the
    /// stored row.
    deferred: Option<Box<RowQueue<'a>>>,
    /// Whether another target is written before this one.
    is_written_later: bool,
    batch: WriteBatch<(RowUpdate, Handle)>,
    matched: u64,
    changed: u64,
    /// The number of matched rows that IGNORE has skipped for a CHECK constraint or a view's check option.
    skipped: u64,
}

impl<'a> Updater<'a> {
    fn new(cx: &DmlContext<'a>, plan: &'a UpdatePlan, at: usize, is_immediate: bool) -> Result<Self> {
        let target = Target::among(cx, &plan.targets, at)?;
        let mut assigner = RowAssigner::new(&target, &plan.assignments, &plan.checks, at)?;
        assigner.stamps_early = (is_immediate && plan.leading_target.is_some()) || !plan.is_multi_table;
        assigner.stamps_late = plan.is_multi_table;
        if !plan.checks.is_empty()
            && let Some(scan) = scans_of_target(&plan.rows, &plan.targets[at]).first()
        {
            assigner.slots.clone_from(&scan.columns);
        }
        Ok(Updater {
            assigner,
            deferred: (!is_immediate).then(|| Box::new(RowQueue::new(cx.env()))),
            is_written_later: !is_immediate && plan.targets.len() > 1,
            batch: WriteBatch::new(cx, target.write.may_undo_cascades(&target.table)),
            target,
            matched: 0,
            changed: 0,
            skipped: 0,
        })
    }

    async fn compute(
        &mut self,
        cx: &mut DmlContext<'_>,
        mut found: StoredRow,
        input: &mut [Datum],
    ) -> Result<()> {
        if self.target.has_stale_rows
            && self.deferred.is_none()
            && cx.runs_programs()
            && !self.target.reread(cx, &mut found).await?
        {
            return Ok(());
        }
        self.matched += 1;
        let old = self.assigner.decode(&self.target, &found)?;
        let mut update = RowUpdate::new(found, old);
        if !self
            .assigner
            .compute(cx, &mut self.target, &mut update, input)
            .await?
        {
            self.skipped += 1;
            return Ok(());
        }
        let Some(queue) = &mut self.deferred else {
            return self.push(cx, update).await;
        };
        update.new.push(Datum::UInt(self.target.write.eval.row_number()));
        queue.push(update.found.appended_to(update.new))
    }

    fn chunk_work(&self, cx: &mut DmlContext<'_>, plan: &UpdatePlan) -> Option<ChunkWork> {
        let update = self.assigner.for_chunks(&self.target.table)?;
        ChunkWork::new(
            cx,
            &self.target,
            ChunkKind::Update(StoredRowSlots::of(&plan.targets[0]), update),
        )
    }

    /// Returns the number of the chunk's input rows.
    async fn write_chunk(
        &mut self,
        cx: &mut DmlContext<'_>,
        (chunk, work): (Chunk, &ChunkWork),
        earlier_rows: usize,
    ) -> Result<usize> {
        let rows = chunk.input_rows;
        self.matched += rows as u64;
        self.changed += chunk
            .write(cx, (&mut self.target, work), earlier_rows as u64, |_| ())
            .await?;
        cx.end_batch(self.matched).await.map(|()| rows)
    }

    /// Updates further rows in place of the skipped ones.
    async fn fill_limit(
        &mut self,
        cx: &mut DmlContext<'a>,
        mut limit: UnfilledLimit<'a>,
        seen: &mut SeenRows,
    ) -> Result<()> {
        while let Some((found, mut row)) = limit.next(cx, seen, self.matched - self.skipped).await? {
            self.target
                .write
                .eval
                .row_number
                .store(self.matched + 1, Ordering::Relaxed);
            let computed = self.compute(cx, found, &mut row).await;
            self.flush(cx, computed).await?;
        }
        Ok(())
    }

    async fn write_deferred(&mut self, cx: &mut DmlContext<'_>, mut queue: Box<RowQueue<'_>>) -> Result<()> {
        let mut rows: Vec<Row> = Vec::new();
        while queue.pop(&mut rows)? {
            let validated = async {
                for (at, mut new) in rows.drain(..).enumerate() {
                    cx.env().statement.turn_at(at).await?;
                    let found = StoredRow::pop(&mut new)?;
                    if let Some(Datum::UInt(number)) = new.pop() {
                        self.target.write.eval.row_number.store(number, Ordering::Relaxed);
                    }
                    let old = self.assigner.decode(&self.target, &found)?;
                    self.push(
                        cx,
                        RowUpdate {
                            found,
                            old,
                            new,
                            is_stamped: false,
                        },
                    )
                    .await?;
                }
                Ok(())
            }
            .await;
            self.flush(cx, validated).await?;
        }
        Ok(())
    }

    async fn push(&mut self, cx: &mut DmlContext<'_>, mut update: RowUpdate) -> Result<()> {
        let handle = match self.assigner.validate(cx, &self.target, &mut update).await? {
            Validation::Changed(handle) => handle,
            Validation::Missing if self.is_written_later => {
                return Err(Error::not_supported_yet(
                    "updating a row that the same statement has already moved to another key",
                ));
            }
            Validation::Skipped if !cx.runs_programs() => {
                self.skipped += 1;
                return Ok(());
            }
            // The row's triggers may have written.
            _ if cx.runs_programs() => return cx.end_batch(self.matched).await,
            _ => return Ok(()),
        };
        let bytes =
            update.found.memory_bytes() + size_of_val(&update.old[..]) as u64 + row_bytes(&update.new);
        if self.batch.push(cx, (update, handle), bytes) {
            Box::pin(self.flush(cx, Ok(()))).await?;
        }
        Ok(())
    }

    /// Writes the waiting rows, and then reports any error in `computed`.
    async fn flush(&mut self, cx: &mut DmlContext<'_>, computed: Result<()>) -> Result<()> {
        let target = &mut self.target;
        if let Some(batch) = self.batch.close(&computed, target.write.eval) {
            let changes = Vec::from_iter(
                batch
                    .rows
                    .iter()
                    .map(|batched| batched.row.0.as_change(&batched.row.1)),
            );
            let options = target.options_for_found(cx, self.assigner.partial.as_deref());
            let mut outcomes = target.apply(cx, &changes, options).await?;
            for batched in &batch.rows {
                batched.resume(target.write.eval);
                self.changed += u64::from(target.after_update(cx, &batched.row.0, outcomes.take()?).await?);
            }
            batch.finish();
        }
        computed?;
        cx.end_batch(self.matched).await
    }
}
