//! Reads many keys of a transaction's snapshot in one request, so that later point reads need none.

use bytes::Bytes;

use super::Transaction;
use crate::{Result, Timestamp};

impl Transaction {
    /// Reads `keys` at the start timestamp and caches their values for later reads at that timestamp. The
    /// cache is not charged to the transaction's memory, so the caller bounds it with `clear_prefetched`.
    pub async fn prefetch(&mut self, mut keys: Vec<Bytes>) -> Result<()> {
        keys.retain(|key| self.buffered(key).is_none() && !self.prefetched.contains_key(key));
        if keys.is_empty() {
            return Ok(());
        }
        keys.sort_unstable();
        keys.dedup();
        let values = self.read(&keys, self.start_ts).await?;
        self.prefetched.extend(keys.into_iter().zip(values));
        Ok(())
    }

    pub fn clear_prefetched(&mut self) {
        self.prefetched.clear();
    }

    /// Returns the value that the store has for `key` at `ts`, if it was prefetched.
    pub(super) fn prefetched_value(&self, key: &[u8], ts: Timestamp) -> Option<Option<Bytes>> {
        self.prefetched.get(key).filter(|_| ts == self.start_ts).cloned()
    }

    /// Returns the values that the store has for `keys` at `ts`, if all of them were prefetched.
    pub(super) fn prefetched_values(&self, keys: &[Bytes], ts: Timestamp) -> Option<Vec<Option<Bytes>>> {
        if self.prefetched.is_empty() {
            return None;
        }
        keys.iter().map(|key| self.prefetched_value(key, ts)).collect()
    }
}
