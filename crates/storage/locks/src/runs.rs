//! Locks on the keys of sorted runs of writes. The table shares each run with its transaction's write buffer, so a
//! large batch is locked without an entry for each key.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_store::{KeyRange, LockKind, Timestamp, WriteBlock, WriteRun};

use crate::state::{Owner, State};
use crate::table::LockTable;

/// The locked runs of each transaction, in the order of their prefixes.
#[derive(Default)]
pub(crate) struct RunLocks(BTreeMap<Timestamp, Vec<WriteRun>>);

impl RunLocks {
    /// Returns the runs in the table or index of `key`, each with its transaction.
    pub(crate) fn around<'r>(&'r self, key: &'r [u8]) -> impl Iterator<Item = (Timestamp, &'r WriteRun)> {
        self.0.iter().flat_map(move |(txn, runs)| {
            let before = &runs[..runs.partition_point(|run| run.prefix() <= key)];
            let same = before
                .iter()
                .rev()
                .take_while(move |run| key.starts_with(run.prefix()));
            same.map(|run| (*txn, run))
        })
    }

    /// Returns the transaction that has `key` in a run.
    #[inline]
    pub(crate) fn holder(&self, key: &[u8]) -> Option<Timestamp> {
        if self.0.is_empty() {
            return None;
        }
        self.around(key)
            .find(|(_, run)| run.contains(key))
            .map(|(txn, _)| txn)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }
}

impl State {
    /// Returns whether another transaction has locked a key of the block.
    fn is_block_busy(&self, txn: Timestamp, block: &WriteBlock) -> bool {
        let bounds = KeyRange::new(block.key_bytes(0), KeyRange::point(block.last_key()).end);
        let has_key_in = |range: &KeyRange| {
            let first = block.lower_bound(&range.start);
            first < block.len() && range.contains(block.key(first))
        };
        let overlaps = self.ranges.overlaps(txn, &bounds, LockKind::Exclusive);
        let is_foreign = |owner: &Owner| *owner != Owner::of(txn);
        let is_busy = |key: &[u8]| {
            self.keys
                .get(key)
                .is_some_and(|lock| lock.holders.iter().any(is_foreign))
        };
        overlaps.iter().any(|overlap| has_key_in(&overlap.range))
            || self
                .runs
                .around(block.prefix())
                .any(|(other, run)| other != txn && run.intersects(block))
            || (self.owners.keys().any(is_foreign) && block.keys().any(is_busy))
    }

    /// Replaces the transaction's runs, and wakes the waiters for the keys that this releases. Returns the former runs,
    /// so that the caller can free them outside the mutex.
    pub(crate) fn replace_runs(&mut self, txn: Timestamp, runs: Vec<WriteRun>) -> Vec<WriteRun> {
        let former = match runs.is_empty() {
            true => self.runs.0.remove(&txn),
            false => self.runs.0.insert(txn, runs),
        };
        let former = former.unwrap_or_default();
        let was_locked = |key: &&Bytes| former.iter().any(|run| run.contains(key));
        for key in Vec::from_iter(self.queues.keys().filter(was_locked).cloned()) {
            self.wake(&key);
        }
        former
    }
}

impl LockTable {
    /// Locks the keys of all blocks exclusively, or returns `false` if another transaction has locked one of them.
    pub fn try_lock_blocks(&self, txn: Timestamp, blocks: &[Arc<WriteBlock>]) -> bool {
        let mut state = self.state.lock();
        if blocks.iter().any(|block| state.is_block_busy(txn, block)) {
            return false;
        }
        for block in blocks {
            let runs = state.runs.0.entry(txn).or_default();
            let after = runs.partition_point(|run| run.prefix() <= block.prefix());
            runs.insert(after, block.clone().into());
        }
        true
    }

    /// See `RunSupport::keep_locked_runs`.
    pub fn keep_runs(&self, txn: Timestamp, runs: Vec<WriteRun>) {
        debug_assert!(runs.is_sorted_by_key(WriteRun::prefix));
        let former = self.state.lock().replace_runs(txn, runs);
        drop(former);
    }
}
