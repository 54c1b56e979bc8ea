//! A Bloom filter of a fixed size, which saves most lookups of keys that were never spilled.

use xxhash_rust::xxh3::xxh3_64;

/// The filter's size, which is 2 MiB. About 1 % of absent keys pass a filter of a million keys. A fuller
/// filter only saves fewer lookups.
const WORDS: usize = 1 << 18;

#[derive(Clone, Default)]
pub(super) struct KeyFilter {
    /// The bits, which are allocated for the first key.
    words: Vec<u64>,
}

/// Returns the position of a key's word, and the key's three bits within it.
fn bits(key: &[u8]) -> (usize, u64) {
    let hash = xxh3_64(key);
    let bit = |shift: u32| 1u64 << ((hash >> shift) & 63);
    (hash as usize % WORDS, bit(40) | bit(46) | bit(52))
}

impl KeyFilter {
    pub(super) fn add(&mut self, key: &[u8]) {
        self.words.resize(WORDS, 0);
        let (at, mask) = bits(key);
        self.words[at] |= mask;
    }

    pub(super) fn may_contain(&self, key: &[u8]) -> bool {
        let (at, mask) = bits(key);
        self.words.get(at).is_some_and(|word| word & mask == mask)
    }
}
