//! Finds empty key ranges in a partition, so that a request for many sorted and mostly absent keys can skip
//! most point lookups.

use crate::entries::EntryIter;
use crate::keyspaces::Keyspaces;
use crate::staged::View;
use ilmenite_fjall_internals::sst::ReadBounds;
use ilmenite_store::Result;

/// The minimum number of remaining keys for which searching for a gap is worthwhile. Fewer keys are looked up
/// individually.
const MIN_KEYS: usize = 4;

/// A cache of one empty key range (a gap) in a snapshot. A key outside the cached gap triggers a search for a
/// new gap, with exponential backoff.
pub(crate) struct KeyGapCache {
    /// The number of keys that remain to be checked.
    left: usize,
    known: Option<KeyGapBounds>,
    /// The number of keys to look up individually before searching for an empty key range again (`wait`), and
    /// the backoff to use after that search (`patience`).
    wait: usize,
    patience: usize,
}

struct KeyGapBounds {
    partition: Vec<u8>,
    /// The bounds of the empty key range, encoded as in fjall. No entry exists from `from` (inclusive) to
    /// `to` (exclusive). If `to` is `None`, the range extends to the end of the table or index.
    from: Vec<u8>,
    to: Option<Vec<u8>>,
}

impl KeyGapCache {
    /// Creates a cache of empty key ranges for checking `count` keys. Ascending keys benefit most. In any
    /// other order, exponential backoff limits the number of extra seeks.
    pub(crate) fn for_keys(count: usize) -> KeyGapCache {
        KeyGapCache {
            left: count,
            known: None,
            wait: 0,
            patience: 1,
        }
    }

    /// Returns `true` if `key` is in an empty key range, which proves that the snapshot has no entry for it.
    /// A `false` result proves nothing.
    pub(crate) fn has(&mut self, keyspaces: &Keyspaces, view: &View, key: &[u8]) -> Result<bool> {
        let partition = keyspaces.partition_of(key);
        if partition.is_empty() {
            return Ok(false);
        }
        let left = self.left;
        self.left = left.saturating_sub(1);
        let stored = &key[partition.len()..];
        match &self.known {
            // Reset the backoff when the keys move to another table or index, because failing to find empty
            // ranges in the previous one predicts nothing about this one.
            Some(known) if known.partition != partition => (self.wait, self.patience) = (0, 1),
            Some(known) if *stored >= known.from[..] && known.is_before_end(stored) => return Ok(true),
            _ => {}
        }
        if left < MIN_KEYS || self.wait > 0 {
            self.wait = self.wait.saturating_sub(1);
            return Ok(false);
        }
        self.wait = self.patience;
        self.patience *= 2;
        let Some(keyspace) = keyspaces.lookup_in(view, partition) else {
            return Ok(false);
        };
        let next = EntryIter::open(keyspaces, view, &keyspace, ReadBounds::onward(stored))
            .and_then(|mut entries| Ok(entries.next()?.map(|(entry, _)| entry.to_vec())));
        let known = self.known.insert(KeyGapBounds {
            partition: partition.to_vec(),
            from: stored.to_vec(),
            to: next.map_err(|e| keyspace.read_error(e))?,
        });
        Ok(known.is_before_end(stored))
    }
}

impl KeyGapBounds {
    /// Returns whether the key sorts before the end of the cached empty range, regardless of which timestamp
    /// suffix is appended to it.
    fn is_before_end(&self, stored: &[u8]) -> bool {
        self.to.as_ref().is_none_or(|to| {
            let common = to.len().min(stored.len());
            to[..common] > stored[..common]
        })
    }
}
