//! A Bloom filter with one word for each key's bits, which saves most lookups of absent keys.

use xxhash_rust::xxh3::xxh3_64;

/// About 1% of the absent keys pass a filter that has as many keys as it was made for.
const BITS_PER_KEY: usize = 12;

#[derive(Clone, Copy)]
pub struct KeyHash(u64);

impl KeyHash {
    #[inline]
    pub fn of(key: &[u8]) -> KeyHash {
        KeyHash(xxh3_64(key))
    }
}

#[derive(Clone)]
pub struct KeyFilter {
    words: Box<[u64]>,
}

impl KeyFilter {
    /// Returns the size of a filter for that many keys. More keys only make a filter save fewer lookups.
    pub fn bytes_for(keys: usize) -> usize {
        (keys * BITS_PER_KEY / 64 + 1) * size_of::<u64>()
    }

    pub fn for_keys(keys: usize) -> KeyFilter {
        KeyFilter {
            words: vec![0; KeyFilter::bytes_for(keys) / size_of::<u64>()].into(),
        }
    }

    /// Returns the position of a key's word, and the key's bits within it.
    #[inline]
    fn bits(&self, KeyHash(hash): KeyHash) -> (usize, u64) {
        let bit = |shift: u32| 1u64 << ((hash >> shift) & 63);
        let at = ((hash >> 32) * self.words.len() as u64) >> 32;
        (at as usize, bit(0) | bit(6) | bit(12) | bit(18) | bit(24))
    }

    #[inline]
    pub fn add(&mut self, key: KeyHash) {
        let (at, mask) = self.bits(key);
        self.words[at] |= mask;
    }

    #[inline]
    pub fn may_contain(&self, key: KeyHash) -> bool {
        let (at, mask) = self.bits(key);
        self.words[at] & mask == mask
    }
}

#[cfg(test)]
#[test]
fn a_full_filter_passes_its_keys_and_few_others() {
    let (hash, mut filter) = (
        |n: u32| KeyHash::of(&n.to_be_bytes()),
        KeyFilter::for_keys(20_000),
    );
    (0..20_000).for_each(|n| filter.add(hash(n)));
    assert!((0..20_000).all(|n| filter.may_contain(hash(n))));
    assert!((20_000..40_000).filter(|n| filter.may_contain(hash(*n))).count() < 300);
}
