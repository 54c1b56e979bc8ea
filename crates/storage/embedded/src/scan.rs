//! Forward and reverse range scans at an MVCC timestamp.

mod cursor;
mod reverse;
mod snapshot_renewal;

use std::collections::VecDeque;
use std::sync::Arc;

use ilmenite_boxed_async::boxed_async;

use crate::dead_spans::discovery;
use crate::delta::ValueReader;
use crate::entries::EntryIter;
use crate::format::{self, SUFFIX_LEN};
use crate::keyspaces::Keyspaces;
use crate::options::ReadThresholds;
use crate::range_cache::fill::fill;
use crate::segment::{Segment, segments};
use crate::staged::View;
use cursor::Cursor;
use ilmenite_base::background;
use ilmenite_fjall_internals::sst::RowCopyOptions;
use ilmenite_store::{KeyRange, KvBatch, Result, Scan, ScanOptions, Timestamp};
pub(crate) use snapshot_renewal::{OpenScans, RenewedScan};

/// The maximum number of ranges that one scan loads into the range cache. A long scan reads most rows only
/// once, so caching all of them would not help.
const MAX_FILLS: u32 = 16;
/// The maximum initial capacity of a result batch, in bytes. It is enough for short ranges.
const FIRST_BYTES: usize = 32 << 10;
/// The maximum number of consecutive deleted keys that a scan passes between two searches for dead spans.
const MAX_SEARCH_INTERVAL: u32 = 4096;

#[cfg(test)]
thread_local! {
    /// The number of entries that the scans of this thread have read.
    pub(crate) static STEPS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

#[cfg(test)]
fn count_step() {
    STEPS.set(STEPS.get() + 1);
}

/// Reserves capacity in an empty batch for up to `rows` rows of `row_bytes` bytes each, to avoid repeated
/// reallocation as the batch grows.
fn reserve_batch(batch: &mut KvBatch, row_bytes: usize, rows: usize, options: &ScanOptions) {
    if batch.is_empty() {
        let rows = rows.min(options.batch_bytes.min(FIRST_BYTES) / row_bytes.max(1) + 1);
        batch.reserve(rows, rows * row_bytes);
    }
}

pub(crate) struct EmbeddedScan {
    keyspaces: Arc<Keyspaces>,
    view: View,
    /// The parts of the key range that remain to be scanned, each within one keyspace.
    segments: VecDeque<Segment>,
    thresholds: ReadThresholds,
    cursor: Option<Cursor>,
    ts: Timestamp,
    options: ScanOptions,
    remaining: usize,
    /// The last key whose visible version was found. A forward scan skips the remaining entries of that key,
    /// which are older.
    decided: Option<Vec<u8>>,
    /// In a forward scan, the number of entries skipped since the last visible version or seek.
    passed: u32,
    /// In a forward scan, the number of entries skipped since the range cache was last consulted, minus the
    /// number of rows returned.
    wasted: u32,
    fills: u32,
    /// The number of consecutive deleted keys just passed, and the lowest of them.
    deleted: u32,
    lowest_deleted: Vec<u8>,
    /// The value of `deleted` at which the scan searches for dead spans. It doubles each time, because a
    /// search does not help a reader that is older than the deletions.
    search_at: u32,
    /// The buffer into which deltas are expanded.
    value: Vec<u8>,
    scratch: Vec<u8>,
}

impl EmbeddedScan {
    pub(crate) fn new(
        keyspaces: Arc<Keyspaces>,
        view: View,
        range: &KeyRange,
        ts: Timestamp,
        options: ScanOptions,
    ) -> Self {
        EmbeddedScan {
            segments: segments(&keyspaces, &view, range),
            thresholds: keyspaces.thresholds,
            search_at: keyspaces.thresholds.min_span_keys,
            keyspaces,
            view,
            cursor: None,
            ts,
            remaining: options.limit,
            options,
            decided: None,
            passed: 0,
            wasted: 0,
            fills: 0,
            deleted: 0,
            lowest_deleted: Vec::new(),
            value: Vec::new(),
            scratch: Vec::new(),
        }
    }

    /// Implements `Scan::next_batch` synchronously, because an embedded scan never needs to await.
    pub(crate) fn read_batch(&mut self, batch: &mut KvBatch) -> Result<bool> {
        batch.clear();
        if self.options.reverse {
            self.backward(batch)?;
        } else {
            self.forward(batch)?;
        }
        debug_assert!(
            (1..batch.len()).all(|i| match self.options.reverse {
                true => batch.key(i - 1) > batch.key(i),
                false => batch.key(i - 1) < batch.key(i),
            }),
            "from engine, cache and tables, keys come once and in order"
        );
        Ok(!batch.is_empty())
    }

    /// Returns whether the scan is known to have no more rows.
    fn is_finished(&self) -> bool {
        self.remaining == 0 || (self.cursor.is_none() && self.segments.is_empty())
    }

    /// Switches to a new snapshot between two batches, unless garbage collection has passed the scan's
    /// timestamp.
    fn renew(&mut self, is_readable: impl Fn(Timestamp) -> bool) {
        let view = self.keyspaces.view();
        // Check the safe point after taking the snapshot, because garbage collection cannot remove versions
        // from an open snapshot.
        // The new snapshot may also lack the entries of a slot that has been dropped or promoted.
        let current = self.cursor.iter().map(|cursor| &cursor.segment);
        let mut left = current.chain(&self.segments);
        if !is_readable(self.ts) || left.any(|segment| segment.keyspace.is_retired_slot()) {
            return;
        }
        self.view = view;
        if self.cursor.as_ref().is_some_and(|cursor| cursor.cached.is_none()) {
            self.close_cursor();
        }
    }

    /// Closes a cursor that is not in a cached range, and queues the keys after `decided` as a segment.
    fn close_cursor(&mut self) {
        let Some(Cursor { segment, .. }) = self.cursor.take() else {
            return;
        };
        let rest = match self.decided.take() {
            None => Some(segment),
            Some(key) if self.options.reverse => segment.before(&key),
            Some(key) => segment.onward(&format::after(&key)),
        };
        self.read_next(rest);
    }

    fn read_next(&mut self, segment: Option<Segment>) {
        match segment {
            Some(segment) if self.options.reverse => self.segments.push_back(segment),
            Some(segment) => self.segments.push_front(segment),
            None => {}
        }
    }

    /// Returns whether the scan may use dead spans, which ignore a transaction's own staged writes.
    fn uses_spans(&self) -> bool {
        (!self.options.bypass_cache || self.options.skips_known_deletions) && !self.view.times.has_own()
    }

    /// Returns the part of the segment up to its first dead span, and queues the part beyond that span.
    fn until_dead_span(&mut self, segment: Segment) -> Option<Segment> {
        let (spans, reverse) = (&segment.keyspace.dead_spans, self.options.reverse);
        let dead = spans.first_in(&segment.start, segment.end.as_deref(), reverse, self.ts);
        let Some(dead) = dead.filter(|_| self.uses_spans()) else {
            return Some(segment);
        };
        let (low, high) = (segment.before(&dead.start), segment.onward(&dead.end));
        let (near, far) = if reverse { (high, low) } else { (low, high) };
        self.read_next(far);
        near
    }

    /// Counts the deleted key `decided`. After a run of such keys, it searches for dead spans and reopens the
    /// rest of the segment, which skips them.
    fn pass_deleted(&mut self) {
        let (Some(cursor), Some(key), true) = (&self.cursor, &self.decided, self.uses_spans()) else {
            return;
        };
        if self.deleted == 0 || self.options.reverse {
            self.lowest_deleted.clone_from(key);
        }
        self.deleted += 1;
        if self.deleted >= self.search_at {
            self.search_at = MAX_SEARCH_INTERVAL.min(2 * self.search_at);
            discovery::search_near(&self.keyspaces, &cursor.segment.keyspace, &self.lowest_deleted);
            self.close_cursor();
        }
    }

    /// Opens the next segment, unless it starts with a dead span. Returns `false` if no segments remain.
    fn advance(&mut self) -> Result<bool> {
        let next = if self.options.reverse {
            self.segments.pop_back()
        } else {
            self.segments.pop_front()
        };
        self.cursor = None;
        self.decided = None;
        self.deleted = 0;
        let Some(segment) = next else {
            return Ok(false);
        };
        let Some(segment) = self.until_dead_span(segment) else {
            return Ok(true);
        };
        self.cursor = Some(Cursor::open(
            &self.keyspaces,
            &self.view,
            segment,
            &self.options,
            self.ts,
        )?);
        Ok(true)
    }

    fn full(&self, batch: &KvBatch) -> bool {
        self.remaining == 0 || batch.bytes() >= self.options.batch_bytes.max(1)
    }

    /// Copies rows from the current cached range until that range ends or the batch is full. Returns `false`
    /// when the scan has no more rows in the current keyspace.
    fn forward_cached(&mut self, batch: &mut KvBatch) -> Result<bool> {
        let Some(cursor) = &mut self.cursor else {
            return Ok(false);
        };
        let Some((rows, next)) = &mut cursor.cached else {
            return Ok(true);
        };
        let segment = &cursor.segment;
        let beyond = segment
            .end
            .as_ref()
            .map_or(rows.pairs.len(), |end| rows.position(end));
        if !self.options.key_only {
            // Reserve capacity in advance, because growing the batch row by row would reallocate it
            // repeatedly.
            let wanted = beyond.saturating_sub(*next).min(self.remaining);
            let row_bytes =
                segment.keyspace.prefix.len() + rows.pairs.bytes().div_ceil(rows.pairs.len().max(1));
            batch.reserve(wanted, wanted * row_bytes);
        }
        while self.remaining > 0 && batch.bytes() < self.options.batch_bytes.max(1) {
            if *next >= rows.pairs.len() {
                let end = match (&rows.end, &segment.end) {
                    (None, _) => return Ok(false),
                    (Some(end), Some(last)) if **end >= **last => return Ok(false),
                    (Some(end), _) => end.clone(),
                };
                cursor.resume(&self.keyspaces, &self.view, &end, self.ts)?;
                return Ok(true);
            }
            if *next >= beyond {
                return Ok(false);
            }
            let key = rows.pairs.key(*next);
            let value = match self.options.key_only {
                true => &[],
                false => rows.pairs.value(*next),
            };
            batch.push_prefixed(&segment.keyspace.prefix, key, value);
            self.remaining -= 1;
            *next += 1;
        }
        Ok(true)
    }

    fn forward(&mut self, batch: &mut KvBatch) -> Result<()> {
        let mut walked = 0;
        while !self.full(batch) {
            let Some(cursor) = &mut self.cursor else {
                if self.advance()? {
                    continue;
                }
                return Ok(());
            };
            if cursor.cached.is_some() {
                if !self.forward_cached(batch)? {
                    self.cursor = None;
                }
                continue;
            }
            background::yield_periodically(walked);
            walked += 1;
            #[cfg(test)]
            count_step();
            let next = cursor.iter.as_mut().map_or(Ok(None), EntryIter::next);
            let Some((entry, raw)) = next.map_err(|e| cursor.segment.keyspace.read_error(e))? else {
                self.cursor = None;
                continue;
            };
            let keyspace = &cursor.segment.keyspace;
            let Some((key, ts)) = format::split(entry) else {
                return Err(keyspace.damaged("an entry is not a valid MVCC version"));
            };
            let decided = self.decided.as_deref() == Some(key);
            if !decided {
                if !cursor.started {
                    if key < &cursor.segment.start[..] {
                        self.pass(true)?;
                        continue;
                    }
                    cursor.started = true;
                }
                if let Some(end) = &cursor.segment.end
                    && key >= &end[..]
                {
                    self.cursor = None;
                    continue;
                }
            }
            if decided || !self.view.times.sees(ts, self.ts) {
                self.pass(decided)?;
                continue;
            }
            if format::is_lock_record(raw) {
                continue;
            }
            let value =
                ValueReader::new(&self.keyspaces, &self.view, keyspace).decode(key, raw, &mut self.value)?;
            self.passed = 0;
            let (is_deleted, rows_may_follow) = (value.is_none(), !keyspace.is_default());
            if let Some(value) = value {
                let value = if self.options.key_only { &[] } else { value };
                let row_bytes = keyspace.prefix.len() + key.len() + value.len();
                reserve_batch(batch, row_bytes, self.remaining, &self.options);
                if keyspace.is_default() {
                    cursor.segment.decode_key(key, &mut self.scratch)?;
                    batch.push(&self.scratch, value);
                } else {
                    batch.push_prefixed(&keyspace.prefix, key, value);
                }
                self.remaining -= 1;
                self.wasted = self.wasted.saturating_sub(1);
                self.deleted = 0;
            } else {
                // Deleted rows count towards the threshold for switching to the range cache, as old versions
                // do.
                self.wasted += 1;
            }
            let decided = self.decided.get_or_insert_default();
            decided.clear();
            decided.extend_from_slice(key);
            if is_deleted {
                self.pass_deleted();
            } else if rows_may_follow {
                let copied = self.copy_rows(batch)?;
                if walked % 64 + copied >= 64 {
                    background::yield_if_due();
                }
                walked += copied;
            }
        }
        Ok(())
    }

    /// Copies the rows that follow the current row of a table or index in bulk, as long as they are live and
    /// visible. Returns the number of rows copied.
    fn copy_rows(&mut self, batch: &mut KvBatch) -> Result<usize> {
        let Some(Cursor {
            iter: Some(iter),
            segment,
            ..
        }) = &mut self.cursor
        else {
            return Ok(0);
        };
        let wanted = RowCopyOptions {
            prefix: &segment.keyspace.prefix,
            end: segment.end.as_deref(),
            key_only: self.options.key_only,
            rows: self.remaining,
            batch_bytes: self.options.batch_bytes,
        };
        let (times, at) = (&self.view.times, self.ts);
        let sees = |ts| times.sees(ts, at);
        let mut copied = iter.copy_rows(&wanted, sees, batch);
        // A scan that may still fill the range cache counts the old versions, to decide when to do so.
        if copied == 0 && (self.options.bypass_cache || self.fills >= MAX_FILLS) {
            let merged = iter.merge_rows(&wanted, sees, batch);
            copied = merged.map_err(|e| segment.keyspace.read_error(e))?;
        }
        if copied > 0 {
            self.remaining -= copied;
            self.wasted = self.wasted.saturating_sub(copied as u32);
            let last = &batch.key(batch.len() - 1)[wanted.prefix.len()..];
            last.clone_into(self.decided.get_or_insert_default());
        }
        Ok(copied)
    }

    /// Skips an entry that is either an older version of a key whose visible version was already found
    /// (`decided`), or not visible at the scan's timestamp. After many skipped entries, it switches to the
    /// range cache or seeks past the key's irrelevant versions.
    fn pass(&mut self, decided: bool) -> Result<()> {
        let Some(cursor) = &mut self.cursor else {
            return Ok(());
        };
        let entry = cursor.iter.as_ref().and_then(EntryIter::entry);
        let Some((key, ts)) = entry.and_then(|(entry, _)| format::split(entry)) else {
            return Ok(());
        };
        self.wasted += 1;
        if self.wasted >= self.thresholds.cache_after_entries
            && !self.options.bypass_cache
            && !cursor.segment.keyspace.is_default()
        {
            self.wasted = 0;
            let keyspace = &cursor.segment.keyspace;
            let mut cached = Cursor::cached(&cursor.segment, key, self.ts);
            if cached.is_none() && self.fills < MAX_FILLS {
                self.fills += 1;
                fill(&self.keyspaces, keyspace, key);
                cached = Cursor::cached(&cursor.segment, key, self.ts);
            }
            if let Some((rows, next)) = cached {
                let passes = decided && next < rows.pairs.len() && rows.pairs.key(next) == key;
                self.decided = None;
                self.passed = 0;
                cursor.cached = Some((rows, next + usize::from(passes)));
                cursor.iter = None;
                return Ok(());
            }
        }
        self.passed += 1;
        if self.passed >= self.thresholds.seek_after_entries {
            self.passed = 0;
            let suffix = match decided {
                true => [0xff; SUFFIX_LEN],
                // Seek at least past the current entry. It may be an uncommitted version that is stored below
                // the reader's timestamp, in which case seeking to the reader's timestamp would not advance.
                false => format::suffix(self.view.times.newest_place(self.ts).min(ts.prev())),
            };
            let to = [key, &suffix].concat();
            let moved = cursor.iter.as_mut().map_or(Ok(()), |iter| iter.seek(&to));
            moved.map_err(|e| cursor.segment.keyspace.read_error(e))?;
        }
        Ok(())
    }

    /// Fills the batch in descending key order.
    fn backward(&mut self, batch: &mut KvBatch) -> Result<()> {
        while !self.full(batch) {
            let Some(Cursor {
                backward: Some(iter),
                segment,
                ..
            }) = &mut self.cursor
            else {
                if self.advance()? {
                    continue;
                }
                return Ok(());
            };
            let key = self.decided.get_or_insert_default();
            let Some(raw) = iter.previous(&self.keyspaces, &self.view, segment, self.ts, key)? else {
                self.cursor = None;
                continue;
            };
            let values = ValueReader::new(&self.keyspaces, &self.view, &segment.keyspace);
            let Some(value) = values.decode(key, &raw, &mut self.value)? else {
                self.pass_deleted();
                continue;
            };
            let value = if self.options.key_only { &[] } else { value };
            segment.decode_key(key, &mut self.scratch)?;
            reserve_batch(
                batch,
                self.scratch.len() + value.len(),
                self.remaining,
                &self.options,
            );
            batch.push(&self.scratch, value);
            self.remaining -= 1;
            self.deleted = 0;
        }
        Ok(())
    }
}

#[boxed_async]
impl Scan for EmbeddedScan {
    async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool> {
        self.read_batch(batch)
    }
}

#[cfg(test)]
mod tests;
