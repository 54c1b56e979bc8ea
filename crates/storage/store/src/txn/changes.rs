//! Lists the changes of a transaction that is about to commit, wherever its writes are.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Transaction, bounds};
use crate::{KeyChange, KeyRange, Result, ScanDiff, ScanOptions, Timestamp};

/// The number of keys that are read together.
const PAGE_KEYS: usize = 1024;
/// The size at which a page of staged changes ends.
const PAGE_BYTES: usize = 4 << 20;

impl Transaction {
    /// Returns the first changes in `rest`, which must be within one table or index, and removes their keys from it.
    /// `None` marks the end. The old values are read at `ts`, which must follow the transaction's last write. A key that
    /// was written with its old value is included, unless it was staged.
    pub async fn next_changes(
        &mut self,
        rest: &mut KeyRange,
        ts: Timestamp,
    ) -> Result<Option<Vec<KeyChange>>> {
        if self.has_staged_in(rest) {
            // Each page's scan would otherwise copy the whole buffer.
            self.before_commit().await?;
            let changes = self.first_staged_changes(rest, ts).await?;
            let Some(last) = changes.last() else {
                return Ok(None);
            };
            rest.start = [&last.key[..], &[0]].concat().into();
            return Ok(Some(changes));
        }
        let (keys, new): (Vec<Bytes>, Vec<_>) = self.first_writes(rest)?.into_iter().take(PAGE_KEYS).unzip();
        let Some(last) = keys.last() else {
            return Ok(None);
        };
        rest.start = [&last[..], &[0]].concat().into();
        let old = self.store.batch_get(&keys, ts).await?;
        let changes =
            (keys.into_iter().zip(old).zip(new)).map(|((key, old), new)| KeyChange { key, old, new });
        Ok(Some(
            changes
                .filter(|change| change.old.is_some() || change.new.is_some())
                .collect(),
        ))
    }

    /// Returns at least the first `PAGE_KEYS` buffered or spilled writes in a range.
    fn first_writes(&self, range: &KeyRange) -> Result<BTreeMap<Bytes, Option<Bytes>>> {
        let mut writes = BTreeMap::new();
        for spilled in self.spill.runs.scan(range, false)?.take(PAGE_KEYS) {
            let (key, write) = spilled?;
            writes.insert(key, write.value);
        }
        let buffered = self.writes.range::<Bytes, _>(bounds(range)).take(PAGE_KEYS);
        writes.extend(buffered.map(|(key, write)| (key.clone(), write.value.clone())));
        Ok(writes)
    }

    /// Compares the transaction's view with the store's, because staged writes cannot be listed.
    async fn first_staged_changes(&self, range: &KeyRange, ts: Timestamp) -> Result<Vec<KeyChange>> {
        let options = ScanOptions {
            bypass_cache: true,
            ..ScanOptions::default()
        };
        let stored = self.store.scan(range.clone(), ts, options)?;
        let mut differences = ScanDiff::new(stored, self.scan_at(range.clone(), ts, options)?);
        let (mut changes, mut bytes) = (Vec::new(), 0);
        while bytes < PAGE_BYTES
            && let Some(change) = differences.next_change().await?
        {
            bytes += change.bytes();
            changes.push(change);
        }
        Ok(changes)
    }
}
