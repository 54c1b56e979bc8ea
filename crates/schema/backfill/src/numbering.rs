//! Implements the `number` task, which gives consecutive numbers, in key order, to the rows that lack one.
//!
//! The first step counts such rows in each range. The second step divides the numbers among the ranges, and
//! ingests the numbered rows at the snapshot, like any other rewrite.
//!
//! A job runs the task twice. During the first run, writers allocate no numbers, so a table whose rows do not
//! fit the column fails the job without failing any write. Rows that are written during that run may end up
//! without a number. Writers then start to allocate, and the second run numbers those rows.
//!
//! If the column existed before, the first run follows MySQL: a row gets the number after the greatest one
//! among the preceding rows. A range therefore turns the greatest number `n` before it into `n + unnumbered`,
//! or into the number that it reaches from 0 if that is greater.

use std::sync::Arc;

use futures::TryStreamExt;
use ilmenite_alter::{DdlError, Result};
use ilmenite_boxed_async::boxed_async;
use ilmenite_codec::key::decode_record_handle;
use ilmenite_codec::row::RowWriter;
use ilmenite_store::KvBatch;
use ilmenite_table::{NumberColumn, NumberReader};
use ilmenite_task::{
    Cleanup, GatherInput, Plan, PlanInput, Progress, SubtaskContext, SubtaskReader, Task, TaskError, TaskKind,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Backfill;
use crate::checkpoint::{Checkpoints, ScanPosition, restore};
use crate::ingest_writer::IngestWriter;
use crate::meta::{BuildMeta, ReadMeta, cancelled, parse, store_error, to_value};
use crate::plan::{PlanPage, parse_cursor};
use crate::scan_plan::plan_read;

pub const NUMBER_KIND: &str = "number";
const COUNT_STEP: usize = 0;

pub struct NumberKind(pub Arc<Backfill>);

/// The output of a subtask, or the sum of the outputs of the counting step.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct NumberCounts {
    /// The number of rows that had no number at the snapshot.
    unnumbered: u64,
    /// The greatest number that a row had at the snapshot. The sum also counts the numbers below
    /// `RowNumbering::first` as taken. If the run fills gaps, this includes the numbers that it assigns.
    greatest: u64,
}

impl NumberCounts {
    /// Adds up the outputs of the task's counting step.
    async fn read(subtasks: &SubtaskReader, column: &NumberColumn) -> Result<NumberCounts> {
        let mut sum = NumberCounts {
            unnumbered: 0,
            greatest: column.numbering.first.saturating_sub(1),
        };
        let mut counted = subtasks.stream(COUNT_STEP);
        while let Some(subtask) = counted.try_next().await? {
            let counts: NumberCounts = parse(&subtask.output.unwrap_or_default())?;
            sum.unnumbered += counts.unnumbered;
            sum.greatest = match column.fills_gaps() {
                true => counts.last_after(sum.greatest),
                false => sum.greatest.max(counts.greatest),
            };
        }
        Ok(sum)
    }

    /// Returns the greatest number after a range whose gaps are filled, given the greatest one before it.
    fn last_after(self, last: u64) -> u64 {
        last.saturating_add(self.unnumbered).max(self.greatest)
    }
}

/// Returns the greatest number that is in use after the first run of the task.
pub async fn last_number(subtasks: &SubtaskReader, meta: &BuildMeta) -> Result<u64> {
    let column = number_reader(meta)?.column;
    let counts = NumberCounts::read(subtasks, &column).await?;
    Ok(match column.fills_gaps() {
        true => counts.greatest,
        false => counts.greatest.saturating_add(counts.unnumbered),
    })
}

/// The input of a subtask that assigns the `count` numbers after `last`.
#[derive(Serialize, Deserialize)]
struct NumberPart {
    rows: ReadMeta,
    last: u64,
    count: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct NumberCheckpoint {
    position: ScanPosition,
    progress: Progress,
    counts: NumberCounts,
}

fn number_reader(meta: &BuildMeta) -> Result<NumberReader> {
    NumberReader::for_table(&meta.table)?
        .ok_or_else(|| DdlError::bug("the task's table has no column to number"))
}

impl NumberPart {
    /// Adds the rows of `batch` to `counts`, and appends those that get a number to `numbered`.
    fn number_batch(
        &self,
        numbers: &mut NumberReader,
        batch: &KvBatch,
        counts: &mut NumberCounts,
        numbered: &mut KvBatch,
    ) -> Result<()> {
        let (mut writer, mut new_row) = (RowWriter::new(), Vec::new());
        let fills_gaps = numbers.column.fills_gaps();
        // The snapshot contains the rows that an earlier attempt ingested. They get the same numbers again.
        let is_assigned_here =
            |number: u64| !fills_gaps && number > self.last && number - self.last <= self.count;
        for (at, (key, row)) in batch.iter().enumerate() {
            ilmenite_base::background::yield_periodically(at);
            let number = numbers.read(row, decode_record_handle(key)?)?;
            if let Some(number) = number.filter(|number| !is_assigned_here(*number)) {
                counts.greatest = counts.greatest.max(number);
                continue;
            }
            counts.unnumbered += 1;
            let mut number = self.last + counts.unnumbered;
            if fills_gaps {
                number = counts.greatest.max(self.last).saturating_add(1);
                counts.greatest = number;
            }
            if counts.unnumbered <= self.count {
                numbers.column.write(row, number, &mut writer, &mut new_row)?;
                numbered.push(key, &new_row);
            }
        }
        Ok(())
    }
}

impl NumberKind {
    /// Chooses the numbers that the task assigns, and returns the number that precedes them. If planning is
    /// repeated, an earlier reservation only leaves a gap.
    async fn reserve(&self, subtasks: &SubtaskReader, column: &NumberColumn) -> Result<u64> {
        let (catalog, counts) = (self.0.catalog(), NumberCounts::read(subtasks, column).await?);
        if counts.unnumbered == 0 {
            return Ok(counts.greatest);
        } else if column.numbering.writers_allocate {
            if column.is_shadow {
                column.skip_past(catalog, counts.greatest).await?;
            }
            return Ok(column.reserve(catalog, counts.unnumbered).await?);
        } else if column.fills_gaps() {
            column.check_fit(counts.greatest - 1, 1)?;
            return Ok(column.numbering.first.saturating_sub(1));
        }
        column.check_fit(counts.greatest, counts.unnumbered)?;
        Ok(counts.greatest)
    }

    async fn plan_numbers(&self, input: &GatherInput<'_>, meta: &BuildMeta) -> Result<PlanPage, TaskError> {
        let column = number_reader(meta)?.column;
        let (mut ordinal, mut last) = match parse_cursor(input)? {
            Some(cursor) => cursor,
            None => (0, self.reserve(input.subtasks, &column).await?),
        };
        let (end, mut subtasks) = (input.task.planned(COUNT_STEP), Vec::new());
        for counted in input
            .subtasks
            .page(COUNT_STEP, ordinal..end)
            .await
            .map_err(DdlError::from)?
        {
            let counts: NumberCounts = parse(&counted.output.unwrap_or_default())?;
            let count = counts.unnumbered;
            if count > 0 {
                let rows = parse(&counted.meta)?;
                subtasks.push(to_value(&NumberPart { rows, last, count })?);
            }
            ordinal = counted.ordinal + 1;
            last = if column.fills_gaps() {
                counts.last_after(last)
            } else {
                last + count
            };
        }
        let reason = format!("{} ranges have rows without a number", subtasks.len());
        PlanPage::new(subtasks, reason, (ordinal < end).then_some((ordinal, last)))
    }
}

#[boxed_async]
impl TaskKind for NumberKind {
    fn name(&self) -> &'static str {
        NUMBER_KIND
    }

    fn steps(&self) -> &'static [&'static str] {
        &["count-rows", "number-rows"]
    }

    async fn gather(&self, input: &GatherInput<'_>) -> Result<Value, TaskError> {
        let meta = input.task.meta.parsed::<BuildMeta>()?;
        let page = match input.step {
            COUNT_STEP => plan_read(self.0.store(), input, &meta).await?,
            _ => self.plan_numbers(input, &meta).await?,
        };
        Ok(to_value(&page)?)
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        PlanPage::unpack(input)
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let meta = context.task.meta.parsed::<BuildMeta>()?;
        let part = match context.subtask.step {
            COUNT_STEP => NumberPart {
                rows: parse(&context.subtask.meta)?,
                last: 0,
                count: 0,
            },
            _ => parse(&context.subtask.meta)?,
        };
        let (mut numbers, ranges) = (number_reader(&meta)?, part.rows.ranges());
        let options = ilmenite_table::scan_options(self.0.settings(meta.job_id).await?.1);
        let mut state: NumberCheckpoint = restore(&context)?;
        state.progress.rows_expected = part.rows.rows;
        let mut checkpoints = Checkpoints::new(&self.0, &context);
        let (mut batch, mut numbered) = (KvBatch::new(), KvBatch::new());
        while let Some(range) = state.position.remaining_range(&ranges) {
            let mut scan = self
                .0
                .store()
                .scan(range.clone(), meta.snapshot, options)
                .map_err(store_error)?;
            let mut ingest = match part.count {
                0 => None,
                _ => Some(IngestWriter::begin(&self.0, &context, &meta, range).await?),
            };
            let mut is_due = false;
            while !is_due {
                if !scan.next_batch(&mut batch).await.map_err(store_error)? {
                    state.position.end_range();
                    break;
                }
                if context.cancel.is_cancelled() {
                    return Err(cancelled());
                }
                numbered.clear();
                part.number_batch(&mut numbers, &batch, &mut state.counts, &mut numbered)?;
                if let Some(ingest) = &mut ingest {
                    ingest.write(&numbered).await?;
                }
                state.position.advance_past(&batch);
                state.progress.rows += batch.len() as u64;
                state.progress.bytes += batch.bytes() as u64;
                context.progress(state.progress);
                is_due = checkpoints.is_due();
            }
            if let Some(ingest) = ingest {
                ingest.finish().await?;
            }
            if is_due {
                checkpoints.record(&state).await?;
            }
        }
        let (counted, found) = (part.count, state.counts.unnumbered);
        if counted > 0 && counted != found {
            let message =
                format!("two scans of one snapshot found {counted} and {found} rows without a number");
            return Err(DdlError::bug(message).into());
        }
        Ok(to_value(&state.counts)?)
    }

    /// Only drops the cached job settings, because this task writes no objects.
    async fn clean_up(&self, task: &Task) -> Result<Cleanup, TaskError> {
        self.0.forget_settings(task.meta.parsed::<BuildMeta>()?.job_id);
        Ok(Cleanup::Done)
    }
}
