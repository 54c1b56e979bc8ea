//! Tests the jobs that delete the rows that a TTL has expired.

use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::cluster::Cluster;
use crate::support::migration_files::{control, fill, submit_until_gate};
use crate::support::{Server, admin_check, number, run, value, within};

const TTL: &str = "TTL = at + INTERVAL 1 DAY TTL_JOB_INTERVAL = '1s'";
const OLD: &str = "NOW() - INTERVAL 25 HOUR";
const JOBS: &str = "information_schema.ddl_jobs WHERE JOB_TYPE = 'expire rows'";

async fn until(conn: &mut Conn, condition: &str) {
    within(300, condition, async {
        while value(conn, &format!("SELECT {condition}")).await != "1" {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
}

async fn until_count(conn: &mut Conn, from: &str, count: i64) {
    until(conn, &format!("(SELECT COUNT(*) FROM {from}) = {count}")).await;
}

async fn until_idle(conn: &mut Conn) {
    until_count(conn, &format!("{JOBS} AND END_TIME IS NULL"), 0).await;
}

/// Waits until the scheduler has dealt with every table at least once, by expiring two rows in another database.
async fn after_a_search(conn: &mut Conn) {
    let create = format!(
        "CREATE DATABASE IF NOT EXISTS probe; CREATE TABLE IF NOT EXISTS probe.t (at DATETIME) {TTL}"
    );
    run(conn, &create).await;
    for _ in 0..2 {
        run(conn, &format!("INSERT INTO probe.t VALUES ({OLD})")).await;
        until_count(conn, "probe.t", 0).await;
    }
}

/// Starts a job that deletes 3,000 rows of a new table `t` slowly, and returns its id once it has deleted some.
async fn slow_job(conn: &mut Conn) -> i64 {
    for sql in [
        "SET GLOBAL tidb_ddl_reorg_max_write_speed = 2000, GLOBAL tidb_ddl_reorg_batch_size = 32",
        "DROP TABLE IF EXISTS t; CREATE TABLE t (id INT PRIMARY KEY, at DATETIME)",
        &fill("t", 3000, OLD),
        &format!("ALTER TABLE t {TTL}"),
    ] {
        run(conn, sql).await;
    }
    until(conn, "(SELECT COUNT(*) FROM t) < 3000").await;
    number(
        conn,
        &format!("SELECT MAX(JOB_ID) FROM {JOBS} AND TABLE_NAME = 't'"),
    )
    .await
}

#[tokio::test]
async fn only_expired_rows_are_deleted_from_every_kind_of_table() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "SET GLOBAL time_zone = '+05:00', SESSION time_zone = '+05:00', SESSION sql_mode = ''",
    )
    .await;
    let definitions = [
        "(id INT PRIMARY KEY, at DATETIME(3), KEY (at DESC))",
        "(id INT, at TIMESTAMP NULL)",
        "(id VARCHAR(9) PRIMARY KEY, at DATE, KEY (at) INVISIBLE)",
        "(id INT, at DATETIME, PRIMARY KEY (at, id))",
        "(id INT, v DATETIME, at DATETIME AS (v), KEY (at))",
        "(id INT PRIMARY KEY, at TIMESTAMP NULL, KEY (at)) PARTITION BY HASH (id) PARTITIONS 3",
    ];
    for (at, definition) in definitions.into_iter().enumerate() {
        run(conn, &format!("CREATE TABLE `t ``é{at}` {definition}")).await;
        let hours = if definition.contains("DATE,") { -24 } else { 23 };
        let times = format!("ELT(id % 5 + 1, {OLD}, '2001-01-01', NOW() - INTERVAL {hours} HOUR, NULL, 0)");
        let column = if definition.contains(" AS ") { "v" } else { "at" };
        run(conn, &fill(&format!("`t ``é{at}` (id, {column})"), 500, &times)).await;
        run(conn, &format!("ALTER TABLE `t ``é{at}` {TTL}")).await;
    }
    for at in 0..definitions.len() {
        let table = format!("`t ``é{at}`");
        until_count(conn, &format!("{table} WHERE id % 5 < 2"), 0).await;
        assert_eq!(
            number(conn, &format!("SELECT COUNT(*) FROM {table}")).await,
            300,
            "{table}"
        );
        admin_check(conn, &table).await;
    }
    after_a_search(conn).await;
    until_idle(conn).await;
    let jobs = format!(
        "SELECT GROUP_CONCAT(DISTINCT STATE, ' ', ROW_COUNT), COUNT(*) FROM {JOBS} AND DB_NAME = 'test'"
    );
    assert_eq!(crate::support::rows(conn, &jobs).await, [["synced 200", "6"]]);
    let id = number(conn, &format!("SELECT MIN(JOB_ID) FROM {JOBS}")).await;
    let undone = control(conn, "UNDO", id).await;
    assert!(undone.contains("expired rows are not kept"), "{undone}");
}

#[tokio::test]
async fn triggers_and_foreign_keys_apply() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    for sql in [
        "CREATE TABLE t (id INT PRIMARY KEY, at DATETIME, up INT, FOREIGN KEY (up) REFERENCES t (id) ON DELETE SET NULL)",
        &fill("t", 300, &format!("IF(id > 290, NOW(), {OLD}), NULL")),
        "UPDATE t SET up = id - 20 WHERE id > 20",
        "CREATE TABLE follows (id INT, t INT, FOREIGN KEY (t) REFERENCES t (id) ON DELETE CASCADE)",
        &fill("follows", 300, "id"),
        "CREATE TABLE holds (t INT, FOREIGN KEY (t) REFERENCES t (id)); INSERT INTO holds VALUES (1), (200)",
        "CREATE TABLE log (id INT PRIMARY KEY)",
        "CREATE TRIGGER logs AFTER DELETE ON t FOR EACH ROW INSERT INTO log VALUES (OLD.id)",
        &format!("SET GLOBAL foreign_key_checks = OFF; ALTER TABLE t {TTL}"),
    ] {
        run(conn, sql).await;
    }
    until_count(conn, "log", 288).await;
    let kept = "SELECT GROUP_CONCAT(id ORDER BY id) FROM t WHERE id <= 290 AND up IS NULL";
    assert_eq!(value(conn, kept).await, "1,200");
    assert_eq!(number(conn, "SELECT COUNT(*) FROM follows").await, 12);
    run(conn, "DELETE FROM holds").await;
    until_count(conn, "t", 10).await;
}

async fn extended_rows_stay(conn: &mut Conn, writer: &mut Conn) {
    for sql in [
        "SET GLOBAL tidb_ddl_reorg_batch_size = 32, GLOBAL tidb_ttl_job_enable = OFF",
        &format!("CREATE TABLE t (id INT PRIMARY KEY, at DATETIME, KEY (at)) {TTL} TTL_ENABLE = 'OFF'"),
        &fill("t", 2000, OLD),
        "ALTER TABLE t TTL_ENABLE = 'ON'",
    ] {
        run(conn, sql).await;
    }
    // The job selects all rows, and then waits for this one.
    run(writer, "BEGIN; UPDATE t SET at = NOW() WHERE id = 500").await;
    run(conn, "SET GLOBAL tidb_ttl_job_enable = ON").await;
    until_count(conn, "t", 1501).await;
    run(writer, "UPDATE t SET at = NOW() WHERE id = 501; COMMIT").await;
    let mut extended = vec![500, 501];
    for id in (502..=2000).step_by(7) {
        writer
            .exec_drop("UPDATE t SET at = NOW() WHERE id = ?", (id,))
            .await
            .unwrap();
        extended.extend((writer.affected_rows() == 1).then_some(id));
    }
    until_count(conn, "t WHERE at < NOW() - INTERVAL 1 DAY", 0).await;
    until_idle(conn).await;
    let left: Vec<i32> = conn.query("SELECT id FROM t ORDER BY id").await.unwrap();
    assert_eq!(left, extended);
    admin_check(conn, "t").await;
}

#[tokio::test]
async fn a_row_whose_time_is_extended_stays() {
    let server = Server::start().await;
    extended_rows_stay(&mut server.connect().await, &mut server.connect().await).await;
}

#[tokio::test]
async fn a_row_whose_time_another_node_extends_stays() {
    let cluster = Cluster::start(2, &[], &[]).await;
    let (mut conn, mut writer) = (cluster.nodes[0].connect().await, cluster.nodes[1].connect().await);
    extended_rows_stay(&mut conn, &mut writer).await;
}

#[tokio::test]
async fn a_running_job_obeys_changed_options_immediately() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    for (statement, reset) in [
        ("ALTER TABLE t TTL_ENABLE = 'OFF'", "DO 0"),
        ("ALTER TABLE t REMOVE TTL", "DO 0"),
        ("ALTER TABLE t TTL = at + INTERVAL 2 DAY", "DO 0"),
        ("SET GLOBAL read_only = ON", "SET GLOBAL read_only = OFF"),
    ] {
        let id = slow_job(conn).await;
        run(conn, statement).await;
        let left = number(conn, "SELECT COUNT(*) FROM t").await;
        conn.query_drop(format!("ADMIN ALTER DDL JOBS {id} MAX_WRITE_SPEED = 0"))
            .await
            .ok();
        control(conn, "WAIT FOR", id).await;
        assert_eq!(number(conn, "SELECT COUNT(*) FROM t").await, left, "{statement}");
        assert!(left > 0, "{statement}");
        run(conn, reset).await;
    }
}

#[tokio::test]
async fn a_job_survives_restarts_and_can_be_paused_and_cancelled() {
    let mut server = Server::start().await;
    let id = slow_job(&mut server.connect().await).await;
    let job = format!("{JOBS} AND JOB_ID = {id}");
    for is_clean in [true, false] {
        match is_clean {
            true => server.stop().await,
            false => server.kill(),
        }
        server.restart().await;
        let conn = &mut server.connect().await;
        let left = number(conn, "SELECT COUNT(*) FROM t").await;
        until(conn, &format!("(SELECT COUNT(*) FROM t) < {left}")).await;
    }
    let conn = &mut server.connect().await;
    control(conn, "PAUSE", id).await;
    until_count(conn, &format!("{job} AND STATE = 'paused'"), 1).await;
    let left = number(conn, "SELECT COUNT(*) FROM t").await;
    after_a_search(conn).await;
    assert_eq!(number(conn, "SELECT COUNT(*) FROM t").await, left);
    run(conn, "SET GLOBAL tidb_ttl_job_enable = OFF").await;
    until_count(
        conn,
        &format!("{job} AND STATE = 'cancelled' AND ROW_COUNT = 3000 - {left}"),
        1,
    )
    .await;
    assert_eq!(number(conn, "SELECT COUNT(*) FROM t").await, left);
    run(
        conn,
        "SET GLOBAL tidb_ddl_reorg_max_write_speed = 0, GLOBAL tidb_ttl_job_enable = ON",
    )
    .await;
    until_count(conn, "t", 0).await;
}

#[tokio::test]
async fn no_row_expires_under_an_unfinished_file_or_after_a_restore() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        &format!("CREATE TABLE t (at DATETIME); INSERT INTO t VALUES ({OLD})"),
    )
    .await;
    let id = submit_until_gate(conn, "f.sql", &format!("ALTER TABLE t {TTL}"), "DO missing()").await;
    after_a_search(conn).await;
    let uri = format!("{}/backup", server.objects_uri());
    run(
        conn,
        &format!("BACKUP TABLE t TO '{uri}'; DO RELEASE_LOCK('gate')"),
    )
    .await;
    control(conn, "WAIT FOR", id).await;
    run(conn, &format!("RESTORE TABLE t TO copy FROM '{uri}'")).await;
    assert!(crate::support::rows(conn, "SHOW WARNINGS").await[0][2].contains("TTL_ENABLE = 'OFF'"));
    after_a_search(conn).await;
    assert_eq!(number(conn, "SELECT COUNT(*) FROM t, copy").await, 1);
    run(conn, "ALTER TABLE copy TTL_ENABLE = 'ON'").await;
    until_count(conn, "copy", 0).await;
}
