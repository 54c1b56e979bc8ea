//! The `ilmenite` executable: parses the command line and runs one subcommand.
//!
//! - `serve` runs a SQL node, `worker` a node that only runs subtasks, and `store` a standalone store. They
//!   take their settings from `config`. `startup` has the steps that both kinds of node take.
//! - `shipping` opens the embedded store, with optional log shipping, and implements `restore-store`.
//!   `store_status` describes a standby or a store on its status port.
//! - `salvage` copies the readable data of a damaged store.
//! - `client` contains the subcommands that connect to a running server over the MySQL protocol.
//! - `check` compares tables with their indexes by reading directly from TiKV.
//! - `help` adds examples to `--help`.
//! - `demo` builds indexes on a generated TPC-H table under load.
//!
//! `units` and `store_defaults` implement settings. The remaining modules handle process-wide concerns:
//! the allocator, logging, file permissions, security warnings, systemd, reloads and restarts.

// The future that executes a statement is nested more deeply than the compiler's default recursion limit
// allows.
#![recursion_limit = "256"]

mod allocator;
mod check;
mod client;
mod config;
mod demo;
mod exposure;
mod file_permissions;
mod help;
mod logging;
mod partition_names;
mod reload;
mod restart;
mod salvage;
mod serve;
mod shipping;
mod startup;
mod store;
mod store_defaults;
mod store_status;
mod systemd;
mod units;
mod worker;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches, Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

use config::{ServerArgs, StoreArgs, WorkerArgs, WorkerSettings};
use logging::LogFormat;
use startup::CheckedInputs;

/// The number of the "file size limit exceeded" signal on Linux and macOS.
const SIGXFSZ: i32 = 25;

/// A MySQL-compatible SQL database with reliable online schema changes.
///
/// Exit codes: 0 success, 1 runtime error, 2 invalid usage.
#[derive(Parser)]
#[command(
    name = "ilmenite",
    version,
    arg_required_else_help = true,
    max_term_width = 100
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a SQL node
    ///
    /// Every flag can also be set in an environment variable or, under its long name, in the TOML file given
    /// by --config. Flags override environment variables, which override the file. Sizes and durations take
    /// units, such as 2GiB or 10s. SIGHUP reloads the TLS files and the log level.
    Server(Box<ServerArgs>),
    /// Run a node that executes index builds, imports, backups and ANALYZE, and serves no SQL
    ///
    /// A worker joins a cluster that a server has initialized, and takes subtasks of running jobs
    /// immediately. On SIGTERM it hands its subtasks back and exits with code 0. Index builds and imports use
    /// workers only if the variable tidb_cloud_storage_uri is set.
    ///
    /// Every flag can also be set in an environment variable or, under its long name, in the TOML file given
    /// by --config. Flags override environment variables, which override the file. Sizes and durations take
    /// units, such as 2GiB or 10s. SIGHUP reloads the TLS files and the log level.
    Worker(Box<WorkerArgs>),
    /// Run a store that several SQL nodes can share over the PD and TiKV protocols
    ///
    /// The store is a single process on one port and is not replicated. Every flag can also be set in an
    /// environment variable or, under its long name, in the TOML file given by --config. Flags override
    /// environment variables, which override the file. Sizes and durations take units, such as 2GiB or 10s.
    /// SIGHUP reloads the TLS files and the log level.
    Store(Box<StoreArgs>),
    /// Check that indexes match their tables on a running Ilmenite or TiDB cluster
    ///
    /// Finds both missing and dangling index entries, using one consistent snapshot. The check is read-only.
    ///
    /// Exit codes: 0 all indexes match, 1 differences were found, 2 something could not be checked.
    Check(check::CheckArgs),
    /// List or watch running and recent schema change jobs
    Jobs(client::JobsArgs),
    /// Show the plan of a schema change without running it
    ///
    /// The plan shows whether the change is instant, how much data it reads and writes, and which
    /// transactions currently block it. With --file, each statement of a migration is checked against the
    /// schema that the earlier ones would produce.
    Explain(client::ExplainArgs),
    /// Check migration files, and apply each as a job that can be undone
    ///
    /// Each file runs as one job on the server, which rolls it back if a statement fails. Large UPDATE and DELETE
    /// statements run in batches. Files that have been applied before are skipped. The exit status is 0 if all
    /// files are applied, or with --status and --dry-run would be, and 1 otherwise.
    Apply(client::ApplyArgs),
    /// Back up databases or tables online
    ///
    /// Writes a consistent snapshot to object storage or to a directory on the server.
    Backup(client::BackupArgs),
    /// Restore databases or tables from a backup
    ///
    /// The restore is atomic: either everything becomes visible, or nothing does.
    Restore(client::RestoreArgs),
    /// Restore a data directory to a point in time from its archived log
    ///
    /// Restores the whole store, including tables, accounts and jobs, from the log that --ship-to wrote.
    RestoreStore(shipping::RestoreStoreArgs),
    /// Copy the readable data of a damaged data directory into a new one
    ///
    /// A last resort for a store without a backup or a standby. It never writes to the damaged directory, and
    /// names the tables and ranges that it lost. The exit code is 0 if nothing was lost, 3 if something was
    /// lost, and 1 if no usable copy was made.
    Salvage(salvage::SalvageArgs),
    /// Import CSV, SQL or Parquet files into a table
    ///
    /// The import is atomic: either all rows become visible, or none do.
    Import(client::ImportArgs),
    /// Export tables or a query result as CSV, SQL or Parquet files
    ///
    /// Writes a consistent snapshot to object storage or to a directory on the server.
    Export(client::ExportArgs),
    /// Migrate databases from MySQL, MariaDB, TiDB or Ilmenite, with or without downtime
    ///
    /// Starts a job on the server and shows its progress. The job survives this command, and running the same
    /// command again attaches to it. Without --follow, the job copies a consistent snapshot and verifies every
    /// table; later writes to the source are not copied. With --follow, the command returns once the copy is
    /// done, and the server keeps applying the source's changes. Exits with code 1 if any object is missing or
    /// differs from the source.
    Migrate(client::MigrateArgs),
    /// Migrate databases through this machine, like migrate --relay, unless --follow is given
    TakeOver(client::StartArgs),
    /// Make a standby the leader, and the leader a standby, without losing a commit
    ///
    /// Connect to the leader, or with `ilmenite store` to any SQL node. The leader lets open transactions finish,
    /// and restarts as a standby. It refuses, and keeps serving, unless a standby has caught up.
    Switchover(client::ClientArgs),
    /// Run a self-contained demo that adds indexes online to the TPC-H lineitem table under load
    ///
    /// Exit code 0 means that the builds sorted through object storage, every index matches its table, no
    /// acknowledged write was lost, and no temporary object remains.
    Demo(demo::DemoArgs),
    /// Print a shell completion script
    ///
    /// To enable completion in bash, run: source <(ilmenite completions bash)
    Completions {
        /// The shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Write the man pages to a directory
    ManPages {
        /// The directory for the pages, created if missing
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
}

/// Activates the failpoints that the variable `FAILPOINTS` lists. Only the tests' build of the server has any.
/// Their action `panic` ends the process immediately, as a crash would.
fn arm_failpoints() -> Option<fail::FailScenario<'static>> {
    if !fail::has_failpoints() || std::env::var_os("FAILPOINTS").is_none() {
        return None;
    }
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        std::process::exit(101);
    }));
    Some(fail::FailScenario::setup())
}

fn main() -> ExitCode {
    let matches = help::parse(std::env::args_os().collect()).unwrap_or_else(|error| {
        // A usage error quotes the offending argument, which can be a storage URI with credentials.
        let message = error.to_string();
        let redacted: Vec<String> = message.lines().map(ilmenite_base::redact::redact_text).collect();
        if !error.use_stderr() || message.lines().eq(redacted.iter().map(String::as_str)) {
            error.exit();
        }
        eprintln!("{}", redacted.join("\n"));
        std::process::exit(error.exit_code())
    });
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|e| e.exit());
    let _failpoints = arm_failpoints();
    file_permissions::keep_files_private();
    ilmenite_base::open_file_limit::raise_limit();
    let runtime = ilmenite_base::runtime_builder()
        .on_thread_park(allocator::at_rest)
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(e) => return failed(&format!("cannot start: {e}")),
    };
    // Keep this handler until exit. Without it, a write beyond `ulimit -f` kills the process instead of
    // failing like a write to a full disk.
    let _file_size = runtime.block_on(async { signal(SignalKind::from_raw(SIGXFSZ)) });
    let flags = matches.subcommand().map_or(&matches, |(_, flags)| flags);
    let result = match cli.command {
        Command::Store(_) => match runtime.block_on(async { configure_store(flags) }) {
            Ok(args) => runtime.block_on(store::run(args)),
            Err(e) => return invalid_usage(&e),
        },
        Command::Server(_) => match runtime.block_on(async { configure_server(flags) }) {
            Ok((args, inputs)) => runtime.block_on(serve::run(args, inputs)),
            Err(e) => return invalid_usage(&e),
        },
        Command::Worker(_) => match runtime.block_on(async { configure_worker(flags) }) {
            Ok((settings, inputs)) => runtime.block_on(worker::run(settings, inputs)),
            Err(e) => return invalid_usage(&e),
        },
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
        Command::Apply(args) => runtime.block_on(client::apply(args)),
        Command::Explain(args) => runtime.block_on(client::explain(args)),
        Command::Backup(args) => runtime.block_on(client::backup(args)),
        Command::Restore(args) => runtime.block_on(client::restore(args)),
        Command::RestoreStore(args) => runtime.block_on(shipping::restore_store(args)),
        Command::Salvage(args) => {
            let salvaged = runtime.block_on(salvage::run(args));
            runtime.shutdown_background();
            return salvaged.unwrap_or_else(|e| failed(&e));
        }
        Command::Import(args) => runtime.block_on(client::import(args)),
        Command::Export(args) => runtime.block_on(client::export(args)),
        Command::Migrate(args) => runtime.block_on(client::migrate(args)),
        Command::TakeOver(args) => runtime.block_on(client::take_over(args)),
        Command::Switchover(server) => runtime.block_on(client::switch_over(server)),
        Command::Demo(args) => runtime.block_on(demo::run(args)),
        Command::Completions { shell } => completions(shell),
        Command::ManPages { dir } => man_pages(&dir),
    };
    // Do not wait for background threads, because their results are no longer needed and they would delay the
    // exit.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => failed(&e),
    }
}

/// Reads and checks the settings and the files that they name, and starts logging.
fn configure_server(matches: &ArgMatches) -> Result<(ServerArgs, CheckedInputs), String> {
    let (args, given) = config::merge(matches)?;
    let args = ServerArgs { given, ..args };
    args.validate()?;
    start_logging(matches, &args, args.log_format, |args| args.log_level.as_deref())?;
    let inputs = CheckedInputs::read(&args)?;
    Ok((args, inputs))
}

/// Does the same as `configure_server` for `ilmenite store`.
fn configure_store(matches: &ArgMatches) -> Result<StoreArgs, String> {
    let (args, _) = config::merge::<StoreArgs>(matches)?;
    args.validate()?;
    start_logging(matches, &args, args.log_format, |args| args.log_level.as_deref())?;
    Ok(args)
}

/// Does the same as `configure_server` for `ilmenite worker`.
fn configure_worker(matches: &ArgMatches) -> Result<(WorkerSettings, CheckedInputs), String> {
    let (args, _) = config::merge::<WorkerArgs>(matches)?;
    start_logging(matches, &args, args.log_format, |args| args.log_level.as_deref())?;
    let settings = args.validated()?;
    let inputs = CheckedInputs::read(&settings.node)?;
    Ok((settings, inputs))
}

/// Starts logging, and installs the handlers of SIGHUP and SIGUSR1. Must be called within the runtime.
fn start_logging<T: clap::Args + 'static>(
    matches: &ArgMatches,
    args: &T,
    format: Option<LogFormat>,
    level_of: fn(&T) -> Option<&str>,
) -> Result<(), String> {
    let level = move |args: &T| level_of(args).unwrap_or("info").to_owned();
    let log = logging::init(&level(args), format.unwrap_or(LogFormat::Text))?;
    let matches = matches.clone();
    reload::survive_sigusr1()?;
    reload::reload_on_sighup(log, move || Ok(level(&config::merge(&matches)?.0)))
}

fn man_pages(dir: &Path) -> Result<(), String> {
    let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(help::command(), dir));
    written.map_err(|e| format!("{}: {e}", dir.display()))
}

fn completions(shell: clap_complete::Shell) -> Result<(), String> {
    // Generate into a buffer, because the generator panics if it writes to a closed stdout.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut help::command(), "ilmenite", &mut script);
    std::io::stdout().write_all(&script).map_err(|e| e.to_string())
}

fn invalid_usage(message: &str) -> ExitCode {
    eprintln!("ilmenite: {message}");
    ExitCode::from(2)
}

fn failed(message: &str) -> ExitCode {
    eprintln!("ilmenite: {message}");
    ExitCode::from(1)
}
