//! Lets transactions finish before the server stops. Pessimistic locks exist only in memory, so a transaction that
//! holds one cannot continue on the next leader.

use std::sync::OnceLock;
use std::time::Duration;

use ilmenite_proto::errorpb;
use ilmenite_store::{KeyRange, Result, Store, Timestamp};
use tokio::sync::{RwLock, RwLockReadGuard};

use crate::cluster::Cluster;
use crate::convert::RegionResult;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(crate) struct Drain {
    /// The timestamp at which the drain began, if it has.
    began: OnceLock<Timestamp>,
    /// Whether all locks are gone. Each running lock request holds a read guard.
    has_ended: RwLock<bool>,
}

impl Drain {
    /// Refuses locks to a transaction that is younger than the drain, and to all after its end. The client retries as in
    /// a leader election. The caller must hold the guard until it has taken its locks.
    pub(crate) async fn admit(
        &self,
        start_ts: Timestamp,
        region_id: u64,
    ) -> RegionResult<RwLockReadGuard<'_, bool>> {
        let has_ended = self.has_ended.read().await;
        if !*has_ended && self.began.get().is_none_or(|began| start_ts <= *began) {
            return Ok(has_ended);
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
    let (drain, txns) = (&cluster.drain, &cluster.txns);
    let (began, all) = (*drain.began.get_or_init(|| now), KeyRange::prefix(b""));
    // Listing the locks fails only in a closed store, whose transactions cannot finish.
    let has_locks = || {
        txns.locks(&all, began, 1).is_ok_and(|locks| !locks.is_empty())
            || !txns.shared_locks(&all, began, 1).is_empty()
    };
    loop {
        // Waiting for the guard would block the requests of the transactions that must finish.
        if let Ok(mut has_ended) = drain.has_ended.try_write()
            && !has_locks()
        {
            *has_ended = true;
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
