//! Reads a statement's input, and has its chunks computed.
//!
//! A short statement computes each chunk itself, and reads on only after it has written that chunk. It therefore locks no
//! further range after a failed row, like InnoDB. A long statement reads ahead, while other tasks compute the chunks.

use std::collections::VecDeque;
use std::panic::resume_unwind;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::BoxStream;
use ilmenite_error::{Error, Result};
use ilmenite_types::Datum;
use tokio_util::task::AbortOnDropHandle;

use super::{Chunk, ChunkWork};
use crate::dml::batch::{QUOTA_SHARE, max_batch_bytes};
use crate::dml::context::DmlContext;
use crate::dml::input::Input;
use crate::env::StatementEnv;
use crate::parallel_task::spawn_parallel;
use crate::result::Row;
use crate::runtime::{MemoryGuard, row_bytes};
use crate::statement_locks::ReadAhead;

/// The fewest rows for which a chunk is worth its setup. Debug builds have lower limits, so that all tests reach this code.
const MIN_CHUNK_ROWS: usize = if cfg!(debug_assertions) { 2 } else { 32 };
/// The number of rows from which other tasks save more time than they cost.
const IN_STEP_ROWS: u64 = 16 * MIN_CHUNK_ROWS as u64;
/// The number of rows from which a statement reads ahead although a failure would leave the further rows locked.
const LOCKING_IN_STEP_ROWS: u64 = if cfg!(debug_assertions) {
    IN_STEP_ROWS
} else {
    4096
};
/// The most chunks for each core that are computed or wait to be written.
const CHUNKS_PER_CORE: usize = 2;
/// The number of copies of its input that a chunk needs: the input, its encoding, and the sorted blocks.
const INPUT_COPIES: u64 = 3;
/// The number of discarded chunks above that of the written ones at which a statement stops computing chunks.
const MAX_EXCESS_DISCARDED: i64 = 2;

/// The next rows of the input.
pub(in crate::dml) enum InputRows {
    Chunk(Box<Chunk>, Arc<ChunkWork>),
    /// Rows that the statement must process one by one.
    Plain(Vec<Row>),
}

enum Source<'a> {
    InStep(Input<'a>),
    Ahead(BoxStream<'a, Result<Vec<Row>>>),
    Ended,
}

enum Queued {
    Computing(AbortOnDropHandle<InputRows>, MemoryGuard),
    Ready(Result<Vec<Row>>),
}

pub(in crate::dml) struct ChunkReader<'a> {
    source: Source<'a>,
    /// The work for a chunk, once enough rows have arrived. The inner `None` means that the statement cannot use chunks.
    work: Option<Option<Arc<ChunkWork>>>,
    read_rows: u64,
    excess_discarded: i64,
    queue: VecDeque<Queued>,
    /// Whether all of `queue` must be written before more is read.
    is_draining: bool,
    /// The memory of the chunk that the statement is writing.
    memory: Option<MemoryGuard>,
}

impl<'a> ChunkReader<'a> {
    /// `earlier_rows` is the number of rows that the statement has processed before `input`.
    pub(in crate::dml) fn new(input: Input<'a>, earlier_rows: u64) -> Self {
        ChunkReader {
            source: Source::InStep(input),
            work: None,
            read_rows: earlier_rows,
            excess_discarded: 0,
            queue: VecDeque::new(),
            is_draining: false,
            memory: None,
        }
    }

    /// Returns the next rows, once the caller has written all earlier ones. `work` is called at most once.
    pub(in crate::dml) async fn next(
        &mut self,
        cx: &mut DmlContext<'a>,
        work: impl FnOnce(&mut DmlContext<'a>) -> Option<ChunkWork>,
    ) -> Result<Option<InputRows>> {
        self.memory = None;
        if let Source::InStep(input) = &mut self.source {
            let mut rows = Vec::new();
            if !input.next(cx, &mut rows).await? {
                return Ok(None);
            }
            if rows.len() < MIN_CHUNK_ROWS
                || self.work.get_or_insert_with(|| work(cx).map(Arc::new)).is_none()
            {
                self.read_rows += rows.len() as u64;
                return Ok(Some(InputRows::Plain(rows)));
            }
            cx.env().statement.turn().await?;
            if !self.begin_reading_ahead(cx, rows.len()) {
                return Ok(Some(self.compute_in_step(cx, rows)));
            }
            self.enqueue(cx, Ok(rows));
        }
        Box::pin(self.next_ahead(cx)).await
    }

    /// Returns whether the statement reads ahead from now on. It has just read this number of `rows`.
    fn begin_reading_ahead(&mut self, cx: &DmlContext<'a>, rows: usize) -> bool {
        let (env, total) = (cx.env(), self.read_rows + rows as u64);
        // The batch of a backfill releases all its locks if it fails.
        let min_rows = |input: &Input<'_>| match input.has_only_literals || env.batch.is_some() {
            true => IN_STEP_ROWS,
            false => LOCKING_IN_STEP_ROWS,
        };
        self.source = match std::mem::replace(&mut self.source, Source::Ended) {
            Source::InStep(input) if total >= min_rows(&input) && env.settings.executor_concurrency > 1 => {
                Source::Ahead(input.into_stream(cx))
            }
            source => source,
        };
        matches!(self.source, Source::Ahead(_))
    }

    fn compute_in_step(&mut self, cx: &DmlContext<'a>, rows: Vec<Row>) -> InputRows {
        let earlier_rows = self.read_rows;
        self.read_rows += rows.len() as u64;
        match self.admit(cx, &rows) {
            Some((work, memory)) => self.hand_over(work.compute(rows, earlier_rows), memory),
            None => InputRows::Plain(rows),
        }
    }

    /// Returns the work and the memory for computing the rows as a chunk, if that is possible and likely to succeed.
    fn admit(&self, cx: &DmlContext<'_>, rows: &[Row]) -> Option<(Arc<ChunkWork>, MemoryGuard)> {
        let (work, env) = (self.work.as_ref()?.as_ref()?, cx.env());
        if rows.len() < MIN_CHUNK_ROWS || self.excess_discarded >= MAX_EXCESS_DISCARDED {
            return None;
        }
        if let Some((batch, slot)) = env.batch.zip(work.key_slot())
            && !rows
                .iter()
                .all(|row| matches!(&row[slot], Datum::Bytes(key) if batch.contains(key)))
        {
            return None;
        }
        let values = rows.len() * work.table.info().columns.len() * size_of::<Datum>();
        let bytes = INPUT_COPIES * rows.iter().map(|row| row_bytes(row)).sum::<u64>() + values as u64;
        let mut memory = MemoryGuard::of(env.statement);
        (bytes <= max_batch_bytes(env.statement) && memory.try_grow(bytes)).then(|| (work.clone(), memory))
    }

    /// Returns whether another chunk may be read. The write buffer needs the rest of the statement's memory.
    fn has_room(&self, env: &StatementEnv<'_>) -> bool {
        let bytes = self.queue.iter().map(|queued| match queued {
            Queued::Computing(_, memory) => memory.bytes(),
            Queued::Ready(_) => 0,
        });
        let cores = env.settings.executor_concurrency.min(ilmenite_base::cpu::count());
        self.queue.len() < CHUNKS_PER_CORE * cores
            && bytes.sum::<u64>() <= env.statement.memory.quota_bytes() / QUOTA_SHARE
    }

    fn hand_over(&mut self, rows: InputRows, memory: MemoryGuard) -> InputRows {
        match &rows {
            InputRows::Chunk(..) => {
                (self.excess_discarded, self.memory) = (self.excess_discarded - 1, Some(memory))
            }
            InputRows::Plain(_) => self.excess_discarded += 1,
        }
        rows
    }

    async fn next_ahead(&mut self, cx: &DmlContext<'a>) -> Result<Option<InputRows>> {
        let gate = cx
            .work
            .locks
            .map(|locks| locks.read_ahead.get_or_init(Default::default));
        cx.env().statement.turn().await?;
        self.is_draining &= !self.queue.is_empty();
        while !self.is_draining
            && self.has_room(cx.env())
            && let Source::Ahead(input) = &mut self.source
        {
            gate.inspect(|gate| gate.set_has_unwritten_rows(!self.queue.is_empty()));
            let read = tokio::select! {
                biased;
                read = input.next() => read,
                () = ReadAhead::blocked(gate), if !self.queue.is_empty() => {
                    self.is_draining = true;
                    break;
                }
            };
            match read {
                Some(read) => self.enqueue(cx, read),
                None => self.source = Source::Ended,
            }
        }
        match self.queue.pop_front() {
            None => Ok(None),
            Some(Queued::Ready(rows)) => Ok(Some(InputRows::Plain(rows?))),
            Some(Queued::Computing(task, memory)) => match task.await {
                Ok(rows) => Ok(Some(self.hand_over(rows, memory))),
                Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                Err(_) => Err(Error::query_interrupted()),
            },
        }
    }

    fn enqueue(&mut self, cx: &DmlContext<'_>, read: Result<Vec<Row>>) {
        let (earlier_rows, admitted) = (
            self.read_rows,
            read.as_ref().ok().and_then(|rows| self.admit(cx, rows)),
        );
        self.read_rows += read.as_ref().map_or(0, Vec::len) as u64;
        let queued = match (read, admitted) {
            (Ok(rows), Some((work, memory))) => {
                let task = spawn_parallel(async move { work.compute(rows, earlier_rows) });
                Queued::Computing(AbortOnDropHandle::new(task), memory)
            }
            (read, _) => {
                // An error waits for the earlier rows, because one of them may fail first. Large rows are not charged.
                self.is_draining = !read
                    .as_ref()
                    .is_ok_and(|rows| rows.len() < MIN_CHUNK_ROWS && is_small(cx, rows));
                Queued::Ready(read)
            }
        };
        self.queue.push_back(queued);
    }
}

fn is_small(cx: &DmlContext<'_>, rows: &[Row]) -> bool {
    rows.iter().map(|row| row_bytes(row)).sum::<u64>() <= cx.env().statement.unreserved_bytes()
}
