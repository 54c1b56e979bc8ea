//! How many different values the first columns of an index have: counted while its entries go by in their order, where that costs next
//! to nothing. So an index becomes public with what the planner asks of it first.

use ilmenite_base::background;
use ilmenite_catalog::IndexInfo;
use ilmenite_codec::key::INDEX_PREFIX_LEN;
use ilmenite_codec::memcomparable::{BYTES_FLAG, INT_FLAG, UINT_FLAG, skip_one};
use ilmenite_sort::common_prefix_len;
use ilmenite_store::KvBatch;
use serde::{Deserialize, Serialize};

/// Of an integer in a key, with its flag.
const NUMBER_BYTES: usize = 9;

/// Of a range of entries. Ranges that lie next to each other add up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Distinct {
    /// Of the first column, of the first two, and so on; none: there are no entries.
    pub counts: Vec<u64>,
    /// The keys of the first and of the last entry, without the index's prefix.
    first: Vec<u8>,
    last: Vec<u8>,
}

/// Of each column, whether its bytes are inverted in keys.
pub(crate) struct KeyColumns(Vec<bool>);

impl KeyColumns {
    /// `None`: an index that does not have each row once says little of its columns.
    pub(crate) fn of(index: &IndexInfo) -> Option<Self> {
        let columns = index.columns.iter().map(|column| column.descending);
        index.has_each_row().then(|| KeyColumns(columns.collect()))
    }

    /// How many of the first columns have the same values in both keys. `inverse`: for those of a descending one.
    #[inline]
    fn shared(&self, a: &[u8], b: &[u8], inverse: &mut Vec<u8>) -> usize {
        let (common, mut end, mut shared) = (common_prefix_len(a, b), 0, 0);
        while shared < self.0.len() && end < common {
            let descending = self.0[shared];
            end += match if descending { !a[end] } else { a[end] } {
                INT_FLAG | UINT_FLAG => NUMBER_BYTES,
                // No string is shorter: most differ before their ends have to be looked for.
                BYTES_FLAG if end + NUMBER_BYTES > common => NUMBER_BYTES,
                _ => value_bytes(&a[end..], descending, inverse),
            };
            shared += usize::from(end <= common);
        }
        shared
    }
}

/// Of the first value of a key; more than the key has, if there is none.
fn value_bytes(key: &[u8], descending: bool, inverse: &mut Vec<u8>) -> usize {
    inverse.clear();
    if descending {
        inverse.extend(key.iter().map(|byte| !byte));
    }
    skip_one(if descending { inverse } else { key }).unwrap_or(key.len() + 1)
}

impl Distinct {
    /// More entries, behind the last.
    pub(crate) fn add(&mut self, columns: &KeyColumns, entries: &KvBatch) {
        if entries.is_empty() {
            return;
        }
        let key_at = |at: usize| &entries.key(at)[INDEX_PREFIX_LEN..];
        if self.counts.is_empty() {
            self.counts = vec![1; columns.0.len()];
            (self.first, self.last) = (key_at(0).to_vec(), key_at(0).to_vec());
        }
        // How many entries have so many columns in common with the one before.
        let (mut sharing, mut inverse) = (vec![0; columns.0.len() + 1], Vec::new());
        let mut last = &self.last[..];
        for at in 0..entries.len() {
            background::at(at);
            let key = key_at(at);
            sharing[columns.shared(last, key, &mut inverse)] += 1;
            last = key;
        }
        self.last = last.to_vec();
        let mut differing = 0;
        for (count, sharing) in self.counts.iter_mut().zip(sharing) {
            differing += sharing;
            *count += differing;
        }
    }

    /// Of all ranges of an index.
    pub(crate) fn sum(columns: &KeyColumns, mut ranges: Vec<&Distinct>) -> Distinct {
        ranges.retain(|range| !range.counts.is_empty());
        ranges.sort_by(|a, b| a.first.cmp(&b.first));
        let mut sum = Distinct::default();
        for range in ranges {
            if sum.counts.is_empty() {
                sum = range.clone();
                continue;
            }
            // A value that goes on in the next range is one.
            let same = columns.shared(&sum.last, &range.first, &mut Vec::new());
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
    fn values_are_counted_once_however_entries_are_divided() {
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
                // Each twice: the row's handle comes last.
                let key = |n: i64| [&[0; INDEX_PREFIX_LEN][..], a, &b, &int(n / 2), &int(n)].concat();
                keys.extend((0..6).map(key));
            }
        }
        keys.sort();
        for size in [1, 5, 7, 12, 210] {
            let ranges: Vec<Distinct> = keys
                .chunks(size)
                .map(|range| {
                    let mut distinct = Distinct::default();
                    for keys in range.chunks(4).chain([&[][..]]) {
                        let mut batch = KvBatch::new();
                        keys.iter().for_each(|key| batch.push(key, b""));
                        distinct.add(&columns, &batch);
                    }
                    distinct
                })
                .collect();
            let backwards = ranges.iter().rev().collect();
            assert_eq!(Distinct::sum(&columns, backwards).counts, [7, 35, 105], "{size}");
        }
        assert_eq!(Distinct::sum(&columns, Vec::new()), Distinct::default());
    }
}
