//! Limits throughput in bytes per second. It throttles a job's ingestion on this node
//! (`tidb_ddl_reorg_max_write_speed`) and the reads of consistency checks.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The maximum duration of a single wait, so that a changed limit or a cancellation takes effect promptly.
const MAX_WAIT: Duration = Duration::from_millis(200);

/// A token bucket that may go into debt: a batch of any size passes immediately, and the next batch waits
/// until the debt is repaid.
#[derive(Debug, Default)]
pub struct ByteRateLimiter {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The rate limit. Zero means unlimited.
    bytes_per_second: u64,
    /// The earliest time at which the next batch may pass.
    free_at: Option<Instant>,
}

impl ByteRateLimiter {
    pub fn set_rate(&self, bytes_per_second: u64) {
        let mut state = self.state.lock();
        if state.bytes_per_second != bytes_per_second {
            state.bytes_per_second = bytes_per_second;
            // Clear the debt from the old rate, so that raising the limit takes effect immediately.
            state.free_at = None;
        }
    }

    /// Tries to admit a batch of `bytes`. Returns `None` if it is admitted, and otherwise the time to wait
    /// before retrying. A batch of any size is admitted whole, and delays the next batch accordingly.
    pub fn take(&self, bytes: u64) -> Option<Duration> {
        let mut state = self.state.lock();
        if state.bytes_per_second == 0 {
            return None;
        }
        let now = Instant::now();
        if let Some(wait) = state
            .free_at
            .and_then(|at| at.checked_duration_since(now))
            .filter(|w| !w.is_zero())
        {
            return Some(wait.min(MAX_WAIT));
        }
        let seconds = bytes as f64 / state.bytes_per_second as f64;
        state.free_at = Some(now + Duration::from_secs_f64(seconds.min(86_400.0)));
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admits_the_first_batch_and_resets_when_the_rate_changes() {
        let limiter = ByteRateLimiter::default();
        assert_eq!(limiter.take(u64::MAX), None, "no limit");
        limiter.set_rate(1);
        assert_eq!(limiter.take(1 << 40), None, "the first goes out at once");
        assert_eq!(limiter.take(1), Some(MAX_WAIT));
        limiter.set_rate(1);
        assert_eq!(limiter.take(1), Some(MAX_WAIT), "the same rate changes nothing");
        limiter.set_rate(1 << 40);
        assert_eq!(limiter.take(1), None);
        limiter.set_rate(0);
        assert_eq!(limiter.take(1 << 40), None);
    }
}
