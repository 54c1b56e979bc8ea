//! Scans a table's rows with only some of their columns, and returns them as ordinary keys and rows.
//!
//! The request declares every column as a byte string, so TiKV copies each cell without interpreting it. A
//! column that a row lacks comes back as a marker and stays absent. The rebuilt row thus has exactly the
//! stored bytes, whatever the column's type, default or schema state.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use ilmenite_boxed_async::boxed_async;
use ilmenite_codec::key::{COMMON_HANDLE_MIN_LEN, RECORD_PREFIX_LEN};
use ilmenite_codec::memcomparable::{INT_FLAG, NULL_FLAG, VARINT_FLAG, cut_one};
use ilmenite_codec::row::{Cell, RowWriter};
use ilmenite_codec::{ColumnId, HandleLayout, RowView};
use ilmenite_store::{
    CoprocessorKind, CoprocessorRequest, KeyRange, KvBatch, Paging, Result, Scan, StoreRef, Timestamp,
};
use prost::Message;

use crate::column_class::ColumnClass;
use crate::datum::{compact_bytes, corrupt};
use crate::replies::{Part, Replies, malformed};
use crate::source::{ScanDescription, int_handle_column, key_part_id};
use crate::tipb::{self, SelectResponse};

/// The datum for a column that a row lacks. It is an integer, so it differs from every cell and from NULL.
const MISSING: &[u8] = &[VARINT_FLAG, 0];
const FIRST_PAGE_ROWS: u64 = 1024;

/// The columns that a [`ProjectedScan`] returns, and the shape of the table's keys.
#[derive(Debug, Clone)]
pub struct ProjectedColumns {
    /// The column ids, in ascending order.
    ids: Vec<u32>,
    /// The number of values in a common handle, or `None` for an integer handle.
    handle_parts: Option<usize>,
}

impl ProjectedColumns {
    /// Returns `None` if TiKV cannot return the keys, because the handles are opaque, or cannot find one of
    /// the columns, because its id is not positive.
    pub fn new(ids: &[ColumnId], handle: &HandleLayout) -> Option<ProjectedColumns> {
        let valid = |id: &ColumnId| u32::try_from(*id).ok().filter(|id| *id > 0);
        let mut ids: Vec<u32> = ids.iter().map(valid).collect::<Option<_>>()?;
        ids.sort_unstable();
        ids.dedup();
        let handle_parts = match handle {
            HandleLayout::Int { .. } => None,
            HandleLayout::Common { columns } if columns.is_empty() => return None,
            HandleLayout::Common { columns } => Some(columns.len()),
        };
        Some(ProjectedColumns { ids, handle_parts })
    }

    /// Returns the approximate number of bytes that the store sends for this row.
    pub fn transferred_bytes(&self, key: &[u8], row: &[u8]) -> usize {
        let Ok(view) = RowView::new(row) else {
            return key.len() + row.len();
        };
        let cell_bytes = |id: &u32| match view.find(ColumnId::from(*id)) {
            Ok(Cell::Value(cell)) => 2 + cell.len(),
            _ => MISSING.len(),
        };
        1 + key.len().saturating_sub(RECORD_PREFIX_LEN) + self.ids.iter().map(cell_bytes).sum::<usize>()
    }

    fn request(&self) -> tipb::DagRequest {
        let primary_column_ids: Vec<_> = (0..self.handle_parts.unwrap_or(0)).map(key_part_id).collect();
        let mut columns = match self.handle_parts {
            None => vec![int_handle_column(None, false)],
            Some(_) => primary_column_ids
                .iter()
                .map(|id| ColumnClass::Opaque.column(*id))
                .collect(),
        };
        columns.extend(self.ids.iter().map(|id| tipb::ColumnInfo {
            default_val: Bytes::from_static(MISSING),
            ..ColumnClass::Opaque.column(ColumnId::from(*id))
        }));
        let output_offsets = (0..columns.len() as u32).collect();
        let scan = ScanDescription {
            is_index: false,
            columns,
            primary_column_ids,
        };
        tipb::DagRequest {
            executors: vec![scan.executor(false)],
            output_offsets,
        }
    }
}

/// A forward scan of one table's rows. A row has at least the projected columns that it stores.
pub struct ProjectedScan {
    columns: ProjectedColumns,
    replies: Replies,
    batch_bytes: usize,
    /// The undecoded part of the current reply, and the number of rows that the store says it holds.
    chunks: VecDeque<Bytes>,
    expected_rows: u64,
    /// The current key, which always starts with the table's record prefix.
    key: Vec<u8>,
    row: Vec<u8>,
    writer: RowWriter,
}

impl ProjectedScan {
    /// Opens a scan that bypasses the store's cache. Returns `None` unless `range` is within the rows of one
    /// physical table.
    pub fn new(
        store: &StoreRef,
        columns: ProjectedColumns,
        range: KeyRange,
        ts: Timestamp,
        batch_bytes: usize,
    ) -> Option<ProjectedScan> {
        let table = KeyRange::prefix(range.start.get(..RECORD_PREFIX_LEN)?);
        if range.end.is_empty() || range.end > table.end {
            return None;
        }
        let request = CoprocessorRequest {
            kind: CoprocessorKind::Dag,
            data: columns.request().encode_to_vec().into(),
            ranges: vec![range],
            ts,
            reverse: false,
            paging: Some(Paging {
                first_rows: FIRST_PAGE_ROWS,
                bytes: batch_bytes,
            }),
            prefetch: 1,
            bypass_cache: true,
        };
        Some(ProjectedScan {
            columns,
            replies: Replies::new(store, request),
            batch_bytes: batch_bytes.max(1),
            chunks: VecDeque::new(),
            expected_rows: 0,
            key: table.start.to_vec(),
            row: Vec::new(),
            writer: RowWriter::new(),
        })
    }

    /// Moves rows from the current reply to `batch`, until the batch is full or the reply ends.
    fn decode_rows(&mut self, batch: &mut KvBatch) -> ilmenite_types::Result<()> {
        while batch.bytes() < self.batch_bytes
            && let Some(mut chunk) = self.chunks.pop_front()
        {
            let mut rest = &chunk[..];
            while !rest.is_empty() && batch.bytes() < self.batch_bytes {
                rest = self.decode_row(rest)?;
                batch.push(&self.key, &self.row);
                self.expected_rows = self.expected_rows.wrapping_sub(1);
            }
            let used = chunk.len() - rest.len();
            chunk.advance(used);
            if !chunk.is_empty() {
                self.chunks.push_front(chunk);
            }
        }
        if self.chunks.is_empty() && self.expected_rows != 0 {
            return Err(corrupt("the numbers of scanned and returned rows differ"));
        }
        Ok(())
    }

    /// Rebuilds the key and the row from the start of `rest`, and returns the remaining bytes.
    fn decode_row<'a>(&mut self, mut rest: &'a [u8]) -> ilmenite_types::Result<&'a [u8]> {
        let mut next = || {
            let datum;
            (datum, rest) = cut_one(rest)?;
            Ok::<_, ilmenite_types::Error>(datum)
        };
        self.key.truncate(RECORD_PREFIX_LEN);
        match self.columns.handle_parts {
            None => match next()? {
                [INT_FLAG, handle @ ..] => self.key.extend_from_slice(handle),
                _ => return Err(corrupt("a row handle is not an integer")),
            },
            Some(parts) => {
                for _ in 0..parts {
                    self.key.extend_from_slice(next()?);
                }
                let padded_len = self.key.len().max(RECORD_PREFIX_LEN + COMMON_HANDLE_MIN_LEN);
                self.key.resize(padded_len, 0);
            }
        }
        for &id in &self.columns.ids {
            match next()? {
                MISSING => {}
                [NULL_FLAG] => self.writer.null(id),
                datum => {
                    let cell = compact_bytes(datum).ok_or_else(|| corrupt("a cell is not a byte string"))?;
                    self.writer.value(id, |data| {
                        data.extend_from_slice(cell);
                        Ok(())
                    })?;
                }
            }
        }
        self.row.clear();
        self.writer.finish(&mut self.row);
        Ok(rest)
    }
}

#[boxed_async]
impl Scan for ProjectedScan {
    async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool> {
        batch.clear();
        loop {
            self.decode_rows(batch).map_err(malformed)?;
            if !batch.is_empty() {
                return Ok(true);
            }
            match self.replies.next::<SelectResponse>(batch).await? {
                None => return Ok(false),
                Some(Part::Scanned) => return Ok(true),
                Some(Part::Evaluated { response, .. }) => {
                    batch.clear();
                    self.expected_rows = response.scanned_rows();
                    self.chunks = response.chunks.into_iter().map(|chunk| chunk.rows_data).collect();
                }
            }
        }
    }
}
