//! Summary statistics and latency histograms.

/// The median, minimum and maximum of repeated measurements.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Summary {
    pub median: f64,
    pub min: f64,
    pub max: f64,
}

impl Summary {
    /// Summarizes the measurements. Returns `None` if `runs` is empty.
    pub(crate) fn of(runs: &[f64]) -> Option<Summary> {
        let mut sorted = runs.to_vec();
        sorted.sort_by(f64::total_cmp);
        let (min, max) = (*sorted.first()?, *sorted.last()?);
        Some(Summary {
            median: median_of_sorted(&sorted),
            min,
            max,
        })
    }
}

fn median_of_sorted(sorted: &[f64]) -> f64 {
    let middle = sorted.len() / 2;
    if sorted.len() % 2 == 1 {
        sorted[middle]
    } else {
        (sorted[middle - 1] + sorted[middle]) / 2.0
    }
}

/// The number of histogram buckets per power of two, which gives a resolution of about 3 %.
const STEPS: u64 = 32;

/// A histogram of latencies in microseconds, accurate to about 3 %. The maximum is exact.
#[derive(Debug, Clone, Default)]
pub(crate) struct Histogram {
    counts: Vec<u64>,
    total: u64,
    max_us: u64,
}

fn slot_of(us: u64) -> usize {
    if us < STEPS {
        return us as usize;
    }
    let shift = us.ilog2() - STEPS.ilog2();
    (u64::from(shift) * STEPS + (us >> shift)) as usize
}

/// Returns the largest value that falls into a bucket.
fn top_of(slot: usize) -> u64 {
    let slot = slot as u64;
    if slot < 2 * STEPS {
        return slot;
    }
    let shift = slot / STEPS - 1;
    (((slot % STEPS + STEPS) + 1) << shift) - 1
}

impl Histogram {
    pub(crate) fn record(&mut self, us: u64) {
        let slot = slot_of(us);
        if slot >= self.counts.len() {
            self.counts.resize(slot + 1, 0);
        }
        self.counts[slot] += 1;
        self.total += 1;
        self.max_us = self.max_us.max(us);
    }

    pub(crate) fn max_ms(&self) -> f64 {
        self.max_us as f64 / 1e3
    }

    /// Returns the latency in milliseconds at the quantile `share` (0 to 1), or zero if the histogram is
    /// empty.
    pub(crate) fn percentile_ms(&self, share: f64) -> f64 {
        let wanted = (self.total as f64 * share).ceil() as u64;
        let mut seen = 0;
        for (slot, count) in self.counts.iter().enumerate() {
            seen += count;
            if seen >= wanted && *count > 0 {
                return top_of(slot).min(self.max_us) as f64 / 1e3;
            }
        }
        0.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_of_odd_and_even_counts() {
        assert_eq!(Summary::of(&[]), None);
        let odd = Summary::of(&[3.0, 1.0, 2.0]).unwrap();
        assert_eq!((odd.median, odd.min, odd.max), (2.0, 1.0, 3.0));
        assert_eq!(Summary::of(&[4.0, 1.0, 3.0, 2.0]).unwrap().median, 2.5);
    }

    #[test]
    fn histogram_buckets_are_ordered_and_bound_their_values() {
        let mut before = None;
        for us in (0..100_000).chain([u64::MAX / 2, u64::MAX]) {
            let slot = slot_of(us);
            assert!(before.is_none_or(|b| b <= slot), "{us}");
            before = Some(slot);
            if us < 1 << 40 {
                let top = top_of(slot);
                assert!(top >= us && top as f64 <= us as f64 * 1.04 + 1.0, "{us}: {top}");
            }
        }
    }

    #[test]
    fn percentiles_are_approximate_and_the_maximum_is_exact() {
        let mut all = Histogram::default();
        (1..=10_000).for_each(|us| all.record(us));
        assert_eq!(all.total, 10_000);
        assert_eq!(all.max_ms(), 10.0);
        let p99 = all.percentile_ms(0.99);
        assert!((9.9..10.0).contains(&p99), "{p99}");
        let p50 = all.percentile_ms(0.5);
        assert!((5.0..5.2).contains(&p50), "{p50}");
        assert_eq!(Histogram::default().percentile_ms(0.99), 0.0);
    }
}
