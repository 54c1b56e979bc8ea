//! Polls a migration job, and shows its progress on the terminal. The job survives a restart of the server,
//! so the watcher reconnects.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use ilmenite_base::{RetryPolicy, counted};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use crate::client::grid::cell;
use crate::client::{ClientArgs, text};

/// The interval between polls starts short, so that a small job ends promptly, and then grows.
const POLL_INTERVAL: std::ops::Range<Duration> = Duration::from_millis(20)..Duration::from_millis(500);
const RECONNECTS: RetryPolicy = RetryPolicy {
    max_attempts: u32::MAX,
    max_elapsed: Duration::from_secs(120),
    base_delay: Duration::from_millis(100),
    max_delay: Duration::from_secs(1),
};
/// The interval between progress lines when the standard error stream is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The ANSI escape sequences that clear the current line, and that turn line wrapping off and on.
const CLEAR_LINE: &str = "\r\x1b[K";
const NO_WRAP: (&str, &str) = ("\x1b[?7l", "\x1b[?7h");

pub(super) struct JobWatcher {
    server: ClientArgs,
    conn: Conn,
    /// The delay before the next poll.
    delay: Duration,
    /// Whether the terminal shows a progress line, which the next output replaces.
    has_progress_line: bool,
    last_logged: Instant,
}

/// Describes how many of a job's tables and rows are done.
pub(super) fn progress(job: &Row) -> String {
    let of = |column| cell(job, column);
    let (tables, rows) = (
        format!("{} of {} tables", of("TABLES_DONE"), of("TABLES")),
        of("ROWS_DONE"),
    );
    match of("ROWS_ESTIMATED") {
        _ if of("TABLES") == "0" => String::new(),
        all if all == rows => format!("{tables}, {}", counted(&rows, "row")),
        all => format!("{tables}, {rows} of about {all} rows"),
    }
}

pub(super) fn has_ended(job: &Row) -> bool {
    ["finished", "failed", "cancelled"].contains(&cell(job, "STATE").as_str())
}

pub(super) fn uses_replication(job: &Row) -> bool {
    !has_ended(job) && cell(job, "FOLLOW") == "YES"
}

impl JobWatcher {
    pub(super) async fn connect(server: ClientArgs) -> Result<JobWatcher, String> {
        let mut conn = server.connect(None).await?;
        // The statements are quoted for the default mode.
        conn.query_drop("SET NAMES utf8mb4, sql_mode = ''")
            .await
            .map_err(text)?;
        Ok(JobWatcher {
            server,
            conn,
            delay: Duration::ZERO,
            has_progress_line: false,
            last_logged: Instant::now(),
        })
    }

    /// Runs a statement that changes a job. It is not repeated after a lost connection.
    pub(super) async fn execute(&mut self, sql: &str) -> Result<Vec<Row>, String> {
        self.conn.query(sql).await.map_err(text)
    }

    /// Runs a statement that changes a job, and returns the job's id.
    pub(super) async fn submit(&mut self, sql: &str) -> Result<u64, String> {
        let rows = self.execute(sql).await?;
        let id = rows.first().and_then(|row| cell(row, "JOB_ID").parse().ok());
        id.ok_or_else(|| "the server returned no migration id".into())
    }

    /// Runs a statement that changes nothing, and reconnects if the server has gone.
    pub(super) async fn query(&mut self, sql: &str) -> Result<Vec<Row>, String> {
        let mut attempts = RECONNECTS.begin();
        loop {
            let error = match self.conn.query(sql).await {
                Ok(rows) => return Ok(rows),
                // These codes mean a shutdown, an interrupted statement and a killed connection.
                Err(mysql_async::Error::Server(error)) if ![1053, 1317, 1927].contains(&error.code) => {
                    return Err(text(mysql_async::Error::Server(error)));
                }
                Err(error) => text(error),
            };
            if !attempts.wait_for_retry().await {
                return Err(format!(
                    "lost the connection to the server ({error}); the migration continues when it is back"
                ));
            }
            if let Ok(conn) = self.server.connect(None).await {
                self.conn = conn;
            }
        }
    }

    pub(super) async fn objects(&mut self, id: u64) -> Result<Vec<Row>, String> {
        self.query(&format!("ADMIN SHOW MIGRATION {id} OBJECTS")).await
    }

    /// Returns `id`, or else the id of the job that uses replication.
    pub(super) async fn find(&mut self, id: Option<u64>) -> Result<u64, String> {
        let jobs = self.query("ADMIN SHOW MIGRATIONS").await?;
        let job = jobs.iter().rfind(|job| uses_replication(job));
        let found = id.or_else(|| cell(job?, "JOB_ID").parse().ok());
        found.ok_or_else(|| "no migration follows a source; start one with --follow".into())
    }

    /// Returns the job's row. Every call but the first waits before it reads the row.
    pub(super) async fn poll(&mut self, id: u64) -> Result<Row, String> {
        tokio::time::sleep(self.delay).await;
        let began = Instant::now();
        let jobs = self.query("ADMIN SHOW MIGRATIONS").await?;
        // A job with very many tables is expensive to display, so it is polled less often.
        let grown = self
            .delay
            .mul_f64(1.2)
            .clamp(POLL_INTERVAL.start, POLL_INTERVAL.end);
        self.delay = grown.max(began.elapsed() * 5);
        let job = jobs.into_iter().find(|job| cell(job, "JOB_ID") == id.to_string());
        job.ok_or_else(|| format!("migration {id} does not exist"))
    }

    /// Shows the job's progress while it is in one of `states`, and then returns its row.
    pub(super) async fn wait_while(&mut self, id: u64, states: &[&str]) -> Result<Row, String> {
        loop {
            let job = self.poll(id).await?;
            if !states.contains(&cell(&job, "STATE").as_str()) {
                return Ok(job);
            }
            self.show(&job);
        }
    }

    /// Shows the job's progress on the standard error stream.
    pub(super) fn show(&mut self, job: &Row) {
        let mut parts = vec![
            cell(job, "STATE"),
            progress(job),
            cell(job, "ACTIVITY"),
            cell(job, "ERROR"),
        ];
        parts.retain(|part| !part.is_empty());
        let line = parts.join("; ");
        if std::io::stderr().is_terminal() {
            eprint!("{CLEAR_LINE}{}{line}{}", NO_WRAP.0, NO_WRAP.1);
            self.has_progress_line = true;
        } else if self.last_logged.elapsed() >= LOG_INTERVAL {
            eprintln!("{line}");
            self.last_logged = Instant::now();
        }
    }

    /// Prints a line of the command's result. A closed pipe does not end the wait for the job.
    pub(super) fn print(&mut self, line: &str) {
        self.clear();
        drop(writeln!(std::io::stdout(), "{line}"));
    }

    fn clear(&mut self) {
        if std::mem::take(&mut self.has_progress_line) {
            eprint!("{CLEAR_LINE}");
        }
    }
}

impl Drop for JobWatcher {
    fn drop(&mut self) {
        self.clear();
    }
}
