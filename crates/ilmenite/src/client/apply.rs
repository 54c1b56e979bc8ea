//! `ilmenite apply`: checks the migration files that the server's history lacks, and runs each as one job.
//!
//! Clients take turns in checking and submitting, because a file can be checked only against a schema that no other
//! file is changing.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::{Value, json};

use super::grid::printable;
use super::migration::{CheckArgs, MigrationFiles, MigrationScript, check, print};
use super::{ClientArgs, text};

const LOCK_NAME: &str = "CONCAT('ilmenite apply ', MD5(LOWER(COALESCE(DATABASE(), ''))))";
const LOCK_SECONDS: u32 = 86_400;
const FIRST_POLL: Duration = Duration::from_millis(10);
const MAX_POLL: Duration = Duration::from_secs(1);

/// Arguments of `ilmenite apply`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ApplyArgs {
    /// The SQL files to apply in order. A directory stands for its files in version order
    #[arg(long, value_name = "PATH", num_args = 1.., required = true)]
    file: Vec<PathBuf>,

    #[command(flatten)]
    check: CheckArgs,

    /// Exit once the jobs are submitted, without waiting for them
    #[arg(long)]
    detach: bool,

    /// Print the files that this run applies, and their jobs, as JSON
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
}

pub(crate) async fn run(args: ApplyArgs) -> Result<(), String> {
    let mut applied = Vec::new();
    let result = apply(&args, &mut applied).await;
    if args.json {
        print(&format!("{:#}\n", Value::from(applied)))?;
    }
    result
}

async fn apply(args: &ApplyArgs, applied: &mut Vec<Value>) -> Result<(), String> {
    if args.file.iter().any(|path| path.as_os_str() == "-") {
        return Err("the history needs a name for each file, so standard input cannot be applied".into());
    }
    let mut files = MigrationFiles::read(&args.file)?;
    let mut paths = BTreeMap::new();
    for script in &files.scripts {
        if let Some(other) = paths.insert(&script.name, &script.path) {
            return Err(format!(
                "{other} and {} have the same name in the history; rename one",
                script.path
            ));
        }
    }
    let mut conn = args.server.connect(args.check.database.as_deref()).await?;
    let locked: Option<Option<u8>> = conn
        .query_first(format!("SELECT GET_LOCK({LOCK_NAME}, {LOCK_SECONDS})"))
        .await
        .map_err(text)?;
    if locked != Some(Some(1)) {
        return Err("another client is still applying files to this database".into());
    }
    let total = files.scripts.len();
    files.scripts = pending_files(args, &mut conn, files.scripts).await?;
    if files.scripts.is_empty() {
        return args.say(&format!("Nothing to apply. Files in the history: {total}.\n"));
    }
    let report = check(&mut conn, &args.check, &files).await?;
    args.say(&report.to_text().replace(" Nothing was changed.", ""))?;
    report.verdict()?;
    let mut jobs: Vec<i64> = Vec::with_capacity(files.scripts.len());
    for script in &files.scripts {
        let after = jobs
            .last()
            .map_or(String::new(), |job| format!(" AFTER JOB {job}"));
        let (job, state) =
            file_state(&mut conn, &format!("ADMIN APPLY FILE ? FROM ?{after}"), script).await?;
        check_state(script, job, &state)?;
        jobs.extend(job);
    }
    conn.query_drop(format!("DO RELEASE_LOCK({LOCK_NAME})"))
        .await
        .map_err(text)?;
    for (script, job) in files.scripts.iter().zip(jobs) {
        args.say(&format!("{}: job {job}\n", printable(&script.path)))?;
        if !args.detach {
            follow(args, &mut conn, &script.path, job).await??;
        }
        applied.push(json!({"file": script.path, "job_id": job}));
    }
    Ok(())
}

async fn file_state(
    conn: &mut Conn,
    statement: &str,
    script: &MigrationScript,
) -> Result<(Option<i64>, String), String> {
    let row = conn.exec_first(statement, (&script.name, &script.text)).await;
    let row = row.map_err(|error| format!("{}: {}", script.path, text(error)))?;
    row.ok_or_else(|| format!("{}: the server has returned no state", script.path))
}

/// Fails if the history has the file in a state that needs a person.
fn check_state(script: &MigrationScript, job: Option<i64>, state: &str) -> Result<(), String> {
    let (path, job) = (&script.path, job.unwrap_or_default());
    match state {
        "edited" => Err(format!(
            "{path} has been edited since job {job} applied it; restore the file and put the change into a new one, \
             or undo that job"
        )),
        "incomplete" => Err(format!(
            "{path} is partly rolled back; continue with ADMIN UNDO DDL JOBS {job}, or repair the schema and run \
             ADMIN PURGE DDL JOBS {job}"
        )),
        _ => Ok(()),
    }
}

/// Returns the scripts that are not in the history. It first waits for the jobs of other clients, unless their outcome
/// does not matter.
async fn pending_files(
    args: &ApplyArgs,
    conn: &mut Conn,
    scripts: Vec<MigrationScript>,
) -> Result<Vec<MigrationScript>, String> {
    loop {
        let running = "SELECT JOB_ID, FILE_NAME FROM information_schema.ddl_files \
                       WHERE STATE = 'running' AND LOWER(DB_NAME) = LOWER(COALESCE(DATABASE(), '')) ORDER BY JOB_ID";
        let running: Vec<(i64, String)> = conn.query(running).await.map_err(text)?;
        let mut is_pending = Vec::with_capacity(scripts.len());
        for script in &scripts {
            let (job, state) = file_state(conn, "ADMIN CHECK FILE ? FROM ?", script).await?;
            check_state(script, job, &state)?;
            is_pending.push(state == "pending");
        }
        if running.is_empty() || (args.detach && !is_pending.contains(&true)) {
            let pending = scripts
                .into_iter()
                .zip(is_pending)
                .filter(|(_, is_pending)| *is_pending);
            return Ok(pending.map(|(script, _)| script).collect());
        }
        for (job, name) in running {
            args.say(&format!(
                "Waiting for job {job}, which is applying {}\n",
                printable(&name)
            ))?;
            // A file that fails becomes pending again.
            drop(follow(args, conn, &name, job).await?);
        }
    }
}

/// Prints a job's progress until it ends, and returns its outcome.
async fn follow(
    args: &ApplyArgs,
    conn: &mut Conn,
    path: &str,
    job: i64,
) -> Result<Result<(), String>, String> {
    let query = format!(
        "SELECT STATE, COMMENTS, ERROR, ROW_COUNT FROM information_schema.ddl_jobs WHERE JOB_ID = {job}"
    );
    let (mut shown, mut pause) = (String::new(), FIRST_POLL);
    loop {
        let row: Option<(String, Option<String>, Option<String>, i64)> =
            conn.query_first(&query).await.map_err(|error| {
                format!(
                    "job {job} continues on the server, but cannot be followed: {}; run this command again",
                    text(error)
                )
            })?;
        let (state, comments, error, rows) =
            row.ok_or_else(|| format!("job {job} is no longer in the history"))?;
        let line = format!(
            "  {state}, {rows} rows: {}\n",
            printable(&comments.unwrap_or_default())
        );
        let outcome = match &*state {
            "synced" => Some(Ok(())),
            "rollback done" | "cancelled" => {
                let outcome = if state == "cancelled" {
                    "was not applied"
                } else {
                    "was rolled back"
                };
                Some(Err(format!(
                    "{path} {outcome} (job {job}): {}",
                    error.unwrap_or_default()
                )))
            }
            _ => None,
        };
        if outcome.is_some() || (line != shown && pause == MAX_POLL) {
            args.say(&line)?;
            shown = line;
        }
        if let Some(outcome) = outcome {
            // The job enters the history of files a moment after it has reached its last state.
            conn.query_drop(format!("ADMIN WAIT FOR DDL JOBS {job}"))
                .await
                .map_err(text)?;
            return Ok(outcome);
        }
        tokio::time::sleep(pause).await;
        pause = MAX_POLL.min(pause + pause / 4);
    }
}
