//! Runs the commands of one migration, and compares the servers after each stage.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use tokio::process::Command;

use super::application::{Application, Traffic};
use super::columns::UNMAPPED_GBK;
use super::ledger::{self, Ledger};
use super::reads::{self, Comparison};
use super::source::{self, APPLICATION_ACCOUNT, PASSWORD, SourceServer};
use super::transcript::{Side, Transcript};
use super::{Failure, remedies};
use crate::client::ServerEndpoint;
use crate::generator::Dialect;
use crate::rng::OracleRng;

/// The time limit of a command, and of a replica that catches up. It only guards against a hang.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The time for which an error or a difference must last while Ilmenite follows and reports no activity. The
/// job needs a moment to notice that it must copy a table again.
const SETTLING_TIME: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);
const CHECK_ROUNDS: usize = 6;
/// The number of rounds of `--check` after which the objects that it still refuses are dropped.
const REPAIR_ROUNDS: usize = 2;

const DURING_COPY: Traffic = Traffic {
    steps: 20,
    ddl_share: 5,
    pause: Duration::from_millis(40),
};
const DURING_COMMAND: Traffic = Traffic {
    steps: 10,
    ddl_share: 0,
    pause: Duration::from_millis(40),
};
const BETWEEN_COMMANDS: Traffic = Traffic {
    steps: 16,
    ddl_share: 12,
    pause: Duration::ZERO,
};

/// Runs `ilmenite migrate` against the target.
struct MigrateCommand<'a> {
    program: &'a Path,
    source: &'a ServerEndpoint,
    target: Side,
}

impl MigrateCommand<'_> {
    /// Returns whether the command exited with 0, and its output.
    async fn output(&self, arguments: &str) -> Result<(bool, String), String> {
        self.target
            .transcript
            .comment(&format!("$ ilmenite migrate {arguments}"));
        let url = format!("mysql://mover:{PASSWORD}@127.0.0.1:{}", self.source.port()?);
        let mut command = Command::new(self.program);
        command
            .arg("migrate")
            .args(arguments.split_whitespace())
            .env("ILMENITE_FROM", url);
        command.args([
            "--host",
            "127.0.0.1",
            "--port",
            &self.target.endpoint.port()?.to_string(),
        ]);
        let output =
            tokio::time::timeout(TIMEOUT, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
        let output = match output.unwrap_or_else(|error| Err(error.into())) {
            Ok(output) => output,
            Err(error) => return Err(format!("migrate {arguments}: {error}; {:?}", self.status().await)),
        };
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        self.target
            .transcript
            .comment(&format!("{text}{}", output.status));
        Ok((output.status.success(), text))
    }

    async fn run(&self, arguments: &str) -> Result<(), String> {
        let (has_succeeded, text) = self.output(arguments).await?;
        let is_routine = |line: &str| {
            ["warning:", "action:", "recovery:"]
                .iter()
                .any(|kind| line.starts_with(kind))
                || ["equal", "created", "copied", "of that name", "enabled"]
                    .iter()
                    .any(|end| line.ends_with(end))
        };
        let lines: Vec<&str> = text.lines().filter(|line| !is_routine(line)).collect();
        has_succeeded
            .then_some(())
            .ok_or_else(|| format!("migrate {arguments}: {}", lines.join("\n  ")))
    }

    async fn status(&self) -> Result<JobStatus, String> {
        let mut client = self.target.client("root");
        let jobs = client.run("ADMIN SHOW MIGRATIONS").await.into_rows()?;
        let job = jobs
            .iter()
            .find(|job| !matches!(job[1].as_deref(), Some("finished" | "failed")));
        let job = job.ok_or("the target lists no migration")?;
        let [state, activity, error] = [1, 5, 13].map(|at| job[at].clone().unwrap_or_default());
        let running = "SELECT 1 FROM information_schema.ddl_jobs WHERE end_time IS NULL";
        let is_busy = !["following", "cut over", "stopped"].contains(&state.as_str())
            || !activity.is_empty()
            || !client.run(running).await.into_rows()?.is_empty();
        Ok(JobStatus {
            is_busy,
            activity: format!("{state} {activity}"),
            error,
        })
    }
}

#[derive(Debug)]
struct JobStatus {
    /// Whether the target is copying a table or building an index.
    is_busy: bool,
    activity: String,
    error: String,
}

pub(super) struct Scenario<'a> {
    rng: OracleRng,
    source: &'a SourceServer,
    migrate: MigrateCommand<'a>,
    old: Side,
    new: Side,
    is_cut_over: bool,
    application: Application,
    ledger: Ledger,
    /// The errors and obstacles that `--check` has reported.
    pub refusals: Vec<String>,
    /// Whether results have differed for a reason that `--check` has warned about.
    pub has_known_difference: bool,
    pub has_stale_index: bool,
}

impl<'a> Scenario<'a> {
    pub(super) fn new(
        seed: u64,
        program: &'a Path,
        source: &'a SourceServer,
        target: &ServerEndpoint,
        transcript: &Transcript,
    ) -> Scenario<'a> {
        let side = |name, endpoint: &ServerEndpoint| Side {
            name,
            endpoint: endpoint.clone(),
            transcript: transcript.clone(),
        };
        let (old, new) = (side("old", source.endpoint()), side("new", target));
        Scenario {
            rng: OracleRng::new(!seed),
            source,
            migrate: MigrateCommand {
                program,
                source: source.endpoint(),
                target: new.clone(),
            },
            application: Application::new(
                seed,
                &old,
                if source.is_mariadb() {
                    Dialect::MariaDb
                } else {
                    Dialect::MySql
                },
            ),
            old,
            new,
            is_cut_over: false,
            ledger: Ledger::default(),
            refusals: Vec::new(),
            has_known_difference: false,
            has_stale_index: false,
        }
    }

    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        let follow = self.prepare().await?;
        self.check(&follow).await?;
        self.application.connect(&self.old, None);
        self.under_traffic(&follow, DURING_COPY).await?;
        self.work("while following").await?;
        if self.rng.percent(25) {
            self.recopy().await?;
        }
        self.check_again(&follow).await?;
        let cut_over = self.prepare_cut_over().await?;
        self.switch(&cut_over).await?;
        self.work("after the cut-over").await?;
        self.switch("fall-back --yes").await?;
        self.work("after the fall-back").await?;
        if self.rng.percent(10) {
            self.check_again(&follow).await?;
            self.switch(&cut_over).await?;
            self.work("after the second cut-over").await?;
        }
        self.migrate.run("cancel").await?;
        self.ledger.expect_writable(&self.new).await
    }

    /// Returns the primary and the replica.
    fn roles(&self) -> (Side, Side) {
        match self.is_cut_over {
            true => (self.new.clone(), self.old.clone()),
            false => (self.old.clone(), self.new.clone()),
        }
    }

    /// Sets up both servers, and returns the arguments that start the migration.
    async fn prepare(&mut self) -> Result<String, String> {
        let mut root = self.old.session("root");
        for sql in source::settings(&mut self.rng) {
            root.attempt(&sql).await;
        }
        root.require(ledger::TABLE).await?;
        self.application.install().await?;
        let (option, account) = match self.rng.percent(50) {
            true => ("--accounts ", &[][..]),
            false => ("", &APPLICATION_ACCOUNT[..]),
        };
        let mut target = self.new.client("root");
        for sql in ["CREATE DATABASE staging"].iter().chain(account) {
            target.run(sql).await.into_rows()?;
        }
        Ok(format!(
            "--follow {option}--threads {} shop",
            self.rng.between(1, 3)
        ))
    }

    /// Runs `--check`, and changes the source until the check accepts it.
    async fn check(&mut self, follow: &str) -> Result<(), Failure> {
        let mut last_output = String::new();
        for round in 0..CHECK_ROUNDS {
            let (has_succeeded, output) = self.migrate.output(&format!("--check {follow}")).await?;
            let refusals = remedies::refusals(&output);
            for refusal in &refusals {
                if !self.refusals.contains(refusal) {
                    self.refusals.push(refusal.clone());
                }
            }
            if (has_succeeded || output.lines().any(remedies::is_summary))
                && refusals.iter().all(|it| remedies::is_deferred(it))
            {
                return Ok(());
            }
            let mut root = self.old.session("root");
            root.require("SET sql_mode = ''").await?;
            for refusal in refusals.iter().filter(|it| !remedies::is_deferred(it)) {
                for sql in remedies::statements(refusal, round >= REPAIR_ROUNDS) {
                    root.attempt(&sql).await;
                }
            }
            last_output = output;
        }
        Err(Failure::Refused(last_output))
    }

    /// Checks the objects that the application has created or changed since the first check.
    async fn check_again(&mut self, follow: &str) -> Result<(), Failure> {
        let known = self.refusals.len();
        self.check(follow).await?;
        if self.refusals.len() == known {
            return Ok(());
        }
        self.refusals[known..]
            .iter_mut()
            .for_each(|refusal| refusal.insert_str(0, "while following: "));
        self.compare("after the second check").await
    }

    /// Resolves the deferred refusals, and returns the arguments of the cut-over.
    async fn prepare_cut_over(&mut self) -> Result<String, String> {
        let mut root = self.old.session("root");
        if self.old.transcript.text().contains("to OFF_PERMISSIVE") {
            root.require("SET GLOBAL gtid_mode = OFF_PERMISSIVE").await?;
        }
        if self
            .old
            .transcript
            .text()
            .contains("filters cannot be read in advance")
        {
            for sql in source::REMOVE_FILTER {
                root.attempt(sql).await;
            }
        }
        let mut arguments = format!(
            "cut-over --yes --advertise 127.0.0.1:{}",
            self.new.endpoint.port()?
        );
        if self.source.is_mariadb() {
            let exempt = root
                .require("SELECT CONCAT(user, '@', host) FROM mysql.user WHERE super_priv = 'Y'")
                .await?;
            let exempt: Vec<String> = exempt.into_iter().flatten().flatten().collect();
            arguments += &format!(" --accept-differences --trust-accounts {}", exempt.join(","));
        }
        Ok(arguments)
    }

    async fn under_traffic(&mut self, arguments: &str, traffic: Traffic) -> Result<(), String> {
        tokio::join!(self.migrate.run(arguments), self.application.run(traffic)).0
    }

    /// Runs traffic on the primary and compares the servers. Some seeds then run a verification, which must
    /// not report a difference.
    async fn work(&mut self, stage: &str) -> Result<(), Failure> {
        self.application.run(BETWEEN_COMMANDS).await;
        self.compare(stage).await?;
        if self.rng.percent(20) {
            self.under_traffic("verify", DURING_COMMAND).await?;
        }
        Ok(())
    }

    async fn recopy(&mut self) -> Result<(), Failure> {
        let tables = "SHOW FULL TABLES WHERE Table_type = 'BASE TABLE'";
        let tables = self.old.session("root").require(tables).await?;
        let table = self.rng.pick(&tables)[0].as_deref().unwrap_or_default();
        self.under_traffic(&format!("recopy shop.{table}"), DURING_COMMAND)
            .await?;
        self.compare("after recopy").await
    }

    /// Runs a cut-over or a fall-back under traffic, and moves the application.
    async fn switch(&mut self, arguments: &str) -> Result<(), Failure> {
        let (from, to) = self.roles();
        let expected = reads::behaviour(&from).await;
        let has_ended = Cell::new(false);
        let command = async {
            let outcome = self.migrate.run(arguments).await;
            has_ended.set(true);
            outcome
        };
        let watching = self.ledger.watch_switch(&from, &to, &has_ended);
        let (outcome, watched, ()) = tokio::join!(command, watching, self.application.run(DURING_COMMAND));
        watched?;
        outcome?;
        self.is_cut_over = !self.is_cut_over;
        self.application
            .connect(&to, self.is_cut_over.then(|| to.session("root")));
        let lost = self.ledger.missing(&mut to.client("app")).await?;
        if !lost.is_empty() {
            return Err(Failure::Silent(format!(
                "{arguments} lost the acknowledged writes {lost:?}"
            )));
        }
        let actual = reads::behaviour(&to).await;
        // A fall-back leaves the old server's scheduler off if it was off, and warns about the new events.
        let has_warned = to.transcript.text().contains("warning: event_scheduler was off");
        let is_compared = |outcome: &str| !(has_warned && outcome.contains("@@event_scheduler"));
        if let Some((before, after)) = expected
            .iter()
            .zip(&actual)
            .find(|(before, after)| before != after && is_compared(before))
        {
            return Err(Failure::Silent(format!(
                "{arguments} changed a result\n  before: {before}\n  after: {after}"
            )));
        }
        self.compare(&format!("at the end of {arguments}")).await
    }

    /// Checks that `--check` warns about the cause of each difference in the order of strings.
    async fn expect_warnings(&mut self, warnings: BTreeSet<String>) -> Result<(), Failure> {
        for warning in warnings {
            // The column can be newer than the last check.
            if !self.old.transcript.text().contains(&warning)
                && !self
                    .migrate
                    .output("--check --follow shop")
                    .await?
                    .1
                    .contains(&warning)
            {
                return Err(Failure::Silent(format!(
                    "the results differ, and --check does not print '{warning}'"
                )));
            }
            self.has_known_difference = true;
        }
        Ok(())
    }

    /// Returns whether `problem` is the job's refusal of an unmapped string, and the application has written one
    /// after the first check, which therefore could not report it.
    pub(super) fn is_late_unmapped_string(&self, problem: &str) -> bool {
        let transcript = self.old.transcript.text();
        let (_, later) = transcript
            .split_once("$ ilmenite migrate --follow")
            .unwrap_or_default();
        (problem.contains("cannot store exactly") || problem.contains("no exact UTF-8 form"))
            && UNMAPPED_GBK.split('|').any(|value| later.contains(value))
    }

    /// Checks that only the primary takes writes, waits for the replica, and compares the servers.
    async fn compare(&mut self, stage: &str) -> Result<(), Failure> {
        let (primary, replica) = self.roles();
        self.ledger.expect_writable(&primary).await?;
        // MariaDB has no read-only mode that applies to root.
        let user = if self.is_cut_over && self.source.is_mariadb() {
            "app"
        } else {
            "root"
        };
        self.ledger.expect_read_only(&replica, user).await?;
        let mut reader = replica.client("root");
        let (began, mut last_progress) = (Instant::now(), Instant::now());
        while began.elapsed() < TIMEOUT {
            let has_caught_up = self
                .ledger
                .missing(&mut reader)
                .await
                .is_ok_and(|it| it.is_empty());
            let status = self.migrate.status().await?;
            let has_settled = self.is_cut_over || last_progress.elapsed() > SETTLING_TIME;
            if !status.error.is_empty() {
                if has_settled {
                    return Err(Failure::Loud(format!("{stage}: {}", status.error)));
                }
            } else if !has_caught_up || (status.is_busy && !self.is_cut_over) {
                last_progress = Instant::now();
            } else {
                let Comparison {
                    differences,
                    required_warnings,
                    has_stale_index,
                } = reads::compare(&self.old, &self.new, &self.source.version).await?;
                if differences.is_empty() {
                    self.has_stale_index |= has_stale_index;
                    return self.expect_warnings(required_warnings).await;
                } else if has_settled {
                    return Err(Failure::Silent(format!("{stage}: {}", differences.join("\n  "))));
                }
                tokio::time::sleep(SETTLING_TIME / 2).await;
            }
            tokio::time::sleep(POLL).await;
        }
        let activity = self.migrate.status().await?.activity;
        Err(Failure::Silent(format!(
            "{stage}: {} does not catch up; the job is {activity}",
            replica.name
        )))
    }
}
