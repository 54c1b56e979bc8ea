//! Generates tables with triggers, stored functions and procedures, and runs random statements on them. After
//! each statement, its results, the user variables and the rows of all tables are compared with those on a
//! reference server.

mod body;
mod clauses;
mod dml;
mod expression;
mod generator;
mod known_differences;
mod replay;
mod variants;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::server::{Server, StoreKind};
use generator::Generator;
use replay::Replayer;

/// The number of scripts after which the server under test is replaced, because servers slow down with every
/// table that has been created on them.
const SCRIPTS_PER_SERVER: usize = 100;

pub struct ProgramSettings {
    /// The path of the `ilmenite` binary.
    pub server: PathBuf,
    pub store: StoreKind,
    /// The path of the reference server's `mysqld` binary. If it is `None`, the reference is a second
    /// Ilmenite on the embedded store, which finds crashes and differences between stores.
    pub mysqld: Option<PathBuf>,
    /// The seeds to run. Each seed generates one script.
    pub seeds: Range<u64>,
    /// The time after which no further script is started.
    pub duration: Duration,
    /// Whether to minimize a script that shows a difference, which takes about a hundred more runs.
    pub reduce: bool,
}

/// Runs the scripts, prints each difference and a summary, and returns a report for each difference.
pub async fn programs(settings: ProgramSettings) -> Result<Vec<String>, String> {
    let reference = match &settings.mysqld {
        Some(mysqld) => Server::peer(Some(mysqld)).await?.0,
        None => Server::ilmenite(&settings.server).await?,
    };
    let end = Instant::now() + settings.duration;
    let mut seeds = settings.seeds.take_while(|_| Instant::now() < end).peekable();
    let (mut scripts, mut statements, mut errors, mut reports) = (0, 0, 0, Vec::new());
    let mut explained = BTreeMap::<_, usize>::new();
    while seeds.peek().is_some() {
        let servers = Server::start(&settings.server, &settings.store, 1).await?;
        let mut replayer = Replayer::new(&servers[servers.len() - 1].place, &reference.place);
        for seed in seeds.by_ref().take(SCRIPTS_PER_SERVER) {
            scripts += 1;
            let Err(mut difference) = replayer.check(&Generator::new(seed).script()).await else {
                continue;
            };
            if settings.reduce {
                difference = replayer.reduce(difference).await;
            }
            let report = format!("{difference}\n-- seed {seed}\n");
            println!("{report}");
            reports.push(report);
        }
        statements += replayer.statements;
        errors += replayer.errors;
        for reason in replayer.explanations {
            *explained.entry(reason).or_default() += 1;
        }
    }
    for (reason, count) in explained {
        println!("{count:6} {reason}");
    }
    println!(
        "{scripts} scripts, {statements} statements, {errors} of them failed on both servers, \
         {} unexplained differences",
        reports.len()
    );
    crate::search::record_severe("programs", reports)
}
