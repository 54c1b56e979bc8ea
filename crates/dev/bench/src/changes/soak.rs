//! A soak test that runs index builds back to back under continuous client load. It detects backlogs that a
//! short run does not reveal, such as statements stalling after 15 minutes of low-priority background work.

use std::cell::Cell;
use std::time::Duration;

use clap::Args;
use mysql_async::prelude::Queryable;

use super::table::Table;
use crate::peers::{Engine, Ilmenite, Peer};
use crate::process::{self, say};
use crate::report::{self, figure};
use crate::under_load::{ClientPhaseStats, Clients};
use crate::workload::Index;

#[derive(Debug, Args)]
pub(super) struct SoakArgs {
    #[arg(long, default_value_t = 1_000_000)]
    rows: u64,

    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,

    /// Fail the run if any statement takes longer than this many milliseconds
    #[arg(long, default_value_t = 1000.0)]
    longest_ms: f64,
}

const MINUTE: Duration = Duration::from_secs(60);
/// The indexes that are built and dropped in rotation.
const INDEXES: [Index; 3] = [Index::K, Index::C, Index::Composite];

#[derive(Clone, Copy, Default)]
struct MinuteStats {
    clients: ClientPhaseStats,
    /// The number of completed builds, and the progress percentage of the running build.
    builds: (u32, f64),
    resident_bytes: u64,
}

pub(super) async fn run(server: &Ilmenite, args: &SoakArgs) -> Result<String, String> {
    let table = Table::load(server, args.rows).await?;
    // Add an index that the writers must maintain, as a production table would have.
    table.run(&Index::Unique.add_mysql(&table.name, "")).await?;
    if server.engine() == Engine::Store {
        // Configure shared storage so that both nodes take part in the build.
        server.set("tidb_cloud_storage_uri", &server.uri("file")).await?;
    }
    table.settle().await;
    let rate = table.rate_of_half().await?;
    let (built, is_over) = (Cell::new(0), Cell::new(false));
    let builds = async {
        for index in INDEXES.into_iter().cycle() {
            table.build(index).await?;
            built.set(built.get() + 1);
            // Do not drop the index of the final build, so that `ADMIN CHECK TABLE` can verify it.
            if is_over.get() {
                break;
            }
            table.drop_indexes(index).await?;
        }
        Ok::<_, String>(())
    };
    let clients = async {
        let (minutes, clients) = work(&table, rate, args.minutes, &built).await?;
        is_over.set(true);
        // Report failures before waiting for the last build, because that build may be stalled.
        let (lines, faults) = (lines(&minutes), faults(&minutes, args.longest_ms));
        match faults.is_empty() {
            true => Ok((lines, clients)),
            false => Err(format!("{}\n{lines}", faults.join("\n"))),
        }
    };
    let ((), (lines, clients)) = tokio::try_join!(builds, clients)?;
    clients.stop().await?;
    let checked = table.run(&format!("ADMIN CHECK TABLE {}", table.name)).await;
    checked.map_err(|why| format!("{why}\n{lines}"))?;
    Ok(format!("{lines}ADMIN CHECK TABLE found no inconsistencies."))
}

/// Runs clients for `count` minutes. Returns the measurements of each minute, and the clients, which are
/// still running.
async fn work(
    table: &Table<'_>,
    rate: f64,
    count: u32,
    built: &Cell<u32>,
) -> Result<(Vec<MinuteStats>, Clients), String> {
    let mut conn = table.server.address()?.connect(None).await?;
    let sql = "SELECT IFNULL(MAX(PROGRESS), 0) FROM information_schema.ddl_jobs WHERE END_TIME IS NULL";
    let (mut minutes, mut clients) = (Vec::new(), table.clients(Some(rate)).await?);
    for nth in 1..=count {
        tokio::time::sleep(MINUTE).await;
        // Start the next clients before stopping the current ones, so that the server has no idle moment in
        // which to clear a backlog.
        let next = table.clients(Some(rate)).await?;
        let phase = std::mem::replace(&mut clients, next).stop().await?;
        let percent: Option<f64> = conn.query_first(sql).await.map_err(|e| format!("{sql}: {e}"))?;
        let minute = MinuteStats {
            clients: phase,
            builds: (built.get(), percent.unwrap_or(0.0)),
            resident_bytes: process::resident_bytes(&table.server.pids()),
        };
        say(&format!(
            "minute {nth}: {phase:.1?}, {} builds done, {} MiB",
            minute.builds.0,
            minute.resident_bytes >> 20
        ));
        minutes.push(minute);
    }
    Ok((minutes, clients))
}

fn lines(minutes: &[MinuteStats]) -> String {
    let header = [
        "minute",
        "transactions/s",
        "p99, ms",
        "longest, ms",
        "builds done",
        "resident, MiB",
    ];
    let line = |(nth, minute): (u32, &MinuteStats)| {
        vec![
            nth.to_string(),
            figure(minute.clients.transactions_per_s),
            figure(minute.clients.p99_ms),
            figure(minute.clients.max_ms),
            minute.builds.0.to_string(),
            (minute.resident_bytes >> 20).to_string(),
        ]
    };
    let lines: Vec<Vec<String>> = (1..).zip(minutes).map(line).collect();
    report::table(&header.map(String::from), &lines)
}

fn faults(minutes: &[MinuteStats], longest_ms: f64) -> Vec<String> {
    let (mut faults, mut before) = (Vec::new(), (0, 0.0));
    for (nth, minute) in (1u32..).zip(minutes) {
        let ms = minute.clients.max_ms;
        if ms > longest_ms {
            faults.push(format!("in minute {nth} a statement took {ms:.0} ms"));
        }
        if minute.builds == before {
            faults.push(format!("in minute {nth} the index build made no progress"));
        }
        before = minute.builds;
    }
    faults
}

#[cfg(test)]
#[test]
fn slow_statements_and_stalled_builds_are_reported() {
    let minute = |max_ms, builds| MinuteStats {
        clients: ClientPhaseStats {
            max_ms,
            ..ClientPhaseStats::default()
        },
        builds,
        ..MinuteStats::default()
    };
    let minutes = [
        minute(1000.0, (0, 40.0)),
        minute(1001.0, (1, 40.0)),
        minute(5.0, (1, 40.0)),
    ];
    assert_eq!(
        faults(&minutes, 1000.0),
        [
            "in minute 2 a statement took 1001 ms",
            "in minute 3 the index build made no progress"
        ]
    );
}
