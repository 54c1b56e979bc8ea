//! `bench changes`: measures whether schema changes behave as documented. No other database takes part. Each
//! measurement is compared with Ilmenite's own estimate, or with the same workload when no index build is
//! running.

mod analyze;
mod estimates;
mod progress;
mod soak;
mod table;
mod throttling;
mod undo;
mod viewers;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::peers::{self, Engine, Ilmenite, IlmeniteOptions};
use crate::run::find_binary;
use crate::{process, report};

#[derive(Debug, Args)]
pub(crate) struct ChangesArgs {
    #[command(subcommand)]
    what: ChangesCommand,

    /// The server binary to measure [default: `ilmenite` in this program's directory]
    #[arg(long, value_name = "PATH", global = true)]
    binary: Option<PathBuf>,

    /// Ilmenite's storage mode; `store` runs two SQL nodes
    #[arg(long, value_enum, default_value = "embedded", global = true)]
    engine: Engine,

    /// Directory for the servers' temporary data [default: the system's temporary directory]
    #[arg(long, value_name = "DIR", global = true)]
    dir: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum ChangesCommand {
    /// Compare EXPLAIN's estimates with the actual cost of 30 index builds
    Estimates(estimates::EstimatesArgs),
    /// Measure client latency during throttled index builds, and the accuracy of their progress reports
    Pacing(throttling::PacingArgs),
    /// Measure the time to undo DROP INDEX, and the write overhead of an index whose publication is postponed
    Undo(undo::UndoArgs),
    /// Run index builds back to back under client load (30 minutes by default), and fail if a statement or
    /// build stalls
    Soak(soak::SoakArgs),
    /// Measure how 500 open job pages in the web console affect the server and an index build
    Viewers(viewers::ViewersArgs),
    /// Measure how ANALYZE of 30 tables affects client latency during index builds
    Analyze(analyze::AnalyzeArgs),
}

pub(crate) async fn run(args: &ChangesArgs) -> Result<(), String> {
    let base = process::workshop(args.dir.as_deref())?;
    let options = IlmeniteOptions {
        binary: find_binary(args.binary.as_ref())?,
        engine: args.engine,
        cache_bytes: 1 << 30,
        budget_bytes: 1 << 30,
        memory_limit: None,
        s3_uri: None,
        variables: vec!["ilmenite_ddl_undo_hours=0".into()],
    };
    let mut server = Ilmenite::start(base.path(), options).await?;
    let work = async {
        if args.engine == Engine::Store {
            server.add_node().await?;
        }
        match &args.what {
            ChangesCommand::Estimates(args) => estimates::run(&server, args).await,
            ChangesCommand::Pacing(args) => throttling::run(&server, args).await,
            ChangesCommand::Undo(args) => undo::run(&server, args).await,
            ChangesCommand::Soak(args) => soak::run(&server, args).await,
            ChangesCommand::Viewers(args) => viewers::run(&server, args).await,
            ChangesCommand::Analyze(args) => analyze::run(&server, args).await,
        }
    };
    let result = tokio::select! {
        result = work => result,
        why = process::interrupted() => Err(why),
    };
    peers::clear(vec![Box::new(server)], base).await;
    report::print(&result?)
}
