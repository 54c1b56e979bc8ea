//! Compares the estimates of `EXPLAIN ALTER TABLE` with the actual cost of running the same index build
//! immediately afterwards.

use std::time::Duration;

use clap::Args;
use mysql_async::prelude::Queryable;
use serde_json::Value;

use super::table::Table;
use crate::peers::{DATABASE, Ilmenite};
use crate::process::say;
use crate::report;
use crate::workload::{Index, Workload};

#[derive(Debug, Args)]
pub(super) struct EstimatesArgs {
    /// Number of rows in the largest table; the other tables have 1/10, 1/100 and 1/1000 as many
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1000..))]
    rows: u64,
}

/// A benchmark case: the index, the storage for its sort runs, and whether clients keep the machine 50 % busy
/// during the build.
type Case = (Index, &'static str, bool);

/// The cases to run on each table. The largest table skips the last two because they take too long, which
/// leaves 30 builds in total.
const CASES: [Case; 8] = [
    (Index::K, "none", false),
    (Index::C, "file", false),
    (Index::Composite, "none", false),
    (Index::Unique, "file", false),
    (Index::K, "file", true),
    (Index::Composite, "none", true),
    (Index::C, "none", true),
    (Index::Unique, "file", true),
];

/// The quantities for which EXPLAIN's estimate is compared with the actual index build, each with its allowed
/// relative error.
const FIGURES: [(&str, f64); 5] = [
    ("rows", 0.1),
    ("bytes", 0.1),
    ("objects", 0.2),
    ("requests", 0.2),
    ("seconds", 0.4),
];

/// The time to wait after starting or stopping clients before running EXPLAIN. The server bases its estimates
/// on the load of the last second or two.
const WARM_UP: Duration = Duration::from_millis(2500);

pub(super) async fn run(server: &Ilmenite, args: &EstimatesArgs) -> Result<String, String> {
    let mut tables = Vec::new();
    for part in [10, 1000, 100, 1] {
        tables.push(Table::load(server, args.rows / part).await?);
    }
    // Run a warm-up build with each kind of sort storage (local disk and `file://` object storage), because
    // the server cannot estimate durations before its first build.
    for storage in ["none", "file"] {
        server.sort_through(storage).await?;
        tables[0].build(Index::Three).await?;
        tables[0].drop_indexes(Index::Three).await?;
    }
    let rate = tables[0].rate_of_half().await?;
    let (mut lines, mut errors) = (Vec::new(), Vec::new());
    for table in &tables {
        let cases = &CASES[..if table.rows == args.rows { 6 } else { 8 }];
        for &(index, storage, is_loaded) in cases {
            server.sort_through(storage).await?;
            table.settle().await;
            let mut clients = None;
            if is_loaded {
                clients = Some(table.clients(Some(rate)).await?);
            }
            tokio::time::sleep(WARM_UP).await;
            let (foretold, taken) = compare(table, index).await?;
            if let Some(clients) = clients {
                clients.stop().await?;
            }
            table.drop_indexes(index).await?;
            let off: Vec<f64> = foretold.iter().zip(taken).map(|(a, b)| error(*a, b)).collect();
            let (rows, index) = (report::thousands(table.rows), Workload::Index(index));
            let load = if is_loaded { "loaded" } else { "idle" };
            let mut line = vec![format!("{rows} rows, {index}, {storage}, {load}")];
            let cell = |(taken, off): (f64, &f64)| format!("{} {:+.0} %", report::figure(taken), off * 100.0);
            line.extend(taken.into_iter().zip(&off).map(cell));
            say(&line.join("  "));
            lines.push(line);
            errors.push(off);
        }
    }
    let mut last = vec!["within tolerance; largest error".to_owned()];
    for (at, (_, bound)) in FIGURES.iter().enumerate() {
        let off = errors.iter().map(|off| off[at].abs());
        let (within, worst) = (
            off.clone().filter(|off| off <= bound).count(),
            off.fold(0.0, f64::max),
        );
        last.push(format!("{within} of {}; {:.0} %", errors.len(), worst * 100.0));
    }
    lines.push(last);
    let names = FIGURES
        .iter()
        .map(|(name, bound)| format!("{name} (± {:.0} %)", bound * 100.0));
    let header: Vec<String> = ["actual value and error of EXPLAIN's estimate".to_owned()]
        .into_iter()
        .chain(names)
        .collect();
    Ok(report::table(&header, &lines))
}

/// Explains and then runs an index build. Returns the estimated and the actual values, in the order of
/// `FIGURES`.
async fn compare(table: &Table<'_>, index: Index) -> Result<([f64; 5], [f64; 5]), String> {
    let mut conn = table.server.address()?.connect(Some(DATABASE)).await?;
    let sql = format!("EXPLAIN FORMAT = JSON {}", index.add_mysql(&table.name, ""));
    let text: Option<String> = conn.query_first(&sql).await.map_err(|e| format!("{sql}: {e}"))?;
    let steps: Vec<Value> = serde_json::from_str(&text.unwrap_or_default()).map_err(|e| e.to_string())?;
    let sum = |field: &str, how: &str| {
        let steps = steps.iter().filter(|step| step["how"] == how);
        steps.filter_map(|step| step[field].as_f64()).sum()
    };
    let foretold = [
        sum("estRows", "online"),
        sum("estBytes", "built"),
        sum("estObjects", "holds"),
        sum("estRequests", "holds"),
        sum("estSeconds", "takes"),
    ];
    let built = table.build(index).await?;
    let figure = |name: &str| built.job["taken"][name].as_f64().unwrap_or(0.0);
    let [rows, bytes, objects, requests] = ["rows", "index_bytes", "objects", "object_requests"].map(figure);
    Ok((foretold, [rows, bytes, objects, requests, built.seconds]))
}

/// Returns the error of an estimate as a fraction of the actual value.
fn error(foretold: f64, taken: f64) -> f64 {
    match foretold == taken {
        true => 0.0,
        false => (foretold - taken) / taken,
    }
}
