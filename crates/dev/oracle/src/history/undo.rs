//! Runs histories that undo random jobs, and compares the server with a model, because MySQL has no undo.
//!
//! - The model shares no code with the server: `value`, `schema`, `rows` and `reversal`.
//! - `changes`, `clauses` and `writes` generate statements together with their effect on the model.
//! - `steps`, `undo_step` and `migration_file` are the steps of a history. `execution` runs a job, and
//!   `observation` compares the result.

mod changes;
mod clauses;
mod execution;
mod migration_file;
mod observation;
mod reversal;
mod rows;
mod schema;
mod steps;
mod undo_step;
mod value;
mod writes;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::{HISTORIES_PER_SERVER, PATIENCE};
use crate::client::{Client, ServerEndpoint};
use crate::server::{Server, StoreKind};
use changes::Generator;
use steps::UndoHistory;

pub struct UndoHistorySettings {
    /// The path of the `ilmenite` binary.
    pub server: PathBuf,
    pub store: StoreKind,
    /// The running nodes of one cluster on this machine. If there are none, nodes are started on `store`.
    pub nodes: Vec<SocketAddr>,
    pub seeds: Range<u64>,
}

/// Runs one history per seed, prints each difference and the coverage counts, and returns the differences.
pub async fn undo_histories(settings: UndoHistorySettings) -> Result<Vec<String>, String> {
    let directory = tempfile::tempdir().map_err(|e| format!("cannot create a temporary directory: {e}"))?;
    let (counts, differences) = (RefCell::default(), RefCell::new(Vec::new()));
    let (mut servers, mut nodes) = (Vec::new(), settings.nodes.clone());
    for first in settings.seeds.clone().step_by(HISTORIES_PER_SERVER) {
        // New nodes on an existing cluster would only wait for the leases of the old ones.
        let keeps_store = matches!(settings.store, StoreKind::Cluster(_));
        if settings.nodes.is_empty() && (servers.is_empty() || !keeps_store) {
            servers = Server::start(&settings.server, &settings.store, 2).await?;
            let address = |server: &Server| {
                server
                    .place
                    .port()
                    .map(|port| SocketAddr::from(([127, 0, 0, 1], port)))
            };
            nodes = servers
                .iter()
                .rev()
                .take(2)
                .map(address)
                .collect::<Result<_, _>>()?;
        }
        let seeds = RefCell::new((first..settings.seeds.end).take(HISTORIES_PER_SERVER));
        let next_seed = || seeds.borrow_mut().next();
        let worker = async || {
            while let Some(seed) = next_seed() {
                if let Err(report) = run_one(seed, &settings.server, &nodes, directory.path(), &counts).await
                {
                    println!("{report}\n");
                    differences.borrow_mut().push(report);
                }
            }
        };
        tokio::join!(worker(), worker(), worker());
    }
    for (what, count) in counts.into_inner() {
        println!("{count:>8} {what}");
    }
    let differences = differences.into_inner();
    println!(
        "{} histories, {} differences",
        settings.seeds.count(),
        differences.len()
    );
    Ok(differences)
}

async fn run_one(
    seed: u64,
    program: &Path,
    nodes: &[SocketAddr],
    directory: &Path,
    counts: &RefCell<BTreeMap<String, usize>>,
) -> Result<(), String> {
    let mut generator = Generator::new(seed);
    let database = format!("history_with_undo_{}_{seed}", std::process::id());
    let greeting = vec!["SET NAMES utf8mb4".into(), format!("USE {database}")];
    let node = |nth: usize| nodes[(seed as usize % nodes.len() + nth) % nodes.len()];
    let mut creator = Client::new(ServerEndpoint::Port(node(0))).with_patience(PATIENCE);
    creator
        .run(&format!("CREATE DATABASE {database}"))
        .await
        .into_rows()?;
    let [client, writer] = [0, 1].map(|nth| {
        let mut client = Client::new(ServerEndpoint::Port(node(nth))).with_patience(PATIENCE);
        client.greet(greeting.clone());
        client
    });
    let mut history = UndoHistory {
        program,
        address: node(2),
        directory,
        database,
        client,
        writer,
        schema: generator.schema(),
        generator,
        candidates: Vec::new(),
        shown: Vec::new(),
        warnings: Vec::new(),
        jobs: Vec::new(),
        log: vec![format!("{};", greeting[0])],
        counts,
    };
    let result = Box::pin(history.run()).await;
    history.client.run("SET ilmenite_ddl_undo_hours = 0").await;
    let dropped = history
        .query(&format!("DROP DATABASE {}", history.database))
        .await;
    result
        .and(dropped.map(drop))
        .map_err(|what| format!("{}\nseed {seed}: {what}", history.log.join("\n")))
}
