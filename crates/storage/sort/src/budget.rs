//! The memory budget that all index builds on a node share.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::metrics::METRICS;

/// A byte budget shared by all index builds on a node.
///
/// Each unit of work acquires all of its memory in one request, and requests are granted in FIFO order, so
/// they cannot deadlock. Waiting can be cancelled.
#[derive(Clone)]
pub struct MemoryBudget {
    inner: Arc<Inner>,
}

struct Inner {
    state: Mutex<State>,
}

struct State {
    limit: u64,
    held: u64,
    peak: u64,
    waiting: VecDeque<Waiter>,
    next_id: u64,
}

struct Waiter {
    id: u64,
    bytes: u64,
    granted: oneshot::Sender<Result<()>>,
}

/// A snapshot of a memory budget's limit, usage and wait queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BudgetStatus {
    pub limit_bytes: u64,
    pub held_bytes: u64,
    pub peak_bytes: u64,
    pub waiting: usize,
    pub waiting_bytes: u64,
}

impl MemoryBudget {
    pub fn new(limit_bytes: u64) -> MemoryBudget {
        METRICS.memory_limit.set(limit_bytes as i64);
        let state = State {
            limit: limit_bytes,
            held: 0,
            peak: 0,
            waiting: VecDeque::new(),
            next_id: 0,
        };
        MemoryBudget {
            inner: Arc::new(Inner {
                state: Mutex::new(state),
            }),
        }
    }

    /// Returns an equal share of the memory limit for each of `slots` concurrent units of work.
    pub fn share(&self, slots: usize) -> u64 {
        self.inner.state.lock().limit / slots.max(1) as u64
    }

    pub fn status(&self) -> BudgetStatus {
        let state = self.inner.state.lock();
        BudgetStatus {
            limit_bytes: state.limit,
            held_bytes: state.held,
            peak_bytes: state.peak,
            waiting: state.waiting.len(),
            waiting_bytes: state.waiting.iter().map(|waiter| waiter.bytes).sum(),
        }
    }

    /// Changes the limit. Lowering it does not revoke existing grants, but blocks new ones until usage falls
    /// below the limit. Waiting requests that exceed the new limit fail.
    pub fn set_limit(&self, limit_bytes: u64) {
        METRICS.memory_limit.set(limit_bytes as i64);
        let mut state = self.inner.state.lock();
        state.limit = limit_bytes;
        let waiting = std::mem::take(&mut state.waiting);
        for waiter in waiting {
            if waiter.bytes > limit_bytes {
                drop(
                    waiter
                        .granted
                        .send(Err(budget_too_small(waiter.bytes, limit_bytes))),
                );
            } else {
                state.waiting.push_back(waiter);
            }
        }
        state.grant();
    }

    /// Waits until `bytes` bytes are free and all earlier requests have been granted. A request that exceeds
    /// the limit fails immediately.
    pub async fn acquire(&self, bytes: u64, cancel: &CancellationToken) -> Result<MemoryGrant> {
        let (id, granted) = {
            let mut state = self.inner.state.lock();
            if cancel.is_cancelled() {
                return Err(Error::Cancelled);
            }
            if bytes > state.limit {
                return Err(budget_too_small(bytes, state.limit));
            }
            let (sender, receiver) = oneshot::channel();
            let id = state.next_id;
            state.next_id += 1;
            state.waiting.push_back(Waiter {
                id,
                bytes,
                granted: sender,
            });
            state.grant();
            (id, receiver)
        };
        // If this future is dropped or cancelled, the guard removes the request from the queue or releases a
        // grant that was never received.
        let mut queue_guard = BudgetQueueGuard {
            budget: self,
            id,
            bytes,
            granted,
            is_resolved: false,
        };
        let outcome = tokio::select! {
            biased;
            outcome = &mut queue_guard.granted => outcome,
            () = cancel.cancelled() => return Err(Error::Cancelled),
        };
        queue_guard.is_resolved = true;
        match outcome {
            Ok(Ok(())) => Ok(MemoryGrant {
                budget: self.clone(),
                bytes,
            }),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(Error::Bug(
                "a queued memory request was dropped without being granted or rejected".into(),
            )),
        }
    }

    /// Acquires `bytes` bytes if they are free, bypassing the queue. Use this only for optional memory that
    /// the holder releases when other requests are waiting.
    pub fn try_acquire(&self, bytes: u64) -> Option<MemoryGrant> {
        let mut state = self.inner.state.lock();
        state.held = state
            .held
            .checked_add(bytes)
            .filter(|held| *held <= state.limit)?;
        state.peak = state.peak.max(state.held);
        state.grant();
        Some(MemoryGrant {
            budget: self.clone(),
            bytes,
        })
    }

    fn release(&self, bytes: u64) {
        let mut state = self.inner.state.lock();
        state.held = state.held.saturating_sub(bytes);
        state.grant();
    }
}

impl std::fmt::Debug for MemoryBudget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.status().fmt(f)
    }
}

impl State {
    /// Grants requests from the front of the queue while they fit within the limit.
    fn grant(&mut self) {
        while let Some(first) = self.waiting.front() {
            if self.held.saturating_add(first.bytes) > self.limit {
                break;
            }
            let Some(waiter) = self.waiting.pop_front() else {
                break;
            };
            // A cancelled waiter has either left the queue already, or releases the grant in
            // `BudgetQueueGuard::drop`.
            if waiter.granted.send(Ok(())).is_ok() {
                self.held += waiter.bytes;
                self.peak = self.peak.max(self.held);
            }
        }
        METRICS.memory_held.set(self.held as i64);
        METRICS.memory_peak.set(self.peak as i64);
        METRICS.memory_waiters.set(self.waiting.len() as i64);
    }
}

fn budget_too_small(bytes: u64, limit: u64) -> Error {
    Error::BudgetTooSmall {
        what: "one subtask",
        needed: bytes,
        budget: limit,
    }
}

struct BudgetQueueGuard<'a> {
    budget: &'a MemoryBudget,
    id: u64,
    bytes: u64,
    granted: oneshot::Receiver<Result<()>>,
    is_resolved: bool,
}

impl Drop for BudgetQueueGuard<'_> {
    fn drop(&mut self) {
        if self.is_resolved {
            return;
        }
        let mut state = self.budget.inner.state.lock();
        state.waiting.retain(|waiter| waiter.id != self.id);
        if matches!(self.granted.try_recv(), Ok(Ok(()))) {
            state.held = state.held.saturating_sub(self.bytes);
        }
        state.grant();
    }
}

/// Memory acquired from a budget. It is released on drop.
#[derive(Debug)]
pub struct MemoryGrant {
    budget: MemoryBudget,
    bytes: u64,
}

impl MemoryGrant {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Reduces the grant to `bytes` and releases the rest.
    pub fn shrink_to(&mut self, bytes: u64) {
        if bytes < self.bytes {
            self.budget.release(self.bytes - bytes);
            self.bytes = bytes;
        }
    }
}

impl Drop for MemoryGrant {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}
