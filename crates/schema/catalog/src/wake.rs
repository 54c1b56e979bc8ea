//! Sends wakeups to other nodes after writing rows that they wait for, so that they need not poll frequently.
//!
//! A wakeup is only a hint, and the actual state is always in the store. A lost wakeup delays a node until
//! its next poll, and a spurious one costs one read. Wakeups are therefore never retried. At most one call to
//! each node is in flight, and further wakeups for a slow node are merged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use ilmenite_base::Notifier;
use ilmenite_boxed_async::boxed_async;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::role::NodeRole;

/// The timeout for sending one wakeup.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The fallback polling interval, which covers lost wakeups.
const SAFETY_NET: Duration = Duration::from_millis(500);

/// The kind of change that a wakeup announces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Topic {
    /// A node joined, left, changed its address or became the DDL owner.
    Nodes = 1,
    /// A new schema version, a request from the DDL owner to confirm a schema version, or a changed setting.
    Schema = 2,
    /// A node's reply to the DDL owner's request to confirm a schema version.
    Answers = 4,
    /// A change to DDL jobs.
    Jobs = 8,
    /// A change to tasks or subtasks.
    Tasks = 16,
    /// A request from another node.
    Calls = 32,
    /// The binary log has grown or reached a requested timestamp.
    BinaryLog = 64,
}

pub(crate) const TOPICS: [Topic; 7] = [
    Topic::Nodes,
    Topic::Schema,
    Topic::Answers,
    Topic::Jobs,
    Topic::Tasks,
    Topic::Calls,
    Topic::BinaryLog,
];
/// The topics that concern a worker.
const WORKER_TOPICS: [Topic; 3] = [Topic::Nodes, Topic::Schema, Topic::Tasks];
/// The bit in `Peer::pending` that is set while a call to the node is in flight.
const BUSY: u8 = 128;

/// The transport that delivers wakeups to other nodes.
#[boxed_async]
pub trait WakeTransport: Send + Sync + 'static {
    /// Makes the node at `status_address` call `Catalog::woken(topics)`. Errors are only logged.
    async fn wake(&self, status_address: &str, topics: u8) -> Result<(), String>;
}

/// Another node, with the topics that have not been sent to it yet.
struct Peer {
    status_address: String,
    role: NodeRole,
    pending: AtomicU8,
}

/// This node's state for sending and receiving wakeups.
#[derive(Default)]
pub(crate) struct WakeupState {
    transport: Mutex<Option<Arc<dyn WakeTransport>>>,
    /// The other nodes, by node id.
    peers: Mutex<BTreeMap<String, Arc<Peer>>>,
    /// The node id of the DDL owner as of the last refresh of the peer list.
    pub owner: Mutex<Option<String>>,
    /// A signal that triggers an immediate refresh of the peer list.
    pub look_at_peers_now: Arc<Notify>,
    /// A signal that triggers an immediate check for requests from other nodes.
    pub look_at_mailbox_now: Arc<Notify>,
    /// Whether the next lease renewal publishes changed information about this node.
    renewal_shows: AtomicBool,
    /// Whether changed information about this node has been written to the node registry, so that other nodes
    /// must be woken after the next refresh of the peer list.
    announce: AtomicBool,
    answers: Notifier,
    jobs: Notifier,
    tasks: Notifier,
    binary_log: Notifier,
}

impl WakeupState {
    /// Sets the transport for sending wakeups. Without a transport, other nodes notice this node's changes
    /// only when they poll.
    pub(crate) fn set_transport(&self, transport: Arc<dyn WakeTransport>) {
        *self.transport.lock() = Some(transport);
        self.look_at_peers_now.notify_one();
    }

    pub(crate) fn notifier(&self, topic: Topic) -> Notifier {
        match topic {
            // These topics need no notifier, because each wakes its background task through a dedicated
            // signal.
            Topic::Nodes | Topic::Schema | Topic::Calls => Notifier::default(),
            Topic::Answers => self.answers.clone(),
            Topic::Jobs => self.jobs.clone(),
            Topic::Tasks => self.tasks.clone(),
            Topic::BinaryLog => self.binary_log.clone(),
        }
    }

    /// Returns the interval for polling other nodes' writes. It is `polled` if there is no wakeup transport,
    /// and otherwise at least the fallback interval.
    pub(crate) fn poll_interval(&self, polled: Duration) -> Duration {
        match &*self.transport.lock() {
            Some(_) => polled.max(SAFETY_NET),
            None => polled,
        }
    }

    /// Records that the next lease renewal changes this node's published information.
    pub(crate) fn announce_soon(&self) {
        self.renewal_shows.store(true, Ordering::Release);
    }

    /// Records that the node's registry row was written. If `announce_soon` marked the row as changed,
    /// schedules a wakeup for the other nodes.
    pub(crate) fn shown(&self) {
        if self.renewal_shows.swap(false, Ordering::AcqRel) {
            self.announce.store(true, Ordering::Release);
            self.look_at_peers_now.notify_one();
        }
    }

    /// Returns the status addresses of the nodes to which this node sends wakeups.
    pub(crate) fn peer_addresses(&self) -> Vec<String> {
        let peers = self.peers.lock();
        peers.values().map(|peer| peer.status_address.clone()).collect()
    }

    /// Sends a wakeup to the peers that the topic concerns, without waiting for delivery.
    pub(crate) fn others(&self, topic: Topic) {
        self.send(topic, |_, peer| {
            peer.role == NodeRole::Sql || WORKER_TOPICS.contains(&topic)
        });
    }

    /// Sends a wakeup to the DDL owner, or to all SQL nodes if the owner is not among the peers.
    pub(crate) fn owner(&self, topic: Topic) {
        let owner = self.owner.lock().clone();
        match owner.filter(|owner| self.peers.lock().contains_key(owner)) {
            Some(owner) => self.send(topic, |id, _| id == owner),
            None => self.send(topic, |_, peer| peer.role == NodeRole::Sql),
        }
    }

    fn send(&self, topic: Topic, is_addressee: impl Fn(&str, &Peer) -> bool) {
        let peers = self.peers.lock();
        if peers.is_empty() {
            return;
        }
        let Some(transport) = self.transport.lock().clone() else {
            return;
        };
        for (_, peer) in peers.iter().filter(|(id, peer)| is_addressee(id, peer)) {
            if peer.pending.fetch_or(topic as u8 | BUSY, Ordering::AcqRel) & BUSY == 0 {
                tokio::spawn(peer.clone().send_pending(transport.clone()));
            }
        }
    }

    /// Returns whether a wakeup transport is configured.
    pub(crate) fn reaches_others(&self) -> bool {
        self.transport.lock().is_some()
    }

    /// Replaces the peer list with the given node ids, status addresses and roles.
    pub(crate) fn set_peers(&self, nodes: impl Iterator<Item = (String, String, NodeRole)>) {
        let mut peers = self.peers.lock();
        let mut known = std::mem::take(&mut *peers);
        for (id, status_address, role) in nodes {
            let peer = match known.remove(&id) {
                Some(peer) if peer.status_address == status_address => peer,
                _ => Arc::new(Peer {
                    status_address,
                    role,
                    pending: AtomicU8::new(0),
                }),
            };
            peers.insert(id, peer);
        }
        drop(peers);
        if self.announce.swap(false, Ordering::AcqRel) {
            self.others(Topic::Nodes);
        }
    }
}

impl Peer {
    /// Sends the pending topics to the node until none are left.
    async fn send_pending(self: Arc<Self>, transport: Arc<dyn WakeTransport>) {
        loop {
            let topics = self.pending.fetch_and(BUSY, Ordering::AcqRel) & !BUSY;
            if topics == 0 {
                let idle = self
                    .pending
                    .compare_exchange(BUSY, 0, Ordering::AcqRel, Ordering::Acquire);
                if idle.is_ok() {
                    return;
                }
                continue;
            }
            let call = transport.wake(&self.status_address, topics);
            let error = match tokio::time::timeout(CALL_TIMEOUT, call).await {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => error,
                Err(_) => "timed out".into(),
            };
            tracing::debug!(
                node = self.status_address,
                error,
                "failed to send a wakeup to another node"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use tokio::sync::Semaphore;

    use super::*;

    struct BlockingTransport {
        calls: Mutex<Vec<u8>>,
        started: AtomicUsize,
        go: Semaphore,
    }

    #[boxed_async]
    impl WakeTransport for BlockingTransport {
        async fn wake(&self, _: &str, topics: u8) -> Result<(), String> {
            self.started.fetch_add(1, Ordering::SeqCst);
            let permit = self.go.acquire().await.map_err(|e| e.to_string())?;
            permit.forget();
            self.calls.lock().push(topics);
            Ok(())
        }
    }

    fn notify(peer: &Arc<Peer>, transport: &Arc<BlockingTransport>, topic: Topic) {
        if peer.pending.fetch_or(topic as u8 | BUSY, Ordering::AcqRel) & BUSY == 0 {
            tokio::spawn(peer.clone().send_pending(transport.clone()));
        }
    }

    #[tokio::test]
    async fn pending_wakeups_for_a_slow_node_are_merged() {
        let transport = Arc::new(BlockingTransport {
            calls: Mutex::default(),
            started: AtomicUsize::new(0),
            go: Semaphore::new(0),
        });
        let peer = Arc::new(Peer {
            status_address: "a:1".into(),
            role: NodeRole::Sql,
            pending: AtomicU8::new(0),
        });
        notify(&peer, &transport, Topic::Jobs);
        while transport.started.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        for _ in 0..10 {
            notify(&peer, &transport, Topic::Tasks);
            notify(&peer, &transport, Topic::Schema);
        }
        transport.go.add_permits(10);
        while peer.pending.load(Ordering::SeqCst) != 0 {
            tokio::task::yield_now().await;
        }
        let merged = Topic::Tasks as u8 | Topic::Schema as u8;
        assert_eq!(*transport.calls.lock(), [Topic::Jobs as u8, merged]);
        // A wakeup sent after the earlier calls have finished is also delivered.
        notify(&peer, &transport, Topic::Nodes);
        while peer.pending.load(Ordering::SeqCst) != 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(transport.calls.lock().last(), Some(&(Topic::Nodes as u8)));
    }
}
