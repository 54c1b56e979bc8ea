//! A node's connection to the rest of the cluster, where node faults are injected.
//!
//! Requests from a killed node never return, requests from a frozen node return after it thaws, and requests
//! from a partitioned node fail. The code on the node therefore runs unmodified.

use std::time::Duration;

use ilmenite_base::Notifier;
use ilmenite_catalog::Clock;
use ilmenite_store::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::heap;

/// The timeout for a request to an unreachable target.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_millis(700);

/// The node number used by observers that access the stores from outside the cluster.
pub const OUTSIDE: usize = 99_999;

#[derive(Debug, Default, Clone, Copy)]
struct State {
    dead: bool,
    frozen: bool,
    /// Whether the node's clock stops while it is frozen, as when the machine is suspended.
    clock_stands: bool,
    store_cut: bool,
    objects_cut: bool,
    /// The timestamp since which this node receives corrupted table definitions, if any.
    garbled: Option<Timestamp>,
}

/// The load that a node has put on the key-value store.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct StoreUsage {
    pub requests: u64,
    /// The number of keys that requests have read, skipped or written. A request without keys counts as one.
    pub operations: u64,
    pub rows_read: u64,
    /// The number of deleted rows that scans have passed.
    pub rows_skipped: u64,
    pub rows_written: u64,
    pub regions: u64,
}

impl StoreUsage {
    fn combined(&self, other: &StoreUsage, combine: fn(u64, u64) -> u64) -> StoreUsage {
        StoreUsage {
            requests: combine(self.requests, other.requests),
            operations: combine(self.operations, other.operations),
            rows_read: combine(self.rows_read, other.rows_read),
            rows_skipped: combine(self.rows_skipped, other.rows_skipped),
            rows_written: combine(self.rows_written, other.rows_written),
            regions: combine(self.regions, other.regions),
        }
    }

    pub fn plus(&self, other: &StoreUsage) -> StoreUsage {
        self.combined(other, |one, other| one + other)
    }

    pub fn since(&self, earlier: &StoreUsage) -> StoreUsage {
        self.combined(earlier, |later, earlier| later - earlier)
    }

    pub(crate) fn count_request(&mut self) {
        self.requests += 1;
        self.operations += 1;
    }

    /// Counts the keys of a request that has already been counted.
    pub(crate) fn count_keys(&mut self, read: usize, skipped: usize, written: usize) {
        self.rows_read += read as u64;
        self.rows_skipped += skipped as u64;
        self.rows_written += written as u64;
        self.operations += (read + skipped + written).saturating_sub(1) as u64;
    }
}

#[derive(Debug)]
pub struct Link {
    pub node: usize,
    pub(crate) usage: Mutex<StoreUsage>,
    state: Mutex<State>,
    changed: Notifier,
    clock: NodeClock,
}

/// The destination of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Store,
    Objects,
}

impl Link {
    pub fn new(node: usize) -> Self {
        Link {
            node,
            usage: Mutex::default(),
            state: Mutex::default(),
            changed: Notifier::new(),
            clock: NodeClock {
                began: Instant::now(),
                stood: Mutex::default(),
            },
        }
    }

    pub fn usage(&self) -> StoreUsage {
        *self.usage.lock()
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.changed.notify();
    }

    pub fn kill(&self) {
        self.change(|s| s.dead = true);
    }

    pub fn is_dead(&self) -> bool {
        self.state.lock().dead
    }

    pub fn freeze(&self, clock_stands: bool) {
        if clock_stands {
            self.clock.stood.lock().1 = Some(Instant::now());
        }
        self.change(|s| {
            s.frozen = true;
            s.clock_stands = clock_stands;
        });
    }

    pub fn thaw(&self) {
        let mut stood = self.clock.stood.lock();
        if let Some(since) = stood.1.take() {
            stood.0 += since.elapsed();
        }
        drop(stood);
        self.change(|s| s.frozen = false);
    }

    pub fn is_frozen(&self) -> bool {
        self.state.lock().frozen
    }

    pub fn cut(&self, target: Target, cut: bool) {
        self.change(|s| match target {
            Target::Store => s.store_cut = cut,
            Target::Objects => s.objects_cut = cut,
        });
    }

    pub fn garble(&self, since: Option<Timestamp>) {
        self.change(|s| s.garbled = since);
    }

    pub fn garbled_since(&self) -> Option<Timestamp> {
        self.state.lock().garbled
    }

    pub fn is_cut(&self, target: Target) -> bool {
        let state = *self.state.lock();
        match target {
            Target::Store => state.store_cut,
            Target::Objects => state.objects_cut,
        }
    }

    /// Waits until the node is running. Blocks while the node is frozen, and never returns if it was killed.
    pub async fn running(&self) {
        if self.node != OUTSIDE {
            heap::attribute_task(self.node);
        }
        loop {
            let mut changed = self.changed.subscribe();
            let state = *self.state.lock();
            if state.dead {
                return std::future::pending().await;
            }
            if !state.frozen {
                return;
            }
            changed.notified().await;
        }
    }

    /// Returns whether `target` is reachable, waiting up to `UNREACHABLE_TIMEOUT` for a network partition to
    /// heal.
    pub async fn reach(&self, target: Target) -> bool {
        self.running().await;
        if !self.is_cut(target) {
            return true;
        }
        let deadline = Instant::now() + UNREACHABLE_TIMEOUT;
        loop {
            let mut changed = self.changed.subscribe();
            if !self.is_cut(target) {
                self.running().await;
                return true;
            }
            if tokio::time::timeout_at(deadline, changed.notified())
                .await
                .is_err()
            {
                self.running().await;
                return false;
            }
        }
    }

    pub fn clock_now(&self) -> Duration {
        self.clock.now()
    }
}

/// A node's monotonic clock, which stops during a freeze that simulates a suspended machine.
#[derive(Debug)]
struct NodeClock {
    began: Instant,
    /// The total time for which the clock was stopped, and the start of the current stop, if any.
    stood: Mutex<(Duration, Option<Instant>)>,
}

impl NodeClock {
    fn now(&self) -> Duration {
        let (stood, since) = *self.stood.lock();
        let now = since.unwrap_or_else(Instant::now);
        now.saturating_duration_since(self.began).saturating_sub(stood)
    }
}

/// Adapts a node's clock to the `Clock` trait that the catalog uses.
#[derive(Debug)]
pub struct LinkClock(pub std::sync::Arc<Link>);

impl Clock for LinkClock {
    fn now(&self) -> Duration {
        self.0.clock_now()
    }
}
