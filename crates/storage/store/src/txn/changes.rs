//! Lists the changes of a transaction that is about to commit, wherever its writes are.

use bytes::Bytes;

use super::{Transaction, bounds};
use crate::{KeyChange, KeyRange, Result, ScanDiff, ScanOptions, Timestamp, WriteBlock};

/// The number of keys that are read together.
const PAGE_KEYS: usize = 1024;
/// The size at which a page of staged changes ends.
const PAGE_BYTES: usize = 4 << 20;
/// The most memory for old values. Further ones are read again.
const OLD_VALUE_BYTES: usize = 4 << 20;

impl Transaction {
    /// Lets the writers of blocks supply their old values, so that `next_changes` need not read them.
    pub fn keep_old_values(&mut self) {
        self.old_values.get_or_insert_default();
    }

    pub fn wants_old_values(&self) -> bool {
        let has_room = self
            .old_values
            .as_ref()
            .is_some_and(|kept| kept.bytes() < OLD_VALUE_BYTES);
        has_room && !self.has_unbuffered_writes()
    }

    /// Supplies the present values of locked keys, which must be written next. A deletion stands for no value.
    pub fn note_old_values(&mut self, block: WriteBlock) {
        let are_committed = !self.runs.may_intersect(&block) && !self.has_single_writes_among(&block);
        if let Some(kept) = self
            .old_values
            .as_mut()
            .filter(|kept| are_committed && kept.has_room_for(&block))
        {
            kept.add(
                block.into(),
                self.epoch,
                self.oldest_savepoint.unwrap_or(u64::MAX),
            );
        }
    }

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
            rest.start = crate::key_successor(&last.key);
            return Ok(Some(changes));
        }
        let (keys, new): (Vec<Bytes>, Vec<_>) = self.first_writes(rest)?.into_iter().take(PAGE_KEYS).unzip();
        let Some(last) = keys.last() else {
            return Ok(None);
        };
        rest.start = crate::key_successor(&last[..]);
        let known = Vec::from_iter(keys.iter().map(|key| self.old_values.as_ref()?.get(key)));
        let unknown = keys.iter().zip(&known).filter(|(_, old)| old.is_none());
        let mut read = match Vec::from_iter(unknown.map(|(key, _)| key.clone())) {
            unknown if unknown.is_empty() => Vec::new().into_iter(),
            unknown => self.store.batch_get(&unknown, ts).await?.into_iter(),
        };
        let old = known.into_iter().map(|old| old.or_else(|| read.next()).flatten());
        let changes =
            (keys.into_iter().zip(old).zip(new)).map(|((key, old), new)| KeyChange { key, old, new });
        Ok(Some(
            changes
                .filter(|change| change.old.is_some() || change.new.is_some())
                .collect(),
        ))
    }

    /// Returns at least the first `PAGE_KEYS` buffered or spilled writes in a range, in key order.
    fn first_writes(&self, range: &KeyRange) -> Result<Vec<(Bytes, Option<Bytes>)>> {
        let buffered = self.writes.range::<Bytes, _>(bounds(range)).take(PAGE_KEYS);
        let mut writes = Vec::from_iter(buffered.map(|(key, write)| (key.clone(), write.value.clone())));
        if let Some(mut runs) = self.runs.scan(range, false) {
            writes.extend(std::iter::from_fn(|| runs.next_change()).take(PAGE_KEYS));
        }
        for spilled in self.spill.runs.scan(range, false)?.take(PAGE_KEYS) {
            let (key, write) = spilled?;
            writes.push((key, write.value));
        }
        // The newest write of a key is first.
        writes.sort_by(|a, b| a.0.cmp(&b.0));
        writes.dedup_by(|a, b| a.0 == b.0);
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
