//! Rows that do not fit the statement's memory, set aside in temporary files by the hash of their key: what has to meet is in one
//! part then, and the parts are dealt with one after another. Each row carries a number, by which what the parts give is put back
//! into order.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hash::{BuildHasher, Hasher};

use ahash::RandomState;
use ilmenite_types::Datum;

use super::runtime::{BATCH_BYTES, BATCH_ROWS, Runtime, row_bytes};
use super::spill::{SpillReader, SpillWriter};
use crate::result::Row;
use ilmenite_error::{Error, Result};

const PARTS: usize = 16;
/// Parts of parts, at most: then so many rows have one key that memory has run out.
const MAX_DEPTH: u32 = 4;

/// Rows being set aside.
pub(crate) struct Aside {
    parts: Vec<SpillWriter>,
    hasher: RandomState,
}

impl Aside {
    /// `depth`: how often the rows were parted before. 8175 where that has been too often.
    pub(crate) fn new(depth: u32, rt: &Runtime<'_>) -> Result<Self> {
        if depth > MAX_DEPTH {
            return Err(Error::query_memory_exceeded(rt.env.settings.connection_id));
        }
        let part = |_| SpillWriter::new(rt.env.spill_dir);
        Ok(Aside {
            parts: (0..PARTS).map(part).collect::<Result<_>>()?,
            // Another hash at every depth, or all rows of a part would fall into one again.
            hasher: RandomState::with_seeds(u64::from(depth) + 1, 5, 6, 7),
        })
    }

    /// `key`: `None` for a row that meets no other.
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

    /// The parts that have rows, of what was set aside at `depth` if anything was; each with its own depth.
    pub(crate) fn deeper(aside: Option<Aside>, depth: u32) -> Result<Vec<(Part, u32)>> {
        let parts = aside.map_or_else(|| Ok(Vec::new()), Aside::finish)?;
        let parts = parts.into_iter().filter(|part| !part.is_empty());
        Ok(parts.map(|part| (part, depth + 1)).collect())
    }

    /// The parts, in which rows are in the order in which they came; the same keys are in the same part of others of this depth.
    pub(crate) fn finish(self) -> Result<Vec<Part>> {
        let parts = self.parts.into_iter();
        parts
            .map(|part| {
                Ok(Part {
                    rows: part.rows(),
                    reader: part.finish()?,
                })
            })
            .collect()
    }
}

/// A row with its key and its number.
type Numbered = (Option<Vec<u8>>, Row, u64);

pub(crate) struct Part {
    reader: SpillReader,
    rows: u64,
}

impl Part {
    pub(crate) fn is_empty(&self) -> bool {
        self.rows == 0
    }

    pub(crate) fn next(&mut self) -> Result<Option<Numbered>> {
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
    Error::bug("a row that was set aside has lost its key or its number")
}

fn pop_number(row: &mut Row) -> Result<u64> {
    match row.pop() {
        Some(Datum::UInt(number)) => Ok(number),
        _ => Err(damaged()),
    }
}

/// What one part gives, by ascending numbers.
pub(crate) struct Given(SpillWriter);

impl Given {
    pub(crate) fn new(rt: &Runtime<'_>) -> Result<Self> {
        SpillWriter::new(rt.env.spill_dir).map(Given)
    }

    pub(crate) fn put(&mut self, mut row: Row, number: u64) -> Result<()> {
        row.push(Datum::UInt(number));
        self.0.write(&row)
    }
}

/// What all parts give, in the order of the numbers: no two parts have the same.
#[derive(Default)]
pub(crate) struct Merged {
    parts: Vec<SpillReader>,
    /// Of each part that has not ended, its next row.
    next: Vec<Row>,
    /// (number, part), the lowest first.
    order: BinaryHeap<Reverse<(u64, usize)>>,
}

impl Merged {
    pub(crate) fn add(&mut self, given: Given) -> Result<()> {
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

    /// Adds the next rows; `false` when there are no more.
    pub(crate) async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        let mut bytes = 0;
        while out.len() < BATCH_ROWS && bytes < BATCH_BYTES {
            rt.env.statement.turn_at(out.len()).await?;
            let Some(Reverse((_, part))) = self.order.pop() else {
                break;
            };
            let row = std::mem::take(&mut self.next[part]);
            bytes += row_bytes(&row);
            out.push(row);
            self.read(part)?;
        }
        Ok(!out.is_empty())
    }
}
