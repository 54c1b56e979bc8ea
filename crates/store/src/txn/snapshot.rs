//! The snapshot of a transaction that writes by the newest rows and reads by older ones.
//!
//! What it writes besides a row, entries of indexes, takes the newest version to its own. Where another has changed that row since the
//! snapshot, the snapshot's entries with these over them belong to neither version. So rows are noted as they are written, and before
//! the next read whoever knows their entries says what is to be seen instead. None of that is ever committed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;

use super::Transaction;
use crate::Timestamp;

/// What the keys take that are noted between two reads, at most: about a million. Of more rows the entries may be off.
const MAX_NOTED_BYTES: usize = 64 << 20;

/// A key, and its value or that it has none.
type Correction = (Bytes, Option<Bytes>);

pub(super) struct Snapshot {
    ts: Timestamp,
    is_row: fn(&[u8]) -> bool,
    noted: Vec<Bytes>,
    noted_bytes: usize,
    by_row: BTreeMap<Bytes, Vec<Correction>>,
    /// A unique key may be both: one row had it, and another has it.
    shown: BTreeMap<Bytes, Bytes>,
    hidden: BTreeSet<Bytes>,
}

impl Snapshot {
    pub(super) fn note(&mut self, key: &[u8]) {
        if self.noted_bytes < MAX_NOTED_BYTES && (self.is_row)(key) {
            // A copy: the key is part of a batch, which is to be freed when the buffer is put down.
            self.noted.push(Bytes::copy_from_slice(key));
            self.noted_bytes += size_of::<Bytes>() + key.len();
        }
    }

    /// Writes were undone, and nobody knows which.
    pub(super) fn note_corrected(&mut self) {
        self.noted.extend(self.by_row.keys().cloned());
    }

    /// A write of this key leaves the buffer, which is over the corrections, for a piece, which is under them.
    pub(super) fn give_way(&mut self, key: &[u8]) {
        self.shown.remove(key);
        self.hidden.remove(key);
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        match self.shown.get(key) {
            Some(value) => Some(Some(value.clone())),
            None => self.hidden.contains(key).then_some(None),
        }
    }

    /// `own`, the transaction's writes within the bounds, over the corrections there; in order.
    pub(super) fn under(
        &self,
        own: Vec<Correction>,
        bounds: (Bound<&Bytes>, Bound<&Bytes>),
    ) -> Vec<Correction> {
        let hidden = self
            .hidden
            .range::<Bytes, _>(bounds)
            .map(|key| (key.clone(), None));
        let mut all: BTreeMap<Bytes, Option<Bytes>> = hidden.collect();
        let shown = self.shown.range::<Bytes, _>(bounds);
        all.extend(shown.map(|(key, value)| (key.clone(), Some(value.clone()))));
        if all.is_empty() {
            return own;
        }
        all.extend(own);
        all.into_iter().collect()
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
    /// From now on it has a snapshot at `ts`, and notes the keys of rows that it writes.
    pub fn set_snapshot(&mut self, ts: Timestamp, is_row: fn(&[u8]) -> bool) {
        self.snapshot = Some(Box::new(Snapshot {
            ts,
            is_row,
            noted: Vec::new(),
            noted_bytes: 0,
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
            .is_some_and(|snapshot| !snapshot.noted.is_empty())
    }

    /// Rows that it has written, or whose write it has undone, and that are not corrected since: in order. Their corrections are gone.
    pub fn uncorrected_rows(&mut self) -> Vec<Bytes> {
        let Some(snapshot) = &mut self.snapshot else {
            return Vec::new();
        };
        snapshot.noted.sort_unstable();
        snapshot.noted.dedup();
        let rows = snapshot.noted.clone();
        rows.iter().for_each(|row| snapshot.forget(row));
        rows
    }

    /// For all of `uncorrected_rows`: of those that need it, what reads at the snapshot are to see where it has written nothing.
    pub fn correct(&mut self, rows: Vec<(Bytes, Vec<Correction>)>) {
        let Some(snapshot) = &mut self.snapshot else {
            return;
        };
        (snapshot.noted, snapshot.noted_bytes) = (Vec::new(), 0);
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

    /// `None`: reads at that time need none.
    pub(super) fn corrections(&self, ts: Timestamp) -> Option<&Snapshot> {
        let snapshot = self.snapshot.as_deref()?;
        (snapshot.ts == ts && !snapshot.by_row.is_empty()).then_some(snapshot)
    }
}
