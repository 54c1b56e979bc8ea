//! Adapters for the systems that run TPC-H: servers that use the MySQL protocol, and DuckDB in a Python
//! process.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Value};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use super::compare::Row;
use super::data::Table;
use crate::peers::mysql::{self, Address};

/// The time that a query is given to stop after it is killed at its timeout. A query that runs longer is
/// reported as failed.
const GRACE: Duration = Duration::from_secs(30);
const DATABASE: &str = "tpch";
const PIECE_BYTES: usize = 256 << 10;

/// The outcome of a query.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Outcome {
    Answered {
        seconds: f64,
        rows: Vec<Row>,
    },
    /// The query was stopped at its timeout.
    TooLong,
    Failed(String),
}

#[async_trait]
pub(super) trait System: Send {
    async fn load(&mut self, tables: &[Table]) -> Result<(), String>;
    async fn ask(&mut self, sql: &str, limit: Duration) -> Outcome;
}

pub(super) struct MySql {
    address: Address,
    conn: Conn,
}

impl MySql {
    pub(super) async fn connect(address: Address) -> Result<MySql, String> {
        let create = format!("CREATE DATABASE {DATABASE} CHARACTER SET utf8mb4 COLLATE utf8mb4_bin");
        address.run(None, &create).await?;
        Ok(MySql {
            address,
            conn: address.connect(Some(DATABASE)).await?,
        })
    }

    /// Runs a query, and stops it with `KILL QUERY` if it exceeds `limit`. After an error, the connection
    /// must not be reused.
    async fn answer(&mut self, sql: &str, limit: Duration) -> Result<Outcome, String> {
        let kill = format!("KILL QUERY {}", self.conn.id());
        let began = Instant::now();
        let query = self.conn.query::<mysql_async::Row, _>(sql);
        tokio::pin!(query);
        let answered = match tokio::time::timeout(limit, &mut query).await {
            Ok(answered) => answered,
            Err(_) => {
                self.address.run(None, &kill).await?;
                return match tokio::time::timeout(GRACE, query).await {
                    Ok(_) => Ok(Outcome::TooLong),
                    Err(_) => Err(format!(
                        "the query is still running {} s after {kill}",
                        GRACE.as_secs()
                    )),
                };
            }
        };
        let seconds = began.elapsed().as_secs_f64();
        let rows = match answered {
            Ok(rows) => rows,
            Err(mysql_async::Error::Server(e)) => return Ok(Outcome::Failed(e.to_string())),
            Err(e) => return Err(e.to_string()),
        };
        let rows = rows
            .into_iter()
            .map(|row| row.unwrap().into_iter().map(text).collect());
        Ok(Outcome::Answered {
            seconds,
            rows: rows.collect(),
        })
    }
}

/// Converts a value to a string. The text protocol already sends non-NULL values as strings.
fn text(value: Value) -> Option<String> {
    match value {
        Value::NULL => None,
        Value::Bytes(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        other => Some(other.as_sql(true)),
    }
}

#[async_trait]
impl System for MySql {
    async fn load(&mut self, tables: &[Table]) -> Result<(), String> {
        for table in tables {
            mysql::run(&mut self.conn, table.create).await?;
            for path in &table.files {
                let text = std::fs::read(path).map_err(|e| format!("{}: {e}", path.display()))?;
                let (length, text) = (text.len(), Bytes::from(text));
                self.conn.set_infile_handler(async move {
                    let piece = move |from| Ok(text.slice(from..length.min(from + PIECE_BYTES)));
                    let starts = (0..length).step_by(PIECE_BYTES);
                    Ok(futures::stream::iter(starts.map(piece)).boxed())
                });
                let name = table.name;
                let load =
                    format!("LOAD DATA LOCAL INFILE '{name}' INTO TABLE {name} FIELDS TERMINATED BY '|'");
                mysql::run(&mut self.conn, &load).await?;
            }
        }
        for table in tables {
            mysql::run(&mut self.conn, &format!("ANALYZE TABLE {}", table.name)).await?;
        }
        Ok(())
    }

    async fn ask(&mut self, sql: &str, limit: Duration) -> Outcome {
        let why = match self.answer(sql, limit).await {
            Ok(outcome) => return outcome,
            Err(why) => why,
        };
        match self.address.connect(Some(DATABASE)).await {
            Ok(conn) => {
                self.conn = conn;
                Outcome::Failed(why)
            }
            Err(e) => Outcome::Failed(format!("{why}; {e}")),
        }
    }
}

/// The Python script that executes queries in DuckDB.
const DRIVER: &str = include_str!("../../tpch/duckdb_driver.py");

pub(super) struct DuckDb {
    pub version: String,
    stdin: ChildStdin,
    stdout: Lines<BufReader<ChildStdout>>,
    /// The Python process, which is killed on drop.
    _child: Child,
}

#[derive(Serialize)]
struct Request<'a> {
    sql: &'a str,
    limit_s: f64,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Reply {
    Answered { seconds: f64, rows: Vec<Row> },
    Failed { error: String, interrupted: bool },
}

impl DuckDb {
    pub(super) async fn start(python: &Path) -> Result<DuckDb, String> {
        let mut child = Command::new(python)
            .args(["-c", DRIVER])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|e| format!("{} cannot be started: {e}", python.display()))?;
        let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            return Err("cannot open pipes to the DuckDB process".into());
        };
        let mut duckdb = DuckDb {
            version: String::new(),
            stdin,
            stdout: BufReader::new(stdout).lines(),
            _child: child,
        };
        let rows = duckdb.run("SELECT version()").await?;
        duckdb.version = rows.into_iter().flatten().flatten().collect();
        Ok(duckdb)
    }

    async fn run(&mut self, sql: &str) -> Result<Vec<Row>, String> {
        match self.ask(sql, crate::peers::STATEMENT).await {
            Outcome::Answered { rows, .. } => Ok(rows),
            Outcome::TooLong => Err(format!("{sql}: timed out")),
            Outcome::Failed(why) => Err(format!("{sql}: {why}")),
        }
    }

    async fn reply(&mut self, sql: &str, limit: Duration) -> Result<Reply, String> {
        let limit_s = limit.as_secs_f64();
        let mut request = serde_json::to_vec(&Request { sql, limit_s }).map_err(|e| e.to_string())?;
        request.push(b'\n');
        self.stdin.write_all(&request).await.map_err(|e| e.to_string())?;
        let line = tokio::time::timeout(limit + GRACE, self.stdout.next_line()).await;
        let line = line.map_err(|_| "DuckDB did not stop the query when interrupted")?;
        let line = line
            .map_err(|e| e.to_string())?
            .ok_or("the DuckDB process exited")?;
        serde_json::from_str(&line).map_err(|e| e.to_string())
    }
}

#[async_trait]
impl System for DuckDb {
    async fn load(&mut self, tables: &[Table]) -> Result<(), String> {
        for table in tables {
            self.run(&table.create_without_keys()).await?;
            for path in &table.files {
                let (name, path) = (table.name, path.display());
                self.run(&format!(
                    "COPY {name} FROM '{path}' (DELIMITER '|', HEADER false)"
                ))
                .await?;
            }
        }
        Ok(())
    }

    async fn ask(&mut self, sql: &str, limit: Duration) -> Outcome {
        match self.reply(sql, limit).await {
            Ok(Reply::Answered { seconds, rows }) => Outcome::Answered { seconds, rows },
            Ok(Reply::Failed {
                interrupted: true, ..
            }) => Outcome::TooLong,
            Ok(Reply::Failed { error, .. }) => Outcome::Failed(error),
            Err(why) => Outcome::Failed(why),
        }
    }
}
