//! A queue for the rows of a DML statement that must finish reading before it writes. Rows that exceed their
//! share of the memory quota go to a spill file.

use std::collections::VecDeque;

use ilmenite_error::Result;

use crate::dml::batch::BatchSize;
use crate::env::StatementEnv;
use crate::result::Row;
use crate::runtime::{MemoryGuard, row_bytes};
use crate::spill::{SpillReader, SpillWriter};

/// A queue holds at most 1/4 of the quota. The rest is left for the transaction's write buffer and the batch
/// that is being written.
const QUOTA_SHARE: u64 = 4;

/// A first-in, first-out queue. All rows must be pushed before the first is popped.
pub(crate) struct RowQueue<'a> {
    env: &'a StatementEnv<'a>,
    /// The first rows. The spill file has the others.
    head: VecDeque<Row>,
    memory: MemoryGuard,
    /// The reservation for the rows that were popped last.
    popped: BatchSize,
    writer: Option<SpillWriter>,
    reader: Option<SpillReader>,
}

impl<'a> RowQueue<'a> {
    pub(crate) fn new(env: &'a StatementEnv<'a>) -> Self {
        RowQueue {
            env,
            head: VecDeque::new(),
            memory: MemoryGuard::of(env.statement),
            popped: BatchSize::default(),
            writer: None,
            reader: None,
        }
    }

    pub(crate) fn push(&mut self, mut row: Row) -> Result<()> {
        let bytes = row_bytes(&row);
        let fits = self.memory.bytes() + bytes <= self.env.statement.memory.quota_bytes() / QUOTA_SHARE;
        if self.writer.is_none() && fits && self.memory.take(bytes) {
            self.env.statement.detach_retained(&mut [&mut row]);
            self.head.push_back(row);
            return Ok(());
        }
        match &mut self.writer {
            Some(writer) => writer.write(&row),
            None => self
                .writer
                .insert(SpillWriter::new(self.env.spill_dir)?)
                .write(&row),
        }
    }

    /// Replaces the contents of `out` with the next rows. Returns `false` if the queue is empty.
    pub(crate) fn pop(&mut self, out: &mut Vec<Row>) -> Result<bool> {
        if let Some(writer) = self.writer.take() {
            self.reader = Some(writer.finish()?);
        }
        out.clear();
        self.popped = BatchSize::default();
        let mut held = self.memory.bytes();
        loop {
            let row = match (self.head.pop_front(), &mut self.reader) {
                (None, Some(reader)) => reader.next()?,
                (row, _) => row,
            };
            let Some(row) = row else { break };
            let bytes = row_bytes(&row);
            held = held.saturating_sub(bytes);
            out.push(row);
            if self.popped.add(bytes, self.env.statement) {
                break;
            }
        }
        self.memory.shrink_to(held);
        Ok(!out.is_empty())
    }
}
