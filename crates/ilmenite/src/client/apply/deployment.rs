//! Brings a database up to date with its migration files, on one connection.
//!
//! Clients take turns in checking and submitting, because a file can be checked only against a schema that no other
//! file is changing.

use ilmenite_migration_files::{History, HistoryChange, MigrationFiles, Plan};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::json;

use super::{ApplyArgs, Progress, history, jobs, status};
use crate::client::grid::printable;
use crate::client::migration::check;
use crate::client::text;

const LOCK_NAME: &str = "CONCAT('ilmenite apply ', MD5(LOWER(COALESCE(DATABASE(), ''))))";
const LOCK_SECONDS: u32 = 86_400;
/// The number of times that the client waits for the running files. Only a client that takes no lock can add more.
const MAX_WAITS: usize = 100;
const OTHER_CLIENT: &str =
    "another client is still applying files to this database; run this command again later";

pub(super) async fn attempt(
    args: &ApplyArgs,
    files: &MigrationFiles,
    conn: &mut Conn,
    progress: &mut Progress,
) -> Result<(), String> {
    if args.status {
        progress.activity = "reading the history";
        let history = history::read(conn).await?;
        return status::print(args, files, &history, &mut progress.listed);
    }
    // The outcome of an earlier attempt comes first, because a file that has failed is pending again.
    jobs::find_submitted(conn, progress).await?;
    jobs::report_submitted(args, conn, progress, !args.detach).await?;

    progress.activity = "waiting for another client that applies files to this database";
    let history = lock_and_read_history(args, files, conn).await?;
    let plan = Plan::new(&files.scripts, &history, args.out_of_order)?;
    progress.activity = "recording files";
    if let Some(version) = &args.baseline {
        let changes = Plan::baseline(&files.scripts, &history, version)?;
        return record(args, conn, &changes, progress).await;
    }
    if !args.accept.is_empty() {
        return record(args, conn, &plan.accept(&args.accept)?, progress).await;
    }
    plan.verdict()?;
    let adoptions = plan.adoptions();
    if !adoptions.is_empty() && !args.dry_run {
        history::change(conn, &adoptions).await?;
        args.say(&format!(
            "Files adopted from flyway_schema_history: {}.\n",
            adoptions.len()
        ))?;
    }
    apply_pending(args, files, &plan, conn, progress).await
}

/// Takes the database's lock, and returns its history once the jobs of other clients have ended. With `--detach`
/// their outcome matters only if a file is pending.
async fn lock_and_read_history(
    args: &ApplyArgs,
    files: &MigrationFiles,
    conn: &mut Conn,
) -> Result<History, String> {
    let locked: Option<Option<u8>> = conn
        .query_first(format!("SELECT GET_LOCK({LOCK_NAME}, {LOCK_SECONDS})"))
        .await
        .map_err(text)?;
    if locked != Some(Some(1)) {
        return Err(OTHER_CLIENT.into());
    }
    for _ in 0..MAX_WAITS {
        let history = history::read(conn).await?;
        let is_settled = history.running().next().is_none();
        let has_pending = Plan::new(&files.scripts, &history, args.out_of_order)?
            .pending()
            .count()
            > 0;
        if is_settled || (args.detach && !has_pending) {
            return Ok(history);
        }
        for (job, name) in history.running() {
            args.say(&format!(
                "Waiting for job {job}, which is applying {}\n",
                printable(name)
            ))?;
            // A file that fails becomes pending again, or incomplete.
            jobs::follow(args, conn, job).await?;
        }
    }
    Err(OTHER_CLIENT.into())
}

async fn record(
    args: &ApplyArgs,
    conn: &mut Conn,
    changes: &[HistoryChange<'_>],
    progress: &mut Progress,
) -> Result<(), String> {
    if !args.dry_run {
        history::change(conn, changes).await?;
    }
    let (verb, mut count) = (if args.dry_run { "to record" } else { "recorded" }, 0);
    for change in changes {
        if let HistoryChange::Record(script) = change {
            args.say(&format!("{}: {verb} as applied\n", printable(&script.path)))?;
            progress.listed.push(json!({"file": script.path, "job_id": null}));
            count += 1;
        }
    }
    args.say(&format!("Files {verb}: {count}. No file was run.\n"))
}

async fn apply_pending(
    args: &ApplyArgs,
    files: &MigrationFiles,
    plan: &Plan<'_>,
    conn: &mut Conn,
    progress: &mut Progress,
) -> Result<(), String> {
    let pending = Vec::from_iter(plan.pending().map(|(script, _)| script));
    if pending.is_empty() {
        return match progress.listed.is_empty() {
            true => args.say(&format!(
                "Nothing to apply. Files in the history: {}.\n",
                files.scripts.len()
            )),
            // This run has applied them before it reconnected.
            false => Ok(()),
        };
    }
    progress.activity = "checking the files";
    let report = check(conn, ("apply", &args.check), &pending, &files.skipped).await?;
    args.say(&report.to_text())?;
    let is_first_run = pending.len() == plan.entries.len();
    report
        .verdict()
        .map_err(|error| match is_first_run && report.creates_existing_object() {
            true => error + ". If another tool has applied these files, record them with --baseline VERSION",
            false => error,
        })?;
    if args.dry_run {
        let entries = pending
            .iter()
            .map(|script| json!({"file": script.path, "job_id": null}));
        progress.listed.extend(entries);
        return args.say(&format!(
            "Files to apply: {}. Nothing was changed.\n",
            pending.len()
        ));
    }
    // If the server refuses a file, the jobs of the earlier files run nevertheless, so their outcome is reported first.
    let mut submission = Ok(());
    for (script, earlier_run) in plan.pending() {
        jobs::wait_for_room(args, conn, progress).await?;
        submission = jobs::submit(conn, script, earlier_run, progress).await;
        if submission.is_err() {
            break;
        }
    }
    conn.query_drop(format!("DO RELEASE_LOCK({LOCK_NAME})"))
        .await
        .map_err(text)?;
    jobs::report_submitted(args, conn, progress, !args.detach).await?;
    submission
}
