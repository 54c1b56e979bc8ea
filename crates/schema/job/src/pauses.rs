//! Records when a job was paused, so that its speed and ETA count only running time. Otherwise a build that
//! runs four hours a night would appear six times slower.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The maximum number of pauses recorded. Older pauses are discarded and then count as running time.
const MAX_PAUSES: usize = 64;

/// A job's pauses, oldest first, in Unix milliseconds on the store's clock.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct PauseHistory(Vec<Range<u64>>);

impl PauseHistory {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn intervals(&self) -> &[Range<u64>] {
        &self.0
    }

    pub fn add(&mut self, pause_ms: Range<u64>) {
        self.0.push(pause_ms);
        self.0.drain(..self.0.len().saturating_sub(MAX_PAUSES));
    }

    /// Returns the number of seconds in `interval_ms` during which the job was not paused.
    pub fn worked_seconds(&self, interval_ms: Range<u64>) -> f64 {
        let within = |other: &Range<u64>| {
            other
                .end
                .min(interval_ms.end)
                .saturating_sub(other.start.max(interval_ms.start))
        };
        within(&interval_ms).saturating_sub(self.0.iter().map(within).sum()) as f64 / 1000.0
    }
}

#[cfg(test)]
#[test]
fn running_time_excludes_pauses() {
    let mut pauses = PauseHistory::default();
    pauses.add(2_000..5_000);
    pauses.add(6_000..9_000);
    let worked = [0..10_000, 3_000..7_000, 9_000..9_500, 3_000..4_000].map(|ms| pauses.worked_seconds(ms));
    assert_eq!(worked, [4.0, 1.0, 0.5, 0.0]);
    (0..100).for_each(|n| pauses.add(n..n + 1));
    assert_eq!(pauses.0.len(), MAX_PAUSES);
}
