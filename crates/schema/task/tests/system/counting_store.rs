//! Defines a store wrapper that counts one node's operations on task rows.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::{
    ChangeFeed, ChangeFeedRequest, CommitRequest, GcHold, Ingest, KeyRange, KvBatch, LockRequest, LockedKeys,
    Region, Result, Scan, ScanOptions, Store, StoreRef, Timestamp,
};
use parking_lot::Mutex;

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Counts {
    pub requests: u64,
    pub rows_read: u64,
    /// The number of reads of a task's parameters.
    pub meta_reads: u64,
    /// The number of deleted queue entries that scans have passed.
    pub delete_markers: u64,
    pub conflicts: u64,
    /// The number of keys in the largest transaction.
    pub largest_commit: usize,
}

pub(crate) struct CountingStore {
    pub store: StoreRef,
    pub counts: Arc<Mutex<Counts>>,
}

impl CountingStore {
    fn count_reads<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        let mut counts = self.counts.lock();
        let keys: Vec<_> = keys.filter(|key| is_task_row(key)).collect();
        counts.requests += u64::from(!keys.is_empty());
        counts.rows_read += keys.len() as u64;
        counts.meta_reads += keys.iter().filter(|key| key.starts_with(b"i/task/m/")).count() as u64;
    }
}

fn is_task_row(key: &[u8]) -> bool {
    key.starts_with(b"i/task/")
}

/// Returns the sequence number in the key of a queue entry.
fn sequence(key: &[u8]) -> Option<u64> {
    let bytes = key.strip_prefix(b"i/task/q/")?.get(9..)?;
    Some(u64::from_be_bytes(bytes.try_into().ok()?))
}

struct CountingScan {
    scan: Box<dyn Scan>,
    counts: Arc<Mutex<Counts>>,
    /// For a scan of a queue, the sequence numbers that it covers, until it has returned a batch.
    sequences: Option<(u64, u64)>,
}

#[boxed_async]
impl Scan for CountingScan {
    async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool> {
        let has_rows = self.scan.next_batch(batch).await?;
        let mut counts = self.counts.lock();
        counts.rows_read += if has_rows { batch.len() as u64 } else { 0 };
        if let Some((start, end)) = self.sequences.take() {
            let first = if has_rows { sequence(batch.key(0)) } else { None };
            counts.delete_markers += first.unwrap_or(end) - start;
        }
        Ok(has_rows)
    }
}

#[boxed_async]
impl Store for CountingStore {
    async fn get(&self, key: &[u8], ts: Timestamp) -> Result<Option<Bytes>> {
        self.count_reads([key].into_iter());
        self.store.get(key, ts).await
    }

    async fn batch_get(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>> {
        self.count_reads(keys.iter().map(|key| &key[..]));
        self.store.batch_get(keys, ts).await
    }

    fn scan(&self, range: KeyRange, ts: Timestamp, options: ScanOptions) -> Result<Box<dyn Scan>> {
        if !is_task_row(&range.start) {
            return self.store.scan(range, ts, options);
        }
        self.counts.lock().requests += 1;
        Ok(Box::new(CountingScan {
            sequences: sequence(&range.start).zip(sequence(&range.end)),
            scan: self.store.scan(range, ts, options)?,
            counts: self.counts.clone(),
        }))
    }

    async fn commit(&self, request: CommitRequest) -> Result<Timestamp> {
        let keys = request
            .mutations
            .iter()
            .filter(|mutation| is_task_row(&mutation.key))
            .count();
        let result = self.store.commit(request).await;
        let mut counts = self.counts.lock();
        counts.requests += u64::from(keys > 0);
        counts.conflicts += u64::from(keys > 0 && result.is_err());
        counts.largest_commit = counts.largest_commit.max(keys);
        result
    }

    async fn timestamp(&self) -> Result<Timestamp> {
        self.store.timestamp().await
    }

    async fn begin_timestamp(&self) -> Result<Timestamp> {
        self.store.begin_timestamp().await
    }

    async fn versions(&self, key: &[u8], since: Timestamp) -> Result<Vec<(Timestamp, Option<Bytes>)>> {
        self.store.versions(key, since).await
    }

    async fn lock(&self, request: LockRequest) -> Result<LockedKeys> {
        self.store.lock(request).await
    }

    async fn unlock(&self, start_ts: Timestamp, keys: Option<&[Bytes]>) -> Result<()> {
        self.store.unlock(start_ts, keys).await
    }

    async fn regions(&self, range: &KeyRange) -> Result<Vec<Region>> {
        self.store.regions(range).await
    }

    async fn ingest(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn Ingest>> {
        self.store.ingest(range, ts).await
    }

    async fn delete_range(&self, range: KeyRange) -> Result<()> {
        self.store.delete_range(range).await
    }

    async fn set_gc_hold(&self, hold: GcHold) -> Result<()> {
        self.store.set_gc_hold(hold).await
    }

    async fn release_gc_hold(&self, id: &str) -> Result<()> {
        self.store.release_gc_hold(id).await
    }

    async fn gc_holds(&self) -> Result<Vec<GcHold>> {
        self.store.gc_holds().await
    }

    async fn changes(&self, request: ChangeFeedRequest) -> Result<Box<dyn ChangeFeed>> {
        self.store.changes(request).await
    }

    async fn gc_safe_point(&self) -> Result<Timestamp> {
        self.store.gc_safe_point().await
    }
}
