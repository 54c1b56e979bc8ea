//! The record of one transaction's row locks, in bounded memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use ahash::AHashSet;
use bytes::Bytes;
use ilmenite_codec::key::{TableKey, decode_table_key};
use ilmenite_store::KvBatch;
use tokio::time::Instant;

/// The maximum total size of the keys that are recorded individually, which is about 3,000 integer keys.
const EXACT_BYTES_MAX: usize = 64 << 10;

/// A table ID and, unless the keys are rows, an index ID.
type IndexKey = (i64, Option<i64>);

#[derive(Clone)]
pub(super) struct LockRecord {
    pub connection_id: u64,
    /// The first locked keys, possibly with duplicates. The value of a shared lock is not empty. The keys are
    /// copied, because they may be slices that keep a large buffer alive.
    exact: KvBatch,
    /// The least and greatest of the remaining keys, for each index and for whether the locks are shared.
    ranges: BTreeMap<(IndexKey, bool), (Vec<u8>, Vec<u8>)>,
    pub pending: Option<PendingRequest>,
}

/// A lock request that the store has not answered yet.
#[derive(Clone)]
pub(super) struct PendingRequest {
    pub keys: Arc<[Bytes]>,
    pub shared: bool,
    pub since: Instant,
    pub is_waiting: bool,
}

impl LockRecord {
    pub(super) fn new(connection_id: u64) -> Self {
        LockRecord {
            connection_id,
            exact: KvBatch::new(),
            ranges: BTreeMap::new(),
            pending: None,
        }
    }

    pub(super) fn add(&mut self, key: &[u8], shared: bool) {
        if self.exact.bytes() < EXACT_BYTES_MAX {
            return self.exact.push(key, if shared { b"s" } else { b"" });
        }
        let index = match decode_table_key(key) {
            Ok(TableKey::Record { table_id, .. }) => (table_id, None),
            Ok(TableKey::Index {
                table_id, index_id, ..
            }) => (table_id, Some(index_id)),
            Err(_) => return,
        };
        let range = self.ranges.entry((index, shared));
        let (least, greatest) = range.or_insert_with(|| (key.to_vec(), key.to_vec()));
        if key < &least[..] {
            key.clone_into(least);
        } else if key > &greatest[..] {
            key.clone_into(greatest);
        }
    }

    /// Returns each individually recorded key, and whether its lock is shared.
    pub(super) fn keys(&self) -> impl Iterator<Item = (&[u8], bool)> {
        self.exact.iter().map(|(key, mode)| (key, !mode.is_empty()))
    }

    /// Returns the first and last key of each range, and whether its locks are shared. Not every key in a
    /// range is locked.
    pub(super) fn ranges(&self) -> impl Iterator<Item = (&[u8], &[u8], bool)> {
        let ranges = self.ranges.iter();
        ranges.map(|((_, shared), (first, last))| (&first[..], &last[..], *shared))
    }

    /// Returns whether the transaction holds or requests one of `keys` in a mode that excludes a `shared` or
    /// exclusive lock.
    pub(super) fn conflicts_with(&self, keys: &AHashSet<&[u8]>, shared: bool) -> bool {
        let requested = self.pending.iter();
        let requested =
            requested.flat_map(|request| request.keys.iter().map(|key| (&key[..], request.shared)));
        let mut exact = self.keys().chain(requested);
        exact.any(|(key, is_shared)| !(shared && is_shared) && keys.contains(key))
            || self.ranges().any(|(first, last, is_shared)| {
                !(shared && is_shared) && keys.iter().any(|key| (first..=last).contains(key))
            })
    }
}
