//! Keeps snapshot reads consistent in a transaction that reads from an older snapshot but writes based on the
//! latest row versions.
//!
//! The index changes that accompany a row write are relative to the row's latest version. If another
//! transaction changed the row after the snapshot, overlaying them on the snapshot's index entries gives a
//! state that matches neither version. Written rows are therefore recorded, and before the next read the
//! caller supplies *corrections*: index entries to show or hide. Corrections are never committed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;

use super::Transaction;
use crate::read_log::TABLE_PREFIX_BYTES;
use crate::{KeyRange, Timestamp, WriteBlock, WriteRun};

/// The memory limit for row keys recorded between two reads, which is about a million keys. Further keys are
/// recorded as one range per table.
const MAX_NOTED_BYTES: usize = 64 << 20;

/// A key with the value to show for it, or `None` to hide the key.
type Correction = (Bytes, Option<Bytes>);

/// The least and greatest of a set of keys, for each table prefix.
#[derive(Default)]
struct KeyBounds(BTreeMap<Vec<u8>, (Vec<u8>, Vec<u8>)>);

impl KeyBounds {
    fn add(&mut self, key: &[u8]) {
        let prefix = &key[..key.len().min(TABLE_PREFIX_BYTES)];
        match self.0.get_mut(prefix) {
            Some((least, _)) if key < &least[..] => key.clone_into(least),
            Some((_, greatest)) if key > &greatest[..] => key.clone_into(greatest),
            Some(_) => {}
            None => drop(self.0.insert(prefix.to_vec(), (key.to_vec(), key.to_vec()))),
        }
    }
}

pub(super) struct SnapshotCorrections {
    ts: Timestamp,
    is_row: fn(&[u8]) -> bool,
    noted: Vec<Bytes>,
    noted_bytes: usize,
    /// The written rows that did not fit in `noted`.
    overflow: KeyBounds,
    /// The rows that were spilled to the node's disk.
    spilled: KeyBounds,
    /// The transaction's epoch at the last call to `correct`.
    corrected_epoch: u64,
    by_row: BTreeMap<Bytes, Vec<Correction>>,
    /// The entries to show. A unique index key can also be in `hidden`, if it moved from one row to another.
    shown: BTreeMap<Bytes, Bytes>,
    hidden: BTreeSet<Bytes>,
}

impl SnapshotCorrections {
    pub(super) fn note(&mut self, key: &[u8]) {
        if !(self.is_row)(key) {
            return;
        }
        if self.noted_bytes < MAX_NOTED_BYTES {
            // Copy the key, because it may be a slice of a batch that should be freed when the buffer is
            // spilled.
            self.noted.push(Bytes::copy_from_slice(key));
            self.noted_bytes += size_of::<Bytes>() + key.len();
            return;
        }
        self.overflow.add(key);
    }

    pub(super) fn note_block(&mut self, block: &WriteBlock) {
        if (self.is_row)(block.key(0)) {
            block.keys().for_each(|key| self.note(key));
        }
    }

    pub(super) fn note_spilled(&mut self, key: &[u8]) {
        if (self.is_row)(key) {
            self.spilled.add(key);
        }
    }

    /// Records a rollback of the `buffered` keys, and of the spilled writes from `epoch` on.
    pub(super) fn note_undone<'k>(&mut self, buffered: impl Iterator<Item = &'k Bytes>, epoch: u64) {
        // The undone rows are still recorded, unless a read has corrected them since the savepoint.
        if self.corrected_epoch >= epoch {
            buffered.for_each(|key| self.note(key));
            for (least, greatest) in self.spilled.0.values() {
                self.overflow.add(least);
                self.overflow.add(greatest);
            }
        }
    }

    /// Marks every row that has corrections (index entries shown or hidden for snapshot reads) as needing
    /// them recomputed. Used after a rollback when the undone keys are unknown.
    pub(super) fn note_corrected(&mut self) {
        self.noted.extend(self.by_row.keys().cloned());
    }

    /// Stops showing or hiding `key` for snapshot reads, because the transaction's write of it is being
    /// staged in the store. Such a correction takes precedence over staged writes, unlike buffered ones, so
    /// it would hide the write.
    pub(super) fn give_way(&mut self, key: &[u8]) {
        self.shown.remove(key);
        self.hidden.remove(key);
    }

    /// Works like `give_way` for all keys of a run.
    pub(super) fn give_way_to_run(&mut self, run: &WriteRun) {
        self.shown.retain(|key, _| !run.contains(key));
        self.hidden.retain(|key| !run.contains(key));
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        match self.shown.get(key) {
            Some(value) => Some(Some(value.clone())),
            None => self.hidden.contains(key).then_some(None),
        }
    }

    /// Returns the hidden entries within `bounds`, followed by the shown ones, which take precedence.
    pub(super) fn within(&self, bounds: (Bound<&Bytes>, Bound<&Bytes>)) -> impl Iterator<Item = Correction> {
        let hidden = self.hidden.range::<Bytes, _>(bounds);
        let shown = self.shown.range::<Bytes, _>(bounds);
        let shown = shown.map(|(key, value)| (key.clone(), Some(value.clone())));
        hidden.map(|key| (key.clone(), None)).chain(shown)
    }

    fn forget(&mut self, row: &[u8]) {
        for (key, value) in self.by_row.remove(row).unwrap_or_default() {
            match value {
                Some(_) => drop(self.shown.remove(&key)),
                None => drop(self.hidden.remove(&key)),
            }
        }
    }
}

impl Transaction {
    /// Sets the read snapshot to `ts` and starts recording the written keys for which `is_row` is true.
    pub fn set_snapshot(&mut self, ts: Timestamp, is_row: fn(&[u8]) -> bool) {
        self.snapshot = Some(Box::new(SnapshotCorrections {
            ts,
            is_row,
            noted: Vec::new(),
            noted_bytes: 0,
            overflow: KeyBounds::default(),
            spilled: KeyBounds::default(),
            corrected_epoch: 0,
            by_row: BTreeMap::new(),
            shown: BTreeMap::new(),
            hidden: BTreeSet::new(),
        }));
    }

    pub fn snapshot_ts(&self) -> Option<Timestamp> {
        self.snapshot.as_ref().map(|snapshot| snapshot.ts)
    }

    pub fn has_uncorrected_rows(&self) -> bool {
        self.snapshot
            .as_ref()
            .is_some_and(|snapshot| !snapshot.noted.is_empty() || !snapshot.overflow.0.is_empty())
    }

    /// Returns the sorted keys of the rows that were written or rolled back since the last call to `correct`,
    /// and discards their old corrections (index entries shown or hidden for snapshot reads). If there were
    /// too many rows to list, it also returns ranges that contain the others.
    pub fn uncorrected_rows(&mut self) -> (Vec<Bytes>, Vec<KeyRange>) {
        let Some(snapshot) = &mut self.snapshot else {
            return Default::default();
        };
        let bounds = snapshot.overflow.0.values().cloned();
        let ranges: Vec<KeyRange> = bounds
            .map(|(least, greatest)| KeyRange::new(least, KeyRange::point(greatest).end))
            .collect();
        if !ranges.is_empty() {
            snapshot.note_corrected();
        }
        snapshot.noted.sort_unstable();
        snapshot.noted.dedup();
        let rows = snapshot.noted.clone();
        rows.iter().for_each(|row| snapshot.forget(row));
        (rows, ranges)
    }

    /// Installs corrections, which are index entries to show or hide in snapshot reads, for those
    /// `uncorrected_rows` that need them. Marks all rows as corrected. A correction does not apply to a key
    /// that the transaction has written itself.
    pub fn correct(&mut self, rows: Vec<(Bytes, Vec<Correction>)>) {
        let Some(snapshot) = &mut self.snapshot else {
            return;
        };
        (snapshot.noted, snapshot.noted_bytes) = (Vec::new(), 0);
        snapshot.overflow.0.clear();
        snapshot.corrected_epoch = self.epoch;
        for (row, corrections) in rows {
            for (key, value) in corrections.iter().cloned() {
                match value {
                    Some(value) => drop(snapshot.shown.insert(key, value)),
                    None => drop(snapshot.hidden.insert(key)),
                }
            }
            snapshot.by_row.insert(row, corrections);
        }
    }

    /// Returns the index entries that reads at `ts` must show or hide to stay consistent with the
    /// transaction's writes, or `None` if such reads need no corrections.
    pub(super) fn corrections(&self, ts: Timestamp) -> Option<&SnapshotCorrections> {
        let snapshot = self.snapshot.as_deref()?;
        (snapshot.ts == ts && !snapshot.by_row.is_empty()).then_some(snapshot)
    }
}
