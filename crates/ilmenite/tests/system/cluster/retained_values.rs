//! Tests retained and expired column values on a remote store, which limits the size of a row.

use super::*;
use crate::support::change_kinds::newest_job;
use crate::support::value;

async fn all(conn: &mut Conn, script: &str) {
    for sql in script.split(';') {
        run(conn, sql).await;
    }
}

async fn change(conn: &mut Conn, script: &str) -> String {
    all(conn, script).await;
    newest_job(conn).await
}

async fn undo(conn: &mut Conn, job: &str) -> String {
    rows(conn, &format!("ADMIN UNDO DDL JOBS {job}")).await[0][1].clone()
}

/// Asserts that the undo fails because of the evicted values of the rows with these ids.
async fn assert_evicted(conn: &mut Conn, job: &str, ids: &str) {
    let result = undo(conn, job).await;
    assert!(
        result.starts_with("error: [ddl:8290]") && result.contains("too large"),
        "{result}"
    );
    let failed = newest_job(conn).await;
    let conflicts = format!(
        "SELECT GROUP_CONCAT(HANDLES ORDER BY HANDLES) FROM information_schema.ddl_conflicts WHERE JOB_ID = {failed}"
    );
    assert_eq!(value(conn, &conflicts).await, ids);
}

#[tokio::test(flavor = "multi_thread")]
async fn retained_values_fail_no_write_and_their_undo_restores_or_fails() {
    let cluster = Cluster::start(1, &[], &[]).await;
    let conn = &mut cluster.nodes[0].connect().await;
    let convert = "CREATE TABLE t (id INT PRIMARY KEY, n INT, c LONGTEXT);
        INSERT INTO t SELECT 1, 0, CONCAT('[1,\"', REPEAT('x', 4000000), '\"]');
        INSERT INTO t SELECT 2, 0, c FROM t; INSERT INTO t SELECT 3, 0, c FROM t WHERE id = 1;
        INSERT INTO t VALUES (4, 0, '[1,2]'); ALTER TABLE t MODIFY c JSON";
    let job = change(conn, convert).await;
    all(
        conn,
        "UPDATE t SET n = 1 WHERE id <> 3; UPDATE t SET n = 2 WHERE id = 1",
    )
    .await;
    assert_evicted(conn, &job, "1,2").await;
    all(
        conn,
        "UPDATE t SET c = '[5,6]' WHERE id = 1; DELETE FROM t WHERE id = 2",
    )
    .await;
    assert_eq!(undo(conn, &job).await, "successful");
    // Row 3 now retains two long values.
    run(conn, "UPDATE t SET n = 3").await;
    let starts = rows(conn, "SELECT LEFT(c, 5) FROM t ORDER BY id").await;
    assert_eq!(starts, [["[5, 6"], ["[1,\"x"], ["[1,2]"]]);

    let drop =
        "CREATE TABLE d (id INT PRIMARY KEY, long_value LONGBLOB NOT NULL, short TEXT, other LONGBLOB);
        INSERT INTO d VALUES (1, REPEAT('x', 4000000), '', NULL), (2, 'y', REPEAT('s', 60000), NULL);
        ALTER TABLE d DROP long_value";
    let long_job = change(conn, drop).await;
    let short_job = change(conn, "ALTER TABLE d DROP short").await;
    let writes = "UPDATE d SET other = REPEAT('o', 3000000) WHERE id = 1; UPDATE d SET other = NULL, id = 5 WHERE id = 1;
        UPDATE d SET other = REPEAT('o', (6 << 20) - 100) WHERE id = 2";
    all(conn, writes).await;
    let too_large = conn
        .query_drop("UPDATE d SET other = REPEAT('o', 6 << 20) WHERE id = 2")
        .await;
    assert!(
        matches!(&too_large, Err(Error::Server(error)) if error.code == 8025),
        "{too_large:?}"
    );
    assert_evicted(conn, &long_job, "5").await;
    run(conn, "REPLACE INTO d VALUES (5, NULL)").await;
    for job in [&short_job, &long_job] {
        assert_eq!(undo(conn, job).await, "successful");
    }
    let restored = rows(
        conn,
        "SELECT id, long_value, IFNULL(LENGTH(short), 0) FROM d ORDER BY id",
    )
    .await;
    assert_eq!(restored, [["2", "y", "60000"], ["5", "", "0"]]);
    admin_check(conn, "t, d").await;
}

/// A Lock record would hide the rebuilt version of its row, so the transaction must write that version
/// itself.
#[tokio::test(flavor = "multi_thread")]
async fn rebuild_erases_the_rows_that_transactions_lock() {
    let cluster = Cluster::start(2, &[], &[]).await;
    let (conn, writer) = (
        &mut cluster.nodes[0].connect().await,
        &mut cluster.nodes[1].connect().await,
    );
    let drop = "CREATE TABLE t (id INT PRIMARY KEY, n INT, a TEXT);
        INSERT INTO t WITH RECURSIVE h (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM h WHERE n < 499)
        SELECT n, 0, REPEAT('a', 1000) FROM h; ALTER TABLE t DROP a";
    let job = change(conn, drop).await;
    assert_eq!(
        rows(conn, &format!("ADMIN PURGE DDL JOBS {job}")).await[0][1],
        "successful"
    );
    let (is_done, mut increments) = (std::cell::Cell::new(false), 0);
    let writing = async {
        while !is_done.get() {
            increments += 1;
            let id = increments % 100;
            let script = format!(
                "BEGIN; SELECT * FROM t WHERE id % 100 = {id} AND id >= 100 FOR UPDATE;
                 UPDATE t SET n = n + 1 WHERE id = {id}; COMMIT"
            );
            all(writer, &script).await;
        }
    };
    let rebuilding = async {
        assert_eq!(rows(conn, "OPTIMIZE TABLE t").await[0][3], "OK");
        is_done.set(true);
    };
    tokio::join!(writing, rebuilding);
    let bytes: u64 = rows(conn, "ADMIN CHECKSUM TABLE t").await[0][4].parse().unwrap();
    assert!(bytes < 500 * 32, "{bytes} bytes");
    assert_eq!(value(conn, "SELECT SUM(n) FROM t").await, increments.to_string());
    admin_check(conn, "t").await;
}
