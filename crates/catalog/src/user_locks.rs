//! Named locks of users among several nodes: a row for each, which counts as long as the lease of its holder's node does. Who of one
//! node's connections has a lock is that node's own affair.

use ilmenite_store::rows::{self, Change, Outcome, encode};
use ilmenite_store::{Precondition, ScanOptions};
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::{Catalog, SessionId, keys};

/// What `GET_LOCK` took.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserLock {
    pub name: String,
    pub session: SessionId,
    /// Another one each time that the node takes a lock: giving back an earlier one leaves it alone.
    pub ticket: u64,
}

impl Catalog {
    /// Who has the lock on another node that is alive.
    pub async fn user_lock_elsewhere(&self, name: &str) -> Result<Option<UserLock>> {
        let row = rows::read::<UserLock>(&self.store, keys::user_lock(name)).await?;
        match row {
            Some(row) if self.is_held_elsewhere(&row.value).await? => Ok(Some(row.value)),
            _ => Ok(None),
        }
    }

    /// Whether it is this node's now: not while another that is alive has it.
    pub async fn take_user_lock(&self, lock: &UserLock) -> Result<bool> {
        let key = keys::user_lock(&lock.name);
        let row = rows::read::<UserLock>(&self.store, key.clone()).await?;
        if let Some(row) = &row
            && self.is_held_elsewhere(&row.value).await?
        {
            return Ok(false);
        }
        let mut change = Change::default();
        let value = row.map(|row| row.raw);
        change.require(Precondition {
            key: key.clone(),
            value,
        });
        change.put(key, encode(lock)?);
        Ok(change.commit(&self.store, self.commit_options()?).await? == Outcome::Written)
    }

    /// Removes its row, unless the lock was taken again.
    pub async fn give_back_user_lock(&self, lock: &UserLock) -> Result<()> {
        let row = rows::read::<UserLock>(&self.store, keys::user_lock(&lock.name)).await?;
        if let Some(row) = row.filter(|row| row.value == *lock) {
            let mut change = Change::default();
            change.remove(&row);
            let _ = self.commit_relaxed(change).await?;
        }
        Ok(())
    }

    /// All that have a row, of dead nodes too.
    pub async fn user_locks(&self) -> Result<Vec<UserLock>> {
        let found = rows::scan(&self.store, keys::user_locks(), ScanOptions::default()).await?;
        Ok(found.into_iter().map(|row| row.value).collect())
    }

    async fn is_held_elsewhere(&self, lock: &UserLock) -> Result<bool> {
        let node = &lock.session.node;
        Ok(node != self.node_id() && self.live_nodes().await?.iter().any(|live| live.id == *node))
    }
}
