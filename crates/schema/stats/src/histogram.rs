//! Builds a column's most frequent values (TopN) and equi-depth histogram from a sample.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::{Bucket, FrequentValue};

/// The limits on how much detail is collected for each column.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct StatisticsDetail {
    pub frequent: usize,
    pub buckets: usize,
    /// The maximum number of sampled rows from which frequent values and buckets are built.
    pub samples: usize,
    /// The maximum fraction of the table's rows that is sampled.
    pub sample_rate: f64,
}

impl Default for StatisticsDetail {
    fn default() -> Self {
        StatisticsDetail {
            frequent: 100,
            buckets: 256,
            samples: 100_000,
            sample_rate: 1.0,
        }
    }
}

impl StatisticsDetail {
    /// Halves the number of frequent values and buckets. Returns `None` if they cannot be reduced further.
    pub(crate) fn coarser(self) -> Option<StatisticsDetail> {
        (self.frequent + self.buckets > 1).then_some(StatisticsDetail {
            frequent: self.frequent / 2,
            buckets: self.buckets / 2,
            ..self
        })
    }
}

/// The minimum number of occurrences in a sample from which a value's frequency can be extrapolated to the
/// table.
const ENOUGH: usize = 8;

/// A distinct value in the sample and its number of occurrences.
struct ValueCount<'s> {
    value: &'s [u8],
    count: usize,
}

/// A sample of a column's non-NULL values, with the totals for the whole table.
pub(crate) struct ColumnSample<'s> {
    /// The sampled values, sorted.
    pub sample: &'s [&'s [u8]],
    /// The number of rows in the table with a non-NULL value.
    pub rows: u64,
    /// The number of distinct non-NULL values in the table.
    pub distinct: u64,
}

impl ColumnSample<'_> {
    pub(crate) fn shape(&self, detail: StatisticsDetail) -> (Vec<FrequentValue>, Vec<Bucket>) {
        let runs = self.sample.chunk_by(|a, b| a == b);
        let runs = runs.map(|run| ValueCount {
            value: run[0],
            count: run.len(),
        });
        let runs: Vec<ValueCount<'_>> = runs.collect();
        let least = self.least_frequent(&runs, detail.frequent);
        let (frequent, others): (Vec<ValueCount<'_>>, Vec<ValueCount<'_>>) = runs
            .into_iter()
            .partition(|run| least.is_some_and(|least| run.count >= least));
        let frequent = frequent.into_iter().map(|run| FrequentValue {
            value: run.value.to_vec(),
            rows: self.in_all(run.count),
        });
        let frequent: Vec<FrequentValue> = frequent.collect();
        let known = frequent.len() + others.len();
        let unseen = self.distinct.saturating_sub(known as u64);
        (frequent, self.buckets(&others, unseen, detail.buckets))
    }

    fn is_whole(&self) -> bool {
        self.sample.len() as u64 == self.rows
    }

    /// Scales a count in the sample to an estimated row count for the table.
    fn in_all(&self, count: usize) -> u64 {
        (count as f64 * self.rows as f64 / self.sample.len().max(1) as f64).round() as u64
    }

    /// Returns the minimum number of occurrences in the sample for a value to enter the TopN list, or `None`
    /// if no value qualifies. If there are at most `most` distinct values, all qualify. Otherwise only those
    /// well above the average count do.
    fn least_frequent(&self, runs: &[ValueCount<'_>], most: usize) -> Option<usize> {
        if runs.len() <= most {
            return Some(1);
        }
        let usual = self.sample.len() / runs.len().max(1);
        let enough = if self.is_whole() { 2 } else { ENOUGH };
        let mut counts: Vec<usize> = runs.iter().map(|run| run.count).collect();
        counts.retain(|count| *count >= enough.max(usual * 2));
        counts.sort_unstable_by_key(|count| Reverse(*count));
        match counts.get(most) {
            // Exclude all values whose count ties at the cutoff, because including them would put more than
            // `most` values in the TopN list.
            Some(next) => counts[..most].iter().rfind(|count| *count > next).copied(),
            None => counts.last().copied(),
        }
    }

    /// Builds equi-depth histogram buckets. The `unseen` distinct values that the sample missed are divided
    /// among the buckets in proportion to the values that each bucket saw exactly once, because many rare
    /// values suggest more unseen ones.
    fn buckets(&self, runs: &[ValueCount<'_>], unseen: u64, most: usize) -> Vec<Bucket> {
        let total: usize = runs.iter().map(|run| run.count).sum();
        let once = |runs: &[ValueCount<'_>]| runs.iter().filter(|run| run.count == 1).count() as f64;
        let rare = once(runs).max(1.0);
        let depth = total.div_ceil(most.max(1)).max(1);
        let mut buckets = Vec::with_capacity(most.min(runs.len()));
        let mut rest = if most == 0 { &[][..] } else { runs };
        while let Some(first) = rest.first() {
            let mut count = 0;
            let ends = rest.iter().position(|run| {
                count += run.count;
                count >= depth
            });
            let (of_bucket, after) = rest.split_at(ends.map_or(rest.len(), |at| at + 1));
            let last = &of_bucket[of_bucket.len() - 1];
            let rows = self.in_all(count);
            let distinct = of_bucket.len() as f64 + unseen as f64 * once(of_bucket) / rare;
            let distinct = (distinct.round() as u64).clamp(1, rows.max(1));
            buckets.push(Bucket {
                low: first.value.to_vec(),
                high: last.value.to_vec(),
                rows,
                distinct,
                at_high: match self.is_whole() || last.count >= ENOUGH {
                    true => self.in_all(last.count),
                    false => rows / distinct,
                },
            });
            rest = after;
        }
        buckets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A bucket as (lowest value, highest value, rows, distinct values).
    type BucketSummary = (u8, u8, u64, u64);

    fn shaped(
        sample: &[u8],
        rows: u64,
        distinct: u64,
        detail: StatisticsDetail,
    ) -> (Vec<(u8, u64)>, Vec<BucketSummary>) {
        let values: Vec<&[u8]> = sample.chunks(1).collect();
        let values = ColumnSample {
            sample: &values,
            rows,
            distinct,
        };
        let (frequent, buckets) = values.shape(detail);
        let frequent = frequent.iter().map(|frequent| (frequent.value[0], frequent.rows));
        let buckets = buckets
            .iter()
            .map(|bucket| (bucket.low[0], bucket.high[0], bucket.rows, bucket.distinct));
        (frequent.collect(), buckets.collect())
    }

    fn detail(frequent: usize, buckets: usize) -> StatisticsDetail {
        StatisticsDetail {
            frequent,
            buckets,
            ..StatisticsDetail::default()
        }
    }

    #[test]
    fn all_values_are_frequent_values_when_there_are_few() {
        let (frequent, buckets) = shaped(b"aabccc", 6, 3, detail(3, 2));
        assert_eq!(frequent, [(b'a', 2), (b'b', 1), (b'c', 3)]);
        assert!(buckets.is_empty());
    }

    #[test]
    fn common_values_go_to_topn_and_the_rest_to_equi_depth_buckets() {
        let (frequent, buckets) = shaped(b"abccccccccdefg", 14, 7, detail(2, 3));
        assert_eq!(frequent, [(b'c', 8)]);
        assert_eq!(
            buckets,
            [(b'a', b'b', 2, 2), (b'd', b'e', 2, 2), (b'f', b'g', 2, 2)]
        );
        // Three values tie as the most common, but the TopN list holds only two, so none of them is included.
        let (frequent, _) = shaped(b"aaabbbcccdefghijklmnopqrst", 26, 20, detail(2, 3));
        assert!(frequent.is_empty(), "{frequent:?}");
    }

    #[test]
    fn unseen_values_are_assigned_to_buckets_with_singletons() {
        // The sample is a tenth of the rows, and no value occurs often enough to be frequent.
        let (frequent, buckets) = shaped(b"aabbcdef", 80, 36, detail(2, 2));
        assert!(frequent.is_empty(), "{frequent:?}");
        assert_eq!(buckets, [(b'a', b'b', 40, 2), (b'c', b'f', 40, 34)]);
    }

    #[test]
    fn empty_sample_or_zero_limits_give_empty_statistics() {
        assert_eq!(shaped(b"", 0, 0, detail(2, 2)), (vec![], vec![]));
        assert_eq!(shaped(b"abc", 3, 3, detail(0, 0)), (vec![], vec![]));
    }
}
