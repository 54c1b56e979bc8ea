//! Injects store outages into the fake TiKV cluster, and concurrently changes its regions.

use std::time::Duration;

use ilmenite_fake_tikv::{FakeClusterState, FakeFault};
use ilmenite_proto::errorpb;
use ilmenite_proto::kvrpcpb::Op;

use super::clients::{KEYS, key};
use super::network::{Network, Outage, STORES};
use super::{below, sleep_up_to};

/// Runs until it is dropped.
pub(super) async fn run(network: &Network) {
    loop {
        let store = 1 + below(STORES);
        let outage = match below(5) {
            0 => None,
            1 => Some(Outage::Frozen(store)),
            _ => Some(Outage::Down(store)),
        };
        network.sim.world.log.note(|| format!("outage: {outage:?}"));
        *network.outage.lock() = outage;
        sleep_up_to(Duration::from_secs(12)).await;
        let survivor = || (store + below(STORES - 1)) % STORES + 1;
        for region in network
            .cluster
            .lock()
            .regions
            .iter_mut()
            .filter(|region| region.leader == store)
        {
            region.leader = survivor();
        }
        for _ in 0..below(20) {
            sleep_up_to(Duration::from_secs(8)).await;
            disturb(&mut network.cluster.lock(), survivor());
        }
    }
}

fn disturb(cluster: &mut FakeClusterState, survivor: u64) {
    let key = key(below(KEYS));
    let region = cluster.region_of(&key).clone();
    match below(8) {
        0 if !region.start.is_empty() => cluster.merge(&region.start),
        0..=2 => cluster.split(&key),
        3 => {
            // Pessimistic locks exist only in the leader's memory.
            cluster.lead(&key, survivor);
            for (_, state) in cluster
                .mvcc
                .keys
                .iter_mut()
                .filter(|(key, _)| region.contains(key))
            {
                state.lock.take_if(|lock| lock.op == Op::PessimisticLock);
            }
        }
        4 => cluster.engine_failures += 1,
        _ => {
            let method = ["KvPrewrite", "KvCommit"][below(2) as usize];
            let removed = errorpb::Error {
                region_not_found: Some(Default::default()),
                ..Default::default()
            };
            cluster.plan(method, 1, FakeFault::RefuseAfterExecution(Box::new(removed)));
            // This error ends the retries, so that the client must determine the outcome in another way.
            let full = errorpb::Error {
                disk_full: Some(Default::default()),
                ..Default::default()
            };
            cluster.plan(method, below(3) as usize, FakeFault::Refuse(Box::new(full)));
        }
    }
}
