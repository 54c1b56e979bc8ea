//! Collects validated rows, so that they can be written together.
//!
//! A batch must not change the statement's result. The warnings that are raised while rows wait are therefore
//! withheld, and each row releases its own before its outcome is handled. If computing a row fails, the waiting
//! rows are written first, because one of them may fail earlier.

use std::sync::atomic::Ordering;

use ilmenite_base::ErrorClass;
use ilmenite_error::Result;
use ilmenite_expr::{DeferredWarnings, EvalContext};

use super::context::DmlContext;
use crate::runtime::MemoryGuard;
use crate::statement::StatementContext;

/// The maximum number of rows that are encoded, locked and written together.
pub(crate) const WRITE_ROWS: usize = 1024;
/// A batch ends at this size, or at 1/`QUOTA_SHARE` of the memory quota if that is less.
const WRITE_BYTES: u64 = 8 << 20;
pub(super) const QUOTA_SHARE: u64 = 16;
/// The step in which memory is reserved, so that a small statement needs no reservation.
const CHARGED_BYTES: u64 = 32 << 10;

/// Returns the size in bytes at which a batch ends.
pub(crate) fn max_batch_bytes(statement: &StatementContext) -> u64 {
    WRITE_BYTES.min(statement.memory.quota_bytes() / QUOTA_SHARE)
}

/// The size of a batch, which is charged to the memory quota until this is dropped.
#[derive(Default)]
pub(crate) struct BatchSize {
    rows: usize,
    uncharged_bytes: u64,
    memory: Option<MemoryGuard>,
}

impl BatchSize {
    /// Counts a row, and returns whether the batch must end with it.
    pub(crate) fn add(&mut self, bytes: u64, statement: &StatementContext) -> bool {
        self.rows += 1;
        self.uncharged_bytes += bytes;
        if self.uncharged_bytes >= CHARGED_BYTES {
            let memory = self.memory.get_or_insert_with(|| MemoryGuard::of(statement));
            if !memory.take(std::mem::take(&mut self.uncharged_bytes))
                || memory.bytes() >= max_batch_bytes(statement)
            {
                return true;
            }
        }
        self.rows >= WRITE_ROWS
    }
}

pub(super) struct BatchedRow<T> {
    pub row: T,
    number: u64,
    /// The warnings since the previous row of the batch.
    warnings: Option<DeferredWarnings>,
}

impl<T> BatchedRow<T> {
    /// Makes this the current row for diagnostics. It may be called repeatedly.
    pub(super) fn resume(&self, eval: &EvalContext) {
        eval.row_number.store(self.number, Ordering::Relaxed);
        self.warnings.iter().for_each(DeferredWarnings::give);
    }
}

pub(super) struct WriteBatch<T> {
    rows: Vec<BatchedRow<T>>,
    /// Whether each row must be written before the next one is computed.
    is_single_row: bool,
    /// The position after the warnings of the first row.
    mark: (usize, u64),
    size: BatchSize,
}

/// The rows of a batch while they are written.
pub(super) struct ClosedBatch<T> {
    pub rows: Vec<BatchedRow<T>>,
    later_warnings: Option<DeferredWarnings>,
    _size: BatchSize,
}

impl<T> WriteBatch<T> {
    /// Creates a batch. `is_observed` is whether computing a row can depend on the writes of earlier rows for
    /// another reason than stored programs.
    pub(super) fn new(cx: &DmlContext<'_>, is_observed: bool) -> Self {
        WriteBatch {
            rows: Vec::new(),
            is_single_row: is_observed || cx.runs_programs(),
            mark: (0, 0),
            size: BatchSize::default(),
        }
    }

    pub(super) fn is_single_row(&self) -> bool {
        self.is_single_row
    }

    /// Adds the current row, and returns whether the batch must be written now.
    pub(super) fn push(&mut self, cx: &DmlContext<'_>, row: T, bytes: u64) -> bool {
        let eval = cx.work.write.eval;
        if self.rows.is_empty() {
            self.mark = eval.warnings.mark();
        }
        let warnings = eval.warnings.withhold(&self.mark);
        let bytes = bytes + warnings.as_ref().map_or(0, DeferredWarnings::bytes);
        self.rows.push(BatchedRow {
            row,
            number: eval.row_number(),
            warnings,
        });
        self.is_single_row || self.size.add(bytes, cx.env().statement)
    }

    /// Removes the waiting rows. `computed` is the result of the work since the last of them. Returns `None` if
    /// there are no rows, or if the statement was interrupted or must be retried.
    pub(super) fn close(&mut self, computed: &Result<()>, eval: &EvalContext) -> Option<ClosedBatch<T>> {
        let is_aborted = computed
            .as_ref()
            .is_err_and(|error| error.class() != ErrorClass::User || eval.cancel.is_cancelled());
        (!self.rows.is_empty() && !is_aborted).then(|| ClosedBatch {
            rows: std::mem::take(&mut self.rows),
            later_warnings: eval.warnings.withhold(&self.mark),
            _size: std::mem::take(&mut self.size),
        })
    }
}

impl<T> ClosedBatch<T> {
    /// Releases the warnings that followed the last row, after all rows were handled without an error.
    pub(super) fn finish(self) {
        self.later_warnings.iter().for_each(DeferredWarnings::give);
    }
}

#[cfg(test)]
#[test]
fn wide_rows_end_a_batch_early_and_are_charged() {
    let statement = StatementContext::new("".into(), Default::default());
    statement.memory.set_quota(16 << 20);
    let mut size = BatchSize::default();
    assert_eq!(
        (1..=WRITE_ROWS).find(|_| size.add(256 << 10, &statement)),
        Some(4)
    );
    assert_eq!(statement.memory.used_bytes(), 1 << 20);
    drop(size);
    assert_eq!(statement.memory.used_bytes(), 0);
}
