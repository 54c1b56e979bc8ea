//! Loads rows from fjall into the range cache.

use std::sync::Arc;

use super::{CachedRows, RANGE_BYTES};
use crate::entries::EntryIter;
use crate::format;
use crate::keyspaces::{Keyspaces, VersionedKeyspace};
use crate::meta;
use crate::metrics::METRICS;
use crate::staged::View;
use ilmenite_fjall_internals::sst::ReadBounds;
use ilmenite_store::{KvBatch, Result, Timestamp};

/// The maximum number of entries scanned to fill one cached range.
const FILL_ENTRIES: usize = 4096;

/// Caches the newest rows from `stored_key` onwards, unless they are already cached or the cache is full. It
/// reads at most a few thousand entries.
///
/// Errors are only logged, because the reader may not need the affected rows. If it does need them, its own
/// read reports the error.
pub(crate) fn fill(keyspaces: &Keyspaces, keyspace: &VersionedKeyspace, stored_key: &[u8]) {
    let cache = &keyspace.cache;
    // A slot is not cached, because its cache would miss the writes after a promotion.
    if keyspace.is_shared() || !cache.caches.has_room() {
        return;
    }
    let Some((range, limit)) = cache.announce(stored_key) else {
        return;
    };
    let view = keyspaces.view();
    let rows = read(keyspaces, &view, keyspace, stored_key, limit);
    if let Err(error) = &rows {
        tracing::warn!(%error, "cannot load rows into the range cache");
    }
    if range.fill(rows.ok().flatten()) {
        METRICS.range_cache_fills.inc();
    }
}

/// Reads the newest rows from `start` onwards, until `limit` or the size limit of a cached range. Returns
/// `None` if a row is too large to cache or an entry is malformed.
pub(super) fn read(
    keyspaces: &Keyspaces,
    view: &View,
    keyspace: &VersionedKeyspace,
    start: &[u8],
    limit: Option<Vec<u8>>,
) -> Result<Option<Arc<CachedRows>>> {
    let thresholds = &keyspaces.thresholds;
    let mut pairs = KvBatch::with_capacity(thresholds.cache_range_rows, 2 * RANGE_BYTES);
    // Mark the cached rows as valid only from the GC safe point onwards. An older scan that is still running
    // on its own snapshot must not use them, because garbage collection may have removed every trace of a row
    // that the scan should see.
    let mut since = Timestamp(keyspaces.meta_u64(meta::GC_SAFE_POINT)?.unwrap_or(0));
    let mut end: Option<Arc<[u8]>> = limit.map(Arc::from);
    let mut decided: Option<Vec<u8>> = None;
    let mut passed = 0;
    let map_error = |e| keyspace.read_error(e);
    let mut iter =
        EntryIter::open(keyspaces, view, keyspace, ReadBounds::onward(start)).map_err(map_error)?;
    for walked in 0.. {
        let Some((entry, raw)) = iter.next().map_err(map_error)? else {
            break;
        };
        let Some((key, place)) = format::split(entry) else {
            // Leave the range uncached. The scan reports the corruption when it reads this entry from fjall.
            return Ok(None);
        };
        if decided.as_deref() == Some(key) {
            passed += 1;
            if passed >= thresholds.seek_after_entries {
                passed = 0;
                let behind = format::after(key);
                iter.seek(&behind).map_err(map_error)?;
            }
            continue;
        }
        if key < start {
            continue;
        }
        if end.as_ref().is_some_and(|end| key >= &end[..]) {
            break;
        }
        let full = pairs.len() >= thresholds.cache_range_rows || pairs.bytes() >= RANGE_BYTES;
        if full || walked >= FILL_ENTRIES {
            end = Some(Arc::from(key));
            break;
        }
        let Some(ts) = view.times.of(place).filter(|_| !format::is_lock_record(raw)) else {
            continue;
        };
        let Some(value) = format::decode_value(raw) else {
            // Deltas are not cached, because their values are large.
            if pairs.is_empty() {
                return Ok(None);
            }
            end = Some(Arc::from(key));
            break;
        };
        since = since.max(ts);
        passed = 0;
        if let Some(value) = value {
            pairs.push(key, value);
        }
        key.clone_into(decided.get_or_insert_default());
    }
    if pairs.bytes() > 2 * RANGE_BYTES {
        return Ok(None);
    }
    // Cloning drops the batch's spare capacity, which would count against the cache's memory budget.
    Ok(Some(keyspace.cache.rows(since, pairs.clone(), end)))
}
