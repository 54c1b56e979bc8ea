//! Starts a test cluster of one store process and several SQL node processes, and injects faults into the
//! store.

use std::fs::OpenOptions;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ilmenite_codec::key::{HandleRef, index_range, record_key};
use ilmenite_codec::memcomparable::encode_bytes;
use ilmenite_proto::ilmenitepb::chaos_request::Action;
use ilmenite_proto::ilmenitepb::ilmenite_client::IlmeniteClient;
use ilmenite_proto::ilmenitepb::{
    ChaosRequest, ChaosResponse, ClearFaults, Fault, FaultKind, MergeRegions, SplitRegion, TransferLeader,
};
use ilmenite_proto::kvrpcpb::{Context, LockInfo, ScanLockRequest};
use ilmenite_proto::metapb;
use ilmenite_proto::pdpb::{self, pd_client::PdClient};
use ilmenite_proto::tikvpb::tikv_client::TikvClient;
use ilmenite_testkit::{by_tier, data_directory};
use mysql_async::{Conn, Opts};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use super::{Program, Server, files_below, reserve_port, run};

/// The duration of a fault that the test clears itself. The fault injection API requires a duration.
pub(crate) const FAULT_MS: u64 = 360_000;

/// Returns the lease of a node that is started with `lease_arg`. The long tier uses the server's default.
pub(crate) fn lease() -> Duration {
    Duration::from_secs(by_tier(6, 15))
}

/// Returns the server argument for a short test that waits for a node's lease to expire. Other tests keep the
/// default, because a node on a busy machine may fail to renew a short lease.
pub(crate) fn lease_arg() -> String {
    format!("--node-lease-ms={}", lease().as_millis())
}

/// An `ilmenite store` process with its own directory and port.
pub(crate) struct StoreProcess {
    dir: TempDir,
    port: u16,
    args: Vec<String>,
    /// The program of the next start.
    pub program: Program,
    child: Option<Child>,
}

impl StoreProcess {
    pub(crate) async fn start(args: &[&str]) -> StoreProcess {
        let mut store = StoreProcess::stopped(args);
        store.restart().await;
        store
    }

    pub(crate) fn stopped(args: &[&str]) -> StoreProcess {
        StoreProcess {
            dir: data_directory(),
            // Pick a fixed port, because clients must find the store at the same address after a restart.
            port: reserve_port(),
            args: args.iter().map(ToString::to_string).collect(),
            program: Program::Current,
            child: None,
        }
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    pub(crate) fn url(&self) -> String {
        format!("tikv://127.0.0.1:{}", self.port)
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("store.log")
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    fn completed_starts(&self) -> usize {
        self.log().matches("store is ready for connections").count()
    }

    pub(crate) async fn restart(&mut self) {
        let before = self.spawn();
        self.ready(before).await;
    }

    /// Starts the process without waiting for it. Returns the argument for `ready`.
    pub(crate) fn spawn(&mut self) -> usize {
        assert!(self.child.is_none(), "it runs already");
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log_path())
            .expect("a log file");
        let before = self.completed_starts();
        let mut command = self.program.command();
        command.arg("store").arg("--path").arg(self.data_dir());
        command.args(["--listen", &self.address()]).args(&self.args);
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        self.child = Some(child.expect("the store's binary runs"));
        before
    }

    pub(crate) async fn ready(&mut self, before: usize) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while self.completed_starts() == before {
            if let Some(status) = self
                .child
                .as_mut()
                .and_then(|c| c.try_wait().expect("a child of ours"))
            {
                self.child = None;
                panic!("the store ended with {status}: {}", self.log());
            }
            assert!(
                Instant::now() < deadline,
                "the store is not ready: {}",
                self.log()
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("it can be killed");
            child.wait().expect("it has ended");
        }
    }
}

impl Drop for StoreProcess {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!(
                "--- the store's log\n{}",
                lines[lines.len().saturating_sub(40)..].join("\n")
            );
        }
        self.kill();
        if !std::thread::panicking() {
            assert_eq!(
                self.log()
                    .lines()
                    .find(|line| line.contains("a real TiKV would panic")),
                None
            );
        }
    }
}

pub(crate) struct Cluster {
    pub nodes: Vec<Server>,
    objects: TempDir,
    // This field is last so that the nodes are dropped before their store.
    pub store: StoreProcess,
}

impl Cluster {
    /// Starts a cluster with global sort enabled, using a directory that all nodes share as object storage.
    pub(crate) async fn start(nodes: usize, store_args: &[&str], node_args: &[&str]) -> Cluster {
        let store = StoreProcess::start(store_args).await;
        let mut cluster = Cluster {
            nodes: Vec::new(),
            objects: data_directory(),
            store,
        };
        for _ in 0..nodes {
            cluster.add_node(node_args).await;
        }
        let mut conn = cluster.nodes[0].connect().await;
        run(
            &mut conn,
            &format!(
                "SET GLOBAL tidb_cloud_storage_uri = 'file://{}'",
                cluster.objects.path().display()
            ),
        )
        .await;
        cluster
    }

    pub(crate) async fn add_node(&mut self, args: &[&str]) {
        self.nodes.push(Server::on(Some(self.store.url()), args).await);
    }

    pub(crate) fn opts(&self) -> Vec<Opts> {
        self.nodes.iter().map(|node| node.opts().into()).collect()
    }

    pub(crate) fn objects(&self) -> Vec<PathBuf> {
        files_below(self.objects.path())
    }

    /// Returns the index in `nodes` of the DDL owner, identified by its MySQL address.
    pub(crate) async fn owner(&self, conn: &mut Conn) -> usize {
        let shown = super::rows(conn, "ADMIN SHOW DDL").await;
        let address = &shown[0][2];
        self.nodes
            .iter()
            .position(|node| node.address().to_string() == *address)
            .unwrap_or_else(|| panic!("no node at the owner's address: {shown:?}"))
    }
}

/// A background task that randomly splits and merges regions and transfers their leaders until it is stopped.
pub(crate) struct RegionChaos {
    stop: Arc<AtomicBool>,
    /// The id of a store that is down and must not become a leader, or 0 if all stores are up.
    away: Arc<AtomicU64>,
    work: tokio::task::JoinHandle<u64>,
}

impl RegionChaos {
    pub(crate) fn start(address: String, table_id: i64, seed: u64) -> RegionChaos {
        RegionChaos::every(5..200, address, table_id, seed)
    }

    /// Starts the task with a random pause in the range `pause_ms` between operations.
    pub(crate) fn every(pause_ms: Range<u64>, address: String, table_id: i64, seed: u64) -> RegionChaos {
        let (stop, away) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let work = tokio::spawn({
            let (stop, away) = (stop.clone(), away.clone());
            async move {
                let mut rng = StdRng::seed_from_u64(seed ^ 0x5eed);
                let mut done = 0;
                let mut refused = String::new();
                while !stop.load(Ordering::Relaxed) {
                    let tried = trouble(&address, table_id, away.load(Ordering::Relaxed), &mut rng).await;
                    // Retry soon after a rejected region operation. A short test round may last only one or
                    // two normal pauses, and could otherwise end without any successful operation.
                    let pause_ms = match tried {
                        Ok(()) => {
                            done += 1;
                            rng.random_range(pause_ms.clone())
                        }
                        Err(e) => {
                            refused = e;
                            pause_ms.start.min(50)
                        }
                    };
                    tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                }
                assert!(done > 0, "no region was touched: {refused}");
                done
            }
        });
        RegionChaos { stop, away, work }
    }

    pub(crate) fn leave_out(&self, store_id: u64) {
        self.away.store(store_id, Ordering::Relaxed);
    }

    /// Stops the task and returns the number of successful operations.
    pub(crate) async fn stop(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.work.await.expect("regions were touched")
    }
}

/// Returns up to 1000 regions of the store.
async fn regions(address: &str) -> Result<Vec<metapb::Region>, String> {
    let text = |e: &dyn std::fmt::Display| e.to_string();
    let mut pd = PdClient::connect(format!("http://{address}"))
        .await
        .map_err(|e| text(&e))?;
    let members = pd
        .get_members(pdpb::GetMembersRequest::default())
        .await
        .map_err(|e| text(&e))?;
    let cluster_id = members.into_inner().header.map_or(0, |h| h.cluster_id);
    let scan = pdpb::ScanRegionsRequest {
        header: Some(pdpb::RequestHeader {
            cluster_id,
            ..Default::default()
        }),
        limit: 1000,
        ..Default::default()
    };
    let regions = pd
        .scan_regions(scan)
        .await
        .map_err(|e| text(&e))?
        .into_inner()
        .regions;
    Ok(regions.into_iter().filter_map(|r| r.region).collect())
}

/// Sends a fault injection request to a store that was started with `--testing`.
pub(crate) async fn chaos(address: &str, action: Action) -> Result<ChaosResponse, String> {
    let url = format!("http://{address}");
    let mut client = IlmeniteClient::connect(url).await.map_err(|e| e.to_string())?;
    let request = ChaosRequest { action: Some(action) };
    let done = client.chaos(request).await.map_err(|e| e.to_string())?;
    Ok(done.into_inner())
}

/// Makes one simulated store unavailable and moves all region leaders off it.
pub(crate) async fn take_store_away(address: &str, store_id: u64) {
    let away = Fault {
        kind: FaultKind::Unavailable.into(),
        store_id,
        duration_ms: FAULT_MS,
        ..Fault::default()
    };
    chaos(address, Action::AddFault(away)).await.expect("a fault");
    elect_without(address, store_id).await;
}

/// Makes PD unavailable until `clear_faults` is called.
pub(crate) async fn take_pd_away(address: &str) {
    let away = Fault {
        kind: FaultKind::Unavailable.into(),
        of_pd: true,
        duration_ms: FAULT_MS,
        ..Fault::default()
    };
    chaos(address, Action::AddFault(away)).await.expect("a fault");
}

/// Moves every region's leader to a store other than `store_id`, as Raft elections would.
pub(crate) async fn elect_without(address: &str, store_id: u64) {
    for region in regions(address).await.expect("the store's regions") {
        let other = region.peers.iter().find(|peer| peer.store_id != store_id);
        let to = TransferLeader {
            region_id: region.id,
            store_id: other.expect("a peer elsewhere").store_id,
        };
        // Ignore errors, because the region may have been merged away in the meantime.
        drop(chaos(address, Action::TransferLeader(to)).await);
    }
}

/// Clears all injected faults, and asserts that at least one request was affected by them.
pub(crate) async fn clear_faults(address: &str) {
    let all = ClearFaults { fault_id: 0 };
    let cleared = chaos(address, Action::ClearFaults(all)).await.expect("cleared");
    assert!(cleared.struck > 0, "nobody noticed that it was away");
}

/// Splits a region at `key` unless that is already a boundary. Returns the id of the region that starts at
/// `key`.
pub(crate) async fn split_at(address: &str, key: &[u8]) -> u64 {
    let mut encoded = Vec::new();
    encode_bytes(key, &mut encoded);
    let split = SplitRegion {
        key: encoded.clone().into(),
    };
    drop(chaos(address, Action::SplitRegion(split)).await);
    let regions = regions(address).await.expect("the store's regions");
    let region = regions.into_iter().find(|r| r.start_key == encoded);
    region.expect("a region that begins there").id
}

/// Returns the locks of all transactions in the store.
pub(crate) async fn locks(address: &str) -> Vec<LockInfo> {
    let regions = regions(address).await.expect("the store's regions");
    let client = TikvClient::connect(format!("http://{address}")).await;
    let mut client = client.expect("the store answers");
    let mut locks = Vec::new();
    for region in regions {
        let context = Context {
            region_id: region.id,
            region_epoch: region.region_epoch,
            peer: region.peers.first().cloned(),
            ..Default::default()
        };
        let request = ScanLockRequest {
            context: Some(context),
            max_version: u64::MAX,
            ..Default::default()
        };
        let answer = client.kv_scan_lock(request).await.expect("locks").into_inner();
        assert_eq!((answer.region_error, answer.error), (None, None));
        locks.extend(answer.locks);
    }
    locks
}

/// Attempts one random split, merge or leader transfer. If the operation is not applicable, returns an error
/// and changes nothing.
async fn trouble(address: &str, table_id: i64, away: u64, rng: &mut StdRng) -> Result<(), String> {
    let found = regions(address).await?;
    let at = rng.random_range(0..found.len().max(1));
    let region = found.get(at).ok_or("no region")?;
    let action = match rng.random_range(0..3) {
        0 if found.len() < 60 => {
            let raw = if rng.random() {
                record_key(table_id, HandleRef::Int(rng.random_range(1..100_000)))
            } else {
                let (mut key, _) = index_range(table_id, rng.random_range(1..10));
                key.push(3);
                key.extend_from_slice(&(1u64 << 63 | rng.random_range(0..100_000)).to_be_bytes());
                key
            };
            let mut key = Vec::new();
            encode_bytes(&raw, &mut key);
            Action::SplitRegion(SplitRegion { key: key.into() })
        }
        1 => {
            let next = found.get(at + 1).ok_or("the last region")?;
            Action::MergeRegions(MergeRegions {
                source_region_id: region.id,
                target_region_id: next.id,
            })
        }
        _ => {
            let mut stores: Vec<u64> = region.peers.iter().map(|peer| peer.store_id).collect();
            stores.retain(|store_id| *store_id != away);
            let at = rng.random_range(0..stores.len().max(1));
            Action::TransferLeader(TransferLeader {
                region_id: region.id,
                store_id: *stores.get(at).ok_or("no peer")?,
            })
        }
    };
    chaos(address, action).await.map(drop)
}
