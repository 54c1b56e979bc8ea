//! Tests that no kind of schema change makes statements queue behind an idle transaction, and that each kind
//! that works on rows can be postponed.

use std::time::{Duration, Instant};

use futures::StreamExt;
use ilmenite_testkit::{assert_time_limit, by_tier};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use crate::support::change_kinds::{ChangeKind, contents, kinds, newest_job};
use crate::support::cluster::Cluster;
use crate::support::{Server, code, job, rows, run, value, within};

const SCHEDULING_NOISE: Duration = Duration::from_millis(300);

/// Returns the number of idle transactions that a job meets in turn. In the long tier, even the job with the most
/// steps gets as far as its lock.
fn idle_transactions() -> usize {
    by_tier(8, 24)
}

fn max_block_ms() -> u64 {
    by_tier(100, 500)
}

/// Runs a statement on `t`, which may have been dropped or rewritten. A statement that queues behind the job
/// fails, because the idle transaction ends only afterwards.
async fn probe(conn: &mut Conn, sql: &str, change: &str) {
    let began = Instant::now();
    match conn.query_drop(sql).await {
        Err(Error::Server(error)) if matches!(error.code, 1146 | 1412) => {}
        result => result.unwrap_or_else(|error| panic!("{change}: {sql}: {error}")),
    }
    assert_time_limit(
        began.elapsed(),
        Duration::from_millis(max_block_ms()) + SCHEDULING_NOISE,
        change,
    );
}

async fn is_blocker(conn: &mut Conn, id: u32) -> bool {
    let sql = format!("SELECT 1 FROM information_schema.ddl_blockers WHERE CONNECTION_ID = {id}");
    !rows(conn, &sql).await.is_empty()
}

/// Opens a new idle transaction before it ends the one that blocks the job, so that each step meets one.
async fn change_behind_idle_transactions(kind: &ChangeKind, nodes: &[Server], first_node: usize) {
    let node = |at: usize| nodes[(first_node + at) % nodes.len()].connect();
    let (mut admin, mut client, mut idle, mut next) = tokio::join!(node(0), node(1), node(2), node(0));
    let (database, change) = (kind.prepare(&mut admin).await, &kind.statement);
    for conn in [&mut client, &mut idle, &mut next] {
        run(conn, &format!("USE {database}")).await;
        run(conn, "SET lock_wait_timeout = 30").await;
    }
    run(
        &mut admin,
        &format!("SET ilmenite_ddl_max_block_ms = {}", max_block_ms()),
    )
    .await;
    run(&mut idle, "BEGIN").await;
    run(&mut idle, "SELECT * FROM t").await;
    let sql = change.clone();
    let job = tokio::spawn(async move { run(&mut admin, &sql).await });
    for _ in 0..idle_transactions() {
        while !job.is_finished() && !is_blocker(&mut client, idle.id()).await {
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
        if job.is_finished() {
            break;
        }
        probe(&mut client, "SELECT * FROM t", change).await;
        probe(&mut client, "UPDATE t SET hits = hits + 1", change).await;
        run(&mut next, "BEGIN").await;
        probe(&mut next, "SELECT * FROM t", change).await;
        run(&mut idle, "COMMIT").await;
        std::mem::swap(&mut idle, &mut next);
    }
    run(&mut idle, "COMMIT").await;
    job.await.expect("the change completes");
    probe(&mut client, "ADMIN CHECK TABLE t", change).await;
}

/// Runs the first of every `step` kinds.
async fn kinds_behind_idle_transactions(nodes: &[Server], step: usize) {
    let each = |(at, kind): (usize, ChangeKind)| async move {
        within(
            600,
            &kind.statement,
            change_behind_idle_transactions(&kind, nodes, at),
        )
        .await
    };
    // The long tier checks time limits, so its changes must not compete for the CPU.
    let at_once: usize = by_tier(6, 1);
    futures::stream::iter(kinds().step_by(step).enumerate())
        .for_each_concurrent(at_once, each)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_statement_queues_behind_an_idle_transaction_on_one_node() {
    kinds_behind_idle_transactions(&[Server::start().await], by_tier(2, 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: the gate runs such changes on one node"]
async fn long_tier_no_statement_queues_behind_an_idle_transaction_on_three_nodes() {
    kinds_behind_idle_transactions(&Cluster::start(3, &[], &[]).await.nodes, by_tier(3, 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_between_lock_attempts_times_out_pauses_and_is_cancelled() {
    let server = Server::start().await;
    let (mut conn, mut idle) = tokio::join!(server.connect(), server.connect());
    run(&mut conn, "CREATE TABLE t (id INT)").await;
    run(&mut idle, "BEGIN").await;
    run(&mut idle, "SELECT * FROM t").await;
    run(&mut conn, "SET lock_wait_timeout = 1").await;
    assert_eq!(
        within(60, "the timeout", code(&mut conn, "DROP TABLE t")).await.0,
        1205
    );
    run(&mut conn, "SET lock_wait_timeout = 600, ilmenite_ddl_async = ON").await;
    let id = value(&mut conn, "ALTER TABLE t RENAME TO u")
        .await
        .parse()
        .unwrap();
    for (command, state) in [
        ("PAUSE", "paused"),
        ("RESUME", "running"),
        ("CANCEL", "rollback done"),
    ] {
        let waits = |job: &job::Job| job.state == "paused" || job.comments.contains("blocked by connection");
        job::wait_for(&mut conn, id, 60, "a blocker", waits).await;
        within(60, "a write", run(&mut conn, "INSERT INTO t VALUES (1)")).await;
        run(&mut conn, &format!("ADMIN {command} DDL JOBS {id}")).await;
        job::wait_for(&mut conn, id, 60, state, |job| job.state == state).await;
    }
    assert_eq!(value(&mut conn, "SELECT COUNT(*) FROM t").await, "3");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_postponed_change_is_invisible_and_ends_like_an_immediate_one() {
    const WRITE: &str = "UPDATE t SET hits = hits + 1, s = CONCAT(s, 'c'), price = price + 1.01 WHERE a = 1";
    let server = Server::start().await;
    for kind in kinds().step_by(by_tier(4, 1)) {
        let (mut conn, mut plain) = tokio::join!(server.connect(), server.connect());
        kind.prepare(&mut conn).await;
        if kind.preview(&mut conn).await[0][1] == "instant" {
            continue;
        }
        kind.prepare(&mut plain).await;
        run(&mut conn, "SET ilmenite_ddl_postpone_publish = ON").await;
        for command in ["CANCEL", "COMPLETE"] {
            run(&mut conn, &kind.statement).await;
            tokio::join!(run(&mut conn, WRITE), run(&mut plain, WRITE));
            assert_eq!(
                contents(&mut conn).await,
                contents(&mut plain).await,
                "{}",
                kind.statement
            );
            let id = newest_job(&mut conn).await;
            assert_eq!(
                rows(&mut conn, &format!("ADMIN {command} DDL JOBS {id}")).await[0][1],
                "successful"
            );
            job::wait_for_all(&mut conn, 120).await;
        }
        run(&mut plain, &kind.statement).await;
        assert_eq!(
            contents(&mut conn).await,
            contents(&mut plain).await,
            "{}",
            kind.statement
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn values_replaced_by_an_expression_return_after_a_later_type_change_is_undone() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, "CREATE TABLE t (a INT, x INT)").await;
    run(conn, "INSERT INTO t VALUES (1, 91)").await;
    let mut undos = Vec::new();
    for data_type in ["INT", "BIGINT"] {
        run(
            conn,
            &format!("ALTER TABLE t MODIFY x {data_type} AS (a * 2) STORED"),
        )
        .await;
        undos.push(format!("ADMIN UNDO DDL JOBS {}", newest_job(conn).await));
    }
    assert!(rows(conn, &undos[0]).await[0][1].contains("the type of 'x' has been changed"));
    for undo in undos.iter().rev() {
        assert_eq!(rows(conn, undo).await[0][1], "successful");
    }
    assert_eq!(value(conn, "SELECT x FROM t").await, "91");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_does_not_move_a_later_default_to_or_from_a_timestamp() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, "SET time_zone = '+05:00'").await;
    for (old, new, year) in [
        ("TIMESTAMP", "DATETIME", 2050),
        ("TIMESTAMP", "DATETIME", 2020),
        ("DATETIME", "TIMESTAMP", 2020),
    ] {
        run(conn, &format!("CREATE TABLE t (c {old} NULL)")).await;
        let mut undos = Vec::new();
        for clause in [
            format!("MODIFY c {new} NULL"),
            format!("ALTER c SET DEFAULT '{year}-01-01'"),
        ] {
            run(conn, &format!("ALTER TABLE t {clause}")).await;
            undos.push(format!("ADMIN UNDO DDL JOBS {}", newest_job(conn).await));
        }
        assert!(rows(conn, &undos[0]).await[0][1].contains("would be invalid"));
        for undo in undos.iter().rev() {
            assert_eq!(rows(conn, undo).await[0][1], "successful");
        }
        run(conn, "DROP TABLE t").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_waits_for_the_rename_of_a_related_table_keeps_its_foreign_key() {
    let server = Server::start().await;
    let (mut idle, mut writer, mut admin) =
        tokio::join!(server.connect(), server.connect(), server.connect());
    run(&mut admin, "SET ilmenite_ddl_max_block_ms = 60000").await;
    run(&mut admin, "CREATE TABLE p (id INT PRIMARY KEY)").await;
    run(
        &mut admin,
        "CREATE TABLE c (p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE)",
    )
    .await;
    run(&mut admin, "INSERT INTO p VALUES (1)").await;
    for (table, write, children) in [
        ("p", "INSERT INTO c VALUES (1)", ("c", "1")),
        ("c", "DELETE FROM p2", ("c2", "0")),
    ] {
        run(&mut idle, "BEGIN").await;
        run(&mut idle, &format!("SELECT * FROM {table}")).await;
        let rename = format!("RENAME TABLE {table} TO {table}2");
        let is_waiting = format!(
            "SELECT 1 FROM information_schema.processlist WHERE ID = {} AND INFO = '{write}' AND TIME >= 1",
            writer.id()
        );
        let write_behind_rename = async {
            while !is_blocker(&mut writer, idle.id()).await {
                tokio::time::sleep(Duration::from_millis(30)).await;
            }
            tokio::join!(run(&mut writer, write), async {
                while rows(&mut idle, &is_waiting).await.is_empty() {
                    tokio::time::sleep(Duration::from_millis(30)).await;
                }
                run(&mut idle, "COMMIT").await;
            });
        };
        tokio::join!(run(&mut admin, &rename), within(60, write, write_behind_rename));
        let (child, count) = children;
        assert_eq!(
            value(&mut admin, &format!("SELECT COUNT(*) FROM {child}")).await,
            count
        );
    }
}
