//! A queue for the input rows of a DML statement that must finish reading before it writes. Rows that exceed
//! the memory quota go to a spill file.

use std::collections::VecDeque;

use ilmenite_error::{Error, Result};
use ilmenite_types::Datum;

use crate::env::StatementEnv;
use crate::insert::WRITE_ROWS;
use crate::result::Row;
use crate::runtime::{BATCH_BYTES, MemoryGuard, row_bytes};
use crate::spill::{SpillReader, SpillWriter};
use crate::update::ChangedRow;

/// An item that can be stored as one row of a spill file.
pub(crate) trait QueueItem: Sized {
    fn memory_bytes(&self) -> u64;
    fn into_row(self) -> Row;
    fn from_row(row: Row) -> Result<Self>;
}

impl QueueItem for Row {
    fn memory_bytes(&self) -> u64 {
        row_bytes(self)
    }

    fn into_row(self) -> Row {
        self
    }

    fn from_row(row: Row) -> Result<Self> {
        Ok(row)
    }
}

/// The input row comes first. Each target then adds either NULL, or its values, their number and whether they
/// differ. The number of targets comes last, so the row is decoded from its end.
impl QueueItem for ChangedRow {
    fn memory_bytes(&self) -> u64 {
        let targets = self.1.iter().flatten();
        row_bytes(&self.0) + targets.map(|(values, _)| row_bytes(values)).sum::<u64>()
    }

    fn into_row(self) -> Row {
        let (mut row, targets) = self;
        let count = targets.len() as u64;
        for target in targets {
            let Some((values, differs)) = target else {
                row.push(Datum::Null);
                continue;
            };
            let len = values.len() as u64;
            row.extend(values);
            row.extend([Datum::UInt(len), Datum::UInt(u64::from(differs))]);
        }
        row.push(Datum::UInt(count));
        row
    }

    fn from_row(mut row: Row) -> Result<Self> {
        let corrupt = || Error::bug("a spilled row of an UPDATE is corrupt");
        let Some(Datum::UInt(count)) = row.pop() else {
            return Err(corrupt());
        };
        let mut targets = Vec::new();
        for _ in 0..count {
            let Some(Datum::UInt(differs)) = row.pop() else {
                targets.push(None);
                continue;
            };
            let Some(Datum::UInt(len)) = row.pop() else {
                return Err(corrupt());
            };
            let start = row.len().checked_sub(len as usize).ok_or_else(corrupt)?;
            targets.push(Some((row.split_off(start), differs != 0)));
        }
        targets.reverse();
        Ok((row, targets))
    }
}

/// A first-in, first-out queue. All items must be pushed before the first is popped.
pub(crate) struct RowQueue<'a, T> {
    env: &'a StatementEnv<'a>,
    /// The first items, each with its size in bytes. The spill file has the others.
    head: VecDeque<(T, u64)>,
    memory: MemoryGuard,
    writer: Option<SpillWriter>,
    reader: Option<SpillReader>,
}

impl<'a, T: QueueItem> RowQueue<'a, T> {
    pub(crate) fn new(env: &'a StatementEnv<'a>) -> Self {
        RowQueue {
            env,
            head: VecDeque::new(),
            memory: MemoryGuard::of(env.statement),
            writer: None,
            reader: None,
        }
    }

    pub(crate) fn push(&mut self, items: Vec<T>) -> Result<()> {
        for item in items {
            let bytes = item.memory_bytes();
            // Most of the quota is left for the transaction's write buffer and the batch that is being
            // written.
            let fits = self.memory.bytes() + bytes <= self.max_bytes();
            if self.writer.is_none() && fits && self.memory.take(bytes) {
                self.head.push_back((item, bytes));
                continue;
            }
            let writer = match &mut self.writer {
                Some(writer) => writer,
                None => self.writer.insert(SpillWriter::new(self.env.spill_dir)?),
            };
            writer.write(&item.into_row())?;
        }
        Ok(())
    }

    fn max_bytes(&self) -> u64 {
        self.env.statement.memory.quota_bytes() / 4
    }

    /// Removes and returns the next batch of items, or `None` if the queue is empty.
    pub(crate) fn pop(&mut self) -> Result<Option<Vec<T>>> {
        if let Some(writer) = self.writer.take() {
            self.reader = Some(writer.finish()?);
        }
        let max_bytes = BATCH_BYTES.min(self.max_bytes() / 2);
        let (mut batch, mut bytes, mut released) = (Vec::new(), 0, 0);
        while batch.len() < WRITE_ROWS && bytes <= max_bytes {
            if let Some((item, size)) = self.head.pop_front() {
                (bytes, released) = (bytes + size, released + size);
                batch.push(item);
            } else if let Some(reader) = &mut self.reader
                && let Some(row) = reader.next()?
            {
                let item = T::from_row(row)?;
                bytes += item.memory_bytes();
                batch.push(item);
            } else {
                break;
            }
        }
        let held = self.memory.bytes();
        self.memory.shrink_to(held - released);
        Ok((!batch.is_empty()).then_some(batch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_rows_round_trip() {
        let values = |n| vec![Datum::UInt(1); n];
        let targets = vec![None, Some((values(2), true)), None, Some((values(3), false))];
        for changed in [(vec![Datum::Null], targets), (Vec::new(), vec![None])] {
            let decoded = ChangedRow::from_row(changed.clone().into_row()).unwrap();
            assert_eq!(decoded, changed);
        }
    }
}
