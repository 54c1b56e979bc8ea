//! Tests point-in-time recovery from a backup and the archived binary log.
//!
//! `history` compares restored states with snapshot reads, `failures` covers crashes, gaps and conflicting
//! writers, and `statements` covers scopes, counters, expiry and credentials.

mod failures;
mod history;
mod statements;

use std::collections::HashMap;
use std::path::PathBuf;

use ilmenite_testkit::data_directory;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};
use tempfile::TempDir;

use crate::support::{Server, error, files_below, run, text, value};

/// A backup destination in a directory that outlives the servers.
struct Destination {
    dir: TempDir,
    /// The URI as an SQL literal.
    uri: String,
}

impl Destination {
    fn new() -> Destination {
        let dir = data_directory();
        Destination {
            uri: format!("'file://{}'", dir.path().display()),
            dir,
        }
    }

    /// Starts archiving to a new destination, and takes the first backup.
    async fn start(conn: &mut Conn) -> Destination {
        let destination = Destination::new();
        run(conn, &format!("BACKUP LOGS TO {}", destination.uri)).await;
        destination.back_up(conn).await;
        destination
    }

    async fn back_up(&self, conn: &mut Conn) {
        run(conn, &format!("BACKUP DATABASE * TO {} INCREMENTAL", self.uri)).await;
    }

    /// Returns the statement that restores `test.t` as `test.restored`.
    fn restore_sql(&self, until: &str) -> String {
        format!("RESTORE TABLE t TO restored FROM {} UNTIL {until}", self.uri)
    }

    /// Returns the values that `test.t` had in its column `a`.
    async fn values_at(&self, conn: &mut Conn, until: &str) -> String {
        run(conn, &self.restore_sql(until)).await;
        let values = value(conn, "SELECT GROUP_CONCAT(a ORDER BY a) FROM restored").await;
        run(conn, "DROP TABLE restored").await;
        values
    }

    /// Returns the archive's files with row events, oldest first.
    fn record_files(&self) -> Vec<PathBuf> {
        let mut files = files_below(&self.dir.path().join("binlog"));
        files.retain(|path| path.parent().is_some_and(|parent| parent.ends_with("records")));
        files.sort();
        files
    }
}

/// Starts a server that has the table `test.t` with the value 1, and archives its log.
async fn archiving_server() -> (Server, Conn, Destination) {
    let server = Server::with_args(&["--log-bin"]).await;
    let mut conn = server.connect().await;
    run_all(&mut conn, "CREATE TABLE t (a INT); INSERT INTO t VALUES (1)").await;
    let destination = Destination::start(&mut conn).await;
    (server, conn, destination)
}

/// Runs the statements that semicolons separate.
async fn run_all(conn: &mut Conn, script: &str) {
    for sql in script.split(';') {
        run(conn, sql).await;
    }
}

/// Returns the current time as the argument of UNTIL.
async fn now(conn: &mut Conn) -> String {
    run(conn, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
    let ts = value(conn, "SELECT @@tidb_current_ts").await;
    run(conn, "COMMIT").await;
    format!("TIMESTAMP {ts}")
}

/// Inserts a value into `test.t`, and returns the time after that.
async fn insert(conn: &mut Conn, a: i32) -> String {
    run(conn, &format!("INSERT INTO t VALUES ({a})")).await;
    now(conn).await
}

async fn status(conn: &mut Conn) -> HashMap<String, String> {
    let row: Row = conn
        .query_first("SHOW BACKUP LOGS STATUS")
        .await
        .expect("a status")
        .expect("a row");
    let names = row
        .columns_ref()
        .iter()
        .map(|column| column.name_str().into_owned());
    names
        .enumerate()
        .map(|(at, name)| (name, text(&row[at])))
        .collect()
}

async fn assert_refused(conn: &mut Conn, sql: &str, reason: &str) {
    let message = error(conn, sql).await.message;
    assert!(message.contains(reason), "{sql}: {message}");
}
