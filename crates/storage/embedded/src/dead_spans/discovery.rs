//! Searches for dead spans. A scan does so when it meets a run of deleted keys, and a background thread follows
//! a sample of the deletions, so that the first scan after a burst is fast too.

use std::ops::Bound::{Excluded, Unbounded};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fjall::UserKey;

use super::{DeadSpans, Probe, SPAN_KEYS, Span};
use crate::entries::EntryIter;
use crate::keyspaces::{Keyspaces, VersionedKeyspace};
use crate::shutdown::Shutdown;
use crate::{format, meta};
use ilmenite_base::background;
use ilmenite_fjall_internals::sst::ReadBounds;
use ilmenite_store::{Result, Timestamp};

/// A range that takes this long to read is recorded even if it has few deleted keys. It probably consists of
/// tombstones, which iterators skip without reporting them.
const SLOW_READ: Duration = Duration::from_millis(2);
/// The maximum number of spans that one search records, which bounds its duration.
const MAX_SPANS: usize = 64;

/// Searches near the keys that commits have sampled since the last call.
pub(crate) fn follow_hints(keyspaces: &Keyspaces, shutdown: &Shutdown) {
    let hints = std::mem::take(&mut *keyspaces.span_state.hints.lock());
    for (prefix, key) in hints.iter().take_while(|_| !shutdown.has_begun()) {
        if let Some(keyspace) = keyspaces.lookup(prefix) {
            search_near(keyspaces, &keyspace, key);
        }
    }
}

/// Records the spans that start at the deleted stored key. It first tries to extend the preceding span, so
/// that a growing run has no holes.
///
/// Errors are only logged, because a read that needs the affected entries reports them itself.
pub(crate) fn search_near(keyspaces: &Keyspaces, keyspace: &VersionedKeyspace, key: &[u8]) {
    let spans = &*keyspace.dead_spans;
    let previous_end = spans.state.read().at_or_before(key).map(|span| span.end.clone());
    for mut start in [previous_end.unwrap_or_else(UserKey::empty), key.into()] {
        for _ in 0..MAX_SPANS {
            let Some(search) = Search::begin(spans, start) else {
                break;
            };
            let found = search.read(keyspaces, keyspace).unwrap_or_else(|error| {
                tracing::debug!(%error, "cannot search for deleted keys");
                None
            });
            match found.and_then(|span| search.record(span)) {
                Some(next) => start = next,
                None => break,
            }
        }
    }
}

/// The search for one span. It owns the partition's probe.
struct Search<'s> {
    spans: &'s DeadSpans,
    start: UserKey,
    /// The start of the next span.
    limit: Option<UserKey>,
}

impl<'s> Search<'s> {
    /// Returns `None` if another search is running, `start` is in a span, or the memory budget is used up.
    fn begin(spans: &'s DeadSpans, start: UserKey) -> Option<Self> {
        let mut state = spans.state.write();
        let is_full = state.shared.used_bytes.load(Ordering::Relaxed) >= state.shared.limit_bytes;
        if is_full || state.probe.is_some() || state.containing(&start).is_some() {
            return None;
        }
        state.probe = Some(Probe {
            start: start.clone(),
            written: None,
        });
        let limit = state
            .within(Excluded(&start), Unbounded)
            .next()
            .map(|span| span.start.clone());
        Some(Search { spans, start, limit })
    }

    /// Reads the deleted keys from the start onwards. Returns their span if it is worth recording.
    fn read(&self, keyspaces: &Keyspaces, keyspace: &VersionedKeyspace) -> Result<Option<Span>> {
        let (view, began) = (keyspaces.view(), Instant::now());
        if keyspace.is_retired_slot() {
            return Ok(None);
        }
        let map_error = |e| keyspace.read_error(e);
        let bounds = ReadBounds {
            end: self.limit.as_deref(),
            is_long: true,
            ..ReadBounds::onward(&self.start)
        };
        let mut entries = EntryIter::open_exact(keyspaces, &view, keyspace, bounds).map_err(map_error)?;
        let (mut first, mut last) = (None, self.start.to_vec());
        let (mut since, mut keys, mut passed, mut next_key) = (Timestamp::ZERO, 0, 0, None);
        while let Some((entry, raw)) = entries.next().map_err(map_error)? {
            let Some((key, place)) = format::split(entry) else {
                return Ok(None);
            };
            if bounds.end.is_some_and(|end| key >= end) {
                break;
            }
            if keys > 0 && key == last {
                passed += 1;
                if passed == keyspaces.thresholds.seek_after_entries {
                    entries.seek(&format::after(&last)).map_err(map_error)?;
                }
                continue;
            }
            if format::is_lock_record(raw) || view.times.is_rolled_back(place) {
                continue;
            }
            let is_wanted = keys < SPAN_KEYS && format::decode_value(raw) == Some(None);
            let Some(deleted_at) = view.times.of(place).filter(|_| is_wanted) else {
                next_key = Some(UserKey::from(key));
                break;
            };
            (since, keys, passed) = (since.max(deleted_at), keys + 1, 0);
            background::yield_periodically(keys as usize);
            first.get_or_insert_with(|| UserKey::from(key));
            key.clone_into(&mut last);
        }
        let end = match (next_key, &self.limit) {
            (None, Some(limit)) => limit.clone(),
            _ if keys >= keyspaces.thresholds.min_span_keys => format::after(&last).into(),
            (Some(key), _) if began.elapsed() >= SLOW_READ => key,
            _ => return Ok(None),
        };
        // A scan below the safe point may see rows in its own snapshot of which this snapshot has no trace.
        let safe_point = Timestamp(keyspaces.meta_u64(meta::GC_SAFE_POINT)?.unwrap_or(0));
        Ok(Some(Span {
            start: self.start.clone(),
            end,
            since: since.max(safe_point),
            keys,
            first: first.unwrap_or_else(|| self.start.clone()),
            last: last.into(),
        }))
    }

    /// Records the part of the span that no commit has written meanwhile. Returns its end if more deleted keys
    /// may follow.
    fn record(&self, mut span: Span) -> Option<UserKey> {
        let mut state = self.spans.state.write();
        if let Some(written) = state.probe.as_mut()?.written.take() {
            span.end = span.end.min(written);
        }
        // The new span stays separate for now, because running readers may be too old for it.
        if let Some(previous) = state.ending_at(&span.start).cloned() {
            state.join_previous(&previous, |other| {
                other.keys.saturating_add(previous.keys) <= SPAN_KEYS
            });
        }
        let next = (span.keys == SPAN_KEYS).then(|| span.end.clone());
        state.insert(span);
        self.spans.is_used.store(true, Ordering::Relaxed);
        next
    }
}

impl Drop for Search<'_> {
    fn drop(&mut self) {
        self.spans.state.write().probe = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn write_during_a_search_is_not_hidden() {
        use ilmenite_storage_testing::conformance::{ingest, write};
        use ilmenite_store::{KeyRange, Store};

        for is_ingest in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let s = crate::tests::open(&dir);
            write(&*s, &[("pA1", None), ("pA3", None), ("pA5", None)]).await;
            let keyspace = s.core.keyspaces.lookup(b"pA").unwrap();
            let search = Search::begin(&keyspace.dead_spans, UserKey::empty()).unwrap();
            let span = search.read(&s.core.keyspaces, &keyspace).unwrap().unwrap();
            if is_ingest {
                let ts = s.ingest_timestamp().await.unwrap();
                ingest(&*s, KeyRange::prefix(b"pA"), ts, &[("pA4", "new")]).await;
            } else {
                write(&*s, &[("pA4", Some("new"))]).await;
            }
            search.record(span);
            let end = keyspace.dead_spans.skip(b"1", Timestamp::MAX);
            assert_eq!(end.as_deref(), (!is_ingest).then_some(&b"4"[..]));
        }
    }
}
