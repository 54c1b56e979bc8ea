//! Locks and reads single keys, for lookups by a primary or unique key.

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_error::Result;
use ilmenite_store::{KeyRange, LockedKeys, Timestamp};

use super::ScanLock;

impl ScanLock<'_> {
    /// Locks the keys in order, and returns their latest values. A key that SKIP LOCKED skips has no value.
    pub(crate) async fn lock_keys(&self, keys: &[Bytes]) -> Result<LockedKeys> {
        // A remote store needs only one request if the request itself waits.
        let tries_first = keys.len() > 1 || self.rt.env.store.has_range_locks();
        let locked = if tries_first && let Ok(mut locked) = self.try_keys(keys, Timestamp::MAX, false).await?
        {
            if locked.values.contains(&None) {
                self.leave_gap_locks(keys, &mut locked).await?;
            }
            locked
        } else {
            self.lock_one_by_one(keys).await?
        };
        if self.statement.rules.may_read_snapshot && self.statement.snapshot.get().is_none() {
            // The snapshot must not be older than these rows.
            self.locker().advance_read_ts().await?;
        }
        Ok(locked)
    }

    fn lock_one_by_one<'f>(&'f self, keys: &'f [Bytes]) -> BoxFuture<'f, Result<LockedKeys>> {
        Box::pin(async move {
            let mut all = LockedKeys::default();
            for key in keys {
                self.rt.env.statement.turn().await?;
                let mut locked = self.lock_contended(key).await?;
                self.leave_gap_locks(std::slice::from_ref(key), &mut locked)
                    .await?;
                all.values.append(&mut locked.values);
                all.acquired.append(&mut locked.acquired);
            }
            Ok(all)
        })
    }

    async fn lock_contended(&self, key: &Bytes) -> Result<LockedKeys> {
        let unlocked = |value| LockedKeys {
            values: vec![value],
            acquired: Vec::new(),
        };
        // Another transaction's lock on a gap does not block a read of a missing key.
        if self.rt.env.store.has_range_locks()
            && self.latest().await?.get(key).await?.is_none()
            && self.try_range(&KeyRange::point(&key[..]), &[]).await?.is_none()
        {
            let value = self.latest().await?.get(key).await?;
            if value.is_none() || self.statement.holds_ranges {
                return Ok(unlocked(value));
            }
        }
        Ok(self.wait_for_key(key).await?.unwrap_or_else(|| unlocked(None)))
    }

    /// Replaces the new locks on missing keys, which other scans would take for uncommitted rows, by gap locks.
    /// READ COMMITTED only releases them. A store without range locks keeps them in place of gap locks.
    fn leave_gap_locks<'f>(
        &'f self,
        keys: &'f [Bytes],
        locked: &'f mut LockedKeys,
    ) -> BoxFuture<'f, Result<()>> {
        Box::pin(async move {
            if self.statement.unlocked_ranges.is_some() {
                return Ok(());
            }
            let missing = keys
                .iter()
                .zip(&locked.values)
                .filter(|(_, value)| value.is_none());
            let mut missing: Vec<&Bytes> = missing.map(|(key, _)| key).collect();
            missing.sort_unstable();
            let mut released = Vec::new();
            for key in std::mem::take(&mut locked.acquired) {
                let is_released = missing.binary_search(&&key).is_ok()
                    && (!self.statement.holds_ranges
                        || self.try_range(&KeyRange::point(&key[..]), &[]).await?.is_none());
                if is_released {
                    released.push(key)
                } else {
                    locked.acquired.push(key)
                }
            }
            self.unlock(&released).await
        })
    }
}
