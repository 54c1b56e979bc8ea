//! Runs `ilmenite migrate` from random source servers, through a cut-over and a fall-back.
//!
//! 1. [`source`] resets the MySQL or MariaDB server, and gives it the seed's global settings.
//! 2. [`application`] creates the random tables of [`tables`] and [`columns`], and the [`objects`] that use
//!    them. It later sends DML and DDL to the server that takes writes.
//! 3. [`scenario`] runs the commands against a new Ilmenite server. [`remedies`] resolves the refusals of
//!    `--check`.
//! 4. [`reads`] compares the results of queries on both servers, and [`ledger`] checks which server
//!    acknowledges writes. Neither relies on `ilmenite migrate verify`.
//!
//! [`transcript`] records the statements and commands, which are printed after a failure.

mod application;
mod columns;
mod ledger;
mod objects;
mod reads;
mod remedies;
mod scenario;
mod source;
mod tables;
mod transcript;

use std::ops::Range;
use std::path::PathBuf;
use std::time::Instant;

use crate::client::Client;
use crate::search::{self, Severity};
use crate::server::Server;
use scenario::Scenario;
use source::SourceServer;
use transcript::Transcript;

pub struct MigrationSettings {
    /// The path of the `ilmenite` binary.
    pub server: PathBuf,
    /// The path of the source's `mysqld` or `mariadbd` binary.
    pub source: PathBuf,
    pub seeds: Range<u64>,
    /// Whether to print the statements of the seeds that pass too.
    pub verbose: bool,
}

/// The reason why a migration did not complete.
enum Failure {
    /// `--check` refused the source, and no remedy resolved the refusal.
    Refused(String),
    /// A command, a statement or replication failed, although `--check` had found no obstacle.
    Loud(String),
    /// Clients saw a difference while the job reported no error.
    Silent(String),
}

impl From<String> for Failure {
    fn from(problem: String) -> Failure {
        Failure::Loud(problem)
    }
}

/// Runs one migration for each seed, prints the outcomes, and returns those of the seeds that failed.
pub async fn migrations(settings: MigrationSettings) -> Result<Vec<String>, String> {
    let mut source = SourceServer::start(&settings.source).await?;
    let [mut completed, mut remedied, mut refused, mut loud, mut silent] = [0; 5];
    let (mut failures, mut stopped, mut warned) = (Vec::new(), 0, 0);
    let mut stale = 0;
    for seed in settings.seeds.clone() {
        let began = Instant::now();
        if let Err(problem) = source.reset().await {
            println!("replacing the source server, because it cannot be reset: {problem}");
            source = SourceServer::start(&settings.source).await?;
            source.reset().await?;
        }
        // The target is new, because a cut-over changes its global variables and accounts.
        let mut target = Server::ilmenite_with(&settings.server, &["--log-bin"]).await?;
        let transcript = Transcript::default();
        let mut scenario = Scenario::new(seed, &settings.server, &source, &target.place, &transcript);
        let outcome = scenario.run().await;
        for refusal in &scenario.refusals {
            println!("seed {seed}: --check: {refusal}");
        }
        let mut has_failed = outcome.is_err();
        let (count, verdict) = match &outcome {
            Err(Failure::Loud(problem)) if scenario.is_late_unmapped_string(problem) => {
                has_failed = false;
                (&mut stopped, format!("stopped at an unmapped string: {problem}"))
            }
            Ok(()) if scenario.refusals.is_empty() => (&mut completed, "completed".to_owned()),
            Ok(()) => (&mut remedied, "completed after a refusal".to_owned()),
            Err(Failure::Refused(problem)) => (&mut refused, format!("REFUSED: {problem}")),
            Err(Failure::Loud(problem)) => (&mut loud, format!("LOUD FAILURE: {problem}")),
            Err(Failure::Silent(problem)) => (&mut silent, format!("SILENT DIFFERENCE: {problem}")),
        };
        *count += 1;
        stale += u64::from(scenario.has_stale_index);
        warned += u64::from(scenario.has_known_difference);
        if has_failed || settings.verbose {
            println!("-- The statements of seed {seed}\n{}", transcript.text());
        }
        let report = format!("seed {seed} ({:.1} s): {verdict}", began.elapsed().as_secs_f64());
        println!("{report}");
        if has_failed {
            let has_crashed = !Client::new(target.place.clone()).answers().await;
            let is_severe = has_crashed || matches!(outcome, Err(Failure::Silent(_)));
            let severity = if is_severe {
                Severity::Severe
            } else {
                Severity::Minor
            };
            let finding = format!("-- {report}\n{}", transcript.text());
            failures.extend(search::record("migrations", severity, finding)?.map(|_| report));
        }
        target.kill().await?;
    }
    println!(
        "seeds {:?} from {}: {completed} completed, {remedied} completed after a refusal, {refused} refused, \
         {stopped} stopped at an unmapped string, {loud} loud failures, {silent} silent differences; \
         {warned} seeds had a difference that --check warns about, and {stale} a wrong \
         FULLTEXT index on the old server",
        settings.seeds, source.version
    );
    Ok(failures)
}
