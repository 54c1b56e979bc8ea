//! Starts sources and replicas, and waits for a replica to catch up.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::{Server, reserve_port, rows, run, text, value};

/// The time that a replica may take to reach a state. It only guards against a hang.
const PATIENCE: Duration = Duration::from_secs(120);

/// Starts a server with `--log-bin` and `args`. It keeps its port when it restarts.
pub(crate) async fn start_source(args: &[&str]) -> Server {
    let mut server = Server::stopped(None, &[&["--log-bin"], args].concat());
    server.set_port(reserve_port());
    server.restart().await;
    server
}

/// Makes the server behind `replica` follow the server at `port` by GTID.
pub(crate) async fn follow(replica: &mut Conn, port: u16) {
    let change = format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {port}, \
         SOURCE_USER = 'root', SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1"
    );
    run(replica, &change).await;
    run(replica, "START REPLICA").await;
}

/// Returns the columns of SHOW REPLICA STATUS by name, or nothing if no source is configured.
pub(crate) async fn replica_status(replica: &mut Conn) -> HashMap<String, String> {
    let row: Option<mysql_async::Row> = replica
        .query_first("SHOW REPLICA STATUS")
        .await
        .expect("the status");
    let Some(row) = row else {
        return HashMap::new();
    };
    let columns = row.columns();
    let names = columns.iter().map(|column| column.name_str().into_owned());
    names.zip(row.unwrap().iter().map(text)).collect()
}

/// Waits until the replica has applied everything that the source has committed. Panics if the replica stops.
pub(crate) async fn catch_up(source: &mut Conn, replica: &mut Conn) {
    let wanted = value(source, "SELECT @@GLOBAL.gtid_executed").await;
    let deadline = Instant::now() + PATIENCE;
    loop {
        let status = replica_status(replica).await;
        let applied = format!(
            "SELECT GTID_SUBSET('{wanted}', '{}')",
            status["Executed_Gtid_Set"]
        );
        if value(replica, &applied).await == "1" {
            return;
        }
        assert_eq!(status["Last_SQL_Error"], "", "{status:?}");
        assert!(Instant::now() < deadline, "{wanted} was not reached: {status:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until the replica stops with an error, and returns the message.
pub(crate) async fn stop_reason(replica: &mut Conn) -> String {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let status = replica_status(replica).await;
        for thread in ["SQL", "IO"] {
            let error = &status[&format!("Last_{thread}_Error")];
            if status[&format!("Replica_{thread}_Running")] == "No" && !error.is_empty() {
                return error.clone();
            }
        }
        assert!(Instant::now() < deadline, "the replica did not stop: {status:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Asserts that `table` has the same rows on both servers, in any order.
pub(crate) async fn assert_same_rows(source: &mut Conn, replica: &mut Conn, table: &str) {
    let all = format!("SELECT * FROM {table}");
    let (mut expected, mut found) = (rows(source, &all).await, rows(replica, &all).await);
    expected.sort();
    found.sort();
    assert_eq!(found, expected, "{table}");
}
