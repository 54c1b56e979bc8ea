//! Implements cluster-wide named locks for `GET_LOCK`. Each lock is a row that is valid as long as the lease
//! of its holder's node. Each node arbitrates among its own connections separately.

use ilmenite_base::json_codec;
use ilmenite_store::rows::{self, ConditionalWrite, ConditionalWriteOutcome, encode};
use ilmenite_store::{Precondition, ScanOptions};
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::{Catalog, SessionId, keys};

/// A named lock taken with `GET_LOCK`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserLock {
    pub name: String,
    pub session: SessionId,
    /// A number that is different each time the node acquires a lock, so that a delayed release of an earlier
    /// acquisition does not release the current one.
    pub ticket: u64,
}

json_codec!(UserLock);

impl Catalog {
    /// Returns the named lock if a session on another live node holds it.
    pub async fn user_lock_elsewhere(&self, name: &str) -> Result<Option<UserLock>> {
        let row = rows::read::<UserLock>(&self.store, keys::user_lock(name)).await?;
        match row {
            Some(row) if self.is_held_elsewhere(&row.value).await? => Ok(Some(row.value)),
            _ => Ok(None),
        }
    }

    /// Tries to acquire the lock for this node, and returns whether it succeeded. It does not succeed while
    /// another live node holds the lock.
    pub async fn take_user_lock(&self, lock: &UserLock) -> Result<bool> {
        let key = keys::user_lock(&lock.name);
        let row = rows::read::<UserLock>(&self.store, key.clone()).await?;
        if let Some(row) = &row
            && self.is_held_elsewhere(&row.value).await?
        {
            return Ok(false);
        }
        let mut change = ConditionalWrite::default();
        let value = row.map(|row| row.raw);
        change.require(Precondition {
            key: key.clone(),
            value,
        });
        change.put(key, encode(lock)?);
        Ok(change.commit(&self.store, self.commit_options()?).await? == ConditionalWriteOutcome::Written)
    }

    /// Deletes the lock's row, unless the lock has been acquired again since.
    pub async fn release_user_lock(&self, lock: &UserLock) -> Result<()> {
        let row = rows::read::<UserLock>(&self.store, keys::user_lock(&lock.name)).await?;
        if let Some(row) = row.filter(|row| row.value == *lock) {
            let mut change = ConditionalWrite::default();
            change.remove(&row);
            let _ = self.commit_relaxed(change).await?;
        }
        Ok(())
    }

    /// Returns all stored named locks, including those of dead nodes.
    pub async fn user_locks(&self) -> Result<Vec<UserLock>> {
        let found = rows::scan(&self.store, keys::user_locks(), ScanOptions::default()).await?;
        Ok(found.into_iter().map(|row| row.value).collect())
    }

    async fn is_held_elsewhere(&self, lock: &UserLock) -> Result<bool> {
        let node = &lock.session.node;
        Ok(node != self.node_id() && self.live_nodes().await?.iter().any(|live| live.id == *node))
    }
}
