//! Sends statements over the MySQL protocol, or through the pipes of `psql` or the DuckDB driver.

use std::process::Stdio;
use std::time::Instant;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

pub(crate) const DATABASE: &str = "bench";
/// This exceeds the number of distinct statements of a client, so that each is prepared only once.
const CACHED_STATEMENTS: usize = 256;
/// The line that `psql` is asked to print after each result.
const END_OF_RESULT: &str = "end-of-result";

/// A result row with each value as text, and `None` for NULL.
pub(crate) type Row = Vec<Option<String>>;

#[derive(Deserialize)]
pub(crate) struct Answer {
    pub seconds: f64,
    pub rows: Vec<Row>,
}

pub(crate) async fn connect(port: u16, database: Option<&str>) -> Result<Conn, String> {
    let options = OptsBuilder::default()
        .ip_or_hostname("127.0.0.1")
        .tcp_port(port)
        .user(Some("root"))
        .db_name(database)
        .prefer_socket(Some(false))
        .stmt_cache_size(CACHED_STATEMENTS)
        .tcp_nodelay(true);
    Conn::new(options)
        .await
        .map_err(|e| format!("cannot connect to port {port}: {e}"))
}

pub(super) enum Session {
    Mysql(Conn),
    Psql(PipedClient),
    Duckdb(PipedClient),
}

impl Session {
    /// Connects to a new server, and creates the benchmark's database.
    pub(super) async fn mysql(port: u16) -> Result<Session, String> {
        let mut session = Session::Mysql(connect(port, None).await?);
        session
            .query(&format!("CREATE DATABASE {DATABASE} COLLATE utf8mb4_bin"))
            .await?;
        session.query(&format!("USE {DATABASE}")).await?;
        Ok(session)
    }

    pub(super) async fn query(&mut self, sql: &str) -> Result<Answer, String> {
        let began = Instant::now();
        let mut rows = Vec::new();
        match self {
            Session::Mysql(conn) => {
                let text =
                    |row: mysql_async::Row| row.unwrap().into_iter().map(mysql_async::from_value).collect();
                rows = conn.query_map(sql, text).await.map_err(|e| e.to_string())?;
            }
            Session::Psql(client) => {
                client.send(&format!("{sql};\n\\echo {END_OF_RESULT}")).await?;
                let value = |text: &str| (text != "NULL").then(|| text.to_owned());
                while let line = client.receive().await?
                    && line != END_OF_RESULT
                {
                    rows.push(line.split('|').map(value).collect());
                }
            }
            Session::Duckdb(client) => {
                client.send(&serde_json::Value::from(sql).to_string()).await?;
                return serde_json::from_str(&client.receive().await?).map_err(|e| e.to_string());
            }
        }
        let seconds = began.elapsed().as_secs_f64();
        Ok(Answer { seconds, rows })
    }
}

/// A program that reads statements from its standard input. If one fails, it prints the error and exits.
pub(super) struct PipedClient {
    stdin: ChildStdin,
    stdout: Lines<BufReader<ChildStdout>>,
    /// The process, which is killed on drop.
    _child: Child,
}

impl PipedClient {
    pub(super) fn spawn(mut command: Command) -> Result<PipedClient, String> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let child = command.process_group(0).kill_on_drop(true).spawn();
        let program = command.as_std().get_program().display();
        let mut child = child.map_err(|e| format!("{program} cannot be started: {e}"))?;
        let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(format!("cannot open pipes to {program}"));
        };
        Ok(PipedClient {
            stdin,
            stdout: BufReader::new(stdout).lines(),
            _child: child,
        })
    }

    async fn send(&mut self, text: &str) -> Result<(), String> {
        let line = format!("{text}\n");
        self.stdin
            .write_all(line.as_bytes())
            .await
            .map_err(|e| e.to_string())
    }

    async fn receive(&mut self) -> Result<String, String> {
        let line = self.stdout.next_line().await.map_err(|e| e.to_string())?;
        line.ok_or_else(|| "the client exited; its error is printed above".into())
    }
}
