//! An in-memory fake of a cluster of PD members and TiKV stores, for testing the TiKV client. It can inject
//! region errors, lost responses and delays.
//!
//! `FakeCluster` serves it on sockets. The simulator calls `pd_routes` and `store_routes` directly. A store
//! panics on the requests on which TiKV panics, and that fails the test even if the client's retry succeeds.

mod import;
mod in_process;
// The functions return the protocol's own error types, which are large.
#[allow(clippy::result_large_err)]
pub mod mvcc;
mod pd;
mod services;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_codec::memcomparable::encode_bytes;
use ilmenite_proto::metapb::{self, Peer, RegionEpoch};
use ilmenite_proto::{errorpb, kvrpcpb as pb};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use ilmenite_tikv::{TikvOptions, TikvStore};
pub use in_process::{Latency, connect_in_process};
use mvcc::Mvcc;
pub use pd::pd_routes;
pub use services::store_routes;

pub const CLUSTER: u64 = 77;

#[derive(Clone, Debug)]
pub struct FakeRegion {
    pub id: u64,
    pub start: Bytes,
    pub end: Bytes,
    pub epoch: RegionEpoch,
    pub leader: u64,
}

#[derive(Clone, Debug)]
pub enum FakeFault {
    /// Returns this region error without executing the request.
    Refuse(Box<errorpb::Error>),
    /// Executes the request, then returns this region error, like a leader that was replaced or removed.
    RefuseAfterExecution(Box<errorpb::Error>),
    /// Executes the request, then fails the call.
    LoseReply,
    /// Fails the call without executing the request.
    Fail,
    /// Fails the call with the status UNKNOWN and this message, like a TiKV import error, without executing
    /// the request.
    Status(&'static str),
    /// Executes the request after this delay.
    Delay(Duration),
    /// Executes the request after the token is cancelled.
    Hold(CancellationToken),
}

struct PlannedFault {
    method: &'static str,
    trouble: FakeFault,
    times: usize,
}

#[derive(Default)]
pub struct FakeClusterState {
    pub mvcc: Mvcc,
    pub regions: Vec<FakeRegion>,
    /// The store addresses, indexed by store ID minus one.
    pub stores: Vec<String>,
    /// The addresses of the PD members. `pd_leader` is the index of the leader.
    pub pds: Vec<String>,
    pub pd_leader: usize,
    last_ts: u64,
    next_id: u64,
    planned: Vec<PlannedFault>,
    pub calls: HashMap<&'static str, usize>,
    /// The (request source, resource group) pairs seen for each method.
    pub sources: HashMap<&'static str, BTreeSet<(String, String)>>,
    pub services: HashMap<String, (u64, i64)>,
    pub safe_point: u64,
    pub files: HashMap<Bytes, Vec<(Bytes, Bytes, u64)>>,
    /// The number of upcoming `ScanRegions` responses that omit a region.
    pub holes: usize,
    /// Whether PD omits the leader of a single region, as it does after a restart.
    pub hides_leaders: bool,
    /// The number of upcoming prewrites and commits that report a failure of the storage engine after they have
    /// been executed.
    pub engine_failures: usize,
    /// The method in which a store first panicked.
    pub panicked: Option<&'static str>,
    /// The latency of `connect_in_process`, and a store that it cannot reach.
    pub latency: Latency,
    pub unreachable: Option<u64>,
    /// Whether a destroyed range keeps its keys, as on a replica that applies its log afterwards and then leads.
    pub has_lagging_replica: bool,
    /// If set, PD gives scattered regions to the stores in turn. Each entry is a region with its remaining polls.
    pub scatters: Option<Vec<(u64, usize)>>,
    /// The leader of each `MultiIngest` that has reached one.
    pub ingest_leaders: Vec<u64>,
    /// The version that the stores report, if it is not the one that they imitate.
    pub version: Option<&'static str>,
}

pub type SharedClusterState = Arc<Mutex<FakeClusterState>>;

impl FakeClusterState {
    pub fn with_one_region() -> SharedClusterState {
        Arc::new(Mutex::new(FakeClusterState {
            regions: vec![FakeRegion {
                id: 1,
                start: Bytes::new(),
                end: Bytes::new(),
                epoch: RegionEpoch {
                    conf_ver: 1,
                    version: 1,
                },
                leader: 1,
            }],
            ..FakeClusterState::default()
        }))
    }

    /// Injects a fault into the next `times` calls of `method`, after the faults that are already pending.
    pub fn plan(&mut self, method: &'static str, times: usize, trouble: FakeFault) {
        self.planned.push(PlannedFault {
            method,
            trouble,
            times,
        });
    }

    pub fn calm(&mut self) {
        self.planned.clear();
        self.engine_failures = 0;
    }

    fn engine_failure(&mut self) -> Option<pb::KeyError> {
        self.engine_failures = self.engine_failures.checked_sub(1)?;
        Some(mvcc::abort("Engine(Error(Timeout(5s)))"))
    }

    pub fn timestamp(&mut self) -> u64 {
        let now = ilmenite_base::clock::wall_ms();
        self.last_ts = (now << 18).max(self.last_ts + 1);
        self.last_ts
    }

    fn id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id + 100
    }

    pub fn region_of(&self, key: &[u8]) -> &FakeRegion {
        self.regions.iter().find(|r| r.contains(key)).unwrap()
    }

    pub fn split(&mut self, at: &[u8]) {
        let id = self.id();
        let i = self.regions.iter().position(|r| r.contains(at)).unwrap();
        if self.regions[i].start == at {
            return;
        }
        let mut left = self.regions[i].clone();
        left.id = id;
        left.end = Bytes::copy_from_slice(at);
        left.epoch.version += 1;
        self.regions[i].start = left.end.clone();
        self.regions[i].epoch.version += 1;
        self.regions.insert(i, left);
    }

    /// Merges the region that starts at `at` into the preceding region.
    pub fn merge(&mut self, at: &[u8]) {
        let i = self.regions.iter().position(|r| r.start == at).unwrap();
        let gone = self.regions.remove(i);
        let into = &mut self.regions[i - 1];
        into.end = gone.end;
        into.epoch.version = into.epoch.version.max(gone.epoch.version) + 1;
    }

    pub fn lead(&mut self, key: &[u8], store: u64) {
        let i = self.regions.iter().position(|r| r.contains(key)).unwrap();
        self.regions[i].leader = store;
    }

    fn note_source(&mut self, method: &'static str, context: &pb::Context) {
        let of_method = self.sources.entry(method).or_default();
        let group = context.resource_control_context.clone().unwrap_or_default();
        of_method.insert((context.request_source.clone(), group.resource_group_name));
    }

    fn trouble(&mut self, method: &'static str) -> Option<FakeFault> {
        *self.calls.entry(method).or_default() += 1;
        let planned = self
            .planned
            .iter_mut()
            .find(|p| p.method == method && p.times > 0)?;
        planned.times -= 1;
        Some(planned.trouble.clone())
    }

    pub fn meta(&self, region: &FakeRegion) -> metapb::Region {
        metapb::Region {
            id: region.id,
            start_key: encode(&region.start),
            end_key: encode(&region.end),
            region_epoch: Some(region.epoch),
            peers: (1..=self.stores.len() as u64)
                .map(|store| peer(region.id, store))
                .collect(),
        }
    }

    /// Applies the region, store, leader and epoch checks that TiKV runs before executing a request.
    fn check(&self, store: u64, ctx: &pb::Context) -> Result<FakeRegion, Box<errorpb::Error>> {
        let mut e = errorpb::Error::default();
        let Some(region) = self.regions.iter().find(|r| r.id == ctx.region_id) else {
            e.region_not_found = Some(errorpb::RegionNotFound {
                region_id: ctx.region_id,
            });
            return Err(Box::new(e));
        };
        let asked = ctx.peer.unwrap_or_default();
        if asked.store_id != store {
            e.store_not_match = Some(errorpb::StoreNotMatch {
                request_store_id: asked.store_id,
                actual_store_id: store,
            });
        } else if region.leader != store {
            e.not_leader = Some(errorpb::NotLeader {
                region_id: region.id,
                leader: Some(peer(region.id, region.leader)),
            });
        } else if ctx.region_epoch != Some(region.epoch) {
            e.epoch_not_match = Some(errorpb::EpochNotMatch {
                current_regions: self.regions.iter().map(|r| self.meta(r)).collect(),
            });
        } else {
            return Ok(region.clone());
        }
        Err(Box::new(e))
    }
}

impl FakeRegion {
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && (self.end.is_empty() || key < &self.end[..])
    }
}

fn peer(region: u64, store: u64) -> Peer {
    Peer {
        id: region * 10 + store,
        store_id: store,
        ..Peer::default()
    }
}

pub fn encode(raw: &[u8]) -> Bytes {
    let mut out = Vec::new();
    if !raw.is_empty() {
        encode_bytes(raw, &mut out);
    }
    out.into()
}

/// The fake cluster. Dropping it closes its sockets.
pub struct FakeCluster {
    pub world: SharedClusterState,
    stops: Vec<CancellationToken>,
    pd_stops: Vec<CancellationToken>,
}

impl Drop for FakeCluster {
    fn drop(&mut self) {
        for stop in self.stops.iter().chain(&self.pd_stops) {
            stop.cancel();
        }
        if !std::thread::panicking() {
            assert_eq!(self.world.lock().panicked, None, "a store has panicked");
        }
    }
}

/// Runs a server on its own runtime, so that stopping it closes all of its connections.
fn serve(routes: Routes) -> (String, CancellationToken) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let listener = TcpListener::from_std(listener).unwrap();
            let serving = tonic::transport::Server::builder()
                .add_routes(routes)
                .serve_with_incoming(TcpListenerStream::new(listener));
            stopped.run_until_cancelled(serving).await.transpose().unwrap();
        });
    });
    (address, stop)
}

impl FakeCluster {
    pub async fn start(stores: usize) -> Self {
        Self::start_with(stores, 1).await
    }

    pub async fn start_with(stores: usize, pds: usize) -> Self {
        let world = FakeClusterState::with_one_region();
        let mut fake = FakeCluster {
            world: world.clone(),
            stops: Vec::new(),
            pd_stops: Vec::new(),
        };
        for store in 1..=stores as u64 {
            fake.start_store(store);
        }
        for pd in 0..pds {
            let (address, stop) = serve(pd_routes(world.clone(), pd));
            world.lock().pds.push(address);
            fake.pd_stops.push(stop);
        }
        fake
    }

    pub fn url(&self) -> String {
        format!("tikv://{}", self.world.lock().pds.join(","))
    }

    pub async fn connect(&self) -> Arc<TikvStore> {
        self.connect_with(options()).await
    }

    pub async fn connect_with(&self, options: TikvOptions) -> Arc<TikvStore> {
        Arc::new(TikvStore::connect(&self.url(), options).await.unwrap())
    }

    pub fn plan(&self, method: &'static str, times: usize, trouble: FakeFault) {
        self.world.lock().plan(method, times, trouble);
    }

    pub fn refuse(&self, method: &'static str, times: usize, fill: impl FnOnce(&mut errorpb::Error)) {
        let mut e = Box::<errorpb::Error>::default();
        fill(&mut e);
        self.plan(method, times, FakeFault::Refuse(e));
    }

    /// Lets each pending fault trigger at most `times` more times.
    pub fn limit_faults(&self, times: usize) {
        for planned in &mut self.world.lock().planned {
            planned.times = planned.times.min(times);
        }
    }

    /// Clears all pending injected faults.
    pub fn calm(&self) {
        self.world.lock().calm();
    }

    /// Returns the number of injected faults that have not been triggered yet.
    pub fn planned(&self) -> usize {
        self.world.lock().planned.iter().map(|p| p.times).sum()
    }

    pub fn calls(&self, method: &'static str) -> usize {
        self.world.lock().calls.get(method).copied().unwrap_or_default()
    }

    pub fn all_calls(&self) -> usize {
        self.world.lock().calls.values().sum()
    }

    /// Closes the store's listener and open connections. `revive_store` restarts it at a different address.
    pub fn kill_store(&self, store: u64) {
        self.stops[store as usize - 1].cancel();
    }

    pub fn revive_store(&mut self, store: u64) {
        self.start_store(store);
    }

    fn start_store(&mut self, store: u64) {
        let (address, stop) = serve(store_routes(self.world.clone(), store));
        let (i, mut world) = (store as usize - 1, self.world.lock());
        world.stores.truncate(self.stops.len());
        if i == world.stores.len() {
            world.stores.push(address);
            self.stops.push(stop);
        } else {
            world.stores[i] = address;
            self.stops[i] = stop;
        }
    }

    pub fn kill_pd(&self, pd: usize) {
        self.pd_stops[pd].cancel();
    }
}

pub fn options() -> TikvOptions {
    TikvOptions {
        connect_timeout: Duration::from_secs(60),
        call_timeout: Duration::from_secs(60),
        retry_time: Duration::from_secs(60),
        lock_ttl: Duration::from_secs(3),
        heartbeat_interval: Duration::from_millis(400),
        // The tests run GC rounds explicitly.
        gc: false,
        batches_requests: false,
        ..TikvOptions::default()
    }
}

/// The `retry_time` of a test that exhausts it. It also limits the requests that must succeed, so it allows
/// for a busy machine.
pub const SHORT_RETRY_TIME: Duration = Duration::from_secs(2);
