//! Bounds the memory that no operator reserves: the batches that pass between operators, and the read buffers
//! that their strings are slices of.

use ilmenite_expr::detach;
use ilmenite_types::Datum;

use crate::result::Row;
use crate::statement::StatementContext;

/// A buffer without a reservation may take 1/8 of the memory quota.
const UNRESERVED_SHARE: u64 = 8;
/// The size of a scan's batch, below which smaller batches would save nothing.
const MIN_UNRESERVED_BYTES: u64 = 256 << 10;

/// The target number of rows in a batch.
pub(crate) const BATCH_ROWS: usize = 1024;

/// The target maximum size of a batch in bytes, which limits batches of large values.
const BATCH_BYTES: u64 = 16 << 20;

/// Returns the approximate memory size of a row, in bytes.
pub(crate) fn row_bytes(row: &[Datum]) -> u64 {
    (std::mem::size_of::<Row>() + row.iter().map(Datum::memory_bytes).sum::<usize>()) as u64
}

impl StatementContext {
    /// Returns the size up to which a buffer needs no reservation.
    pub(crate) fn unreserved_bytes(&self) -> u64 {
        (self.memory.quota_bytes() / UNRESERVED_SHARE).max(MIN_UNRESERVED_BYTES)
    }

    /// Returns the size at which a batch ends.
    pub(crate) fn batch_bytes(&self) -> u64 {
        self.unreserved_bytes().min(BATCH_BYTES)
    }

    /// Prepares rows for an operator that retains them and reserves their `row_bytes`. A short string can keep
    /// a whole read buffer alive, so strings are copied once the statement has read enough for that to matter.
    pub(crate) fn detach_retained(&self, rows: &mut [impl AsMut<[Datum]>]) {
        if self.bytes_read() > self.unreserved_bytes() {
            rows.iter_mut().for_each(|row| detach(row.as_mut()));
        }
    }
}

/// Decides where an operator ends the batch that it is filling.
pub(crate) struct BatchLimit<'a> {
    statement: &'a StatementContext,
    /// The number of rows that have been subtracted from `free_bytes`.
    measured_rows: usize,
    free_bytes: u64,
    /// The levels of reserved memory and of data read at which the batch ends. The rows' own size is not enough,
    /// because their strings can be slices of large computed values and of read buffers.
    max_used_bytes: u64,
    max_read_bytes: u64,
}

impl<'a> BatchLimit<'a> {
    pub(crate) fn new(statement: &'a StatementContext) -> Self {
        let (bytes, memory) = (statement.batch_bytes(), &statement.memory);
        BatchLimit {
            statement,
            measured_rows: 0,
            free_bytes: bytes,
            max_used_bytes: memory.used_bytes() + bytes.min(memory.quota_bytes() / UNRESERVED_SHARE),
            max_read_bytes: statement.bytes_read() + bytes,
        }
    }

    /// Returns whether `batch`, which may only grow between calls, can take another row. An empty batch always
    /// can, because an empty result would signal the end of the rows.
    pub(crate) fn has_room(&mut self, batch: &[Row]) -> bool {
        if batch.is_empty() {
            return true;
        }
        for row in &batch[self.measured_rows..] {
            self.free_bytes = self.free_bytes.saturating_sub(row_bytes(row));
        }
        self.measured_rows = batch.len();
        batch.len() < BATCH_ROWS
            && self.free_bytes > 0
            && self.statement.memory.used_bytes() <= self.max_used_bytes
            && self.statement.bytes_read() <= self.max_read_bytes
    }
}
