//! Exponential backoff with jitter, bounded in number of attempts and in total time. Dropping the future
//! cancels the wait immediately.

use std::time::Duration;

use ilmenite_base::RetryPolicy;
use ilmenite_store::{Error, Result};
use tokio::time::Instant;

use crate::metrics::METRICS;

/// The maximum number of attempts of any operation, however short the waits between them.
const MAX_ATTEMPTS: u32 = 500;

/// The reason for a backoff. The delay grows separately for each reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BackoffReason {
    /// The region cache was stale, and the next attempt uses refreshed routing information.
    Region,
    /// The region is temporarily unavailable because of a leader election, merge or recovery.
    Settle,
    /// The store is overloaded and asks clients to back off.
    Busy,
    /// A connection failed, or PD is unavailable.
    Network,
    /// Another transaction's lock blocks the request.
    Lock,
}

const REASONS: usize = 5;

impl BackoffReason {
    fn index(self) -> usize {
        match self {
            BackoffReason::Region => 0,
            BackoffReason::Settle => 1,
            BackoffReason::Busy => 2,
            BackoffReason::Network => 3,
            BackoffReason::Lock => 4,
        }
    }

    /// Returns the initial and maximum delay for this reason. The operation's `Backoff` limits the number of
    /// attempts.
    const fn waits(self) -> RetryPolicy {
        let (first_ms, longest_ms) = match self {
            BackoffReason::Region => (1, 200),
            BackoffReason::Settle => (10, 500),
            BackoffReason::Busy => (50, 2000),
            BackoffReason::Network => (20, 1000),
            BackoffReason::Lock => (2, 100),
        };
        RetryPolicy::endless(Duration::from_millis(first_ms), Duration::from_millis(longest_ms))
    }
}

pub(crate) struct Backoff {
    what: &'static str,
    /// The limits on attempts and elapsed time, shared by all backoff reasons.
    bounds: RetryPolicy,
    began: Instant,
    attempts: u32,
    tries: [u32; REASONS],
}

impl Backoff {
    pub(crate) fn new(what: &'static str, limit: Duration) -> Self {
        Backoff {
            what,
            bounds: RetryPolicy {
                max_attempts: MAX_ATTEMPTS,
                max_elapsed: limit,
                ..RetryPolicy::endless(Duration::ZERO, Duration::ZERO)
            },
            began: Instant::now(),
            attempts: 0,
            tries: [0; REASONS],
        }
    }

    pub(crate) fn remaining(&self) -> Duration {
        self.bounds.max_elapsed.saturating_sub(self.began.elapsed())
    }

    /// Sleeps before the next attempt, or fails with the error `last` if the retry limits are reached.
    /// `reason` is the label of the retry metric.
    pub(crate) async fn wait(&mut self, pause: BackoffReason, reason: &str, last: Error) -> Result<()> {
        self.wait_at_least(pause, Duration::ZERO, reason, last).await
    }

    /// Like `wait`, but extends the backoff by `least`, the delay that the store requested.
    pub(crate) async fn wait_at_least(
        &mut self,
        pause: BackoffReason,
        least: Duration,
        reason: &str,
        last: Error,
    ) -> Result<()> {
        METRICS.retries.with_label_values(&[reason]).inc();
        self.attempts += 1;
        let tries = &mut self.tries[pause.index()];
        *tries += 1;
        let wait = pause.waits().delay(*tries) + least;
        if !self.bounds.allows(self.attempts, self.began.elapsed()) {
            return Err(self.final_error(last));
        }
        tokio::time::sleep(wait.min(self.remaining())).await;
        Ok(())
    }

    /// Returns the final error after retries are exhausted. An `Unavailable` error gains the operation name,
    /// attempt count and elapsed time.
    pub(crate) fn final_error(&self, last: Error) -> Error {
        match last {
            Error::Unavailable(text) => Error::Unavailable(format!(
                "{} failed after {} attempts in {} ms: {text}",
                self.what,
                self.attempts,
                self.began.elapsed().as_millis()
            )),
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cause() -> Error {
        Error::Unavailable("the last straw".into())
    }

    #[tokio::test(start_paused = true)]
    async fn time_limit_ends_retries_and_reports_the_last_error() {
        let mut backoff = Backoff::new("get", Duration::from_secs(2));
        backoff
            .wait(BackoffReason::Network, "test", cause())
            .await
            .unwrap();
        tokio::time::advance(Duration::from_secs(2)).await;
        let error = backoff
            .wait(BackoffReason::Network, "test", cause())
            .await
            .unwrap_err();
        let text = error.to_string();
        assert!(text.contains("get failed after 2 attempts"), "{text}");
        assert!(text.contains("the last straw"), "{text}");
        assert_eq!(error.class(), ilmenite_base::ErrorClass::Transient);
    }

    #[tokio::test(start_paused = true)]
    async fn attempt_limit_ends_retries_and_keeps_the_error_class() {
        let mut backoff = Backoff::new("get", Duration::from_secs(3600));
        let full = || Error::DiskFull("store 1".into());
        let mut waits = 0;
        let error = loop {
            match backoff.wait(BackoffReason::Region, "test", full()).await {
                Ok(()) => waits += 1,
                Err(e) => break e,
            }
        };
        assert_eq!(waits, MAX_ATTEMPTS - 1);
        assert_eq!(error.class(), ilmenite_base::ErrorClass::Resource);
    }

    #[tokio::test(start_paused = true)]
    async fn delays_grow_and_respect_the_requested_minimum() {
        let mut backoff = Backoff::new("get", Duration::from_secs(3600));
        let mut last = Duration::ZERO;
        for _ in 0..12 {
            let began = tokio::time::Instant::now();
            backoff.wait(BackoffReason::Busy, "test", cause()).await.unwrap();
            last = began.elapsed();
        }
        assert!(
            (Duration::from_millis(1000)..=Duration::from_millis(2001)).contains(&last),
            "{last:?}"
        );
        let began = tokio::time::Instant::now();
        let least = Duration::from_secs(5);
        backoff
            .wait_at_least(BackoffReason::Region, least, "test", cause())
            .await
            .unwrap();
        assert!(began.elapsed() >= least);
    }
}
