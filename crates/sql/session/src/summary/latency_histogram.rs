//! A histogram of execution times that sessions update without a lock.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Each power of two has this many buckets of equal width, so a quantile is at most 1/16 too high.
const BUCKETS: usize = 16;
/// The histogram covers 2^12 ns (4 µs) to 2^44 ns (almost 5 hours). Other times count as the nearest limit.
const MIN_EXPONENT: usize = 12;
const EXPONENTS: usize = 32;

/// The buckets of each power of two are allocated on first use, because a statement's times span only a few.
#[derive(Default)]
pub(super) struct LatencyHistogram([OnceLock<Box<[AtomicU64; BUCKETS]>>; EXPONENTS]);

impl LatencyHistogram {
    pub(super) fn record(&self, nanos: u64) {
        self.add(nanos, 1);
    }

    fn add(&self, nanos: u64, count: u64) {
        let nanos = nanos.clamp(1 << MIN_EXPONENT, (1 << (MIN_EXPONENT + EXPONENTS)) - 1);
        let exponent = nanos.ilog2();
        let bucket = (nanos >> (exponent - BUCKETS.ilog2())) as usize % BUCKETS;
        self.0[exponent as usize - MIN_EXPONENT].get_or_init(Box::default)[bucket].fetch_add(count, Relaxed);
    }

    /// Returns the longest time and the count of each bucket, in ascending order.
    fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        (MIN_EXPONENT..).zip(&self.0).flat_map(|(exponent, counts)| {
            let width = (1_u64 << exponent) / BUCKETS as u64;
            let counts = counts.get().into_iter().flat_map(|counts| counts.iter());
            (BUCKETS as u64 + 1..)
                .zip(counts)
                .map(move |(end, count)| (end * width - 1, count.load(Relaxed)))
        })
    }

    pub(super) fn merge(&self, other: &LatencyHistogram) {
        other.buckets().for_each(|(nanos, count)| self.add(nanos, count));
    }

    /// Returns a time that at least `per_mille` thousandths of the executions did not exceed.
    pub(super) fn quantile(&self, per_mille: u64) -> u64 {
        let total: u64 = self.buckets().map(|(_, count)| count).sum();
        let (rank, mut seen) = ((total * per_mille).div_ceil(1000), 0);
        let found = self.buckets().find(|(_, count)| {
            seen += count;
            seen >= rank
        });
        found.map_or(0, |(nanos, _)| nanos)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_of_merged_histograms_are_at_most_a_sixteenth_too_high() {
        let halves = [LatencyHistogram::default(), LatencyHistogram::default()];
        (2..1000).for_each(|millis| halves[millis % 2].record(millis as u64 * 1_000_000));
        halves[0].record(0);
        halves[1].record(u64::MAX);
        halves[0].merge(&halves[1]);
        for per_mille in [2, 500, 950, 990, 999] {
            let exact = per_mille * 1_000_000;
            assert!(
                (exact..=exact + exact / 16).contains(&halves[0].quantile(per_mille)),
                "{per_mille}"
            );
        }
    }
}
