//! Runs a typical five-step file while applications write and the DDL owner is killed.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ilmenite_testkit::{assert_time_limit, by_tier, seed};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use crate::support::cluster::{Cluster, lease_arg};
use crate::support::migration_files::{control, fill, submit};
use crate::support::{Server, admin_check, job, number, rows, run};

const FILE: &str = "
    ALTER TABLE t ADD cents BIGINT;
    UPDATE t SET cents = price * 100, version = version + 1;
    ALTER TABLE t MODIFY cents BIGINT NOT NULL;
    CREATE INDEX cents ON t (cents);
    ALTER TABLE t DROP price;";

fn row_count() -> u32 {
    by_tier(6000, 2_000_000)
}

/// Creates the table, and returns its definition.
async fn create(conn: &mut Conn) -> Vec<Vec<String>> {
    run(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY, price DECIMAL(9,2), version INT, visits INT)",
    )
    .await;
    run(conn, "SET cte_max_recursion_depth = 10000").await;
    run(conn, &fill("t", row_count(), "id / 100, 0, 0")).await;
    // On a remote store, the first write waits until the locks of the large INSERT are gone.
    run(
        conn,
        &format!("UPDATE t SET visits = 0 WHERE id = {}", row_count()),
    )
    .await;
    rows(conn, "SHOW CREATE TABLE t").await
}

/// Updates random rows until `stop`. Returns the number of updates, and the longest time that one took.
async fn write(opts: Opts, seed: u64, stop: CancellationToken) -> (i64, Duration) {
    let (mut conn, mut rng) = (Conn::new(opts).await.unwrap(), StdRng::seed_from_u64(seed));
    let (mut count, mut longest) = (0, Duration::ZERO);
    while !stop.is_cancelled() {
        let (began, id) = (Instant::now(), rng.random_range(1..=row_count()));
        conn.query_drop(format!("UPDATE t SET visits = visits + 1 WHERE id = {id}"))
            .await
            .unwrap();
        (count, longest) = (count + 1, longest.max(began.elapsed()));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    (count, longest)
}

async fn assert_applied(conn: &mut Conn) {
    let right = "SELECT COUNT(*) FROM t WHERE cents = id AND version = 1";
    assert_eq!(number(conn, right).await, i64::from(row_count()));
    admin_check(conn, "t").await;
}

async fn assert_undone(conn: &mut Conn, definition: &[Vec<String>]) {
    assert_eq!(rows(conn, "SHOW CREATE TABLE t").await, definition);
    let wrong = "SELECT COUNT(*) FROM t WHERE NOT (price <=> id / 100 AND version = 0)";
    assert_eq!(number(conn, wrong).await, 0);
    assert_eq!(
        number(conn, "SELECT COUNT(*) FROM t").await,
        i64::from(row_count())
    );
}

async fn runs_under_writers(nodes: &[Server]) {
    let conn = &mut nodes[0].connect().await;
    let (definition, stop) = (create(conn).await, CancellationToken::new());
    let writer = |at: usize| {
        tokio::spawn(write(
            nodes[at % nodes.len()].opts().into(),
            seed() ^ at as u64,
            stop.clone(),
        ))
    };
    let writers = Vec::from_iter((0..3).map(writer));
    let (began, id) = (Instant::now(), submit(conn, "cents.sql", FILE).await);
    assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
    let applied = began.elapsed();
    assert_applied(conn).await;
    let began = Instant::now();
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    let undone = began.elapsed();
    stop.cancel();
    let (mut updates, mut longest) = (0, Duration::ZERO);
    for writer in writers {
        let (count, time) = writer.await.unwrap();
        (updates, longest) = (updates + count, longest.max(time));
    }
    println!("applied in {applied:?}, undone in {undone:?}, {updates} updates, the longest took {longest:?}");
    assert_undone(conn, &definition).await;
    assert_eq!(number(conn, "SELECT SUM(visits) FROM t").await, updates);
    assert_time_limit(longest, Duration::from_secs(1), "a writer's statement");
}

#[tokio::test(flavor = "multi_thread")]
async fn five_steps_run_under_writers_on_one_node() {
    runs_under_writers(&[Server::start().await]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn five_steps_run_under_writers_on_three_nodes() {
    runs_under_writers(&Cluster::start(3, &[], &[&lease_arg()]).await.nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn five_steps_change_each_row_once_despite_ten_kills() {
    let mut server = Server::start().await;
    let mut conn = server.connect().await;
    let definition = create(&mut conn).await;
    // The limit stretches the backfill, so that the kills fall into it.
    run(
        &mut conn,
        &format!(
            "SET GLOBAL tidb_ddl_reorg_max_write_speed = {}",
            by_tier(row_count() * 8, 0)
        ),
    )
    .await;
    let (id, mut positions) = (submit(&mut conn, "cents.sql", FILE).await, BTreeSet::new());
    for kill in 1..=10 {
        let rows = u64::from(row_count()) * kill / 10;
        let reached = job::wait_for(&mut conn, id, 900, "progress", |job| job.row_count >= rows).await;
        positions.insert(reached.row_count);
        server.kill();
        server.restart().await;
        conn = server.connect().await;
    }
    assert_eq!(control(&mut conn, "WAIT FOR", id).await, "successful");
    assert!(positions.len() > 1, "no kill has interrupted the backfill");
    assert_applied(&mut conn).await;
    assert_eq!(control(&mut conn, "UNDO", id).await, "successful");
    assert_undone(&mut conn, &definition).await;
}
