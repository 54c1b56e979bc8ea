//! Random access to the rows of one window partition. The rows are held in memory, or in a spill file that is
//! read in blocks on demand.

use std::collections::VecDeque;

use super::runtime::{MemoryGuard, Runtime, row_bytes};
use super::spill::{SpillWriter, SpilledRows};
use crate::result::Row;
use ilmenite_error::{Error, Result};

/// A block of the spill file ends when it reaches either this many rows or `PIECE_BYTES`.
const PIECE_ROWS: usize = 256;
const PIECE_BYTES: u64 = 1 << 20;
/// The number of blocks cached in memory. A few are enough, because window functions access only a few
/// positions that advance together.
const PIECES_READ: usize = 8;

/// Collects the rows of a window partition, and spills them if memory runs out.
pub(crate) struct WindowPartitionBuilder {
    rows: Vec<Row>,
    memory: MemoryGuard,
    file: Option<(SpillWriter, Vec<SpillBlockStart>)>,
}

/// The first row number and the byte offset of a block in the spill file.
struct SpillBlockStart {
    row: usize,
    at: u64,
}

impl WindowPartitionBuilder {
    pub(crate) fn new(rt: &Runtime<'_>) -> Self {
        WindowPartitionBuilder {
            rows: Vec::new(),
            memory: MemoryGuard::new(rt),
            file: None,
        }
    }

    pub(crate) async fn push(&mut self, row: Row, rt: &Runtime<'_>) -> Result<()> {
        if let Some((writer, pieces)) = &mut self.file {
            return write(writer, pieces, &row);
        }
        if self.memory.try_grow(row_bytes(&row)) {
            self.rows.push(row);
            return Ok(());
        }
        let mut writer = SpillWriter::for_intermediate_result(rt.env)?;
        let mut pieces = Vec::new();
        for (at, row) in self.rows.drain(..).chain([row]).enumerate() {
            rt.env.statement.turn_at(at).await?;
            write(&mut writer, &mut pieces, &row)?;
        }
        self.rows = Vec::new();
        self.memory.reset();
        self.file = Some((writer, pieces));
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<Partition> {
        Ok(match self.file {
            None => Partition {
                len: self.rows.len(),
                rows: WindowPartitionRows::Memory(self.rows, self.memory),
            },
            Some((writer, pieces)) => Partition {
                len: writer.rows() as usize,
                rows: WindowPartitionRows::File {
                    rows: writer.keep()?,
                    pieces,
                    read: VecDeque::new(),
                },
            },
        })
    }
}

fn write(
    writer: &mut SpillWriter,
    pieces: &mut Vec<SpillBlockStart>,
    row: &[ilmenite_types::Datum],
) -> Result<()> {
    let (next, at) = (writer.rows() as usize, writer.bytes());
    let full = |piece: &SpillBlockStart| next - piece.row >= PIECE_ROWS || at - piece.at >= PIECE_BYTES;
    if pieces.last().is_none_or(full) {
        pieces.push(SpillBlockStart { row: next, at });
    }
    writer.write(row)
}

pub(crate) struct Partition {
    len: usize,
    rows: WindowPartitionRows,
}

enum WindowPartitionRows {
    Memory(Vec<Row>, #[allow(dead_code)] MemoryGuard),
    File {
        rows: SpilledRows,
        pieces: Vec<SpillBlockStart>,
        /// An LRU cache of blocks by block number, with the most recently used block last.
        read: VecDeque<(usize, Vec<Row>)>,
    },
}

impl Partition {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn row(&mut self, at: usize) -> Result<&Row> {
        let missing = || Error::bug("a row index is outside its window partition");
        match &mut self.rows {
            WindowPartitionRows::Memory(rows, _) => rows.get(at).ok_or_else(missing),
            WindowPartitionRows::File { rows, pieces, read } => {
                let number = pieces.partition_point(|piece| piece.row <= at).saturating_sub(1);
                let first = pieces.get(number).ok_or_else(missing)?.row;
                if read.back().is_none_or(|(last, _)| *last != number) {
                    let piece = match read.iter().position(|(known, _)| *known == number) {
                        Some(known) => read.remove(known).ok_or_else(missing)?,
                        None => {
                            let end = pieces.get(number + 1).map_or(self.len, |next| next.row);
                            (number, read_piece(rows, pieces[number].at, end - first)?)
                        }
                    };
                    if read.len() >= PIECES_READ {
                        read.pop_front();
                    }
                    read.push_back(piece);
                }
                let piece = read.back().ok_or_else(missing)?;
                piece.1.get(at - first).ok_or_else(missing)
            }
        }
    }
}

fn read_piece(rows: &SpilledRows, at: u64, count: usize) -> Result<Vec<Row>> {
    let mut reader = rows.read_from(at, count as u64);
    let mut piece = Vec::with_capacity(count);
    while let Some(row) = reader.next()? {
        piece.push(row);
    }
    Ok(piece)
}
