//! Defines the project's single retry policy and backoff algorithm for transient failures.

use std::time::Duration;

use tokio::time::Instant;

use crate::rng;

/// Limits on retries. Retrying stops when either the attempt limit or the time limit is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The maximum number of attempts, including the first. It must be at least 1.
    pub max_attempts: u32,
    /// The time after the start of the first attempt beyond which no new attempt starts.
    pub max_elapsed: Duration,
    /// The delay before the second attempt. The delay doubles with each further attempt.
    pub base_delay: Duration,
    /// The maximum delay between attempts.
    pub max_delay: Duration,
}

impl RetryPolicy {
    /// Returns a policy that retries forever. Use it only for background work that lasts as long as the
    /// process and that no caller waits for.
    pub const fn endless(base_delay: Duration, max_delay: Duration) -> Self {
        RetryPolicy {
            max_attempts: u32::MAX,
            max_elapsed: Duration::MAX,
            base_delay,
            max_delay,
        }
    }

    /// Returns whether another attempt may start after `attempts` failures, at `elapsed` after the first
    /// attempt started.
    pub fn allows(&self, attempts: u32, elapsed: Duration) -> bool {
        attempts < self.max_attempts && elapsed < self.max_elapsed
    }

    /// Returns the delay after failed attempt number `attempt`, counted from 1. Half of the delay is random
    /// jitter, so that callers that failed together do not retry together.
    pub fn delay(&self, attempt: u32) -> Duration {
        jittered(self.base_delay, self.max_delay, attempt)
    }

    /// Starts tracking the attempts of one operation.
    pub fn begin(self) -> RetryState {
        RetryState {
            policy: self,
            began: Instant::now(),
            failures: 0,
        }
    }
}

/// The retry state of one operation under a `RetryPolicy`.
#[derive(Debug)]
pub struct RetryState {
    policy: RetryPolicy,
    began: Instant,
    failures: u32,
}

impl RetryState {
    /// Returns the number of the current attempt, counted from 1.
    pub fn number(&self) -> u32 {
        self.failures + 1
    }

    /// Returns the time since the first attempt started.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Records a failed attempt. Returns the delay before the next attempt, or `None` if the policy allows no
    /// more.
    pub fn record_failure(&mut self) -> Option<Duration> {
        self.failures = self.failures.saturating_add(1);
        let delay = self.policy.delay(self.failures);
        let next_start = self.began.elapsed().saturating_add(delay);
        self.policy.allows(self.failures, next_start).then_some(delay)
    }

    /// Records a failed attempt and sleeps until the next one is due. Returns `false` if the policy allows no
    /// more.
    pub async fn wait_for_retry(&mut self) -> bool {
        match self.record_failure() {
            Some(delay) => {
                tokio::time::sleep(delay).await;
                true
            }
            None => false,
        }
    }
}

/// Computes exponential backoff with jitter. Doubles `base` for each attempt after the first, caps the result
/// at `max`, and returns a random 50–100 % of it.
fn jittered(base: Duration, max: Duration, attempt: u32) -> Duration {
    let doublings = attempt.saturating_sub(1).min(20);
    let full = base.saturating_mul(1 << doublings).min(max);
    full.mul_f64(0.5 + 0.5 * rng::fraction())
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: RetryPolicy = RetryPolicy {
        max_attempts: 3,
        max_elapsed: Duration::from_secs(10),
        base_delay: Duration::from_millis(100),
        max_delay: Duration::from_secs(2),
    };

    #[test]
    fn retries_are_limited_by_attempts_and_time() {
        assert!(POLICY.allows(2, Duration::from_secs(9)));
        assert!(!POLICY.allows(3, Duration::ZERO));
        assert!(!POLICY.allows(1, Duration::from_secs(10)));
    }

    #[test]
    fn delays_double_to_the_maximum_and_are_half_random() {
        for (attempt, full_ms) in [(1, 100), (2, 200), (5, 1600), (6, 2000), (40, 2000)] {
            let full = Duration::from_millis(full_ms);
            let delay = POLICY.delay(attempt);
            assert!(delay >= full / 2 && delay <= full, "{attempt}: {delay:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_are_numbered_from_one_and_stop_at_the_limit() {
        let mut attempts = POLICY.begin();
        assert_eq!(attempts.number(), 1);
        assert!(attempts.wait_for_retry().await);
        assert!(attempts.elapsed() >= POLICY.base_delay / 2);
        assert_eq!(attempts.number(), 2);
        assert!(attempts.wait_for_retry().await);
        assert!(!attempts.wait_for_retry().await, "three in all");
    }

    #[tokio::test(start_paused = true)]
    async fn no_attempt_starts_after_the_time_limit() {
        let patient = RetryPolicy {
            max_attempts: u32::MAX,
            ..POLICY
        };
        let mut attempts = patient.begin();
        while attempts.wait_for_retry().await {
            assert!(attempts.elapsed() < POLICY.max_elapsed);
        }
        let last = POLICY.max_elapsed - POLICY.max_delay;
        assert!(attempts.elapsed() >= last, "{:?}", attempts.elapsed());
        let endless = RetryPolicy::endless(POLICY.base_delay, POLICY.max_delay);
        let mut attempts = endless.begin();
        for _ in 0..1000 {
            assert!(attempts.wait_for_retry().await);
        }
    }
}
