//! Recovers two-phase commit locks after a restart, and cleans up abandoned transactions and old status rows.

use std::collections::HashSet;
use std::time::Duration;

use ahash::RandomState;
use bytes::Bytes;
use fjall::{PersistMode, Readable};

use super::TwoPhase;
use super::error::TxnError;
use super::persistence::{FinalStatus, final_status, version_of};
use super::record::{self, LockRecord};
use crate::core::Core;
use ilmenite_locks::TryLock;
use ilmenite_store::{Error, KeyRange, Result, Timestamp};

/// The maximum number of rows processed in one batch.
const BATCH_ROWS: usize = 4096;
/// The maximum number of locks of old transactions that one cleanup round examines.
const OLD_LOCKS: usize = 10_000;

/// Loads the stored locks into the lock index. If the store is opened without two-phase commit, no client can
/// resolve the locks, so they are resolved immediately according to their transactions' statuses.
pub(crate) fn load(core: &Core) -> Result<()> {
    let Some(keyspaces) = &core.keyspaces.two_phase else {
        return Ok(());
    };
    if !core.options.two_phase {
        return settle(core);
    }
    // Readers may have raised a lock's `min_commit_ts` above their read timestamps before the restart, and
    // those changes are not persisted. Raise it above every timestamp that was allocated before the restart.
    let first_ts = core.oracle.last().next();
    let mut count = 0;
    for row in keyspaces.locks.iter() {
        let (key, row) = row.into_inner().map_err(|e| core.keyspaces.map_error(e))?;
        let (mut lock, _) = record::decode(&row, keyspaces.locks.path())?;
        let key = Bytes::copy_from_slice(&key);
        if lock.primary == key && lock.min_commit_ts > Timestamp::ZERO {
            lock.min_commit_ts = lock.min_commit_ts.max(first_ts);
        }
        match core
            .transactions
            .locks
            .try_lock(lock.start_ts, &key, ilmenite_store::LockKind::Exclusive)?
        {
            TryLock::New => core.transactions.index.put(key, lock),
            _ => {
                return Err(Error::Bug(
                    "cannot load a stored lock because its key is already locked".into(),
                ));
            }
        }
        count += 1;
    }
    if count > 0 {
        tracing::info!(count, "recovered the locks of unfinished transactions");
    }
    Ok(())
}

/// Resolves all stored locks: commits the locks of committed transactions and rolls back all others.
fn settle(core: &Core) -> Result<()> {
    let Some(keyspaces) = &core.keyspaces.two_phase else {
        return Ok(());
    };
    let map_err = |e| core.keyspaces.map_error(e);
    let (mut committed, mut rolled_back) = (0, 0);
    loop {
        let pin = core.keyspaces.pin();
        let mut batch = core.keyspaces.db.batch();
        let snapshot = core.keyspaces.db.snapshot();
        for row in snapshot.iter(&keyspaces.locks).take(BATCH_ROWS) {
            let (key, row) = row.into_inner().map_err(map_err)?;
            let (lock, _) = record::decode(&row, keyspaces.locks.path())?;
            match final_status(&core.keyspaces, lock.start_ts)? {
                Some(FinalStatus::Committed(ts)) => {
                    let key = Bytes::copy_from_slice(&key);
                    let mut write = version_of(&core.keyspaces, &key)?;
                    let keyspace = core.keyspaces.obtain(core.keyspaces.partition_of(&key), &pin)?;
                    let (stored, raw) = write.take(&keyspace, ts, &mut Vec::new());
                    keyspace.insert(&mut batch, stored, raw);
                    committed += 1;
                }
                _ => {
                    let status = FinalStatus::RolledBack.encode();
                    batch.insert(&keyspaces.status, lock.start_ts.0.to_be_bytes(), status);
                    rolled_back += 1;
                }
            }
            batch.remove(&keyspaces.locks, key);
        }
        drop(snapshot);
        if batch.is_empty() {
            break;
        }
        // Resolving these locks is not recorded in the replication log, so the directory no longer matches
        // that log. Remove its log position and its marker as a replica.
        batch.remove(&core.keyspaces.meta, crate::meta::LOG_POSITION);
        batch.remove(&core.keyspaces.meta, crate::meta::REPLICA);
        batch
            .durability(Some(PersistMode::SyncData))
            .commit()
            .map_err(map_err)?;
    }
    if committed + rolled_back > 0 {
        tracing::info!(
            committed,
            rolled_back,
            "resolved locks left from when this directory was served over the network"
        );
    }
    Ok(())
}

/// Removes the status rows of transactions that began before `safe_point`, which must have no locks left.
/// Returns the number of rows removed.
pub(crate) fn forget(core: &Core, safe_point: Timestamp) -> Result<u64> {
    let Some(keyspaces) = &core.keyspaces.two_phase else {
        return Ok(0);
    };
    let map_err = |e| core.keyspaces.map_error(e);
    let mut removed = 0;
    loop {
        let mut batch = core.keyspaces.db.batch();
        let snapshot = core.keyspaces.db.snapshot();
        let old = ..safe_point.0.to_be_bytes();
        for row in snapshot.range(&keyspaces.status, old).take(BATCH_ROWS) {
            batch.remove(&keyspaces.status, row.key().map_err(map_err)?);
        }
        drop(snapshot);
        let count = batch.len() as u64;
        batch.commit().map_err(map_err)?;
        removed += count;
        if (count as usize) < BATCH_ROWS || core.shutdown.has_begun() {
            return Ok(removed);
        }
    }
}

impl TwoPhase {
    /// Resolves transactions that their clients have abandoned, which would otherwise block garbage
    /// collection forever. It applies to transactions that began more than `age` ago and still have locks. An
    /// undecided transaction is rolled back only if its primary lock has expired.
    pub async fn end_abandoned(&self, age: Duration) -> Result<(), TxnError> {
        let now_ms = self.core.oracle.now_millis();
        let now = Timestamp::from_millis(now_ms);
        let before = Timestamp::from_millis(now_ms.saturating_sub(age.as_millis() as u64));
        self.index().shared.remove_in(&KeyRange::default(), |lock| {
            lock.start_ts < before && self.index().own(&lock.primary, lock.start_ts).is_none()
        });
        let old = |_: &Bytes, lock: &LockRecord| lock.start_ts < before;
        let locks = self.index().scan(&KeyRange::default(), OLD_LOCKS, old);
        let mut seen: HashSet<Timestamp, RandomState> = HashSet::default();
        for info in locks {
            let start_ts = info.lock.start_ts;
            if !seen.insert(start_ts) {
                continue;
            }
            let status = match self.final_status(start_ts)? {
                Some(status) => status,
                None => {
                    let primary = self.index().own(&info.lock.primary, start_ts);
                    let judge = primary.as_deref().unwrap_or(&info.lock);
                    if !judge.expired(now) {
                        continue;
                    }
                    FinalStatus::RolledBack
                }
            };
            tracing::info!(%start_ts, fate = ?status, "resolving a transaction that its client abandoned");
            self.resolve(start_ts, status, &KeyRange::default(), None).await?;
        }
        Ok(())
    }
}
