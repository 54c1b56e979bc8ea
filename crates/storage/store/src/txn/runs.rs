//! Locks and buffers the writes of a batch as sorted blocks, if the engine has `RunSupport`.
//!
//! The buffer's map is always newer than its runs, and the runs are newer than the staged writes.

use std::sync::Arc;

use super::{Transaction, TxnMode};
use crate::write_run::{LockedBlocks, WriteRun};
use crate::{Check, Result, RunSupport, WriteBlock};

impl Transaction {
    pub(super) fn run_support(&self) -> Result<&dyn RunSupport> {
        let missing =
            || crate::Error::Bug("a transaction has runs on an engine that does not support them".into());
        self.store.run_support().ok_or_else(missing)
    }

    /// Returns whether `try_lock_blocks` can succeed.
    pub fn accepts_blocks(&self) -> bool {
        self.mode == TxnMode::Pessimistic && self.private.is_empty() && self.store.run_support().is_some()
    }

    /// Locks the keys of blocks for different tables or indexes, without waiting. Returns `None` if the caller must
    /// lock and write them one by one.
    pub fn try_lock_blocks(&mut self, blocks: Vec<Arc<WriteBlock>>) -> Option<LockedBlocks> {
        let support = self.store.run_support().filter(|_| self.accepts_blocks())?;
        let has_room = blocks.iter().all(|block| self.runs.has_room_for(block));
        (has_room && support.try_lock_blocks(self.start_ts, &blocks)).then_some(LockedBlocks(blocks))
    }

    /// Returns whether none of the keys that a locked block inserts has a value for this transaction.
    pub fn are_inserts_new(&mut self, block: &WriteBlock) -> Result<bool> {
        self.runs.prepare_lookups(block.prefix());
        let may_be_written = self.runs.may_intersect(block) || self.has_single_writes_among(block);
        let mut unwritten = Vec::with_capacity(block.len());
        for key in block.inserted_keys() {
            match may_be_written.then(|| self.buffered(key)).flatten() {
                Some(Some(_)) => return Ok(false),
                Some(None) => {}
                None => unwritten.push(key),
            }
        }
        self.run_support()?.are_absent(self.start_ts, &unwritten)
    }

    pub(super) fn has_single_writes_among(&self, block: &WriteBlock) -> bool {
        let bounds = (
            std::ops::Bound::Included(block.key(0)),
            std::ops::Bound::Included(block.last_key()),
        );
        self.writes.range::<[u8], _>(bounds).next().is_some()
    }

    /// Releases the locks of blocks that are not written.
    pub fn release_blocks(&mut self, _: LockedBlocks) {
        self.update_run_locks();
    }

    /// Adds the writes of the blocks to the buffer. After an error, the caller must roll back to a savepoint.
    pub fn write_blocks(&mut self, LockedBlocks(blocks): LockedBlocks) -> Result<()> {
        let written = blocks.into_iter().try_for_each(|block| self.write_block(block));
        self.update_run_locks();
        written
    }

    fn write_block(&mut self, block: Arc<WriteBlock>) -> Result<()> {
        self.make_room(block.memory_bytes())?;
        self.version += 1;
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.note_block(&block);
        }
        if self.has_single_writes_among(&block) {
            for at in 0..block.len() {
                if self.writes.contains_key(block.key(at)) {
                    self.write(block.key_bytes(at), block.value_bytes(at), Check::None)?;
                }
            }
        }
        let oldest_savepoint = self.oldest_savepoint.unwrap_or(u64::MAX);
        self.runs.add(block, self.epoch, oldest_savepoint);
        Ok(())
    }

    /// Removes the runs that were written from `epoch` on, and releases their locks.
    pub(super) fn roll_back_runs(&mut self, epoch: u64) {
        let undone = self.runs.roll_back(epoch);
        if let Some(old_values) = &mut self.old_values {
            old_values.roll_back(epoch);
        }
        if let Some(snapshot) = &mut self.snapshot {
            let blocks = undone.iter().flat_map(WriteRun::blocks);
            blocks.for_each(|block| snapshot.note_block(block));
        }
        if !undone.is_empty() {
            self.update_run_locks();
        }
    }

    /// Makes the buffer's runs the only ones that the engine has locked.
    pub(super) fn update_run_locks(&self) {
        if let Some(support) = self.store.run_support() {
            support.keep_locked_runs(self.start_ts, self.runs.runs().cloned().collect());
        }
    }
}
