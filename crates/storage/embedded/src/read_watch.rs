//! Makes the validation of a transaction's reads atomic with its commit, without making other commits wait
//! for it.
//!
//! 1. The caller registers a *watch* on the ranges that the transaction has read.
//! 2. The caller compares the ranges at their read timestamps with a fresh snapshot. This can take long, and
//!    runs in parallel with other commits.
//! 3. After a batch has become visible, the committer adds its keys to the watches that cover them.
//! 4. When the transaction's turn comes, the committer compares only the keys in its watch. If an earlier
//!    request in the same batch writes a watched key, it defers the transaction to the next batch.
//!
//! No commit can be missed. If step 3 of a batch ran before the watch was registered, the snapshot of step 2
//! contains the batch. Otherwise the watch has its keys, because one batch is finished before the next
//! begins.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use ilmenite_store::{Error, RangeRead, Result, Timestamp};
use parking_lot::Mutex;

/// The maximum number of keys that the committer compares for one transaction.
const MAX_WRITTEN_KEYS: usize = 4096;

/// The watches of the transactions that are being validated or are waiting for the committer.
#[derive(Default)]
pub(crate) struct ReadWatches(Mutex<Vec<Weak<ReadWatch>>>);

pub(crate) struct ReadWatch {
    /// The reads, sorted by their first key.
    reads: Vec<RangeRead>,
    /// For each read, the index of the read that extends furthest among it and its predecessors.
    furthest: Vec<usize>,
    /// The watched keys that were written since the watch began. `None` means that they are unknown, because
    /// there were too many or because a large transaction committed. The commit then fails.
    written: Mutex<Option<BTreeSet<Bytes>>>,
}

impl ReadWatches {
    /// Starts a watch, which lasts until it is dropped.
    pub(crate) fn watch(&self, mut reads: Vec<RangeRead>) -> Arc<ReadWatch> {
        reads.sort_by(|a, b| a.range.start.cmp(&b.range.start));
        let end = |at: usize| (reads[at].range.end.is_empty(), &reads[at].range.end);
        let mut furthest: Vec<usize> = Vec::with_capacity(reads.len());
        for at in 0..reads.len() {
            let earlier = furthest.last().copied().filter(|earlier| end(*earlier) > end(at));
            furthest.push(earlier.unwrap_or(at));
        }
        let watch = Arc::new(ReadWatch {
            reads,
            furthest,
            written: Mutex::new(Some(BTreeSet::new())),
        });
        let mut all = self.0.lock();
        all.retain(|watch| watch.strong_count() > 0);
        all.push(Arc::downgrade(&watch));
        watch
    }

    /// Reports the keys of a batch that has become visible. `has_staged` is whether the batch also committed
    /// staged writes, whose keys the committer does not know.
    pub(crate) fn applied<'k>(&self, keys: impl Iterator<Item = &'k Bytes> + Clone, has_staged: bool) {
        let watches: Vec<Arc<ReadWatch>> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        for watch in watches {
            let mut written = watch.written.lock();
            if let Some(known) = &mut *written {
                let watched = keys.clone().filter(|key| watch.covers(key));
                known.extend(watched.take(MAX_WRITTEN_KEYS + 1).cloned());
                if has_staged || known.len() > MAX_WRITTEN_KEYS {
                    *written = None;
                }
            }
        }
    }
}

impl ReadWatch {
    pub(crate) fn reads(&self) -> &[RangeRead] {
        &self.reads
    }

    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        self.candidates(key).next().is_some()
    }

    /// Iterates backwards over the reads that start at or before `key`, for as long as one of the remaining
    /// reads contains the key.
    fn candidates<'w>(&'w self, key: &'w [u8]) -> impl Iterator<Item = &'w RangeRead> {
        let begun = self.reads.partition_point(|read| read.range.start[..] <= *key);
        let places = (0..begun).rev();
        let places = places.take_while(move |at| self.reads[self.furthest[*at]].range.contains(key));
        places.map(move |at| &self.reads[at])
    }

    /// Fails with `SerializationFailure` if a commit since the start of the watch has invalidated a read.
    /// `value_at` reads a key at a timestamp.
    pub(crate) fn check(&self, value_at: impl Fn(&[u8], Timestamp) -> Result<Option<Bytes>>) -> Result<()> {
        let written = self.written.lock().clone();
        let written = written.ok_or(Error::SerializationFailure { key: Vec::new() })?;
        for key in &written {
            let new = value_at(key, Timestamp::MAX)?;
            for read in self.candidates(key).filter(|read| read.range.contains(key)) {
                if read.is_changed_by(key, value_at(key, read.ts)?.as_deref(), new.as_deref()) {
                    return Err(Error::SerializationFailure { key: key.to_vec() });
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ilmenite_store::KeyRange;

    use super::*;

    #[test]
    fn only_later_writes_inside_the_ranges_invalidate_a_watch() {
        let read = |(start, end): (&'static str, &'static str)| RangeRead {
            range: KeyRange::new(start, end),
            ts: Timestamp(1),
            predicate: None,
            only_phantoms: false,
        };
        let inserted = |_: &[u8], ts| Ok((ts == Timestamp::MAX).then(Bytes::new));
        let watches = ReadWatches::default();
        for (key, has_staged, is_valid) in [
            ("a", false, true),
            ("b", false, false),
            ("e", false, false),
            ("f", false, true),
            ("z", false, false),
            ("a", true, false),
        ] {
            let watch = watches.watch([("x", ""), ("c", "d"), ("b", "f")].map(read).into());
            assert!(watch.check(inserted).is_ok());
            watches.applied([Bytes::from(key)].iter(), has_staged);
            assert_eq!(watch.check(inserted).is_ok(), is_valid, "{key}");
        }
    }
}
