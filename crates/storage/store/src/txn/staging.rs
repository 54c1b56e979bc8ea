//! Support for large transactions. If the engine supports it, the write buffer is moved to the store in
//! pieces as staged writes, which the commit later makes visible. For other engines, see `spilling`.
//!
//! A piece of runs is written in the background, while the statement computes its next rows. The runs stay in the
//! buffer and locked until then. At most one piece is in progress, so pieces are ordered like their writes.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_base::memory::{self, MemoryReservation, MemoryTracker};
use parking_lot::Mutex;

use super::locker::REMEMBERED_LOCKS;
use super::{Savepoint, Transaction, Undo, write_bytes};
use crate::read_log::TABLE_PREFIX_BYTES;
use crate::spill::Write;
use crate::write_run::RunSelection;
use crate::{Check, Error, KeyRange, Mutation, Result, StagedWrites};

/// The buffer size at which writes are spilled to the store. It is capped at 1/`STAGE_MEMORY_DIVISOR` of the
/// process's memory limit, because spilling temporarily holds several copies of the writes and their keys.
const STAGE_BYTES: usize = 64 << 20;
const STAGE_MEMORY_DIVISOR: u64 = 64;

pub(super) static STAGE_AT: LazyLock<usize> = LazyLock::new(|| match memory::limit() {
    Some(limit) => STAGE_BYTES.min((limit / STAGE_MEMORY_DIVISOR) as usize),
    None => STAGE_BYTES,
});
/// The size at which runs are staged, and its share of the memory limit. Runs are staged without copies. Each piece of
/// runs that overlap adds a sorted run to their table or index, so such pieces should be few.
const STAGE_RUN_BYTES: usize = 24 * COMMIT_RUN_BYTES;
const STAGE_RUN_MEMORY_DIVISOR: u64 = 16;
/// The size at which an ascending run is staged.
const ASCENDING_BYTES: usize = 3 * COMMIT_RUN_BYTES;
/// The size from which a commit stages its runs. Files take several syncs, but then a fraction of the time for each key.
/// Debug builds stage early, so that many tests reach that code.
const COMMIT_RUN_BYTES: usize = if cfg!(debug_assertions) {
    256 << 10
} else {
    4 << 20
};

static STAGE_RUNS_AT: LazyLock<usize> = LazyLock::new(|| match memory::limit() {
    Some(limit) => STAGE_RUN_BYTES.min((memory::sizing_bytes(limit) / STAGE_RUN_MEMORY_DIVISOR) as usize),
    None => STAGE_RUN_BYTES,
});
/// The step size in which the buffer's memory is charged to its session. A buffer within the first step is
/// small enough to go untracked.
pub(super) const ROOM_BYTES: usize = 1 << 20;

/// A transaction's state for memory accounting and for spilling writes to the store.
#[derive(Default)]
pub(super) struct StagingState {
    /// The buffer's reservation in the session's memory tracker.
    memory: Option<MemoryReservation>,
    /// The staging area in the store for spilled writes.
    pub stage: Option<Box<dyn StagedWrites>>,
    /// The end of the piece that has the buffer's frozen runs. The mutex only makes the transaction `Sync`.
    piece: Option<Mutex<BoxFuture<'static, Result<()>>>>,
    /// The number of times that the buffer has been spilled.
    pub times: usize,
    /// For each key prefix, one sample key and the number of staged writes.
    groups: BTreeMap<Vec<u8>, (Bytes, u64)>,
    /// The number of `StagedWrites::write` calls that preceded the current statement, and the earlier writes that the
    /// engine has left in the buffer. It is set only once the current statement has spilled.
    before_statement: Option<(usize, BTreeMap<Bytes, Write>)>,
    /// Whether the transaction consists of one statement and always ends with it.
    pub of_one_statement: bool,
    /// Whether spilling is forbidden, because the writes must not reach the store before the commit.
    pub in_memory: bool,
    /// See `Transaction::stage_with_rows`.
    staged_prefix: Option<&'static [u8]>,
    /// Whether the user has set savepoints. They prevent spilling, because their undo records must stay in
    /// memory.
    has_savepoints: bool,
    /// Whether the current statement is processing a batch of rows that it may need to roll back separately,
    /// or is nested in another statement. Both prevent staging.
    pub in_batch: bool,
    /// The number of keys in `LockerState::remembered` that were locked before the current statement.
    locked_before: usize,
    /// Whether some writes or locks were lost, so that the transaction can only be rolled back.
    broken: bool,
}

impl StagingState {
    /// Counts writes that leave the buffer, and that belong to the same table or index as `key`.
    pub(super) fn count_writes(&mut self, key: &[u8], count: u64) {
        let prefix = &key[..key.len().min(TABLE_PREFIX_BYTES)];
        match self.groups.get_mut(prefix) {
            Some((_, writes)) => *writes += count,
            // Copy the key, because it may be a slice that keeps a large buffer alive.
            None => drop(
                self.groups
                    .insert(prefix.to_vec(), (Bytes::copy_from_slice(key), count)),
            ),
        }
    }

    pub(super) fn forget_write_counts(&mut self) {
        self.groups.clear();
    }
}

impl Transaction {
    /// Charges the write buffer to a session's memory tracker. If the transaction can stage or spill, the
    /// tracker then replaces the transaction size limit.
    pub fn count_memory(&mut self, client: &Arc<MemoryTracker>) {
        self.large
            .memory
            .get_or_insert_with(|| client.empty_reservation());
    }

    /// Marks the transaction as consisting of one statement or call. Any failure rolls back the whole
    /// transaction, so no savepoint is needed. The client is also known to be waiting for the commit from
    /// before the transaction began.
    pub fn set_of_one_statement(&mut self) {
        self.large.of_one_statement = true;
        self.locker.state.lock().is_autocommit = true;
    }

    pub fn is_of_one_statement(&self) -> bool {
        self.large.of_one_statement
    }

    /// Prepares for the next statement of a multi-statement transaction. `has_savepoints` is whether the user
    /// has set any savepoints.
    pub fn begin_statement(&mut self, has_savepoints: bool) {
        if !has_savepoints {
            // Discard the undo records of released savepoints, which would otherwise be attributed to this
            // statement.
            self.forget_savepoints();
        }
        (self.large.has_savepoints, self.large.in_batch) = (has_savepoints, false);
        self.large.locked_before = self.locker.state.lock().remembered.len();
        self.begin_attempt();
    }

    /// While `in_batch` is set, writes are not spilled and undo records are kept, because the statement may
    /// roll back to an internal savepoint.
    pub fn set_in_batch(&mut self, in_batch: bool) {
        self.large.in_batch = in_batch;
    }

    /// Fails with `LocksLost` if the transaction has lost some of its writes or locks and can only be rolled
    /// back.
    pub fn check_whole(&self) -> Result<()> {
        match self.large.broken {
            true => Err(Error::LocksLost(
                "some writes of this large transaction could not be spilled to the store or undone; roll \
                 back and retry"
                    .into(),
            )),
            false => Ok(()),
        }
    }

    /// Allows the keys with `prefix` to be staged, although they belong to no table. Other transactions do not wait for
    /// such a key, so every writer of it must hold the lock on one particular row.
    pub fn stage_with_rows(&mut self, prefix: &'static [u8]) {
        self.large.staged_prefix = Some(prefix);
    }

    /// Returns whether some writes may be staged in the store and therefore missing from the buffer.
    pub fn has_pieces(&self) -> bool {
        self.large.stage.is_some()
    }

    /// Returns whether some writes may be staged in the table or index to which `range` belongs.
    pub(super) fn has_staged_in(&self, range: &KeyRange) -> bool {
        let prefix = &range.start[..range.start.len().min(TABLE_PREFIX_BYTES)];
        self.has_pieces() && self.large.groups.contains_key(prefix)
    }

    /// Returns a sample key and the number of staged or spilled writes for each key prefix. The counts are
    /// estimates, because they include keys that were rewritten, undone or left in the buffer.
    pub fn writes_in_pieces(&self) -> impl Iterator<Item = (&Bytes, u64)> {
        self.large.groups.values().map(|(key, writes)| (key, *writes))
    }

    /// Reserves memory for a buffer of `size` bytes. Fails if that exceeds the transaction size limit or the
    /// available memory.
    #[cold]
    pub(super) fn reserve_buffer(&mut self, size: usize) -> Result<()> {
        let can_stage = || !self.large.in_memory && self.store.stage(self.start_ts).is_some();
        // If the buffer's memory is tracked and the buffer can be emptied, only available memory limits the
        // size.
        let limit = match &self.large.memory {
            Some(_) if size > self.limit_bytes && (self.spill.is_enabled() || can_stage()) => usize::MAX,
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

    /// Stages or spills the buffer if it is large. Call this between batches of a statement's work. Only the
    /// statement's own savepoint survives staging, so nothing is staged while the user has savepoints.
    pub async fn stage_large(&mut self) -> Result<()> {
        if self.large.of_one_statement && !self.large.in_batch {
            self.drop_undo();
        }
        if self.spill.is_enabled() {
            return self.spill_large().await;
        }
        if self.large.in_batch || self.large.in_memory || self.large.has_savepoints {
            return Ok(());
        }
        if self.bytes >= *STAGE_AT {
            return self.stage(RunSelection::ALL, true).await;
        } else if self.runs.is_empty() {
            return Ok(());
        }
        if let Some(result) = self
            .large
            .piece
            .as_mut()
            .and_then(|piece| piece.get_mut().now_or_never())
        {
            self.end_piece(result)?;
        }
        let (bytes, ascending) = (
            self.runs.unfrozen_bytes(),
            ASCENDING_BYTES.min(*STAGE_RUNS_AT / 2),
        );
        let is_short_of_memory = || {
            self.large
                .memory
                .as_ref()
                .is_some_and(MemoryReservation::should_spill)
        };
        let ascending = RunSelection::Ascending(ascending);
        if bytes >= *STAGE_RUNS_AT || (bytes >= ROOM_BYTES && is_short_of_memory()) {
            self.stage(RunSelection::ALL, false).await?;
        } else if self.runs.has(ascending) {
            self.stage(ascending, false).await?;
        }
        Ok(())
    }

    /// Spills a large remaining buffer before the commit, because a commit blocks all other commits while it
    /// is written. No writes may follow.
    ///
    /// Spilling may take longer than a lease, so a caller that limits the commit timestamp must call this
    /// before computing the limit.
    pub async fn before_commit(&mut self) -> Result<()> {
        let large_bytes = if self.has_pieces() { ROOM_BYTES } else { *STAGE_AT };
        let has_large_map = self.bytes >= large_bytes;
        let has_large_runs = self.runs.unfrozen_bytes() >= COMMIT_RUN_BYTES.min(large_bytes);
        if (has_large_map || has_large_runs) && !self.large.in_memory {
            self.stage(RunSelection::ALL, has_large_map).await?;
        }
        self.await_piece().await?;
        self.check_whole()
    }

    /// Resets the per-statement spill state at the end of a statement.
    pub(super) fn end_statement(&mut self) {
        self.large.before_statement = None;
    }

    /// Rolls back to a savepoint that was taken before the last spill. The whole buffer then belongs to the
    /// current statement and is discarded.
    pub(super) fn undo_staged(&mut self, savepoint: Savepoint) {
        self.locker.forget_values();
        self.undo.clear();
        self.writes.clear();
        self.bytes = 0;
        self.large.piece = None;
        self.roll_back_runs(0);
        self.large.times = savepoint.times;
        let before = self.large.before_statement.take();
        self.large.broken = before.is_none();
        if let (Some(stage), Some((pieces, kept))) = (&mut self.large.stage, before) {
            stage.undo_to(pieces);
            self.keep_writes(kept);
        }
    }

    /// Resets the state of the buffer after its writes have left it. The undo log starts again at the next
    /// savepoint, because a rollback to an earlier one discards the whole buffer.
    pub(super) fn begin_new_buffer(&mut self) {
        self.undo = Vec::new();
        self.notes_undo = false;
        self.bytes = 0;
        self.large.times += 1;
    }

    pub(super) fn release_buffer_memory(&mut self) {
        let room = self.buffered_bytes().next_multiple_of(ROOM_BYTES);
        if let Some(memory) = &mut self.large.memory {
            memory.shrink_to(if room > ROOM_BYTES { room as u64 } else { 0 });
        }
        self.room_bytes = self.room_bytes.min(room.max(ROOM_BYTES));
    }

    /// Stages the writes of earlier statements, and then the selected runs. `with_map` adds the statement's single
    /// writes, and requires all runs.
    fn stage(&mut self, runs: RunSelection, with_map: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.check_whole()?;
            if self.large.stage.is_none() {
                self.large.stage = self.store.stage(self.start_ts);
            }
            if self.large.stage.is_none() {
                return Ok(());
            }
            self.await_piece().await?;
            // Staged writes are read from the store, so cached values of their keys become stale.
            {
                let mut locks = self.locker.state.lock();
                locks.held.clear();
                locks.has_staged_writes = true;
            }
            self.clear_prefetched();
            let (of_statement, since) = match &self.large.before_statement {
                None if !self.large.of_one_statement => (
                    self.split_off_statement(),
                    self.oldest_savepoint.unwrap_or(u64::MAX),
                ),
                _ => (std::mem::take(&mut self.writes), 0),
            };
            // The writes left in the buffer belong to earlier statements. There are none if the current statement
            // has already spilled.
            let earlier = std::mem::take(&mut self.writes);
            self.begin_new_buffer();
            // Mark the transaction as broken until the spill completes, in case it fails or is cancelled.
            self.large.broken = true;
            self.begin_piece(RunSelection::Before(since)).await?;
            self.persist_writes(earlier).await?;
            if let (Some(stage), None) = (&mut self.large.stage, &self.large.before_statement) {
                let locks = self.locker.state.lock();
                let locked = locks.remembered.iter().take(self.large.locked_before);
                let locked: Vec<Bytes> = locked.map(|(key, _)| Bytes::copy_from_slice(key)).collect();
                stage.keep_locks((locked.len() < REMEMBERED_LOCKS).then_some(locked));
                self.large.before_statement = Some((stage.written(), self.writes.clone()));
            }
            self.begin_piece(runs).await?;
            match with_map {
                true => self.persist_writes(of_statement).await?,
                false => self.keep_writes(of_statement),
            }
            self.large.broken = false;
            self.release_buffer_memory();
            Ok(())
        })
    }

    /// Begins to stage the selected runs, if there are any. No piece may be in progress.
    async fn begin_piece(&mut self, selection: RunSelection) -> Result<()> {
        let runs = self.runs.freeze(selection);
        for block in runs.iter().flat_map(|run| run.blocks()) {
            self.large.count_writes(block.key(0), block.len() as u64);
        }
        if let Some(stage) = self.large.stage.as_mut().filter(|_| !runs.is_empty()) {
            self.large.piece = Some(Mutex::new(stage.begin_runs(runs).await?));
        }
        Ok(())
    }

    async fn await_piece(&mut self) -> Result<()> {
        let Some(piece) = &mut self.large.piece else {
            return Ok(());
        };
        let result = piece.get_mut().await;
        self.end_piece(result)
    }

    /// Removes the runs of a piece that has ended from the buffer. Their staged versions now act as their locks.
    fn end_piece(&mut self, result: Result<()>) -> Result<()> {
        self.large.piece = None;
        result.inspect_err(|_| self.large.broken = true)?;
        let staged = self.runs.remove_frozen();
        self.update_run_locks();
        self.locker.forget_values();
        self.clear_prefetched();
        if let Some(snapshot) = &mut self.snapshot {
            staged.iter().for_each(|run| snapshot.give_way_to_run(run));
        }
        if let Some(stage) = &self.large.stage {
            stage.release_staged_keys(&staged);
        }
        self.release_buffer_memory();
        Ok(())
    }

    /// Returns writes that are not staged to the map.
    fn keep_writes(&mut self, writes: impl IntoIterator<Item = (Bytes, Write)>) {
        for (key, write) in writes {
            self.bytes += write_bytes(&key, write.value.as_ref());
            self.writes.insert(key, write);
        }
    }

    /// Removes the current statement's writes from the buffer, using the undo log, and returns them.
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
                // An earlier write of this transaction already carries the conflict check for this key.
                true => Check::None,
                false => write.check,
            };
            of_statement.entry(key).or_insert(write).check = check;
        }
        of_statement
    }

    /// Stages single writes, after the piece that is in progress.
    async fn persist_writes(&mut self, writes: BTreeMap<Bytes, Write>) -> Result<()> {
        self.await_piece().await?;
        writes.keys().for_each(|key| self.large.count_writes(key, 1));
        let Some(stage) = &mut self.large.stage else {
            return Ok(());
        };
        if let Some(prefix) = self.large.staged_prefix {
            stage.include(prefix);
        }
        let mut kept = Vec::new();
        let (mut piece, mut bytes) = (Vec::new(), 0);
        for (key, write) in writes {
            bytes += write_bytes(&key, write.value.as_ref());
            if let Some(snapshot) = &mut self.snapshot {
                snapshot.give_way(&key);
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
        let epoch = 0;
        self.keep_writes(
            kept.into_iter()
                .map(|Mutation { key, value, check }| (key, Write { value, check, epoch })),
        );
        Ok(())
    }
}
