//! Tests jobs that are cancelled, paused, resumed, interrupted by a shutdown, or abandoned by their client.

use std::time::{Duration, Instant};

use ilmenite_testkit::assert_time_limit;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::load::{TABLE, create};
use crate::support::raw_client::CuttableProxy;
use crate::support::{Server, admin_check, drain_args, job, rows, run, value, wait_until, within};

const SLOW: &str = "ALTER TABLE w ADD INDEX i_c (c)";

/// Starts a server with a populated table, and a write speed limit that stalls builds after one batch.
async fn slow_builds() -> (Server, Conn) {
    let server = Server::with_small_slots_and(drain_args()).await;
    let mut conn = server.connect().await;
    run(
        &mut conn,
        &format!("SET GLOBAL tidb_cloud_storage_uri = '{}'", server.objects_uri()),
    )
    .await;
    create(&mut conn, 20_000).await;
    run(&mut conn, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 1").await;
    (server, conn)
}

/// Starts the slow ALTER on a separate connection. Returns its task and its job once the backfill has begun.
async fn begin_slow(
    server: &Server,
    conn: &mut Conn,
) -> (tokio::task::JoinHandle<mysql_async::Result<()>>, job::Job) {
    let mut client = server.connect().await;
    let alter = tokio::spawn(async move { client.query_drop(SLOW).await });
    let job = running_build(conn).await;
    (alter, job)
}

async fn running_build(conn: &mut Conn) -> job::Job {
    let deadline = Instant::now() + Duration::from_secs(300);
    loop {
        let live = job::jobs(conn, 0)
            .await
            .into_iter()
            .find(|j| j.state == "running");
        if let Some(job) = live.filter(|j| j.schema_state == "write reorganization" && j.row_count > 0) {
            return job;
        }
        assert!(
            Instant::now() < deadline,
            "the build does not begin: {:?}",
            job::jobs(conn, 1).await
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn lift_the_limit(conn: &mut Conn, id: i64) {
    run(conn, &format!("ADMIN ALTER DDL JOBS {id} MAX_WRITE_SPEED = 0")).await;
}

/// Runs `ADMIN <what> DDL JOBS <id>` and returns its RESULT column.
async fn command(conn: &mut Conn, what: &str, id: i64) -> String {
    let found = rows(conn, &format!("ADMIN {what} DDL JOBS {id}")).await;
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0][0], id.to_string());
    found[0][1].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn job_continues_after_its_client_disconnects() {
    within(600, "the test", async {
        let (server, mut conn) = slow_builds().await;
        let wire = CuttableProxy::to(server.address()).await;
        let opts = server.opts().tcp_port(wire.address.port());
        let mut client = server.connect_with(opts).await;
        let alter = tokio::spawn(async move { client.query_drop(SLOW).await });
        let job = running_build(&mut conn).await;
        wire.cut();
        assert!(alter.await.expect("no panic").is_err(), "the client was cut off");
        // The client's session ends, but the job keeps running.
        wait_until(60, "the session of the client has ended", || {
            let opts = server.opts();
            let sql = "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE INFO LIKE 'ALTER TABLE%'";
            let server = &server;
            async move { value(&mut server.connect_with(opts).await, sql).await == "0" }
        })
        .await;
        assert_eq!(job::by_id(&mut conn, job.id).await.state, "running");
        lift_the_limit(&mut conn, job.id).await;
        job::wait_for(&mut conn, job.id, 300, "the job's end", |j| j.state == "synced").await;
        admin_check(&mut conn, TABLE).await;
        job::assert_no_objects(&server);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_are_cancelled_paused_and_resumed() {
    within(600, "the test", async {
        let (server, mut conn) = slow_builds().await;
        assert!(command(&mut conn, "CANCEL", 987_654).await.contains("not found"));

        // PAUSE stops the job, and RESUME continues it.
        let (alter, job) = begin_slow(&server, &mut conn).await;
        assert_eq!(command(&mut conn, "PAUSE", job.id).await, "successful");
        job::wait_for(&mut conn, job.id, 300, "paused", |j| j.state == "paused").await;
        assert!(command(&mut conn, "PAUSE", job.id).await.starts_with("error: "));
        tokio::time::sleep(Duration::from_millis(500)).await;
        let paused = job::by_id(&mut conn, job.id).await;
        assert_eq!(paused.state, "paused");
        assert!(paused.comments.contains("paused"), "{paused:?}");
        // The table stays writable while the job is paused.
        run(
            &mut conn,
            "UPDATE w SET c = 'written while it was paused' WHERE id = 77",
        )
        .await;
        assert_eq!(command(&mut conn, "RESUME", job.id).await, "successful");
        job::wait_for(&mut conn, job.id, 300, "running again", |j| j.state == "running").await;
        assert!(command(&mut conn, "RESUME", job.id).await.starts_with("error: "));
        lift_the_limit(&mut conn, job.id).await;
        alter
            .await
            .expect("no panic")
            .expect("the paused ALTER goes through in the end");
        let found = rows(
            &mut conn,
            "SELECT id FROM w FORCE INDEX (i_c) WHERE c = 'written while it was paused'",
        )
        .await;
        assert_eq!(found, [["77"]]);
        admin_check(&mut conn, TABLE).await;
        assert!(command(&mut conn, "CANCEL", job.id).await.starts_with("error: "));
        run(&mut conn, "ALTER TABLE w DROP INDEX i_c").await;

        // CANCEL returns an error to the client and leaves nothing behind.
        let (alter, job) = begin_slow(&server, &mut conn).await;
        assert_eq!(command(&mut conn, "CANCEL", job.id).await, "successful");
        let began = Instant::now();
        assert_cancelled(alter.await.expect("no panic"));
        assert_time_limit(began.elapsed(), Duration::from_secs(10), "cancelling the job");
        assert_gone(&server, &mut conn, job.id).await;

        // KILL QUERY also cancels the job.
        let (alter, job) = begin_slow(&server, &mut conn).await;
        let sql = "SELECT ID FROM information_schema.PROCESSLIST WHERE INFO LIKE 'ALTER TABLE w%'";
        let id = value(&mut conn, sql).await;
        run(&mut conn, &format!("KILL QUERY {id}")).await;
        assert_cancelled(alter.await.expect("no panic"));
        assert_gone(&server, &mut conn, job.id).await;

        // A paused job stays paused across a restart and can still be cancelled.
        let (alter, job) = begin_slow(&server, &mut conn).await;
        assert_eq!(command(&mut conn, "PAUSE", job.id).await, "successful");
        job::wait_for(&mut conn, job.id, 300, "paused", |j| j.state == "paused").await;
        let mut server = server;
        server.kill();
        assert!(alter.await.expect("no panic").is_err());
        server.restart().await;
        let mut conn = server.connect().await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        assert_eq!(job::by_id(&mut conn, job.id).await.state, "paused");
        assert_eq!(command(&mut conn, "CANCEL", job.id).await, "successful");
        job::wait_for(&mut conn, job.id, 300, "its end", job::Job::is_over).await;
        assert_gone(&server, &mut conn, job.id).await;
    })
    .await;
}

fn assert_cancelled(result: mysql_async::Result<()>) {
    match result {
        Err(mysql_async::Error::Server(e)) => {
            assert!(e.code == 8214 || e.code == 1317, "{e}");
        }
        other => panic!("not cancelled: {other:?}"),
    }
}

async fn assert_gone(server: &Server, conn: &mut Conn, id: i64) {
    let job = job::by_id(conn, id).await;
    assert!(
        matches!(job.state.as_str(), "cancelled" | "rollback done"),
        "{job:?}"
    );
    assert!(
        rows(conn, "SHOW INDEX FROM w WHERE Key_name <> 'PRIMARY'")
            .await
            .is_empty()
    );
    job::assert_no_objects(server);
    admin_check(conn, TABLE).await;
}

/// Guards against a graceful shutdown that cancels running schema changes.
#[tokio::test(flavor = "multi_thread")]
async fn build_resumes_after_sigterm_and_restart() {
    within(600, "the test", async {
        let (mut server, mut conn) = slow_builds().await;
        let (alter, job) = begin_slow(&server, &mut conn).await;
        server.stop().await;
        assert!(alter.await.expect("no panic").is_err());
        server.restart().await;
        let mut conn = server.connect().await;
        lift_the_limit(&mut conn, job.id).await;
        job::wait_for(&mut conn, job.id, 300, "its end", |j| j.state == "synced").await;
        admin_check(&mut conn, TABLE).await;
        job::assert_no_objects(&server);
    })
    .await;
}

/// If the index were retained for undo, the job could not remove the column, or later writes would fail.
#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_column_together_with_its_index_finishes_and_can_be_undone() {
    within(600, "the jobs", async {
        let server = Server::start().await;
        let conn = &mut server.connect().await;
        for (n, index) in ["(a)", "(b, a)", "(b) WHERE a > 1"].into_iter().enumerate() {
            run(
                conn,
                &format!("CREATE TABLE t{n} (id INT PRIMARY KEY, a INT, b INT, KEY k {index})"),
            )
            .await;
            run(conn, &format!("INSERT INTO t{n} VALUES (1, 2, 3)")).await;
            run(conn, &format!("ALTER TABLE t{n} DROP COLUMN a, DROP INDEX k")).await;
            run(conn, &format!("INSERT INTO t{n} VALUES (4, 5)")).await;
            let id = value(conn, "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs").await;
            let undone = rows(conn, &format!("ADMIN UNDO DDL JOBS {id}")).await;
            assert_eq!(undone[0][1], "successful", "{index}");
            let query = format!("SELECT * FROM t{n} FORCE INDEX (k) WHERE a > 1");
            assert_eq!(rows(conn, &query).await, [["1", "2", "3"]]);
            admin_check(conn, &format!("t{n}")).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn later_clauses_find_the_partitioning_column_after_an_earlier_one_moved_it() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE TABLE t (a INT, b INT, id INT, c INT) PARTITION BY HASH (id) PARTITIONS 2",
    )
    .await;
    run(conn, "INSERT INTO t VALUES (1, 2, 3, 4)").await;
    let refused = crate::support::error(conn, "ALTER TABLE t DROP a, RENAME COLUMN id TO other").await;
    assert_eq!(refused.code, 3855);
    run(conn, "ALTER TABLE t DROP a, DROP b, RENAME COLUMN c TO d").await;
    assert_eq!(rows(conn, "SELECT id, d FROM t WHERE id = 3").await, [["3", "4"]]);
}
