//! Tests the AUTO_INCREMENT values that the DDL owner serves to the other nodes.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use futures::future::join_all;
use ilmenite_boxed_async::boxed_async;
use parking_lot::Mutex;

use super::*;
use crate::auto_id::Counter;

const NODES: usize = 3;

#[derive(Default)]
struct Network {
    /// The nodes, whose status addresses are their positions.
    nodes: Mutex<Vec<Weak<Catalog>>>,
    is_cut: AtomicBool,
}

#[boxed_async]
impl IdTransport for Network {
    async fn request(&self, address: &str, request: IdRequest) -> std::result::Result<IdReply, String> {
        let node = self.nodes.lock()[address.parse::<usize>().unwrap()].upgrade();
        let node = node.filter(|_| !self.is_cut.load(SeqCst)).ok_or("unreachable")?;
        Ok(node.serve_ids(request).await)
    }
}

struct Cluster {
    t: TestStore,
    network: Arc<Network>,
    /// The first node is the owner.
    nodes: Vec<Arc<Catalog>>,
    table: TableId,
}

impl Cluster {
    async fn start(tp: TypeCode) -> Cluster {
        let (t, network, mut nodes) = (TestStore::new(), Arc::<Network>::default(), Vec::new());
        for at in 0..NODES {
            let config = CatalogConfig {
                forwards_ids: true,
                status_address: at.to_string(),
                poll: Some(Duration::from_millis(10)),
                ..CatalogConfig::new(t.store.clone())
            };
            let node = Catalog::open(config).await.unwrap();
            node.set_id_transport(network.clone());
            network.nodes.lock().push(Arc::downgrade(&node));
            nodes.push(node);
        }
        let table = super::auto_ids::create_table_of(&nodes[0], "t", tp, false).await;
        for node in &nodes {
            node.refresh().await.unwrap();
        }
        Cluster {
            t,
            network,
            nodes,
            table,
        }
    }

    async fn next(&self, node: usize) -> u64 {
        self.nodes[node]
            .alloc_auto_ids(self.table, 1, 1, 1)
            .await
            .unwrap()
    }

    async fn stored_counter(&self) -> u64 {
        self.nodes[1]
            .next_of(self.table, Counter::AutoIncrement)
            .await
            .unwrap()
            - 1
    }

    /// Allocates values until the owner has at least 20 in memory, and returns the last one.
    async fn until_block(&self) -> u64 {
        for _ in 0..10_000 {
            let last = self.next(1).await;
            if self.stored_counter().await >= last + 20 {
                return last;
            }
        }
        panic!("the owner reserves no block");
    }
}

#[tokio::test]
async fn busy_table_gets_consecutive_values_with_few_commits() {
    let c = Cluster::start(TypeCode::Long).await;
    for expected in 1..=10 {
        assert_eq!(c.next(expected as usize % NODES).await, expected);
        assert_eq!(c.stored_counter().await, expected, "a quiet table has no block");
    }
    for expected in 11..=3000 {
        assert_eq!(c.next(expected as usize % NODES).await, expected);
    }
    let key = crate::meta::auto_id_key(c.nodes[0].view().schema_of(c.table).unwrap().id, c.table);
    let commits = c.t.store.versions(&key, Timestamp::ZERO).await.unwrap().len();
    assert!(commits < 600, "{commits}");

    let last = c.until_block().await;
    c.nodes[2].rebase_auto_id(c.table, last + 5).await.unwrap();
    assert_eq!(c.nodes[1].next_auto_id(c.table).await.unwrap(), last + 6);
    assert_eq!(c.next(0).await, last + 6);
    c.nodes[1].rebase_auto_id(c.table, 1_000_000).await.unwrap();
    assert_eq!(
        c.nodes[2].alloc_auto_ids(c.table, 3, 10, 4).await.unwrap(),
        1_000_004
    );
    assert_eq!(c.next(1).await, 1_000_025);
}

#[tokio::test]
async fn node_that_bypasses_the_owner_ends_its_block() {
    let c = Cluster::start(TypeCode::Long).await;
    let explicit = c.until_block().await + 5;
    c.network.is_cut.store(true, SeqCst);
    c.nodes[2].rebase_auto_id(c.table, explicit).await.unwrap();
    let mut last = explicit;
    for round in 0..200 {
        let id = c.next(round % NODES).await;
        assert!(id > last, "{id} follows {last}");
        last = id;
    }
}

#[tokio::test]
async fn blocks_use_up_a_small_type_without_gaps() {
    let c = Cluster::start(TypeCode::Short).await;
    for expected in 1..=100 {
        assert_eq!(c.next(1).await, expected);
    }
    c.nodes[1].rebase_auto_id(c.table, 32_764).await.unwrap();
    assert!(matches!(
        c.nodes[2].alloc_auto_ids(c.table, 4, 1, 1).await,
        Err(Error::Exhausted)
    ));
    assert_eq!(c.nodes[2].alloc_auto_ids(c.table, 3, 1, 1).await.unwrap(), 32_765);
    assert!(matches!(
        c.nodes[0].alloc_auto_ids(c.table, 1, 1, 1).await,
        Err(Error::Exhausted)
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn values_stay_in_order_through_a_new_owner_and_a_partition() {
    let c = Cluster::start(TypeCode::Long).await;
    let (highest, requests, is_done) = (AtomicU64::new(0), AtomicU64::new(0), AtomicBool::new(false));
    let clients = join_all((0..8).map(async |client| {
        let (node, mut got) = (&c.nodes[1 + client % 2], Vec::new());
        while !is_done.load(SeqCst) {
            let finished = highest.load(SeqCst);
            if requests.fetch_add(1, SeqCst) % 16 == 0 {
                node.rebase_auto_id(c.table, finished + 3).await.unwrap();
                highest.fetch_max(finished + 3, SeqCst);
            } else {
                let id = node.alloc_auto_ids(c.table, 1, 1, 1).await.unwrap();
                assert!(id > finished, "{id} follows {finished}");
                highest.fetch_max(id, SeqCst);
                got.push(id);
            }
            tokio::task::yield_now().await;
        }
        got
    }));
    let more_requests = async || {
        let goal = requests.load(SeqCst) + 500;
        while requests.load(SeqCst) < goal {
            tokio::task::yield_now().await;
        }
    };
    let faults = async {
        more_requests().await;
        c.nodes[0].shutdown().await;
        while c.nodes[1..].iter().all(|node| node.owner_term().is_none()) {
            tokio::task::yield_now().await;
        }
        more_requests().await;
        c.network.is_cut.store(true, SeqCst);
        more_requests().await;
        is_done.store(true, SeqCst);
    };
    let got = tokio::join!(clients, faults).0.concat();
    assert_eq!(BTreeSet::from_iter(&got).len(), got.len());
}
