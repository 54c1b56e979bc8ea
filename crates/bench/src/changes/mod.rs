//! `bench changes`: what schema changes promise, held against what they do. Nothing is compared with a peer here: each figure
//! stands beside what was foretold, or beside the same run without a build.

mod analyze;
mod estimates;
mod pacing;
mod soak;
mod table;
mod undo;
mod viewers;
mod watch;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::peers::{self, Engine, Ilmenite, IlmeniteOptions};
use crate::run::find_binary;
use crate::{process, report};

#[derive(Debug, Args)]
pub(crate) struct ChangesArgs {
    #[command(subcommand)]
    what: What,

    /// The server to measure [default: `ilmenite` beside this program]
    #[arg(long, value_name = "PATH", global = true)]
    binary: Option<PathBuf>,

    /// How Ilmenite keeps its data; over a store there are two nodes
    #[arg(long, value_enum, default_value = "embedded", global = true)]
    engine: Engine,

    /// Where servers keep their data meanwhile [default: the system's temporary directory]
    #[arg(long, value_name = "DIR", global = true)]
    dir: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum What {
    /// What EXPLAIN foretells of 30 builds, beside what they take
    Estimates(estimates::EstimatesArgs),
    /// How clients fare beside builds that are held to a target, and how true their progress is
    Pacing(pacing::PacingArgs),
    /// How long it takes to undo DROP INDEX, and what a postponed index costs writers
    Undo(undo::UndoArgs),
    /// Builds one after the other beside clients, for half an hour: no statement and no build may stand still
    Soak(soak::SoakArgs),
    /// What 500 open pages of a job cost the server, and a build
    Viewers(viewers::ViewersArgs),
    /// What ANALYZE of 30 tables costs clients, beside builds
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
            What::Estimates(args) => estimates::run(&server, args).await,
            What::Pacing(args) => pacing::run(&server, args).await,
            What::Undo(args) => undo::run(&server, args).await,
            What::Soak(args) => soak::run(&server, args).await,
            What::Viewers(args) => viewers::run(&server, args).await,
            What::Analyze(args) => analyze::run(&server, args).await,
        }
    };
    let result = tokio::select! {
        result = work => result,
        why = process::interrupted() => Err(why),
    };
    peers::clear(vec![Box::new(server)], base).await;
    report::print(&result?)
}
