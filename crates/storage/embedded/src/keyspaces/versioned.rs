//! The handle through which the entries of one partition, or of the default keyspace, are read and written.
//!
//! The handle hides whether a partition has a dedicated fjall keyspace or a slot in the shared keyspace (see
//! `shared`). In both cases its callers see entry keys without the partition's prefix.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use fjall::{Keyspace, OwnedWriteBatch, Readable, SeqNo, Snapshot, UserKey, UserValue};

use crate::damage::DamageTracker;
use crate::dead_spans::DeadSpans;
use crate::format;
use crate::garbage_counter::GarbageCounter;
use crate::range_cache::RangeCache;
use ilmenite_fjall_internals::hidden_api;
use ilmenite_fjall_internals::sst::SstVersionTracker;
use ilmenite_store::{Error, Result};

/// The bounds of a range of entry keys.
pub(crate) type EntryBounds<'k> = (Bound<&'k [u8]>, Bound<&'k [u8]>);

pub(crate) const ALL_ENTRIES: EntryBounds<'static> = (Bound::Unbounded, Bound::Unbounded);

pub(crate) struct VersionedKeyspace {
    /// The partition's key prefix. It is empty for the default keyspace.
    pub prefix: Bytes,
    /// The name in the replication log, which is also the name of a dedicated fjall keyspace.
    pub name: Box<str>,
    /// The underlying fjall keyspace. Other partitions use it too if `slot` is set, so entries must be
    /// accessed through the methods of this type.
    pub inner: Keyspace,
    pub(super) slot: Option<Slot>,
    /// The shared slot from which the partition was promoted, and the first sequence number at which
    /// snapshots contain the promoted entries.
    pub(super) promoted_from: Option<(Arc<VersionedKeyspace>, SeqNo)>,
    pub garbage: GarbageCounter,
    /// The range cache. It stays empty for a partition in the shared keyspace.
    pub cache: RangeCache,
    /// The dead spans, which a promoted partition shares with its former slot.
    pub dead_spans: Arc<DeadSpans>,
    pub seen: SstVersionTracker,
    pub(super) damage: Arc<DamageTracker>,
}

/// A partition's part of the shared keyspace.
pub(super) struct Slot {
    /// The number that precedes each of the partition's entry keys, as eight big-endian bytes.
    pub id: u64,
    /// Whether the partition was dropped or promoted, so that compactions may remove the slot's entries.
    pub is_retired: AtomicBool,
    /// Whether `entries` and `bytes` include the entries that were written before the store was opened.
    is_measured: AtomicBool,
    entries: AtomicU64,
    bytes: AtomicU64,
}

impl Slot {
    pub(super) fn new(id: u64, is_empty: bool) -> Slot {
        Slot {
            id,
            is_retired: AtomicBool::new(false),
            is_measured: AtomicBool::new(is_empty),
            entries: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        }
    }
}

/// The number of some entries, and the bytes of their keys and values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DataSize {
    pub entries: u64,
    pub bytes: u64,
}

impl DataSize {
    pub(crate) fn add(&mut self, entry_bytes: usize) {
        self.entries += 1;
        self.bytes += entry_bytes as u64;
    }
}

fn in_slot(id: u64, entry: &[u8]) -> Vec<u8> {
    [&id.to_be_bytes(), entry].concat()
}

/// The fjall keyspace and slot that hold a partition's entries.
#[derive(Clone)]
pub(crate) struct EntryLocation {
    keyspace: Keyspace,
    slot: Option<u64>,
}

impl EntryLocation {
    /// Returns fjall's iterator over the entries within the bounds.
    pub(crate) fn range(&self, snapshot: &Snapshot, (start, end): EntryBounds<'_>) -> Entries {
        let Some(id) = self.slot else {
            return Entries {
                iter: snapshot.range::<&[u8], _>(&self.keyspace, (start, end)),
                slot_bytes: 0,
            };
        };
        let start = match start {
            Bound::Unbounded => Bound::Included(in_slot(id, &[])),
            start => start.map(|entry| in_slot(id, entry)),
        };
        let end = match end {
            Bound::Unbounded => Bound::Excluded(in_slot(id + 1, &[])),
            end => end.map(|entry| in_slot(id, entry)),
        };
        Entries {
            iter: snapshot.range::<Vec<u8>, _>(&self.keyspace, (start, end)),
            slot_bytes: size_of::<u64>(),
        }
    }
}

/// An iterator over the keys and values of a partition's entries.
pub(crate) struct Entries {
    iter: fjall::Iter,
    /// The length of the slot id to remove from each key.
    slot_bytes: usize,
}

impl Entries {
    /// Returns an iterator over all rows of an unversioned keyspace.
    pub(crate) fn of_plain(snapshot: &Snapshot, keyspace: &Keyspace) -> Entries {
        Entries {
            iter: snapshot.iter(keyspace),
            slot_bytes: 0,
        }
    }

    fn unpack(&self, entry: fjall::Guard) -> fjall::Result<(UserKey, UserValue)> {
        let (key, value) = entry.into_inner()?;
        match self.slot_bytes {
            0 => Ok((key, value)),
            skipped => Ok((UserKey::from(&key[skipped..]), value)),
        }
    }
}

impl Iterator for Entries {
    type Item = fjall::Result<(UserKey, UserValue)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.iter.next().map(|entry| self.unpack(entry))
    }
}

impl DoubleEndedIterator for Entries {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.iter.next_back().map(|entry| self.unpack(entry))
    }
}

impl VersionedKeyspace {
    pub(crate) fn is_default(&self) -> bool {
        self.prefix.is_empty()
    }

    /// Clears the range cache and the dead spans, after a change that bypasses the commit path.
    pub(crate) fn clear_caches(&self) {
        self.cache.clear();
        self.dead_spans.clear();
    }

    pub(crate) fn is_shared(&self) -> bool {
        self.slot.is_some()
    }

    /// Returns whether this is a former slot of the shared keyspace, whose entries may be missing from a
    /// snapshot that was taken before this call but after the handle was looked up.
    pub(crate) fn is_retired_slot(&self) -> bool {
        let is_retired = |slot: &Slot| slot.is_retired.load(Ordering::SeqCst);
        self.slot.as_ref().is_some_and(is_retired)
    }

    /// Returns the handle through which `snapshot` sees the partition. The snapshot must have been taken
    /// before this handle was looked up.
    pub(crate) fn as_of(self: Arc<Self>, snapshot: &Snapshot) -> Arc<Self> {
        match &self.promoted_from {
            Some((slot, since)) if hidden_api::snapshot_seqno(snapshot) < *since => slot.clone(),
            _ => self,
        }
    }

    /// Returns the error for stored bytes that have a valid checksum but cannot be decoded.
    pub(crate) fn damaged(&self, detail: &str) -> Error {
        self.damage.error(&self.inner, &self.prefix, None, detail)
    }

    /// Converts the error of a read. If the cause is corruption, the error names the table or index, and the
    /// keyspace's files are checked in the background.
    #[cold]
    pub(crate) fn read_error(&self, error: fjall::Error) -> Error {
        self.damage.read_error(&self.inner, &self.prefix, error)
    }

    /// Appends `key` as it is encoded in this keyspace, without a timestamp suffix. The key must belong to
    /// this keyspace.
    pub(crate) fn encode_key(&self, key: &[u8], out: &mut Vec<u8>) {
        if self.is_default() {
            format::encode_default(key, out);
        } else {
            out.extend_from_slice(&key[self.prefix.len()..]);
        }
    }

    pub(crate) fn location(&self) -> EntryLocation {
        EntryLocation {
            keyspace: self.inner.clone(),
            slot: self.slot.as_ref().map(|slot| slot.id),
        }
    }

    /// Returns fjall's iterator over the entries within the bounds.
    pub(crate) fn range(&self, snapshot: &Snapshot, bounds: EntryBounds<'_>) -> Entries {
        self.location().range(snapshot, bounds)
    }

    /// Adds the insertion of an entry to the batch.
    pub(crate) fn insert(&self, batch: &mut OwnedWriteBatch, entry: UserKey, raw: UserValue) {
        let Some(slot) = &self.slot else {
            return batch.insert(&self.inner, entry, raw);
        };
        slot.entries.fetch_add(1, Ordering::Relaxed);
        slot.bytes
            .fetch_add((entry.len() + raw.len()) as u64, Ordering::Relaxed);
        batch.insert(&self.inner, in_slot(slot.id, &entry), raw);
    }

    /// Adds the removal of an entry to the batch.
    pub(crate) fn remove(&self, batch: &mut OwnedWriteBatch, entry: UserKey) {
        match &self.slot {
            Some(slot) => batch.remove(&self.inner, in_slot(slot.id, &entry)),
            None => batch.remove(&self.inner, entry),
        }
    }

    /// Subtracts removed entries from the size of a partition in the shared keyspace.
    pub(super) fn shrink(&self, removed: DataSize) {
        if let Some(slot) = &self.slot {
            for (counter, less) in [(&slot.entries, removed.entries), (&slot.bytes, removed.bytes)] {
                let subtract = |count: u64| Some(count.saturating_sub(less));
                // The update cannot fail, because `subtract` always returns a value.
                let _ = counter.try_update(Ordering::Relaxed, Ordering::Relaxed, subtract);
            }
        }
    }

    /// Estimates the size without any I/O. For a partition in the shared keyspace that has not been measured
    /// yet, it covers only the writes since the store was opened.
    pub(crate) fn known_size(&self) -> DataSize {
        match &self.slot {
            Some(slot) => DataSize {
                entries: slot.entries.load(Ordering::Relaxed),
                bytes: slot.bytes.load(Ordering::Relaxed),
            },
            None => DataSize {
                entries: self.inner.approximate_len() as u64,
                bytes: self.inner.disk_space() + hidden_api::memtable_bytes(&self.inner),
            },
        }
    }

    /// Estimates the size. The first call for a partition in the shared keyspace reads the partition, which
    /// is small.
    pub(crate) fn size(&self, snapshot: impl FnOnce() -> Snapshot) -> Result<DataSize> {
        if let Some(slot) = &self.slot
            && !slot.is_measured.load(Ordering::Relaxed)
        {
            let mut size = DataSize::default();
            for entry in self.range(&snapshot(), ALL_ENTRIES) {
                let (entry, raw) = entry.map_err(|e| self.read_error(e))?;
                size.add(entry.len() + raw.len());
            }
            slot.entries.store(size.entries, Ordering::Relaxed);
            slot.bytes.store(size.bytes, Ordering::Relaxed);
            slot.is_measured.store(true, Ordering::Relaxed);
        }
        Ok(self.known_size())
    }
}
