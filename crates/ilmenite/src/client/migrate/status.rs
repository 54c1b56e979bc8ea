//! `ilmenite migrate status`: lists the migrations, and reports their health in the exit code.

use std::io::Write;
use std::time::Duration;

use ilmenite_base::counted;
use mysql_async::Row;

use super::check_problems;
use super::watch::{JobWatcher, progress};
use crate::client::ClientArgs;
use crate::client::grid::{cell, grid, object};

const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the state of the job's replication if it is stopped or disconnected.
pub(super) fn stream_fault(job: &Row) -> Option<String> {
    Some(cell(job, "STREAM")).filter(|stream| ["stopped", "disconnected"].contains(&stream.as_str()))
}

/// Fails if the job needs attention. The outcome of a finished job counts only until there is a newer job.
fn check_health(job: &Row, is_newest: bool) -> Result<(), String> {
    let (id, state) = (cell(job, "JOB_ID"), cell(job, "STATE"));
    match stream_fault(job) {
        _ if state == "stopped" => Err(format!("migration {id} has stopped")),
        Some(fault) => Err(format!("the replication of migration {id} is {fault}")),
        None if ["cancelled", "failed"].contains(&state.as_str()) || (state == "finished" && !is_newest) => {
            Ok(())
        }
        None => check_problems(cell(job, "PROBLEMS").parse().unwrap_or(0))
            .map_err(|problems| format!("migration {id}: {problems}")),
    }
}

pub(super) async fn run(server: ClientArgs, watch: bool, json: bool) -> Result<(), String> {
    let (mut watcher, mut shown) = (JobWatcher::connect(server).await?, String::new());
    loop {
        let jobs = watcher.query("ADMIN SHOW MIGRATIONS").await?;
        let health = jobs
            .iter()
            .enumerate()
            .try_for_each(|(at, job)| check_health(job, at == 0));
        let list = match (json, jobs.is_empty()) {
            (true, _) => serde_json::Value::Array(jobs.into_iter().map(object).collect()).to_string() + "\n",
            (false, true) => "No migrations found.\n".to_owned(),
            (false, false) => {
                let head = ["JOB", "SOURCE", "DATABASES", "STATE", "PROGRESS", "LAG", ""];
                grid(&head, &jobs.iter().map(status_line).collect::<Vec<_>>())
            }
        };
        // A write error means that the reader has closed the pipe, which is a normal way to stop.
        if (list != shown && std::io::stdout().write_all(list.as_bytes()).is_err()) || !watch {
            return health;
        }
        shown = list;
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

fn status_line(job: &Row) -> Vec<String> {
    let of = |column| cell(job, column);
    let lag = Some(of("LAG_SECONDS")).filter(|lag| !lag.is_empty());
    let problems = Some(of("PROBLEMS")).filter(|count| count != "0");
    let problems = problems.map(|count| format!("{} not migrated or different", counted(count, "object")));
    let mut notes = vec![of("ACTIVITY"), of("ERROR"), problems.unwrap_or_default()];
    notes.retain(|note| !note.is_empty());
    notes.dedup();
    let state = match (of("STATE").as_str(), stream_fault(job)) {
        ("following", Some(fault)) => format!("replication {fault}"),
        (state @ "stopped", _) | (state, None) => state.to_owned(),
        (state, Some(fault)) => format!("{state}, replication {fault}"),
    };
    vec![
        of("JOB_ID"),
        of("SOURCE"),
        of("DATABASES"),
        state,
        progress(job),
        lag.map_or(String::new(), |lag| lag + " s"),
        notes.join("; "),
    ]
}
