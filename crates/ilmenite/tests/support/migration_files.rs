//! Applies migration files, and describes a database so that two states of it can be compared.

use std::path::Path;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::{Server, binary, output, rows};

/// Runs `ilmenite apply` on the database `test`.
pub(crate) async fn apply(server: &Server, path: &Path, args: &[&str]) -> (Option<i32>, String) {
    let (mut command, port) = (binary(), server.address().port().to_string());
    command
        .args(["apply", "--port", &port, "--database", "test", "--file"])
        .arg(path)
        .args(args);
    output(command, 1800).await
}

/// Submits a file without a check, and returns its job.
pub(crate) async fn submit(conn: &mut Conn, name: &str, text: &str) -> i64 {
    let row: Option<(i64, String)> = conn
        .exec_first("ADMIN APPLY FILE ? FROM ?", (name, text))
        .await
        .unwrap();
    row.unwrap().0
}

/// Runs an ADMIN statement, such as `WAIT FOR` or `UNDO`, on a job and returns the result.
pub(crate) async fn control(conn: &mut Conn, verb: &str, job: i64) -> String {
    rows(conn, &format!("ADMIN {verb} DDL JOBS {job}"))
        .await
        .remove(0)
        .remove(1)
}

/// Returns the definitions and the rows of the current database, without its name and its counters.
pub(crate) async fn contents(conn: &mut Conn) -> Vec<String> {
    let database = super::value(conn, "SELECT DATABASE()").await;
    let mut lines = Vec::new();
    for table in rows(conn, "SHOW FULL TABLES").await {
        let definition = rows(conn, &format!("SHOW CREATE TABLE {}", table[0]))
            .await
            .remove(0)
            .remove(1);
        let words = definition
            .split(' ')
            .filter(|word| !word.starts_with("AUTO_INCREMENT="));
        lines.push(Vec::from_iter(words).join(" ").replace(&database, ""));
        if table[1] == "BASE TABLE" {
            super::admin_check(conn, &table[0]).await;
            let mut stored = rows(conn, &format!("SELECT * FROM {}", table[0])).await;
            stored.sort();
            lines.extend(stored.iter().map(|row| format!("{}: {row:?}", table[0])));
        }
    }
    for query in [
        "SELECT TRIGGER_NAME, EVENT_OBJECT_TABLE, ACTION_ORDER, ACTION_STATEMENT FROM information_schema.triggers \
         WHERE TRIGGER_SCHEMA = DATABASE() ORDER BY 1",
        "SELECT ROUTINE_NAME, ROUTINE_DEFINITION FROM information_schema.routines WHERE ROUTINE_SCHEMA = DATABASE() ORDER BY 1",
    ] {
        lines.extend(rows(conn, query).await.iter().map(|row| format!("{row:?}")));
    }
    lines
}

/// Asserts that two results of `contents` are equal, and shows only the lines that differ.
#[track_caller]
pub(crate) fn assert_same(actual: &[String], expected: &[String], context: &str) {
    let only = |a: &[String], b: &[String]| {
        Vec::from_iter(a.iter().filter(|line| !b.contains(line)).take(5).cloned())
    };
    assert!(
        actual == expected,
        "{context}\nunexpected: {:#?}\nmissing: {:#?}",
        only(actual, expected),
        only(expected, actual)
    );
}

/// Returns a statement that fills `table (id, …)` with the ids from 1 to `count`. `values` can use `id`.
pub(crate) fn fill(table: &str, count: u32, values: &str) -> String {
    format!(
        "INSERT INTO {table} WITH RECURSIVE d (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM d WHERE n < {}) \
         SELECT id, {values} FROM (SELECT a.n * 1000 + b.n + 1 AS id FROM (SELECT n FROM d WHERE n * 1000 < {count}) a, \
         (SELECT n FROM d WHERE n < 1000) b) ids WHERE id <= {count}",
        (count / 1000).max(999)
    )
}

/// Submits `before`, a gate and `after` as a file, runs `meanwhile` while the file waits at the gate, and returns the
/// job with its outcome.
pub(crate) async fn submit_around(
    conn: &mut Conn,
    before: &str,
    meanwhile: &str,
    after: &str,
) -> (i64, String) {
    let id = submit_until_gate(conn, "f.sql", before, after).await;
    super::run(conn, &format!("{meanwhile}; DO RELEASE_LOCK('gate')")).await;
    (id, control(conn, "WAIT FOR", id).await)
}

/// Submits a file, and waits until it has run `before` or has ended. It continues when `conn` releases the lock `gate`.
pub(crate) async fn submit_until_gate(conn: &mut Conn, name: &str, before: &str, after: &str) -> i64 {
    super::run(conn, "DO GET_LOCK('gate', 600)").await;
    let id = submit(
        conn,
        name,
        &format!("{before}; DO GET_LOCK('gate', 600), RELEASE_LOCK('gate'); {after}"),
    )
    .await;
    let has_stopped = format!(
        "SELECT (SELECT COUNT(*) FROM information_schema.processlist WHERE INFO LIKE 'DO GET_LOCK%') \
         + (SELECT COUNT(END_TIME) FROM information_schema.ddl_jobs WHERE JOB_ID = {id})"
    );
    let waiting = async {
        while super::number(conn, &has_stopped).await == 0 {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    super::within(300, "the gate", waiting).await;
    id
}

/// Returns the names and states of the files of the current database.
pub(crate) async fn history(conn: &mut Conn) -> Vec<String> {
    let query =
        "SELECT CONCAT(FILE_NAME, ' ', STATE) FROM information_schema.ddl_files WHERE DB_NAME = DATABASE()";
    rows(conn, query).await.concat()
}
