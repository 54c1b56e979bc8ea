//! A running database system with one session, which runs statements and loads tables.
//!
//! Each submodule except `session` starts one kind of system, and holds its settings.

pub(crate) mod duckdb;
pub(crate) mod ilmenite;
pub(crate) mod innodb;
pub(crate) mod postgres;
mod session;

use std::path::{Path, PathBuf};
use std::time::Duration;

use ilmenite_oracle::Mysqld;
use mysql_async::Value;
use mysql_async::prelude::Queryable;
use rustix::process::Signal;
use tokio::process::Command;

use crate::data::{Table, UNICODE_COLLATION};
use crate::machine;
use crate::process::{self, Server, say};
use session::Session;
pub(crate) use session::{Answer, DATABASE, Row, connect};

/// The size of each system's block cache or buffer pool.
pub(crate) const CACHE_BYTES: u64 = 1 << 30;
/// The memory that each system may use for an index build.
pub(crate) const SORT_BYTES: u64 = 1 << 30;
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout for a statement, and for installing a system.
const TIMEOUT: Duration = Duration::from_secs(1800);

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum System {
    Ilmenite,
    Mysql,
    Mariadb,
    Postgres,
    Duckdb,
}

impl System {
    pub(crate) const PEERS: [System; 4] = [System::Mysql, System::Mariadb, System::Postgres, System::Duckdb];

    pub(crate) fn name(self) -> &'static str {
        match self {
            System::Ilmenite => "Ilmenite",
            System::Mysql => "MySQL",
            System::Mariadb => "MariaDB",
            System::Postgres => "PostgreSQL",
            System::Duckdb => "DuckDB",
        }
    }
}

enum Process {
    /// A server and the signal that shuts it down.
    Server(Server, Signal),
    Mysqld(Mysqld),
}

pub(crate) struct Database {
    pub system: System,
    /// The name in the tables of results.
    pub name: &'static str,
    pub data_dir: PathBuf,
    session: Session,
    /// The processes in the order in which they were started.
    processes: Vec<Process>,
}

impl Database {
    fn new(system: System, data_dir: PathBuf, session: Session, processes: Vec<Process>) -> Database {
        Database {
            system,
            name: system.name(),
            data_dir,
            session,
            processes,
        }
    }

    /// Returns the loopback port on which the server accepts the MySQL protocol.
    pub(crate) fn port(&self) -> Result<u16, String> {
        match &self.session {
            Session::Mysql(conn) => Ok(conn.opts().tcp_port()),
            _ => Err(format!("{} does not support the MySQL protocol", self.name)),
        }
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        let pid = |process: &Process| match process {
            Process::Server(server, _) => server.pid(),
            Process::Mysqld(server) => server.pid(),
        };
        self.processes.iter().filter_map(pid).collect()
    }

    /// Returns the last lines of the log of Ilmenite or PostgreSQL.
    pub(crate) fn log_end(&self) -> String {
        match self.processes.last() {
            Some(Process::Server(server, _)) => server.log_end(),
            _ => String::new(),
        }
    }

    pub(crate) async fn query(&mut self, sql: &str) -> Result<Answer, String> {
        let answer = tokio::time::timeout(TIMEOUT, self.session.query(sql)).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {} s", TIMEOUT.as_secs())));
        answer.map_err(|e| format!("{}: {sql:.200}: {e}", self.name))
    }

    /// Executes a statement over the binary protocol, and returns its values as SQL literals. The session
    /// prepares each statement only once.
    pub(crate) async fn execute_prepared(
        &mut self,
        sql: &str,
        parameters: &[Value],
    ) -> Result<Vec<Row>, String> {
        let Session::Mysql(conn) = &mut self.session else {
            return Err(format!("{} does not support the MySQL protocol", self.name));
        };
        let literal = |value: Value| (value != Value::NULL).then(|| value.as_sql(true));
        let literals = |row: mysql_async::Row| row.unwrap().into_iter().map(literal).collect();
        let rows = tokio::time::timeout(TIMEOUT, conn.exec_map(sql, parameters.to_vec(), literals)).await;
        let rows = rows.map_err(|_| format!("no answer within {} s", TIMEOUT.as_secs()));
        rows.and_then(|rows| rows.map_err(|e| e.to_string()))
            .map_err(|e| format!("{}: {sql:.200}: {e}", self.name))
    }

    /// Runs a statement, and returns its duration in seconds.
    pub(crate) async fn run(&mut self, sql: &str) -> Result<f64, String> {
        Ok(self.query(sql).await?.seconds)
    }

    /// Runs a query that returns one value.
    pub(crate) async fn value(&mut self, sql: &str) -> Result<String, String> {
        let value = self.query(sql).await?.rows.into_iter().flatten().flatten().next();
        value.ok_or_else(|| format!("{}: {sql} returned no value", self.name))
    }

    /// Returns the name and version number of a system other than Ilmenite.
    pub(crate) async fn version(&mut self) -> Result<String, String> {
        let text = self.value("SELECT version()").await?;
        let mut words = text.split(|c: char| !c.is_ascii_digit() && c != '.');
        let number = words.find(|word| word.contains('.')).unwrap_or(&text);
        Ok(format!("{} {number}", self.name))
    }

    /// Creates or replaces an empty table, whose columns are defined in MySQL's dialect.
    pub(crate) async fn create(&mut self, name: &str, columns: &str) -> Result<(), String> {
        let columns = match self.system {
            System::Postgres | System::Duckdb => columns
                .replace(" AUTO_INCREMENT", "")
                .replace(" DATETIME", " TIMESTAMP")
                .replace(" JSON", " JSONB")
                .replace(UNICODE_COLLATION, "COLLATE \"und-x-icu\""),
            _ => columns.into(),
        };
        self.run(&format!("DROP TABLE IF EXISTS {name}")).await?;
        self.run(&format!("CREATE TABLE {name} ({columns})"))
            .await
            .map(drop)
    }

    pub(crate) async fn drop_index(&mut self, index: &str, table: &str) -> Result<(), String> {
        let sql = match self.system {
            System::Postgres => format!("DROP INDEX {index}; CHECKPOINT"),
            _ => format!("DROP INDEX {index} ON {table}"),
        };
        self.run(&sql).await.map(drop)
    }

    /// Creates or replaces a table, fills it and analyzes it. Returns the seconds spent on loading the rows
    /// and building the indexes.
    pub(crate) async fn load(&mut self, table: &Table) -> Result<f64, String> {
        let (name, file) = (&table.name, quoted(&table.file.to_string_lossy()));
        self.create(name, &table.columns).await?;
        let mut statements = Vec::from_iter(
            table
                .indexes
                .iter()
                .map(|(index, columns)| format!("CREATE INDEX {index} ON {name} {columns}")),
        );
        let copy = format!("COPY {name} FROM {file} (DELIMITER '|', HEADER false)");
        // An import builds the indexes itself. The other servers build them after loading, to avoid random
        // inserts.
        match self.system {
            System::Ilmenite => statements.push(format!(
                "IMPORT INTO {name} FROM {} WITH fields_terminated_by = '|', skip_rows = 0",
                file_uri(&table.file)
            )),
            System::Mysql | System::Mariadb => statements.insert(
                0,
                format!("LOAD DATA INFILE {file} INTO TABLE {name} FIELDS TERMINATED BY '|'"),
            ),
            System::Postgres => statements.insert(0, copy),
            System::Duckdb => statements = vec![copy],
        }
        let mut seconds = 0.0;
        for statement in statements {
            seconds += self.run(&statement).await?;
        }
        self.analyze(name).await?;
        Ok(seconds)
    }

    /// Does the maintenance that would otherwise run during a later measurement.
    pub(crate) async fn analyze(&mut self, table: &str) -> Result<(), String> {
        match self.system {
            System::Postgres => {
                self.run(&format!("VACUUM ANALYZE {table}")).await?;
                self.run("CHECKPOINT").await?
            }
            System::Duckdb => self.run(&format!("ANALYZE {table}")).await?,
            _ => self.run(&format!("ANALYZE TABLE {table}")).await?,
        };
        Ok(())
    }

    /// Stops the processes. Errors are only printed, because the measurements remain valid.
    pub(crate) async fn stop(self) {
        drop(self.session);
        for process in self.processes.into_iter().rev() {
            let stopped = match process {
                Process::Server(server, signal) => server.stop(signal).await,
                Process::Mysqld(server) => server.stop().await,
            };
            if let Err(e) = stopped {
                say(&format!("{} did not stop cleanly: {e}", self.name));
            }
        }
    }
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Returns a path's URI as an SQL string literal.
pub(crate) fn file_uri(path: &Path) -> String {
    quoted(&format!("file://{}", path.display()))
}

/// Runs one of the repository's scripts that install a system, and returns the path that it prints.
async fn install(script: &str) -> Result<PathBuf, String> {
    let command = Command::new(machine::root().join(script));
    Ok(process::run(script, command, TIMEOUT).await?.trim_end().into())
}
