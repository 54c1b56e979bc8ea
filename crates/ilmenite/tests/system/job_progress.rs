//! Tests that every kind of schema change ends beside overlapping transactions, and that a forced job ends them.

use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::join_all;
use ilmenite_testkit::{assert_time_limit, by_tier, seed};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use crate::support::change_kinds::{ChangeKind, kinds};
use crate::support::cluster::Cluster;
use crate::support::{Server, job, rows, run, value, within};

const CLIENTS: usize = 8;

/// Runs one transaction after another on `t`. Each lasts one to two times `unit`. A killed connection panics.
/// The UPDATE matches no row, because waiting for each other's row locks would lengthen the transactions.
async fn keep_busy(mut conn: Conn, number: usize, unit: Duration, stop: &CancellationToken) {
    let mut rng = StdRng::seed_from_u64(seed() + number as u64);
    while !stop.is_cancelled() {
        run(&mut conn, "BEGIN").await;
        match conn
            .query_drop("UPDATE t SET hits = hits + 1 WHERE a = 999")
            .await
        {
            // The change may have dropped or rewritten the table.
            Err(Error::Server(error)) if matches!(error.code, 1146 | 1412) => {}
            result => result.expect("the transaction is not killed"),
        }
        stop.run_until_cancelled(tokio::time::sleep(unit.mul_f64(rng.random_range(1.0..2.0))))
            .await;
        run(&mut conn, "COMMIT").await;
    }
}

async fn change_beside_transactions(kind: ChangeKind, nodes: &[Server]) {
    let (unit, stop) = (Duration::from_secs(1), CancellationToken::new());
    let mut admin = nodes[0].connect().await;
    let database = kind.prepare(&mut admin).await;
    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        let mut conn = nodes[number % nodes.len()].connect().await;
        run(&mut conn, &format!("USE {database}")).await;
        clients.push(keep_busy(conn, number, unit, &stop));
    }
    let change = async {
        tokio::time::sleep(unit).await;
        let began = Instant::now();
        within(300, &kind.statement, run(&mut admin, &kind.statement)).await;
        println!("{:5.1} s  {}", began.elapsed().as_secs_f64(), kind.statement);
        assert_time_limit(began.elapsed(), Duration::from_secs(60), &kind.statement);
        stop.cancel();
    };
    tokio::join!(change, join_all(clients));
}

async fn kinds_beside_transactions(nodes: &[Server]) {
    let takes_all = by_tier(false, true);
    let chosen = kinds().filter(|kind| takes_all || kind.statement.starts_with("RENAME"));
    futures::stream::iter(chosen)
        .for_each_concurrent(6, |kind| change_beside_transactions(kind, nodes))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_end_beside_overlapping_transactions_on_one_node() {
    kinds_beside_transactions(&[Server::start().await]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: it mostly waits"]
async fn long_tier_changes_end_beside_overlapping_transactions_on_three_nodes() {
    kinds_beside_transactions(&Cluster::start(3, &[], &[]).await.nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_job_kills_the_blocking_connections_that_its_user_may_kill() {
    let cluster = Cluster::start(2, &[], &[]).await;
    let mut admin = cluster.nodes[0].connect().await;
    for sql in [
        "CREATE TABLE t (id INT)",
        "CREATE USER dba",
        "GRANT ALL ON test.* TO dba",
    ] {
        run(&mut admin, sql).await;
    }
    let mut dba = cluster.nodes[1]
        .connect_with(cluster.nodes[1].opts().user(Some("dba")))
        .await;
    run(
        &mut dba,
        "SET ilmenite_ddl_async = ON, ilmenite_ddl_force_after = 1",
    )
    .await;
    let block = async || {
        let mut blockers = join_all(cluster.nodes.iter().map(Server::connect)).await;
        for conn in &mut blockers {
            run(conn, "BEGIN").await;
            run(conn, "INSERT INTO t (id) VALUES (1)").await;
        }
        blockers
    };

    let mut blockers = block().await;
    let id = value(&mut dba, "ALTER TABLE test.t ADD c INT").await;
    let is_blocked = |job: &job::Job| job.comments.matches("blocked by connection").count() == 2;
    job::wait_for(&mut admin, id.parse().unwrap(), 60, "both blockers", is_blocked).await;
    assert!(rows(&mut dba, &format!("ADMIN FORCE DDL JOBS {id}")).await[0][1].contains("1095"));
    tokio::time::sleep(Duration::from_millis(1500)).await;
    run(&mut blockers[0], "SELECT 1").await;
    assert_eq!(
        rows(&mut admin, &format!("ADMIN FORCE DDL JOBS {id}")).await[0][1],
        "successful"
    );
    job::wait_for_all(&mut admin, 60).await;

    blockers.extend(block().await);
    run(&mut admin, "SET ilmenite_ddl_force_after = 1").await;
    within(60, "the rename", run(&mut admin, "RENAME TABLE t TO u")).await;
    for mut conn in blockers {
        assert!(conn.query_drop("COMMIT").await.is_err());
    }
    assert_eq!(value(&mut admin, "SELECT COUNT(*) FROM u").await, "0");
}
