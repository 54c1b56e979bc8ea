//! Tests lock waits, queues and stalled stores.

use std::time::Duration;

use futures::future::join_all;
use ilmenite_fake_tikv::Latency;
use sqllogictest::AsyncDB;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, rows};

const NUMBERS: &str =
    "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000) SELECT";

#[tokio::test(start_paused = true)]
async fn waiters_for_one_row_are_served_in_order_and_leave_the_node_working() {
    const WAITERS: usize = 950;
    let cluster = Cluster::start().await;
    let (holder, other) = (&mut cluster.connect().await, &mut cluster.connect().await);
    rows(holder, "CREATE TABLE t (id INT PRIMARY KEY, v INT)").await;
    rows(holder, "INSERT INTO t VALUES (1, 0), (2, 0)").await;
    rows(holder, "BEGIN").await;
    rows(holder, "UPDATE t SET v = v + 1 WHERE id = 1").await;
    cluster.set_latency(Latency::Fixed(Duration::from_millis(1)));
    let mut waiters = Vec::new();
    for _ in 0..WAITERS {
        let mut conn = cluster.connect().await;
        waiters.push(tokio::spawn(async move {
            rows(&mut conn, "UPDATE t SET v = LAST_INSERT_ID(v + 1) WHERE id = 1").await;
            rows(&mut conn, "SELECT LAST_INSERT_ID()").await[0][0]
                .parse::<usize>()
                .unwrap()
        }));
        sleep(Duration::from_millis(5)).await;
    }
    for _ in 0..20 {
        let updating = rows(other, "UPDATE t SET v = v + 1 WHERE id = 2");
        timeout(Duration::from_millis(50), updating).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert!(cluster.nodes[0].catalog.is_live());
    }
    rows(holder, "COMMIT").await;
    let order = Vec::from_iter(join_all(waiters).await.into_iter().map(Result::unwrap));
    assert_eq!(order, Vec::from_iter(2..WAITERS + 2));
}

/// Returns the number of jobs that the consumers finish in ten seconds, after checking that none ran twice.
async fn finished_jobs(nodes: usize, consumers: usize) -> usize {
    let mut cluster = Cluster::start().await;
    let conn = &mut cluster.connect().await;
    rows(
        conn,
        "CREATE TABLE jobs (id INT PRIMARY KEY, state INT, KEY (state))",
    )
    .await;
    rows(conn, &format!("INSERT INTO jobs {NUMBERS} i, 0 FROM n")).await;
    cluster.split("jobs", 0);
    let mut connections = Vec::new();
    for node in 0..nodes {
        if node > 0 {
            cluster.add_node().await;
        }
        for _ in 0..consumers / nodes {
            connections.push(cluster.connect().await);
        }
    }
    cluster.set_latency(Latency::Fixed(Duration::from_millis(30)));
    let end = Instant::now() + Duration::from_secs(10);
    let consuming = connections.iter_mut().map(async |conn| {
        let mut finished = 0;
        while Instant::now() < end {
            rows(conn, "BEGIN").await;
            let next = "SELECT id FROM jobs WHERE state = 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
            let id = &rows(conn, next).await[0][0];
            rows(
                conn,
                &format!("UPDATE jobs SET state = state + 1 WHERE id = {id}"),
            )
            .await;
            rows(conn, "COMMIT").await;
            finished += 1;
        }
        finished
    });
    let finished: usize = join_all(consuming).await.into_iter().sum();
    let stored = rows(conn, "SELECT SUM(state), MAX(state) FROM jobs").await;
    assert_eq!(stored, [[finished.to_string(), "1".into()]]);
    finished
}

#[tokio::test(start_paused = true)]
async fn a_row_added_after_skip_locked_fails_only_a_transaction_that_then_scans_it() {
    let cluster = Cluster::start().await;
    let (consumer, producer) = (&mut cluster.connect().await, &mut cluster.connect().await);
    let table = "CREATE TABLE jobs (id INT PRIMARY KEY, state INT, owner INT, KEY (state), KEY (owner))";
    rows(consumer, table).await;
    for (write, error) in [
        ("UPDATE jobs SET state = 1 WHERE state = 0", Some(1213)),
        ("DELETE FROM jobs WHERE state + 0 = 0", Some(1213)),
        ("UPDATE jobs SET state = 1 WHERE id = 1", None),
        ("UPDATE jobs SET state = 1 WHERE owner = 1", None),
    ] {
        rows(producer, "DELETE FROM jobs").await;
        rows(producer, "INSERT INTO jobs VALUES (1, 0, 1)").await;
        rows(consumer, "BEGIN").await;
        let seen = rows(
            consumer,
            "SELECT id FROM jobs WHERE state = 0 FOR UPDATE SKIP LOCKED",
        )
        .await;
        assert_eq!(seen, [["1"]]);
        rows(producer, "INSERT INTO jobs VALUES (2, 0, 2)").await;
        rows(consumer, write).await;
        let committed = consumer.run("COMMIT").await;
        assert_eq!(committed.err().map(|error| error.code), error, "{write}");
        assert_eq!(
            rows(producer, "SELECT state FROM jobs WHERE id = 2").await,
            [["0"]]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn skip_locked_queue_scales_with_its_consumers() {
    let alone = finished_jobs(1, 1).await;
    for nodes in [1, 4] {
        let together = finished_jobs(nodes, 16).await;
        println!("1 consumer: {alone} jobs; 16 consumers on {nodes} nodes: {together} jobs");
        assert!(
            together >= 6 * alone,
            "{together} on {nodes} nodes, against {alone}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn time_limit_and_kill_end_a_statement_while_the_store_stalls() {
    let cluster = Cluster::start().await;
    let (conn, killer) = (&mut cluster.connect().await, &mut cluster.connect().await);
    rows(conn, "CREATE TABLE t (id INT PRIMARY KEY, v INT, KEY (v))").await;
    rows(conn, "CREATE TABLE unplanned (id INT PRIMARY KEY)").await;
    rows(conn, "INSERT INTO t VALUES (1, 0)").await;
    let kill = format!("KILL QUERY {}", rows(conn, "SELECT CONNECTION_ID()").await[0][0]);
    for (before, sql) in [
        ("DO 0", "SELECT * FROM t WHERE v > 0"),
        ("DO 0", "SELECT * FROM t WHERE id = 1"),
        ("DO 0", "SELECT * FROM unplanned"),
        ("DO 0", "UPDATE t SET v = 1"),
        ("DO 0", "INSERT INTO t VALUES (2, 0)"),
        ("DO 0", "SHOW TABLE STATUS"),
        ("DO 0", "EXPLAIN SELECT * FROM t WHERE v = 4"),
        ("BEGIN", "SELECT * FROM t"),
        ("SELECT * FROM t", "UPDATE t SET v = 1"),
        ("INSERT INTO t VALUES (3, 0)", "SELECT * FROM t FOR UPDATE"),
    ] {
        rows(conn, before).await;
        cluster.set_latency(Latency::Held(Vec::new()));
        let killing = async {
            sleep(Duration::from_millis(100)).await;
            rows(killer, &kill).await;
        };
        let both = timeout(Duration::from_millis(200), async {
            tokio::join!(conn.run(sql), killing).0
        });
        assert_eq!(
            both.await.expect(sql).err().map(|error| error.code),
            Some(1317),
            "{sql}"
        );
        cluster.set_latency(Latency::None);
    }
    rows(conn, "COMMIT").await;
    cluster.set_latency(Latency::Held(Vec::new()));
    let limited = conn.run("SELECT /*+ MAX_EXECUTION_TIME(500) */ * FROM t");
    let error = timeout(Duration::from_secs(1), limited).await.unwrap().err();
    assert_eq!(error.map(|error| error.code), Some(3024));
}

#[tokio::test(start_paused = true)]
async fn large_update_beside_matching_inserts_fails_early_and_names_the_remedy() {
    let cluster = Cluster::start().await;
    let (conn, mut inserter) = (&mut cluster.connect().await, cluster.connect().await);
    rows(conn, "CREATE TABLE t (id INT PRIMARY KEY, v INT)").await;
    for batch in 0..16 {
        rows(
            conn,
            &format!("INSERT INTO t {NUMBERS} {batch} * 1000 + i, NULL FROM n"),
        )
        .await;
    }
    cluster.set_latency(Latency::Fixed(Duration::from_millis(10)));
    let inserting = tokio::spawn(async move {
        for id in 1..i32::MAX {
            rows(&mut inserter, &format!("INSERT INTO t VALUES (-{id}, NULL)")).await;
            sleep(Duration::from_millis(60)).await;
        }
    });
    let update = "UPDATE t SET v = 0 WHERE v IS NULL";
    let failed = timeout(Duration::from_secs(15), conn.run(update)).await.unwrap();
    let error = failed.err().unwrap();
    assert_eq!(error.code, 1213);
    assert!(error.to_string().contains("READ COMMITTED"), "{error}");

    rows(conn, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await;
    rows(conn, update).await;
    assert_eq!(
        rows(conn, "SELECT COUNT(v) FROM t WHERE id > 0").await,
        [["16000"]]
    );
    assert!(!inserting.is_finished());
}
