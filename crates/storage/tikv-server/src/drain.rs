//! Lets transactions finish before the server stops. Pessimistic locks exist only in memory, so a transaction that
//! holds one cannot continue on the next leader.

use std::sync::OnceLock;
use std::time::Duration;

use ilmenite_proto::errorpb;
use ilmenite_store::{KeyRange, Result, Store, Timestamp};

use crate::cluster::Cluster;
use crate::convert::RegionResult;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The timestamp at which the drain began, if it has.
#[derive(Default)]
pub(crate) struct Drain(OnceLock<Timestamp>);

impl Drain {
    /// Refuses locks to a transaction that is younger than the drain. Its client retries as in a leader election.
    pub(crate) fn admit(&self, start_ts: Timestamp, region_id: u64) -> RegionResult<()> {
        if self.0.get().is_none_or(|began| start_ts <= *began) {
            return Ok(());
        }
        Err(Box::new(errorpb::Error {
            message: "the store is switching over".into(),
            not_leader: Some(errorpb::NotLeader {
                region_id,
                leader: None,
            }),
            ..Default::default()
        }))
    }
}

/// Begins the drain, and waits until the older transactions hold no locks.
pub(crate) async fn run(cluster: &Cluster) -> Result<()> {
    let now = cluster.store.timestamp().await?;
    let (began, all) = (*cluster.drain.0.get_or_init(|| now), KeyRange::prefix(b""));
    let txns = &cluster.txns;
    // Listing the locks fails only in a closed store, whose transactions cannot finish.
    while txns.locks(&all, began, 1).is_ok_and(|locks| !locks.is_empty())
        || !txns.shared_locks(&all, began, 1).is_empty()
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
