//! Records the key ranges that a transaction reads, in bounded memory. `txn/read_checks.rs` decides at the
//! commit which of them to validate.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use parking_lot::Mutex;

use crate::validation::{RangeRead, RowPredicate};
use crate::{Error, KeyRange, KvBatch, Result, Scan, ScanOptions, Timestamp};

/// The number of reads at which neighbouring ranges are merged. A merged range also covers the keys between
/// its parts, so it can cause a needless failure but cannot hide a change.
const MERGE_AT: usize = 1 << 17;
/// The maximum number of reads that may remain after merging. Only the strict reads of different statements
/// cannot be merged, so this limits the number of statements.
const MAX_READS: usize = 2 * MERGE_AT;
/// The length of the key prefix that all rows of a table share. Ranges are merged only within such a prefix.
pub(crate) const TABLE_PREFIX_BYTES: usize = 11;

/// The reason for recording a read, which determines how the read is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReadRole {
    /// The rows are not locked, so any change fails the commit.
    Strict,
    /// Locks or write conflicts protect the rows that the read found, so only a phantom fails the commit.
    Phantoms,
}

impl RangeRead {
    /// Extends this read to cover `other`, which does not start before it. Returns `false` if the two reads
    /// must stay separate.
    fn absorb(&mut self, other: &RangeRead) -> bool {
        // Validating a read from an earlier timestamp than its own misses a value that changed and changed
        // back. Only a strict read has to exclude that.
        if self.only_phantoms != other.only_phantoms
            || (!self.only_phantoms && self.ts != other.ts)
            || self.range.start.get(..TABLE_PREFIX_BYTES) != other.range.start.get(..TABLE_PREFIX_BYTES)
        {
            return false;
        }
        if !self.range.end.is_empty() && (other.range.end.is_empty() || other.range.end > self.range.end) {
            self.range.end = other.range.end.clone();
        }
        self.ts = self.ts.min(other.ts);
        if !matches!((&self.predicate, &other.predicate), (Some(a), Some(b)) if Arc::ptr_eq(a, b)) {
            self.predicate = None;
        }
        true
    }
}

#[derive(Default)]
pub(crate) struct ReadList {
    pub reads: Vec<RangeRead>,
    /// The number of reads that remained after the last merge.
    merged: usize,
    /// The number of merges so far. A merge reorders the reads.
    pub merges: u32,
    /// Whether reads were discarded because there were more than `MAX_READS`.
    pub overflowed: bool,
    /// The tables that SKIP LOCKED has scanned, each with the timestamp of the first such scan.
    skipping_scans: Vec<(i64, Timestamp)>,
}

impl ReadList {
    fn push(&mut self, read: RangeRead) {
        self.reads.push(read);
        if self.reads.len() >= MERGE_AT.max(2 * self.merged) {
            self.merge();
        }
    }

    fn note_skipping_scan(&mut self, table: i64, ts: Timestamp) {
        if !self.skipping_scans.iter().any(|(known, _)| *known == table) {
            self.skipping_scans.push((table, ts));
        }
    }

    /// Merges pairs of neighbouring reads, which halves their number at best.
    #[cold]
    fn merge(&mut self) {
        let group = |read: &RangeRead| (!read.only_phantoms).then_some(read.ts);
        self.reads
            .sort_by(|a, b| (group(a), &a.range.start).cmp(&(group(b), &b.range.start)));
        let mut has_absorbed = false;
        self.reads.dedup_by(|next, kept| {
            has_absorbed = !has_absorbed && kept.absorb(next);
            has_absorbed
        });
        if self.reads.len() > MAX_READS {
            (self.reads, self.overflowed) = (Vec::new(), true);
        }
        self.merged = self.reads.len();
        self.merges = self.merges.wrapping_add(1);
    }
}

#[derive(Default)]
pub(crate) struct ReadLists {
    pub earlier: ReadList,
    /// The reads of the current attempt of a statement, which are discarded if the statement is retried.
    pub current: ReadList,
}

impl ReadLists {
    pub(crate) fn keep_current(&mut self) {
        let current = std::mem::take(&mut self.current);
        self.earlier.overflowed |= current.overflowed;
        for (table, ts) in current.skipping_scans {
            self.earlier.note_skipping_scan(table, ts);
        }
        for read in current.reads {
            self.earlier.push(read);
        }
    }

    /// Removes and returns all reads. Fails if some could not be recorded.
    pub(crate) fn take(&mut self) -> Result<Vec<RangeRead>> {
        self.keep_current();
        match std::mem::take(&mut self.earlier) {
            list if list.overflowed => Err(Error::Invalid(format!(
                "cannot commit, because the transaction has read more than {MAX_READS} separate key ranges; \
                 split it into smaller transactions"
            ))),
            list => Ok(list.reads),
        }
    }
}

/// A shared handle to the reads of one transaction.
#[derive(Clone, Default)]
pub struct ReadLog(pub(crate) Arc<Mutex<ReadLists>>);

impl ReadLog {
    /// Records that SKIP LOCKED has scanned a range of `table` at `ts`. The range itself is not validated.
    pub fn note_skipping_scan(&self, table: i64, ts: Timestamp) {
        self.0.lock().current.note_skipping_scan(table, ts);
    }

    /// Returns the timestamp at which an earlier statement first scanned `table` with SKIP LOCKED.
    pub fn first_skipping_scan(&self, table: i64) -> Option<Timestamp> {
        let lists = self.0.lock();
        let mut scans = lists.earlier.skipping_scans.iter();
        scans.find(|(known, _)| *known == table).map(|(_, ts)| *ts)
    }

    /// Returns a recorder for the reads of one operator.
    pub fn recorder(
        &self,
        role: ReadRole,
        ts: Timestamp,
        predicate: Option<Arc<dyn RowPredicate>>,
    ) -> ReadRecorder {
        ReadRecorder {
            log: self.clone(),
            role,
            ts,
            predicate,
        }
    }
}

/// Adds reads with the same role, timestamp and predicate to a [`ReadLog`].
#[derive(Clone)]
pub struct ReadRecorder {
    log: ReadLog,
    role: ReadRole,
    ts: Timestamp,
    predicate: Option<Arc<dyn RowPredicate>>,
}

impl ReadRecorder {
    pub fn record_ranges(&self, ranges: impl IntoIterator<Item = KeyRange>) {
        let mut lists = self.log.0.lock();
        for range in ranges.into_iter().filter(|range| !range.is_empty()) {
            let read = RangeRead {
                range,
                ts: self.ts,
                predicate: self.predicate.clone(),
                only_phantoms: self.role == ReadRole::Phantoms,
            };
            lists.current.push(read);
        }
    }

    pub fn record_keys<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>) {
        self.record_ranges(keys.into_iter().map(KeyRange::point));
    }

    /// Wraps a scan of `range`. When the scan is dropped, it records the part of the range that it has
    /// returned, so a query with a `LIMIT` does not depend on the keys that it never reached.
    pub fn record_scan(&self, scan: Box<dyn Scan>, range: KeyRange, options: ScanOptions) -> Box<dyn Scan> {
        Box::new(RecordedScan {
            scan,
            recorder: self.clone(),
            range,
            reverse: options.reverse,
            remaining: options.limit,
            last_key: None,
            is_complete: false,
        })
    }
}

struct RecordedScan {
    scan: Box<dyn Scan>,
    recorder: ReadRecorder,
    range: KeyRange,
    reverse: bool,
    /// The number of pairs that the scan's limit still allows.
    remaining: usize,
    last_key: Option<Bytes>,
    /// Whether the scan reached the end of its range, rather than its limit.
    is_complete: bool,
}

#[boxed_async]
impl Scan for RecordedScan {
    async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool> {
        let more = self.scan.next_batch(batch).await?;
        if !more {
            self.is_complete = self.remaining > 0;
        } else if let Some(last) = batch.len().checked_sub(1) {
            self.remaining = self.remaining.saturating_sub(batch.len());
            self.last_key = Some(Bytes::copy_from_slice(batch.key(last)));
        }
        Ok(more)
    }
}

impl Drop for RecordedScan {
    fn drop(&mut self) {
        let mut range = std::mem::take(&mut self.range);
        match self.last_key.take() {
            _ if self.is_complete => {}
            None => return,
            Some(last) if self.reverse => range.start = last,
            Some(last) => range.end = KeyRange::point(last).end,
        }
        self.recorder.record_ranges([range]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(table: u8, row: usize) -> Vec<u8> {
        [&[table; TABLE_PREFIX_BYTES][..], &row.to_be_bytes()].concat()
    }

    #[test]
    fn merged_reads_cover_every_key_at_its_own_timestamp_and_no_other_table() {
        let log = ReadLog::default();
        let place = |row: usize| (1 + 2 * (row % 2) as u8, Timestamp(1 + row as u64 % 3));
        let rows = 3 * MERGE_AT / 2;
        for row in 0..rows {
            let (table, ts) = place(row);
            let recorder = log.recorder(ReadRole::Strict, ts, None);
            recorder.record_keys([&key(table, row)[..]]);
        }
        let reads = log.0.lock().take().unwrap();
        assert!(reads.len() < MERGE_AT);
        for row in (0..rows).step_by(9973) {
            let (table, ts) = place(row);
            let (read_key, other_key) = (key(table, row), key(2, row));
            let mut all = reads.iter();
            assert!(!all.clone().any(|read| read.range.contains(&other_key)));
            assert!(all.any(|read| read.ts == ts && read.range.contains(&read_key)));
        }
    }

    #[test]
    fn too_many_reads_that_cannot_be_merged_fail_the_commit() {
        let log = ReadLog::default();
        let range = KeyRange::point(key(1, 1));
        for ts in 0..2 * MAX_READS as u64 {
            let recorder = log.recorder(ReadRole::Strict, Timestamp(ts), None);
            recorder.record_ranges([range.clone()]);
        }
        assert!(matches!(log.0.lock().take(), Err(Error::Invalid(_))));
    }
}
