//! Defines the local clock with which a node tracks its lease.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::Instant;

/// A monotonic clock with an arbitrary origin. It only saves a node from attempting commits that would fail.
/// The store enforces the lease regardless of this clock, which can be wrong: it stops while the machine is
/// suspended.
pub trait Clock: Send + Sync + Debug + 'static {
    fn now(&self) -> Duration;
}

/// The machine's monotonic clock.
#[derive(Debug)]
pub struct SystemClock {
    epoch: Instant,
}

impl SystemClock {
    pub fn new() -> Self {
        SystemClock {
            epoch: Instant::now(),
        }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Duration {
        self.epoch.elapsed()
    }
}
