//! Evaluates coprocessor requests over stored pairs, in the same way as TiKV.
//!
//! It supports only what `compile.rs` produces: a scan (`scan.rs`), then optionally a selection (`expr.rs`),
//! then optionally a limit, a top-N (`top_n.rs`) or an aggregation (`groups.rs`). It rejects other requests.

mod expr;
mod groups;
mod scan;
mod top_n;

use bytes::Bytes;
use ilmenite_store::CoprocessorKind;
use ilmenite_types::Error;
use prost::Message;

use crate::checksum::Checksum;
use crate::tipb::{self, executor_type};
use expr::Node;
use groups::Groups;
use scan::{PairDecoder, Row};
use top_n::TopN;

/// The size at which a page ends regardless of its number of rows.
const MAX_PAGE_BYTES: usize = 8 << 20;

/// The evaluation of one request. The caller scans the request's ranges and pushes each pair.
pub struct Evaluator(Evaluation);

enum Evaluation {
    Dag(Box<DagEvaluator>),
    Checksum(Checksum),
}

impl Evaluator {
    /// Prepares a request, or returns the reason why it is invalid or unsupported. A `paging_size` of zero
    /// disables paging.
    pub fn new(kind: CoprocessorKind, request: Bytes, paging_size: u64) -> Result<Evaluator, String> {
        Ok(Evaluator(match kind {
            CoprocessorKind::Dag => Evaluation::Dag(Box::new(DagEvaluator::new(request, paging_size)?)),
            CoprocessorKind::Checksum => Evaluation::Checksum(Checksum::default()),
        }))
    }

    fn dag(&self) -> Option<&DagEvaluator> {
        match &self.0 {
            Evaluation::Dag(dag) => Some(dag),
            Evaluation::Checksum(_) => None,
        }
    }

    /// Returns whether the pairs must be pushed in descending key order.
    pub fn is_reverse(&self) -> bool {
        self.dag().is_some_and(|dag| dag.decoder.is_reverse)
    }

    /// Returns whether the values of the pairs can be left empty.
    pub fn is_key_only(&self) -> bool {
        self.dag().is_some_and(|dag| dag.decoder.is_key_only())
    }

    /// Returns whether TiKV reads only the start key of a range that ends at that key's successor.
    pub fn reads_points(&self) -> bool {
        self.dag().is_some_and(|dag| dag.decoder.reads_points())
    }

    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        match &mut self.0 {
            Evaluation::Dag(dag) => dag.push(key, value),
            Evaluation::Checksum(sum) => sum.add(key, value),
        }
    }

    /// Returns whether further pairs would be ignored, because of the limit or an error.
    pub fn is_done(&self) -> bool {
        self.dag().is_some_and(DagEvaluator::is_done)
    }

    /// Returns whether the result is large enough to end the page.
    pub fn is_page_full(&self) -> bool {
        self.dag().is_some_and(DagEvaluator::is_page_full)
    }

    /// Returns the encoded response. It reports an evaluation error, if there was one.
    pub fn finish(self) -> Bytes {
        let response = match self.0 {
            Evaluation::Dag(mut dag) => dag.take_response().encode_to_vec(),
            Evaluation::Checksum(sum) => tipb::ChecksumResponse {
                checksum: sum.checksum_crc64_xor,
                total_kvs: sum.total_kvs,
                total_bytes: sum.total_bytes,
            }
            .encode_to_vec(),
        };
        response.into()
    }
}

/// The operator that receives the rows that pass the selection.
enum Sink {
    Rows { remaining: u64 },
    TopN(TopN),
    Groups(Groups),
}

pub(crate) struct DagEvaluator {
    decoder: PairDecoder,
    conditions: Vec<Node>,
    sink: Sink,
    output: OutputWriter,
    paging_size: u64,
    row: Row,
    scanned_rows: u64,
    error: Option<Error>,
}

struct OutputWriter {
    offsets: Vec<usize>,
    data: Vec<u8>,
    rows: u64,
}

impl OutputWriter {
    fn write(&mut self, row: &Row) {
        for offset in &self.offsets {
            self.data.extend_from_slice(row.datum(*offset));
        }
        self.rows += 1;
    }
}

impl DagEvaluator {
    pub(crate) fn new(request: Bytes, paging_size: u64) -> Result<DagEvaluator, String> {
        let request = tipb::DagRequest::decode(request).map_err(|error| error.to_string())?;
        let mut executors = request.executors.into_iter().peekable();
        let mut decoder = PairDecoder::new(executors.next().ok_or("the request has no executors")?)?;
        let mut conditions = Vec::new();
        if let Some(executor) = executors.next_if(|executor| executor.tp == executor_type::SELECTION) {
            for condition in executor.selection.unwrap_or_default().conditions {
                conditions.push(Node::new(&condition, &mut decoder)?);
            }
        }
        let unlimited = Sink::Rows { remaining: u64::MAX };
        let sink = match executors.next() {
            None => unlimited,
            Some(executor) => match executor.tp {
                executor_type::LIMIT => Sink::Rows {
                    remaining: executor.limit.unwrap_or_default().limit,
                },
                executor_type::TOP_N => match executor.top_n.unwrap_or_default() {
                    // TiKV skips a top-N that does not fit in one page.
                    top_n if paging_size > 0 && top_n.limit > paging_size => unlimited,
                    top_n => Sink::TopN(TopN::new(&top_n, &mut decoder)?),
                },
                executor_type::AGGREGATION => Sink::Groups(Groups::new(
                    &executor.aggregation.unwrap_or_default(),
                    &mut decoder,
                )?),
                other => return Err(format!("executor type {other} is not supported in this position")),
            },
        };
        if let Some(executor) = executors.next() {
            return Err(format!(
                "executor type {} is not supported in this position",
                executor.tp
            ));
        }
        let width = match &sink {
            Sink::Groups(groups) => groups.width(),
            _ => decoder.width(),
        };
        let offsets: Vec<usize> = request.output_offsets.iter().map(|at| *at as usize).collect();
        if let Some(offset) = offsets.iter().find(|offset| **offset >= width) {
            return Err(format!("output offset {offset} is invalid for {width} columns"));
        }
        Ok(DagEvaluator {
            decoder,
            conditions,
            sink,
            output: OutputWriter {
                offsets,
                data: Vec::new(),
                rows: 0,
            },
            paging_size,
            row: Row::default(),
            scanned_rows: 0,
            error: None,
        })
    }

    fn is_done(&self) -> bool {
        // Like TiKV, a scan without columns returns no rows.
        self.error.is_some() || matches!(self.sink, Sink::Rows { remaining: 0 }) || self.decoder.width() == 0
    }

    fn is_page_full(&self) -> bool {
        let (rows, bytes) = match &self.sink {
            Sink::Groups(groups) => groups.size(),
            _ => (self.output.rows, self.output.data.len()),
        };
        self.paging_size > 0 && (rows >= self.paging_size || bytes >= MAX_PAGE_BYTES)
    }

    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) {
        if !self.is_done() {
            self.scanned_rows += 1;
            self.error = self.evaluate(key, value).err();
        }
    }

    fn evaluate(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.decoder.decode(key, value, &mut self.row)?;
        for condition in &self.conditions {
            if condition.truth(&self.row)? != Some(true) {
                return Ok(());
            }
        }
        match &mut self.sink {
            Sink::Rows { remaining } => {
                *remaining -= 1;
                self.output.write(&self.row);
                Ok(())
            }
            Sink::TopN(top_n) => top_n.push(&self.row),
            Sink::Groups(groups) => groups.push(&self.row),
        }
    }

    /// Returns the result for the pairs that were pushed since the previous call.
    pub(crate) fn take_response(&mut self) -> tipb::SelectResponse {
        let output = &mut self.output;
        let drained = match &mut self.sink {
            Sink::Rows { .. } => Ok(()),
            Sink::TopN(top_n) => {
                top_n.drain().for_each(|row| output.write(&row));
                Ok(())
            }
            Sink::Groups(groups) => groups.drain(|row| output.write(row)),
        };
        let mut response = tipb::SelectResponse::default();
        if let Some(error) = self.error.clone().or(drained.err()) {
            let code = match error {
                Error::OutOfRange { .. } => 1690,
                _ => 10000,
            };
            let msg = error.to_string();
            response.error = Some(tipb::Error { code, msg });
            return response;
        }
        output.rows = 0;
        let rows_data = std::mem::take(&mut output.data).into();
        response.chunks.push(tipb::Chunk { rows_data });
        response
            .output_counts
            .push(std::mem::take(&mut self.scanned_rows) as i64);
        response
    }
}
