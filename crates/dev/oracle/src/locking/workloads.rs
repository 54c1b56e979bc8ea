//! Runs the concurrent workloads of `workloads.txt`, whose header describes the format, and counts invariant
//! violations and failed transactions.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures::future::try_join_all;
use tokio::sync::Barrier;

use super::case::Isolation;
use super::database::CaseDatabase;
use super::session::{ScriptSession, StatementResult};
use super::{LockingServers, LockingSettings, script};
use crate::rng::OracleRng;

#[derive(Default)]
struct LockWorkload {
    name: String,
    levels: Vec<Isolation>,
    setup: Vec<String>,
    clients: Vec<String>,
    violations: String,
}

#[derive(Default)]
struct WorkloadOutcome {
    violations: String,
    transactions: usize,
    /// The number of failed transactions for each error code.
    failures: BTreeMap<u16, usize>,
}

impl fmt::Display for WorkloadOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed: usize = self.failures.values().sum();
        let mut text = format!("{} wrong, {failed}/{} failed", self.violations, self.transactions);
        for (code, count) in self.failures.iter().filter(|(code, _)| **code != 1213) {
            text += &format!(" ({count} with {code})");
        }
        f.pad(&text)
    }
}

fn parse(text: &str, rounds: u64) -> Result<Vec<LockWorkload>, String> {
    let (mut all, mut current) = (Vec::new(), LockWorkload::default());
    for (label, text) in script::labelled_entries(text)? {
        match (label.as_str(), text.split_once(": ")) {
            ("workload", Some((levels, name))) => {
                current.levels = levels
                    .split(' ')
                    .map(Isolation::parse)
                    .collect::<Result<_, _>>()?;
                current.name = name.to_owned();
            }
            ("setup", _) => current.setup.push(text),
            ("rows", Some((table, rows))) => {
                let rows: Vec<_> = (1..=rounds)
                    .map(|round| rows.replace("{r}", &round.to_string()))
                    .collect();
                current
                    .setup
                    .push(format!("INSERT INTO {table} VALUES {}", rows.join(", ")));
            }
            ("client", _) => current.clients.push(text),
            ("clients", Some((count, steps))) => {
                let count = count
                    .parse()
                    .map_err(|e| format!("invalid number of clients '{count}': {e}"))?;
                current.clients.extend(vec![steps.to_owned(); count]);
            }
            ("violations", _) => {
                current.violations = text;
                all.push(std::mem::take(&mut current));
            }
            _ => return Err(format!("invalid workload entry '{label}: {text}'")),
        }
    }
    Ok(all)
}

/// Runs each workload for `rounds` rounds, also on MySQL if it is specified, and prints the counts. Returns a
/// report for each workload that breaks its invariant, gets an error other than 1213, or never commits.
pub async fn lock_workloads(settings: &LockingSettings, rounds: u64) -> Result<Vec<String>, String> {
    let workloads = parse(include_str!("workloads.txt"), rounds)?;
    let servers = LockingServers::start(settings).await?;
    let mut tested = CaseDatabase::new(&servers.tested, "lock_workloads").await?;
    let mut mysql = match &servers.mysql {
        Some(endpoint) => Some(CaseDatabase::new(endpoint, "reference").await?),
        None => None,
    };
    let mut reports = Vec::new();
    println!("{:<48} {:<36} MySQL", "Workload", "Tested server");
    for workload in &workloads {
        for level in &workload.levels {
            let name = format!("{} ({})", workload.name, level.abbreviation());
            let outcome = run(&mut tested, workload, *level, rounds).await?;
            let reference = match &mut mysql {
                Some(mysql) => run(mysql, workload, *level, rounds).await?.to_string(),
                None => "not run".to_owned(),
            };
            println!("{name:<48} {outcome:<36} {reference}");
            let mut failures = outcome.failures.iter();
            if outcome.violations != "0"
                || failures.any(|(code, count)| *code != 1213 || *count == outcome.transactions)
            {
                reports.push(format!("{name}: {outcome}"));
            }
        }
    }
    Ok(reports)
}

async fn run(
    database: &mut CaseDatabase,
    workload: &LockWorkload,
    level: Isolation,
    rounds: u64,
) -> Result<WorkloadOutcome, String> {
    database.reset(&workload.setup).await?;
    let barrier = Barrier::new(workload.clients.len());
    let clients = workload.clients.iter().zip(1u64..).map(async |(steps, client)| {
        let mut session = ScriptSession::new(&database.endpoint);
        database.enter(&mut session, level).await?;
        let (mut rng, mut errors) = (OracleRng::new(client), Vec::new());
        for round in 1..=rounds {
            barrier.wait().await;
            let steps = steps
                .replace("{r}", &round.to_string())
                .replace("{c}", &client.to_string());
            errors.push(run_transaction(&mut session, &steps, &barrier, &mut rng).await?);
        }
        Ok::<_, String>(errors)
    });
    let errors = try_join_all(clients).await?.concat();
    let mut outcome = WorkloadOutcome {
        transactions: errors.len(),
        ..WorkloadOutcome::default()
    };
    for code in errors.into_iter().flatten() {
        *outcome.failures.entry(code).or_default() += 1;
    }
    outcome.violations = database.admin.value(&workload.violations).await?;
    Ok(outcome)
}

/// Runs one client's steps of a round, and returns the error code if the transaction failed.
async fn run_transaction(
    session: &mut ScriptSession,
    steps: &str,
    barrier: &Barrier,
    rng: &mut OracleRng,
) -> Result<Option<u16>, String> {
    let mut error = None;
    for step in steps.split("; ") {
        match step {
            "SYNC" => _ = barrier.wait().await,
            _ if error.is_some() => {}
            "PAUSE" => tokio::time::sleep(Duration::from_millis(rng.below(10) as u64)).await,
            _ => {
                if let (_, StatementResult::Error(code)) = session.run(step).await? {
                    error = Some(code);
                    session.require("ROLLBACK").await?;
                }
            }
        }
    }
    Ok(error)
}
