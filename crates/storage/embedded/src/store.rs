//! The implementation of the `Store` trait for the embedded engine.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;

use crate::change_feed;
use crate::commit;
use crate::core::Core;
use crate::damage::PartitionNamer;
use crate::delete_range::delete_range;
use crate::directory_format;
use crate::gc::GcHoldRow;
use crate::gc_holds;
use crate::ingest::EmbeddedIngest;
use crate::locking;
use crate::lookup;
use crate::maintenance::collect_garbage;
use crate::metrics::count_conflict;
use crate::open;
use crate::options::EmbeddedOptions;
use crate::read;
use crate::regions::regions;
use crate::scan::{EmbeddedScan, RenewedScan};
use crate::staged::EmbeddedStage;
use ilmenite_fjall_internals::hidden_api;
use ilmenite_fjall_internals::sst::seal_long_memtables;
use ilmenite_store::cluster_version::{self, StandbyReports, StoreVersions};
use ilmenite_store::{
    ChangeFeed, ChangeFeedRequest, CommitRequest, Error, GcHold, Ingest, KeyRange, KvBatch, LockRequest,
    LockedKeys, RangeLockRequest, Region, Result, RunSupport, Scan, ScanOptions, StagedWrites, Store,
    Timestamp, WriteBlock, WriteRun,
};

/// The number of keys above which `batch_get` tries a batched lookup without consulting the range cache
/// first.
const MANY_KEYS: usize = 64;
/// The duration of a commit's write after which the disk is reported as not working.
const READINESS_STALL: std::time::Duration = std::time::Duration::from_secs(10);

/// The embedded store. Dropping it has the same effect as `close`, except that errors are only logged.
pub struct EmbeddedStore {
    pub(crate) core: Arc<Core>,
}

impl EmbeddedStore {
    /// Opens the store at `path`, creating it if the directory is missing or empty. Possible errors include
    /// `Locked`, `Damaged`, `DiskFull` and `Io`.
    pub fn open(path: impl Into<PathBuf>, options: EmbeddedOptions) -> Result<Self> {
        let core = open::open(path.into(), options, ilmenite_base::clock::wall_ms)?;
        Ok(EmbeddedStore { core })
    }

    /// Runs one garbage collection round on every keyspace that has any garbage, and returns the number of
    /// versions removed. This call blocks.
    pub fn run_gc(&self) -> Result<u64> {
        self.core.check_open()?;
        collect_garbage(&self.core, true)
    }

    /// Waits until a failed write has made the store read-only and the disk has recovered, so that reopening
    /// the store would help. Reads continue in the meantime.
    pub async fn wants_reopening(&self) {
        self.core.failure.passed().await;
    }

    /// Sets the function that names tables and indexes in reports of corrupt data.
    pub fn name_partitions_with(&self, namer: PartitionNamer) {
        self.core.keyspaces.compactions.damage.set_namer(namer);
    }

    /// Returns the values of `keys`, and subtracts the size of the uncached ones from `budget`. If that reaches
    /// zero, the result is incomplete.
    fn values(&self, keys: &[Bytes], ts: Timestamp, budget: &mut usize) -> Result<Vec<Option<Bytes>>> {
        let Core { keyspaces, .. } = &*self.core;
        self.core.check_open()?;
        self.core.gc.check_readable(ts)?;
        let (mut values, mut missed) = (vec![None; keys.len()], Vec::new());
        for (at, key) in keys.iter().enumerate() {
            // A large set of keys is unlikely to be entirely in the range cache.
            match (keys.len() <= MANY_KEYS)
                .then(|| read::get_cached(keyspaces, key, ts))
                .flatten()
            {
                Some(value) => values[at] = value,
                None => missed.push(at),
            }
        }
        if missed.is_empty() {
            return Ok(values);
        }
        let view = keyspaces.view();
        self.core.gc.check_readable(ts)?;
        let mut keep = |at: usize, value: Option<Bytes>| {
            *budget = budget.saturating_sub(value.as_ref().map_or(0, Bytes::len));
            values[at] = value;
            *budget > 0
        };
        if missed.len() < keyspaces.thresholds.min_lookups {
            // These reads also fill the range cache.
            for at in missed {
                if !keep(at, read::get(keyspaces, &view, &keys[at], ts)?) {
                    break;
                }
            }
        } else {
            let wanted = Vec::from_iter(missed.iter().map(|at| &keys[*at]));
            let visit =
                |at: usize, _, value: Option<&[u8]>| keep(missed[at], value.map(Bytes::copy_from_slice));
            lookup::for_each_version((keyspaces, &view), &wanted, ts, visit)?;
        }
        Ok(values)
    }

    async fn commit_with(&self, mut request: CommitRequest, runs: Vec<WriteRun>) -> Result<Timestamp> {
        self.core.check_open()?;
        let reads = std::mem::take(&mut request.reads);
        let watch = (!reads.is_empty()).then(|| self.core.transactions.watches.watch(reads));
        if let Some(watch) = &watch {
            let now = self.core.oracle.timestamp()?;
            let validated = Box::pin(ilmenite_store::validate_reads(self, watch.reads(), now)).await;
            validated.inspect_err(count_conflict)?;
        }
        commit::commit(&self.core, request, runs, watch).await
    }
}

#[boxed_async]
impl RunSupport for EmbeddedStore {
    fn try_lock_blocks(&self, start_ts: Timestamp, blocks: &[Arc<WriteBlock>]) -> bool {
        locking::try_lock_blocks(&self.core, start_ts, blocks)
    }

    fn keep_locked_runs(&self, start_ts: Timestamp, runs: Vec<WriteRun>) {
        self.core.transactions.locks.keep_runs(start_ts, runs);
    }

    fn are_absent(&self, start_ts: Timestamp, keys: &[&[u8]]) -> Result<bool> {
        locking::are_absent(&self.core, start_ts, keys)
    }

    async fn commit_runs(&self, request: CommitRequest, runs: Vec<WriteRun>) -> Result<Timestamp> {
        self.commit_with(request, runs).await
    }
}

impl Drop for EmbeddedStore {
    fn drop(&mut self) {
        if let Err(e) = open::close(&self.core) {
            tracing::error!(error = %e, "closing the store failed");
        }
    }
}

#[boxed_async]
impl Store for EmbeddedStore {
    /// Returns `true`, because this process holds the lock on the directory.
    fn exclusive(&self) -> bool {
        true
    }

    async fn timestamp(&self) -> Result<Timestamp> {
        self.core.check_open()?;
        self.core.oracle.timestamp()
    }

    async fn begin_timestamp(&self) -> Result<Timestamp> {
        self.core.begin().await
    }

    async fn get(&self, key: &[u8], ts: Timestamp) -> Result<Option<Bytes>> {
        let Core { keyspaces, gc, .. } = &*self.core;
        self.core.check_open()?;
        gc.check_readable(ts)?;
        if let Some(value) = read::get_cached(keyspaces, key, ts) {
            return Ok(value);
        }
        let view = keyspaces.view();
        gc.check_readable(ts)?;
        read::get(keyspaces, &view, key, ts)
    }

    async fn batch_get(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>> {
        let mut unlimited = usize::MAX;
        self.values(keys, ts, &mut unlimited)
    }

    async fn batch_get_within(
        &self,
        keys: &[Bytes],
        ts: Timestamp,
        max_bytes: usize,
    ) -> Result<Option<Vec<Option<Bytes>>>> {
        let mut budget = max_bytes.saturating_add(1);
        let values = self.values(keys, ts, &mut budget)?;
        Ok((budget > 0).then_some(values))
    }

    fn scan(&self, range: KeyRange, ts: Timestamp, options: ScanOptions) -> Result<Box<dyn Scan>> {
        self.core.check_open()?;
        let keyspaces = self.core.keyspaces.clone();
        if options.bypass_cache && !options.reverse {
            let partitions = keyspaces.overlapping(&range);
            let partitions = partitions.iter().map(|keyspace| &keyspace.inner);
            seal_long_memtables(partitions, keyspaces.thresholds.max_memtable_entries);
        }
        let view = keyspaces.view();
        let scan = EmbeddedScan::new(keyspaces, view, &range, ts, options);
        // Check the safe point after taking the snapshot, because garbage collection cannot remove versions
        // from an open snapshot.
        self.core.gc.check_readable(ts)?;
        Ok(Box::new(RenewedScan::new(self.core.scans.clone(), scan)))
    }

    async fn read_ranges(
        &self,
        ranges: &mut VecDeque<KeyRange>,
        ts: Timestamp,
        batch: &mut KvBatch,
        batch_bytes: usize,
        first_only: bool,
    ) -> Result<()> {
        self.core.check_open()?;
        batch.clear();
        while !ranges.is_empty() && batch.bytes() < batch_bytes {
            if !lookup::read_ranges(&self.core, ranges, ts, batch, batch_bytes, first_only)? {
                ilmenite_store::read_first_ranges(self, ranges, ts, batch, batch_bytes, first_only).await?;
            }
        }
        Ok(())
    }

    async fn versions(&self, key: &[u8], since: Timestamp) -> Result<Vec<(Timestamp, Option<Bytes>)>> {
        self.core.check_open()?;
        let view = self.core.keyspaces.view();
        self.core.gc.check_readable(since)?;
        read::versions(&self.core.keyspaces, &view, key, since)
    }

    async fn changes(&self, request: ChangeFeedRequest) -> Result<Box<dyn ChangeFeed>> {
        change_feed::open(&self.core, request)
    }

    async fn lock(&self, request: LockRequest) -> Result<LockedKeys> {
        locking::lock_keys(&self.core, request).await
    }

    async fn lock_range(&self, request: &RangeLockRequest<'_>) -> Result<Option<Bytes>> {
        locking::lock_range(self, request).await
    }

    fn has_range_locks(&self) -> bool {
        true
    }

    fn has_shared_locks(&self) -> bool {
        true
    }

    async fn unlock(&self, start_ts: Timestamp, keys: Option<&[Bytes]>) -> Result<()> {
        match keys {
            Some(keys) => self.core.transactions.locks.unlock(start_ts, Some(keys)),
            None => {
                // Roll back the staged writes before releasing the locks, so that waiting transactions do not
                // find them still active.
                self.core.keyspaces.staged.roll_back(start_ts);
                self.core.transactions.end(start_ts);
                if let Some(log) = self.core.sync_log() {
                    log.check_decided(start_ts)?;
                }
            }
        }
        Ok(())
    }

    fn stage(&self, start_ts: Timestamp) -> Option<Box<dyn StagedWrites>> {
        Some(Box::new(EmbeddedStage::new(self.core.clone(), start_ts)))
    }

    fn run_support(&self) -> Option<&dyn RunSupport> {
        Some(self)
    }

    fn is_unchanged_since(&self, key: &[u8], ts: Timestamp) -> bool {
        let keyspaces = &self.core.keyspaces;
        keyspaces.change_times.last(keyspaces.partition_of(key)) <= ts
    }

    async fn commit(&self, request: CommitRequest) -> Result<Timestamp> {
        self.commit_with(request, Vec::new()).await
    }

    async fn regions(&self, range: &KeyRange) -> Result<Vec<Region>> {
        self.core.check_open()?;
        regions(&self.core.keyspaces, range)
    }

    /// Returns a timestamp that no commit has, because the change feed recognizes ingests by their
    /// timestamps.
    async fn ingest_timestamp(&self) -> Result<Timestamp> {
        self.core.check_open()?;
        self.core.oracle.begin_many(2).await
    }

    async fn has_staged_writes_at(&self, range: &KeyRange, ts: Timestamp) -> bool {
        self.core.keyspaces.staged.has_uncommitted_at(range, ts).await
    }

    async fn ingest(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn Ingest>> {
        self.core.check_open()?;
        let ingest = EmbeddedIngest::new(self.core.clone(), range, ts)?;
        let writing = self.core.pending.join(&self.core.keyspaces.staged, ts)?;
        if writing.is_none() {
            change_feed::records::add_ingest(&self.core, ts).await?;
        }
        Ok(Box::new(ingest.pending(writing)))
    }

    fn pending_ingests(&self) -> Option<&dyn ilmenite_store::PendingIngests> {
        Some(&*self.core)
    }

    async fn delete_range(&self, range: KeyRange) -> Result<()> {
        self.core.check_open()?;
        let core = self.core.clone();
        // Use a blocking thread, because dropping a keyspace takes milliseconds and deleting a large part of
        // a keyspace takes seconds.
        let work = tokio::task::spawn_blocking(move || delete_range(&core, &range));
        work.await
            .unwrap_or_else(|e| Err(Error::Bug(format!("delete range: {e}"))))
    }

    fn disk_shortfall(&self) -> u64 {
        let reserve = self.core.options.reserve_disk_bytes;
        crate::disk_space::free_bytes(&self.core.path).map_or(0, |free| reserve.saturating_sub(free))
    }

    fn reserve_at(&self, dir: &std::path::Path) -> Option<u64> {
        crate::disk_space::share_a_disk(&self.core.path, dir).then_some(self.core.options.reserve_disk_bytes)
    }

    fn is_disk_working(&self) -> bool {
        self.core
            .keyspaces
            .health
            .check_responsive(READINESS_STALL)
            .is_ok()
    }

    fn shipping(&self) -> Option<ilmenite_store::LogShippingStatus> {
        self.core.log.as_ref().map(|log| log.shipping())
    }

    async fn begin_switchover(&self) -> Result<ilmenite_store::Switchover> {
        self.core.check_open()?;
        let log = self.core.log.as_ref();
        log.ok_or_else(ilmenite_store::Switchover::unavailable)?
            .request_switchover()
            .await
    }

    async fn cluster_versions(&self, reports: StandbyReports) -> Result<Option<StoreVersions>> {
        self.core.check_open()?;
        if let (Some(log), StandbyReports::Latest) = (&self.core.log, reports) {
            log.read_standby_reports().await?;
        }
        Ok(Some(StoreVersions {
            current: directory_format::version(&self.core.path, &self.core.keyspaces.meta)?,
            newest: cluster_version::newest(),
            standbys: self.shipping().unwrap_or_default().standbys,
        }))
    }

    async fn raise_cluster_version(&self, version: u32) -> Result<()> {
        self.core.check_open()?;
        directory_format::raise(&self.core, version).await
    }

    fn usage(&self) -> Option<ilmenite_store::StoreResourceUsage> {
        let db = &self.core.keyspaces.db;
        Some(ilmenite_store::StoreResourceUsage {
            cache_bytes: hidden_api::block_cache_bytes(db),
            cache_limit_bytes: hidden_api::block_cache_limit_bytes(db),
            disk_free_bytes: crate::disk_space::free_bytes(&self.core.path).ok()?,
        })
    }

    async fn set_gc_hold(&self, hold: GcHold) -> Result<()> {
        let row = GcHoldRow {
            id: hold.id,
            ts: hold.ts,
            until_ms: None,
        };
        gc_holds::set(&self.core, row).await
    }

    async fn release_gc_hold(&self, id: &str) -> Result<()> {
        gc_holds::release(&self.core, id).await
    }

    async fn gc_holds(&self) -> Result<Vec<GcHold>> {
        let holds = self.core.gc.holds().into_iter();
        let hold = |row: GcHoldRow| GcHold {
            id: row.id,
            ts: row.ts,
        };
        Ok(holds.map(hold).collect())
    }

    fn set_gc_retention(&self, retention: ilmenite_store::GcRetention) {
        self.core.gc.set_retention(retention);
    }

    async fn gc_safe_point(&self) -> Result<Timestamp> {
        Ok(self.core.gc.safe_point())
    }

    async fn close(&self) -> Result<()> {
        let core = self.core.clone();
        tokio::task::spawn_blocking(move || open::close(&core))
            .await
            .unwrap_or_else(|e| Err(Error::Bug(format!("close: {e}"))))
    }
}

/// The numbers of active transactions, running ingests and locked keys in this process. Tests use them to
/// detect leaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OpenResourceCounts {
    pub transactions: usize,
    pub ingests: usize,
    pub locked_keys: usize,
}

impl EmbeddedStore {
    pub fn unfinished(&self) -> OpenResourceCounts {
        OpenResourceCounts {
            transactions: self.core.transactions.count(),
            ingests: self.core.gc.ingests(),
            locked_keys: self.core.transactions.locks.count(),
        }
    }
}
