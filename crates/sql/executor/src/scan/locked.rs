//! Turns the keys and entries that a locking scan has locked into rows.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_error::{Error, Result};
use ilmenite_store::{self as store, KeyRange, LockKind, RangeRead, RowPredicate, validate_reads};
use ilmenite_types::Datum;

use super::{TableAccess, TableScanCursor};
use crate::backfill::BatchRange;
use crate::locking::{Entry, EntryRules, LockingCursor, ScanLock, record_size};
use crate::read_tracking::ScanPredicate;
use crate::result::Row;
use crate::runtime::{Runtime, detach, holds_now};

impl EntryRules for TableAccess<'_> {
    fn examine(&mut self, entry: &mut Entry, lock: &ScanLock<'_>) -> Result<()> {
        let (Some(reader), eval) = (self.entries(), &lock.rt.eval) else {
            return Ok(());
        };
        // As in MySQL, only a query uses index condition pushdown to avoid locking a row.
        if !self.scan.index_filter.is_empty()
            && self.scan.raw_slot.is_none()
            && reader.is_read(&entry.key, &entry.value)?
        {
            let left = self.outer_row.take();
            let (row, _) =
                self.read_entry(reader, left.as_deref(), &entry.key, &entry.value, &eval.time_zone)?;
            // `emit` evaluates the filter again, and reports its errors and warnings.
            let warnings = eval.warnings.mark();
            entry.is_rejected = holds_now(&self.scan.index_filter, &row, eval) == Ok(false);
            eval.warnings.back_to(&warnings);
            self.outer_row = left;
        }
        self.find_row_key(entry, !self.covering() || lock.kind == LockKind::Exclusive)
    }

    fn predicate(&mut self, lock: &ScanLock<'_>) -> Option<Arc<dyn RowPredicate>> {
        let scan = self.shared.filter(|scan| !scan.filter.is_empty())?;
        let create = || Arc::new(ScanPredicate::new(scan, &lock.rt.eval)) as Arc<dyn RowPredicate>;
        Some(self.predicate.get_or_insert_with(create).clone())
    }
}

/// The rules for locking the entries of a FULLTEXT index, without their rows.
struct WordEntries;

impl EntryRules for WordEntries {
    fn examine(&mut self, _: &mut Entry, _: &ScanLock<'_>) -> Result<()> {
        Ok(())
    }

    fn predicate(&mut self, _: &ScanLock<'_>) -> Option<Arc<dyn RowPredicate>> {
        None
    }
}

/// Restarts the statement if the locked `ranges` have changed since its full-text searches read them.
async fn check_searched(ranges: Vec<KeyRange>, lock: &ScanLock<'_>) -> Result<()> {
    let (ts, now) = (lock.search_view().ts, lock.latest().await?.ts);
    let read = |range| RangeRead {
        range,
        ts,
        predicate: None,
        only_phantoms: false,
    };
    let reads: Vec<RangeRead> = ranges.into_iter().map(read).collect();
    match validate_reads(&**lock.rt.env.store, &reads, now).await {
        Err(store::Error::SerializationFailure { .. }) => Err(Error::write_conflict(ts, now)),
        checked => Ok(checked?),
    }
}

impl TableAccess<'_> {
    /// Rejects an index entry that the scan does not read. Otherwise sets its `row_key` if the scan `needs_row`.
    pub(super) fn find_row_key(&self, entry: &mut Entry, needs_row: bool) -> Result<()> {
        if let Some(reader) = self.entries() {
            entry.is_rejected |= !reader.is_read(&entry.key, &entry.value)?;
            if needs_row && !entry.is_rejected {
                entry.row_key = Some(reader.row_key(&entry.key, &entry.value)?.into());
            }
        }
        Ok(())
    }

    /// Locks the words that the scan's searches have read, so that no matching row can appear.
    pub(super) async fn lock_searched_words(&self, lock: &ScanLock<'_>) -> Result<()> {
        let ranges: Vec<KeyRange> = self
            .searches
            .iter()
            .flat_map(|result| result.read_ranges())
            .collect();
        for range in &ranges {
            let mut cursor = LockingCursor::new(range.clone(), lock);
            while cursor.next(lock, &mut WordEntries, usize::MAX).await?.is_some() {}
        }
        check_searched(ranges, lock).await
    }

    /// Works like `get_rows`, for a scan that takes locks.
    pub(super) fn get_locked_rows<'f>(
        &'f mut self,
        keys: &'f [Bytes],
        lefts: Option<&'f [&[Datum]]>,
        lock: ScanLock<'f>,
        out: &'f mut Vec<Row>,
        mut origins: Option<&'f mut Vec<usize>>,
    ) -> BoxFuture<'f, Result<usize>> {
        Box::pin(async move {
            let keys = self.leading(keys, lock.rt);
            let mut locked = lock.lock_keys(keys).await?;
            lock.rt
                .env
                .statement
                .count_rows_read(locked.values.iter().flatten().count());
            let mut entries = Vec::with_capacity(keys.len());
            for (key, value) in keys.iter().zip(locked.values) {
                let mut entry = Entry {
                    key: key.clone(),
                    is_rejected: value.is_none(),
                    value: value.unwrap_or_default(),
                    ..Entry::default()
                };
                if !entry.is_rejected {
                    self.examine(&mut entry, &lock)?;
                }
                entries.push(entry);
            }
            let row_keys: Vec<Bytes> = entries.iter().filter_map(|entry| entry.row_key.clone()).collect();
            if !row_keys.is_empty() {
                let rows = lock.lock_keys(&row_keys).await?;
                locked.acquired.extend(rows.acquired);
                let mut skipped = Vec::new();
                for (entry, row) in entries
                    .iter_mut()
                    .filter(|entry| entry.row_key.is_some())
                    .zip(rows.values)
                {
                    (entry.is_rejected, entry.row) = (row.is_none() && lock.skips_locked(), row);
                    if entry.is_rejected {
                        skipped.extend(locked.acquired.extract_if(.., |key| *key == entry.key));
                    }
                }
                lock.unlock(&skipped).await?;
            }
            record_size(entries.iter(), &self.fetch_size, lock.rt.env.statement);
            self.emit(
                &mut entries,
                locked.acquired,
                &|at| lefts.map(|lefts| lefts[at]),
                lock.rt,
                out,
            )
            .await?;
            if let Some(origins) = &mut origins {
                origins.extend((0..entries.len()).filter(|at| !entries[*at].is_rejected));
            }
            Ok(keys.len())
        })
    }

    /// Appends the rows of the entries that pass the filters to `out`, and marks the others as rejected. Under
    /// READ COMMITTED, it releases the `acquired` locks of the rejected entries.
    pub(super) async fn emit<'l>(
        &mut self,
        entries: &mut [Entry],
        mut acquired: Vec<Bytes>,
        left_of: &(dyn Fn(usize) -> Option<&'l [Datum]> + Sync),
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
    ) -> Result<()> {
        let (lock, zone, first) = (rt.scan_lock(self.scan), &rt.eval.time_zone, out.len());
        if let Some(lock) = lock.as_ref().filter(|_| self.scan.fulltext.is_some()) {
            let rows = entries.iter().filter(|entry| !entry.is_rejected);
            let rows = rows.map(|entry| KeyRange::point(&entry.row_key.as_ref().unwrap_or(&entry.key)[..]));
            Box::pin(check_searched(rows.collect(), lock)).await?;
        }
        for (at, entry) in entries.iter_mut().enumerate() {
            if entry.is_rejected {
                continue;
            }
            let row = match (self.entries(), &entry.row_key, &entry.row) {
                (None, ..) => self.read_row(left_of(at), &entry.key, &entry.value, zone)?,
                (_, Some(key), None) => return Err(self.dangling(key)),
                (_, Some(key), Some(row)) if !self.covering() => {
                    self.read_row(left_of(at), key, row, zone)?
                }
                (Some(reader), ..) => {
                    self.read_entry(reader, left_of(at), &entry.key, &entry.value, zone)?
                        .0
                }
            };
            let before = out.len();
            if holds_now(&self.scan.index_filter, &row, &rt.eval)? {
                self.keep(row, rt, out).await?;
            }
            entry.is_rejected = out.len() == before;
        }
        let kept = out.len() - first;
        if kept * 8 < entries.len() {
            out[first..].iter_mut().for_each(|row| detach(row));
        }
        if let Some(lock) = lock.filter(|lock| kept < entries.len() && !lock.keeps_rejected()) {
            let mut needed = ahash::AHashSet::new();
            for entry in entries.iter().filter(|entry| !entry.is_rejected) {
                needed.extend(entry.row_key.iter().chain([&entry.key]));
            }
            acquired.retain(|key| !needed.contains(key));
            lock.unlock(&acquired).await?;
        }
        Ok(())
    }
}

impl TableScanCursor {
    /// Puts the rows of the next step of a locking scan into the empty `out`. Returns `false` at the end. A loose
    /// index scan reads all rows here, because it must lock them anyway.
    pub(super) fn step_locked<'f>(
        &'f mut self,
        access: &'f mut TableAccess<'_>,
        lock: ScanLock<'f>,
        out: &'f mut Vec<Row>,
    ) -> BoxFuture<'f, Result<bool>> {
        Box::pin(async move {
            let (cursor, remaining) = match &mut self.locking {
                Some(cursor) => cursor,
                unset => {
                    let Some(range) = self.ranges.pop_front() else {
                        return Ok(false);
                    };
                    if !access.scan.index_filter.is_empty() {
                        access.outer_row.clone_from(&self.left);
                    }
                    let cursor = LockingCursor::new(KeyRange::new(range.start, range.end), &lock);
                    let limit = access
                        .scan
                        .limit_per_range
                        .and_then(|rows| usize::try_from(rows).ok());
                    unset.insert((Box::new(cursor), limit.unwrap_or(usize::MAX).max(1)))
                }
            };
            let wanted = access.wanted.min(*remaining);
            let batch = access.batch_range(lock.rt);
            cursor.max_entries = batch.map_or(usize::MAX, BatchRange::remaining_rows);
            let Some((mut entries, acquired)) = cursor.next(&lock, access, wanted).await? else {
                self.locking = None;
                return Ok(true);
            };
            let sizes = entries.iter().map(|entry| entry.key.len() + entry.value.len());
            if batch.is_some_and(|batch| batch.add(sizes, cursor.position())) {
                *remaining = 0;
                self.ranges.clear();
            }
            lock.rt
                .env
                .statement
                .count_rows_scanned(access.scan, entries.len());
            if let Some(seen) = &mut self.seen {
                for entry in &mut entries {
                    let mut new = Vec::from_iter(entry.row_key.clone());
                    seen.leave_new(&mut new, lock.rt)?;
                    entry.is_rejected |= entry.row_key.is_some() && new.is_empty();
                }
            }
            let left = self.left.as_deref();
            access
                .emit(&mut entries, acquired, &|_| left, lock.rt, out)
                .await?;
            if access.scan.limit_per_range.is_some() {
                *remaining = remaining.saturating_sub(out.len());
            }
            self.locking.take_if(|(_, remaining)| *remaining == 0);
            Ok(true)
        })
    }
}
