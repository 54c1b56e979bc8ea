//! Submits, follows and cancels the jobs of migration files.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use ilmenite_migration_files::{HistoryChange, HistoryRow, JobStatus, MigrationScript};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::json;

use super::reconnect::answered;
use super::{ApplyArgs, Progress, history};
use crate::client::grid::printable;
use crate::client::text;

const FIRST_POLL: Duration = Duration::from_millis(10);
const MAX_POLL: Duration = Duration::from_secs(1);
/// The number of files that a waiting client keeps in the queue, because each step of a job reads all queued jobs.
const QUEUED_FILES: usize = 16;

#[derive(Clone)]
pub(super) struct SubmittedFile {
    path: String,
    /// The name in the history.
    name: String,
}

/// Submits a pending file, whose job runs only if the previous one succeeds. `earlier_run` is its row in the history.
pub(super) async fn submit(
    conn: &mut Conn,
    script: &MigrationScript,
    earlier_run: Option<&HistoryRow>,
    progress: &mut Progress,
) -> Result<(), String> {
    progress.activity = "submitting the files";
    if let Some(row) = earlier_run {
        history::change(conn, &[HistoryChange::Forget(&row.name)]).await?;
    }
    let file = SubmittedFile {
        path: script.path.clone(),
        name: script.name().to_owned(),
    };
    let statement = match progress.submitted.back() {
        Some((job, _)) => format!("ADMIN APPLY FILE ? FROM ? AFTER JOB {job}"),
        None => "ADMIN APPLY FILE ? FROM ?".to_owned(),
    };
    progress.unanswered = Some(file.clone());
    let answer: Option<(Option<i64>, String)> = conn
        .exec_first(statement.as_str(), (script.name(), &script.text))
        .await
        .map_err(|error| format!("{}: {}", script.path, text(error)))?;
    progress.unanswered = None;
    // A small file can be applied, or can fail, before the server answers.
    match answer {
        Some((Some(job), state)) if state != "edited" => progress.submitted.push_back((job, file)),
        _ => {
            return Err(format!(
                "{}: another client has changed its row in the history meanwhile; run this command again",
                script.path
            ));
        }
    }
    Ok(())
}

/// Waits until the queue has room for another file, unless the client will exit before its jobs end.
pub(super) async fn wait_for_room(
    args: &ApplyArgs,
    conn: &mut Conn,
    progress: &mut Progress,
) -> Result<(), String> {
    while !args.detach && progress.submitted.len() >= QUEUED_FILES {
        report_first(args, conn, progress, true).await?;
    }
    Ok(())
}

/// Corrects the list of submitted jobs on a new connection. A submission may have succeeded without an answer. A
/// failover may also have lost a job, whose id can then belong to another statement.
pub(super) async fn find_submitted(conn: &mut Conn, progress: &mut Progress) -> Result<(), String> {
    if progress.submitted.is_empty() && progress.unanswered.is_none() {
        return Ok(());
    }
    let rows = history::read_rows(conn).await?;
    let jobs: HashMap<&str, i64> = rows
        .iter()
        .filter_map(|row| Some((row.name.as_str(), row.job?)))
        .collect();
    let mut found = VecDeque::new();
    for (job, file) in &progress.submitted {
        let is_in_history = jobs.get(file.name.as_str()) == Some(job);
        if is_in_history
            || read_status(conn, *job)
                .await?
                .is_some_and(|status| status.has_failed())
        {
            found.push_back((*job, file.clone()));
        }
    }
    if let Some(file) = progress.unanswered.take()
        && let Some(&job) = jobs.get(file.name.as_str())
    {
        found.push_back((job, file));
    }
    progress.submitted = found;
    Ok(())
}

/// Prints the submitted jobs. With `waits`, it follows each, and fails at the first that fails.
pub(super) async fn report_submitted(
    args: &ApplyArgs,
    conn: &mut Conn,
    progress: &mut Progress,
    waits: bool,
) -> Result<(), String> {
    while !progress.submitted.is_empty() {
        report_first(args, conn, progress, waits).await?;
    }
    Ok(())
}

async fn report_first(
    args: &ApplyArgs,
    conn: &mut Conn,
    progress: &mut Progress,
    waits: bool,
) -> Result<(), String> {
    progress.activity = "applying the files";
    if let Some((job, file)) = progress.submitted.front().cloned() {
        args.say(&format!("{}: job {job}\n", printable(&file.path)))?;
        if waits {
            let status = follow(args, conn, job).await?;
            if status.has_failed() {
                let rows = history::read_rows(conn).await?;
                return Err(status.failure(&file.path, &rows));
            }
        }
        progress.listed.push(json!({"file": file.path, "job_id": job}));
        progress.submitted.pop_front();
    }
    Ok(())
}

/// Cancels the submitted jobs on a new connection, and waits for their outcome. The last is cancelled first, so that
/// none starts when its predecessor ends.
pub(super) async fn cancel(args: &ApplyArgs, progress: &mut Progress) -> Result<(), String> {
    let failed = |error: String| format!("cannot cancel the jobs, which continue on the server: {error}");
    let mut conn = args.connect().await.map_err(failed)?;
    find_submitted(&mut conn, progress).await.map_err(failed)?;
    for (job, _) in progress.submitted.iter().rev() {
        let cancelled = conn.query_drop(format!("ADMIN CANCEL DDL JOBS {job}")).await;
        cancelled.map_err(text).map_err(failed)?;
    }
    report_submitted(args, &mut conn, progress, true).await
}

async fn read_status(conn: &mut Conn, job: i64) -> Result<Option<JobStatus>, String> {
    let query = format!(
        "SELECT STATE, COALESCE(COMMENTS, ''), COALESCE(ERROR, ''), COALESCE(ROW_COUNT, 0), COALESCE(BLOCKED_BY, '') \
         FROM information_schema.ddl_jobs WHERE JOB_ID = {job}"
    );
    let row: Option<(String, String, String, i64, String)> = answered(conn.query_first(query)).await?;
    Ok(row.map(|(state, comments, error, rows, blocked_by)| JobStatus {
        job,
        state,
        comments,
        error,
        rows,
        blocked_by,
    }))
}

/// Prints a job's progress until it ends, and returns its last status. Only `--timeout` limits the wait, because a
/// job's time depends on its tables.
pub(super) async fn follow(args: &ApplyArgs, conn: &mut Conn, job: i64) -> Result<JobStatus, String> {
    let (mut shown, mut pause) = (String::new(), FIRST_POLL);
    loop {
        let status = read_status(conn, job).await?;
        let status = status
            .ok_or_else(|| format!("the server no longer lists job {job}; check the files with --status"))?;
        let line = format!("  {}\n", printable(&status.progress()));
        let is_notable = pause == MAX_POLL || !status.blocked_by.is_empty();
        if status.has_ended() || (line != shown && is_notable) {
            args.say(&line)?;
            shown = line;
        }
        if status.has_ended() {
            // The job enters the history of files a moment after it has reached its last state.
            conn.query_drop(format!("ADMIN WAIT FOR DDL JOBS {job}"))
                .await
                .map_err(text)?;
            return Ok(status);
        }
        tokio::time::sleep(pause).await;
        pause = MAX_POLL.min(pause + pause / 4);
    }
}
