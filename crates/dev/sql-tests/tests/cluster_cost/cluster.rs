//! Starts nodes on the fake TiKV, and counts the requests of their statements.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use ilmenite_base::{SimulatedEnvironment, clock, simulate};

use ilmenite_codec::{HandleRef, index_range, key, record_range};
use ilmenite_fake_tikv::{FakeClusterState, Latency, SharedClusterState, connect_in_process};
use ilmenite_session::{NodeServices, NodeServicesConfig};
use ilmenite_testkit::data_directory;
use ilmenite_tikv::TikvOptions;
use rand::SeedableRng;
use rand::rngs::StdRng;
use sqllogictest::{AsyncDB, DBOutput};

use crate::connection::Connection;

/// The number of times that every task may run before the requests of one round trip are released.
const YIELDS_PER_TRIP: usize = 100;

pub(crate) struct Cluster {
    pub world: SharedClusterState,
    directory: tempfile::TempDir,
    pub nodes: Vec<Arc<NodeServices>>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cost {
    pub trips: usize,
    pub calls: usize,
}

pub(crate) async fn rows(conn: &mut Connection, sql: &str) -> Vec<Vec<String>> {
    match conn.run(sql).await {
        Ok(DBOutput::Rows { rows, .. }) => rows,
        Ok(_) => Vec::new(),
        Err(error) => panic!("{sql}: {error}"),
    }
}

/// Returns three stores. It also makes this thread's wall clock follow the paused clock.
pub(crate) fn new_world() -> SharedClusterState {
    let (wall_ms, start) = (clock::wall_ms(), tokio::time::Instant::now());
    simulate(Some(SimulatedEnvironment {
        rng: StdRng::seed_from_u64(1),
        wall_ms: Box::new(move || wall_ms + start.elapsed().as_millis() as u64),
    }));
    FakeClusterState::in_process(3)
}

impl Cluster {
    pub(crate) async fn start() -> Cluster {
        let mut cluster = Cluster {
            world: new_world(),
            directory: data_directory(),
            nodes: Vec::new(),
        };
        cluster.add_node().await;
        cluster
    }

    pub(crate) async fn add_node(&mut self) {
        let store = connect_in_process(&self.world, TikvOptions::default()).await;
        let scratch = self.directory.path().join(self.nodes.len().to_string());
        let node = ilmenite_frontend::open(NodeServicesConfig::new(store, scratch)).await;
        self.nodes.push(node.unwrap());
    }

    /// Connects to the newest node.
    pub(crate) async fn connect(&self) -> Connection {
        Connection::open(self.nodes.last().unwrap()).await.unwrap()
    }

    pub(crate) fn set_latency(&self, latency: Latency) {
        self.world.lock().latency = latency;
    }

    /// Gives the table's rows and each of its indexes a region, and adds `empty` regions above its highest row.
    pub(crate) fn split(&self, table: &str, empty: i64) {
        let (view, mut world) = (self.nodes[0].catalog.view(), self.world.lock());
        let table = view.table("test", table).unwrap();
        let indexes = table.indexes.iter().map(|index| index_range(table.id, index.id));
        for (start, _) in indexes.chain([record_range(table.id)]) {
            world.split(&start);
        }
        for at in (1..=empty).rev() {
            world.split(&key::record_key(table.id, HandleRef::Int(at << 32)));
        }
    }

    /// Runs `work` in lockstep: whenever all tasks wait, it releases their requests, which counts as one round trip.
    /// The clock stands still meanwhile, so periodic work sends no requests.
    pub(crate) async fn cost_of(&self, work: impl Future<Output = ()>) -> Cost {
        let (mut work, began) = (std::pin::pin!(work), Instant::now());
        let (mut cost, mut is_done) = (Cost::default(), false);
        self.set_latency(Latency::Held(Vec::new()));
        loop {
            for _ in 0..YIELDS_PER_TRIP {
                is_done = is_done || work.as_mut().now_or_never().is_some();
                tokio::task::yield_now().await;
            }
            if is_done {
                self.set_latency(Latency::None);
                return cost;
            }
            let held = std::mem::replace(&mut self.world.lock().latency, Latency::Held(Vec::new()));
            match held {
                Latency::Held(held) if !held.is_empty() => {
                    (cost.trips, cost.calls) = (cost.trips + 1, cost.calls + held.len());
                }
                _ => assert!(
                    began.elapsed() < Duration::from_secs(20),
                    "the work waits for a timer"
                ),
            }
        }
    }
}

/// Lets the background work of earlier statements finish, while the clock stands still.
pub(crate) async fn settle() {
    for _ in 0..10 * YIELDS_PER_TRIP {
        tokio::task::yield_now().await;
    }
}
