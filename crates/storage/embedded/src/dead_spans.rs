//! Remembers *dead spans*, which are key ranges whose rows are all deleted, so that scans jump over them.
//!
//! The head of a queue, and an index on a frequently updated column, consist almost entirely of deleted keys.
//! A span holds no rows, so it is small, and it stays valid when garbage collection turns its entries into
//! tombstones. `discovery` finds spans, and these rules keep them true:
//! - A span has no visible row at any timestamp from its `since` onwards. Older readers ignore it.
//! - A commit that writes a value into a span splits the span before the commit becomes visible.
//! - A search registers a *probe* before it takes its snapshot. Every commit that the snapshot lacks
//!   therefore finds either the probe, which it shortens, or the finished span.
//! - Changes that bypass the commit path clear all spans of the partition, as they clear its range cache.
//!
//! Each bound of a span is empty, a stored key, or `format::after` a stored key. Such a bound is *exact*: it
//! orders entries as it orders their keys.

pub(crate) mod discovery;

use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use fjall::UserKey;
use parking_lot::{Mutex, RwLock};

use crate::format;
use ilmenite_store::Timestamp;

/// The maximum number of deleted keys in a span above the safe point. It bounds the extra work of a reader
/// that is slightly older than the span.
const SPAN_KEYS: u32 = 1024;
/// One of this many deleted keys of a partition becomes a hint for the background search.
const DELETES_PER_HINT: u32 = 256;
const MAX_HINTS: usize = 1024;
/// The approximate memory of a span without its keys.
const SPAN_OVERHEAD_BYTES: usize = 200;

/// The state that the spans of all partitions share.
pub(crate) struct SharedSpanState {
    limit_bytes: usize,
    used_bytes: AtomicUsize,
    /// A sample of recent deletions, as partition prefixes and stored keys.
    hints: Mutex<Vec<(Bytes, UserKey)>>,
}

impl SharedSpanState {
    pub(crate) fn new(limit_bytes: usize) -> Arc<Self> {
        Arc::new(SharedSpanState {
            limit_bytes,
            used_bytes: AtomicUsize::new(0),
            hints: Mutex::default(),
        })
    }
}

#[derive(Clone)]
struct Span {
    start: UserKey,
    end: UserKey,
    since: Timestamp,
    /// An upper bound on the number of deleted keys.
    keys: u32,
    /// The lowest and the highest key that are known to be deleted. A split discards a part with neither,
    /// because ascending inserts would otherwise leave a useless span between every two rows.
    first: UserKey,
    last: UserKey,
}

impl Span {
    fn bytes(&self) -> usize {
        SPAN_OVERHEAD_BYTES + self.start.len() + self.end.len() + self.first.len() + self.last.len()
    }
}

struct Probe {
    start: UserKey,
    /// The lowest key from `start` onwards that was written during the search.
    written: Option<UserKey>,
}

struct State {
    /// The spans by their start. They never overlap.
    spans: BTreeMap<UserKey, Span>,
    probe: Option<Probe>,
    deletes: u32,
    shared: Arc<SharedSpanState>,
}

impl State {
    fn within(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> impl DoubleEndedIterator<Item = &Span> {
        self.spans.range::<[u8], _>((start, end)).map(|(_, span)| span)
    }

    fn at_or_before(&self, key: &[u8]) -> Option<&Span> {
        self.within(Unbounded, Included(key)).next_back()
    }

    fn containing(&self, key: &[u8]) -> Option<&Span> {
        self.at_or_before(key).filter(|span| *key < *span.end)
    }

    fn ending_at(&self, bound: &[u8]) -> Option<&Span> {
        self.within(Unbounded, Excluded(bound))
            .next_back()
            .filter(|span| *span.end == *bound)
    }

    /// Adds the span unless it is empty. It replaces a span with the same start.
    fn insert(&mut self, span: Span) {
        if span.start < span.end {
            self.remove(&span.start);
            self.shared.used_bytes.fetch_add(span.bytes(), Ordering::Relaxed);
            self.spans.insert(span.start.clone(), span);
        }
    }

    fn remove(&mut self, start: &[u8]) {
        if let Some(span) = self.spans.remove(start) {
            self.shared.used_bytes.fetch_sub(span.bytes(), Ordering::Relaxed);
        }
    }

    fn clear(&mut self) {
        let bytes = std::mem::take(&mut self.spans).values().map(Span::bytes).sum();
        self.shared.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Joins a span of this map to the span that ends at its start, if `accepts` that span.
    fn join_previous(&mut self, span: &Span, accepts: impl Fn(&Span) -> bool) {
        if let Some(previous) = self.ending_at(&span.start).filter(|of| accepts(of)).cloned() {
            self.remove(&span.start);
            self.insert(Span {
                end: span.end.clone(),
                since: span.since.max(previous.since),
                keys: span.keys.saturating_add(previous.keys),
                last: span.last.clone(),
                ..previous
            });
        }
    }

    /// Excludes a key that has received a value from the probe and from the spans.
    fn revive(&mut self, key: &[u8]) {
        if let Some(probe) = &mut self.probe
            && *key >= *probe.start
            && probe.written.as_deref().is_none_or(|written| key < written)
        {
            probe.written = Some(key.into());
        }
        let Some(span) = self.containing(key).cloned() else {
            return;
        };
        self.remove(&span.start);
        for part in [
            span.start.clone()..key.into(),
            format::after(key).into()..span.end.clone(),
        ] {
            let mut known = [&span.first, &span.last]
                .into_iter()
                .filter(|key| part.contains(*key));
            if let Some(first) = known.next() {
                let (first, last) = (first.clone(), known.next().unwrap_or(first).clone());
                self.insert(Span {
                    start: part.start,
                    end: part.end,
                    first,
                    last,
                    ..span
                });
            }
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The dead spans of one partition.
pub(crate) struct DeadSpans {
    state: RwLock<State>,
    /// Whether a span was ever recorded. Until then, readers do not take the lock.
    is_used: AtomicBool,
}

impl DeadSpans {
    pub(crate) fn new(shared: Arc<SharedSpanState>) -> Arc<Self> {
        let state = State {
            spans: BTreeMap::new(),
            probe: None,
            deletes: 0,
            shared,
        };
        Arc::new(DeadSpans {
            state: RwLock::new(state),
            is_used: AtomicBool::new(false),
        })
    }

    /// Returns the first range in scan order that has no row at `ts` and overlaps the given bounds.
    pub(crate) fn first_in(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        reverse: bool,
        ts: Timestamp,
    ) -> Option<Range<UserKey>> {
        if !self.is_used.load(Ordering::Relaxed) || end.is_some_and(|end| end <= start) {
            return None;
        }
        let state = self.state.read();
        let start = state.containing(start).map_or(start, |span| &span.start);
        let mut spans = state.within(Included(start), end.map_or(Unbounded, Excluded));
        let is_valid = |span: &&Span| span.since <= ts;
        let first = if reverse {
            spans.rfind(is_valid)?
        } else {
            spans.find(is_valid)?
        };
        let (mut low, mut high) = (&first.start, &first.end);
        loop {
            let next = if reverse { spans.next_back() } else { spans.next() };
            match next.filter(is_valid) {
                Some(span) if span.start == *high => high = &span.end,
                Some(span) if span.end == *low => low = &span.start,
                _ => return Some(low.clone()..high.clone()),
            }
        }
    }

    /// Returns the bound at which a forward read at `ts` can continue, if `key` is in a span.
    pub(crate) fn skip(&self, key: &[u8], ts: Timestamp) -> Option<UserKey> {
        if !self.is_used.load(Ordering::Relaxed) || self.state.read().containing(key)?.since > ts {
            return None;
        }
        self.first_in(key, None, false, ts)
            .filter(|dead| *dead.start <= *key)
            .map(|dead| dead.end)
    }

    /// Accounts for the entries that a commit has applied to the partition `prefix`.
    pub(crate) fn write(&self, prefix: &Bytes, entries: &[(UserKey, fjall::UserValue)]) {
        let mut state = self.state.write();
        let has_any = state.probe.is_some() || !state.spans.is_empty();
        for (entry, raw) in entries {
            let key = || &entry[..entry.len() - format::SUFFIX_LEN];
            if !format::has_value(raw) {
                state.deletes = (state.deletes + 1) % DELETES_PER_HINT;
                if state.deletes == 0
                    && let mut hints = state.shared.hints.lock()
                    && hints.len() < MAX_HINTS
                {
                    hints.push((prefix.clone(), key().into()));
                }
            } else if has_any {
                state.revive(key());
            }
        }
    }

    pub(crate) fn clear(&self) {
        let mut state = self.state.write();
        state.clear();
        if let Some(probe) = &mut state.probe {
            probe.written = Some(probe.start.clone());
        }
    }

    /// Joins the adjacent spans that every reader may use. When memory is short, it discards them instead.
    pub(crate) fn compact(&self, safe_point: Timestamp) {
        let mut state = self.state.write();
        let is_old = |span: &Span| span.since <= safe_point;
        let old: Vec<Span> = state
            .spans
            .values()
            .filter(|span| is_old(span))
            .cloned()
            .collect();
        for span in old {
            match state.shared.used_bytes.load(Ordering::Relaxed) > state.shared.limit_bytes / 4 * 3 {
                true => state.remove(&span.start),
                false => state.join_previous(&span, is_old),
            }
        }
    }
}
