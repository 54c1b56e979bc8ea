//! `wait_timeout`: a client that sends no command.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// How long a connection has been waiting for its client. The timer stays where it was set as long as it fires early
/// enough, and is moved when it has fired.
pub(crate) struct Idle {
    began: Instant,
    limit: Duration,
    timer: Pin<Box<Sleep>>,
}

impl Idle {
    pub(crate) fn new(limit: Duration) -> Self {
        Idle {
            began: Instant::now(),
            limit,
            timer: Box::pin(tokio::time::sleep(limit)),
        }
    }

    /// The waiting begins.
    pub(crate) fn begin(&mut self, limit: Duration) {
        self.began = Instant::now();
        self.limit = limit;
        let deadline = self.began + limit;
        if self.timer.deadline() > deadline {
            self.timer.as_mut().reset(deadline);
        }
    }

    /// Returns once it has lasted too long.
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
