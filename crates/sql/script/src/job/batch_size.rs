//! Adapts the number of rows in a batch to the time for which it holds its locks.

use std::time::Duration;

/// The duration above which a batch is made smaller, because it may delay the writers of its rows for that long.
const BATCH_TIME: Duration = Duration::from_millis(50);
/// The size of the first batch, before the speed is known.
const FIRST_BATCH_ROWS: usize = 128;

pub(super) struct BatchSize {
    pub rows: usize,
    max_rows: usize,
    /// The time of the previous batch, if it was too slow and twice as large.
    before_halving: Option<Duration>,
    /// The time that a batch takes regardless of its size, as far as it is known.
    fixed_time: Duration,
}

impl BatchSize {
    pub(super) fn new(max_rows: usize) -> BatchSize {
        BatchSize {
            rows: max_rows.min(FIRST_BATCH_ROWS),
            max_rows,
            before_halving: None,
            fixed_time: Duration::ZERO,
        }
    }

    /// Records the time of a successful batch of `rows`.
    pub(super) fn adapt(&mut self, rows: usize, time: Duration) {
        if rows > self.rows {
            // The batch began before the size was halved.
            return;
        }
        self.fixed_time = match self.before_halving.take() {
            // Smaller batches would only repeat a cost that does not depend on their rows.
            Some(before) if time > before * 3 / 4 => time,
            _ => self.fixed_time.min(time),
        };
        if time > BATCH_TIME.max(2 * self.fixed_time) {
            (self.rows, self.before_halving) = (self.rows.div_ceil(2), Some(time));
        } else {
            self.rows = self.max_rows.min(self.rows + self.rows.div_ceil(2));
        }
    }
}

#[cfg(test)]
#[test]
fn size_follows_the_cost_of_the_rows_and_ignores_a_fixed_cost() {
    for (fixed_ms, row_micros, expected) in [(0, 10, 2000..=2000), (0, 2000, 12..=40), (900, 10, 2000..=2000)]
    {
        let mut size = BatchSize::new(2000);
        for _ in 0..40 {
            size.adapt(
                size.rows,
                Duration::from_micros(fixed_ms * 1000 + row_micros * size.rows as u64),
            );
        }
        assert!(expected.contains(&size.rows), "{fixed_ms} ms: {}", size.rows);
    }
}
