//! Holds the node state that transactions read without accessing the store: the newest schema snapshot, the
//! lease and the metadata locks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use ilmenite_store::{CommitOptions, Durability, Timestamp};

use crate::SchemaView;
use crate::clock::Clock;
use crate::pins::PinTable;

#[derive(Debug)]
pub(crate) struct LocalNodeState {
    pub node_id: String,
    pub view: ArcSwap<SchemaView>,
    pub pins: PinTable,
    pub lease: Lease,
}

impl LocalNodeState {
    pub(crate) fn new(node_id: String, clock: Arc<dyn Clock>, alone: bool) -> Self {
        LocalNodeState {
            node_id,
            view: ArcSwap::from_pointee(SchemaView::empty()),
            pins: PinTable::new(),
            lease: Lease {
                clock,
                alone,
                live_until: AtomicU64::new(0),
                end: AtomicU64::new(0),
                incarnation: AtomicU64::new(1),
            },
        }
    }
}

/// The node's local record of its lease. The store's clock is authoritative, and the store refuses any commit
/// after `end`. The local clock only tells the node when attempting a commit has become pointless.
#[derive(Debug)]
pub(crate) struct Lease {
    clock: Arc<dyn Clock>,
    /// Whether this is the store's only node, so that its lease never expires (see `CatalogConfig::alone`).
    /// The node's registry row still records a finite lease, for the next process that opens the store.
    alone: bool,
    /// The lease expiry in nanoseconds on `clock`, or 0 if the node has no lease.
    live_until: AtomicU64,
    /// The lease expiry as a store timestamp.
    end: AtomicU64,
    /// A counter that increases each time other nodes may have considered this node dead.
    incarnation: AtomicU64,
}

impl Lease {
    pub(crate) fn clock(&self) -> Duration {
        self.clock.now()
    }

    /// Records a lease renewal. `asked` is a local clock reading taken before the store timestamp at which
    /// the lease starts. Returns whether the previous lease had already expired on the local clock.
    pub(crate) fn renewed(&self, asked: Duration, lease: Duration, end: Timestamp) -> bool {
        let (until, end) = match self.alone {
            true => (u64::MAX, Timestamp::MAX),
            false => ((asked + lease).as_nanos() as u64, end),
        };
        self.end.store(end.0, Ordering::SeqCst);
        let previous = self.live_until.swap(until, Ordering::SeqCst);
        // The clock is read after the swap, so the result covers every call of `is_live` that returned false.
        self.clock.now() >= Duration::from_nanos(previous)
    }

    /// Waits until the lease has expired on the local clock.
    pub(crate) async fn expired(&self) {
        while self.is_live() {
            let until = Duration::from_nanos(self.live_until.load(Ordering::SeqCst));
            tokio::time::sleep(until.saturating_sub(self.clock.now())).await;
        }
    }

    pub(crate) fn lost(&self) {
        self.live_until.store(0, Ordering::SeqCst);
    }

    pub(crate) fn is_live(&self) -> bool {
        (self.clock.now().as_nanos() as u64) < self.live_until.load(Ordering::SeqCst)
    }

    pub(crate) fn end(&self) -> Timestamp {
        Timestamp(self.end.load(Ordering::SeqCst))
    }

    pub(crate) fn incarnation(&self) -> u64 {
        self.incarnation.load(Ordering::SeqCst)
    }

    /// Increments the lease's incarnation counter after other nodes may have considered this node dead.
    /// Transactions that began earlier can then no longer commit.
    pub(crate) fn next_incarnation(&self) {
        self.incarnation.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn commit_options(&self) -> CommitOptions {
        CommitOptions {
            max_commit_ts: Some(self.end()),
            durability: Durability::Sync,
        }
    }
}
