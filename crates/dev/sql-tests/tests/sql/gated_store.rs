//! Defines a store wrapper with which tests can observe, block and fail the full table scans of subtasks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::{
    ChangeFeed, ChangeFeedRequest, CommitRequest, GcHold, Ingest, KeyRange, KvBatch, LockRequest, LockedKeys,
    RangeLockRequest, Region, Result, Scan, ScanOptions, Store, StoreRef, Timestamp,
};
use tokio::sync::watch;

use super::ok;
use crate::testing::{Node, embedded_store};

/// A gate that lets a test observe and pause the full table scans of all nodes.
#[derive(Default)]
pub(super) struct ScanGate {
    pub is_shut: bool,
    /// Whether all scans after the first bypass the gate.
    pub holds_only_first_scan: bool,
    pub came: BTreeSet<usize>,
    /// The number of region lookups made by all nodes.
    pub surveyed: usize,
    /// The first key of each full table scan.
    pub starts: Vec<Bytes>,
    /// Whether one of those scans reads even the keys that are known to be deleted.
    pub reads_deleted_keys: bool,
    /// The position of the full table scan that fails, counted from 1.
    pub failing_scan: Option<usize>,
    /// Whether regions are reported with their real size, and in pages of normal length.
    pub has_real_regions: bool,
    /// Whether region lookups wait.
    pub holds_region_lookups: bool,
    /// The number of keys of other tables that each region reports.
    pub other_keys: u64,
    /// The number of job records that scans of the DDL history were allowed to return.
    pub history_limit: usize,
}

/// Starts a node whose full table scans pass through the returned gate, which is open.
pub(super) async fn gated_node() -> (Node, Arc<watch::Sender<ScanGate>>) {
    let directory = ilmenite_testkit::data_directory();
    let gate = Arc::new(watch::Sender::new(ScanGate::default()));
    let store = GatedSharedStore {
        store: embedded_store(directory.path()),
        node: 0,
        gate: gate.clone(),
    };
    let node = Node::open_on(Arc::new(store), directory).await;
    ok(&mut node.session(), "SET GLOBAL tidb_enable_auto_analyze = OFF").await;
    (node, gate)
}

/// Runs `sql`, and holds its job in the first full table scan until `meanwhile` has completed.
pub(super) async fn hold_at_first_scan(
    node: &Node,
    gate: &watch::Sender<ScanGate>,
    sql: &str,
    meanwhile: impl Future<Output = ()>,
) {
    gate.send_replace(ScanGate {
        is_shut: true,
        holds_only_first_scan: true,
        has_real_regions: true,
        ..ScanGate::default()
    });
    let held = async {
        gate.subscribe()
            .wait_for(|gate| !gate.starts.is_empty())
            .await
            .unwrap();
        meanwhile.await;
    };
    let release = async {
        let outcome = tokio::time::timeout(Duration::from_secs(120), held).await;
        gate.send_modify(|gate| gate.is_shut = false);
        outcome.expect("the job starts a scan and does not block the other statements");
    };
    let session = &mut node.session();
    tokio::join!(ok(session, sql), release);
}

/// One node's wrapper around the shared store. The wrapper sends full table scans through the gate and
/// reports every region as large enough to fill a page of a plan.
pub(super) struct GatedSharedStore {
    pub store: StoreRef,
    pub node: usize,
    pub gate: Arc<watch::Sender<ScanGate>>,
}

struct GatedTableScan(Box<dyn Scan>, watch::Receiver<ScanGate>);

#[boxed_async]
impl Scan for GatedTableScan {
    async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool> {
        self.1.wait_for(|gate| !gate.is_shut).await.unwrap();
        self.0.next_batch(batch).await
    }
}

#[boxed_async]
impl Store for GatedSharedStore {
    fn scan(&self, range: KeyRange, ts: Timestamp, options: ScanOptions) -> Result<Box<dyn Scan>> {
        if range.start.starts_with(b"i/ddl/history/") {
            self.gate.send_modify(|gate| gate.history_limit += options.limit);
        }
        let is_of_rows = options.bypass_cache && range.start.starts_with(b"t");
        let scan = self.store.scan(range.clone(), ts, options)?;
        if !is_of_rows {
            return Ok(scan);
        }
        let (mut fails, mut bypasses) = (false, false);
        self.gate.send_modify(|gate| {
            gate.came.insert(self.node);
            gate.reads_deleted_keys |= !options.skips_known_deletions;
            gate.starts.push(range.start);
            fails = gate.failing_scan == Some(gate.starts.len());
            bypasses = gate.holds_only_first_scan && gate.starts.len() > 1;
        });
        if fails {
            return Err(ilmenite_store::Error::Unavailable(
                "injected failure of a scan".into(),
            ));
        }
        if bypasses {
            return Ok(scan);
        }
        Ok(Box::new(GatedTableScan(scan, self.gate.subscribe())))
    }

    async fn regions(&self, range: &KeyRange) -> Result<Vec<Region>> {
        self.gate.send_modify(|gate| gate.surveyed += 1);
        let mut gate = self.gate.subscribe();
        gate.wait_for(|gate| !gate.holds_region_lookups).await.unwrap();
        let mut regions = self.store.regions(range).await?;
        for region in &mut regions {
            let gate = gate.borrow();
            region.approximate_keys += gate.other_keys;
            if !gate.has_real_regions {
                region.approximate_bytes = 128 << 20;
            }
        }
        Ok(regions)
    }

    async fn first_regions(&self, range: &KeyRange, limit: usize) -> Result<Vec<Region>> {
        let mut regions = self.regions(range).await?;
        regions.truncate(if self.gate.borrow().has_real_regions {
            limit
        } else {
            1
        });
        Ok(regions)
    }

    async fn timestamp(&self) -> Result<Timestamp> {
        self.store.timestamp().await
    }

    async fn begin_timestamp(&self) -> Result<Timestamp> {
        self.store.begin_timestamp().await
    }

    async fn get(&self, key: &[u8], ts: Timestamp) -> Result<Option<Bytes>> {
        self.store.get(key, ts).await
    }

    async fn batch_get(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>> {
        self.store.batch_get(keys, ts).await
    }

    async fn versions(&self, key: &[u8], since: Timestamp) -> Result<Vec<(Timestamp, Option<Bytes>)>> {
        self.store.versions(key, since).await
    }

    async fn lock(&self, request: LockRequest) -> Result<LockedKeys> {
        self.store.lock(request).await
    }

    async fn lock_range(&self, request: &RangeLockRequest<'_>) -> Result<Option<Bytes>> {
        self.store.lock_range(request).await
    }

    async fn unlock(&self, start_ts: Timestamp, keys: Option<&[Bytes]>) -> Result<()> {
        self.store.unlock(start_ts, keys).await
    }

    async fn commit(&self, request: CommitRequest) -> Result<Timestamp> {
        self.store.commit(request).await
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
