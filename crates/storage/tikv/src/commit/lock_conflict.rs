//! Handles other transactions' locks that block a prewrite. Waits are bounded because two writers can
//! each hold a lock that the other needs.

use std::time::{Duration, Instant};

use ilmenite_proto::kvrpcpb::LockInfo;
use ilmenite_store::{Error, Result, Timestamp};

use crate::backoff::{Backoff, BackoffReason};
use crate::cluster::Cluster;
use crate::metrics::METRICS;
use crate::resolve::{LockResolution, has_same_owner};

/// The maximum time for which a transaction that already holds locks waits for other transactions' locks.
const LONGEST: Duration = Duration::from_millis(1500);

pub(super) struct LockConflictWaiter {
    start_ts: Timestamp,
    /// Extra time added to the limit on waiting for other transactions' locks.
    patience: Duration,
    waited: Duration,
}

impl LockConflictWaiter {
    pub(super) fn new(start_ts: Timestamp, patience: Duration) -> Self {
        LockConflictWaiter {
            start_ts,
            patience,
            waited: Duration::ZERO,
        }
    }

    /// Resolves or waits for the blocking locks, after which the caller retries its request. A live
    /// pessimistic lock causes an immediate write conflict. A prewrite lock is waited for, because its commit
    /// finishes without further input. The wait limit applies only if `holds_locks` is set, because a
    /// transaction without locks cannot block others.
    pub(super) async fn meet(
        &mut self,
        cluster: &Cluster,
        locks: &[LockInfo],
        holds_locks: bool,
        backoff: &mut Backoff,
    ) -> Result<()> {
        for locks in locks.chunk_by(has_same_owner) {
            let began = Instant::now();
            let LockResolution::Alive {
                start_ts,
                pessimistic,
            } = cluster.meet_all_for_write(locks, backoff).await?
            else {
                continue;
            };
            // If two transactions block each other, the younger one has the shorter wait limit, so it aborts
            // first.
            let longest = match start_ts < self.start_ts {
                true => LONGEST / 5,
                false => LONGEST,
            };
            let longest = longest + self.patience;
            let conflict = Error::WriteConflict {
                key: locks[0].key.to_vec(),
                start_ts: self.start_ts,
                conflict_ts: start_ts,
            };
            if pessimistic || (holds_locks && self.waited >= longest) {
                METRICS.conflicts.with_label_values(&["write_conflict"]).inc();
                return Err(conflict);
            }
            backoff.wait(BackoffReason::Lock, "lock", conflict).await?;
            self.waited += began.elapsed();
        }
        Ok(())
    }
}
