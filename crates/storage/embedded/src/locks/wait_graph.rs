//! The wait-for graph that detects deadlocks. A lock request that would close a cycle is rejected.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use ahash::RandomState;
use bytes::Bytes;
use parking_lot::Mutex;

use super::Waiter;
use crate::metrics::METRICS;
use ilmenite_store::{Error, Result, Timestamp};

/// One transaction's wait for another transaction's lock, as reported in a deadlock cycle or in the list of
/// current waits.
#[derive(Debug, Clone)]
pub struct LockWait {
    pub waiter: Timestamp,
    pub holder: Timestamp,
    pub key: Bytes,
    pub waited: Duration,
}

struct Wait {
    waiter: Timestamp,
    /// The transactions that hold the requested lock. A shared lock can have several holders.
    holders: Vec<Timestamp>,
    key: Bytes,
    since: Instant,
}

impl Wait {
    fn report(&self) -> LockWait {
        LockWait {
            waiter: self.waiter,
            holder: self.holders.first().copied().unwrap_or_default(),
            key: self.key.clone(),
            waited: self.since.elapsed(),
        }
    }
}

/// The wait-for graph. It maps the id of each waiting request to its transaction and the lock holders that
/// block it.
#[derive(Default)]
pub(super) struct WaitGraph {
    waits: Mutex<HashMap<u64, Wait, RandomState>>,
}

impl WaitGraph {
    /// Records that request `id` of transaction `waiter` waits for `holders`. Returns `Deadlock` if that
    /// would close a cycle.
    pub(super) fn add(&self, id: u64, waiter: Timestamp, holders: Vec<Timestamp>, key: &Bytes) -> Result<()> {
        let mut waits = self.waits.lock();
        let mut frontier = holders.clone();
        let mut seen = holders.clone();
        while let Some(txn) = frontier.pop() {
            if txn == waiter {
                METRICS.deadlocks.inc();
                return Err(Error::Deadlock {
                    key: key.to_vec(),
                    waiting_for: holders.first().copied().unwrap_or_default(),
                });
            }
            for holder in waits
                .values()
                .filter(|w| w.waiter == txn)
                .flat_map(|w| &w.holders)
            {
                if !seen.contains(holder) {
                    seen.push(*holder);
                    frontier.push(*holder);
                }
            }
        }
        let before = waits.insert(
            id,
            Wait {
                waiter,
                holders,
                key: key.clone(),
                since: Instant::now(),
            },
        );
        debug_assert!(before.is_none(), "each request has a number of its own");
        Ok(())
    }

    /// Removes the wait of a request that timed out or was cancelled. Returns `false` if the lock had already
    /// been granted.
    pub(super) fn remove(&self, id: u64) -> bool {
        self.waits.lock().remove(&id).is_some()
    }

    /// Grants the lock to the `next` waiters in addition to the current `holders`, and makes the `others`
    /// wait for all holders. Returns whether any waiter received the lock, and the new holders. The update is
    /// atomic, so a transaction never appears to wait for a lock that it holds.
    pub(super) fn pass(
        &self,
        next: Vec<Waiter>,
        mut holders: Vec<Timestamp>,
        others: impl Iterator<Item = u64>,
    ) -> (bool, Vec<Timestamp>) {
        let mut waits = self.waits.lock();
        let mut granted = false;
        for waiter in next {
            let wait = waits.remove(&waiter.id);
            debug_assert!(
                wait.is_some_and(|wait| wait.waiter == waiter.start_ts),
                "whoever is in a queue is in the graph"
            );
            if waiter.granted.send(()).is_ok() {
                granted = true;
                if !holders.contains(&waiter.start_ts) {
                    holders.push(waiter.start_ts);
                }
            }
        }
        for other in others {
            let wait = waits.get_mut(&other);
            debug_assert!(wait.is_some(), "whoever is in a queue is in the graph");
            if let Some(wait) = wait {
                wait.holders = holders.iter().copied().filter(|ts| *ts != wait.waiter).collect();
            }
        }
        (granted, holders)
    }

    /// Returns all current lock waits.
    pub(super) fn all(&self) -> Vec<LockWait> {
        self.waits.lock().values().map(Wait::report).collect()
    }

    /// Returns the deadlock cycle that would form if `waiter` waited for `holder`'s lock on `key`, starting
    /// with that wait.
    pub(super) fn cycle(&self, waiter: Timestamp, holder: Timestamp, key: &Bytes) -> Vec<LockWait> {
        let waits = self.waits.lock();
        let mut chain = vec![LockWait {
            waiter,
            holder,
            key: key.clone(),
            waited: Duration::ZERO,
        }];
        // Search depth-first, and backtrack at dead ends.
        let mut seen = vec![holder];
        while let Some(last) = chain.last() {
            let at = last.holder;
            if at == waiter {
                break;
            }
            let links = waits.values().filter(|w| w.waiter == at);
            let mut links = links.flat_map(|w| w.holders.iter().map(move |holder| (w, *holder)));
            match links.find(|(_, holder)| *holder == waiter || !seen.contains(holder)) {
                Some((next, holder)) => {
                    seen.push(holder);
                    chain.push(LockWait {
                        holder,
                        ..next.report()
                    });
                }
                None => {
                    chain.pop();
                }
            }
        }
        chain
    }
}
