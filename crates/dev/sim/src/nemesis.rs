//! Injects faults: node crashes, graceful stops, joining workers, freezes, network partitions, clock jumps,
//! region splits and merges, and object store failures.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_catalog::NodeRole;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::bucket_state::BucketFault;
use crate::link::Target;
use crate::newer_version;
use crate::node::Node;
use crate::sim::Sim;
use crate::store_state::LOCK_TTL;

/// The number of workers above which no more join.
const MAX_WORKERS: usize = 4;

/// Injects random faults for the configured duration, and then waits until all faults have ended.
pub async fn run(sim: Arc<Sim>, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let deadline = Instant::now() + sim.settings.chaos;
    *sim.world.rates.lock() = sim.settings.rates;
    let mut under_way = tokio::task::JoinSet::new();
    while Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(rng.random_range(20..1200))).await;
        if Instant::now() >= deadline {
            break;
        }
        let enabled_faults = sim.settings.enabled_faults;
        let Some(node) = victim(&sim, &mut rng).await else {
            continue;
        };
        let ms = |rng: &mut StdRng, range| Duration::from_millis(rng.random_range(range));
        if enabled_faults.garbled_rows && rng.random_bool(0.3) {
            under_way.spawn(garble(sim.clone(), node, ms(&mut rng, 200..10_000)));
            continue;
        }
        if enabled_faults.newer_program && rng.random_bool(0.2) {
            let number = rng.random_range(0..sim.settings.tables);
            let (lasts, adds) = (ms(&mut rng, 0..8_000), rng.random_bool(0.7));
            under_way.spawn(newer_version::visit(sim.clone(), number, lasts, adds));
            continue;
        }
        if enabled_faults.membership_changes && rng.random_bool(0.25) {
            let joins = sim.workers().len() < MAX_WORKERS && rng.random_bool(0.5);
            let leaving = (!joins).then_some(node);
            under_way.spawn(change_membership(sim.clone(), leaving, ms(&mut rng, 0..4000)));
            continue;
        }
        match rng.random_range(0..10) {
            0 | 1 if enabled_faults.crashes => {
                sim.kill(&node);
                let (sim, after) = (sim.clone(), ms(&mut rng, 0..4000));
                under_way.spawn(async move {
                    tokio::time::sleep(after).await;
                    sim.start(node.catalog.role()).await;
                });
            }
            2 | 3 if enabled_faults.freezes => {
                let lasts = if rng.random_bool(0.5) {
                    Duration::from_secs(15)
                } else {
                    ms(&mut rng, 100..6000)
                };
                under_way.spawn(freeze(sim.clone(), node, lasts, rng.random_bool(0.5)));
            }
            4 | 5 if enabled_faults.partitions => {
                let target = if rng.random_bool(0.7) {
                    Target::Store
                } else {
                    Target::Objects
                };
                let lasts = ms(&mut rng, 200..12_000);
                under_way.spawn(cut(sim.clone(), node, target, lasts));
            }
            6 if enabled_faults.time_jumps => {
                let jump: i64 = [200, 2_000, 30_000, -500, -5_000][rng.random_range(0..5)];
                sim.world
                    .log
                    .event(&[302, jump as u64], || format!("TIME jumps by {jump} ms"));
                sim.world.core.lock().time_off_ms += jump;
                *sim.world.wall_off_ms.lock() += rng.random_range(-3_600_000..3_600_000);
            }
            7 if enabled_faults.regions_move => move_regions(&sim, &mut rng),
            8 | 9 => {
                if let Some(trouble) = object_store_fault(&sim, &mut rng) {
                    let lasts = ms(&mut rng, 200..8_000);
                    under_way.spawn(distress(sim.clone(), trouble, lasts));
                }
            }
            _ => {}
        }
    }
    while under_way.join_next().await.is_some() {}
    *sim.world.rates.lock() = Default::default();
    sim.world.log.event(&[300], || "FAULT INJECTION ended".into());
}

/// Picks the node to inject a fault into. It often picks the DDL owner, whose failures have the most impact.
async fn victim(sim: &Sim, rng: &mut StdRng) -> Option<Arc<Node>> {
    let wants_owner = rng.random_bool(0.4);
    let node = sim.any_node(rng)?;
    if !wants_owner {
        let mut workers = sim.workers();
        if !workers.is_empty() && rng.random_bool(0.5) {
            return Some(workers.swap_remove(rng.random_range(0..workers.len())));
        }
        return Some(node);
    }
    let owner = sim.nodes().into_iter().find(|n| n.catalog.owner_term().is_some());
    owner.or(Some(node))
}

/// Stops the node `leaving`, or starts a worker if there is none. A SQL node is replaced after `downtime`.
async fn change_membership(sim: Arc<Sim>, leaving: Option<Arc<Node>>, downtime: Duration) {
    let Some(node) = leaving else {
        sim.start(NodeRole::Worker).await;
        return;
    };
    sim.stop(&node).await;
    if node.catalog.role() == NodeRole::Sql {
        tokio::time::sleep(downtime).await;
        sim.start(NodeRole::Sql).await;
    }
}

async fn freeze(sim: Arc<Sim>, node: Arc<Node>, lasts: Duration, clock_stands: bool) {
    if node.link.is_frozen() || node.link.is_dead() {
        return;
    }
    let n = node.number;
    sim.world.log.event(&[303, n as u64], || {
        format!(
            "FREEZE n{n} for {lasts:?}, its clock {}",
            if clock_stands { "stops" } else { "keeps running" }
        )
    });
    node.link.freeze(clock_stands);
    let (until_expiry, rest) = (lasts.min(LOCK_TTL), lasts.saturating_sub(LOCK_TTL));
    tokio::time::sleep(until_expiry).await;
    if !rest.is_zero() {
        // The frozen node sends no heartbeats, so its locks expire.
        let mut core = sim.world.core.lock();
        let of_node = core.txns.iter().filter(|(_, txn)| txn.node == n);
        let starts: Vec<_> = of_node.map(|(start, _)| *start).collect();
        for start in starts {
            core.expire(start);
        }
        drop(core);
        sim.world.released.notify();
    }
    tokio::time::sleep(rest).await;
    sim.world.log.event(&[304, n as u64], || format!("THAW n{n}"));
    node.link.thaw();
}

async fn cut(sim: Arc<Sim>, node: Arc<Node>, target: Target, lasts: Duration) {
    if node.link.is_cut(target) {
        return;
    }
    let n = node.number;
    sim.world.log.event(&[305, n as u64], || {
        format!("CUT n{n} off from {target:?} for {lasts:?}")
    });
    node.link.cut(target, true);
    let expires = lasts > LOCK_TTL && target == Target::Store;
    tokio::time::sleep(lasts.min(LOCK_TTL)).await;
    if expires {
        let mut core = sim.world.core.lock();
        let of_node = core.txns.iter().filter(|(_, txn)| txn.node == n);
        let starts: Vec<_> = of_node.map(|(start, _)| *start).collect();
        for start in starts {
            core.expire(start);
        }
        drop(core);
        sim.world.released.notify();
    }
    tokio::time::sleep(lasts.saturating_sub(LOCK_TTL)).await;
    node.link.cut(target, false);
    sim.world
        .log
        .event(&[306, n as u64], || format!("n{n} reaches {target:?} again"));
}

/// Makes table definitions unparsable for one node, as if the node's version were too old to read them.
async fn garble(sim: Arc<Sim>, node: Arc<Node>, lasts: Duration) {
    if node.link.garbled_since().is_some() {
        return;
    }
    let n = node.number;
    sim.world.log.event(&[310, n as u64], || {
        format!("n{n} cannot read table definitions for {lasts:?}")
    });
    let now = sim.world.with_memory(|_, now| now);
    node.link.garble(Some(now));
    tokio::time::sleep(lasts).await;
    node.link.garble(None);
    sim.world.log.event(&[311, n as u64], || {
        format!("n{n} can read table definitions again")
    });
}

pub fn move_regions(sim: &Sim, rng: &mut StdRng) {
    let mut core = sim.world.core.lock();
    let boundaries: Vec<_> = core.boundaries.iter().cloned().collect();
    for boundary in boundaries {
        if rng.random_bool(0.3) {
            core.boundaries.remove(&boundary);
        }
    }
    split_regions(&mut core, sim.settings.boundaries / 2, rng);
    core.region_bytes = (sim.settings.region_bytes as f64 * rng.random_range(0.2..3.0)) as u64;
    let n = core.boundaries.len() as u64;
    drop(core);
    sim.world
        .log
        .event(&[307, n], || format!("REGIONS moved: {n} boundaries"));
}

/// Splits regions at up to `n` random table keys.
pub fn split_regions(core: &mut crate::store_state::SimStoreState, n: usize, rng: &mut StdRng) {
    let keys: Vec<_> = core
        .memory
        .data
        .range(Bytes::from_static(b"t")..Bytes::from_static(b"u"))
        .map(|(k, _)| k.clone())
        .collect();
    for _ in 0..n {
        if !keys.is_empty() {
            core.boundaries
                .insert(keys[rng.random_range(0..keys.len())].clone());
        }
    }
}

fn object_store_fault(sim: &Sim, rng: &mut StdRng) -> Option<BucketFault> {
    let enabled_faults = sim.settings.enabled_faults;
    let mut choices = Vec::new();
    if enabled_faults.object_outages {
        choices.push(BucketFault::Down);
    }
    if enabled_faults.listing_lag {
        choices.push(BucketFault::ListingLag);
    }
    if enabled_faults.object_refusals {
        choices.extend([
            BucketFault::ReadOnly,
            BucketFault::NoDelete,
            BucketFault::BucketGone,
            BucketFault::Full,
        ]);
    }
    (!choices.is_empty()).then(|| choices[rng.random_range(0..choices.len())])
}

async fn distress(sim: Arc<Sim>, trouble: BucketFault, lasts: Duration) {
    if sim.world.objects.lock().trouble != BucketFault::None {
        return;
    }
    sim.world.log.event(&[308, trouble as u64], || {
        format!("OBJECT STORE {trouble:?} for {lasts:?}")
    });
    sim.world.objects.lock().set_fault(trouble);
    tokio::time::sleep(lasts).await;
    sim.world.objects.lock().set_fault(BucketFault::None);
    sim.world.log.event(&[309], || "OBJECT STORE recovered".into());
}
