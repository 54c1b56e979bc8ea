//! The command line.

// The future of a statement is nested deeper than the compiler looks by itself.
#![recursion_limit = "256"]

mod allocator;
mod check;
mod client;
mod config;
mod demo;
mod logging;
mod private;
mod restart;
mod serve;
mod shipping;
mod store;

use std::io::Write;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

/// On Linux and macOS.
const SIGXFSZ: i32 = 25;

/// A MySQL-compatible SQL database whose schema changes can be trusted.
///
/// Exit codes: 0 good, 1 failure at work, 2 bad usage.
#[derive(Parser)]
#[command(name = "ilmenite", version, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one SQL node
    Server(Box<config::ServerArgs>),
    /// Serve one store to several SQL nodes, by PD's and TiKV's protocol
    Store(Box<config::StoreArgs>),
    /// Compare tables with their indexes on a running cluster, also on one of TiDB's
    Check(check::CheckArgs),
    /// List schema changes, and watch them
    Jobs(client::JobsArgs),
    /// Say what a schema change would do
    Explain(client::ExplainArgs),
    /// Copy databases or tables to object storage, while they are used
    Backup(client::BackupArgs),
    /// Bring back what a backup has
    Restore(client::RestoreArgs),
    /// Make a store again of the log that it has shipped, as it was at any moment
    RestoreStore(shipping::RestoreStoreArgs),
    /// Add the rows of CSV, SQL or Parquet files to a table, all at once
    Import(client::ImportArgs),
    /// Write tables or the rows of a query as CSV, SQL or Parquet files
    Export(client::ExportArgs),
    /// Copy databases from a MySQL, MariaDB or TiDB, and compare them by sums
    TakeOver(client::TakeOverArgs),
    /// Show the main job on a real workload, from nothing: indexes added online to TPC-H lineitem under load
    Demo(demo::DemoArgs),
    /// Print a script that has a shell complete commands and flags: source <(ilmenite completions bash)
    Completions {
        /// The shell that it is for
        shell: clap_complete::Shell,
    },
}

fn main() -> ExitCode {
    let matches = Cli::command().get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|e| e.exit());
    private::keep_files_private();
    ilmenite_base::descriptors::raise_limit();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(e) => return failed(&format!("cannot start: {e}")),
    };
    // Kept until the end: without it a write past `ulimit -f` ends the process, instead of failing as on a full disk.
    let _file_size = runtime.block_on(async { signal(SignalKind::from_raw(SIGXFSZ)) });
    let result = match cli.command {
        Command::Store(args) => {
            let args = match args.with_file() {
                Ok(args) => args,
                Err(e) => {
                    eprintln!("ilmenite: {e}");
                    return ExitCode::from(2);
                }
            };
            if let Err(e) = logging::init(args.log_level(), args.log_format()) {
                eprintln!("ilmenite: {e}");
                return ExitCode::from(2);
            }
            runtime.block_on(store::run(args))
        }
        Command::Server(args) => {
            let args = match args.with_file(matches.subcommand_matches("server")) {
                Ok(args) => args,
                Err(e) => {
                    eprintln!("ilmenite: {e}");
                    return ExitCode::from(2);
                }
            };
            if let Err(e) = logging::init(args.log_level(), args.log_format()) {
                eprintln!("ilmenite: {e}");
                return ExitCode::from(2);
            }
            runtime.block_on(serve::run(args))
        }
        Command::Check(args) => {
            let checked = runtime.block_on(check::run(args));
            runtime.shutdown_background();
            return match checked {
                Ok(code) => ExitCode::from(code),
                Err(e) => {
                    eprintln!("ilmenite: {e}");
                    ExitCode::from(2)
                }
            };
        }
        Command::Jobs(args) => runtime.block_on(client::jobs(args)),
        Command::Explain(args) => runtime.block_on(client::explain(args)),
        Command::Backup(args) => runtime.block_on(client::backup(args)),
        Command::Restore(args) => runtime.block_on(client::restore(args)),
        Command::RestoreStore(args) => runtime.block_on(shipping::restore_store(args)),
        Command::Import(args) => runtime.block_on(client::import(args)),
        Command::Export(args) => runtime.block_on(client::export(args)),
        Command::TakeOver(args) => runtime.block_on(client::take_over(args)),
        Command::Demo(args) => runtime.block_on(demo::run(args)),
        Command::Completions { shell } => completions(shell),
    };
    // Threads still at work on something that does not matter any more must not hold up the exit.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => failed(&e),
    }
}

fn completions(shell: clap_complete::Shell) -> Result<(), String> {
    // Not straight to the output: the generator panics where that is closed.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "ilmenite", &mut script);
    std::io::stdout().write_all(&script).map_err(|e| e.to_string())
}

fn failed(message: &str) -> ExitCode {
    eprintln!("ilmenite: {message}");
    ExitCode::from(1)
}
