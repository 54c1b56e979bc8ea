//! Two-phase commit for network clients, following the Percolator model as TiKV implements it.
//!
//! A transaction first *prewrites* its keys, which durably stores a lock with the new value on each key. The
//! client then obtains a timestamp and *commits*. Replacing the primary key's lock with a version at that
//! timestamp decides the transaction, and the secondary keys are committed afterwards. A client that
//! encounters a lock checks the transaction's status through its primary key, and may roll the transaction
//! back if the lock's TTL has expired. A transaction can also take *pessimistic* locks before it prewrites.
//!
//! Unlike in TiKV, one process owns all keys. A transaction's final status is therefore one row, not a record
//! on each key, and it is written atomically with the change that decides it.
//!
//! **No reader misses a commit.** A reader at timestamp R checks for locks first and takes its fjall snapshot
//! afterwards. Consider a transaction that commits at C <= R. Its client obtained C after prewriting, so the
//! lock was in the lock index before C was allocated, and thus before R was allocated and before the reader
//! checked. A lock leaves the index only after its version is applied. So either the reader finds the lock,
//! or its snapshot contains the version. A one-phase commit needs no lock, because its timestamp is always
//! above all read timestamps in use (see `oracle`).
//!
//! **Ordering.** A request that changes a key's lock or versions holds that key in the lock table. A request
//! that changes a transaction's locks or status holds the transaction's latch until the change is applied. A
//! key that is held in the lock table but has no lock in the index belongs to a request in progress, and that
//! request waits for nothing but the disk while it holds the key.

mod error;
mod finish;
pub(crate) mod index;
mod persistence;
mod pessimistic;
mod prewrite;
mod read;
mod record;
mod recover;
mod shared;
mod status;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::OwnedMutexGuard;

use crate::core::Core;
use crate::keyspaces::TwoPhaseKeyspaces;
use error::aborted;
use ilmenite_locks::{HeldKeys, LockTable, TryLock};
use ilmenite_store::{Error, Result, Timestamp};
use index::LockIndex;

pub use error::{Assertion, ConflictReason, TxnError, TxnResult};
pub use finish::CommittedAt;
pub use ilmenite_store::LockWait;
pub use persistence::FinalStatus;
pub use pessimistic::{LockedKey, PessimisticLock};
pub use prewrite::{Op, PessimisticAction, Prewrite, PrewriteMutation, PrewriteResult};
pub use read::{Pair, ReadOptions, ScannedPair, VersionKind};
pub use record::{LockInfo, LockKind, LockRecord};
pub(crate) use recover::{forget, load};
pub use shared::SharedLock;
pub use status::{CheckStatusRequest, TxnStatus};

/// The maximum time that a request waits for other in-progress requests on its keys. Such requests normally
/// take only as long as one disk write.
const BUSY_LIMIT: Duration = Duration::from_secs(5);
const BUSY_PAUSE: Duration = Duration::from_millis(2);

/// The two-phase commit API of a store. It is available only if the store was opened with
/// `EmbeddedOptions::two_phase`.
#[derive(Clone)]
pub struct TwoPhase {
    core: Arc<Core>,
}

/// The key locks and transaction latch that a request holds until it returns or, if it queued a write, until
/// that write is applied.
struct Guard {
    holds: HeldKeys,
    _latch: OwnedMutexGuard<()>,
}

impl TwoPhase {
    /// Returns the two-phase commit API, or `None` if the store was opened without
    /// `EmbeddedOptions::two_phase`.
    pub(crate) fn of(core: &Arc<Core>) -> Option<TwoPhase> {
        core.options.two_phase.then(|| TwoPhase { core: core.clone() })
    }

    fn lock_table(&self) -> &Arc<LockTable> {
        &self.core.transactions.locks
    }

    fn index(&self) -> &LockIndex {
        &self.core.transactions.index
    }

    fn keyspaces(&self) -> Result<&TwoPhaseKeyspaces> {
        persistence::two_phase(&self.core.keyspaces)
    }

    /// Allocates `count` consecutive timestamps within one millisecond and returns the last of them. Each can
    /// be used for reading or committing.
    pub async fn timestamps(&self, count: u64) -> Result<Timestamp> {
        self.core.check_open()?;
        self.core.oracle.begin_many(count).await
    }

    /// Acquires the latch that serializes the transaction's requests.
    async fn latch(&self, start_ts: Timestamp) -> OwnedMutexGuard<()> {
        self.core.transactions.latch(start_ts).await
    }

    /// Rejects a transaction that began before the GC safe point, because its final status may have been
    /// removed.
    fn check_age(&self, start_ts: Timestamp) -> TxnResult<()> {
        let safe_point = self.core.gc.safe_point();
        if start_ts < safe_point {
            return Err(aborted(format!(
                "transaction {start_ts} is older than the garbage collection safe point {safe_point}"
            )));
        }
        Ok(())
    }

    /// Returns the transaction's final status, or `None` if it has not been committed or rolled back.
    fn final_status(&self, start_ts: Timestamp) -> Result<Option<FinalStatus>> {
        persistence::final_status(&self.core.keyspaces, start_ts)
    }

    /// Acquires the keys in the lock table and adds them to `holds`, waiting for in-progress requests to
    /// finish. Returns the locks of other transactions that block any of the keys. The caller must hold the
    /// transaction's latch.
    async fn hold_all(
        &self,
        start_ts: Timestamp,
        keys: &[Bytes],
        holds: &HeldKeys,
    ) -> TxnResult<Vec<LockInfo>> {
        let began = std::time::Instant::now();
        loop {
            let mut locked = Vec::new();
            let mut busy = None;
            for key in keys {
                match self
                    .lock_table()
                    .try_lock(start_ts, key, ilmenite_store::LockKind::Exclusive)?
                {
                    TryLock::New => holds.add(key.clone()),
                    // The transaction already holds the key in the lock table. That counts only if the key
                    // also has a prewrite or pessimistic lock in `LockIndex`. Otherwise another request of
                    // this transaction holds the key temporarily and is about to release it.
                    TryLock::Own if self.index().own(key, start_ts).is_some() => {}
                    TryLock::Busy(other) => match self.index().own(key, other) {
                        Some(lock) => locked.push(LockInfo {
                            key: key.clone(),
                            lock: (*lock).clone(),
                        }),
                        None => {
                            busy = Some(None);
                            break;
                        }
                    },
                    TryLock::Committing(rx) => {
                        busy = Some(Some(rx));
                        break;
                    }
                    TryLock::Own => {
                        busy = Some(None);
                        break;
                    }
                }
            }
            let Some(ended) = busy else {
                return Ok(locked);
            };
            // Release the acquired keys before waiting, so that requests cannot deadlock.
            holds.release();
            if began.elapsed() > BUSY_LIMIT {
                return Err(Error::Unavailable(
                    "timed out waiting for other requests on the same keys".into(),
                )
                .into());
            }
            match ended {
                Some(rx) => {
                    // A closed channel also means that the lock was released.
                    let _ = tokio::time::timeout(BUSY_LIMIT, rx).await;
                }
                None => tokio::time::sleep(BUSY_PAUSE).await,
            }
        }
    }

    /// Returns all current lock waits.
    pub fn waits(&self) -> Vec<LockWait> {
        self.lock_table().waits()
    }
}
