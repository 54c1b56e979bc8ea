//! Enforces `wait_timeout` on connections that send no command.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// Tracks how long a connection has been waiting for a command. Resetting the timer on every command would be
/// costly, so the timer keeps its earlier deadline. If it fires before the current wait has timed out, it is
/// rescheduled.
pub(crate) struct IdleTimer {
    began: Instant,
    limit: Duration,
    timer: Pin<Box<Sleep>>,
}

impl IdleTimer {
    pub(crate) fn new(limit: Duration) -> Self {
        IdleTimer {
            began: Instant::now(),
            limit,
            timer: Box::pin(tokio::time::sleep(limit)),
        }
    }

    /// Starts a new wait for a command, with `limit` as its timeout.
    pub(crate) fn begin(&mut self, limit: Duration) {
        self.began = Instant::now();
        self.limit = limit;
        let deadline = self.began + limit;
        if self.timer.deadline() > deadline {
            self.timer.as_mut().reset(deadline);
        }
    }

    /// Completes when the current wait has exceeded its limit.
    pub(crate) async fn timeout(&mut self) {
        loop {
            self.timer.as_mut().await;
            let deadline = self.began + self.limit;
            if deadline <= Instant::now() {
                return;
            }
            self.timer.as_mut().reset(deadline);
        }
    }
}
