//! A model of TiKV's Lock records, shared by the stores that imitate TiKV in tests.
//!
//! TiKV commits a key that a transaction locked but did not write as a Lock record. The record stores a *last
//! change* pointer, computed when the lock was acquired: either "the key has no value", or the timestamp of
//! the newest Put and the number of records in between. Each new Lock record inherits the pointer of the
//! record below it.
//!
//! Point reads and forward scans trust the pointer. A version that is ingested below a Lock record later is
//! therefore skipped: always if the key had no value, and otherwise once the Put is `SEEK_BOUND` records
//! away.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::{KeyRange, Timestamp};

/// The number of Lock records above the newest Put at which a TiKV read jumps directly to that Put instead of
/// stepping through the records.
const SEEK_BOUND: u64 = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastChange {
    NoValue,
    Put { commit_ts: Timestamp, distance: u64 },
}

/// The newest Put or Delete of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NewestChange {
    /// The commit timestamp, or zero if the key was never written.
    pub commit_ts: Timestamp,
    pub has_value: bool,
}

/// The state for imitating TiKV's Lock records. Each held lock and each committed Lock record has a last
/// change pointer, which identifies the key's newest Put at the time of locking, or shows that the key had no
/// value.
#[derive(Debug, Clone, Default)]
pub struct LockRecords {
    /// For each locked key, the holder's start timestamp and a pointer to the key's last change before it was
    /// locked.
    held: BTreeMap<Bytes, (Timestamp, LastChange)>,
    /// The keys that each transaction has prewritten without a value.
    prewritten: BTreeMap<Timestamp, BTreeSet<Bytes>>,
    /// Each key's Lock records by commit timestamp, oldest first.
    committed: BTreeMap<Bytes, Vec<(Timestamp, LastChange)>>,
}

impl LockRecords {
    /// Records a new lock, together with a pointer to the key's last change. A transaction that already holds
    /// the key keeps its existing pointer.
    pub fn lock(&mut self, key: &Bytes, start_ts: Timestamp, newest: NewestChange) {
        if self.held.get(key).is_some_and(|(holder, _)| *holder == start_ts) {
            return;
        }
        let below = self.committed.get(key).and_then(|records| records.last());
        let pointer = match below.filter(|(commit_ts, _)| *commit_ts > newest.commit_ts) {
            Some((_, LastChange::Put { commit_ts, distance })) => LastChange::Put {
                commit_ts: *commit_ts,
                distance: distance + 1,
            },
            None if newest.has_value => LastChange::Put {
                commit_ts: newest.commit_ts,
                distance: 1,
            },
            _ => LastChange::NoValue,
        };
        self.held.insert(key.clone(), (start_ts, pointer));
    }

    /// Forgets a lock that leaves no Lock record, because it was released or its key was written.
    pub fn release(&mut self, key: &[u8], start_ts: Timestamp) {
        if self.held.get(key).is_some_and(|(holder, _)| *holder == start_ts) {
            self.held.remove(key);
        }
    }

    /// Records that a locked key was prewritten without a value.
    pub fn prewrite(&mut self, key: &Bytes, start_ts: Timestamp) {
        self.prewritten.entry(start_ts).or_default().insert(key.clone());
    }

    /// Works like `commit`, but only the keys that were passed to `prewrite` get Lock records.
    pub fn commit_prewritten(&mut self, start_ts: Timestamp, commit_ts: Timestamp) {
        let prewritten = self.prewritten.remove(&start_ts).unwrap_or_default();
        self.held
            .retain(|key, (holder, _)| *holder != start_ts || prewritten.contains(key));
        self.commit(start_ts, commit_ts);
    }

    /// Turns the locks that the transaction still holds into Lock records.
    pub fn commit(&mut self, start_ts: Timestamp, commit_ts: Timestamp) {
        let own = self.held.extract_if(.., |_, (holder, _)| *holder == start_ts);
        for (key, (_, pointer)) in own {
            self.committed.entry(key).or_default().push((commit_ts, pointer));
        }
    }

    /// Returns the timestamp at which a read at `ts` effectively reads the key. Zero means that the read
    /// finds no value. `changed_at` returns the commit timestamp of the newest Put or Delete visible at `ts`,
    /// and is only called when needed.
    pub fn read_ts(&self, key: &[u8], ts: Timestamp, changed_at: impl FnOnce() -> Timestamp) -> Timestamp {
        let mut records = self.committed.get(key).into_iter().flatten();
        let (record_ts, target) = match records.rfind(|(commit_ts, _)| *commit_ts <= ts) {
            Some((record_ts, LastChange::NoValue)) => (record_ts, Timestamp::ZERO),
            Some((record_ts, LastChange::Put { commit_ts, distance })) if *distance >= SEEK_BOUND => {
                (record_ts, *commit_ts)
            }
            _ => return ts,
        };
        let changed_at = changed_at();
        match target < changed_at && changed_at < *record_ts {
            true => target,
            false => ts,
        }
    }

    /// Removes the Lock records of a deleted key range.
    pub fn delete_range(&mut self, range: &KeyRange) {
        self.committed.retain(|key, _| !range.contains(key));
    }
}
