//! `ilmenite migrate cancel`: cancels a job's running operation, or ends the job.

use std::io::IsTerminal;

use clap::Args;
use mysql_async::Row;

use super::watch::{JobWatcher, has_ended, uses_replication};
use super::{JobArgs, confirm, stopped, summary};
use crate::client::grid::cell;

#[derive(Debug, Clone, Args)]
pub(super) struct CancelArgs {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,

    /// Cancel only a running verification, cut-over or fall-back, and fail if there is none
    #[arg(long)]
    operation: bool,

    #[command(flatten)]
    job: JobArgs,
}

/// Returns the name of the operation that can be cancelled without ending the job.
fn running_operation(job: &Row) -> Option<&'static str> {
    match cell(job, "STATE").as_str() {
        "verifying" => Some("verification"),
        "cutting over" => Some("cut-over"),
        "falling back" => Some("fall-back"),
        _ => None,
    }
}

/// Describes the effect of cancelling the job in its current state.
fn effect(job: &Row) -> String {
    let (id, source) = (cell(job, "JOB_ID"), cell(job, "SOURCE"));
    if let Some(operation) = running_operation(job) {
        return format!("This cancels the running {operation}. Migration {id} continues.");
    }
    let consequence = match cell(job, "STATE").as_str() {
        "cut over" => "The old server stops following this one, so a fall-back becomes impossible.",
        "following" => "Replication stops and the tables here become writable, so the two servers diverge.",
        _ if uses_replication(job) => {
            "Replication stops. Tables whose copy is incomplete are dropped, and the others become writable."
        }
        _ => "Tables whose copy is incomplete are dropped.",
    };
    format!("This ends migration {id} from {source}, and it cannot be resumed.\n{consequence}")
}

pub(super) async fn run(args: CancelArgs) -> Result<(), String> {
    let mut watcher = JobWatcher::connect(args.job.server).await?;
    let id = match args.job.job {
        Some(id) => id,
        None => {
            let jobs = watcher.query("ADMIN SHOW MIGRATIONS").await?;
            let job = jobs.iter().rfind(|job| uses_replication(job)).or(jobs.first());
            let id = job.and_then(|job| cell(job, "JOB_ID").parse().ok());
            id.ok_or("there is no migration; start one with ilmenite migrate --from URL")?
        }
    };
    let job = watcher.poll(id).await?;
    // The operation can end at any moment, and the statement must not then end the job instead.
    let keeps_job = args.operation || running_operation(&job).is_some();
    if !args.yes && !args.operation && !has_ended(&job) && std::io::stdin().is_terminal() {
        eprintln!("{}", effect(&job));
        confirm()?;
        let current = watcher.poll(id).await?;
        if effect(&current) != effect(&job) {
            let state = cell(&current, "STATE");
            return Err(format!(
                "migration {id} is now in the state '{state}', so nothing was cancelled"
            ));
        }
    }
    let scope = if keeps_job { " OPERATION" } else { "" };
    watcher
        .execute(&format!("ADMIN CANCEL MIGRATION {id}{scope}"))
        .await?;
    let job = watcher
        .wait_while(id, &["cancelling", "cutting over", "falling back"])
        .await?;
    if cell(&job, "STATE") == "stopped" {
        return Err(stopped(&job));
    }
    watcher.print(&summary(&job));
    Ok(())
}
