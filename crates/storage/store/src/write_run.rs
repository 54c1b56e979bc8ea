//! Holds the writes of many rows in sorted runs, which need no allocation and no lock entry for each key.
//!
//! 1. A writer collects a batch's writes to each table and index, and sorts them into a [`WriteBlock`] (`block`).
//! 2. The engine takes the block itself as the lock on its keys ([`RunSupport`]).
//! 3. The transaction adds the block to its buffer (`buffer`), which chains ascending blocks into a [`WriteRun`] and
//!    merges the runs that overlap (`merge`).
//! 4. The engine writes the runs to files if the transaction is large, and otherwise commits them.

mod block;
mod buffer;
mod merge;

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;

use crate::{CommitRequest, KeyRange, Result, Timestamp};
pub use block::{BlockWrite, WriteBlock, WriteKind};
pub(crate) use buffer::{RunBuffer, RunSelection};
pub use merge::RunMerge;

/// The position of a write in a run: its block, and its index in that block.
type Position = (usize, usize);

/// Writes to one table or index in key order, with at most one for each key. A run is never empty.
#[derive(Clone)]
pub struct WriteRun {
    blocks: Arc<[Arc<WriteBlock>]>,
}

impl From<Arc<WriteBlock>> for WriteRun {
    fn from(block: Arc<WriteBlock>) -> Self {
        WriteRun {
            blocks: Arc::new([block]),
        }
    }
}

impl WriteRun {
    /// Returns the prefix that all keys of the table or index have.
    pub fn prefix(&self) -> &[u8] {
        self.blocks[0].prefix()
    }

    pub fn blocks(&self) -> &[Arc<WriteBlock>] {
        &self.blocks
    }

    fn first_key(&self) -> &[u8] {
        self.blocks[0].key(0)
    }

    fn last_key(&self) -> &[u8] {
        self.blocks[self.blocks.len() - 1].last_key()
    }

    fn memory_bytes(&self) -> usize {
        self.blocks.iter().map(|block| block.memory_bytes()).sum()
    }

    /// Returns the position of the first write at or after `key`.
    fn lower_bound(&self, key: &[u8]) -> Position {
        let block = self.blocks.partition_point(|block| block.last_key() < key);
        (
            block,
            self.blocks.get(block).map_or(0, |block| block.lower_bound(key)),
        )
    }

    /// Returns the positions of the first write in `range`, and of the first write after it.
    fn span(&self, range: &KeyRange) -> (Position, Position) {
        let start = self.lower_bound(&range.start);
        match range.end.is_empty() {
            true => (start, (self.blocks.len(), 0)),
            false => (start, self.lower_bound(&range.end).max(start)),
        }
    }

    fn find(&self, key: &[u8]) -> Option<(&WriteBlock, usize)> {
        if key < self.first_key() {
            return None;
        }
        let (block, at) = self.lower_bound(key);
        let block = self.blocks.get(block)?;
        (block.key(at) == key).then_some((block, at))
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.find(key).is_some()
    }

    /// Returns the first key of `range` in scan order.
    pub fn first_in(&self, range: &KeyRange, reverse: bool) -> Option<Bytes> {
        let (block, at) = self.first_of(self.span(range), reverse)?;
        Some(self.blocks[block].key_bytes(at))
    }

    /// Returns the first position of a span in scan order, unless the span is empty.
    fn first_of(&self, (start, end): (Position, Position), reverse: bool) -> Option<Position> {
        match end {
            _ if start == end => None,
            _ if !reverse => Some(start),
            (block, 0) => Some((block - 1, self.blocks[block - 1].len() - 1)),
            (block, at) => Some((block, at - 1)),
        }
    }

    /// Returns whether the bounds of the run and of `block` overlap.
    fn may_intersect(&self, block: &WriteBlock) -> bool {
        self.first_key() <= block.last_key() && block.key(0) <= self.last_key()
    }

    /// Returns whether the run and `block` have a key in common.
    pub fn intersects(&self, block: &WriteBlock) -> bool {
        self.may_intersect(block) && block.keys().any(|key| self.contains(key))
    }
}

/// Blocks whose keys are locked. They must be passed to `Transaction::write_blocks` or `release_blocks`.
#[must_use]
pub struct LockedBlocks(pub(crate) Vec<Arc<WriteBlock>>);

impl LockedBlocks {
    pub fn blocks(&self) -> &[Arc<WriteBlock>] {
        &self.0
    }
}

/// The interface of an engine that accepts sorted runs of a pessimistic transaction's writes. A locked run acts as
/// an exclusive lock on each of its keys.
#[boxed_async]
pub trait RunSupport: Send + Sync {
    /// Locks the keys of all blocks without waiting. Returns `false` and locks nothing if another transaction has
    /// locked one of them, or if a key is invalid.
    fn try_lock_blocks(&self, start_ts: Timestamp, blocks: &[Arc<WriteBlock>]) -> bool;

    /// Replaces the transaction's locked runs with `runs`, all of whose keys it must have locked.
    fn keep_locked_runs(&self, start_ts: Timestamp, runs: Vec<WriteRun>);

    /// Returns whether none of the locked `keys`, which must ascend within one table or index, has a value in the
    /// store or a staged write of another transaction.
    fn are_absent(&self, start_ts: Timestamp, keys: &[&[u8]]) -> Result<bool>;

    /// Works like `Store::commit` with the further writes of the locked `runs`. The runs of one table or index are
    /// adjacent and oldest first, and the request's mutations are newer than all of them.
    async fn commit_runs(&self, request: CommitRequest, runs: Vec<WriteRun>) -> Result<Timestamp>;
}

#[cfg(test)]
mod tests;
