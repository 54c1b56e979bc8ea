//! Benchmarks Ilmenite against other databases and against a lower-bound baseline. All systems run on the
//! same machine with the same data, and their runs are interleaved.
//!
//! Subcommands:
//! - `run` compares index builds, OLTP workloads and bulk loads across systems.
//! - `changes` checks the estimates, throttling, progress reporting and undo of schema changes.
//! - `limit` is the lower-bound baseline: an index build directly on the storage engine.
//! - `tpch` runs the TPC-H queries, and `planning` times the query planner.
//! - `growth` models the cost of index builds that are too large to measure.
//!
//! `peers` and `process` manage the servers. `data` and `workload` define the test table and the workloads.
//! `stats`, `results`, `report` and `svg` summarize, store and present the measurements.

mod changes;
mod data;
mod growth;
mod limit;
mod machine;
mod oltp;
mod peers;
mod planning;
mod process;
mod report;
mod results;
mod run;
mod stats;
mod svg;
mod tpch;
mod under_load;
mod workload;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};

/// The same allocator that the server uses, so that a slower allocator does not handicap `bench limit`, the
/// lower-bound index build that runs in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Debug, Parser)]
#[command(
    name = "bench",
    version,
    about = "Benchmark Ilmenite against other databases and a lower-bound baseline"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run workloads on all systems in interleaved rounds and compare the results
    Run(Box<run::RunArgs>),
    /// Measure the estimates, throttling, progress reporting and undo of schema changes
    Changes(changes::ChangesArgs),
    /// Build an index directly on the storage engine, as a lower bound for build time
    Limit(limit::LimitArgs),
    /// Run the TPC-H queries on all systems and compare times and results
    Tpch(Box<tpch::TpchArgs>),
    /// Measure the planning time of a point read and of joins
    Planning(planning::PlanningArgs),
    /// Model the cost of very large index builds, and plot measured results against row count
    Growth(growth::GrowthArgs),
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let result = match cli.command {
        Command::Run(args) => block_on(run::run(&args)),
        Command::Changes(args) => block_on(changes::run(&args)),
        Command::Limit(args) => limit::run(&args),
        Command::Tpch(args) => block_on(tpch::run(&args)),
        Command::Planning(args) => block_on(planning::run(&args)),
        Command::Growth(args) => block_on(growth::run(&args)),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The maximum time to wait at exit for blocking tasks, such as a sync of the page cache.
const LINGER: Duration = Duration::from_secs(5);

fn block_on(work: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let runtime = tokio::runtime::Runtime::new().map_err(|e| e.to_string())?;
    let result = runtime.block_on(work);
    runtime.shutdown_timeout(LINGER);
    result
}
