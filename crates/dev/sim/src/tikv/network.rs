//! Carries the calls of TiKV clients to the fake cluster, with simulated latency and failures.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_fake_tikv::{FakeClusterState, SharedClusterState, pd_routes, store_routes};
use ilmenite_store::{Result, StoreRef};
use ilmenite_tikv::{InProcessTransport, TikvOptions, TikvStore};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::service::Routes;
use tower::ServiceExt;

use super::{below, sleep_up_to};
use crate::sim::Sim;

pub(super) const STORES: u64 = 3;
/// The longest delay of a request. It exceeds the client's timeouts and the TTL of locks.
pub(super) const LONGEST_DELAY: Duration = Duration::from_secs(40);
const LATENCY: Duration = Duration::from_millis(30);
const PD: &str = "pd:1";

type Reply = std::result::Result<Response<Body>, Status>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    Down(u64),
    Frozen(u64),
}

pub(super) struct Network {
    pub sim: Arc<Sim>,
    pub cluster: SharedClusterState,
    pub outage: Mutex<Option<Outage>>,
    /// The store ID and the services at each address. PD has the ID 0.
    servers: BTreeMap<String, (u64, Routes)>,
    is_healed: AtomicBool,
}

impl Network {
    pub(super) fn new(sim: Arc<Sim>) -> Arc<Network> {
        let cluster = FakeClusterState::with_one_region();
        cluster.lock().pds.push(PD.into());
        let mut servers = BTreeMap::from([(PD.into(), (0, pd_routes(cluster.clone(), 0)))]);
        for id in 1..=STORES {
            let address = format!("store:{id}");
            cluster.lock().stores.push(address.clone());
            servers.insert(address, (id, store_routes(cluster.clone(), id)));
        }
        Arc::new(Network {
            sim,
            cluster,
            outage: Mutex::default(),
            servers,
            is_healed: AtomicBool::new(false),
        })
    }

    /// Ends all faults. Delayed requests still arrive.
    pub(super) fn heal(&self) {
        self.is_healed.store(true, Ordering::Relaxed);
        *self.outage.lock() = None;
        self.cluster.lock().calm();
    }

    /// Connects a new client. When the network kills the client, it cancels `killed` and drops all later calls.
    pub(super) async fn connect(self: &Arc<Self>, killed: CancellationToken) -> Result<StoreRef> {
        let network = self.clone();
        let options = TikvOptions {
            transport: Some(Arc::new(Connection { network, killed })),
            batches_requests: false,
            gc: false,
            store_timeout: Duration::from_secs(1),
            ..TikvOptions::default()
        };
        Ok(Arc::new(
            TikvStore::connect(&format!("tikv://{PD}"), options).await?,
        ))
    }

    fn fails_one_in(&self, calls: u64) -> bool {
        !self.is_healed.load(Ordering::Relaxed) && below(calls) == 0
    }

    async fn deliver(self: Arc<Self>, store: u64, routes: Routes, request: Request<Body>) -> Reply {
        sleep_up_to(if self.fails_one_in(150) {
            LONGEST_DELAY
        } else {
            LATENCY
        })
        .await;
        while *self.outage.lock() == Some(Outage::Frozen(store)) {
            sleep_up_to(Duration::from_secs(2)).await;
        }
        if *self.outage.lock() == Some(Outage::Down(store)) {
            return Err(Status::unavailable("the store is down"));
        }
        let method = request.uri().path();
        self.sim.world.log.event(&[store, method.len() as u64], || {
            format!("store {store}: {method}")
        });
        let Ok(response) = routes.oneshot(request).await;
        sleep_up_to(LATENCY).await;
        match self.fails_one_in(40) {
            true => Err(Status::unavailable("the response was lost")),
            false => Ok(response),
        }
    }
}

struct Connection {
    network: Arc<Network>,
    killed: CancellationToken,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a simulated connection")
    }
}

impl InProcessTransport for Connection {
    fn call(&self, address: &str, request: Request<Body>) -> BoxFuture<'static, Reply> {
        // A kill before a commit request leaves the most locks behind.
        let calls = if request.uri().path().ends_with("KvCommit") {
            15
        } else {
            500
        };
        if self.network.fails_one_in(calls) {
            self.killed.cancel();
        }
        if self.killed.is_cancelled() {
            return Box::pin(std::future::pending());
        }
        let (store, routes) = self.network.servers[address].clone();
        // The request has its own task, so that it arrives even after the client has stopped waiting.
        let delivery = tokio::spawn(self.network.clone().deliver(store, routes, request));
        Box::pin(async {
            delivery
                .await
                .unwrap_or_else(|_| Err(Status::unavailable("the store has panicked")))
        })
    }
}
