//! Measures the figures that the manual publishes.
//!
//! - `all` compares Ilmenite with MySQL, MariaDB, PostgreSQL and DuckDB, on the same machine and data.
//! - `soak` runs a mixed load for an hour on data that exceeds the memory limit, and fails if the server
//!   slows down or outgrows the limit.
//!
//! `database` starts the systems and sends them statements, and `process` observes their processes. `data`
//! generates the tables, and `clients` generates load. `stats` and `report` summarize the measurements, and
//! `pages` writes them into the manual.

mod all;
mod clients;
mod data;
mod database;
mod machine;
mod options;
mod pages;
mod process;
mod report;
mod soak;
mod stats;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};

/// The load generator allocates for each result row, and shares the CPUs with the server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The maximum time to wait at exit for blocking tasks, such as a sync of the page cache.
const LINGER: Duration = Duration::from_secs(5);

/// Measure Ilmenite's performance
#[derive(Debug, Parser)]
#[command(name = "bench", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Compare Ilmenite with MySQL, MariaDB, PostgreSQL and DuckDB
    All(all::AllArgs),
    /// Run a mixed load with index builds for an hour, on data of four times the memory limit
    Soak(soak::SoakArgs),
}

fn main() -> ExitCode {
    match run(Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<(), String> {
    // One thread serves all clients, because waking other threads would take CPU time from the server.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|e| e.to_string())?;
    let result = match command {
        Command::All(args) => runtime.block_on(all::run(&args)),
        Command::Soak(args) => runtime.block_on(soak::run(&args)),
    };
    runtime.shutdown_timeout(LINGER);
    result
}
