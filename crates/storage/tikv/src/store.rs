//! `TikvStore`, the implementation of the `Store` trait for TiKV.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::cluster_version::{StandbyReports, StoreVersions};
use ilmenite_store::{
    ChangeFeed, ChangeFeedRequest, CommitRequest, Coprocessor, CoprocessorRequest, CoprocessorStream,
    FallibleIter, GcHold, Ingest, KeyRange, LockKind, LockRequest, LockedKeys, RangeLockRequest, Region,
    Result, Scan, ScanOptions, SpillDir, SpillSupport, SpilledWrites, Store, Timestamp,
};

use crate::change_feed;
use crate::channel::Dialer;
use crate::cluster::Cluster;
use crate::coprocessor::TikvCoprocessorStream;
use crate::gc::Gc;
use crate::ingest::TikvIngest;
use crate::lock::Engine;
use crate::options::{TikvOptions, parse_url};
use crate::pd::Pd;
use crate::registry::Registry;
use crate::resolve::ReadView;
use crate::scan::TikvScan;
use crate::version::{check_ingests_are_safe, has_shared_locks};

/// The maximum time that `close` waits for running commits and cleanups.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A client of a TiKV cluster or of an `ilmenite store` server.
pub struct TikvStore {
    engine: Arc<Engine>,
    gc: Arc<Gc>,
    has_coprocessor: Arc<AtomicBool>,
    is_replicated: bool,
    /// Whether a store was too old for ingests when this client connected.
    had_old_store: bool,
}

impl TikvStore {
    /// Connects to the cluster within `options.connect_timeout`. `url` lists the PD addresses as
    /// `tikv://HOST:PORT[,HOST:PORT…]`.
    ///
    /// Fails with `Invalid` for a bad URL or bad TLS files. Fails with `Unavailable`, listing the problem
    /// with each address, if no PD responds.
    pub fn connect(url: &str, options: TikvOptions) -> BoxFuture<'_, Result<Self>> {
        // The future is boxed, like other crate entry points that the binary awaits. Otherwise, all code that
        // this function awaits would be compiled as part of the crate that polls it, which is ultimately the
        // binary.
        Box::pin(async move {
            let endpoints = parse_url(url)?;
            let dialer = Dialer::new(&options)?;
            let options = Arc::new(options);
            let pd = Pd::connect(endpoints, dialer.clone(), options.clone()).await?;
            let stores = pd.stores().await?;
            let engine = Arc::new(Engine {
                has_shared_locks: has_shared_locks(&stores),
                queues: Default::default(),
                claims: Default::default(),
                registry: Arc::new(Registry::new(
                    options.max_transaction_lock_bytes,
                    options.max_lock_bytes,
                )),
                cluster: Arc::new(Cluster::new(pd, dialer, options)),
            });
            let gc = Arc::new(Gc::new(engine.clone()));
            gc.refresh().await?;
            let unsafe_ingests = check_ingests_are_safe(&stores).err();
            if let Some(error) = &unsafe_ingests {
                tracing::warn!("{error}");
            }
            engine.cluster.background.spawn(gc.clone().run());
            let is_replicated = stores.windows(2).any(|pair| pair[0].address != pair[1].address);
            if is_replicated && engine.cluster.options.gc {
                engine.cluster.keep_system_ranges_separate();
            }
            Ok(TikvStore {
                engine,
                gc,
                has_coprocessor: Arc::new(AtomicBool::new(true)),
                is_replicated,
                had_old_store: unsafe_ingests.is_some(),
            })
        })
    }

    /// Returns whether the cluster had several store processes when this client connected. Such a cluster
    /// survives the failure of a store, but its regions are unavailable until they have elected new leaders.
    pub fn is_replicated(&self) -> bool {
        self.is_replicated
    }

    fn cluster(&self) -> &Arc<Cluster> {
        &self.engine.cluster
    }

    fn check_can_commit(&self, request: &CommitRequest) -> Result<()> {
        self.cluster().check_open()?;
        // TiKV answers reads below the safe point, with whatever versions are left.
        let oldest = request.reads.iter().map(|read| read.ts).min();
        oldest.map_or(Ok(()), |oldest| self.gc.check_readable(oldest))
    }

    /// Renews this node's service safe point in PD immediately instead of at the next `gc_interval`.
    pub async fn register(&self) -> Result<()> {
        self.cluster().check_open()?;
        self.gc.register().await
    }

    /// Runs a garbage collection round immediately. Returns the new safe point if it advanced.
    pub async fn run_gc(&self) -> Result<Option<Timestamp>> {
        self.cluster().check_open()?;
        self.gc.register().await?;
        self.gc.round(true).await
    }
}

impl Drop for TikvStore {
    /// Signals the background tasks to stop without waiting for them. Use `close` to wait.
    fn drop(&mut self) {
        self.engine.cluster.stop.cancel();
    }
}

#[boxed_async]
impl SpillSupport for TikvStore {
    async fn spill_locks(&self, start_ts: Timestamp, dir: &Arc<SpillDir>) -> Result<()> {
        self.engine.spill_locks(start_ts, dir).await
    }

    async fn commit_spilled(&self, request: CommitRequest, writes: SpilledWrites) -> Result<Timestamp> {
        self.check_can_commit(&request)?;
        self.engine.commit_with(request, Some(writes)).await
    }
}

impl Coprocessor for TikvStore {
    fn send(&self, request: CoprocessorRequest) -> Result<Box<dyn CoprocessorStream>> {
        self.cluster().check_open()?;
        self.gc.check_readable(request.ts)?;
        let stream =
            TikvCoprocessorStream::new(self.cluster().clone(), self.has_coprocessor.clone(), request)?;
        Ok(Box::new(stream))
    }
}

#[boxed_async]
impl Store for TikvStore {
    async fn timestamp(&self) -> Result<Timestamp> {
        self.cluster().check_open()?;
        self.cluster().timestamp().await
    }

    async fn begin_timestamp(&self) -> Result<Timestamp> {
        self.cluster().check_open()?;
        let ts = self.cluster().timestamp().await?;
        self.engine.registry.begin(ts);
        Ok(ts)
    }

    async fn get(&self, key: &[u8], ts: Timestamp) -> Result<Option<Bytes>> {
        self.cluster().check_open()?;
        self.gc.check_readable(ts)?;
        self.cluster().get(key, ts, ReadView::default()).await
    }

    async fn recent_timestamp(&self) -> Result<Timestamp> {
        Ok(self.cluster().pd.last_timestamp())
    }

    /// Returns the maximum timestamp, at which TiKV reads the newest version of a key without a call to PD.
    async fn point_read_timestamp(&self) -> Result<Timestamp> {
        Ok(Timestamp::MAX)
    }

    async fn batch_get(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>> {
        self.cluster().check_open()?;
        self.gc.check_readable(ts)?;
        self.cluster().batch_get(keys, ts, ReadView::default()).await
    }

    fn scan(&self, range: KeyRange, ts: Timestamp, options: ScanOptions) -> Result<Box<dyn Scan>> {
        self.cluster().check_open()?;
        self.gc.check_readable(ts)?;
        Ok(Box::new(TikvScan::new(
            self.cluster().clone(),
            range,
            ts,
            options,
            ReadView::default(),
        )))
    }

    fn coprocessor(&self) -> Option<&dyn Coprocessor> {
        match self.has_coprocessor.load(Ordering::Relaxed) {
            true => Some(self),
            false => None,
        }
    }

    async fn versions(&self, key: &[u8], since: Timestamp) -> Result<Vec<(Timestamp, Option<Bytes>)>> {
        self.cluster().check_open()?;
        self.gc.check_readable(since)?;
        self.cluster().versions_of(key, since).await
    }

    async fn changes(&self, request: ChangeFeedRequest) -> Result<Box<dyn ChangeFeed>> {
        self.cluster().check_open()?;
        change_feed::open(self.cluster(), &self.gc, request).await
    }

    async fn lock(&self, request: LockRequest) -> Result<LockedKeys> {
        self.cluster().check_open()?;
        self.engine.lock(request).await
    }

    async fn lock_range(&self, request: &RangeLockRequest<'_>) -> Result<Option<Bytes>> {
        self.cluster().check_open()?;
        self.engine.first_blocked_key(request).await
    }

    async fn contended_keys(
        &self,
        start_ts: Timestamp,
        keys: &BTreeMap<Bytes, Option<Bytes>>,
        kind: LockKind,
    ) -> Result<Vec<Bytes>> {
        self.cluster().check_open()?;
        self.engine.contended_keys(start_ts, keys, kind).await
    }

    fn has_shared_locks(&self) -> bool {
        self.engine.has_shared_locks
    }

    fn max_row_bytes(&self) -> Option<usize> {
        Some(crate::key::MAX_ROW_BYTES)
    }

    async fn unlock(&self, start_ts: Timestamp, keys: Option<&[Bytes]>) -> Result<()> {
        self.engine.unlock(start_ts, keys).await
    }

    async fn commit(&self, request: CommitRequest) -> Result<Timestamp> {
        self.check_can_commit(&request)?;
        self.engine.commit(request).await
    }

    fn keys_leaving_lock_records(&self, start_ts: Timestamp) -> Result<FallibleIter<'static, Bytes>> {
        let Some(txn) = self.engine.registry.get(start_ts) else {
            return Ok(Box::new(std::iter::empty()));
        };
        Ok(Box::new(txn.sorted_locks()?.filter_map(|lock| {
            lock.map(|(key, held)| (held.kind == LockKind::Exclusive).then_some(key))
                .transpose()
        })))
    }

    fn spill_support(&self) -> Option<&dyn SpillSupport> {
        Some(self)
    }

    async fn regions(&self, range: &KeyRange) -> Result<Vec<Region>> {
        self.first_regions(range, usize::MAX).await
    }

    async fn first_regions(&self, range: &KeyRange, limit: usize) -> Result<Vec<Region>> {
        self.cluster().check_open()?;
        self.cluster().regions_of(range, limit).await
    }

    async fn approximate_size(&self, range: &KeyRange) -> Result<ilmenite_store::RangeSize> {
        self.cluster().check_open()?;
        self.cluster().approximate_size(range).await
    }

    async fn split_regions(&self, keys: Vec<Bytes>) -> Result<ilmenite_store::RegionSplit> {
        self.cluster().check_open()?;
        self.cluster().split_and_scatter(keys).await
    }

    async fn ingest_timestamp(&self) -> Result<Timestamp> {
        self.cluster().check_open()?;
        self.cluster().pd.timestamps(2).await
    }

    async fn ingest(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn Ingest>> {
        self.cluster().check_open()?;
        if self.had_old_store {
            check_ingests_are_safe(&self.cluster().pd.stores().await?)?;
        }
        Ok(Box::new(TikvIngest::open(self.engine.clone(), range, ts).await?))
    }

    async fn delete_range(&self, range: KeyRange) -> Result<()> {
        self.delete_ranges(vec![range]).await
    }

    async fn delete_ranges(&self, ranges: Vec<KeyRange>) -> Result<()> {
        self.cluster().check_open()?;
        self.cluster().delete_ranges(ranges).await
    }

    async fn clear_ranges(&self, ranges: Vec<KeyRange>) -> Result<()> {
        self.delete_ranges(ranges.clone()).await?;
        for range in ranges {
            self.cluster().delete_through_raft(range).await?;
        }
        Ok(())
    }

    async fn set_gc_hold(&self, hold: GcHold) -> Result<()> {
        self.cluster().check_open()?;
        self.gc.set_hold(hold).await
    }

    async fn release_gc_hold(&self, id: &str) -> Result<()> {
        self.cluster().check_open()?;
        self.gc.release_hold(id).await
    }

    async fn gc_holds(&self) -> Result<Vec<GcHold>> {
        self.cluster().check_open()?;
        self.gc.holds().await
    }

    fn set_gc_retention(&self, retention: ilmenite_store::GcRetention) {
        self.gc.set_retention(retention);
    }

    async fn gc_safe_point(&self) -> Result<Timestamp> {
        self.cluster().check_open()?;
        self.gc.refresh().await
    }

    async fn group(&self) -> Result<Option<ilmenite_store::StoreGroup>> {
        self.cluster().pd.group().await
    }

    async fn begin_switchover(&self) -> Result<ilmenite_store::Switchover> {
        self.cluster().pd.begin_switchover().await
    }

    async fn cluster_versions(&self, reports: StandbyReports) -> Result<Option<StoreVersions>> {
        self.cluster().pd.cluster_versions(reports).await
    }

    async fn raise_cluster_version(&self, version: u32) -> Result<()> {
        self.cluster().pd.raise_cluster_version(version).await
    }

    async fn close(&self) -> Result<()> {
        let cluster = self.cluster();
        cluster.stop.cancel();
        cluster.background.close();
        if tokio::time::timeout(CLOSE_TIMEOUT, cluster.background.wait())
            .await
            .is_err()
        {
            tracing::warn!(
                "the store closed while cleanups were still running; remaining locks will expire after \
                 their TTL"
            );
        }
        Ok(())
    }
}
