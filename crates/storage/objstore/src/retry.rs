//! Retry policies and retry observers for object store requests. Retries use jitter and are limited in number
//! and time.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::RetryPolicy;

use crate::error::StorageErrorKind;
use crate::metrics::Op;

/// The default retry policy.
pub(crate) const PATIENT: RetryPolicy = RetryPolicy {
    max_attempts: 12,
    max_elapsed: Duration::from_secs(120),
    base_delay: Duration::from_millis(100),
    max_delay: Duration::from_secs(15),
};
/// How long a request may make no progress. A timeout counts as a transient failure.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The retry policy for requests that a user is waiting for, so that a wrong address is reported quickly.
pub(crate) const INTERACTIVE: RetryPolicy = RetryPolicy {
    max_attempts: 3,
    max_elapsed: Duration::from_secs(10),
    base_delay: Duration::from_millis(100),
    max_delay: Duration::from_secs(1),
};
pub(crate) const INTERACTIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// A failed request that will be retried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetryEvent {
    pub op: Op,
    pub path: String,
    /// The number of the failed attempt, starting at 1.
    pub attempt: u32,
    pub max_attempts: u32,
    pub kind: StorageErrorKind,
    /// The object store's error message, with credentials removed.
    pub error: String,
    /// The delay before the next attempt.
    pub next_try_in: Duration,
}

/// Receives every retry, so that a job's status can show ongoing storage problems. It is called on the
/// request's task and must not block.
pub trait RetryObserver: Send + Sync + 'static {
    fn on_retry(&self, event: &RetryEvent);

    /// Called when a request that was reported to `on_retry` has succeeded.
    fn on_recovered(&self, op: Op, path: &str) {
        let _ = (op, path);
    }
}

impl<F: Fn(&RetryEvent) + Send + Sync + 'static> RetryObserver for F {
    fn on_retry(&self, event: &RetryEvent) {
        self(event);
    }
}

pub(crate) type ObserverRef = Arc<dyn RetryObserver>;
