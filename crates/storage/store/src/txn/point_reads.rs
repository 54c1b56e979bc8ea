//! Reads single keys through a transaction's own writes, and prefetches keys to save requests.

use bytes::Bytes;

use super::Transaction;
use crate::{Error, Result, Timestamp};

impl Transaction {
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.record_keys(std::iter::once(key));
        self.get_at(key, self.start_ts).await
    }

    /// Reads like `get`, but at `ts` instead of the start timestamp. Pessimistic transactions use this for
    /// current reads.
    pub async fn get_at(&self, key: &[u8], ts: Timestamp) -> Result<Option<Bytes>> {
        if let Some(value) = self.own(key, ts)? {
            return Ok(value);
        }
        match self.prefetched_value(key, ts) {
            Some(value) => Ok(value),
            None => match &self.large.stage {
                Some(stage) => {
                    let values = stage.batch_get(&[Bytes::copy_from_slice(key)], ts).await?;
                    Ok(values.into_iter().next().flatten())
                }
                None => self.store.get(key, ts).await,
            },
        }
    }

    /// Looks up a key without reading the store. It checks the transaction's writes, and the index entries
    /// that are shown or hidden to keep snapshot reads consistent (see `snapshot_corrections`).
    fn own(&self, key: &[u8], ts: Timestamp) -> Result<Option<Option<Bytes>>> {
        Ok(self.written(key)?.or_else(|| self.corrections(ts)?.get(key)))
    }

    pub async fn batch_get(&self, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>> {
        self.record_keys(keys.iter().map(|key| &key[..]));
        self.batch_get_at(keys, self.start_ts).await
    }

    pub async fn batch_get_at(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>> {
        let values = self.batch_get_within(keys, ts, usize::MAX).await?;
        values.ok_or_else(|| Error::Bug("a read without a size limit was abandoned".into()))
    }

    /// Works like `batch_get_at`, with the size limit of `Store::batch_get_within`.
    pub async fn batch_get_within(
        &self,
        keys: &[Bytes],
        ts: Timestamp,
        max_bytes: usize,
    ) -> Result<Option<Vec<Option<Bytes>>>> {
        if self.writes.is_empty()
            && self.runs.is_empty()
            && self.spill.runs.is_empty()
            && self.corrections(ts).is_none()
        {
            return self.read(keys, ts, max_bytes).await;
        }
        let mut own = Vec::with_capacity(keys.len());
        for key in keys {
            own.push(self.own(key, ts)?);
        }
        let missing = keys.iter().zip(&own).filter(|(_, own)| own.is_none());
        let missing: Vec<Bytes> = missing.map(|(key, _)| key.clone()).collect();
        let Some(read) = self.read(&missing, ts, max_bytes).await? else {
            return Ok(None);
        };
        let mut read = read.into_iter();
        let values = own
            .into_iter()
            .map(|own| own.unwrap_or_else(|| read.next().flatten()));
        Ok(Some(values.collect()))
    }

    /// Reads from the store, including staged writes, and bypasses the write buffer.
    async fn read(
        &self,
        keys: &[Bytes],
        ts: Timestamp,
        max_bytes: usize,
    ) -> Result<Option<Vec<Option<Bytes>>>> {
        if let Some(values) = self.prefetched_values(keys, ts) {
            return Ok(Some(values));
        }
        match &self.large.stage {
            Some(stage) => stage.batch_get(keys, ts).await.map(Some),
            None if max_bytes == usize::MAX => self.store.batch_get(keys, ts).await.map(Some),
            None => self.store.batch_get_within(keys, ts, max_bytes).await,
        }
    }

    /// Reads `keys` at the start timestamp and caches their values for later reads at that timestamp. The
    /// cache is not charged to the transaction's memory, so the caller bounds it with `clear_prefetched`.
    pub async fn prefetch(&mut self, mut keys: Vec<Bytes>) -> Result<()> {
        keys.retain(|key| self.buffered(key).is_none() && !self.prefetched.contains_key(key));
        if keys.is_empty() {
            return Ok(());
        }
        keys.sort_unstable();
        keys.dedup();
        let values = self.read(&keys, self.start_ts, usize::MAX).await?;
        self.prefetched
            .extend(keys.into_iter().zip(values.into_iter().flatten()));
        Ok(())
    }

    pub fn clear_prefetched(&mut self) {
        self.prefetched.clear();
    }

    /// Returns the value that the store has for `key` at `ts`, if it was prefetched.
    fn prefetched_value(&self, key: &[u8], ts: Timestamp) -> Option<Option<Bytes>> {
        self.prefetched.get(key).filter(|_| ts == self.start_ts).cloned()
    }

    /// Returns the values that the store has for `keys` at `ts`, if all of them were prefetched.
    fn prefetched_values(&self, keys: &[Bytes], ts: Timestamp) -> Option<Vec<Option<Bytes>>> {
        if self.prefetched.is_empty() {
            return None;
        }
        keys.iter().map(|key| self.prefetched_value(key, ts)).collect()
    }
}
