//! Tests of ANALYZE TABLE distributed over several nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::memory::MemoryTracker;
use ilmenite_executor::StopReason;
use ilmenite_session::auto_analyze::{gather_on_all_nodes, take_memory};
use ilmenite_stats::{StatisticsCollector, StatisticsDetail, TableStatistics};
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{KeyRange, ScanOptions, StoreRef};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::gated_store::{GatedSharedStore, ScanGate};
use super::{fails, numbers, ok};
use crate::testing::{Node, embedded_store};

const NODES: usize = 3;

/// A test cluster whose first node is the DDL owner. Its table `t` has more partitions than all nodes
/// together can run subtasks at a time.
struct Cluster {
    nodes: Vec<Node>,
    store: StoreRef,
    gate: Arc<watch::Sender<ScanGate>>,
    _directory: tempfile::TempDir,
}

impl Cluster {
    async fn of_one_node() -> Cluster {
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = Cluster {
            nodes: Vec::new(),
            store: embedded_store(directory.path()),
            gate: Arc::new(watch::Sender::new(ScanGate::default())),
            _directory: directory,
        };
        cluster.grow_to(1).await;
        let s = &mut cluster.nodes[0].session();
        ok(s, "SET GLOBAL tidb_enable_auto_analyze = OFF").await;
        ok(s, "SET ilmenite_load_import_min_bytes = 0").await;
        numbers(s).await;
        let table = "CREATE TABLE t (id INT PRIMARY KEY, a INT, b VARCHAR(20), KEY (a, b)) \
                     PARTITION BY HASH (id) PARTITIONS 8";
        ok(s, table).await;
        let rows = "INSERT INTO t SELECT n, NULLIF(n % 50, 7), CONCAT('b', n DIV 3) FROM numbers";
        ok(s, rows).await;
        cluster
    }

    async fn grow_to(&mut self, nodes: usize) {
        for node in self.nodes.len()..nodes {
            let (store, gate) = (self.store.clone(), self.gate.clone());
            let shared = Arc::new(GatedSharedStore { store, node, gate });
            let node = Node::open_on(shared, tempfile::tempdir().unwrap()).await;
            self.nodes.push(node);
        }
    }

    /// Makes the full table scans of all nodes block, and resets the counters of the `ScanGate`.
    fn shut(&self) {
        self.gate.send_replace(ScanGate {
            is_shut: true,
            ..ScanGate::default()
        });
    }

    fn open(&self) {
        self.gate.send_modify(|gate| gate.is_shut = false);
    }

    async fn until_all_read(&self) {
        let mut gate = self.gate.subscribe();
        let all = gate.wait_for(|gate| gate.came.len() == NODES);
        let waited = tokio::time::timeout(Duration::from_secs(60), all).await;
        assert!(waited.is_ok(), "not all nodes read");
    }

    async fn statistics(&self) -> Option<TableStatistics> {
        let id = self.nodes[0].engine.catalog.view().table("test", "t").unwrap().id;
        ilmenite_stats::read(&self.store, &[id]).await.unwrap().remove(0)
    }

    async fn is_anything_left(&self) -> bool {
        let ts = self.store.timestamp().await.unwrap();
        let mut rows = 0;
        for prefix in ["i/analyze/", "i/task/"] {
            let range = KeyRange::prefix(prefix.as_bytes());
            let pairs = pairs_at(&self.store, range, ts, ScanOptions::default()).await;
            rows += pairs
                .unwrap()
                .iter()
                .filter(|(key, _)| key != "i/task/id")
                .count();
        }
        rows > 0
    }

    async fn until_nothing_is_left(&self) {
        for _ in 0..3_000 {
            if !self.is_anything_left().await {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("rows of an analysis are left");
    }

    async fn stop(self) {
        for node in self.nodes.into_iter().rev() {
            node.stop().await;
        }
    }
}

/// Asserts that two sets of table statistics match. The sample depends only on the row keys, so only the
/// distinct counts, which sketches estimate, may differ.
fn assert_alike(found: &TableStatistics, expected: &TableStatistics) {
    let is_near = |a: u64, b: u64| a.abs_diff(b) <= b / 10;
    assert_eq!((found.rows, found.sampled), (expected.rows, expected.sampled));
    assert_eq!(found.columns.len(), 3);
    assert_eq!(found.indexes.len(), expected.indexes.len());
    for (found, expected) in found.columns.iter().zip(&expected.columns) {
        assert_eq!((found.id, found.nulls), (expected.id, expected.nulls));
        assert!(is_near(found.distinct, expected.distinct), "column {}", found.id);
        assert_eq!(found.buckets.len(), expected.buckets.len());
        assert_eq!(found.frequent, expected.frequent);
    }
    let together = found.indexes[0].distinct.iter();
    for (found, expected) in together.zip(&expected.indexes[0].distinct) {
        assert!(is_near(*found, *expected), "{found} for {expected}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distributed_analyze_matches_single_node_even_if_a_node_stops() {
    let mut cluster = Cluster::of_one_node().await;
    let whole = "ANALYZE TABLE t";
    let sampled = "ANALYZE TABLE t INDEX a WITH 8 BUCKETS, 0 TOPN, 0.5 SAMPLERATE";
    let s = &mut cluster.nodes[0].session();
    ok(s, whole).await;
    let of_whole = cluster.statistics().await.unwrap();
    ok(s, sampled).await;
    let of_sample = cluster.statistics().await.unwrap();
    assert!(of_whole.sampled == 10_000 && of_sample.sampled < 6_000);
    ok(s, "DROP STATS t").await;
    cluster.grow_to(NODES).await;

    for (text, expected, one_leaves) in [(whole, of_whole, false), (sampled, of_sample, true)] {
        cluster.shut();
        let meanwhile = async {
            cluster.until_all_read().await;
            if one_leaves {
                cluster.nodes[2].engine.shutdown().await;
            }
            cluster.open();
        };
        tokio::join!(ok(s, text), meanwhile);
        assert_eq!(cluster.gate.borrow().surveyed, 8, "once for each partition");
        assert_alike(&cluster.statistics().await.unwrap(), &expected);
        assert!(!cluster.is_anything_left().await);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn analyze_waits_for_a_worker_of_the_task_scope_and_runs_only_there() {
    let mut cluster = Cluster::of_one_node().await;
    let s = &mut cluster.nodes[0].session();
    ok(s, "ANALYZE TABLE t").await;
    let expected = cluster.statistics().await.unwrap();
    ok(s, "DROP STATS t").await;
    ok(s, "SET GLOBAL ilmenite_task_service_scope = 'builds'").await;
    cluster.gate.send_replace(ScanGate::default());
    let joins_later = async {
        let tasks = &cluster.nodes[0].engine.node.tasks;
        while tasks.list().await.unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let (store, gate) = (cluster.store.clone(), cluster.gate.clone());
        let shared = Arc::new(GatedSharedStore { store, node: 1, gate });
        let role = ilmenite_catalog::NodeRole::Worker;
        let worker = Node::open_as(role, shared, tempfile::tempdir().unwrap()).await;
        worker.engine.catalog.set_service_scope("builds");
        worker.engine.catalog.set_starting(false);
        worker
    };
    let both = async { tokio::join!(ok(s, "ANALYZE TABLE t"), joins_later) };
    let (_, worker) = tokio::time::timeout(Duration::from_secs(120), both)
        .await
        .unwrap();
    cluster.nodes.push(worker);
    assert_eq!(cluster.gate.borrow().came, BTreeSet::from([1]));
    assert_alike(&cluster.statistics().await.unwrap(), &expected);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_analyze_stops_and_cleans_up() {
    let mut cluster = Cluster::of_one_node().await;
    cluster.grow_to(NODES).await;
    let analyze = "ANALYZE TABLE t";

    // ANALYZE is killed on a node that is not the DDL owner.
    cluster.shut();
    let s = &mut cluster.nodes[1].session();
    let statement = s.statement.clone();
    let kill = async {
        cluster.until_all_read().await;
        statement.stop(StopReason::Killed);
    };
    assert_eq!(tokio::join!(fails(s, analyze), kill).0, 1317);
    cluster.until_nothing_is_left().await;

    // The table is altered during ANALYZE. The schema change does not wait, and ANALYZE fails.
    cluster.shut();
    let (s, other) = (&mut cluster.nodes[1].session(), &mut cluster.nodes[0].session());
    let change = async {
        cluster.until_all_read().await;
        ok(other, "ALTER TABLE t ADD COLUMN c INT").await;
    };
    assert_eq!(tokio::join!(fails(s, analyze), change).0, 1412);
    cluster.until_nothing_is_left().await;

    // The node that runs the statement shuts down without cancelling the ANALYZE task.
    cluster.shut();
    let s = &mut cluster.nodes[1].session();
    let mut waiting = Box::pin(fails(s, analyze));
    tokio::select! {
        code = &mut waiting => panic!("it ended with {code}"),
        () = cluster.until_all_read() => {}
    }
    cluster.nodes[1].engine.shutdown().await;
    cluster.until_nothing_is_left().await;
    drop(waiting);
    assert_eq!(cluster.statistics().await, None);
    cluster.stop().await;
}

#[test]
fn auto_analyze_adapts_to_the_available_memory() {
    let tracker = Arc::new(MemoryTracker::default());
    for (quota_mib, taken_mib) in [(20, 16), (3, 2)] {
        tracker.set_quota(quota_mib << 20);
        let _held = take_memory(&tracker).unwrap();
        assert_eq!(tracker.used_bytes(), taken_mib << 20);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn low_memory_shrinks_the_sample_but_counts_all_rows() {
    let mut cluster = Cluster::of_one_node().await;
    cluster.grow_to(NODES).await;
    let engine = &cluster.nodes[0].engine;
    let gathering = StatisticsCollector {
        store: engine.store.clone(),
        table: engine.catalog.view().table("test", "t").unwrap().clone(),
        only: None,
        detail: StatisticsDetail::default(),
        memory_bytes: 256 << 10,
        cancel: CancellationToken::new(),
    };
    let survey = gathering.survey().await.unwrap();
    let of_all = gather_on_all_nodes(engine, &gathering, &survey, &|_| {}).await;
    let of_one = gathering.run(survey, |_| {}).await;
    for found in [of_all.unwrap().unwrap(), of_one.unwrap()] {
        assert_eq!(found.rows, 10_000);
        // Each sampled row takes more than 50 bytes of memory.
        assert!(
            (1..(128 << 10) / 50).contains(&found.sampled),
            "{}",
            found.sampled
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn table_sizes_are_computed_only_if_the_query_reads_size_columns() {
    let cluster = Cluster::of_one_node().await;
    let s = &mut cluster.nodes[0].session();
    for (asked, is_measured) in [
        (
            "SELECT TABLE_NAME, TABLE_TYPE FROM information_schema.TABLES",
            false,
        ),
        ("SELECT PARTITION_NAME FROM information_schema.PARTITIONS", false),
        (
            "SELECT TABLE_NAME FROM information_schema.TABLES ORDER BY DATA_LENGTH",
            true,
        ),
        (
            "SELECT 1 FROM information_schema.PARTITIONS WHERE table_rows > 0",
            true,
        ),
        ("SHOW TABLE STATUS", true),
    ] {
        cluster.gate.send_replace(ScanGate::default());
        ok(s, asked).await;
        assert_eq!(cluster.gate.borrow().surveyed > 0, is_measured, "{asked}");
    }
    cluster.stop().await;
}
