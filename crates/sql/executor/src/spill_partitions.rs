//! Hash partitioning of rows into spill files, for operators whose input exceeds the statement's memory
//! quota.
//!
//! Rows with equal keys go to the same partition, so the partitions can be processed one at a time. Each row
//! carries a sequence number, which is used to merge the partitions' results back into input order.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hash::{BuildHasher, Hasher};

use ahash::RandomState;
use ilmenite_types::Datum;

use super::runtime::{BatchLimit, Runtime};
use super::spill::{SpillReader, SpillWriter};
use crate::result::Row;
use ilmenite_error::{Error, Result};

const PARTS: usize = 16;
/// The maximum depth of recursive repartitioning. Beyond it, the rows of a single key are assumed to exceed
/// the memory quota, and the statement fails.
const MAX_DEPTH: u32 = 4;

/// Writes rows to spill partitions by the hash of their key.
pub(crate) struct SpillPartitioner {
    parts: Vec<SpillWriter>,
    hasher: RandomState,
}

impl SpillPartitioner {
    /// Creates the spill files. `depth` is the number of times the rows have already been partitioned. Fails
    /// with error 8175 (out of memory) if it exceeds `MAX_DEPTH`.
    pub(crate) fn new(depth: u32, rt: &Runtime<'_>) -> Result<Self> {
        if depth > MAX_DEPTH {
            return Err(Error::query_memory_exceeded(rt.env.settings.connection_id));
        }
        let part = |_| SpillWriter::for_intermediate_result(rt.env);
        Ok(SpillPartitioner {
            parts: (0..PARTS).map(part).collect::<Result<_>>()?,
            // Each depth uses a different hash seed. Otherwise all rows of a partition would hash to the same
            // sub-partition.
            hasher: RandomState::with_seeds(u64::from(depth) + 1, 5, 6, 7),
        })
    }

    /// Spills a row with its key and sequence number. `key` is `None` for a row that cannot match any other
    /// row.
    pub(crate) fn put(&mut self, key: Option<Vec<u8>>, mut row: Row, number: u64) -> Result<()> {
        let part = key.as_ref().map_or(0, |key| {
            let mut state = self.hasher.build_hasher();
            state.write(key);
            state.finish() as usize % PARTS
        });
        row.push(key.map_or(Datum::Null, |key| Datum::Bytes(key.into())));
        row.push(Datum::UInt(number));
        self.parts[part].write(&row)
    }

    /// Finishes the partitioner of the given `depth`, if there is one, and returns its non-empty partitions,
    /// each paired with `depth + 1`.
    pub(crate) fn deeper(aside: Option<SpillPartitioner>, depth: u32) -> Result<Vec<(SpillPartition, u32)>> {
        let parts = aside.map_or_else(|| Ok(Vec::new()), SpillPartitioner::finish)?;
        let parts = parts.into_iter().filter(|part| !part.is_empty());
        Ok(parts.map(|part| (part, depth + 1)).collect())
    }

    /// Finishes writing and returns the partitions, each with its rows in insertion order. All partitioners
    /// of the same depth map a given key to the same partition index.
    pub(crate) fn finish(self) -> Result<Vec<SpillPartition>> {
        let parts = self.parts.into_iter();
        parts
            .map(|part| {
                Ok(SpillPartition {
                    rows: part.rows(),
                    reader: part.finish()?,
                })
            })
            .collect()
    }
}

/// A row with its key and sequence number.
type SequencedRow = (Option<Vec<u8>>, Row, u64);

pub(crate) struct SpillPartition {
    reader: SpillReader,
    rows: u64,
}

impl SpillPartition {
    pub(crate) fn is_empty(&self) -> bool {
        self.rows == 0
    }

    pub(crate) fn next(&mut self) -> Result<Option<SequencedRow>> {
        let Some(mut row) = self.reader.next()? else {
            return Ok(None);
        };
        let number = pop_number(&mut row)?;
        let key = match row.pop() {
            Some(Datum::Null) => None,
            Some(Datum::Bytes(key)) => Some(key.into()),
            _ => return Err(damaged()),
        };
        Ok(Some((key, row, number)))
    }
}

fn damaged() -> Error {
    Error::bug("a spilled row is missing its key or sequence number")
}

fn pop_number(row: &mut Row) -> Result<u64> {
    match row.pop() {
        Some(Datum::UInt(number)) => Ok(number),
        _ => Err(damaged()),
    }
}

/// The output rows of one partition, spilled in ascending order of sequence number.
pub(crate) struct PartitionOutput(SpillWriter);

impl PartitionOutput {
    pub(crate) fn new(rt: &Runtime<'_>) -> Result<Self> {
        SpillWriter::for_intermediate_result(rt.env).map(PartitionOutput)
    }

    pub(crate) fn put(&mut self, mut row: Row, number: u64) -> Result<()> {
        row.push(Datum::UInt(number));
        self.0.write(&row)
    }
}

/// Merges the outputs of all partitions by sequence number. A sequence number never occurs in more than one
/// partition.
#[derive(Default)]
pub(crate) struct PartitionMerger {
    parts: Vec<SpillReader>,
    /// The next row of each partition that is not exhausted.
    next: Vec<Row>,
    /// A min-heap of (sequence number, partition index).
    order: BinaryHeap<Reverse<(u64, usize)>>,
}

impl PartitionMerger {
    pub(crate) fn add(&mut self, given: PartitionOutput) -> Result<()> {
        if given.0.rows() == 0 {
            return Ok(());
        }
        self.parts.push(given.0.finish()?);
        self.next.push(Row::new());
        self.read(self.parts.len() - 1)
    }

    fn read(&mut self, part: usize) -> Result<()> {
        if let Some(mut row) = self.parts[part].next()? {
            let number = pop_number(&mut row)?;
            self.next[part] = row;
            self.order.push(Reverse((number, part)));
        }
        Ok(())
    }

    /// Appends the next batch of rows to `out`. Returns `false` when no rows remain.
    pub(crate) async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        let mut limit = BatchLimit::new(rt.env.statement);
        while limit.has_room(out) {
            rt.env.statement.turn_at(out.len()).await?;
            let Some(Reverse((_, part))) = self.order.pop() else {
                break;
            };
            let row = std::mem::take(&mut self.next[part]);
            out.push(row);
            self.read(part)?;
        }
        Ok(!out.is_empty())
    }
}
