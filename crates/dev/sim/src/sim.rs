//! The top-level state of one simulation: its nodes, and the state that the clients and checks share.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use ilmenite_catalog::NodeRole;
use ilmenite_store::StoreRef;
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use crate::link::{Link, OUTSIDE};
use crate::node::Node;
use crate::oracle::{DdlClientActivity, Oracle};
use crate::settings::Settings;
use crate::store::SimStore;
use crate::world::World;

/// The time that a node gets to hand its work back when it is stopped.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Sim {
    pub settings: Settings,
    pub world: Arc<World>,
    nodes: Mutex<Vec<Arc<Node>>>,
    next_node: Mutex<usize>,
    pub oracle: Arc<Oracle>,
    pub jobs: DdlClientActivity,
    /// The number of acknowledged DML commits.
    pub commits: AtomicU64,
    pub writers_stop: CancellationToken,
    pub ddl_stop: CancellationToken,
    /// Direct access to the store, without latency or injected faults.
    pub truth: StoreRef,
}

impl Sim {
    pub fn new(settings: Settings, world: Arc<World>) -> Arc<Sim> {
        let truth: StoreRef = Arc::new(SimStore {
            world: world.clone(),
            link: Arc::new(Link::new(OUTSIDE)),
            quiet: true,
        });
        Arc::new(Sim {
            settings,
            oracle: world.oracle.clone(),
            world,
            nodes: Mutex::default(),
            next_node: Mutex::new(1),
            jobs: DdlClientActivity::default(),
            commits: AtomicU64::new(0),
            writers_stop: CancellationToken::new(),
            ddl_stop: CancellationToken::new(),
            truth,
        })
    }

    pub fn violation(&self, text: String) {
        self.world.violation(text);
    }

    pub fn table_name(&self, number: usize) -> String {
        format!("t{number}")
    }

    fn with_role(&self, role: NodeRole) -> Vec<Arc<Node>> {
        let nodes = self.nodes.lock();
        nodes
            .iter()
            .filter(|node| node.catalog.role() == role)
            .cloned()
            .collect()
    }

    /// Returns the SQL nodes that have not been killed or stopped.
    pub fn nodes(&self) -> Vec<Arc<Node>> {
        self.with_role(NodeRole::Sql)
    }

    /// Returns the workers that have not been killed or stopped.
    pub fn workers(&self) -> Vec<Arc<Node>> {
        self.with_role(NodeRole::Worker)
    }

    /// Returns a random SQL node.
    pub fn any_node(&self, rng: &mut StdRng) -> Option<Arc<Node>> {
        let nodes = self.nodes();
        if nodes.is_empty() {
            return None;
        }
        Some(nodes[rng.random_range(0..nodes.len())].clone())
    }

    /// Starts a node with a new node number, retrying until it starts successfully.
    pub async fn start(self: &Arc<Self>, role: NodeRole) -> Arc<Node> {
        let number = {
            let mut next = self.next_node.lock();
            *next += 1;
            *next - 1
        };
        loop {
            match Node::open(&self.world, number, role, self.settings.node).await {
                Ok(node) => {
                    let node = Arc::new(node);
                    // Schema changes do not wait for workers, so a worker may be several versions behind.
                    if role == NodeRole::Sql {
                        self.world.add_catalog(number, &node.catalog, &node.link);
                    }
                    self.nodes.lock().push(node.clone());
                    return node;
                }
                Err(error) => {
                    self.world
                        .log
                        .note(|| format!("n{number} failed to start: {error}"));
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
            }
        }
    }

    /// Kills a node, like `kill -9`. Its pending requests never return, and its locks expire.
    pub fn kill(&self, node: &Arc<Node>) {
        self.world
            .log
            .event(&[301, node.number as u64], || format!("KILL n{}", node.number));
        node.link.kill();
        node.killed.cancel();
        self.nodes.lock().retain(|n| n.number != node.number);
        self.world.abandon_all(node.number);
    }

    /// Stops a node, like SIGTERM. The node hands its work back and leaves the cluster, and then its process
    /// ends.
    pub async fn stop(&self, node: &Arc<Node>) {
        self.world
            .log
            .event(&[312, node.number as u64], || format!("STOP n{}", node.number));
        self.nodes.lock().retain(|n| n.number != node.number);
        node.services.shutdown(STOP_TIMEOUT).await;
        self.kill(node);
    }
}
