//! Measures the server's CPU time for the queries that ORMs write, on a shop's tables of two sizes.
//!
//! For each size, `measure` loads the tables of `shop`, and runs the statements of `queries`. The first run
//! of a statement warms the caches and checks its result. `summary` compares the times of the later runs.

mod queries;
mod shop;
mod summary;

use std::time::Duration;

use clap::Args;

use super::compare;
use super::testbed::{SectionReport, Testbed};
use crate::database::{Database, Row};
use crate::process::{self, say};
use crate::report::{self, thousands};
use crate::stats::Summary;
use queries::Query;
use shop::Shop;
use summary::{QueryTimes, Results};

const PUBLISHED_SIZES: [u64; 2] = [100_000, 1_000_000];
/// The orders that are added after `ANALYZE TABLE`. They are too few to refresh any system's statistics.
const HELD_ORDERS: u64 = 8000;
/// The server's CPU time for which a sample repeats a query.
const SAMPLE_CPU_MS: f64 = 15.0;
/// The CPU time above which a query gets only one sample, because more would dominate the section's duration.
const LONG_QUERY_MS: f64 = 100.0;
/// The pause before a sample's last reading. The kernel adds a running thread's time to its process's clock
/// only at a timer tick, or when the thread sleeps.
const CLOCK_DELAY: Duration = Duration::from_millis(1);

#[derive(Debug, Args)]
pub(super) struct ApplicationArgs {
    /// Numbers of orders in the `applications` section [default: 100000,1000000]
    #[arg(long, value_delimiter = ',', value_name = "ROWS", conflicts_with = "record")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    orders: Vec<u64>,

    /// Run only the queries of the `applications` section whose names start with one of these prefixes
    #[arg(long, value_delimiter = ',', value_name = "PREFIX", conflicts_with = "record")]
    queries: Vec<String>,
}

pub(super) async fn measure(testbed: &mut Testbed, args: &ApplicationArgs) -> Result<SectionReport, String> {
    let mut queries = queries::select(&args.queries)?;
    queries.sort_by_key(|query| query.needs_stale_statistics);
    let mut sizes = match args.orders.is_empty() {
        true => PUBLISHED_SIZES.map(|size| testbed.scaled(size)).into(),
        false => args.orders.clone(),
    };
    sizes.sort_unstable();
    let mut times = Vec::from_iter(queries.iter().map(|query| QueryTimes {
        name: query.name,
        ms: Vec::new(),
    }));
    let mut failures = Vec::new();
    for &orders in &sizes {
        let shop = Shop { orders };
        for table in shop.generate(&testbed.dir)? {
            testbed.load(&table).await?;
        }
        testbed.settled(0).await;
        say(&format!("running the queries on {} orders", thousands(orders)));
        let first_stale = queries.iter().position(|query| query.needs_stale_statistics);
        for (at, query) in queries.iter().enumerate() {
            if first_stale == Some(at) {
                add_held_orders(testbed, &shop).await?;
            }
            match measure_query(testbed, query).await {
                Ok(ms) => times[at].ms.push(ms),
                Err(e) => failures.push(format!("{} on {} orders: {e}", query.name, thousands(orders))),
            }
        }
    }
    times.retain(|query| query.ms.len() == sizes.len());
    let results = Results {
        sizes,
        systems: testbed.databases.iter().map(|database| database.name).collect(),
        queries: times,
    };
    report::print(&results.table(usize::MAX))?;
    if !failures.is_empty() {
        return Err(failures.join("\n"));
    }
    Ok(SectionReport {
        text: results.summary(),
        headline: None,
    })
}

async fn add_held_orders(testbed: &mut Testbed, shop: &Shop) -> Result<(), String> {
    for insert in shop.insert_held_orders(testbed.scaled(HELD_ORDERS)) {
        for database in &mut testbed.databases {
            database.run(&insert).await?;
        }
    }
    testbed.settled(0).await;
    Ok(())
}

/// Returns each system's median CPU milliseconds for a query. Fails if the systems' results differ.
async fn measure_query(testbed: &mut Testbed, query: &Query) -> Result<Vec<f64>, String> {
    compare_results(&mut testbed.databases, query).await?;
    let sample_ms = if testbed.is_smoke { 0.0 } else { SAMPLE_CPU_MS };
    let mut samples = vec![Vec::new(); testbed.databases.len()];
    for at in testbed.schedule() {
        if samples[at].iter().all(|ms| *ms < LONG_QUERY_MS) {
            samples[at].push(sample(&mut testbed.databases[at], query, sample_ms).await?);
        }
    }
    let summaries = samples.iter().filter_map(|samples| Summary::of(samples));
    Ok(summaries.map(|summary| summary.median).collect())
}

async fn compare_results(databases: &mut [Database], query: &Query) -> Result<(), String> {
    let mut first: Option<(&str, Vec<Row>)> = None;
    for database in databases {
        let mut rows = execute(database, query).await?;
        if query.sql.starts_with("UPDATE") {
            rows = database.query("SELECT ROW_COUNT()").await?.rows;
        } else if query.compares_count {
            rows.iter_mut().for_each(Vec::clear);
        }
        let (name, expected) = first.get_or_insert_with(|| (database.name, rows.clone()));
        if let Some(difference) = compare::difference(expected, &rows) {
            return Err(format!("{name} and {} differ: {difference}", database.name));
        }
    }
    Ok(())
}

/// Repeats a query until the server has used `sample_ms` of CPU time, and returns the mean milliseconds.
async fn sample(database: &mut Database, query: &Query, sample_ms: f64) -> Result<f64, String> {
    let pids = database.pids();
    let (before, mut count) = (process::precise_cpu_ms(&pids)?, 0.0);
    while count == 0.0 || process::precise_cpu_ms(&pids)? - before < sample_ms {
        execute(database, query).await?;
        count += 1.0;
    }
    tokio::time::sleep(CLOCK_DELAY).await;
    Ok((process::precise_cpu_ms(&pids)? - before) / count)
}

async fn execute(database: &mut Database, query: &Query) -> Result<Vec<Row>, String> {
    match query.parameters.is_empty() {
        true => Ok(database.query(&query.sql).await?.rows),
        false => database.execute_prepared(&query.sql, &query.parameters).await,
    }
}
