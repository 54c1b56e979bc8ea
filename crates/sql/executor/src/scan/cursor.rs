//! The position of a running scan in its key ranges.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use ilmenite_error::Result;
use ilmenite_plan::{AccessPath, BytesRange, SkipScanSpec};
use ilmenite_store::{KeyRange, KvBatch, Scan, ScanOptions};

use super::{FIRST_FETCH, MAX_FETCH, TableAccess};
use crate::locking::LockingCursor;
use crate::result::Row;
use crate::runtime::{MemoryGuard, Runtime};

/// The maximum number of keys in one batched point lookup.
const POINTS_PER_BATCH: usize = 1024;
/// The memory overhead of one stored key in bytes, excluding the key itself.
const SEEN_KEY_BYTES: usize = 48;
/// The batch size in bytes for a scan that is expected to return few rows.
const SMALL_BATCH_BYTES: usize = 16 << 10;

/// The number of entries after which a scan reads batches of the usual size.
const MAX_SMALL_BATCH: usize = 4096;
/// The first batch of a lookup that its first match decides, if it is estimated at many more entries.
const FIRST_MATCH_BATCH: usize = 2;

/// The state of a scan that may end early, and therefore reads batches that start small and grow.
pub(super) struct SmallBatches {
    /// The size of the first batch, and the number of entries up to the end of the current one.
    first: usize,
    total: usize,
    /// The number of entries that the current batch still lacks.
    missing: usize,
    /// The range of the open scan.
    range: Option<BytesRange>,
}

/// Returns the part of `range` that a scan has not read when it has returned `batch`, if there is any.
fn rest_of(mut range: BytesRange, batch: &KvBatch, reverse: bool) -> Option<BytesRange> {
    let (last, _) = batch.iter().last()?;
    match reverse {
        true => range.end = last.to_vec(),
        false => range.start = [last, &[0]].concat(),
    }
    (range.start < range.end).then_some(range)
}

/// The record keys already fetched, used to deduplicate the entries of a multi-valued index.
#[derive(Default)]
pub(super) struct FetchedRowKeys {
    keys: HashSet<Bytes>,
    memory: Option<MemoryGuard>,
}

impl FetchedRowKeys {
    pub(super) fn leave_new(&mut self, keys: &mut Vec<Bytes>, rt: &Runtime<'_>) -> Result<()> {
        keys.retain(|key| self.keys.insert(key.clone()));
        let taken: usize = keys.iter().map(|key| key.len() + SEEN_KEY_BYTES).sum();
        let memory = self.memory.get_or_insert_with(|| MemoryGuard::new(rt));
        Ok(memory.grow(taken as u64)?)
    }
}

/// The cursor of a running scan.
pub(crate) struct TableScanCursor {
    pub(super) ranges: VecDeque<BytesRange>,
    pub(super) points: bool,
    pub(super) open: Option<Box<dyn Scan>>,
    /// The cursor of a locking scan, and the number of rows that its range may still return.
    pub(super) locking: Option<(Box<LockingCursor>, usize)>,
    /// The record keys found in the index whose rows have not been fetched yet.
    pub(super) pending: VecDeque<Bytes>,
    /// The record keys already fetched, if the index can return a row more than once.
    pub(super) seen: Option<FetchedRowKeys>,
    pub(super) fetch: usize,
    /// The keys of the current lookup whose rows did not fit in the last batch.
    pub(super) unfetched: Vec<Bytes>,
    /// The number of key-value pairs that the scan may still read under a pushed-down LIMIT. A LIMIT is
    /// pushed down only if no filter discards rows.
    pub(super) remaining: u64,
    /// Whether the caller discards the scan's result if `remaining` reaches zero.
    pub(super) is_budgeted: bool,
    pub(super) left: Option<Row>,
    pub(super) options: ScanOptions,
    pub(super) small_batches: Option<SmallBatches>,
}

impl TableScanCursor {
    pub(crate) fn new(access: &TableAccess<'_>, ranges: Vec<BytesRange>, left: Option<Row>) -> Self {
        let scan = access.scan;
        let points = access.is_point() && ranges.iter().all(|range| range.point);
        let seen = access.may_repeat(&ranges).then(FetchedRowKeys::default);
        let mut ranges: VecDeque<BytesRange> = ranges.into();
        if scan.reverse {
            ranges = ranges.into_iter().rev().collect();
        }
        let remaining = scan.limit.unwrap_or(u64::MAX);
        let key_only = scan.columns.is_empty()
            && scan.raw_slot.is_none()
            && scan.filter.is_empty()
            && scan.index_filter.is_empty()
            && matches!(scan.path, AccessPath::Table { .. });
        let per_range = scan.limit_per_range.filter(|_| scan.returns_every_entry());
        let options = ScanOptions {
            reverse: scan.reverse,
            key_only,
            limit: usize::try_from(per_range.unwrap_or(remaining)).unwrap_or(usize::MAX),
            batch_bytes: if scan.scan_rows < 200.0 || scan.limit.is_some_and(|limit| limit < 200) {
                SMALL_BATCH_BYTES
            } else {
                ScanOptions::default().batch_bytes
            },
            ..ScanOptions::default()
        };
        let is_decided_early = access.wanted == 1 && scan.scan_rows > (4 * FIRST_MATCH_BATCH) as f64;
        let first_batch = (scan.forecast.early_end.map(|end| end.first_batch))
            .or(is_decided_early.then_some(FIRST_MATCH_BATCH))
            .filter(|_| scan.limit.or(per_range).is_none() && scan.skip.is_none());
        TableScanCursor {
            small_batches: first_batch.map(|size| SmallBatches {
                first: size,
                total: size,
                missing: size,
                range: None,
            }),
            ranges,
            points,
            open: None,
            locking: None,
            pending: VecDeque::new(),
            seen,
            fetch: FIRST_FETCH,
            unfetched: Vec::new(),
            remaining,
            is_budgeted: false,
            left,
            options,
        }
    }

    /// Performs one step of a loose index scan: reads the range's first entry, then narrows the range to skip
    /// the rest of that entry's group.
    async fn first_of_group(
        &mut self,
        mut range: BytesRange,
        skip: &SkipScanSpec,
        access: &mut TableAccess<'_>,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
    ) -> Result<()> {
        let reverse = self.options.reverse;
        let options = ScanOptions {
            limit: 1,
            batch_bytes: SMALL_BATCH_BYTES,
            // A group that needs a second seek anyway is found by a forward one, which is faster.
            reverse: reverse && skip.within.is_none(),
            ..self.options
        };
        let mut scan =
            access.read_range(KeyRange::new(range.start.clone(), range.end.clone()), options, rt)?;
        let mut batch = KvBatch::new();
        scan.next_batch(&mut batch).await?;
        let Some((key, _)) = batch.iter().next() else {
            return Ok(());
        };
        let keys = &access.scan.readers.keys;
        let group = keys.beginning(key, skip.columns, skip.past_nulls)?;
        match options.reverse {
            true => range.end = group.to_vec(),
            false => range.start = ilmenite_codec::prefix_next(group),
        }
        if range.start < range.end {
            self.ranges.push_front(range);
        }
        let Some(within) = &skip.within else {
            return access.take_batch(batch, None, rt, &mut self.pending, out).await;
        };
        let mut ranges = keys.ranges_in_group((group, skip.columns), within, &rt.eval)?;
        if !reverse {
            ranges.reverse();
            // The group's first entry is often within the bound already.
            access.take_batch(batch, None, rt, &mut self.pending, out).await?;
        }
        let mut limit = 1;
        while out.is_empty()
            && let Some(range) = ranges.pop()
        {
            rt.env.statement.turn().await?;
            let (keys, mut batch) = (
                KeyRange::new(range.start.clone(), range.end.clone()),
                KvBatch::new(),
            );
            let mut scan = access.read_range(
                keys,
                ScanOptions {
                    limit,
                    reverse,
                    ..options
                },
                rt,
            )?;
            scan.next_batch(&mut batch).await?;
            ranges.extend(rest_of(range, &batch, reverse));
            access.take_batch(batch, None, rt, &mut self.pending, out).await?;
            limit = (2 * limit).min(MAX_SMALL_BATCH);
        }
        Ok(())
    }

    fn open_range(&mut self, range: BytesRange, access: &TableAccess<'_>, rt: &Runtime<'_>) -> Result<()> {
        let mut options = self.options;
        options.limit = options
            .limit
            .min(usize::try_from(self.remaining).unwrap_or(usize::MAX));
        if let Some(small) = &mut self.small_batches {
            options.limit = options.limit.min(small.missing);
            small.range = Some(range.clone());
        }
        self.open = Some(access.read_range(KeyRange::new(range.start, range.end), options, rt)?);
        Ok(())
    }

    /// Accounts for a batch of the open scan. Returns whether it completes a small batch, and so ends that scan.
    fn ends_small_batch(&mut self, batch: &KvBatch) -> bool {
        let Some(small) = &mut self.small_batches else {
            return false;
        };
        small.missing = small.missing.saturating_sub(batch.len());
        if small.missing > 0 {
            return false;
        }
        if let Some(rest) = small
            .range
            .take()
            .and_then(|range| rest_of(range, batch, self.options.reverse))
        {
            self.ranges.push_front(rest);
        }
        // Each batch is half as large as all earlier batches together, which bounds unnecessary reads.
        (small.missing, self.open) = (small.first.max(small.total / 2).max(FIRST_MATCH_BATCH), None);
        small.total += small.missing;
        self.small_batches.take_if(|small| small.total > MAX_SMALL_BATCH);
        true
    }

    /// Fills `unfetched` with the keys of the next point lookups if it is empty, and returns its length.
    fn next_points(&mut self, access: &TableAccess<'_>) -> usize {
        if self.unfetched.is_empty() {
            let ranges = self.ranges.drain(..self.ranges.len().min(POINTS_PER_BATCH));
            self.unfetched = ranges.map(|range| access.point_key(range)).collect();
        }
        self.unfetched.len()
    }

    fn is_between_ranges(&self) -> bool {
        let is_reading = self.open.is_some() || self.locking.is_some();
        !is_reading && !self.ranges.is_empty() && self.pending.is_empty() && self.unfetched.is_empty()
    }

    /// Appends the rows of the leading ranges that are or can be prefetched, and returns whether there is such a range.
    /// A join prefetches for all of its cursors.
    async fn step_prefetched(
        &mut self,
        access: &mut TableAccess<'_>,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
    ) -> Result<bool> {
        // A single range is worth it only if that saves the preview of a locking scan.
        let is_worthwhile =
            rt.scan_lock(access.scan).is_some() || (self.ranges.len() > 1 && self.small_batches.is_none());
        if self.left.is_none() && is_worthwhile {
            access.prefetch(self.ranges.make_contiguous(), rt).await?;
        }
        let (mut entries, before) = (Vec::new(), self.ranges.len());
        while let Some(found) = self.ranges.front().and_then(|range| access.prefetched.get(range)) {
            entries.extend_from_slice(found);
            self.ranges.pop_front();
        }
        let (acquired, left) = (
            std::mem::take(&mut access.prefetched.acquired),
            self.left.as_deref(),
        );
        if left.is_none() {
            access.prefetched.clear();
        }
        rt.env.statement.count_rows_scanned(access.scan, entries.len());
        access.emit(&mut entries, acquired, &|_| left, rt, out).await?;
        Ok(self.ranges.len() < before)
    }

    /// Replaces the contents of `out` with the next non-empty batch. Returns `false` at the end.
    pub(crate) async fn next(
        &mut self,
        access: &mut TableAccess<'_>,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
    ) -> Result<bool> {
        if access.awaits_searches() {
            Box::pin(access.run_searches(rt)).await?;
        }
        out.clear();
        while out.is_empty() {
            rt.env.statement.turn().await?;
            if self.remaining == 0
                && (self.pending.is_empty() && self.unfetched.is_empty() || self.is_budgeted)
            {
                return Ok(false);
            }
            let lock = rt.scan_lock(access.scan);
            if self.points {
                if self.unfetched.is_empty() && self.ranges.is_empty() {
                    return Ok(false);
                }
                let count = self
                    .next_points(access)
                    .min(lock.map_or(usize::MAX, |_| access.wanted));
                let (keys, lefts) = (
                    &self.unfetched[..count],
                    self.left.as_deref().map(|left| vec![left; count]),
                );
                let processed = access.get_rows(keys, lefts.as_deref(), rt, out, None).await?;
                self.unfetched.drain(..processed);
                continue;
            }
            if self.is_between_ranges()
                && access.may_prefetch(rt)
                && Box::pin(self.step_prefetched(access, rt, out)).await?
            {
                continue;
            }
            if let Some(lock) = lock {
                match self.step_locked(access, lock, out).await? {
                    true => continue,
                    false => return Ok(false),
                }
            }
            if !self.unfetched.is_empty() {
                let processed = access
                    .fetch(&self.unfetched, self.left.as_deref(), rt, out)
                    .await?;
                self.unfetched.drain(..processed);
                continue;
            }
            if self.pending.len() >= self.fetch
                || (self.open.is_none() && self.ranges.is_empty() && !self.pending.is_empty())
            {
                let count = self.pending.len().min(self.fetch);
                self.unfetched = self.pending.drain(..count).collect();
                if let Some(seen) = &mut self.seen {
                    seen.leave_new(&mut self.unfetched, rt)?;
                }
                self.fetch = (self.fetch * 4).min(MAX_FETCH);
                continue;
            }
            if self.open.is_none() {
                let Some(range) = self.ranges.pop_front() else {
                    return Ok(false);
                };
                if let Some(skip) = &access.scan.skip {
                    Box::pin(self.first_of_group(range, skip, access, rt, out)).await?;
                    continue;
                }
                self.open_range(range, access, rt)?;
            }
            let mut batch = KvBatch::new();
            let more = match &mut self.open {
                Some(scan) => scan.next_batch(&mut batch).await?,
                None => false,
            };
            if !more {
                self.open = None;
                continue;
            }
            self.remaining = self.remaining.saturating_sub(batch.len() as u64);
            let ends_batch = self.ends_small_batch(&batch);
            access
                .take_batch(batch, self.left.as_deref(), rt, &mut self.pending, out)
                .await?;
            if ends_batch && !self.pending.is_empty() {
                self.fetch = self.pending.len().min(MAX_FETCH);
            }
            if self.remaining == 0 {
                self.open = None;
                self.ranges.clear();
            }
        }
        Ok(true)
    }
}
