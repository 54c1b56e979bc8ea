//! Tests the replication chain source → Ilmenite → replica. The two ends are MySQL or MariaDB, or else
//! Ilmenite too.
//!
//! 1. [`topology`] starts the three servers and connects them.
//! 2. [`workload`] runs random DML and DDL on the source, in a new database for each seed. Some seeds run
//!    the triggers, routines and FULLTEXT indexes of [`programs`].
//! 3. Concurrently, the servers are killed in turn with SIGKILL and restarted.
//! 4. After each batch of seeds, the chain is drained, and [`contents`] compares the tables and programs of
//!    all three. The databases are then dropped through the chain.

pub(crate) mod contents;
pub(crate) mod programs;
mod topology;
mod workload;

use std::cell::Cell;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::rng::OracleRng;
use crate::server::StoreKind;
use topology::{Endpoints, Topology};

/// The number of seeds that run concurrently between two comparisons.
const BATCH: u64 = 3;

pub struct ChainSettings {
    /// The path of the `ilmenite` binary.
    pub server: PathBuf,
    /// The store of the server in the middle. A shared store gets two nodes.
    pub store: StoreKind,
    /// The `mysqld` or `mariadbd` binary at the start of the chain, or `None` for Ilmenite.
    pub source: Option<PathBuf>,
    /// The `mysqld` binary at the end of the chain, or `None` for Ilmenite.
    pub replica: Option<PathBuf>,
    pub seed: u64,
    /// The minimum duration. The run also continues until all kills are done.
    pub duration: Duration,
    pub kills: u32,
}

#[derive(Default)]
struct ChainStats {
    seeds: u64,
    statements: usize,
    tables: usize,
    differences: Vec<String>,
}

/// Runs the chain, prints its progress, and returns the differences between the servers' tables. A replica
/// that stops or does not catch up is an error.
pub async fn chain(settings: ChainSettings) -> Result<Vec<String>, String> {
    let mut topology = Topology::start(&settings).await?;
    let endpoints = topology.endpoints.clone();
    let began = Instant::now();
    let kills = Cell::new(0);
    let mut stats = ChainStats::default();
    let killing = async {
        let mut chance = OracleRng::new(settings.seed);
        let interval = settings.duration / (settings.kills + 1);
        for kill in 0..settings.kills {
            let due = interval * kill + interval * chance.between(50, 150) as u32 / 100;
            tokio::time::sleep_until((began + due).into()).await;
            topology.kill(kill as usize).await?;
            kills.set(kill + 1);
        }
        Ok::<(), String>(())
    };
    let working = async {
        loop {
            // The last batch starts after the last kill, to show that the chain still works.
            let is_last = kills.get() == settings.kills && began.elapsed() >= settings.duration;
            let first = settings.seed + stats.seeds;
            run_batch(&endpoints, first..first + BATCH, &mut stats).await?;
            println!(
                "{} s: {} seeds, {} successful statements, {} kills, {} tables compared, {} differences",
                began.elapsed().as_secs(),
                stats.seeds,
                stats.statements,
                kills.get(),
                stats.tables,
                stats.differences.len()
            );
            if is_last {
                return Ok::<(), String>(());
            }
        }
    };
    match tokio::try_join!(killing, working) {
        Ok(_) => Ok(stats.differences),
        Err(problem) => Err(format!("{}\n{problem}", topology.log_tails())),
    }
}

async fn run_batch(endpoints: &Endpoints, seeds: Range<u64>, stats: &mut ChainStats) -> Result<(), String> {
    let run = |offset| workload::run(&endpoints.source, endpoints.dialect, seeds.start + offset);
    let scripts: [Vec<String>; BATCH as usize] = tokio::try_join!(run(0), run(1), run(2))?.into();
    let report = |problem: String| format!("{}\n{problem}", scripts.concat().join(";\n"));
    endpoints.drain().await.map_err(report)?;
    for (seed, script) in seeds.zip(&scripts) {
        let database = workload::database(seed);
        let (tables, differences) = contents::compare(endpoints, &database).await?;
        for difference in differences {
            println!("{};\nseed {seed}: {difference}\n", script.join(";\n"));
            stats.differences.push(format!("seed {seed}: {difference}"));
        }
        stats.seeds += 1;
        stats.tables += tables;
        stats.statements += script.len();
        topology::rows(&endpoints.source, &format!("DROP DATABASE IF EXISTS {database}")).await?;
    }
    Ok(())
}
