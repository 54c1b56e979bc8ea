//! A lookup cache for low-cardinality keys of a few bytes, such as flags, states and codes.
//!
//! Rows with identical bytes have the same key under every collation. With few distinct keys, most rows hit
//! the cache and skip key encoding.

use ilmenite_error::Result;
use ilmenite_types::Column;
use ilmenite_types::column::{StringVector, Values};

use super::int_keys::NO_KEY;

/// The maximum number of distinct keys for which `ShortKeyCache` is used. With more keys, the cache entries
/// would keep evicting each other.
pub(super) const FEW_KEYS: usize = 128;
const PLACE_BITS: u32 = 9;
/// The number of bits that store a string's length, which is at most 15 bytes.
const LENGTH_BITS: usize = 4;

/// A cache from short grouping or join keys, each packed into one integer, to their numbers in the
/// `KeyTable`. It also holds the packed key of each row of the batch.
pub(super) struct ShortKeyCache {
    /// The key columns of each row, packed into one integer.
    rows: Vec<u128>,
    seen: Vec<(u128, u32)>,
}

impl ShortKeyCache {
    /// Packs the key columns of each row. Returns `None` if a column is neither integer nor string, a value
    /// is NULL, or the columns need more than 128 bits together.
    pub(super) fn of(columns: &[&Column], rows: usize) -> Option<ShortKeyCache> {
        let (mut packed, mut used) = (vec![0u128; rows], 0);
        for column in columns {
            let shift = used;
            used += match &column.values {
                Values::Int(_) => 64,
                Values::Text(texts) => {
                    let lengths = texts.places.iter().map(|(start, end)| end - start);
                    8 * lengths.max()? as usize + LENGTH_BITS
                }
                _ => return None,
            };
            if used > 128 || !column.nulls().is_empty() {
                return None;
            }
            // Move the column's value to its bit position in the packed key by multiplying, which is faster
            // than a 128-bit shift by a variable amount.
            let (up, rows) = (1u128 << shift, packed.iter_mut());
            match &column.values {
                Values::Int(values) => {
                    for (row, value) in rows.zip(values) {
                        *row |= u128::from(*value as u64) * up;
                    }
                }
                Values::Text(StringVector { data, places }) => {
                    let data = &data[..];
                    for (row, place) in rows.zip(places) {
                        *row |= text_as_number(data, *place) * up;
                    }
                }
                _ => {}
            }
        }
        Some(ShortKeyCache {
            rows: packed,
            seen: vec![(0, NO_KEY); 1 << PLACE_BITS],
        })
    }

    /// Returns the key number of each row. Calls `number_of` only for rows that miss the cache.
    pub(super) fn numbers(mut self, number_of: &mut dyn FnMut(usize) -> Result<u32>) -> Result<Vec<u32>> {
        // The multiplier for Fibonacci hashing.
        const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut numbers = vec![NO_KEY; self.rows.len()];
        for (at, (row, number)) in self.rows.iter().zip(&mut numbers).enumerate() {
            let hash = ((row >> 64) as u64).wrapping_mul(FACTOR) ^ *row as u64;
            let seen = &mut self.seen[(hash.wrapping_mul(FACTOR) >> (64 - PLACE_BITS)) as usize];
            if seen.0 != *row || seen.1 == NO_KEY {
                *seen = (*row, number_of(at)?);
            }
            *number = seen.1;
        }
        Ok(numbers)
    }
}

/// Bit masks: entry `n` selects the low `n` bytes.
const LOW_BYTES: [u128; 16] = {
    let (mut masks, mut len) = ([0; 16], 0);
    while len < 16 {
        masks[len] = (1 << (8 * len)) - 1;
        len += 1;
    }
    masks
};

/// Packs a string into an integer, with its length in the low bits and its bytes above them.
#[inline]
fn text_as_number(data: &[u8], (start, end): (u32, u32)) -> u128 {
    let (text, len) = (&data[start as usize..], (end - start) as usize);
    let bytes = match text.first_chunk::<16>() {
        // Load 16 bytes and mask off those after the string, which avoids a loop.
        Some(chunk) => u128::from_le_bytes(*chunk) & LOW_BYTES[len % 16],
        None => (text[..len].iter().rev()).fold(0, |bytes, byte| bytes << 8 | u128::from(*byte)),
    };
    bytes << LENGTH_BITS | len as u128
}

#[cfg(test)]
mod tests {
    use ilmenite_types::Datum;

    use super::*;

    fn texts(texts: &[&str]) -> Column {
        let datum = |text: &&str| Datum::Bytes(text.as_bytes().to_vec().into());
        Column::of_datums(texts.iter().map(datum).collect())
    }

    #[test]
    fn rows_share_a_key_only_if_all_columns_are_equal() {
        let first = texts(&["a", "ab", "a", "a\0", "", "a", "1234567", "a"]);
        let second = texts(&["bc", "c", "bc", "bc", "abc", "bc\0", "1234567", "bc"]);
        let keys = ShortKeyCache::of(&[&first, &second], 8).unwrap();
        let numbers = keys.numbers(&mut |at| Ok(at as u32)).unwrap();
        assert_eq!(numbers, [0, 1, 0, 3, 4, 5, 6, 0]);
    }

    #[test]
    fn long_or_null_keys_are_not_packed() {
        let ints = Column::of_datums(vec![Datum::Int(-1)]);
        assert!(ShortKeyCache::of(&[&texts(&["123456789012345"])], 1).is_some());
        assert!(ShortKeyCache::of(&[&texts(&["1234567890123456"])], 1).is_none());
        assert!(ShortKeyCache::of(&[&ints, &texts(&["1234567"])], 1).is_some());
        assert!(ShortKeyCache::of(&[&ints, &texts(&["12345678"])], 1).is_none());
        let nulls = Column::of_datums(vec![Datum::Int(0), Datum::Null]);
        assert!(ShortKeyCache::of(&[&nulls], 2).is_none());
    }
}
