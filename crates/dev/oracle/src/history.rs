//! Runs random histories of operations on one table: schema changes, overlapping transactions, dumps,
//! backups, queued statements, undo and partition exchange. After every step, the table's definition and rows
//! are compared with those on a reference server.

mod known_differences;
mod queue;
mod refusals;
mod server_pair;
pub(crate) mod statements;
mod steps;
pub(crate) mod table_definition;
pub(crate) mod undo;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::client::{Client, ServerEndpoint};
use crate::server::{PeerMode, Server, StoreKind};
use server_pair::{ComparedServers, HistoryStopReason};
use statements::Generator;
use steps::History;

/// The number of histories (random sequences of operations on a table) after which new servers are started.
/// Servers slow down with every table that has been created on them.
const HISTORIES_PER_SERVER: usize = 20;

/// The statement timeout. A schema change on a development build of TiKV can take most of a minute on a busy
/// machine.
const PATIENCE: Duration = Duration::from_secs(120);

pub struct HistorySettings {
    /// The path of the `ilmenite` binary.
    pub server: PathBuf,
    pub store: StoreKind,
    /// The path of the reference server's `mysqld` binary. If it is `None`, the reference is a second
    /// Ilmenite on the embedded store. That setup finds bugs in stores, concurrency, dumps, backups and undo,
    /// but not in SQL semantics.
    pub mysqld: Option<PathBuf>,
    /// The seeds to run. Each seed generates one history, which is a random sequence of operations on a
    /// table.
    pub seeds: Range<u64>,
}

#[derive(Default)]
struct HistoryStats {
    statements: usize,
    /// How often each known difference applied, and each rare kind of step was reached.
    counts: BTreeMap<String, usize>,
    differences: Vec<String>,
}

/// Runs the histories, and prints a summary. Also prints and returns a report with all statements for each
/// unexplained difference.
pub async fn histories(settings: HistorySettings) -> Result<Vec<String>, String> {
    let program = &settings.server;
    let reference = match &settings.mysqld {
        Some(mysqld) => Server::peer_with(Some(mysqld), PeerMode::Logging).await?.0,
        None => Server::ilmenite(program).await?,
    };
    // MySQL needs `innodb_file_per_table` for partitioned tables. If the reference server is a second
    // Ilmenite, it may reject the setting, which is harmless.
    Client::new(reference.place.clone())
        .run("SET GLOBAL innodb_file_per_table = ON")
        .await;
    let backups = tempfile::tempdir().map_err(|e| format!("cannot create a temporary directory: {e}"))?;
    let tally = RefCell::new(HistoryStats::default());
    for first in settings.seeds.clone().step_by(HISTORIES_PER_SERVER) {
        let servers = Server::start(program, &settings.store, 2).await?;
        // Pick the addresses for the two connections to the server under test. In a cluster, they belong to
        // different nodes.
        let nodes = [servers.len().saturating_sub(2), servers.len() - 1].map(|at| servers[at].place.clone());
        let seeds = RefCell::new((first..settings.seeds.end).take(HISTORIES_PER_SERVER));
        let next_seed = || seeds.borrow_mut().next();
        let worker = async || {
            while let Some(seed) = next_seed() {
                let backups = backups.path().join(seed.to_string());
                run_one(seed, &nodes, &reference.place, &backups, &tally).await;
            }
        };
        // Run four histories concurrently, because schema changes spend much of their time waiting.
        tokio::join!(worker(), worker(), worker(), worker());
    }
    let tally = tally.into_inner();
    println!(
        "{} histories, {} statements, {} unexplained differences",
        settings.seeds.count(),
        tally.statements,
        tally.differences.len()
    );
    for (what, count) in tally.counts {
        println!("{count:>8} {what}");
    }
    crate::search::record_severe("histories", tally.differences)
}

async fn run_one(
    seed: u64,
    nodes: &[ServerEndpoint; 2],
    reference: &ServerEndpoint,
    backups: &Path,
    tally: &RefCell<HistoryStats>,
) {
    let mut generator = Generator::new(seed);
    let zone = generator.chance.pick(&["+00:00", "+05:00"]);
    let database = format!("history_{seed}");
    let greeting = vec![
        format!("SET NAMES utf8mb4, time_zone = '{zone}'"),
        format!("USE {database}"),
    ];
    // The database is not created in the greeting, because a new connection would then wait for the queued jobs.
    for place in [&nodes[0], reference] {
        let create = format!("CREATE DATABASE IF NOT EXISTS {database} COLLATE utf8mb4_0900_ai_ci");
        Client::new(place.clone())
            .with_patience(PATIENCE)
            .run(&create)
            .await;
    }
    let connect = |place: &ServerEndpoint| {
        let mut client = Client::new(place.clone()).with_patience(PATIENCE);
        client.greet(greeting.clone());
        client
    };
    let pair = ComparedServers {
        ours: connect(&nodes[0]),
        reference: connect(reference),
        log: vec![format!("{};", greeting[0])],
        counts: BTreeMap::new(),
    };
    let mut history = History {
        pair,
        other: connect(&nodes[1]),
        connect: &|nth| connect(&nodes[nth % 2]),
        generator,
        backups,
    };
    let result = history.run().await;
    let mut pair = history.pair;
    pair.ours.run("SET ilmenite_ddl_undo_hours = 0").await;
    for client in [&mut pair.ours, &mut pair.reference] {
        client.run(&format!("DROP DATABASE {database}")).await;
    }
    let mut tally = tally.borrow_mut();
    tally.statements += pair.log.len();
    match result {
        Ok(()) => {}
        Err(HistoryStopReason::Explained(reason)) => pair.count(&format!("explained: {reason}"), 1),
        Err(HistoryStopReason::Difference(what)) => {
            let report = format!("{}\nseed {seed}: {what}\n", pair.log.join("\n"));
            println!("{report}");
            tally.differences.push(report);
        }
    }
    for (what, count) in pair.counts {
        *tally.counts.entry(what).or_default() += count;
    }
}
