//! Handles other transactions' locks that block a prewrite. Waits are bounded because two writers can
//! each hold a lock that the other needs.

use std::time::Duration;

use ilmenite_proto::kvrpcpb::LockInfo;
use ilmenite_store::{Error, Result, Timestamp};
use tokio::time::Instant;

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
    /// The total time spent waiting for older transactions.
    waited_for_older: Duration,
    /// The youngest transaction that has blocked this one, and the time spent waiting for younger
    /// transactions since it appeared.
    youngest: (Timestamp, Duration),
}

impl LockConflictWaiter {
    pub(super) fn new(start_ts: Timestamp, patience: Duration) -> Self {
        LockConflictWaiter {
            start_ts,
            patience,
            waited_for_older: Duration::ZERO,
            youngest: (start_ts, Duration::ZERO),
        }
    }

    /// Returns the time spent waiting for transactions like `blocker`, and the limit on that time.
    ///
    /// If two transactions block each other, the younger one has the shorter limit, so it aborts first. A new
    /// transaction may then take the freed key before the older one retries. That restarts the older one's
    /// limit, because otherwise a steady stream of contenders would make every one of them abort.
    fn budget(&mut self, blocker: Timestamp) -> (&mut Duration, Duration) {
        if blocker < self.start_ts {
            return (&mut self.waited_for_older, LONGEST / 5 + self.patience);
        }
        if blocker > self.youngest.0 {
            self.youngest = (blocker, Duration::ZERO);
        }
        (&mut self.youngest.1, LONGEST + self.patience)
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
            let conflict = Error::WriteConflict {
                key: locks[0].key.to_vec(),
                start_ts: self.start_ts,
                conflict_ts: start_ts,
            };
            let (waited, longest) = self.budget(start_ts);
            if pessimistic || (holds_locks && *waited >= longest) {
                METRICS.conflicts.with_label_values(&["write_conflict"]).inc();
                return Err(conflict);
            }
            backoff.wait(BackoffReason::Lock, "lock", conflict).await?;
            *waited += began.elapsed();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many waits of 200 ms a transaction makes for these blockers before it aborts.
    fn waits(blockers: impl IntoIterator<Item = u64>) -> usize {
        let mut waiter = LockConflictWaiter::new(Timestamp(100), Duration::ZERO);
        let allowed = blockers.into_iter().take_while(|blocker| {
            let (waited, longest) = waiter.budget(Timestamp(*blocker));
            let may_wait = *waited < longest;
            *waited += Duration::from_millis(200);
            may_wait
        });
        allowed.count()
    }

    #[test]
    fn oldest_transaction_outlasts_a_stream_of_younger_ones() {
        assert_eq!(waits(101..151), 50);
        assert_eq!(waits([101; 50]), 8);
        assert_eq!(waits([102, 101].repeat(25)), 8);
        assert_eq!(waits(1..50), 2);
        assert_eq!(waits((101..151).flat_map(|younger| [younger, 99])), 5);
    }
}
