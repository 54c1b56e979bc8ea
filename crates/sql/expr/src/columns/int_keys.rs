//! Keys that are one signed integer. Where they lie close together, as ids mostly do, a key is its own place in a list: nothing is
//! hashed or compared, and keys that come in order go through memory in order.

use ahash::RandomState;
use hashbrown::HashTable;

/// What stands for the number of a key that is not there.
pub const NO_KEY: u32 = u32::MAX;

/// Places of a list for each key, at which it takes about as much memory as hashing does.
const PLACES: u64 = 5;
/// A short list, which stays in the processor's cache, may be emptier.
const SHORT_LIST: u64 = 256 << 10;
const SHORT_LIST_PLACES: u64 = 32;

/// Different keys, numbered as they come.
pub(super) struct IntKeys {
    numbers: Numbers,
    null: Option<u32>,
    count: u32,
    least: i64,
    greatest: i64,
}

enum Numbers {
    Hashed(HashTable<(i64, u32)>),
    /// Of `first` and the keys behind it.
    Listed {
        first: i64,
        list: Vec<u32>,
    },
}

/// How long a list is worth making for so many keys.
fn places_for(keys: u64) -> u64 {
    (keys * SHORT_LIST_PLACES).min(SHORT_LIST).max(keys * PLACES)
}

/// Of a key before the first it is beyond every list.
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
            numbers: Numbers::Hashed(HashTable::new()),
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
            Numbers::Hashed(table) => table.capacity() * 18,
            Numbers::Listed { list, .. } => list.capacity() * 4,
        }
    }

    /// The number of each key; a new one is added. `None` is a key, too.
    pub(super) fn add(
        &mut self,
        keys: impl ExactSizeIterator<Item = Option<i64>> + Clone,
        hasher: &RandomState,
    ) -> Vec<u32> {
        let wider = |(least, greatest): (i64, i64), key: i64| (least.min(key), greatest.max(key));
        (self.least, self.greatest) = keys.clone().flatten().fold((self.least, self.greatest), wider);
        // Without any it is the greatest there is.
        let width = self.greatest.abs_diff(self.least);
        // A list is kept up to twice the length at which it is made, so that the form changes seldom.
        if width < 2 * places_for(u64::from(self.count) + keys.len() as u64) {
            self.widen_list();
        } else {
            self.hash_list(hasher);
        }
        let (null, count) = (&mut self.null, &mut self.count);
        let numbers: Vec<u32> = match &mut self.numbers {
            Numbers::Hashed(table) => {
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
            Numbers::Listed { first, list } => {
                let (first, list) = (*first, &mut list[..]);
                let number = |key: Option<i64>| {
                    let Some(key) = key else {
                        return *null.get_or_insert_with(|| next(count));
                    };
                    let at = place(key, first);
                    // Without a branch: whether a key is new cannot be guessed. All numbers are below `count`.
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

    /// The number of each key, or [`NO_KEY`]. `None` equals nothing.
    pub(super) fn find(&self, keys: impl Iterator<Item = Option<i64>>, hasher: &RandomState) -> Vec<u32> {
        match &self.numbers {
            Numbers::Hashed(table) => {
                let number = |key: i64| {
                    let found = table.find(hasher.hash_one(key), |(other, _)| *other == key);
                    found.map(|(_, number)| *number)
                };
                keys.map(|key| key.and_then(number).unwrap_or(NO_KEY)).collect()
            }
            Numbers::Listed { first, list } => {
                let (first, list) = (*first, &list[..]);
                let number = |key: i64| list.get(place(key, first)).copied();
                keys.map(|key| key.and_then(number).unwrap_or(NO_KEY)).collect()
            }
        }
    }

    /// A list gets places from the least key to the greatest.
    fn widen_list(&mut self) {
        let Numbers::Listed { first, list } = &mut self.numbers else {
            return;
        };
        if self.least < *first {
            // With room to spare: keys may go on falling.
            let lower = self.least.min(first.saturating_sub(list.len() as i64 / 2));
            let mut longer = vec![NO_KEY; place(*first, lower)];
            longer.extend_from_slice(list);
            (*first, *list) = (lower, longer);
        }
        let len = list.len().max(place(self.greatest, *first) + 1);
        list.resize(len, NO_KEY);
    }

    fn hash_list(&mut self, hasher: &RandomState) {
        let Numbers::Listed { first, list } = &self.numbers else {
            return;
        };
        let mut table: HashTable<(i64, u32)> = HashTable::with_capacity(self.count());
        for (at, number) in list.iter().enumerate().filter(|(_, number)| **number != NO_KEY) {
            let key = *first + at as i64;
            table.insert_unique(hasher.hash_one(key), (key, *number), |(key, _)| {
                hasher.hash_one(*key)
            });
        }
        self.numbers = Numbers::Hashed(table);
    }

    fn list_hashed(&mut self) {
        let Numbers::Hashed(table) = &self.numbers else {
            return;
        };
        let first = self.least;
        let mut list = vec![NO_KEY; place(self.greatest, first) + 1];
        for (key, number) in table.iter() {
            list[place(*key, first)] = *number;
        }
        self.numbers = Numbers::Listed { first, list };
    }
}
