//! Holds a few hundred stored rows as columns, for vectorized evaluation of a table's expressions.

use std::ops::Range;
use std::sync::Arc;

use ilmenite_codec::{RowDecoder, StoredRows};
use ilmenite_expr::vectorized::Batch;
use ilmenite_store::KvBatch;
use ilmenite_types::{Column, Datum};
use jiff::tz::TimeZone;

use crate::error::Result;

/// The most rows in a chunk. Their columns fit in the CPU's cache, and are computed in well under a millisecond.
pub(super) const MAX_CHUNK_ROWS: usize = 256;
/// The size of the first chunk in a search for invalid rows. It is small, because a caller that lists every
/// invalid row starts a new search after each one.
const FIRST_CHUNK_ROWS: usize = 4;

/// Consecutive rows of a scan, with the columns that have been decoded or computed.
#[derive(Default)]
pub(crate) struct ColumnChunk {
    /// The columns by their position in the table.
    pub batch: Batch,
    /// The selection of all rows of `batch`.
    pub all: Vec<u32>,
    /// The position of each row in the stored rows.
    pub stored_positions: Vec<u32>,
}

impl ColumnChunk {
    /// Decodes the rows in `range`. `positions` has the position of each of the decoder's columns in a table of
    /// `width` columns.
    pub(crate) fn decode(
        rows: &StoredRows,
        range: Range<usize>,
        decoder: &RowDecoder,
        positions: &[usize],
        width: usize,
    ) -> Result<Self> {
        let mut chunk = ColumnChunk {
            batch: Batch::new(range.len(), width),
            all: (0..range.len() as u32).collect(),
            stored_positions: (range.start as u32..range.end as u32).collect(),
        };
        for (at, position) in positions.iter().enumerate() {
            let column = decoder.column(at, rows, &chunk.stored_positions, &TimeZone::UTC)?;
            chunk.batch.columns[*position] = Some(Arc::new(column));
        }
        Ok(chunk)
    }

    pub(crate) fn column(&self, position: usize) -> Option<&Column> {
        self.batch.columns[position].as_deref()
    }

    /// Copies the values that row `at` has in the columns at `positions` to those positions in `row`.
    pub(crate) fn load_row(&self, at: usize, positions: &[usize], row: &mut [Datum]) {
        for position in positions {
            row[*position] = self
                .column(*position)
                .map_or(Datum::Null, |column| column.datum(at));
        }
    }
}

/// Copies some rows of a batch to a buffer that their decoded strings can share.
pub(crate) fn copy_rows(batch: &KvBatch, range: Range<usize>) -> StoredRows {
    let mut copy = KvBatch::new();
    copy.extend_from(batch, range);
    let (data, entries) = copy.into_parts();
    StoredRows::new(data, entries)
}

/// Divides `rows` into growing chunks of at most `max_rows`, and may yield the CPU before each one.
pub(crate) fn chunks(mut rows: Range<usize>, max_rows: usize) -> impl Iterator<Item = Range<usize>> {
    let mut len = FIRST_CHUNK_ROWS.min(max_rows);
    std::iter::from_fn(move || {
        ilmenite_base::background::yield_if_due();
        let chunk = rows.start..rows.end.min(rows.start + len);
        (rows.start, len) = (chunk.end, max_rows.min(len * 8));
        (!chunk.is_empty()).then_some(chunk)
    })
}
