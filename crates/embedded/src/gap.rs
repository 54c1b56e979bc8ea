//! Where a partition has no entries: who asks for many keys in order, most of which are new, need not look for each.

use crate::entries::Entries;
use crate::keyspaces::Keyspaces;
use crate::staged::View;
use crate::tables::Reach;
use ilmenite_store::Result;

/// Fewer keys are looked for one by one.
const MIN_KEYS: usize = 4;

/// One gap of a view, found when a key is asked for that lies in none, and after misses less and less often.
pub(crate) struct Gap {
    /// Keys still to come.
    left: usize,
    known: Option<Known>,
    /// Keys to let pass before another look, now and after the next miss.
    wait: usize,
    patience: usize,
}

struct Known {
    partition: Vec<u8>,
    /// As stored: no entry is at or behind `from` and before `to`, or the end of the partition.
    from: Vec<u8>,
    to: Option<Vec<u8>>,
}

impl Gap {
    /// For so many keys. In ascending order they gain most; in any other few are looked for twice.
    pub(crate) fn for_keys(count: usize) -> Gap {
        Gap {
            left: count,
            known: None,
            wait: 0,
            patience: 1,
        }
    }

    /// Is it certain that the view has no entry of `key` at all?
    pub(crate) fn has(&mut self, keyspaces: &Keyspaces, view: &View, key: &[u8]) -> Result<bool> {
        let partition = keyspaces.partition_of(key);
        if partition.is_empty() {
            return Ok(false);
        }
        let left = self.left;
        self.left = left.saturating_sub(1);
        let stored = &key[partition.len()..];
        match &self.known {
            // Another partition begins: what was learned of the one before says nothing of it.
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
        let Some(keyspace) = keyspaces.lookup(partition) else {
            return Ok(false);
        };
        let next = Entries::open(keyspaces, view, &keyspace, Reach::onward(stored))
            .and_then(|mut entries| Ok(entries.next()?.map(|(entry, _)| entry.to_vec())));
        let known = self.known.insert(Known {
            partition: partition.to_vec(),
            from: stored.to_vec(),
            to: next.map_err(|e| keyspaces.map_error(e))?,
        });
        Ok(known.is_before_end(stored))
    }
}

impl Known {
    /// Do all entries that the key could have lie before the end? They are the key and a suffix.
    fn is_before_end(&self, stored: &[u8]) -> bool {
        self.to.as_ref().is_none_or(|to| {
            let common = to.len().min(stored.len());
            to[..common] > stored[..common]
        })
    }
}
