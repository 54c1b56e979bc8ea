//! An order-independent digest of a set of entries. Two sets with equal digests can be treated as equal.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// The count, total size and hash sum of a multiset of entries. The digests of disjoint parts add up to the
/// digest of the whole.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryDigest {
    pub entries: u64,
    /// The total size of the keys and values.
    pub bytes: u64,
    #[serde(with = "hex_u128")]
    pub sum: u128,
}

impl EntryDigest {
    #[inline]
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        self.entries += 1;
        self.bytes += (key.len() + value.len()) as u64;
        self.sum = self.sum.wrapping_add(entry_hash(key, value));
    }

    pub fn merge(&mut self, other: &EntryDigest) {
        self.entries += other.entries;
        self.bytes += other.bytes;
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

/// Hashes an entry. The key's hash seeds the value's hash, so moving the boundary between key and value
/// changes the result.
#[inline]
pub fn entry_hash(key: &[u8], value: &[u8]) -> u128 {
    xxh3_128_with_seed(value, xxh3_64(key))
}

mod hex_u128 {
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(super) fn serialize<S: Serializer>(value: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{value:032x}"))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        let text = String::deserialize(deserializer)?;
        u128::from_str_radix(&text, 16).map_err(de::Error::custom)
    }
}
