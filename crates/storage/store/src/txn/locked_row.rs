//! Caches the last row that a transaction locked before reading it. The lock prevents other transactions from
//! changing the row, so it need not be fetched again.

use std::time::Duration;

use bytes::Bytes;

use super::Transaction;
use crate::{Result, Timestamp};

pub(super) struct LockedRow {
    key: Bytes,
    value: Option<Bytes>,
    /// The cached value is valid for reads at or after this timestamp.
    since: Timestamp,
}

impl Transaction {
    /// Locks a key and caches its value for a following read at `for_update_ts` or later.
    pub async fn lock_to_read(&mut self, key: Bytes, for_update_ts: Timestamp, wait: Duration) -> Result<()> {
        if self.written(&key)?.is_some() || self.has_pieces() || self.is_private(&key) {
            return Ok(());
        }
        self.make_room_for_locks(std::slice::from_ref(&key)).await?;
        let mut values = self
            .lock_in_store(vec![key.clone()], for_update_ts, wait, false)
            .await?;
        self.locked_row = Some(LockedRow {
            key,
            value: values.pop().flatten(),
            since: for_update_ts,
        });
        Ok(())
    }

    /// Returns those of the locked `keys` that the transaction has not written, with their values.
    pub async fn unwritten_locks(&self, keys: Vec<Bytes>) -> Result<Vec<(Bytes, Option<Bytes>)>> {
        let mut unwritten = Vec::new();
        for key in keys {
            if self.written(&key)?.is_none() {
                unwritten.push(key);
            }
        }
        if unwritten.is_empty() {
            return Ok(Vec::new());
        }
        // The keys are already locked, so this call only reads them.
        let now = self.store.timestamp().await?;
        let values = self
            .lock_new(unwritten.clone(), now, Duration::ZERO, false)
            .await?;
        Ok(unwritten.into_iter().zip(values).collect())
    }

    /// Returns the cached value if `key` is the locked row and the cache is valid at `ts`.
    pub(super) fn locked_value(&self, key: &[u8], ts: Timestamp) -> Option<Option<Bytes>> {
        let row = self.locked_row.as_ref()?;
        (row.key == key && row.since <= ts).then(|| row.value.clone())
    }

    pub(super) async fn lock_in_store(
        &self,
        mut keys: Vec<Bytes>,
        for_update_ts: Timestamp,
        wait: Duration,
        shared: bool,
    ) -> Result<Vec<Option<Bytes>>> {
        let locked = |(at, key): (usize, &Bytes)| Some((at, self.locked_value(key, Timestamp::MAX)?));
        let Some((at, value)) = keys.iter().enumerate().find_map(locked) else {
            return self.lock_new(keys, for_update_ts, wait, shared).await;
        };
        let key = keys.remove(at);
        let mut values = match keys.is_empty() {
            true => Vec::new(),
            false => self.lock_new(keys, for_update_ts, wait, shared).await?,
        };
        values.insert(at, self.written(&key)?.unwrap_or(value));
        Ok(values)
    }
}
