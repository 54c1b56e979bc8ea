//! `ilmenite migrate` and `ilmenite take-over`: starts and controls migration jobs, which run on the server.
//!
//! Each command sends one ADMIN statement, and then uses `watch` to follow the job until that statement has
//! had its effect. Interrupting a command does not affect the job.

mod cancel;
mod relay;
mod status;
mod watch;

use std::collections::{HashMap, HashSet};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use ilmenite_base::counted;
use ilmenite_types::identifier;
use mysql_async::Row;

use super::ClientArgs;
use super::grid::cell;
use super::transfer::{path, quoted};
use relay::Relay;
use status::stream_fault;
use watch::JobWatcher;

/// The time for which a job that was given its URL again may still show the error of its reverse stream.
const RECONNECT_TIME: Duration = Duration::from_secs(5);
/// The states of a job that has not finished its copy.
const COPY_STATES: [&str; 7] = [
    "checking",
    "preparing",
    "copying",
    "catching up",
    "indexing",
    "recopying",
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
    /// Source server: mysql://USER:PASSWORD@HOST:PORT. TLS is used if the source offers it. To require TLS
    /// and verify the certificate, add ?require_ssl=true, or ?ssl_ca=PATH with a file on the target server.
    /// Prefer the environment variable if the URL contains a password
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

    /// Only report what would prevent or limit the migration. With --follow, an obstacle to the cut-over also
    /// makes the exit code 1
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
    ///
    /// Exits with code 1 if a migration has stopped, if its replication is stopped or disconnected, or if an
    /// object is not migrated or differs.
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
    /// Compare the rows and definitions on both servers, without pausing either of them
    ///
    /// Works before and after a cut-over. Exits with code 1 if an object differs or is missing.
    Verify(JobArgs),
    /// Copy tables from the source again, while the other tables keep following it
    ///
    /// Exits with code 1 if a table cannot be copied, or if replication is stopped afterwards.
    Recopy {
        /// Tables to copy again
        #[arg(value_name = "DB.TABLE", required = true, value_parser = qualified_table)]
        tables: Vec<String>,

        #[command(flatten)]
        job: JobArgs,
    },
    /// Move the writes from the source to this server, and make the source its replica
    ///
    /// Makes the whole source server read-only. Asks before it changes anything, and refuses while there are
    /// obstacles. If no verification has passed, runs one first; --timeout does not include that time.
    CutOver {
        /// The address at which the source reaches this server [default: the server's advertised address]
        #[arg(long, value_name = "HOST:PORT", conflicts_with = "no_reverse")]
        advertise: Option<String>,

        /// Do not make the source a replica. A fall-back is then impossible
        #[arg(long)]
        no_reverse: bool,
        /// Cut over although some columns of a MariaDB source give other results here
        #[arg(long)]
        accept_differences: bool,

        /// Accounts that could write to the read-only source, but that you trust not to
        #[arg(long, value_name = "USER@HOST,...", value_delimiter = ',')]
        trust_accounts: Vec<String>,

        #[command(flatten)]
        switch: SwitchArgs,
    },
    /// Move the writes back to the old server after a cut-over, and follow it again
    FallBack(SwitchArgs),
    /// Cancel the running verification, cut-over or fall-back, or else end the migration
    ///
    /// Ending a migration stops replication and makes its tables writable. Tables whose copy is incomplete
    /// are dropped. In a terminal, the command describes its effect and asks first.
    Cancel(cancel::CancelArgs),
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
        Some(Action::Status { watch, json, server }) => status::run(server, watch, json).await,
        Some(Action::Verify(job)) => verify(job).await,
        Some(Action::Recopy { tables, job }) => recopy(job, &tables).await,
        Some(Action::CutOver {
            advertise,
            no_reverse,
            accept_differences,
            trust_accounts,
            switch: args,
        }) => {
            let advertise = advertise.map(|address| format!(", advertise = {}", quoted(&address)));
            let mut options = advertise.unwrap_or_default() + if no_reverse { ", no_reverse" } else { "" };
            if accept_differences {
                options += ", accept_differences";
            }
            if !trust_accounts.is_empty() {
                options += &format!(", trusted_accounts = {}", quoted(&trust_accounts.join(",")));
            }
            switch(args, Direction::CutOver, &options).await
        }
        Some(Action::FallBack(args)) => switch(args, Direction::FallBack, "").await,
        Some(Action::Cancel(args)) => cancel::run(args).await,
    }
}

pub(crate) async fn take_over(args: StartArgs) -> Result<(), String> {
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
    let databases: Vec<String> = args
        .databases
        .iter()
        .map(|database| identifier(database))
        .collect();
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
    let (mut printed, mut shows_findings) = (HashSet::new(), args.follow || args.check || args.accounts);
    // The findings of a job that has already copied its tables may be out of date.
    shows_findings &=
        !["following", "verifying", "cut over"].contains(&&*cell(&watcher.poll(id).await?, "STATE"));
    let (mut obstacles, began) = (0, Instant::now());
    let job = loop {
        let job = watcher.poll(id).await?;
        let state = cell(&job, "STATE");
        if state != "checking" && std::mem::take(&mut shows_findings) {
            let mut findings = watcher
                .query(&format!("ADMIN SHOW MIGRATION {id} FINDINGS"))
                .await?;
            // The errors are in the job's error message.
            findings.retain(|finding| cell(finding, "KIND") != "error");
            obstacles = findings.iter().filter(is_obstacle).count();
            finding_lines(&findings)
                .iter()
                .for_each(|line| watcher.print(line));
        }
        for object in watcher.objects(id).await? {
            let line = result_line(&object);
            if !cell(&object, "RESULT").is_empty() && printed.insert(line.clone()) {
                watcher.print(&line);
            }
        }
        let may_recover =
            state == "cut over" && stream_fault(&job).is_some() && began.elapsed() < RECONNECT_TIME;
        if !COPY_STATES.contains(&state.as_str()) && !may_recover {
            break job;
        }
        watcher.show(&job);
    };
    match cell(&job, "STATE").as_str() {
        "failed" => return Err(cell(&job, "ERROR")),
        "cancelled" => return Err(format!("migration {id} was cancelled")),
        "stopped" => return Err(stopped(&job)),
        "finished" if args.check && obstacles > 0 => {
            let verdict = format!(
                "the copy is possible, but {} would prevent a cut-over",
                counted(obstacles, "obstacle")
            );
            if args.follow {
                return Err(verdict);
            }
            watcher.print(&format!("warning: {verdict}"));
        }
        "finished" if args.check => watcher.print("Nothing prevents the copy."),
        "finished" => {}
        _ if stream_fault(&job).is_some() => return conclude(&mut watcher, &job),
        _ => watcher.print(&summary(&job)),
    }
    check_problems(cell(&job, "PROBLEMS").parse().unwrap_or(0))
}

fn check_problems(count: usize) -> Result<(), String> {
    match count {
        0 => Ok(()),
        _ => Err(format!(
            "not migrated, or different from the source: {}",
            counted(count, "object")
        )),
    }
}

/// Fails if the job or its replication has an error.
fn check_error(job: &Row) -> Result<(), String> {
    match (cell(job, "STATE").as_str(), cell(job, "ERROR")) {
        ("stopped", _) => Err(stopped(job)),
        ("cancelling" | "cancelled", _) => Err(format!("migration {} was cancelled", cell(job, "JOB_ID"))),
        (_, error) if error.is_empty() => Ok(()),
        (_, error) => Err(error),
    }
}

/// Prints the job's state, and fails if it has an error.
fn conclude(watcher: &mut JobWatcher, job: &Row) -> Result<(), String> {
    watcher.print(&summary(job));
    check_error(job)
}

fn is_obstacle(finding: &&Row) -> bool {
    ["error", "obstacle"].contains(&cell(finding, "KIND").as_str())
}

fn is_problem(object: &Row) -> bool {
    ["different", "not migrated"].contains(&cell(object, "STATE").as_str())
}

fn result_line(object: &Row) -> String {
    format!("{}: {}", cell(object, "OBJECT"), cell(object, "RESULT"))
}

/// Returns a line for each kind and message, with the obstacles last so that they stay on the screen. The line of a
/// warning names only its first objects.
fn finding_lines(findings: &[Row]) -> Vec<String> {
    const NAMED_OBJECTS: usize = 5;
    let (mut groups, mut positions) = (Vec::<(&Row, Vec<String>)>::new(), HashMap::new());
    for finding in findings {
        let key = ["KIND", "MESSAGE"].map(|column| cell(finding, column));
        let at = if cell(finding, "OBJECT").is_empty() {
            groups.len()
        } else {
            *positions.entry(key).or_insert(groups.len())
        };
        if at == groups.len() {
            groups.push((finding, Vec::new()));
        }
        groups[at].1.push(cell(finding, "OBJECT"));
    }
    groups.sort_by_key(|(finding, _)| is_obstacle(finding));
    let line = |(finding, mut objects): (&Row, Vec<String>)| {
        if objects.len() > NAMED_OBJECTS + 1 && !is_obstacle(&finding) {
            let others = objects.split_off(NAMED_OBJECTS).len();
            objects.push(format!("and {others} more"));
        }
        let parts = [
            cell(finding, "KIND"),
            objects.join(", "),
            cell(finding, "MESSAGE"),
        ];
        Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(": ")
    };
    groups.into_iter().map(line).collect()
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
        ("following", _) if stream_fault(job).is_some() => {
            format!("Migration {id} is not following {source}")
        }
        ("cut over", _) if stream_fault(job).is_some() => {
            format!("Migration {id} has cut over: this server takes writes, but {source} does not follow it")
        }
        ("following", lag) if lag.is_empty() => format!("Migration {id} is following {source}"),
        ("following", lag) => format!("Migration {id} is following {source} (lag {lag} s)"),
        ("cut over", _) => {
            format!("Migration {id} has cut over: this server takes writes, and {source} follows it")
        }
        (state, _) => format!("Migration {id} is {state}"),
    }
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
    let job = watcher.wait_while(id, &["verifying", "recopying"]).await?;
    check_error(&job)?;
    let mut objects = watcher.objects(id).await?;
    objects.retain(|object| match cell(object, "KIND").as_str() {
        "table" => true,
        // The copy has reported the accounts and indexes that it omitted, and they change no query's result.
        "account" | "index" => cell(object, "STATE") == "different",
        _ => is_problem(object),
    });
    objects
        .iter()
        .for_each(|object| watcher.print(&result_line(object)));
    objects.retain(|object| cell(object, "STATE") != "equal");
    check_problems(objects.len())
}

fn qualified_table(table: &str) -> Result<String, String> {
    match table.split_once('.') {
        Some((database, name)) if !database.is_empty() && !name.is_empty() => Ok(table.to_owned()),
        _ => Err("name the table with its database, as in shop.orders".into()),
    }
}

async fn recopy(args: JobArgs, tables: &[String]) -> Result<(), String> {
    let mut watcher = JobWatcher::connect(args.server).await?;
    let id = watcher.find(args.job).await?;
    let before: HashSet<String> = watcher.objects(id).await?.iter().map(result_line).collect();
    let names: Vec<String> = tables.iter().map(|table| path(table)).collect();
    watcher
        .execute(&format!(
            "ADMIN RECOPY MIGRATION {id} TABLES {}",
            names.join(", ")
        ))
        .await?;
    let job = watcher.wait_while(id, &COPY_STATES).await?;
    let mut objects = watcher.objects(id).await?;
    // Other objects can be copied along with the named tables, such as their triggers.
    objects.retain(|object| {
        let name = cell(object, "OBJECT").to_lowercase();
        let is_named = tables.iter().any(|table| table.to_lowercase() == name);
        !cell(object, "RESULT").is_empty() && (is_named || !before.contains(&result_line(object)))
    });
    objects
        .iter()
        .for_each(|object| watcher.print(&result_line(object)));
    conclude(&mut watcher, &job)?;
    objects.retain(is_problem);
    check_problems(objects.len())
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
        return conclude(&mut watcher, &job);
    }
    let sql = format!(
        "ADMIN {verb} MIGRATION {id} WITH timeout = {}{options}",
        args.timeout
    );
    let mut plan = watcher.query(&format!("{sql}, dry_run")).await?;
    let obstacles = plan.iter().filter(is_obstacle).count();
    plan.retain(|row| obstacles == 0 || !["action", "recovery"].contains(&cell(row, "KIND").as_str()));
    finding_lines(&plan).iter().for_each(|line| watcher.print(line));
    if obstacles > 0 {
        return Err(format!(
            "nothing was changed, because of {}",
            counted(obstacles, "obstacle")
        ));
    }
    if !args.yes {
        confirm()?;
    }
    watcher.execute(&sql).await?;
    let job = watcher
        .wait_while(id, &[running, "verifying", "recopying"])
        .await?;
    if done.contains(&cell(&job, "STATE").as_str()) {
        return conclude(&mut watcher, &job);
    }
    for object in watcher.objects(id).await? {
        if cell(&object, "STATE") == "different" {
            watcher.print(&result_line(&object));
        }
    }
    check_error(&job)?;
    Err(format!("the switch did not complete. {}", summary(&job)))
}

/// Asks whether to continue, and fails unless the answer is yes.
fn confirm() -> Result<(), String> {
    eprint!("Continue? [yes/no] ");
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer);
    read.map_err(|error| format!("cannot read the answer: {error}"))?;
    if !std::io::stdin().is_terminal() {
        eprintln!();
    }
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err("nothing was changed; answer yes, or use --yes".into()),
    }
}
