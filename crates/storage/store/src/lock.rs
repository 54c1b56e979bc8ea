//! The requests for pessimistic locks on keys and key ranges, and their results.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;

use crate::{KeyRange, Result, Store, Timestamp};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LockKind {
    /// A lock that blocks writers but not other shared lockers. An engine without shared locks takes an
    /// exclusive one.
    Shared,
    #[default]
    Exclusive,
    /// An exclusive lock on a key that the transaction writes without reading it, such as an entry of a
    /// non-unique index. It makes locking scans wait for the write. The engine neither returns the key's
    /// value nor reports a write conflict, and the lock leaves no Lock record if the write is undone.
    BlindWrite,
}

impl LockKind {
    pub fn is_shared(self) -> bool {
        self == LockKind::Shared
    }
}

#[derive(Debug, Clone, Default)]
pub struct LockRequest {
    pub start_ts: Timestamp,
    pub keys: Vec<Bytes>,
    /// A version newer than this timestamp causes a `WriteConflict`. `Timestamp::MAX` locks the latest
    /// versions, regardless of their timestamps.
    pub for_update_ts: Timestamp,
    /// The maximum time to wait for other lock holders. Zero means NOWAIT.
    pub wait: Duration,
    pub kind: LockKind,
    /// Whether to keep the locks after a `WriteConflict`, if the engine supports it. This prevents a retrying
    /// statement from being starved by transactions that lock fewer keys.
    pub keep_on_conflict: bool,
    /// Whether the caller goes on to other keys if these are locked. `Store::contended_keys` may then report the keys
    /// while the request is still in progress.
    pub skips_locked: bool,
    /// Whether the keys were free at some time during the caller's statement. A request that does not wait may then
    /// fail without checking that the holder of a lock is still alive.
    pub were_free: bool,
    pub deadlock_cost: DeadlockCost,
}

/// The work that is lost if a lock request is chosen as a deadlock victim. An engine that can choose fails the
/// request with the lowest cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeadlockCost {
    /// The caller can continue without the lock, so the failure does not count as a deadlock.
    Nothing,
    Rollback {
        rows_written: u64,
        /// Whether the client must repeat the transaction. The server repeats an autocommit statement itself.
        fails_client: bool,
    },
}

impl Default for DeadlockCost {
    fn default() -> Self {
        DeadlockCost::Rollback {
            rows_written: 0,
            fails_client: true,
        }
    }
}

/// The result of a [`LockRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LockedKeys {
    /// The latest value of each requested key, in order. It is unspecified for `LockKind::BlindWrite`.
    pub values: Vec<Option<Bytes>>,
    /// The keys on which the transaction had no lock before the request. Only these may be released early.
    pub acquired: Vec<Bytes>,
}

/// A request to find the first conflicting lock in a range, and to lock the range if there is none.
///
/// A range lock acts as a lock on every key in the range, whether or not the key exists. As with InnoDB's gap
/// locks, two range locks conflict only if a key that exists is in both.
#[derive(Debug, Clone)]
pub struct RangeLockRequest<'r> {
    pub start_ts: Timestamp,
    /// A non-empty range within one table or index.
    pub range: &'r KeyRange,
    /// Whether the caller scans backwards, so that the greatest conflicting key is the first.
    pub reverse: bool,
    pub kind: LockKind,
    /// Whether to lock the range, rather than only look for conflicts. It requires `Store::has_range_locks`.
    pub acquire: bool,
    /// With `acquire`, the keys outside the range that the caller locks next. A conflict on one of them also
    /// refuses the request, so that the caller does not hold the range while it waits.
    pub next_keys: &'r [Bytes],
    pub gap_wait: GapWait,
}

/// Whether a range request waits briefly for another transaction's exclusive lock on the same empty range.
/// InnoDB does not wait, so two transactions that both go on to insert there deadlock. The request is granted
/// when the wait times out or would itself cause a deadlock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GapWait {
    Never,
    /// Only if the index has recently had such a deadlock, because the wait would otherwise serialize
    /// transactions that never insert.
    AfterDeadlocks,
    Always,
}

/// One transaction's wait for another transaction's lock on a key.
#[derive(Debug, Clone)]
pub struct LockWait {
    pub waiter: Timestamp,
    pub holder: Timestamp,
    pub key: Bytes,
    pub waited: Duration,
}

/// An observer of one transaction's locks. It is dropped when the transaction ends.
#[boxed_async]
pub trait LockObserver: Send + Sync {
    /// Passes `request` to `store`, and returns the result.
    async fn lock(&self, store: &dyn Store, request: LockRequest) -> Result<LockedKeys>;

    /// Reports that the store has granted a range lock.
    fn range_locked(&self, request: &RangeLockRequest<'_>);

    /// Reports that locks were released before the end of the transaction.
    fn unlocked(&self, keys: &[Bytes]);
}
