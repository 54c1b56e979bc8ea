//! Remembers the values of exclusively locked keys, which only a job can change, so that locking them again needs no
//! request.

use ahash::{AHashMap, AHashSet};
use bytes::Bytes;

/// The size above which the older values are forgotten, except during a lock batch.
const MAX_BYTES: usize = 256 << 10;
/// The approximate memory of an entry, in addition to its key and value.
const ENTRY_BYTES: usize = 96;

#[derive(Default)]
pub(super) struct HeldValues {
    values: AHashMap<Bytes, Option<Bytes>>,
    bytes: usize,
    /// The keys that the store has locked although the transaction does not need them at present. Each has a value.
    pub spare: AHashSet<Bytes>,
}

impl HeldValues {
    pub(super) fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        self.values.get(key)
    }

    pub(super) fn insert(&mut self, key: Bytes, value: Option<Bytes>) {
        self.bytes += ENTRY_BYTES + key.len() + value.as_ref().map_or(0, Bytes::len);
        self.values.insert(key, value);
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        self.values.remove(key);
    }

    /// Forgets all values except those of the spare keys.
    pub(super) fn clear(&mut self) {
        self.values.retain(|key, _| self.spare.contains(key));
        self.bytes = 0;
    }

    /// Makes room for the values of these keys, and returns whether they fit.
    pub(super) fn make_room(&mut self, keys: &[Bytes], values: &[Option<Bytes>]) -> bool {
        let all = keys.iter().chain(values.iter().flatten());
        let bytes = keys.len() * ENTRY_BYTES + all.map(Bytes::len).sum::<usize>();
        if self.bytes + bytes > MAX_BYTES {
            self.clear();
        }
        bytes <= MAX_BYTES
    }
}
