//! The in-memory state with which nodes share AUTO_INCREMENT counters.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::request::{CONCURRENT_ID_REQUESTS, IdOperation, IdTransport};

const RATE_WINDOW: Duration = Duration::from_secs(1);
/// The number of requests in one window from which values are reserved in advance.
const BUSY_REQUESTS: u64 = 32;

#[derive(Default)]
pub(super) struct SharedCounter {
    pub state: Mutex<State>,
    /// An update of the counter without a block holds this lock in shared mode, and a reservation exclusively. A value
    /// above a block therefore never precedes the values in it.
    pub gate: tokio::sync::RwLock<()>,
}

#[derive(Default)]
pub(super) struct State {
    pub block: Option<Block>,
    window_start: Option<Instant>,
    /// The numbers of requests in the current and the previous window.
    requests: [u64; 2],
}

/// The reserved values after `last`, up to and including `end`.
#[derive(Clone, Copy)]
pub(super) struct Block {
    pub last: u64,
    pub end: u64,
    /// See `Permit::generation`.
    pub generation: u64,
}

impl State {
    /// Counts a request, and returns the number of values that are worth reserving in advance.
    pub(super) fn count_request(&mut self, now: Instant) -> u64 {
        let age = now - *self.window_start.get_or_insert(now);
        if age >= RATE_WINDOW {
            let previous = if age < 2 * RATE_WINDOW {
                self.requests[0]
            } else {
                0
            };
            (self.window_start, self.requests) = (Some(now), [0, previous]);
        }
        self.requests[0] += 1;
        self.requests[0]
            .max(self.requests[1])
            .saturating_sub(BUSY_REQUESTS)
    }

    pub(super) fn take(&mut self, operation: IdOperation, permit: Permit) -> Option<u64> {
        let block = self
            .block
            .as_mut()
            .filter(|block| block.generation == permit.generation)?;
        let (result, last) = operation
            .applied_after(block.last)
            .filter(|(_, last)| *last <= block.end)?;
        block.last = last;
        self.block.take_if(|block| block.last == block.end);
        Some(result)
    }
}

/// The owner's right to use its blocks for one request.
#[derive(Clone, Copy)]
pub(super) struct Permit {
    /// A number that changes when another node may have updated a counter.
    pub(super) generation: u64,
}

/// The owner's last reading of the bypass row.
pub(super) struct Reading {
    /// The term, and the row.
    pub(super) seen: (u64, Option<Bytes>),
    pub(super) generation: u64,
    pub(super) allows_blocks: bool,
    pub(super) expires: Instant,
}

pub(crate) struct ClusterIds {
    pub(super) transport: OnceLock<Arc<dyn IdTransport>>,
    pub(super) slots: Semaphore,
    pub(super) owner_address: Mutex<Option<Arc<str>>>,
    /// The time until which this node bypasses the owner.
    pub(super) bypass_end: Mutex<Option<Instant>>,
    pub(super) reading: Mutex<Option<Reading>>,
    /// The lock that lets concurrent requests share one access to the bypass row.
    pub(super) turn: tokio::sync::Mutex<()>,
}

impl Default for ClusterIds {
    fn default() -> Self {
        ClusterIds {
            transport: OnceLock::new(),
            slots: Semaphore::new(CONCURRENT_ID_REQUESTS),
            owner_address: Mutex::default(),
            bypass_end: Mutex::default(),
            reading: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }
}

impl ClusterIds {
    pub(super) fn current_bypass(&self) -> Option<Instant> {
        self.bypass_end.lock().filter(|end| Instant::now() < *end)
    }

    /// Returns the permit according to the last reading, or `None` if that is too old for a request that `began`.
    pub(super) fn cached_permit(&self, epoch: u64, began: Instant) -> Option<Option<Permit>> {
        let reading = self.reading.lock();
        let reading = reading
            .as_ref()
            .filter(|reading| reading.seen.0 == epoch && began < reading.expires)?;
        Some(reading.allows_blocks.then_some(Permit {
            generation: reading.generation,
        }))
    }
}
