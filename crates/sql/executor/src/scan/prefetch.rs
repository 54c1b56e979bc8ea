//! Reads, and if necessary locks, several short ranges of a remote store at once: those of an IN list, or of the outer
//! rows of an index join. A cursor then takes each range's entries from here.
//!
//! Nothing here waits for a lock. Prefetching ends at the first range that is long or blocked, which the cursor reads
//! by itself. A locking scan therefore holds no lock on keys after the awaited key.

use ahash::AHashMap;
use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use ilmenite_error::Result;
use ilmenite_plan::BytesRange;
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, Timestamp};

use super::{TableAccess, first_rows};
use crate::locking::{Entry, EntryRules, ScanLock, append_entries, record_size};
use crate::runtime::{BATCH_ROWS, ReadView, Runtime};

/// The maximum number of ranges that are read concurrently.
pub(crate) const PREFETCHED_RANGES: usize = 128;
/// The maximum number of index entries in all of these ranges.
const PREFETCHED_ENTRIES: usize = 16 * BATCH_ROWS;
/// The lowest useful limit on the entries of one range.
const MIN_RANGE_ENTRIES: usize = 4;
/// The number of attempts without any result after which a scan stops prefetching.
const MAX_MISSES: u8 = 2;

#[derive(Default)]
pub(super) struct Prefetched {
    ranges: AHashMap<(Vec<u8>, Vec<u8>), Vec<Entry>>,
    /// The keys that the last prefetch has newly locked.
    pub acquired: Vec<Bytes>,
    misses: u8,
}

impl Prefetched {
    pub(super) fn clear(&mut self) {
        self.ranges.clear();
        self.acquired.clear();
    }

    pub(super) fn get(&self, range: &BytesRange) -> Option<&[Entry]> {
        if self.ranges.is_empty() {
            return None;
        }
        self.ranges
            .get(&(range.start.clone(), range.end.clone()))
            .map(Vec::as_slice)
    }
}

/// Returns the pairs of each leading range that has fewer than `options.limit`.
async fn read_short(ranges: &[KeyRange], options: ScanOptions, view: ReadView<'_>) -> Result<Vec<KvBatch>> {
    let read = async |range: &KeyRange| -> Result<KvBatch> {
        let (mut scan, mut pairs, mut batch) =
            (view.scan(range.clone(), options)?, KvBatch::new(), KvBatch::new());
        while scan.next_batch(&mut batch).await? {
            pairs.extend_from(&batch, 0..batch.len());
        }
        Ok(pairs)
    };
    let mut reads = Vec::with_capacity(ranges.len());
    for range in ranges {
        reads.push(read(range));
    }
    let batches = try_join_all(reads).await?.into_iter();
    Ok(batches.take_while(|pairs| pairs.len() < options.limit).collect())
}

/// Works like `read_short` for the leading ranges without uncommitted writes. Also returns the read timestamp.
async fn read_unblocked(
    ranges: &[KeyRange],
    options: ScanOptions,
    lock: &ScanLock<'_>,
) -> Result<(Timestamp, Vec<KvBatch>)> {
    if lock.may_read_at_start() {
        let view = ReadView {
            ts: lock.statement.recent_ts(),
            ..lock.rt.view
        };
        let (free, mut batches) =
            try_join(lock.count_unblocked(ranges), read_short(ranges, options, view)).await?;
        batches.truncate(free);
        return Ok((view.ts, batches));
    }
    match lock.count_unblocked(ranges).await? {
        0 => Ok((Timestamp::ZERO, Vec::new())),
        free => {
            let view = lock.latest().await?;
            Ok((view.ts, read_short(&ranges[..free], options, view).await?))
        }
    }
}

impl TableAccess<'_> {
    /// Returns whether `prefetch` applies to this scan.
    pub(crate) fn may_prefetch(&self, rt: &Runtime<'_>) -> bool {
        // The embedded store has no round trips to save, and neither have long ranges.
        if rt.view.store.has_range_locks()
            || self.prefetched.misses >= MAX_MISSES
            || self.scan.scan_rows > BATCH_ROWS as f64
        {
            return false;
        }
        // A prefetch reports to no read tracker, and would miss the writes of stored programs between two rows.
        if rt.reads.is_some() || rt.view.shared.is_some() {
            return false;
        }
        self.reads_whole_ranges(rt) && self.takes_rows_from_ranges()
    }

    /// Returns whether the scan reaches every entry of its ranges, so that a prefetch locks no further row.
    fn reads_whole_ranges(&self, rt: &Runtime<'_>) -> bool {
        let scan = self.scan;
        if scan.limit.is_some() || scan.limit_per_range.is_some() || scan.skip.is_some() {
            return false;
        }
        if self.batch_range(rt).is_some() {
            return false;
        }
        rt.scan_lock(scan)
            .is_none_or(|lock| self.wanted == usize::MAX && !lock.skips_locked())
    }

    /// Returns whether each entry of the ranges is one row, and no search, intersection or subquery chooses among them.
    fn takes_rows_from_ranges(&self) -> bool {
        if self.scan.fulltext.is_some() || self.awaits_searches() || !self.searches.is_empty() {
            return false;
        }
        !self.multi_valued && self.candidates.is_none() && self.scan.readers.bound_subqueries.is_empty()
    }

    /// Replaces the prefetched entries by those of as many leading `ranges` as possible, and returns their number.
    pub(crate) async fn prefetch(&mut self, ranges: &[BytesRange], rt: &Runtime<'_>) -> Result<usize> {
        let (scan, statement, lock) = (self.scan, rt.env.statement, rt.scan_lock(self.scan));
        self.prefetched.clear();
        let budget = self
            .entries()
            .map_or_else(|| first_rows(&scan.table, statement), |_| PREFETCHED_ENTRIES);
        let count = ranges
            .len()
            .min(PREFETCHED_RANGES)
            .min(budget / MIN_RANGE_ENTRIES);
        let limit = (budget / count.max(1)).min(BATCH_ROWS);
        let options = ScanOptions {
            reverse: scan.reverse,
            limit,
            first_pairs: limit,
            ..ScanOptions::default()
        };
        let spans = ranges[..count]
            .iter()
            .map(|range| KeyRange::new(range.start.clone(), range.end.clone()));
        let spans = Vec::from_iter(spans);
        let (ts, batches) = match &lock {
            Some(lock) => read_unblocked(&spans, options, lock).await?,
            None => (
                rt.snapshot().ts,
                read_short(&spans, options, rt.snapshot()).await?,
            ),
        };
        let mut read = Vec::with_capacity(batches.len());
        for batch in batches {
            let mut entries = Vec::with_capacity(batch.len());
            append_entries(batch, &mut entries, |entry| match &lock {
                Some(lock) => self.examine(entry, lock),
                None => self.find_row_key(entry, !self.covering()),
            })?;
            read.push(entries);
        }
        let complete = self.fetch_rows(&mut read, ts, rt).await?;
        if let Some(lock) = &lock {
            lock.validate_later(spans.into_iter().take(complete), ts, || self.predicate(lock));
        }
        let keys = ranges
            .iter()
            .map(|range| (range.start.clone(), range.end.clone()));
        self.prefetched.ranges.extend(keys.zip(read).take(complete));
        self.prefetched.misses += u8::from(complete == 0);
        Ok(complete)
    }

    /// Reads or locks the rows of as many leading ranges as fit in a batch, and returns their number.
    async fn fetch_rows(
        &mut self,
        ranges: &mut [Vec<Entry>],
        ts: Timestamp,
        rt: &Runtime<'_>,
    ) -> Result<usize> {
        let (statement, mut done) = (rt.env.statement, 0);
        let max_bytes_read = statement.bytes_read() + statement.batch_bytes();
        while done < ranges.len() && statement.bytes_read() < max_bytes_read {
            let mut room = self
                .fetch_size
                .limit(PREFETCHED_ENTRIES, &self.scan.table, statement);
            let fits =
                |entries: &&Vec<Entry>| room.checked_sub(entries.len()).map(|rest| room = rest).is_some();
            let count = ranges[done..].iter().take_while(fits).count();
            let group = &mut ranges[done..done + count];
            let mut keys = Vec::from_iter(group.iter().flatten().filter_map(|entry| entry.row_key.clone()));
            let rows = match rt.scan_lock(self.scan) {
                _ if count == 0 => break,
                None if keys.is_empty() => Vec::new(),
                None => rt.snapshot().batch_get(&keys).await?,
                Some(lock) => {
                    keys.extend(group.iter().flatten().map(|entry| entry.key.clone()));
                    let Ok(mut locked) = lock.try_keys(&keys, ts, false).await? else {
                        break;
                    };
                    self.prefetched.acquired.append(&mut locked.acquired);
                    locked.values
                }
            };
            let with_rows = group.iter_mut().flatten().filter(|entry| entry.row_key.is_some());
            with_rows.zip(rows).for_each(|(entry, row)| entry.row = row);
            record_size(group.iter().flatten(), &self.fetch_size, statement);
            done += count;
        }
        Ok(done)
    }
}
