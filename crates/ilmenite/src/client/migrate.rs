//! `ilmenite migrate` and its alias `take-over`: starts and controls migration jobs, which run on the server.
//!
//! Each command sends one ADMIN statement, and then uses `watch` to follow the job until that statement has
//! had its effect. Interrupting a command does not affect the job.

mod relay;
mod watch;

use std::collections::HashSet;
use std::io::{IsTerminal, Write};
use std::time::Duration;

use clap::{Args, Subcommand};
use mysql_async::Row;

use super::ClientArgs;
use super::grid::{cell, grid, object};
use super::transfer::{name, quoted};
use relay::Relay;
use watch::{JobWatcher, progress};

const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The states of a job that has not finished its first copy.
const COPY_STATES: [&str; 6] = [
    "checking",
    "preparing",
    "copying",
    "catching up",
    "indexing",
    "cancelling",
];

/// Arguments of `ilmenite migrate`.
#[derive(Debug, Clone, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct MigrateArgs {
    #[command(subcommand)]
    action: Option<Action>,

    #[command(flatten)]
    start: StartArgs,
}

/// The arguments that start a migration. `ilmenite take-over` has only these, so that a database may have the
/// name of a subcommand.
#[derive(Debug, Clone, Args)]
pub(crate) struct StartArgs {
    /// Source server: mysql://USER:PASSWORD@HOST:PORT. For TLS, add ?require_ssl=true, or ?ssl_ca=PATH with a
    /// file on the target server. Prefer the environment variable if the URL contains a password
    #[arg(
        long,
        env = "ILMENITE_FROM",
        value_name = "URL",
        hide_env_values = true,
        required = true
    )]
    from: Option<String>,

    /// Source databases to migrate; their tables must not exist on the target yet
    #[arg(value_name = "DATABASE", required = true)]
    databases: Vec<String>,

    /// Copy while the source takes writes, and keep applying its binary log afterwards
    #[arg(long)]
    follow: bool,

    /// Also copy the source's accounts, with their passwords and grants
    #[arg(long)]
    accounts: bool,

    /// Only report what would prevent or limit the migration
    #[arg(long)]
    check: bool,

    /// Connect to the source from this machine instead of from the server. The job then advances only while
    /// the command runs
    #[arg(long, conflicts_with = "follow")]
    relay: bool,

    /// Number of connections that read a table from the source concurrently
    #[arg(long, value_name = "N", default_value_t = 4)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=256))]
    threads: u16,

    /// Copy the objects that the source account can see, even if it lacks the privileges to see all of them
    #[arg(long)]
    skip_privilege_check: bool,

    #[command(flatten)]
    server: ClientArgs,
}

#[derive(Debug, Clone, Subcommand)]
enum Action {
    /// Show the state, progress and lag of migrations
    Status {
        /// Print the list again whenever it changes, until interrupted
        #[arg(long)]
        watch: bool,

        /// Print the rows of ADMIN SHOW MIGRATIONS as a JSON array on one line
        #[arg(long)]
        json: bool,

        #[command(flatten)]
        server: ClientArgs,
    },
    /// Compare every followed table with the source, without pausing either server
    ///
    /// Exits with code 1 if a table differs.
    Verify(JobArgs),
    /// Move the writes from the source to this server, and make the source its replica
    ///
    /// Makes the whole source server read-only. Asks before it changes anything, and refuses while there are
    /// obstacles.
    CutOver {
        /// The address at which the source reaches this server [default: the server's advertised address]
        #[arg(long, value_name = "HOST:PORT", conflicts_with = "no_reverse")]
        advertise: Option<String>,

        /// Do not make the source a replica. A fall-back is then impossible
        #[arg(long)]
        no_reverse: bool,

        #[command(flatten)]
        switch: SwitchArgs,
    },
    /// Move the writes back to the old server after a cut-over, and follow it again
    FallBack(SwitchArgs),
    /// Cancel the running verification, cut-over or fall-back, or else end the migration
    ///
    /// Ending a migration stops replication and makes its tables writable. Tables whose copy is incomplete
    /// are dropped.
    Cancel(JobArgs),
}

#[derive(Debug, Clone, Args)]
struct JobArgs {
    /// Id of the migration [default: the one that uses replication, or else the newest]
    #[arg(long, value_name = "ID")]
    job: Option<u64>,

    #[command(flatten)]
    server: ClientArgs,
}

#[derive(Debug, Clone, Args)]
struct SwitchArgs {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,

    /// Revert if the switch takes longer than this, which also limits the time without writes
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=86_400))]
    timeout: u32,

    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(args: MigrateArgs) -> Result<(), String> {
    match args.action {
        None => start(args.start).await,
        Some(Action::Status { watch, json, server }) => status(server, watch, json).await,
        Some(Action::Verify(job)) => verify(job).await,
        Some(Action::CutOver {
            advertise,
            no_reverse,
            switch: args,
        }) => {
            let advertise = advertise.map(|address| format!(", advertise = {}", quoted(&address)));
            let options = advertise.unwrap_or_default() + if no_reverse { ", no_reverse" } else { "" };
            switch(args, Direction::CutOver, &options).await
        }
        Some(Action::FallBack(args)) => switch(args, Direction::FallBack, "").await,
        Some(Action::Cancel(job)) => cancel(job).await,
    }
}

/// Runs `ilmenite take-over`, whose URL has always been resolved on the client's machine.
pub(crate) async fn run_take_over_command(args: StartArgs) -> Result<(), String> {
    let relay = !args.follow;
    start(StartArgs { relay, ..args }).await
}

async fn start(args: StartArgs) -> Result<(), String> {
    if !args.relay {
        return create(args, "").await;
    }
    let relay = Relay::open(&args.server, args.from.as_deref().unwrap_or_default()).await?;
    let option = format!(", relay = '{}'", relay.token);
    tokio::select! {
        outcome = create(args, &option) => outcome,
        reason = relay.run() => Err(reason),
    }
}

/// Creates the job, or finds it in progress, and reports on it until its copy has ended.
async fn create(args: StartArgs, options: &str) -> Result<(), String> {
    let databases: Vec<String> = args.databases.iter().map(|database| name(database)).collect();
    let (url, threads) = (quoted(args.from.as_deref().unwrap_or_default()), args.threads);
    let mut sql = format!(
        "ADMIN CREATE MIGRATION FROM {url} DATABASES {} WITH threads = {threads}{options}",
        databases.join(", ")
    );
    for (is_set, option) in [
        (args.follow, ", follow"),
        (args.accounts, ", accounts"),
        (args.check, ", check_only"),
        (args.skip_privilege_check, ", skip_privilege_check"),
    ] {
        sql += if is_set { option } else { "" };
    }
    let mut watcher = JobWatcher::connect(args.server).await?;
    let id = watcher.submit(&sql).await?;
    let (mut printed, mut shows_findings) = (HashSet::new(), args.follow || args.check);
    let job = loop {
        let job = watcher.poll(id).await?;
        let state = cell(&job, "STATE");
        if state != "checking" && std::mem::take(&mut shows_findings) {
            let mut findings = watcher
                .query(&format!("ADMIN SHOW MIGRATION {id} FINDINGS"))
                .await?;
            // The errors are in the job's error message.
            findings.retain(|finding| cell(finding, "KIND") != "error");
            findings
                .iter()
                .for_each(|finding| watcher.print(&finding_line(finding)));
        }
        for object in watcher
            .query(&format!("ADMIN SHOW MIGRATION {id} OBJECTS"))
            .await?
        {
            let line = result_line(&object);
            if !cell(&object, "RESULT").is_empty() && printed.insert(line.clone()) {
                watcher.print(&line);
            }
        }
        if !COPY_STATES.contains(&state.as_str()) {
            break job;
        }
        watcher.show(&job);
    };
    match cell(&job, "STATE").as_str() {
        "failed" => return Err(cell(&job, "ERROR")),
        "cancelled" => return Err(format!("migration {id} was cancelled")),
        "stopped" => return Err(stopped(&job)),
        "finished" if args.check => watcher.print("Nothing prevents the copy."),
        "finished" => {}
        _ => watcher.print(&summary(&job)),
    }
    match cell(&job, "PROBLEMS").as_str() {
        "0" => Ok(()),
        count => Err(format!(
            "{count} objects were not migrated or differ from the source"
        )),
    }
}

fn result_line(object: &Row) -> String {
    format!("{}: {}", cell(object, "OBJECT"), cell(object, "RESULT"))
}

fn finding_line(finding: &Row) -> String {
    let parts = ["KIND", "OBJECT", "MESSAGE"].map(|column| cell(finding, column));
    Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(": ")
}

fn stopped(job: &Row) -> String {
    let (id, error) = (cell(job, "JOB_ID"), cell(job, "ERROR"));
    format!(
        "migration {id} has stopped: {error}. Run the command again to resume, or run ilmenite migrate cancel"
    )
}

/// Describes the state in which a command leaves the job.
fn summary(job: &Row) -> String {
    let (id, source) = (cell(job, "JOB_ID"), cell(job, "SOURCE"));
    match (cell(job, "STATE").as_str(), cell(job, "LAG_SECONDS")) {
        ("following", lag) if lag.is_empty() => format!("Migration {id} is following {source}"),
        ("following", lag) => format!("Migration {id} is following {source} (lag {lag} s)"),
        ("cut over", _) => {
            format!("Migration {id} has cut over: this server takes writes, and {source} follows it")
        }
        (state, _) => format!("Migration {id} is {state}"),
    }
}

async fn status(server: ClientArgs, watch: bool, json: bool) -> Result<(), String> {
    let (mut watcher, mut shown) = (JobWatcher::connect(server).await?, String::new());
    loop {
        let jobs = watcher.query("ADMIN SHOW MIGRATIONS").await?;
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
            return Ok(());
        }
        shown = list;
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

fn status_line(job: &Row) -> Vec<String> {
    let of = |column| cell(job, column);
    let lag = Some(of("LAG_SECONDS")).filter(|lag| !lag.is_empty());
    let problems = Some(of("PROBLEMS")).filter(|count| count != "0");
    let problems = problems.map(|count| format!("{count} objects were not migrated or differ"));
    let mut notes = vec![of("ACTIVITY"), of("ERROR"), problems.unwrap_or_default()];
    notes.retain(|note| !note.is_empty());
    vec![
        of("JOB_ID"),
        of("SOURCE"),
        of("DATABASES"),
        of("STATE"),
        progress(job),
        lag.map_or(String::new(), |lag| lag + " s"),
        notes.join("; "),
    ]
}

impl JobArgs {
    fn id(&self) -> String {
        self.job.map_or(String::new(), |id| id.to_string())
    }
}

async fn verify(args: JobArgs) -> Result<(), String> {
    let mut watcher = JobWatcher::connect(args.server.clone()).await?;
    let id = watcher
        .submit(&format!("ADMIN VERIFY MIGRATION {}", args.id()))
        .await?;
    let job = watcher.wait_while(id, &["verifying"]).await?;
    if !cell(&job, "ERROR").is_empty() {
        return Err(cell(&job, "ERROR"));
    }
    let mut tables = watcher
        .query(&format!("ADMIN SHOW MIGRATION {id} OBJECTS"))
        .await?;
    // Stored programs are only checked for their presence, so only the missing ones are reported.
    tables.retain(|object| match cell(object, "KIND").as_str() {
        "procedure" | "function" | "trigger" | "event" => cell(object, "STATE") == "not migrated",
        kind => kind == "table",
    });
    tables.iter().for_each(|table| watcher.print(&result_line(table)));
    match tables
        .iter()
        .filter(|table| cell(table, "STATE") != "equal")
        .count()
    {
        0 => Ok(()),
        count => Err(format!(
            "{count} objects were not migrated or differ from the source"
        )),
    }
}

async fn cancel(args: JobArgs) -> Result<(), String> {
    let mut watcher = JobWatcher::connect(args.server.clone()).await?;
    let id = watcher
        .submit(&format!("ADMIN CANCEL MIGRATION {}", args.id()))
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

#[derive(Clone, Copy)]
enum Direction {
    CutOver,
    FallBack,
}

async fn switch(args: SwitchArgs, direction: Direction, options: &str) -> Result<(), String> {
    let (verb, running, done): (_, _, &[&str]) = match direction {
        Direction::CutOver => ("CUT OVER", "cutting over", &["cut over", "finished"]),
        Direction::FallBack => ("FALL BACK", "falling back", &["following"]),
    };
    let mut watcher = JobWatcher::connect(args.job.server.clone()).await?;
    let id = watcher.find(args.job.job).await?;
    // An earlier run of this command may have been interrupted after it had started the switch.
    let job = watcher.poll(id).await?;
    if cell(&job, "STATE") == done[0] {
        watcher.print(&summary(&job));
        return Ok(());
    }
    let sql = format!(
        "ADMIN {verb} MIGRATION {id} WITH timeout = {}{options}",
        args.timeout
    );
    let plan = watcher.query(&format!("{sql}, dry_run")).await?;
    let is_obstacle = |row: &&Row| ["error", "obstacle"].contains(&cell(row, "KIND").as_str());
    let obstacles = plan.iter().filter(is_obstacle).count();
    for row in plan
        .iter()
        .filter(|row| obstacles == 0 || cell(row, "KIND") != "action")
    {
        watcher.print(&finding_line(row));
    }
    if obstacles > 0 {
        return Err(format!("nothing was changed, because of {obstacles} obstacles"));
    }
    if !args.yes && !confirm()? {
        return Err("nothing was changed; answer yes, or use --yes".into());
    }
    watcher.execute(&sql).await?;
    let job = watcher.wait_while(id, &[running]).await?;
    match cell(&job, "STATE").as_str() {
        state if done.contains(&state) => {
            watcher.print(&summary(&job));
            Ok(())
        }
        "stopped" => Err(stopped(&job)),
        _ => Err(cell(&job, "ERROR")),
    }
}

fn confirm() -> Result<bool, String> {
    eprint!("Continue? [yes/no] ");
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer);
    read.map_err(|error| format!("cannot read the answer: {error}"))?;
    if !std::io::stdin().is_terminal() {
        eprintln!();
    }
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}
