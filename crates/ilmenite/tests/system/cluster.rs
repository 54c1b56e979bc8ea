//! Tests several SQL node processes that share one store. Any node accepts statements, one node is the DDL
//! owner, all nodes run subtasks, and the cluster survives the loss of any node.

mod auto_increment;
mod estimates;
mod fulltext;
mod isolation;
mod large_transactions;
mod locking_writers;
mod projection;
mod pushdown;
mod retained_values;
mod search_indexes;
mod shuffle;
mod triggers;
mod workers;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ilmenite_testkit::{assert_time_limit, by_tier, rounds, seed};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::changes::{BUILDS, CHANGES, Change, SYSBENCH_BUILD};
use crate::support::cluster::{
    Cluster, RegionChaos, clear_faults, elect_without, lease, lease_arg, take_store_away,
};
use crate::support::hold::{Hold, INGEST};
use crate::support::load::{TABLE, WriteWorkload, create};
use crate::support::sysbench::{Sysbench, figure};
use crate::support::{Server, admin_check, job, rows, run, stores_are_ours, wait_until, within};

/// Returns the number of requests that the node has sent to the store, by RPC method.
async fn requests(node: &Server) -> BTreeMap<String, i64> {
    let mut sums = BTreeMap::new();
    for line in node.get("/metrics").await.lines() {
        let Some(rest) = line.strip_prefix("ilmenite_tikv_requests_total{method=\"") else {
            continue;
        };
        let (method, rest) = rest.split_once('"').expect("a method");
        let count = rest
            .rsplit(' ')
            .next()
            .and_then(|count| count.parse::<i64>().ok());
        *sums.entry(method.to_owned()).or_default() += count.expect("a count");
    }
    sums
}

/// Asserts that `statements` need at most `budget` store requests. The node's background requests are counted
/// too, so the statements are repeated, each time followed by `undo`, until one round is within the budget.
async fn assert_request_budget(node: &Server, statements: &[&str], undo: &[&str], budget: i64) {
    let mut conn = node.connect().await;
    let deadline = Instant::now() + Duration::from_secs(180);
    loop {
        let before = requests(node).await;
        for statement in statements {
            run(&mut conn, statement).await;
        }
        let mut cost = requests(node).await;
        for (method, count) in before {
            *cost.entry(method).or_default() -= count;
        }
        if cost.values().sum::<i64>() <= budget {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "{statements:?} need more than {budget} requests: {cost:?}"
        );
        for statement in undo {
            run(&mut conn, statement).await;
        }
    }
}

/// Limits the number of requests per statement, because round trips dominate the cost of a remote store.
#[tokio::test(flavor = "multi_thread")]
async fn a_statement_stays_within_its_store_request_budget() {
    within(600, "the statements", async {
        let cluster = Cluster::start(1, &[], &[]).await;
        let node = &cluster.nodes[0];
        let mut conn = node.connect().await;
        run(&mut conn, "CREATE TABLE t (a INT PRIMARY KEY, b INT)").await;
        let rows: Vec<String> = (1..=10).map(|a| format!("({a}, 0)")).collect();
        run(&mut conn, &format!("INSERT INTO t VALUES {}", rows.join(", "))).await;
        let updates: Vec<String> = (1..=10)
            .map(|a| format!("UPDATE t SET b = b + 1 WHERE a = {a}"))
            .collect();
        let ten: Vec<&str> = ["BEGIN"]
            .into_iter()
            .chain(updates.iter().map(String::as_str))
            .chain(["COMMIT"])
            .collect();
        // One request reads the row.
        assert_request_budget(node, &["SELECT b FROM t WHERE a = 3"], &[], 1).await;
        // One request each gets a timestamp, locks and reads the row, and commits.
        assert_request_budget(node, &[updates[2].as_str()], &[], 3).await;
        // Ten locking reads, one commit, and a timestamp at the start and at the end.
        assert_request_budget(node, &ten, &[], 13).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: a job polls the store, so it sends more requests on a busy machine"]
async fn long_tier_add_index_on_an_empty_table_stays_within_its_store_request_budget() {
    let cluster = Cluster::start(1, &[], &[]).await;
    let mut conn = cluster.nodes[0].connect().await;
    run(&mut conn, "CREATE TABLE e (a INT PRIMARY KEY, b INT)").await;
    let (add, undo) = (["ALTER TABLE e ADD INDEX i (b)"], ["ALTER TABLE e DROP INDEX i"]);
    within(
        600,
        "the builds",
        assert_request_budget(&cluster.nodes[0], &add, &undo, 280),
    )
    .await;
}

/// While a job waits for a transaction on another node, every node reports that transaction as the blocker.
#[tokio::test(flavor = "multi_thread")]
async fn blocking_transaction_is_reported_on_every_node() {
    within(600, "the test", async {
        let cluster = Cluster::start(3, &[], &[]).await;
        let mut conns: Vec<Conn> = Vec::new();
        for node in &cluster.nodes {
            conns.push(node.connect().await);
        }
        run(
            &mut conns[0],
            "CREATE TABLE b (a INT NOT NULL PRIMARY KEY, b INT)",
        )
        .await;
        run(&mut conns[0], "INSERT INTO b VALUES (1, 1)").await;
        let owner = cluster.owner(&mut conns[0]).await;
        let other = (owner + 1) % 3;
        let mut blocker = cluster.nodes[other].connect().await;
        let id = rows(&mut blocker, "SELECT CONNECTION_ID()")
            .await
            .remove(0)
            .remove(0);
        blocker.query_drop("BEGIN").await.expect("begun");
        blocker
            .query_drop("UPDATE b SET b = 2 WHERE a = 1")
            .await
            .expect("updated");
        let mut alter = cluster.nodes[owner].connect().await;
        let alter = tokio::spawn(async move { run(&mut alter, "ALTER TABLE b ADD INDEX i (b)").await });
        for (at, conn) in conns.iter_mut().enumerate() {
            let deadline = Instant::now() + Duration::from_secs(60);
            loop {
                let shown = format!(
                    "{:?}",
                    rows(conn, "SELECT * FROM information_schema.ddl_blockers").await
                );
                let jobs = format!("{:?}", job::newest(conn).await);
                if shown.contains(&format!("\"{id}\""))
                    && shown.contains("UPDATE b SET b = 2")
                    && jobs.contains("connection")
                {
                    break;
                }
                assert!(Instant::now() < deadline, "node {at}: {shown}; {jobs}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        assert!(!alter.is_finished());
        blocker.query_drop("COMMIT").await.expect("committed");
        alter.await.expect("the ALTER goes through");
        for conn in &mut conns {
            assert_eq!(
                rows(conn, "SELECT a FROM b FORCE INDEX (i) WHERE b = 2").await,
                [["1"]]
            );
        }
    })
    .await;
}

/// The time allowed for a job to finish after the lease of a failed node expires.
const AFTER_LEASE: Duration = Duration::from_secs(if cfg!(debug_assertions) { 90 } else { 15 });
const FREEZE: Duration = Duration::from_secs(15);

/// A failure that is injected into the cluster during a build.
#[derive(Debug, Clone, Copy, PartialEq)]
enum ProcessFailure {
    Kill,
    Freeze,
    /// Kills the store with SIGKILL and restarts it.
    KillStore,
}

/// Runs `count` rounds of two concurrent schema changes, with a workload on all nodes. Each round injects a
/// failure into one process. The rounds cycle through `changes`.
async fn failure_rounds(
    count: usize,
    changes: &[Change],
    rows_count: i64,
    seed: u64,
    blows: &[ProcessFailure],
    regions_move: bool,
    sysbench: Option<Sysbench>,
) {
    let mut rng = StdRng::seed_from_u64(seed);
    let store_args = ["--testing", "--region-bytes", "4194304"];
    let mut cluster = Cluster::start(3, &store_args, &[]).await;
    let mut conn = cluster.nodes[0].connect().await;
    create(&mut conn, rows_count).await;
    let sql = "SELECT TABLE_ID FROM information_schema.ddl_jobs WHERE TABLE_NAME = 'w' LIMIT 1";
    let table_id = rows(&mut conn, sql).await[0][0]
        .parse()
        .expect("a number in TABLE_ID");
    let mut load = WriteWorkload::new(6, rows_count, seed);
    // A real TiKV splits and moves regions automatically.
    let regions_move = regions_move && stores_are_ours();
    let chaos = regions_move.then(|| RegionChaos::start(cluster.store.address(), table_id, seed));
    if let Some(sysbench) = &sysbench {
        sysbench.succeed(cluster.nodes[0].address(), "prepare").await;
    }
    let mut slowest = Duration::ZERO;
    let mut transactions = 0;
    for round in 0..count {
        let blow = blows[round % blows.len()];
        let owner = cluster.owner(&mut conn).await;
        // In every third round, inject the failure into the DDL owner.
        let victim = if round % 3 == 0 {
            owner
        } else {
            rng.random_range(0..cluster.nodes.len())
        };
        load.start_on(cluster.opts()).await;
        let mut benches = Vec::new();
        for node in cluster.nodes.iter().filter(|_| sysbench.is_some()) {
            let (sysbench, address) = (sysbench.clone(), node.address());
            benches.push(tokio::spawn(async move {
                sysbench.expect("seen above").step(address, "run").await
            }));
        }
        let first = (seed as usize % changes.len() + round) % changes.len();
        let second = (first + rng.random_range(1..changes.len())) % changes.len();
        let mut chosen = vec![&changes[first], &changes[second]];
        if sysbench.is_some() {
            chosen.push(&SYSBENCH_BUILD);
        }
        for statement in chosen.iter().flat_map(|change| change.before) {
            run(&mut conn, statement).await;
        }
        let last_job = job::newest(&mut conn).await.id;
        let mut alters = Vec::new();
        for (at, ddl) in chosen.iter().map(|change| change.statement).enumerate() {
            // Send the ALTER to a node other than the one that will fail, because that node's clients lose
            // their connections.
            let mut alter = cluster.nodes[(victim + 1 + at % 2) % 3].connect().await;
            alters.push(tokio::spawn(async move { alter.query_drop(ddl).await }));
        }
        // Smaller tables are built sooner, so the failure must come sooner to interrupt the jobs.
        let latest_ms = (rows_count as u64 / 8).min(2500);
        tokio::time::sleep(Duration::from_millis(rng.random_range(0..latest_ms))).await;
        let began = Instant::now();
        match blow {
            ProcessFailure::Kill => cluster.nodes[victim].kill(),
            ProcessFailure::Freeze => cluster.nodes[victim].signal("STOP"),
            ProcessFailure::KillStore => {
                cluster.store.kill();
                cluster.store.restart().await;
            }
        }
        let watching = (victim + 1) % 3;
        let mut watcher = cluster.nodes[watching].connect().await;
        if blow == ProcessFailure::Freeze {
            tokio::time::sleep(FREEZE).await;
            cluster.nodes[victim].signal("CONT");
        }
        // Wait for the statements before waiting for the jobs, because the failure may have occurred before
        // any job was submitted.
        for alter in alters {
            match alter.await.expect("the ALTER's task ends") {
                Ok(()) | Err(Error::Io(_) | Error::Driver(_)) => {}
                Err(e) => panic!("round {round}: {e}"),
            }
        }
        let jobs = job::wait_for_all(&mut watcher, 300).await;
        let took = began.elapsed();
        slowest = slowest.max(took);
        println!("round {round}: {blow:?} of node {victim} (owner {owner}): jobs ended {took:.1?} after it");
        for change in &chosen {
            println!("    {}", change.statement);
        }
        assert_time_limit(took, lease() + AFTER_LEASE, "finishing the jobs");
        load.stop().await;
        for (at, bench) in benches.into_iter().enumerate() {
            let (status, said) = bench.await.expect("sysbench ends");
            // On surviving nodes, sysbench may see only errors that it retries. Rounds that kill the store
            // are exempt, because a store outage affects all nodes.
            if at != victim && blow != ProcessFailure::KillStore {
                assert_eq!(status, Some(0), "round {round}: sysbench on node {at}:\n{said}");
                transactions += figure(&said, "transactions:");
            }
        }
        if blow == ProcessFailure::Kill {
            cluster.nodes[victim].restart().await;
        }
        conn = cluster.nodes[watching].connect().await;
        let of_round = jobs.iter().filter(|job| job.id > last_job).collect::<Vec<_>>();
        assert!(of_round.len() >= chosen.len(), "round {round}: {of_round:?}");
        for job in of_round {
            assert_eq!(job.state, "synced", "round {round}: {job:?}");
        }
        load.settle(&mut conn).await;
        load.verify(&mut conn).await;
        admin_check(&mut conn, TABLE).await;
        wait_until(60, "objects are left", || {
            let left = cluster.objects().len();
            async move { left == 0 }
        })
        .await;
        if sysbench.is_some() {
            admin_check(&mut conn, "sbtest1").await;
        }
        for statement in chosen.iter().flat_map(|change| change.after) {
            run(&mut conn, statement).await;
        }
    }
    if let Some(chaos) = chaos {
        println!("{} regions split, merged or moved", chaos.stop().await);
    }
    let (acknowledged, retried) = load.totals();
    println!(
        "{count} rounds: slowest {slowest:.1?}; {acknowledged} writes acknowledged, {retried} given up; {transactions} \
         transactions of sysbench on nodes that lived"
    );
}

/// Guards against a job that stalls or is rolled back after the DDL owner dies.
#[tokio::test(flavor = "multi_thread")]
async fn jobs_survive_a_node_crash() {
    let seed = seed();
    within(
        600,
        "the rounds",
        failure_rounds(
            rounds(1, 2) as usize,
            &BUILDS,
            by_tier(5000, 20_000),
            seed,
            &[ProcessFailure::Kill],
            true,
            None,
        ),
    )
    .await;
}

/// Guards against a job that stalls or is rolled back after the store restarts.
#[tokio::test(flavor = "multi_thread")]
async fn jobs_survive_a_store_restart() {
    let seed = seed();
    within(
        600,
        "the rounds",
        failure_rounds(
            rounds(1, 2) as usize,
            &BUILDS,
            by_tier(5000, 20_000),
            seed,
            &[ProcessFailure::KillStore],
            false,
            None,
        ),
    )
    .await;
}

/// One of three stores stays down while indexes are built under load. The jobs finish without it, although
/// regions with a peer on that store are slower, and the log reports the outage.
#[tokio::test(flavor = "multi_thread")]
async fn index_builds_finish_while_a_store_is_down() {
    within(600, "the builds", async {
        let stores = ["--testing", "--pretend-stores", "3", "--region-bytes", "4194304"];
        let cluster = Cluster::start(2, &stores, &[]).await;
        let address = cluster.store.address();
        let mut conn = cluster.nodes[0].connect().await;
        let count = by_tier(5000, 20_000);
        create(&mut conn, count).await;
        let mut load = WriteWorkload::new(4, count, 7);
        load.start_on(cluster.opts()).await;
        let away = 2;
        take_store_away(&address, away).await;
        // Emulate Raft leader elections, because new regions may have been assigned to the unavailable store.
        let elections = tokio::spawn(async move {
            loop {
                elect_without(&address, away).await;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        for (node, change) in cluster.nodes.iter().zip(&BUILDS) {
            let began = Instant::now();
            run(&mut node.connect().await, change.statement).await;
            println!("{} in {:.1?}", change.statement, began.elapsed());
            for statement in change.after {
                admin_check(&mut conn, TABLE).await;
                run(&mut conn, statement).await;
            }
        }
        elections.abort();
        clear_faults(&cluster.store.address()).await;
        // Look for the outage in the logs, because the job's status shows the message only temporarily and
        // polling could miss it.
        let named = format!("store {away} is unreachable");
        assert!(cluster.nodes.iter().any(|node| node.log().contains(&named)));
        load.stop().await;
        load.settle(&mut conn).await;
        load.verify(&mut conn).await;
        admin_check(&mut conn, TABLE).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test (half an hour)"]
async fn soak_jobs_survive_fifty_process_failures() {
    let seed = seed();
    let blows = [
        ProcessFailure::Kill,
        ProcessFailure::Freeze,
        ProcessFailure::Kill,
        ProcessFailure::KillStore,
        ProcessFailure::Freeze,
    ];
    let sysbench = Some(Sysbench::new("oltp_read_write", 2, 20));
    within(
        7200,
        "the rounds",
        failure_rounds(50, &CHANGES, 30_000, seed, &blows, true, sysbench),
    )
    .await;
}

/// Without object storage, the sorted runs are on one node's local disk, so that node performs the whole
/// build. If it dies during ingest, another node must restart the build from the beginning.
#[tokio::test(flavor = "multi_thread")]
async fn local_sort_restarts_on_another_node_after_a_crash() {
    within(600, "the test", async {
        let mut cluster = Cluster::start(3, &[], &["--slots", "4"]).await;
        let mut conn = cluster.nodes[0].connect().await;
        run(&mut conn, "SET GLOBAL tidb_cloud_storage_uri = ''").await;
        run(&mut conn, "SET GLOBAL ilmenite_ddl_memory_budget = 67108864").await;
        create(&mut conn, by_tier(15_000, 40_000)).await;
        run(
            &mut conn,
            "ALTER TABLE w ADD INDEX i_c (c, s), ADD UNIQUE INDEX u_u (u)",
        )
        .await;
        admin_check(&mut conn, TABLE).await;
        run(&mut conn, "ALTER TABLE w DROP INDEX i_c").await;
        let hold = Hold::at(INGEST, &cluster.nodes);
        let owner = cluster.owner(&mut conn).await;
        let mut alter = cluster.nodes[(owner + 1) % 3].connect().await;
        let alter = tokio::spawn(async move { alter.query_drop("ALTER TABLE w ADD INDEX i_c (c, s)").await });
        let mut conn = cluster.nodes[(owner + 2) % 3].connect().await;
        hold.wait_for_nodes(1).await;
        cluster.nodes[owner].kill();
        drop(hold);
        alter.await.expect("it ends").expect("the ALTER goes through");
        assert_eq!(job::newest(&mut conn).await.state, "synced");
        admin_check(&mut conn, TABLE).await;
    })
    .await;
}

/// Builds the same index `count` times. Returns the sorted build times and the nodes that were seen running
/// subtasks.
async fn builds(cluster: &Cluster, count: usize) -> (Vec<Duration>, BTreeSet<String>) {
    let mut conn = cluster.nodes[0].connect().await;
    let mut watcher = cluster.nodes[0].connect().await;
    let mut at_work = BTreeSet::new();
    let mut times = Vec::new();
    for _ in 0..count {
        let began = Instant::now();
        let mut alter = std::pin::pin!(run(&mut conn, "ALTER TABLE w ADD INDEX i_c (c, s)"));
        loop {
            tokio::select! {
                () = &mut alter => break,
                () = tokio::time::sleep(Duration::from_millis(20)) => {
                    let sql = "SELECT DISTINCT NODE FROM information_schema.ddl_subtasks WHERE STATE = 'running'";
                    at_work.extend(rows(&mut watcher, sql).await.into_iter().flatten());
                }
            }
        }
        times.push(began.elapsed());
        run(&mut watcher, "ALTER TABLE w DROP INDEX i_c").await;
    }
    times.sort();
    (times, at_work)
}

/// Checks that a large build is faster on three single-slot nodes than on one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test (some minutes)"]
async fn soak_index_build_is_faster_on_three_nodes_than_on_one() {
    within(900, "the builds", async {
        let slot = ["--slots", "1"];
        let mut cluster = Cluster::start(1, &[], &slot).await;
        create(&mut cluster.nodes[0].connect().await, 500_000).await;
        let (one, at_work) = builds(&cluster, 3).await;
        assert_eq!(at_work.len(), 1, "{at_work:?}");
        cluster.add_node(&slot).await;
        cluster.add_node(&slot).await;
        let (three, at_work) = builds(&cluster, 3).await;
        let ratio = one[1].as_secs_f64() / three[1].as_secs_f64();
        println!("500,000 rows, one slot to a node: 1 node {one:.2?}, 3 nodes {three:.2?}: {ratio:.2} times as fast");
        assert_eq!(at_work.len(), 3, "{at_work:?}");
        assert!(ratio > 1.0);
        admin_check(&mut cluster.nodes[1].connect().await, TABLE).await;
    })
    .await;
}
