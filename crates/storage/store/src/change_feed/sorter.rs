//! Sorts changes by commit timestamp and key in bounded memory.
//!
//! Changes are collected in memory, and spilled to a set of runs when memory is full. Once the oldest spilled
//! change is resolved, that set is only read, and later spills start a new one. Each set's files are
//! therefore deleted eventually, even if the feed spills continuously.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use crate::spill::{MergedRuns, RunSet, Write};
use crate::{Check, KeyChange, KeyRange, Result, SpillDir, Timestamp};

/// The size of the changes in memory from which they are spilled.
const MEMORY_BYTES: usize = 16 << 20;
/// The approximate memory overhead of a change, in addition to its key and values.
const OVERHEAD_BYTES: usize = 128;
const TS_BYTES: usize = size_of::<u64>();
const HAS_OLD: u8 = 1;
const HAS_NEW: u8 = 2;

/// A changed key whose values may still have to be read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SortedChange {
    Key(Bytes),
    Complete(KeyChange),
}

/// A set of runs that is being read, with its next entry.
struct SpillCursor {
    head: (Bytes, Write),
    rest: MergedRuns,
}

/// The changes that a `ChangeSource` has found, and that the feed has not reported yet.
pub struct ChangeSorter {
    dir: Arc<SpillDir>,
    pub(super) memory_limit_bytes: usize,
    /// The resolved timestamp. Changes up to it can be taken, and are ignored if they are added again.
    resolved: Timestamp,
    /// The encoded values, if they are known, by big-endian commit timestamp and key.
    memory: BTreeMap<Bytes, Option<Bytes>>,
    memory_bytes: usize,
    /// The spilled changes that are all unresolved, and the least of their commit timestamps.
    unresolved: RunSet,
    least_unresolved: Timestamp,
    cursors: Vec<SpillCursor>,
}

fn commit_ts_of(mut sort_key: &[u8]) -> Timestamp {
    Timestamp(sort_key.get_u64())
}

fn entry_bytes(sort_key: &Bytes, values: Option<&Bytes>) -> usize {
    sort_key.len() + values.map_or(0, Bytes::len) + OVERHEAD_BYTES
}

fn decode(sort_key: &Bytes, values: Option<Bytes>) -> SortedChange {
    let key = sort_key.slice(TS_BYTES..);
    let Some(mut values) = values else {
        return SortedChange::Key(key);
    };
    let (flags, old_len) = (values.get_u8(), values.get_u32());
    let old = values.split_to(old_len as usize);
    SortedChange::Complete(KeyChange {
        key,
        old: (flags & HAS_OLD != 0).then_some(old),
        new: (flags & HAS_NEW != 0).then_some(values),
    })
}

impl ChangeSorter {
    pub(super) fn new(dir: Arc<SpillDir>, after: Timestamp) -> Self {
        ChangeSorter {
            dir,
            memory_limit_bytes: MEMORY_BYTES,
            resolved: after,
            memory: BTreeMap::new(),
            memory_bytes: 0,
            unresolved: RunSet::default(),
            least_unresolved: Timestamp::MAX,
            cursors: Vec::new(),
        }
    }

    /// Returns the highest resolved timestamp that the source has reported, or the feed's start.
    pub fn resolved(&self) -> Timestamp {
        self.resolved
    }

    /// Adds a key that a commit wrote. Its values are read later, through `ChangeSource::read`.
    pub fn add_key(&mut self, commit_ts: Timestamp, key: &[u8]) {
        self.insert(commit_ts, key, None);
    }

    /// Adds a change with its old and new value.
    pub fn add(&mut self, commit_ts: Timestamp, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) {
        let flags = old.map_or(0, |_| HAS_OLD) | new.map_or(0, |_| HAS_NEW);
        let (old, new) = (old.unwrap_or_default(), new.unwrap_or_default());
        let parts: [&[u8]; 4] = [&[flags], &(old.len() as u32).to_be_bytes(), old, new];
        self.insert(commit_ts, key, Some(parts.concat().into()));
    }

    fn insert(&mut self, commit_ts: Timestamp, key: &[u8], values: Option<Bytes>) {
        if commit_ts > self.resolved {
            let sort_key = Bytes::from([&commit_ts.0.to_be_bytes()[..], key].concat());
            self.memory.entry(sort_key).or_insert_with_key(|sort_key| {
                self.memory_bytes += entry_bytes(sort_key, values.as_ref());
                values
            });
        }
    }

    /// Spills the changes in memory if they exceed the limit. A source that adds many changes must call this
    /// between them. Cancelling the call loses nothing.
    pub async fn spill_if_full(&mut self) -> Result<()> {
        if self.memory_bytes < self.memory_limit_bytes {
            return Ok(());
        }
        let write = |values: &Option<Bytes>| Write {
            value: values.clone(),
            check: Check::None,
            epoch: 0,
        };
        let entries = self.memory.iter();
        let entries: Vec<_> = entries
            .map(|(key, values)| (key.clone(), write(values)))
            .collect();
        let least = entries
            .first()
            .map_or(Timestamp::MAX, |(key, _)| commit_ts_of(key));
        self.unresolved = self.unresolved.with(&self.dir, entries, u64::MAX).await?;
        self.least_unresolved = self.least_unresolved.min(least);
        self.memory.clear();
        self.memory_bytes = 0;
        Ok(())
    }

    /// Raises the resolved timestamp to at least `ts`.
    pub(super) fn resolve(&mut self, ts: Timestamp) -> Result<()> {
        self.resolved = self.resolved.max(ts);
        if self.least_unresolved <= self.resolved {
            let mut rest = std::mem::take(&mut self.unresolved).scan(&KeyRange::default(), false)?;
            self.least_unresolved = Timestamp::MAX;
            let head = rest.next().transpose()?;
            self.cursors.extend(head.map(|head| SpillCursor { head, rest }));
        }
        Ok(())
    }

    fn least_key(&self) -> Option<&Bytes> {
        let spilled = self.cursors.iter().map(|cursor| &cursor.head.0);
        spilled.chain(self.memory.keys().next()).min()
    }

    /// Returns the commit timestamp of the next change, if that change is resolved.
    pub(super) fn next_commit(&self) -> Option<Timestamp> {
        let commit_ts = commit_ts_of(self.least_key()?);
        (commit_ts <= self.resolved).then_some(commit_ts)
    }

    /// Removes and returns the next change, if it belongs to the commit at `commit_ts`.
    pub(super) fn take(&mut self, commit_ts: Timestamp) -> Result<Option<SortedChange>> {
        let least = self.least_key().filter(|key| commit_ts_of(key) == commit_ts);
        let Some(sort_key) = least.cloned() else {
            return Ok(None);
        };
        let mut values = None;
        if let Some(in_memory) = self.memory.remove(&sort_key) {
            self.memory_bytes -= entry_bytes(&sort_key, in_memory.as_ref());
            values = in_memory;
        }
        while let Some(at) = self.cursors.iter().position(|cursor| cursor.head.0 == sort_key) {
            let (_, write) = match self.cursors[at].rest.next().transpose()? {
                Some(next) => std::mem::replace(&mut self.cursors[at].head, next),
                None => self.cursors.swap_remove(at).head,
            };
            values = values.or(write.value);
        }
        Ok(Some(decode(&sort_key, values)))
    }
}
