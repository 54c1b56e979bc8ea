//! Copies rows from the engine to the range cache.

use std::sync::Arc;

use super::{RANGE_BYTES, Rows};
use crate::entries::Entries;
use crate::format::{self, SUFFIX_LEN};
use crate::keyspaces::{Keyspaces, VersionedKeyspace};
use crate::meta;
use crate::metrics::METRICS;
use crate::staged::View;
use crate::tables::Reach;
use ilmenite_store::{KvBatch, Result, Timestamp};

/// Entries walked to fill one range.
const FILL_ENTRIES: usize = 4096;

/// Copies the newest rows from `stored_key` on, unless there are some, or no room. Reads some thousand entries at most.
/// An error is not the reader's, who may want none of these rows: where it wants one, the engine says so again.
pub(crate) fn fill(keyspaces: &Keyspaces, keyspace: &VersionedKeyspace, stored_key: &[u8]) {
    let cache = &keyspace.cache;
    if !cache.caches.has_room() {
        return;
    }
    let Some((range, limit)) = cache.announce(stored_key) else {
        return;
    };
    let view = keyspaces.view();
    let rows = read(keyspaces, &view, keyspace, stored_key, limit);
    if let Err(error) = &rows {
        tracing::warn!(%error, "rows could not be copied to the range cache");
    }
    if range.fill(rows.ok().flatten()) {
        METRICS.range_cache_fills.inc();
    }
}

/// The newest rows from `start` on, up to `limit` and as many as a range holds. `None`: too large a row is among them.
pub(super) fn read(
    keyspaces: &Keyspaces,
    view: &View,
    keyspace: &VersionedKeyspace,
    start: &[u8],
    limit: Option<Vec<u8>>,
) -> Result<Option<Arc<Rows>>> {
    let thresholds = &keyspaces.thresholds;
    let mut pairs = KvBatch::with_capacity(thresholds.cache_range_rows, 2 * RANGE_BYTES);
    // A scan goes on in its snapshot when the safe point has passed it. This one may lack what it sees: a row that was deleted
    // since leaves no trace.
    let mut since = Timestamp(keyspaces.meta_u64(meta::GC_SAFE_POINT)?.unwrap_or(0));
    let mut end: Option<Arc<[u8]>> = limit.map(Arc::from);
    let mut decided: Option<Vec<u8>> = None;
    let mut passed = 0;
    let map_error = |e| keyspaces.map_error(e);
    let mut iter = Entries::open(keyspaces, view, keyspace, Reach::onward(start)).map_err(map_error)?;
    for walked in 0.. {
        let Some((entry, raw)) = iter.next().map_err(map_error)? else {
            break;
        };
        let Some((key, place)) = format::split(entry) else {
            // The scan that goes on in the engine says so.
            return Ok(None);
        };
        if decided.as_deref() == Some(key) {
            passed += 1;
            if passed >= thresholds.seek_after_entries {
                passed = 0;
                let behind = [key, &[0xff; SUFFIX_LEN]].concat();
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
            return Ok(None);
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
    // A copy has no room to spare, which would count against the cache.
    Ok(Some(keyspace.cache.rows(since, pairs.clone(), end)))
}
