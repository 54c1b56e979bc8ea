//! `ilmenite apply`: checks the migration files that the server's history lacks, and runs each as one job.
//!
//! `deployment` makes one attempt on one connection. It reads and writes the `history`, submits and follows the
//! `jobs`, or prints the `status`. `reconnect` repeats the attempt after a lost connection. That is safe because every
//! attempt starts from the history.

mod deployment;
mod history;
mod jobs;
mod reconnect;
mod status;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ilmenite_migration_files::MigrationFiles;
use mysql_async::Conn;
use serde_json::Value;

use super::ClientArgs;
use super::migration::{CheckArgs, print};
use crate::units::DurationOrSeconds;

/// The time for which the client waits for the rollback after `--timeout` has expired.
const ROLLBACK_WAIT: Duration = Duration::from_secs(60);

/// Arguments of `ilmenite apply`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ApplyArgs {
    /// The SQL files to apply, in version order. A directory stands for its files
    #[arg(long, value_name = "PATH", num_args = 1.., required = true)]
    file: Vec<PathBuf>,

    #[command(flatten)]
    check: CheckArgs,

    /// List each file's state in the history, and change nothing
    #[arg(long, conflicts_with_all = ["dry_run", "baseline", "accept", "detach"])]
    status: bool,

    /// Check the pending files, but apply and record nothing
    #[arg(long)]
    dry_run: bool,

    /// Record the files up to this version as applied, and run no file
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["accept", "detach"])]
    baseline: Option<String>,

    /// Record the present name and text of files that are edited, renamed, incomplete or drifted, and run no file
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with = "detach")]
    accept: Vec<PathBuf>,

    /// Also apply files whose version is older than one in the history
    #[arg(long)]
    out_of_order: bool,

    /// Cancel the submitted jobs and exit with 1 after this time, in seconds or with a unit such as 5m
    /// [default: none]
    #[arg(long, value_name = "DURATION")]
    timeout: Option<DurationOrSeconds>,

    /// Exit once the jobs are submitted, without waiting for them
    #[arg(long)]
    detach: bool,

    /// Print the files that this run applies, records or lists, and their jobs, as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ClientArgs,
}

impl ApplyArgs {
    /// Prints text for people, which must stay out of the JSON.
    fn say(&self, text: &str) -> Result<(), String> {
        match self.json {
            true => eprint!("{text}"),
            false => print(text)?,
        }
        Ok(())
    }

    async fn connect(&self) -> Result<Conn, String> {
        self.server.connect(self.check.database.as_deref()).await
    }
}

/// The state of a run, which outlives a lost connection and the timeout.
#[derive(Default)]
struct Progress {
    /// The entries that `--json` prints.
    listed: Vec<Value>,
    /// The jobs of this run whose success has not been seen yet, in order.
    submitted: VecDeque<(i64, jobs::SubmittedFile)>,
    /// The file whose submission the server has not answered.
    unanswered: Option<jobs::SubmittedFile>,
    /// The current step, which completes the sentence "the timeout has expired while …".
    activity: &'static str,
}

pub(crate) async fn run(args: ApplyArgs) -> Result<(), String> {
    let mut progress = Progress::default();
    let result = apply(&args, &mut progress).await;
    if args.json {
        print(&format!("{:#}\n", Value::from(progress.listed)))?;
    }
    result
}

async fn apply(args: &ApplyArgs, progress: &mut Progress) -> Result<(), String> {
    if args.file.iter().any(|path| path.as_os_str() == "-") {
        return Err("the history needs a name for each file, so standard input cannot be applied".into());
    }
    let files = MigrationFiles::read(&args.file, &args.check.placeholder)?;
    let Some(limit) = args.timeout.map(|timeout| timeout.0) else {
        return reconnect::deploy(args, &files, progress).await;
    };
    let finished = tokio::time::timeout(limit, reconnect::deploy(args, &files, progress)).await;
    if let Ok(result) = finished {
        return result;
    }
    let expired = format!("the timeout of {limit:?} has expired while {}", progress.activity);
    if progress.submitted.is_empty() && progress.unanswered.is_none() {
        return Err(format!(
            "{expired}; no job of this run is in progress, so you can run it again"
        ));
    }
    let cancelled = tokio::time::timeout(ROLLBACK_WAIT, jobs::cancel(args, progress)).await;
    Err(match cancelled {
        Ok(Ok(())) => format!("{expired}; the submitted jobs finished before they could be cancelled"),
        Ok(Err(outcome)) => format!("{expired}; {outcome}"),
        Err(_) => format!(
            "{expired}, and the jobs have not ended within {ROLLBACK_WAIT:?} more; watch their rollback with \
             ilmenite jobs, and then check the files with --status"
        ),
    })
}
