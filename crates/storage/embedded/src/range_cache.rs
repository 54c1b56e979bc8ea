//! The range cache: an in-memory copy of the newest rows of key ranges that are read often or consist mostly
//! of old versions.
//!
//! A frequently updated row has one version per write until garbage collection, and a scan must skip all of
//! them. Similarly, the deleted rows of a queue table leave only delete markers. A scan that encounters such
//! a range loads its newest rows into the cache, and so does a point read near a recently read key. Later
//! reads use the cached rows, which commits keep up to date. TiKV's in-memory engine addresses the same
//! workload.
//!
//! These rules keep the cache consistent:
//! - A range is registered as filling before the snapshot that fills it is taken, and a commit looks for
//!   cached ranges after it is applied. So every commit that the snapshot lacks finds the range. The commit
//!   invalidates a range that is still filling, and updates a filled range.
//! - A commit updates the cache before its timestamp becomes visible, so every reader at or above that
//!   timestamp finds the write in the cache.
//! - Each cached state of a range records the timestamp from which it is valid. A reader that is older than
//!   the oldest retained state reads from fjall.
//! - Ingests and range deletions bypass the commit path, so they clear the keyspace's cache after writing.

pub(crate) mod fill;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicUsize, Ordering};

use ahash::RandomState;
use fjall::UserKey;
use parking_lot::{Mutex, RwLock};

use crate::metrics::METRICS;
use ilmenite_store::{KvBatch, Timestamp};

/// The maximum number of bytes loaded into one cached range. `ReadThresholds::cache_range_rows` limits the
/// number of rows.
const RANGE_BYTES: usize = 8 << 10;
/// The number of successive states of its rows that each cached range retains, for readers whose timestamps
/// precede the range's latest commits.
const STATES: usize = 4;

/// The number of `tick` calls after which an unread range is evicted.
const IDLE_TICKS: u8 = 3;
/// The number of ranges that `tick` examines each time it takes the lock.
const TICK_RANGES: usize = 256;
/// The number of slots in the table that detects repeated point reads. Detection is approximate, because a
/// read can evict another read's slot.
const REMEMBERED_READS: usize = 8192;

/// The state that the range caches of all keyspaces share: the memory budget and a record of recent point
/// reads.
pub(crate) struct RangeCaches {
    limit_bytes: usize,
    range_rows: usize,
    used_bytes: AtomicUsize,
    /// A direct-mapped table of the hashes of recently read keys.
    reads: Box<[AtomicU32]>,
    hasher: RandomState,
}

impl RangeCaches {
    /// Creates the shared cache state. `range_rows` is the maximum number of rows loaded into one cached
    /// range.
    pub(crate) fn new(limit_bytes: usize, range_rows: usize) -> Arc<Self> {
        Arc::new(RangeCaches {
            limit_bytes,
            range_rows,
            used_bytes: AtomicUsize::new(0),
            reads: (0..REMEMBERED_READS).map(|_| AtomicU32::new(0)).collect(),
            hasher: RandomState::new(),
        })
    }

    fn has_room(&self) -> bool {
        self.used_bytes.load(Ordering::Relaxed) + RANGE_BYTES <= self.limit_bytes
    }

    /// Records a cache miss for `key`, and returns whether a nearby key was also read recently. Keys are
    /// nearby if they differ only in the last byte, which covers 256 rows for an integer key.
    fn read_again(&self, key: &[u8]) -> bool {
        let near = &key[..key.len().saturating_sub(1)];
        let hash = self.hasher.hash_one(near);
        let place = &self.reads[hash as usize % REMEMBERED_READS];
        let mark = (hash >> 32) as u32;
        place.swap(mark, Ordering::Relaxed) == mark
    }

    #[cfg(test)]
    pub(crate) fn used_bytes(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }
}

/// One state of a cached range: the rows from the range's start up to `end` that are visible from timestamp
/// `since` onwards.
pub(crate) struct CachedRows {
    since: Timestamp,
    /// The rows, sorted by their keys as encoded in fjall.
    pub pairs: KvBatch,
    /// The exclusive end of the range. `None` means the end of the keyspace.
    pub end: Option<Arc<[u8]>>,
    caches: Arc<RangeCaches>,
    bytes: usize,
}

impl CachedRows {
    fn new(since: Timestamp, pairs: KvBatch, end: Option<Arc<[u8]>>, caches: Arc<RangeCaches>) -> Arc<Self> {
        debug_assert!(
            (1..pairs.len()).all(|i| pairs.key(i - 1) < pairs.key(i)),
            "rows are found by halving"
        );
        debug_assert!(
            pairs.is_empty() || end.as_ref().is_none_or(|end| *pairs.key(pairs.len() - 1) < **end),
            "a row behind the range's end belongs to the next one"
        );
        let bytes = pairs.capacity_bytes() + size_of::<CachedRows>();
        caches.used_bytes.fetch_add(bytes, Ordering::Relaxed);
        Arc::new(CachedRows {
            since,
            pairs,
            end,
            caches,
            bytes,
        })
    }

    /// Returns the index of the first row at or after `stored_key`.
    pub(crate) fn position(&self, stored_key: &[u8]) -> usize {
        let (mut low, mut high) = (0, self.pairs.len());
        while low < high {
            let middle = (low + high) / 2;
            if self.pairs.key(middle) < stored_key {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    pub(crate) fn get(&self, stored_key: &[u8]) -> Option<&[u8]> {
        let at = self.position(stored_key);
        (at < self.pairs.len() && self.pairs.key(at) == stored_key).then(|| self.pairs.value(at))
    }

    /// Returns a copy of this state with one write applied at timestamp `ts`.
    fn with(&self, stored_key: &[u8], value: Option<&[u8]>, ts: Timestamp) -> Arc<CachedRows> {
        let at = self.position(stored_key);
        let replaces = at < self.pairs.len() && self.pairs.key(at) == stored_key;
        let room = self.pairs.bytes() + stored_key.len() + value.map_or(0, <[u8]>::len);
        let mut pairs = KvBatch::with_capacity(self.pairs.len() + 1, room);
        pairs.extend_from(&self.pairs, 0..at);
        if let Some(value) = value {
            pairs.push(stored_key, value);
        }
        pairs.extend_from(&self.pairs, at + usize::from(replaces)..self.pairs.len());
        CachedRows::new(ts, pairs, self.end.clone(), self.caches.clone())
    }
}

impl Drop for CachedRows {
    fn drop(&mut self) {
        let used = self.caches.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        debug_assert!(used >= self.bytes, "more is given back than was taken");
    }
}

enum State {
    Filling,
    /// The range's states, newest first. The list is never empty.
    Filled(VecDeque<Arc<CachedRows>>),
    /// The range no longer matches the stored data and is waiting for eviction.
    Stale,
}

struct CachedRange {
    state: Mutex<State>,
    /// The number of `tick` calls that remain until the range is evicted. A read resets it.
    left: AtomicU8,
}

impl CachedRange {
    /// Returns the range's rows as of timestamp `at`, if that state is still retained. If `newest` is set, it
    /// returns the rows only if the range has not been written since `at`.
    fn rows(&self, at: Timestamp, newest: bool) -> Option<Arc<CachedRows>> {
        let State::Filled(states) = &*self.state.lock() else {
            return None;
        };
        let kept = if newest { 1 } else { STATES };
        let rows = states.iter().take(kept).find(|rows| rows.since <= at)?.clone();
        self.left.store(IDLE_TICKS, Ordering::Relaxed);
        Some(rows)
    }

    /// Counts down the cached range's idle timer and discards all but the newest state of its rows. Returns
    /// whether the range should be evicted because it is stale or has not been read recently.
    fn is_idle(&self) -> bool {
        // This decrement is not atomic, so it can overwrite a concurrent read's reset of the idle timer. That
        // is harmless, because at worst the range is evicted early.
        let left = self.left.load(Ordering::Relaxed);
        self.left.store(left.saturating_sub(1), Ordering::Relaxed);
        match &mut *self.state.lock() {
            State::Filling => false,
            State::Filled(states) => {
                states.truncate(1);
                left == 0
            }
            State::Stale => true,
        }
    }

    /// Completes the fill with the loaded rows. The range becomes stale instead if `rows` is `None` or a
    /// commit wrote to the range during the fill. Returns whether the range is usable.
    fn fill(&self, rows: Option<Arc<CachedRows>>) -> bool {
        let mut state = self.state.lock();
        *state = match (rows, &*state) {
            (Some(rows), State::Filling) => State::Filled(VecDeque::from([rows])),
            _ => State::Stale,
        };
        matches!(*state, State::Filled(_))
    }

    fn write(&self, stored_key: &[u8], value: Option<&[u8]>, ts: Timestamp) {
        let mut state = self.state.lock();
        let State::Filled(states) = &mut *state else {
            *state = State::Stale;
            return;
        };
        let newest = &states[0];
        if newest.end.as_ref().is_some_and(|end| **end <= *stored_key) {
            return;
        }
        let full =
            newest.pairs.len() >= 2 * newest.caches.range_rows || newest.pairs.bytes() >= 2 * RANGE_BYTES;
        // Invalidate the range if it is too large or if the write is older than its newest state. Two-phase
        // commits can be applied out of timestamp order.
        if full || ts < newest.since {
            *state = State::Stale;
            return;
        }
        let rows = newest.with(stored_key, value, ts);
        if newest.since == ts {
            // The newest cached state has the same commit timestamp, so it comes from the same transaction
            // and no reader can see it yet. Replace it.
            states.pop_front();
        }
        states.push_front(rows);
        states.truncate(STATES);
        debug_assert!(
            states
                .iter()
                .is_sorted_by(|newer, older| newer.since > older.since),
            "a reader takes the first state that is old enough"
        );
    }
}

/// The start key of a cached range, preceded by its first 16 bytes as an integer. The integer is stored
/// inline in the map and decides almost every comparison.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct RangeStartKey(u128, UserKey);

impl RangeStartKey {
    fn at(stored_key: &[u8]) -> RangeStartKey {
        let (mut first, len) = ([0; 16], stored_key.len().min(16));
        first[..len].copy_from_slice(&stored_key[..len]);
        RangeStartKey(u128::from_be_bytes(first), stored_key.into())
    }
}

/// The cached ranges of one keyspace.
pub(crate) struct RangeCache {
    /// The cached ranges, by their first stored key. Ranges never overlap.
    ranges: RwLock<BTreeMap<RangeStartKey, Arc<CachedRange>>>,
    /// The number of cached ranges, which lets readers skip the lock when the cache is empty. Writers must
    /// always take the lock, so that they cannot miss a range that is being registered (see `write`).
    len: AtomicUsize,
    caches: Arc<RangeCaches>,
}

impl RangeCache {
    pub(crate) fn new(caches: Arc<RangeCaches>) -> Self {
        RangeCache {
            ranges: RwLock::default(),
            len: AtomicUsize::new(0),
            caches,
        }
    }

    /// Returns the rows visible at `at` in the cached range that contains `stored_key`, or `None` on a cache
    /// miss.
    pub(crate) fn lookup(&self, stored_key: &[u8], at: Timestamp) -> Option<Arc<CachedRows>> {
        self.find_rows(stored_key, at, false)
    }

    /// Works like `lookup`, but returns `None` if the cached range has been written since `at`.
    pub(crate) fn lookup_newest(&self, stored_key: &[u8], at: Timestamp) -> Option<Arc<CachedRows>> {
        self.find_rows(stored_key, at, true)
    }

    fn find_rows(&self, stored_key: &[u8], at: Timestamp, newest: bool) -> Option<Arc<CachedRows>> {
        if self.len.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let rows = find(&self.ranges.read(), stored_key)?.rows(at, newest)?;
        if rows.end.as_ref().is_some_and(|end| **end <= *stored_key) {
            return None;
        }
        METRICS.range_cache_hits.inc();
        Some(rows)
    }

    /// Updates the cached ranges with the writes of an applied commit batch, in their order.
    pub(crate) fn write<'w>(&self, writes: impl Iterator<Item = (&'w [u8], Timestamp, Option<&'w [u8]>)>) {
        // Taking the lock ensures that a concurrent `fill` cannot miss this batch. Either its range is
        // already registered and is found here, or its snapshot is taken later and contains the batch.
        let ranges = self.ranges.read();
        debug_assert_eq!(ranges.len(), self.len.load(Ordering::Relaxed), "readers go by it");
        if ranges.is_empty() {
            return;
        }
        for (stored_key, ts, value) in writes {
            if let Some(range) = find(&ranges, stored_key) {
                range.write(stored_key, value, ts);
            }
        }
    }

    /// Invalidates the range of a key whose new value is not cached. It replaces `write` for that key.
    pub(crate) fn invalidate(&self, stored_key: &[u8]) {
        if let Some(range) = find(&self.ranges.read(), stored_key) {
            let mut state = range.state.lock();
            let ends_before = |rows: &CachedRows| rows.end.as_ref().is_some_and(|end| **end <= *stored_key);
            if !matches!(&*state, State::Filled(states) if ends_before(&states[0])) {
                *state = State::Stale;
            }
        }
    }

    /// Evicts all ranges. It must be called after any change that bypasses `write`.
    pub(crate) fn clear(&self) {
        let mut ranges = self.ranges.write();
        ranges.clear();
        self.len.store(0, Ordering::Relaxed);
    }

    /// Records a cache miss for `key`, and returns whether it is worth caching the range that starts at that
    /// key.
    pub(crate) fn read_again(&self, key: &[u8]) -> bool {
        self.caches.has_room() && self.caches.read_again(key)
    }

    /// Evicts ranges that were not read for `IDLE_TICKS` calls, and discards all but the newest state of the
    /// other ranges. It works in chunks, because there may be many ranges and all readers and writers need
    /// the lock.
    pub(crate) fn tick(&self) {
        if self.len.load(Ordering::Relaxed) == 0 {
            return;
        }
        let mut from = Bound::Unbounded;
        loop {
            let mut idle = Vec::new();
            let mut last = None;
            {
                let ranges = self.ranges.read();
                let due = ranges.range((from.as_ref(), Bound::Unbounded));
                for (start, range) in due.take(TICK_RANGES) {
                    if range.is_idle() {
                        idle.push(start.clone());
                    }
                    last = Some(start);
                }
                from = match last {
                    Some(last) => Bound::Excluded(last.clone()),
                    None => return,
                };
            }
            if !idle.is_empty() {
                let mut ranges = self.ranges.write();
                for start in idle {
                    ranges.remove(&start);
                }
                self.len.store(ranges.len(), Ordering::Relaxed);
            }
        }
    }

    /// Creates a copy of a range's rows that is valid from `since`, and charges it to the cache's memory
    /// budget. See `CachedRows`.
    fn rows(&self, since: Timestamp, pairs: KvBatch, end: Option<Arc<[u8]>>) -> Arc<CachedRows> {
        CachedRows::new(since, pairs, end, self.caches.clone())
    }

    /// Registers a range to be filled from `stored_key`. Returns the range and the start of the next cached
    /// range, or `None` if an existing range may already cover the key.
    fn announce(&self, stored_key: &[u8]) -> Option<(Arc<CachedRange>, Option<Vec<u8>>)> {
        let mut ranges = self.ranges.write();
        let start = RangeStartKey::at(stored_key);
        if let Some((_, range)) = ranges.range(..=&start).next_back() {
            let covers = match &*range.state.lock() {
                State::Filling => true,
                State::Filled(states) => states[0].end.as_ref().is_none_or(|end| **end > *stored_key),
                State::Stale => false,
            };
            if covers {
                return None;
            }
        }
        let next = ranges.range((Bound::Excluded(&start), Bound::Unbounded)).next();
        let limit = next.map(|(start, _)| start.1.to_vec());
        let range = Arc::new(CachedRange {
            state: Mutex::new(State::Filling),
            left: AtomicU8::new(IDLE_TICKS),
        });
        ranges.insert(start, range.clone());
        self.len.store(ranges.len(), Ordering::Relaxed);
        Some((range, limit))
    }
}

/// Returns the last cached range that starts at or before `stored_key`. That range may end before the key.
fn find<'r>(
    ranges: &'r BTreeMap<RangeStartKey, Arc<CachedRange>>,
    stored_key: &[u8],
) -> Option<&'r CachedRange> {
    let before = ranges.range(..=RangeStartKey::at(stored_key)).next_back();
    before.map(|(_, range)| &**range)
}

#[cfg(test)]
mod tests;
