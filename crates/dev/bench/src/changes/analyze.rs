//! Measures client latency during index builds, alternating between runs with and without a concurrent
//! ANALYZE of 30 tables.

use std::cell::Cell;
use std::time::{Duration, Instant};

use clap::Args;

use super::table::Table;
use crate::peers::Ilmenite;
use crate::report;
use crate::stats::spread;
use crate::under_load::ClientPhaseStats;
use crate::workload::Index;

#[derive(Debug, Args)]
pub(super) struct AnalyzeArgs {
    /// Number of rows in each table
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u64).range(10..))]
    rows: u64,

    /// Number of paired runs, with and without ANALYZE; medians are reported
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,
}

const TABLES: u64 = 30;
/// The duration of a run without ANALYZE.
const TURN: Duration = Duration::from_secs(6);

pub(super) async fn run(server: &Ilmenite, args: &AnalyzeArgs) -> Result<String, String> {
    let mut tables = Vec::new();
    for nth in 0..TABLES {
        // Each table needs a different row count, because its name is derived from the row count.
        tables.push(Table::load(server, args.rows + nth).await?);
    }
    let rate = tables[0].rate_of_half().await?;
    let (mut without, mut ratios, mut seconds) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..args.runs as usize {
        let mut p99_ms = [0.0; 2];
        for at in [round % 2, 1 - round % 2] {
            let meanwhile = async {
                if at == 0 {
                    tokio::time::sleep(TURN).await;
                    return Ok(());
                }
                let began = Instant::now();
                for table in &tables {
                    table.run(&format!("ANALYZE TABLE {}", table.name)).await?;
                }
                seconds.push(began.elapsed().as_secs_f64());
                Ok(())
            };
            p99_ms[at] = turn(&tables[0], &tables[1], rate, meanwhile).await?.p99_ms;
        }
        without.push(p99_ms[0]);
        ratios.push(p99_ms[1] / p99_ms[0]);
    }
    Ok(report::table(
        &[String::new(), "median (min to max)".into()],
        &[
            vec!["p99 during builds, ms".into(), spread(without)],
            vec![
                "p99 during builds and ANALYZE, × builds only".into(),
                spread(ratios),
            ],
            vec![format!("ANALYZE of {TABLES} tables, s"), spread(seconds)],
        ],
    ))
}

/// Runs clients against the table `used` and repeatedly builds an index on the table `built` until
/// `meanwhile` completes. Returns the clients' throughput and latency.
async fn turn(
    used: &Table<'_>,
    built: &Table<'_>,
    rate: f64,
    meanwhile: impl Future<Output = Result<(), String>>,
) -> Result<ClientPhaseStats, String> {
    let clients = used.clients(Some(rate)).await?;
    let has_ended = Cell::new(false);
    let measured = async {
        meanwhile.await?;
        has_ended.set(true);
        clients.stop().await
    };
    let builds = async {
        while !has_ended.get() {
            built.run(&Index::K.add_mysql(&built.name, "")).await?;
            built.drop_indexes(Index::K).await?;
        }
        Ok(())
    };
    Ok(tokio::try_join!(measured, builds)?.0)
}
