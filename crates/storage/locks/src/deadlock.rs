//! Deadlock detection. The wait-for graph is not stored: its edges are the current blockers of each waiter.

use ahash::AHashMap;
use bytes::Bytes;
use ilmenite_store::{DeadlockCost, Error, LockWait, Timestamp};

use crate::metrics::METRICS;
use crate::state::{State, Waiter};

/// An edge of the wait-for graph.
#[derive(Clone, Copy)]
struct Edge<'s> {
    key: &'s Bytes,
    waiter: &'s Waiter,
    holder: Timestamp,
}

impl Edge<'_> {
    fn report(&self) -> LockWait {
        LockWait {
            waiter: self.waiter.txn,
            holder: self.holder,
            key: self.key.clone(),
            waited: self.waiter.since.elapsed(),
        }
    }
}

impl State {
    /// Fails one request in each cycle through `txn`. The victim has the lowest cost, and among equals it is
    /// the first in the cycle, which starts with `txn`.
    pub(crate) fn resolve_deadlocks(&mut self, txn: Timestamp) {
        while let Some(mut cycle) = self.cycle_through(txn) {
            let cheapest = (0..cycle.len()).min_by_key(|at| cycle[*at].waiter.cost);
            cycle.rotate_left(cheapest.unwrap_or(0));
            let (key, id) = (cycle[0].key.clone(), cycle[0].waiter.id);
            let error = Error::Deadlock {
                key: key.to_vec(),
                waiting_for: cycle[0].holder,
                cycle: cycle.iter().map(Edge::report).collect(),
            };
            if let Some(victim) = self.dequeue(&key, id) {
                if victim.cost != DeadlockCost::Nothing {
                    METRICS.deadlocks.inc();
                    self.ranges.note_deadlock(&key);
                }
                let _ = victim.outcome.send(Err(error));
            }
            self.wake(&key);
        }
    }

    fn edges<'s>(&self, key: &'s Bytes, waiter: &'s Waiter) -> impl Iterator<Item = Edge<'s>> {
        let blockers = self.blockers(waiter.txn, key, waiter.kind, waiter.id).into_iter();
        blockers
            .filter(|owner| !owner.is_commit())
            .map(move |owner| Edge {
                key,
                waiter,
                holder: owner.txn,
            })
    }

    /// Returns a shortest cycle through `start`, by breadth-first search.
    fn cycle_through(&self, start: Timestamp) -> Option<Vec<Edge<'_>>> {
        let mut reached_by: AHashMap<Timestamp, Edge<'_>> = AHashMap::new();
        let mut frontier = std::collections::VecDeque::from([start]);
        while let Some(txn) = frontier.pop_front() {
            for edge in self
                .waiters_of(txn)
                .flat_map(|(key, waiter)| self.edges(key, waiter))
            {
                if edge.holder == start {
                    let previous = |edge: &Edge<'_>| reached_by.get(&edge.waiter.txn).copied();
                    let mut cycle: Vec<_> = std::iter::successors(Some(edge), previous).collect();
                    cycle.reverse();
                    return Some(cycle);
                }
                reached_by.entry(edge.holder).or_insert_with(|| {
                    frontier.push_back(edge.holder);
                    edge
                });
            }
        }
        None
    }

    /// Returns each waiting request with one of its blockers.
    pub(crate) fn waits(&self) -> Vec<LockWait> {
        let mut waits = Vec::new();
        for (key, queue) in &self.queues {
            let edges = queue.iter().filter_map(|waiter| self.edges(key, waiter).next());
            waits.extend(edges.map(|edge| edge.report()));
        }
        waits
    }
}
