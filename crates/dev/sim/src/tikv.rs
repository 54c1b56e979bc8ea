//! Simulates the real TiKV client, with its commit, lock resolution and ingest code, on a fake cluster of three
//! stores. One store is down or frozen for most of a run, so most ingests go through the Raft log.
//!
//! - `network` delivers the calls. It delays and loses them, and kills clients in the middle of a commit.
//! - `nemesis` stops stores, changes regions, and injects errors that follow an executed write.
//! - `clients` writes, reads and ingests the same few keys.
//! - `history` compares the results that the clients saw with the versions that are stored at the end.

mod clients;
mod history;
mod nemesis;
mod network;

use std::sync::Arc;
use std::time::Duration;

use crate::run::{Report, Trace, run_course};
use crate::settings::Settings;
use crate::sim::Sim;
use clients::Clients;
use network::Network;

const FAULT_TIME: Duration = Duration::from_secs(180);
/// The time within which all clients must finish after the faults have ended.
const RECOVERY_TIME: Duration = Duration::from_secs(600);

/// Runs a seed on the current thread. The report counts each ingest as a job.
pub fn run_seed(seed: u64, trace: Trace) -> Report {
    run_course(Settings::of(seed, None), trace, simulate)
}

async fn simulate(sim: Arc<Sim>) {
    let network = Network::new(sim.clone());
    let clients = Clients::new(network.clone());
    let faults = async {
        let _ = tokio::time::timeout(FAULT_TIME, nemesis::run(&network)).await;
        network.heal();
        sim.writers_stop.cancel();
    };
    let run = async {
        tokio::join!(faults, clients.run());
        tokio::time::sleep(network::LONGEST_DELAY).await;
        clients.check().await
    };
    let checked = tokio::time::timeout(FAULT_TIME + RECOVERY_TIME, run).await;
    if let Some(method) = network.cluster.lock().panicked {
        sim.violation(format!("a store panicked in {method}"));
    }
    match checked {
        Ok(Ok(violations)) => violations.into_iter().for_each(|text| sim.violation(text)),
        Ok(Err(error)) => sim.violation(format!("the recovered cluster cannot be read: {error}")),
        Err(_) => sim.violation("the clients did not finish after the faults had ended".into()),
    }
}

/// Returns a number below `bound` from the simulation's seeded generator.
fn below(bound: u64) -> u64 {
    u64::from_le_bytes(ilmenite_base::rng::bytes()) % bound
}

async fn sleep_up_to(longest: Duration) {
    tokio::time::sleep(Duration::from_millis(1 + below(longest.as_millis() as u64))).await;
}
