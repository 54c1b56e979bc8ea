//! A key table specialized for a single signed integer column.
//!
//! Dense keys, which IDs usually are, index directly into an array. This avoids hashing and comparison, and
//! ascending keys access memory sequentially. Sparse keys use a hash table.

use ahash::RandomState;
use hashbrown::HashTable;

/// The value that a lookup returns in place of a key's number if the key is not in the table.
pub const NO_KEY: u32 = u32::MAX;

/// The number of slots per distinct key at which a direct-indexed array takes about as much memory as a hash
/// table of the same keys.
const PLACES: u64 = 5;
/// The number of slots up to which a direct-indexed array of keys fits in the CPU cache. Such an array is
/// used even for sparser keys, with up to `SHORT_LIST_PLACES` slots per key.
const SHORT_LIST: u64 = 256 << 10;
const SHORT_LIST_PLACES: u64 = 32;

/// A set of distinct integer keys, numbered in order of first appearance.
pub(super) struct IntKeys {
    numbers: IntKeyIndex,
    null: Option<u32>,
    count: u32,
    least: i64,
    greatest: i64,
}

enum IntKeyIndex {
    Hashed(HashTable<(i64, u32)>),
    /// A direct-indexed array: `list[i]` is the number of the key `first + i`.
    Listed {
        first: i64,
        list: Vec<u32>,
    },
}

/// Returns the largest array length that is worthwhile for `keys` distinct keys.
fn places_for(keys: u64) -> u64 {
    (keys * SHORT_LIST_PLACES).min(SHORT_LIST).max(keys * PLACES)
}

/// Returns the array index of `key`. A key below `first` wraps around to an out-of-range index.
#[inline]
fn place(key: i64, first: i64) -> usize {
    usize::try_from(key.wrapping_sub(first) as u64).unwrap_or(usize::MAX)
}

#[inline]
fn next(count: &mut u32) -> u32 {
    *count += 1;
    *count - 1
}

impl IntKeys {
    pub(super) fn new() -> IntKeys {
        IntKeys {
            numbers: IntKeyIndex::Hashed(HashTable::new()),
            null: None,
            count: 0,
            least: i64::MAX,
            greatest: i64::MIN,
        }
    }

    pub(super) fn count(&self) -> usize {
        self.count as usize
    }

    pub(super) fn memory_bytes(&self) -> usize {
        match &self.numbers {
            IntKeyIndex::Hashed(table) => table.capacity() * 18,
            IntKeyIndex::Listed { list, .. } => list.capacity() * 4,
        }
    }

    /// Returns the number of each key, and inserts keys that are new. `None` (NULL) counts as a key.
    pub(super) fn add(
        &mut self,
        keys: impl ExactSizeIterator<Item = Option<i64>> + Clone,
        hasher: &RandomState,
    ) -> Vec<u32> {
        let wider = |(least, greatest): (i64, i64), key: i64| (least.min(key), greatest.max(key));
        (self.least, self.greatest) = keys.clone().flatten().fold((self.least, self.greatest), wider);
        // The distance between the smallest and the largest key. It is `u64::MAX` if there are no keys yet.
        let width = self.greatest.abs_diff(self.least);
        // Keep using the direct-indexed array until it would be twice as long as the limit for creating an
        // array. This hysteresis avoids frequent switches between array and hash table.
        if width < 2 * places_for(u64::from(self.count) + keys.len() as u64) {
            self.widen_list();
        } else {
            self.hash_list(hasher);
        }
        let (null, count) = (&mut self.null, &mut self.count);
        let numbers: Vec<u32> = match &mut self.numbers {
            IntKeyIndex::Hashed(table) => {
                let number = |key: Option<i64>| {
                    let Some(key) = key else {
                        return *null.get_or_insert_with(|| next(count));
                    };
                    let entry = table.entry(
                        hasher.hash_one(key),
                        |(other, _)| *other == key,
                        |(other, _)| hasher.hash_one(*other),
                    );
                    entry.or_insert_with(|| (key, next(count))).get().1
                };
                keys.map(number).collect()
            }
            IntKeyIndex::Listed { first, list } => {
                let (first, list) = (*first, &mut list[..]);
                let number = |key: Option<i64>| {
                    let Some(key) = key else {
                        return *null.get_or_insert_with(|| next(count));
                    };
                    let at = place(key, first);
                    // Give a new key the next number without branching, because the CPU cannot predict
                    // whether a key is new. An empty slot holds `u32::MAX` and assigned numbers are below
                    // `count`, so `min` changes only empty slots.
                    let number = list[at].min(*count);
                    list[at] = number;
                    *count += u32::from(number == *count);
                    number
                };
                keys.map(number).collect()
            }
        };
        if width < places_for(self.count.into()) {
            self.list_hashed();
        }
        numbers
    }

    /// Returns the number of each key, or [`NO_KEY`] if the key is absent. `None` (NULL) never matches.
    pub(super) fn find(&self, keys: impl Iterator<Item = Option<i64>>, hasher: &RandomState) -> Vec<u32> {
        match &self.numbers {
            IntKeyIndex::Hashed(table) => {
                let number = |key: i64| {
                    let found = table.find(hasher.hash_one(key), |(other, _)| *other == key);
                    found.map(|(_, number)| *number)
                };
                keys.map(|key| key.and_then(number).unwrap_or(NO_KEY)).collect()
            }
            IntKeyIndex::Listed { first, list } => {
                let (first, list) = (*first, &list[..]);
                let number = |key: i64| list.get(place(key, first)).copied();
                keys.map(|key| key.and_then(number).unwrap_or(NO_KEY)).collect()
            }
        }
    }

    /// Grows the array to cover all keys from `least` to `greatest`. Does nothing if the keys are hashed.
    fn widen_list(&mut self) {
        let IntKeyIndex::Listed { first, list } = &mut self.numbers else {
            return;
        };
        if self.least < *first {
            // Leave spare slots at the front of the array, because later keys may be smaller still.
            let lower = self.least.min(first.saturating_sub(list.len() as i64 / 2));
            let mut longer = vec![NO_KEY; place(*first, lower)];
            longer.extend_from_slice(list);
            (*first, *list) = (lower, longer);
        }
        let len = list.len().max(place(self.greatest, *first) + 1);
        list.resize(len, NO_KEY);
    }

    fn hash_list(&mut self, hasher: &RandomState) {
        let IntKeyIndex::Listed { first, list } = &self.numbers else {
            return;
        };
        let mut table: HashTable<(i64, u32)> = HashTable::with_capacity(self.count());
        for (at, number) in list.iter().enumerate().filter(|(_, number)| **number != NO_KEY) {
            let key = *first + at as i64;
            table.insert_unique(hasher.hash_one(key), (key, *number), |(key, _)| {
                hasher.hash_one(*key)
            });
        }
        self.numbers = IntKeyIndex::Hashed(table);
    }

    fn list_hashed(&mut self) {
        let IntKeyIndex::Hashed(table) = &self.numbers else {
            return;
        };
        let first = self.least;
        let mut list = vec![NO_KEY; place(self.greatest, first) + 1];
        for (key, number) in table.iter() {
            list[place(*key, first)] = *number;
        }
        self.numbers = IntKeyIndex::Listed { first, list };
    }
}
