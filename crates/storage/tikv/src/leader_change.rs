//! Detects that a region has elected a new leader while a request to the old leader is still unanswered.
//!
//! A frozen store keeps its connections open, so a request to it fails only at its deadline. The followers of
//! an idle region hibernate and start an election only after they receive a request. Asking them for the
//! leader therefore both starts the failover and ends the wait as soon as the failover completes. The probe
//! does no harm if the store is merely slow.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use ilmenite_proto::kvrpcpb::{Context, GetRequest};
use ilmenite_proto::metapb::Peer;

use crate::cluster::Cluster;
use crate::region::Region;

/// The time that a request waits before the followers are probed. It exceeds the store's longest lock wait of
/// one second.
pub(crate) const SUSPECT_AFTER: Duration = Duration::from_millis(1500);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Cluster {
    /// Completes when a follower reports a leader on another store. The caller bounds the wait.
    pub(crate) async fn leader_changed(&self, region: &Region) {
        let old = region.leader.store_id;
        let followers = region.peers.iter().filter(|peer| peer.store_id != old);
        loop {
            let ask = |peer: &Peer| tokio::time::timeout(POLL_INTERVAL, self.leader_known_to(*peer, region));
            let next_poll = tokio::time::sleep(POLL_INTERVAL);
            let leaders = join_all(followers.clone().map(ask)).await;
            if leaders.into_iter().flatten().flatten().any(|store| store != old) {
                return;
            }
            next_poll.await;
        }
    }

    /// Returns the ID of the store that `peer` believes to be the region's leader, or `None` if the peer
    /// knows no leader or does not respond.
    async fn leader_known_to(&self, peer: Peer, region: &Region) -> Option<u64> {
        let request = GetRequest {
            context: Some(Context {
                peer: Some(peer),
                ..region.context()
            }),
            key: region.start.clone().max(Bytes::from_static(&[0])),
            version: self.pd.last_timestamp().0,
        };
        let link = self.links.get(peer.store_id).await.ok()?;
        let answer = link.tikv().kv_get(request).await.ok()?.into_inner();
        match answer.region_error {
            // The read succeeded, so this peer is the leader.
            None => Some(peer.store_id),
            Some(error) => Some(error.not_leader?.leader?.store_id).filter(|store| *store != 0),
        }
    }
}
