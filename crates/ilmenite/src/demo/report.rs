//! Prints the demo's progress bars, tables and query timings, in at most 100 columns.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use ilmenite_ddl::JobRow;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::text;
use super::workload::DemoClientStats;
use crate::client::grid::{cell, grid};

const COLUMNS: usize = 100;
/// The template of a progress bar. `BAR_COLUMNS` is the number of terminal columns that it uses before the
/// message.
const BAR_TEMPLATE: &str = "    {bar:16.cyan/dim} {msg}";
const BAR_COLUMNS: usize = 21;
const PLAIN_EVERY: Duration = Duration::from_secs(2);

/// A progress indicator: a bar on a terminal, or periodic lines of text otherwise.
pub(super) struct DemoProgressBar {
    bar: ProgressBar,
    plain: bool,
    printed: std::cell::Cell<Instant>,
}

pub(super) fn bar(length: u64) -> DemoProgressBar {
    let bar = ProgressBar::with_draw_target(Some(length), ProgressDrawTarget::stderr());
    if let Ok(style) = ProgressStyle::with_template(BAR_TEMPLATE) {
        bar.set_style(style);
    }
    DemoProgressBar {
        bar,
        plain: !std::io::stderr().is_terminal(),
        printed: std::cell::Cell::new(Instant::now()),
    }
}

impl DemoProgressBar {
    pub(super) fn at(&self, position: u64, message: &str) {
        if !self.plain {
            self.bar.set_position(position);
            self.bar.set_message(clipped(message, COLUMNS - BAR_COLUMNS));
        } else if self.printed.get().elapsed() >= PLAIN_EVERY {
            self.printed.set(Instant::now());
            print_clipped(&format!("    {message}"));
        }
    }

    pub(super) fn end(&self, message: String) {
        self.bar.finish_and_clear();
        println!("{message}");
    }
}

/// Prints a line whose length is not known in advance, such as one that contains a path.
pub(super) fn print_clipped(line: &str) {
    println!("{}", clipped(line, COLUMNS));
}

fn clipped(line: &str, columns: usize) -> String {
    if line.chars().count() <= columns {
        return line.to_owned();
    }
    line.chars().take(columns - 1).chain(['…']).collect()
}

fn print_table(head: &[&str], rows: &[Vec<String>]) {
    println!();
    for line in grid(head, rows).lines() {
        println!("  {line}");
    }
}

/// Returns a job's percentage complete and a status line with its phase, speed and ETA.
pub(super) fn progress_line(job: &JobRow) -> (f64, String) {
    let Some(p) = &job.progress else {
        return (0.0, job.state.to_string());
    };
    let eta = match p.eta_seconds {
        Some(seconds) => format!("ETA {seconds:.0} s"),
        None => "no ETA yet".into(),
    };
    let line = format!(
        "{:.0}% {}, {:.0} rows/s, {eta}",
        p.percent, p.phase, p.rows_per_second
    );
    (p.percent, line)
}

fn percentile(sorted: &[u32], p: f64) -> f64 {
    match sorted.len() {
        0 => 0.0,
        n => f64::from(sorted[((n as f64 * p) as usize).min(n - 1)]) / 1000.0,
    }
}

/// Prints the workload's throughput and latency before, during and after the builds. Each period consists of
/// its sorted latencies in microseconds and its duration.
pub(super) fn print_load(periods: &[(Vec<u32>, Duration); 3], clients: &[DemoClientStats]) {
    let names = ["Before the builds", "During the builds", "After the builds"];
    let rows = names.iter().zip(periods).map(|(name, (latencies, time))| {
        let rate = latencies.len() as f64 / time.as_secs_f64().max(0.001);
        let mut row = vec![name.to_string(), format!("{rate:.0}")];
        row.extend([0.5, 0.99, 1.0].map(|p| format!("{:.2} ms", percentile(latencies, p))));
        row
    });
    let head = [
        "Workload",
        "Statements/s",
        "Median latency",
        "p99 latency",
        "Slowest",
    ];
    print_table(&head, &rows.collect::<Vec<_>>());
    let retried: u64 = clients.iter().map(|client| client.retried).sum();
    println!("  Retries after a lock wait timeout or a deadlock: {retried}");
}

/// Prints the indexes that each job built, and their size.
pub(super) fn print_jobs(jobs: &[JobRow]) {
    let rows = jobs.iter().filter_map(|job| {
        let cost = job.actual_cost?;
        let indexes: Vec<_> = job.verified.iter().map(|index| index.name.to_string()).collect();
        Some(vec![
            job.job_id.to_string(),
            indexes.join(", "),
            cost.entries.to_string(),
            ByteSize(cost.bytes).to_string(),
            cost.objects.to_string(),
        ])
    });
    let head = ["Job", "Verified indexes", "Entries", "Size", "Temporary objects"];
    print_table(&head, &rows.collect::<Vec<_>>());
}

/// The access path, execution time and result of a query.
pub(super) struct QueryMeasurement {
    /// The names of the plan's scan operators.
    scans: String,
    time: Duration,
    /// The row count and the total price.
    pub answer: (u64, Option<String>),
}

pub(super) async fn measure_query(conn: &mut Conn, sql: &str) -> Result<QueryMeasurement, String> {
    let plan: Vec<Row> = conn
        .query(format!("EXPLAIN FORMAT = ROW {sql}"))
        .await
        .map_err(text)?;
    // An operator's id looks like `└─IndexRangeScan(Build)_4`.
    let ids: Vec<String> = plan.iter().map(|row| cell(row, "id")).collect();
    let words = ids
        .iter()
        .flat_map(|id| id.split(|c: char| !c.is_ascii_alphabetic()));
    let scans: Vec<&str> = words.filter(|word| word.ends_with("Scan")).collect();
    let scans = scans.join(", ");
    let began = Instant::now();
    let answer = conn.query_first(sql).await.map_err(text)?;
    Ok(QueryMeasurement {
        scans,
        time: began.elapsed(),
        answer: answer.unwrap_or_default(),
    })
}

pub(super) fn print_query(sql: &str, without: &QueryMeasurement, with: &QueryMeasurement) {
    println!("  {sql}");
    let rows = [("Without", without), ("With", with)].map(|(name, measured)| {
        let (count, sum) = &measured.answer;
        vec![
            name.to_owned(),
            format!("{:.1} ms", measured.time.as_secs_f64() * 1000.0),
            format!("{count}, {}", sum.as_deref().unwrap_or("NULL")),
            measured.scans.clone(),
        ]
    });
    print_table(&["Index", "Time", "Result", "Access path"], &rows);
}
