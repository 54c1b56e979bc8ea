//! A list of keys that is cheap to extend and can be searched by range.

use bytes::Bytes;
use ilmenite_store::KeyRange;

const RUN_KEYS: usize = 256;

/// Keys in runs of `RUN_KEYS`. A run is sorted when it is full, so a small transaction never sorts.
#[derive(Default)]
pub(crate) struct KeyList(Vec<Bytes>);

impl KeyList {
    pub(crate) fn push(&mut self, key: Bytes) {
        self.0.push(key);
        if self.0.len().is_multiple_of(RUN_KEYS) {
            let start = self.0.len() - RUN_KEYS;
            self.0[start..].sort_unstable();
        }
    }

    pub(crate) fn all(&self) -> &[Bytes] {
        &self.0
    }

    /// Returns the keys in `range`, in no particular order.
    pub(crate) fn within<'l>(&'l self, range: &'l KeyRange) -> impl Iterator<Item = &'l Bytes> {
        let (runs, rest) = self.0.as_chunks::<RUN_KEYS>();
        let unsorted = rest.iter().filter(|key| range.contains(key));
        let sorted = runs.iter().flat_map(|run| {
            let from = run.partition_point(|key| *key < range.start);
            run[from..].iter().take_while(|key| range.contains(key))
        });
        sorted.chain(unsorted)
    }

    /// Removes duplicates and released keys once they outnumber the `held` keys, so that a release takes
    /// constant time on average.
    pub(crate) fn compact(&mut self, held: usize, is_held: impl Fn(&Bytes) -> bool) {
        if self.0.len() > 2 * held {
            self.0.retain(is_held);
            self.0.sort_unstable();
            self.0.dedup();
        }
    }
}
