//! Transactions larger than the buffer should become: their writes are put down in the store in pieces, where the engine can
//! take them, and committed there.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use ilmenite_base::memory::{self, Held, Tracker};
use parking_lot::Mutex;

use super::{Savepoint, Transaction, TxnMode, Undo, Write, write_bytes};
use crate::{Check, Error, Mutation, Result, Stage};

/// A buffer of so many bytes is put down, or of this part of the memory that the process may take: on its way to the store it is
/// there several times, and so are its keys.
const STAGE_BYTES: usize = 64 << 20;
const STAGE_SHARE: u64 = 64;

static STAGE_AT: LazyLock<usize> = LazyLock::new(|| match memory::limit() {
    Some(limit) => STAGE_BYTES.min((limit / STAGE_SHARE) as usize),
    None => STAGE_BYTES,
});
/// The buffer's memory is counted in steps; the first of them is not, being small.
pub(super) const ROOM_BYTES: usize = 1 << 20;

/// So many locks of a transaction's statements are remembered, for a later one that is put down to leave them alone.
const REMEMBERED_LOCKS: usize = 1 << 16;

/// Keys that are put down are counted together while so many of their first bytes are the same, as those of one table's rows are.
const GROUP_PREFIX_BYTES: usize = 11;

/// What a transaction has of it.
#[derive(Default)]
pub(super) struct Large {
    /// What the buffer holds of its client's memory.
    memory: Option<Held>,
    /// What no longer fits into memory.
    pub stage: Option<Box<dyn Stage>>,
    /// How often the buffer was put down there.
    pub times: usize,
    /// How many writes were put down, by the first bytes of their keys, with one whole key.
    groups: BTreeMap<Vec<u8>, (Bytes, u64)>,
    /// The statement that goes on has put down some of it; so often was written before it.
    before_statement: Option<usize>,
    /// It is that of one statement, and ends with it in any case.
    pub of_one_statement: bool,
    /// Its writes must not lie in the store before they are committed.
    in_memory: bool,
    /// It relies on locks of keys that it does not write.
    needs_locks: bool,
    /// The user has savepoints in it, which need what they would go back to.
    has_savepoints: bool,
    /// Part of a statement may have to be undone by itself.
    in_batch: bool,
    /// Keys that were locked, in that order and up to `REMEMBERED_LOCKS`; and how many of them before this statement.
    locked: Mutex<Vec<Bytes>>,
    locked_before: usize,
    /// Some of it had to stay in memory, whichever statement it is of.
    kept: bool,
    /// Only part of what was written is in it.
    broken: bool,
}

impl Transaction {
    /// Has the buffer counted as a client's memory. That is then its only bound, if the engine takes transactions in pieces.
    pub fn count_memory(&mut self, client: &Arc<Tracker>) {
        self.large.memory.get_or_insert_with(|| client.holder());
    }

    /// The transaction is that of one statement, or of one call: when that fails, all of it goes, nobody goes back to a savepoint,
    /// and whoever waits for its commit has waited since before it began.
    pub fn set_of_one_statement(&mut self) {
        self.large.of_one_statement = true;
    }

    /// Before each of several statements. `has_savepoints`: of the user.
    pub fn begin_statement(&mut self, has_savepoints: bool) {
        if !has_savepoints {
            // What one that was released has kept would be taken for this statement's.
            self.forget_savepoints();
        }
        (self.large.has_savepoints, self.large.in_batch) = (has_savepoints, false);
        self.large.locked_before = self.large.locked.get_mut().len();
    }

    /// While it is set nothing is put down or forgotten: the statement may go back to a savepoint of its own.
    pub fn set_in_batch(&mut self, in_batch: bool) {
        self.large.in_batch = in_batch;
    }

    /// `LocksLost`: it lacks some of what it has written or locked, and can but be rolled back.
    pub fn check_whole(&self) -> Result<()> {
        match self.large.broken {
            true => Err(Error::LocksLost(
                "part of the transaction's writes could not be put down".into(),
            )),
            false => Ok(()),
        }
    }

    pub(super) fn note_locked(&self, keys: &[Bytes]) {
        if !self.large.of_one_statement {
            let mut locked = self.large.locked.lock();
            let room = REMEMBERED_LOCKS - locked.len();
            locked.extend(keys.iter().take(room).cloned());
        }
    }

    /// From now on its writes stay in memory until the commit: they are of an index that is being built, whose entries are
    /// ingested below what is written meanwhile. What lay in the store before the build's snapshot would be below them.
    pub fn keep_in_memory(&mut self) {
        self.large.in_memory = true;
    }

    /// From now on its locks stay until it ends, whatever it writes: they are on keys that others must leave as they are.
    pub fn keep_locks(&mut self) {
        self.large.needs_locks = true;
    }

    /// Some of its writes may be in the store, and not in the buffer.
    pub fn has_pieces(&self) -> bool {
        self.large.stage.is_some()
    }

    /// What was put down: one key of each group that begins alike, and the number of the group's writes. For estimates only: it includes
    /// keys that were written again, were undone or had to stay in the buffer.
    pub fn writes_in_pieces(&self) -> impl Iterator<Item = (&Bytes, u64)> {
        self.large.groups.values().map(|(key, writes)| (key, *writes))
    }

    /// Has room for a buffer of that size, or an error.
    #[cold]
    pub(super) fn make_room(&mut self, size: usize) -> Result<()> {
        let in_pieces = || !self.large.in_memory && self.find_stage().is_some();
        // Counted, and taken in pieces by the engine, it has no other bound than memory.
        let limit = match &self.large.memory {
            Some(_) if size > self.limit_bytes && in_pieces() => usize::MAX,
            _ => self.limit_bytes,
        };
        if size > limit {
            return Err(Error::TooLarge {
                what: "transaction",
                size,
                limit,
            });
        }
        let room = size.next_multiple_of(ROOM_BYTES);
        if let Some(memory) = &mut self.large.memory
            && room > ROOM_BYTES
        {
            let more = (room as u64).saturating_sub(memory.bytes());
            memory.grow(more).map_err(Error::OutOfMemory)?;
        }
        self.room_bytes = room.min(limit);
        Ok(())
    }

    /// Between two pieces of a statement's work: puts a large buffer down in the store, if the engine can take it. From then on
    /// the only savepoint to go back to is the statement's, so there must be none of the user's.
    pub async fn stage_large(&mut self) -> Result<()> {
        if self.large.in_batch {
            return Ok(());
        }
        if self.large.of_one_statement {
            self.drop_undo();
        }
        if self.bytes < *STAGE_AT || self.large.in_memory || self.large.has_savepoints {
            return Ok(());
        }
        self.stage_all().await
    }

    /// What is still in memory and large is put down first: a commit holds up all others while it is written. That may take longer
    /// than a lease lasts, so who bounds the commit's timestamp does this before it takes the bound. Nothing is written afterwards.
    pub async fn before_commit(&mut self) -> Result<()> {
        let large_bytes = if self.has_pieces() { ROOM_BYTES } else { *STAGE_AT };
        if self.bytes >= large_bytes && !self.large.in_memory {
            self.stage_all().await?;
        }
        self.check_whole()
    }

    /// The statement that put down writes has ended.
    pub(super) fn end_statement(&mut self) {
        self.large.before_statement = None;
    }

    /// `rollback_to`, when the buffer was put down since: all that is in it is of the statement.
    pub(super) fn undo_staged(&mut self, savepoint: Savepoint) {
        self.undo.clear();
        self.writes.clear();
        self.bytes = 0;
        self.large.times = savepoint.times;
        let before = self.large.before_statement.take();
        // Earlier locks that were not remembered may go with the pieces.
        let loses_locks = self.large.locked_before == REMEMBERED_LOCKS;
        self.large.broken = self.large.kept || before.is_none() || loses_locks;
        if let (Some(stage), Some(before)) = (&mut self.large.stage, before) {
            stage.undo_to(before);
        }
    }

    fn find_stage(&self) -> Option<Box<dyn Stage>> {
        let stage = self.store.stage(self.start_ts, self.large.of_one_statement);
        stage.filter(|stage| stage.allows_locks() || !self.large.needs_locks)
    }

    async fn stage_all(&mut self) -> Result<()> {
        self.check_whole()?;
        if self.large.stage.is_none() {
            self.large.stage = self.find_stage();
        }
        let Some(stage) = &self.large.stage else {
            return Ok(());
        };
        if !stage.allows_locks() {
            self.mode = TxnMode::Optimistic;
        }
        self.locked_row = None;
        let of_statement = match self.large.before_statement {
            None if !self.large.of_one_statement => self.split_off_statement(),
            _ => std::mem::take(&mut self.writes),
        };
        // Nothing, once the statement has put down some of it.
        let earlier = std::mem::take(&mut self.writes);
        self.undo = Vec::new();
        self.notes_undo = false;
        self.bytes = 0;
        self.large.times += 1;
        // Until all of it is there.
        self.large.broken = true;
        self.put_down(earlier).await?;
        if let (Some(stage), None) = (&mut self.large.stage, self.large.before_statement) {
            stage.keep_locks(&self.large.locked.get_mut()[..self.large.locked_before]);
            self.large.before_statement = Some(stage.written());
        }
        self.put_down(of_statement).await?;
        self.large.broken = false;
        if let Some(memory) = &mut self.large.memory {
            memory.reset();
        }
        self.room_bytes = self.limit_bytes.min(ROOM_BYTES);
        Ok(())
    }

    /// Takes out of the buffer what the statement that goes on has written: what it noted for undoing.
    fn split_off_statement(&mut self) -> BTreeMap<Bytes, Write> {
        let mut of_statement: BTreeMap<Bytes, Write> = BTreeMap::new();
        for Undo { key, before } in std::mem::take(&mut self.undo).into_iter().rev() {
            let written_before = before.is_some();
            let write = match before {
                Some(before) => self.writes.insert(key.clone(), before),
                None => self.writes.remove(&key),
            };
            let Some(write) = write else {
                continue;
            };
            let check = match written_before {
                // The transaction's by its earlier write.
                true => Check::None,
                false => write.check,
            };
            of_statement.entry(key).or_insert(write).check = check;
        }
        of_statement
    }

    async fn put_down(&mut self, writes: BTreeMap<Bytes, Write>) -> Result<()> {
        let Some(stage) = &mut self.large.stage else {
            return Ok(());
        };
        let mut kept = Vec::new();
        let (mut piece, mut bytes) = (Vec::new(), 0);
        for (key, write) in writes {
            bytes += write_bytes(&key, write.value.as_ref());
            if let Some(snapshot) = &mut self.snapshot {
                snapshot.give_way(&key);
            }
            let prefix = &key[..key.len().min(GROUP_PREFIX_BYTES)];
            match self.large.groups.get_mut(prefix) {
                Some((_, writes)) => *writes += 1,
                // A copy: the key may be part of a large buffer.
                None => drop(
                    self.large
                        .groups
                        .insert(prefix.to_vec(), (Bytes::copy_from_slice(&key), 1)),
                ),
            }
            piece.push(write.into_mutation(key));
            if bytes >= *STAGE_AT {
                kept.extend(stage.write(std::mem::take(&mut piece)).await?);
                bytes = 0;
            }
        }
        if !piece.is_empty() {
            kept.extend(stage.write(piece).await?);
        }
        self.large.kept |= !kept.is_empty();
        for Mutation { key, value, check } in kept {
            self.bytes += write_bytes(&key, value.as_ref());
            let epoch = 0;
            self.writes.insert(key, Write { value, check, epoch });
        }
        Ok(())
    }
}
