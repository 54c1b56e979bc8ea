//! Measures how a throttled index build affects clients, alternating between phases with and without the
//! build.
//!
//! The speed of a shared machine can vary by a factor of two from one minute to the next. Each round
//! therefore measures its own baselines: the build time without clients, the client request rate, and client
//! latency before and after the build.

use std::sync::mpsc::{self, TryRecvError};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use ilmenite_base::background;
use mysql_async::prelude::Queryable;

use super::progress::ObservedBuild;
use super::table::Table;
use crate::peers::{Engine, Ilmenite};
use crate::process::say;
use crate::report;
use crate::stats::spread;
use crate::under_load::ClientPhaseStats;
use crate::workload::Index;

#[derive(Debug, Args)]
pub(super) struct PacingArgs {
    #[arg(long, default_value_t = 3_000_000)]
    rows: u64,

    /// Number of rounds; medians are reported
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,

    /// How much of the machine's CPU capacity the clients use
    #[arg(long, value_enum, value_delimiter = ',', default_value = "half,all")]
    load: Vec<Load>,

    /// `ilmenite_ddl_target_p99_ms` as a multiple of the p99 latency that the nodes report without a build; 0
    /// disables the target
    #[arg(long, default_value_t = 1.3)]
    target: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum Load {
    Half,
    All,
}

/// The duration of each client phase that runs without an index build.
const WITHOUT: Duration = Duration::from_secs(5);

struct PacingRound {
    alone_seconds: f64,
    without: ClientPhaseStats,
    with: ClientPhaseStats,
    built: ObservedBuild,
    /// The client measurements during a compute-only background loop, and the loop's share of one CPU (see
    /// `beside_a_loop`). `None` if the clients saturate the machine and leave no CPU for the loop.
    limit: Option<(ClientPhaseStats, f64)>,
}

pub(super) async fn run(server: &Ilmenite, args: &PacingArgs) -> Result<String, String> {
    let table = Table::load(server, args.rows).await?;
    // Add an index that the writers must maintain, as a production table would have.
    table.run(&Index::Unique.add_mysql(&table.name, "")).await?;
    if server.engine() == Engine::Store {
        // Configure shared storage so that both nodes take part in the build.
        server.set("tidb_cloud_storage_uri", &server.uri("file")).await?;
    }
    let mut lines = Vec::new();
    for &load in &args.load {
        let mut rounds = Vec::new();
        for _ in 0..args.runs {
            rounds.push(round(&table, load, args.target).await?);
        }
        let of = |figure: &dyn Fn(&PacingRound) -> f64| spread(rounds.iter().map(figure));
        let is_monotone = rounds.iter().all(|round| round.built.is_monotone());
        let figures = [
            ("p99 without a build, ms", of(&|r| r.without.p99_ms)),
            (
                "p99 during the build, × baseline",
                of(&|r| r.with.p99_ms / r.without.p99_ms),
            ),
            ("slowest statement during the build, ms", of(&|r| r.with.max_ms)),
            (
                "throughput during the build, × baseline",
                of(&|r| r.with.transactions_per_s / r.without.transactions_per_s),
            ),
            ("build time without clients, s", of(&|r| r.alone_seconds)),
            (
                "build time with clients, × baseline",
                of(&|r| r.built.seconds / r.alone_seconds),
            ),
            ("progress never decreased", is_monotone.to_string()),
            ("longest progress stall, s", of(&|r| r.built.still_seconds())),
            (
                "ETA at 50 %, × actual remaining time",
                spread(rounds.iter().filter_map(|round| round.built.eta_at_half())),
            ),
        ];
        let line = |(name, figure): (&str, String)| vec![format!("{load:?}: {name}"), figure];
        lines.extend(figures.map(line));
        let limits = || {
            rounds
                .iter()
                .filter_map(|round| Some((round.limit?, round.without)))
        };
        if limits().next().is_some() {
            let p99s = spread(limits().map(|((with, _), without)| with.p99_ms / without.p99_ms));
            lines.push(line(("p99 with a CPU-only background loop, × baseline", p99s)));
            let shares = spread(limits().map(|((_, share), _)| share));
            lines.push(line(("CPUs used by the background loop", shares)));
        }
    }
    let header = [
        format!("{} rows", report::thousands(args.rows)),
        "median (min to max)".into(),
    ];
    Ok(report::table(&header, &lines))
}

async fn round(table: &Table<'_>, load: Load, target: f64) -> Result<PacingRound, String> {
    table.server.set("ilmenite_ddl_target_p99_ms", "0").await?;
    table.settle().await;
    let alone_seconds = table.build(Index::K).await?.seconds;
    table.drop_indexes(Index::K).await?;
    table.settle().await;
    let rate = match load {
        Load::Half => Some(table.rate_of_half().await?),
        Load::All => None,
    };
    table.settle().await;
    let clients = table.clients(rate).await?;
    let shown_ms = p99_shown_ms(table.server).await?;
    let before = clients.stop().await?;
    let target_ms = format!("{:.3}", shown_ms * target);
    table.server.set("ilmenite_ddl_target_p99_ms", &target_ms).await?;
    let clients = table.clients(rate).await?;
    let built = table.build(Index::K).await?;
    let with = clients.stop().await?;
    table.drop_indexes(Index::K).await?;
    // Wait until the server has deleted the dropped index's data, so that the deletion does not distort the
    // next measurement, which runs without a build.
    table.settle().await;
    let limit = match load {
        Load::Half => Some(beside_a_loop(table, rate).await?),
        Load::All => None,
    };
    let after = table.work_for(WITHOUT, rate).await?;
    let without = ClientPhaseStats {
        transactions_per_s: before.transactions_per_s.midpoint(after.transactions_per_s),
        p99_ms: before.p99_ms.midpoint(after.p99_ms),
        max_ms: before.max_ms.max(after.max_ms),
    };
    say(&format!(
        "target {target_ms} ms, build {:.1} s ({alone_seconds:.1} s without clients); before: \
         {before:.2?}, during: {with:.2?}, after: {after:.2?}",
        built.seconds
    ));
    Ok(PacingRound {
        alone_seconds,
        without,
        with,
        built,
        limit,
    })
}

/// Measures the smallest possible impact of a build on clients. The clients run concurrently with a thread
/// that is scheduled like a build thread (same CPU placement and yielding) but only computes, using no
/// memory, disk or locks.
///
/// Returns the clients' throughput and latency, and the fraction of one CPU that the thread received.
async fn beside_a_loop(table: &Table<'_>, rate: Option<f64>) -> Result<(ClientPhaseStats, f64), String> {
    background::start_watchdog();
    let (stop, stops) = mpsc::channel::<()>();
    let computing = std::thread::spawn(move || {
        background::enter();
        let began = Instant::now();
        while stops.try_recv() == Err(TryRecvError::Empty) {
            (0..10_000_u64).for_each(|n| _ = std::hint::black_box(n));
            // Report a statement so that the scheduler of background threads behaves as it does under client
            // load. The real statements run in the server process, where this process's scheduler cannot see
            // them.
            background::note_statement();
            background::let_others_run();
        }
        let told = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
        let nanos: f64 = told.split(' ').next()?.parse().ok()?;
        Some(nanos / began.elapsed().as_nanos() as f64)
    });
    let phase = table.work_for(WITHOUT, rate).await;
    drop(stop);
    let share = computing.join().ok().flatten();
    Ok((
        phase?,
        share.ok_or("cannot read the thread's CPU time from /proc/thread-self/schedstat")?,
    ))
}

/// Returns the p99 statement latency that an operator would base `ilmenite_ddl_target_p99_ms` on. Samples the
/// slowest node's p99 once per second and takes the median.
async fn p99_shown_ms(server: &Ilmenite) -> Result<f64, String> {
    let mut conn = server.address()?.connect(None).await?;
    let sql = "SELECT IFNULL(MAX(STATEMENT_P99_SECONDS), 0) * 1000 FROM information_schema.cluster_info";
    let mut shown = Vec::new();
    for _ in 0..WITHOUT.as_secs() {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let ms: Option<f64> = conn.query_first(sql).await.map_err(|e| format!("{sql}: {e}"))?;
        shown.extend(ms);
    }
    shown.sort_by(f64::total_cmp);
    Ok(shown.get(shown.len() / 2).copied().unwrap_or(0.0))
}
