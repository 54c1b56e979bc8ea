//! Runs a compiled query fragment and decodes its rows.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_codec::ColumnCodec;
use ilmenite_codec::memcomparable::cut_one;
use ilmenite_store::{
    CoprocessorKind, CoprocessorRequest, Error, KeyRange, KvBatch, Paging, Result, StoreRef, Timestamp,
};
use ilmenite_types::Datum;
use jiff::tz::TimeZone;

use crate::datum::{Value, compact_bytes, corrupt};
use crate::evaluator::DagEvaluator;
use crate::replies::{Part, Replies, malformed};
use crate::tipb::SelectResponse;

/// The target size of a reply. Decoded values take several times as much memory.
const PAGE_BYTES: usize = 256 << 10;

/// A compiled query fragment.
#[derive(Debug, Clone)]
pub struct Program {
    pub(crate) request: Bytes,
    pub(crate) reverse: bool,
    /// The number of rows in the first reply, or `None` if the request cannot be paged.
    pub(crate) first_page_rows: Option<u64>,
    /// The maximum number of rows in all replies together.
    pub(crate) limit: Option<u64>,
    pub(crate) columns: Arc<[OutputColumn]>,
}

/// The decoder for one column of a reply.
#[derive(Debug, Clone)]
pub(crate) enum OutputColumn {
    Stored(ColumnCodec),
    /// A decimal. Its scale must be restored, because TiKV can drop the fractional digits of zero.
    Decimal {
        scale: u8,
    },
    Count,
    /// A column that was only requested so that rows can be counted.
    Unused,
}

#[derive(Debug, Clone)]
pub struct RunOptions {
    /// The maximum number of requests that run ahead of the caller. Use zero for a small limit.
    pub prefetch: usize,
    /// The maximum number of rows in the first page, whose size in bytes cannot be known in advance.
    pub max_first_rows: u64,
    /// The time zone of the returned TIMESTAMP values. `None` means UTC.
    pub zone: Option<TimeZone>,
}

impl Default for RunOptions {
    fn default() -> Self {
        RunOptions {
            prefetch: 8,
            max_first_rows: u64::MAX,
            zone: None,
        }
    }
}

/// The size of one part of a result, and the work that it took.
#[derive(Debug, Clone, Copy, Default)]
pub struct Page {
    pub rows: usize,
    pub scanned_rows: u64,
    pub received_bytes: u64,
    /// Whether the store evaluated the page. Otherwise this node scanned and evaluated its rows.
    pub is_pushed_down: bool,
}

impl Program {
    /// Runs the fragment over `ranges`, which must be ascending, disjoint and bounded.
    pub fn run(
        &self,
        store: &StoreRef,
        ranges: Vec<KeyRange>,
        ts: Timestamp,
        options: RunOptions,
    ) -> RowStream {
        let request = CoprocessorRequest {
            kind: CoprocessorKind::Dag,
            data: self.request.clone(),
            ranges,
            ts,
            reverse: self.reverse,
            paging: self.first_page_rows.map(|first_rows| Paging {
                first_rows: first_rows.min(options.max_first_rows),
                bytes: PAGE_BYTES,
            }),
            prefetch: options.prefetch,
            bypass_cache: false,
        };
        RowStream {
            program: self.clone(),
            replies: Replies::new(store, request),
            remaining: self.limit.unwrap_or(u64::MAX),
            zone: options.zone,
            batch: KvBatch::new(),
            evaluator: None,
        }
    }
}

/// The rows of a running query fragment. Dropping the stream cancels it.
pub struct RowStream {
    program: Program,
    replies: Replies,
    remaining: u64,
    zone: Option<TimeZone>,
    batch: KvBatch,
    /// The evaluator for the parts that the store did not evaluate, created on first use.
    evaluator: Option<Box<DagEvaluator>>,
}

impl RowStream {
    /// Replaces `values` with the values of the next page, row after row. A page may have no rows. Returns
    /// `None` at the end.
    pub async fn next(&mut self, values: &mut Vec<Datum>) -> Result<Option<Page>> {
        values.clear();
        if self.remaining == 0 {
            return Ok(None);
        }
        let (response, bytes, is_pushed_down) =
            match self.replies.next::<SelectResponse>(&mut self.batch).await? {
                None => return Ok(None),
                Some(Part::Evaluated { response, bytes }) => (response, bytes, true),
                Some(Part::Scanned) => (self.evaluate_batch()?, self.batch.bytes(), false),
            };
        let mut page = Page {
            rows: 0,
            scanned_rows: response.scanned_rows(),
            received_bytes: bytes as u64,
            is_pushed_down,
        };
        for chunk in &response.chunks {
            let mut rest = &chunk.rows_data[..];
            while !rest.is_empty() && self.remaining > 0 {
                rest = self
                    .decode_row(rest, &chunk.rows_data, values)
                    .map_err(malformed)?;
                page.rows += 1;
                self.remaining -= 1;
            }
        }
        Ok(Some(page))
    }

    fn evaluate_batch(&mut self) -> Result<SelectResponse> {
        let evaluator = match self.evaluator.take() {
            Some(evaluator) => evaluator,
            None => Box::new(DagEvaluator::new(self.program.request.clone(), 0).map_err(Error::Bug)?),
        };
        let evaluator = self.evaluator.insert(evaluator);
        self.batch
            .iter()
            .for_each(|(key, value)| evaluator.push(key, value));
        let response = evaluator.take_response();
        match response.error {
            Some(error) => Err(Error::Damaged {
                path: "a stored row or index entry".into(),
                detail: error.msg,
            }),
            None => Ok(response),
        }
    }

    /// Decodes the row at the start of `rest`, which is a slice of `chunk`, and returns what follows the row.
    fn decode_row<'a>(
        &self,
        mut rest: &'a [u8],
        chunk: &Bytes,
        values: &mut Vec<Datum>,
    ) -> ilmenite_types::Result<&'a [u8]> {
        for column in self.program.columns.iter() {
            let datum;
            (datum, rest) = cut_one(rest)?;
            let zone = self.zone.as_ref();
            values.push(match column {
                OutputColumn::Unused => continue,
                OutputColumn::Stored(codec) => match compact_bytes(datum) {
                    Some(cell) => codec.decode_cell(cell, chunk, zone)?,
                    None => codec.decode_key(datum, zone)?.0,
                },
                OutputColumn::Decimal { .. } | OutputColumn::Count => match (column, Value::read(datum)?) {
                    (OutputColumn::Count, Value::Int(count)) => Datum::Int(count as i64),
                    (OutputColumn::Decimal { scale }, Value::Decimal(n)) => {
                        Datum::Decimal(n.with_scale(*scale))
                    }
                    (OutputColumn::Decimal { .. }, Value::Null) => Datum::Null,
                    _ => return Err(corrupt("a number has an unexpected type")),
                },
            });
        }
        Ok(rest)
    }
}
