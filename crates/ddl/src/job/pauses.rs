//! When a job stood still: a build that works four hours a night is not six times slower for it.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Older ones are forgotten, and count as work then.
const KEPT: usize = 64;

/// In milliseconds since 1970 of the store's time, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Pauses(Vec<Range<u64>>);

impl Pauses {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, pause_ms: Range<u64>) {
        self.0.push(pause_ms);
        self.0.drain(..self.0.len().saturating_sub(KEPT));
    }

    /// How much of that while is not in any of them.
    pub(crate) fn worked_seconds(&self, while_ms: Range<u64>) -> f64 {
        let within = |other: &Range<u64>| {
            other
                .end
                .min(while_ms.end)
                .saturating_sub(other.start.max(while_ms.start))
        };
        within(&while_ms).saturating_sub(self.0.iter().map(within).sum()) as f64 / 1000.0
    }
}

#[cfg(test)]
#[test]
fn pauses_are_no_work() {
    let mut pauses = Pauses::default();
    pauses.add(2_000..5_000);
    pauses.add(6_000..9_000);
    let worked = [0..10_000, 3_000..7_000, 9_000..9_500, 3_000..4_000].map(|ms| pauses.worked_seconds(ms));
    assert_eq!(worked, [4.0, 1.0, 0.5, 0.0]);
    (0..100).for_each(|n| pauses.add(n..n + 1));
    assert_eq!(pauses.0.len(), KEPT);
}
