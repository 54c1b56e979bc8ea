//! Counts the distinct values of each column prefix of an index while the index is ingested.
//!
//! Entries pass through in sorted order, so counting is almost free. A new index thus becomes public with the
//! cardinalities that the planner needs most.

use ilmenite_base::background;
use ilmenite_catalog::IndexInfo;
use ilmenite_codec::key::INDEX_PREFIX_LEN;
use ilmenite_codec::memcomparable::{BYTES_FLAG, INT_FLAG, UINT_FLAG, skip_one};
use ilmenite_store::KvBatch;
use ilmenite_store::key_order::common_prefix_len;
use serde::{Deserialize, Serialize};

/// The length of an encoded integer in a key, including its flag byte.
const NUMBER_BYTES: usize = 9;

/// The distinct-value counts of a range of index entries. The counts of adjacent ranges can be combined.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DistinctCounts {
    /// The number of distinct values of the first column, of the first two columns, and so on. Empty if the
    /// range has no entries.
    pub counts: Vec<u64>,
    /// The keys of the first and last entries of the range, without the index prefix.
    first: Vec<u8>,
    last: Vec<u8>,
}

/// For each index column, whether it is descending, in which case its bytes are inverted in keys.
pub(crate) struct KeyColumns(Vec<bool>);

impl KeyColumns {
    /// Returns `None` for an index that does not have exactly one entry per row, because its counts would not
    /// describe the table's columns.
    pub(crate) fn for_index(index: &IndexInfo) -> Option<Self> {
        let columns = index.columns.iter().map(|column| column.descending);
        index.has_each_row().then(|| KeyColumns(columns.collect()))
    }

    /// Returns the number of leading columns that are equal in both keys. `inverse` is a scratch buffer for
    /// decoding descending columns.
    #[inline(always)]
    fn equal_prefix_columns(&self, a: &[u8], b: &[u8], inverse: &mut Vec<u8>) -> usize {
        let (common, mut end, mut shared) = (common_prefix_len(a, b), 0, 0);
        while shared < self.0.len() && end < common {
            let descending = self.0[shared];
            end += match if descending { !a[end] } else { a[end] } {
                INT_FLAG | UINT_FLAG => NUMBER_BYTES,
                // An encoded string is at least this long. Most strings differ within these bytes, which
                // avoids searching for the string's end.
                BYTES_FLAG if end + NUMBER_BYTES > common => NUMBER_BYTES,
                _ => value_bytes(&a[end..], descending, inverse),
            };
            shared += usize::from(end <= common);
        }
        shared
    }
}

/// Returns the encoded length of the first value in `key`, or a length greater than the key's if no value can
/// be decoded.
fn value_bytes(key: &[u8], descending: bool, inverse: &mut Vec<u8>) -> usize {
    inverse.clear();
    if descending {
        inverse.extend(key.iter().map(|byte| !byte));
    }
    skip_one(if descending { inverse } else { key }).unwrap_or(key.len() + 1)
}

impl DistinctCounts {
    /// Counts a batch of entries, which must sort after all entries counted so far.
    pub(crate) fn add(&mut self, columns: &KeyColumns, entries: &KvBatch) {
        if entries.is_empty() {
            return;
        }
        let key_at = |at: usize| &entries.key(at)[INDEX_PREFIX_LEN..];
        if self.counts.is_empty() {
            self.counts = vec![1; columns.0.len()];
            (self.first, self.last) = (key_at(0).to_vec(), key_at(0).to_vec());
        }
        // `prefix_counts[n]` counts the entries that share exactly `n` leading columns with the previous
        // entry.
        let (mut prefix_counts, mut inverse) = (vec![0; columns.0.len() + 1], Vec::new());
        let mut last = &self.last[..];
        for at in 0..entries.len() {
            background::yield_periodically(at);
            let key = key_at(at);
            prefix_counts[columns.equal_prefix_columns(last, key, &mut inverse)] += 1;
            last = key;
        }
        self.last = last.to_vec();
        let mut differing = 0;
        for (count, prefix_counts) in self.counts.iter_mut().zip(prefix_counts) {
            differing += prefix_counts;
            *count += differing;
        }
    }

    /// Combines the counts of all ranges of an index. The ranges may be given in any order.
    pub(crate) fn sum(columns: &KeyColumns, mut ranges: Vec<&DistinctCounts>) -> DistinctCounts {
        ranges.retain(|range| !range.counts.is_empty());
        ranges.sort_by(|a, b| a.first.cmp(&b.first));
        let mut sum = DistinctCounts::default();
        for range in ranges {
            if sum.counts.is_empty() {
                sum = range.clone();
                continue;
            }
            // A value that continues across a range boundary is counted only once.
            let same = columns.equal_prefix_columns(&sum.last, &range.first, &mut Vec::new());
            for (at, (count, more)) in sum.counts.iter_mut().zip(&range.counts).enumerate() {
                *count += more - u64::from(at < same);
            }
            sum.last.clone_from(&range.last);
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ilmenite_codec::memcomparable::{NULL_FLAG, encode_bytes, i64_bytes};

    fn int(number: i64) -> Vec<u8> {
        [&[INT_FLAG][..], &i64_bytes(number)].concat()
    }

    fn text(text: &str) -> Vec<u8> {
        let mut value = vec![BYTES_FLAG];
        encode_bytes(text.as_bytes(), &mut value);
        value
    }

    #[test]
    fn distinct_counts_do_not_depend_on_range_boundaries() {
        let columns = KeyColumns(vec![false, true, false]);
        let texts = ["", "a", "b", "12345678", "123456789", "12345678a"].map(text);
        let values = [&texts[..], &[vec![NULL_FLAG]]].concat();
        let mut keys = Vec::new();
        for a in &values {
            for b in [
                int(1),
                int(2),
                text("123456789"),
                text("12345678a"),
                vec![NULL_FLAG],
            ] {
                let b: Vec<u8> = b.iter().map(|byte| !byte).collect();
                // Each combination of column values occurs twice. The row handle at the end makes the keys
                // distinct.
                let key = |n: i64| [&[0; INDEX_PREFIX_LEN][..], a, &b, &int(n / 2), &int(n)].concat();
                keys.extend((0..6).map(key));
            }
        }
        keys.sort();
        for size in [1, 5, 7, 12, 210] {
            let ranges: Vec<DistinctCounts> = keys
                .chunks(size)
                .map(|range| {
                    let mut distinct = DistinctCounts::default();
                    for keys in range.chunks(4).chain([&[][..]]) {
                        let mut batch = KvBatch::new();
                        keys.iter().for_each(|key| batch.push(key, b""));
                        distinct.add(&columns, &batch);
                    }
                    distinct
                })
                .collect();
            let backwards = ranges.iter().rev().collect();
            assert_eq!(
                DistinctCounts::sum(&columns, backwards).counts,
                [7, 35, 105],
                "{size}"
            );
        }
        assert_eq!(
            DistinctCounts::sum(&columns, Vec::new()),
            DistinctCounts::default()
        );
    }
}
