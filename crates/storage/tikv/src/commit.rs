//! Commits transactions, in one phase if all writes fit in one request to one region, and otherwise in two
//! phases.
//!
//! **Checks** are mapped to TiKV's prewrite checks. A key that the transaction has locked must still hold
//! that lock (`DO_PESSIMISTIC_CHECK`). For other keys, `Unchanged` is the optimistic conflict check against
//! the start timestamp, `None` skips that check (`SKIP_PESSIMISTIC_CHECK`, which makes the transaction count
//! as pessimistic), and `MustNotExist` becomes an `Insert`. Keys with an exclusive lock but no write are
//! prewritten as `Op::Lock`, so that a lock lost by the store is detected. They become Lock records, which
//! hide versions ingested later at an older timestamp; see `Store::keys_leaving_lock_records`. Shared locks
//! (see `lock::shared`) and the locks of undone blind writes are released after the commit instead.
//!
//! **The primary key is always a checked key.** TiKV does not look for the transaction's own Rollback record
//! on a key that skips the check. A late prewrite could therefore lock such a primary key after the
//! transaction was rolled back, and commit it without the secondary keys that were rolled back with it.
//! `is_retry_request` does not prevent this, because TiKV then stops at the newest record that is not newer
//! than `for_update_ts`, and that record may hide the Rollback record. If no key is checked, the first key is
//! checked anyway. If that check finds a conflict, the commit is repeated with a dedicated primary key.
//!
//! **Preconditions** apply to keys that the transaction does not write and that many transactions share. For
//! example, the DDL owner's row guards every step of every job. Locking such a key would make all of those
//! transactions wait for or conflict with each other. The guard keys are therefore read *at the commit
//! timestamp*, between the two phases:
//!
//! 1. Prewrite all keys.
//! 2. Get the commit timestamp C.
//! 3. Read the guard keys at C.
//! 4. If they have the required values, commit the primary key at C.
//!
//! This is atomic because the snapshot at C never changes. If a version of a guard key with a smaller
//! timestamp is still being committed, the read encounters its lock and either waits for it or pushes its
//! commit timestamp past C. Any later writer of the key gets a timestamp greater than C, either because it
//! asks PD later or, if the store chooses the timestamp, because the read has reported C to the store. The
//! precondition therefore holds at C, where the transaction's writes take effect. A transaction that later
//! changes the guard key and reads the written keys encounters their locks. It either learns the outcome or
//! pushes the commit timestamp past C, in which case the check is repeated with a new C. Transactions that
//! share a guard key only read it, so they never conflict.
//!
//! If every precondition is on a key that the transaction writes (a compare-and-swap of a row), the keys are
//! read once before the prewrite. The prewrite's own check that the keys have not changed since the start
//! timestamp then covers the rest, so one phase is enough. If a key did change, but to the required value,
//! the commit falls back to the steps above.
//!
//! **Reads** (`CommitRequest::reads`) are validated in step 3 as well, by comparing each range at C with the
//! range at its read timestamp. That needs only ordinary gets and scans, and leaves no Lock records. The
//! snapshot at C is final for a range for the same reasons as for a key, including the keys that it lacks:
//!
//! - A two-phase writer gets its commit timestamp after it has prewritten. If that timestamp is below C, its
//!   locks preceded the scan, and the scan learns the outcome or pushes the writer past C.
//! - A one-phase or async commit gets a timestamp above every read that the store has seen. While the store
//!   chooses it, the keys have in-memory locks, which scans check too.
//!
//! A commit with reads never uses one phase or async commit itself, because C must be known before the
//! outcome is decided. If a reader pushes it past C, the reads are validated again at the new timestamp, so
//! that the commit timestamps remain a serial order for snapshot reads. To keep that rare, such a commit
//! marks its locks, and readers wait briefly before they push it (see `resolve`).
//!
//! **The lease deadline** (`max_commit_ts`) is sent with a one-phase commit and checked by the store. In a
//! two-phase commit, the client compares it with the commit timestamp before committing the primary key. A
//! store that cannot meet the deadline in one phase writes ordinary locks instead, and this module rolls them
//! back.
//!
//! **A large transaction** takes the same steps, but prewrites its keys in parts (see `large`).
//!
//! A commit runs in its own task, so cancelling the caller does not leave it half done. After the caller has
//! been cancelled, a failed prewrite is rolled back instead of retried.

mod check;
mod large;
mod lock_conflict;
mod phases;
mod plan;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_store::{CommitRequest, Error, LeaseEnd, Result, SpilledWrites, Timestamp};

use crate::lock::Engine;
use crate::metrics::METRICS;
use crate::registry::Txn;
use check::{check_not_too_late, check_reads, check_required};
use plan::{CommitPlan, dedicated_primary};

/// The maximum time by which releasing the unwritten locks delays the result of a commit.
const RELEASE_WAIT: Duration = Duration::from_secs(3);

impl Engine {
    pub(crate) async fn commit(self: &Arc<Self>, request: CommitRequest) -> Result<Timestamp> {
        self.commit_with(request, None).await
    }

    /// Commits the `spilled` writes of a large transaction, or else the request's mutations.
    pub(crate) async fn commit_with(
        self: &Arc<Self>,
        request: CommitRequest,
        spilled: Option<SpilledWrites>,
    ) -> Result<Timestamp> {
        plan::check(&request, self.cluster.options.max_transaction_bytes)?;
        let (engine, txn) = (self.clone(), self.registry.begin(request.start_ts));
        let _waiting = txn.waiting();
        let committing = self.cluster.background.spawn(async move {
            let _turn = txn.turn.lock().await;
            engine.commit_in_turn(&txn, request, spilled).await
        });
        let outcome = committing.await.unwrap_or_else(|e| {
            Err(Error::Undetermined(format!(
                "the commit task ended unexpectedly: {e}"
            )))
        });
        if let Err(e) = &outcome {
            let kind = match e {
                Error::PreconditionFailed { .. } => "precondition",
                Error::CommitTooLate { .. } => "too_late",
                Error::SerializationFailure { .. } => "serialization",
                _ => return outcome,
            };
            METRICS.conflicts.with_label_values(&[kind]).inc();
        }
        outcome
    }

    async fn commit_in_turn(
        self: &Arc<Self>,
        txn: &Arc<Txn>,
        request: CommitRequest,
        spilled: Option<SpilledWrites>,
    ) -> Result<Timestamp> {
        // `now` must be later than every commit acknowledged before this commit was requested. With
        // `is_autocommit`, the start timestamp already meets that condition. If the transaction holds locks,
        // `now` must also not be older than any write to its keys. For a locked key, this node has received
        // such a timestamp already.
        let now = match request.is_autocommit {
            true if txn.locks.lock().keys.is_empty() => txn.start_ts,
            true if spilled.is_none() && uses_only_locked_keys(txn, &request) => {
                self.cluster.pd.last_timestamp()
            }
            _ => self.cluster.timestamp().await?,
        };
        check_not_too_late(
            now,
            LeaseEnd::extend(request.lease.as_ref(), request.max_commit_ts),
        )?;
        if let Some(writes) = spilled {
            txn.locks.lock().check()?;
            let has_writes = writes.scan()?.next().is_some();
            if has_writes {
                return Box::pin(self.commit_large(txn, request, writes)).await;
            }
        }
        txn.locks.lock().check()?;
        self.upgrade_for_commit(txn, written_shared_keys(txn, &request))
            .await?;
        let plan = CommitPlan::new(request, &txn.locks.lock(), now)?;
        if plan.writes.is_empty() {
            check_required(&self.cluster, &plan.required, now, txn.start_ts).await?;
            check_reads(&self.cluster, &plan.reads, now, txn.start_ts).await?;
            // A transaction that took locks but wrote nothing must still fail if its locks were lost, because
            // other transactions may then have written the locked keys. The heartbeat checks this.
            if !txn.locks.lock().keys.is_empty() {
                self.heartbeat(txn).await?;
                self.check_shared_locks(txn).await?;
            }
            if let Err(e) = self.release_all(txn).await {
                tracing::warn!(error = %e, start_ts = %txn.start_ts, "releasing locks failed; they will expire after their TTL");
            }
            return Ok(now);
        }
        let unwritten = plan.unwritten_locks(&txn.locks.lock());
        let outcome = self.commit_writes(txn, plan, now).await;
        match &outcome {
            Ok(_) => self.end_committed(txn, unwritten).await,
            // After a failed commit, the pessimistic locks remain until `unlock` is called.
            Err(_) => txn.forget_primary_without_locks(),
        }
        outcome
    }

    /// Ends a committed transaction, and releases the locks that its commit did not replace. It waits for the
    /// release, so that the client's next NOWAIT request does not meet them.
    async fn end_committed(self: &Arc<Self>, txn: &Arc<Txn>, unwritten: Vec<Bytes>) {
        let for_update_ts = txn.locks.lock().for_update_ts;
        self.registry.end(txn.start_ts);
        if !unwritten.is_empty() {
            let (engine, txn) = (self.clone(), txn.clone());
            let release = async move { engine.release_locks(&txn, for_update_ts, unwritten).await };
            // After the timeout, the release continues in the background.
            let _ = tokio::time::timeout(RELEASE_WAIT, self.cluster.background.spawn(release)).await;
        }
    }

    async fn commit_writes(
        self: &Arc<Self>,
        txn: &Arc<Txn>,
        plan: CommitPlan,
        now: Timestamp,
    ) -> Result<Timestamp> {
        // The first attempt adds checks that the caller did not request. A conflict found by one of those
        // checks does not fail the commit.
        let quick = plan.with_required_as_checks();
        if quick.is_some() {
            check_required(&self.cluster, &plan.required, now, txn.start_ts).await?;
        }
        if let Some(stricter) = quick.or_else(|| plan.with_primary_checked()) {
            let is_added_check = |key: &[u8]| {
                plan.required.iter().any(|r| r.key == key)
                    || (!plan.has_checked_primary() && plan.primary[..] == *key)
            };
            let mut phases = phases::CommitPhases::new(self.clone(), txn.clone(), stricter);
            match phases.run().await {
                Err(Error::WriteConflict { key, .. }) if phases.nothing_touched() && is_added_check(&key) => {
                }
                outcome => return outcome,
            }
        }
        let plan = match plan.has_checked_primary() {
            true => plan,
            false => plan.with_dedicated_primary(dedicated_primary(txn.start_ts)),
        };
        phases::CommitPhases::new(self.clone(), txn.clone(), plan)
            .run()
            .await
    }
}

/// Returns, in order, the written keys on which the transaction has only a shared lock.
fn written_shared_keys(txn: &Txn, request: &CommitRequest) -> Vec<Bytes> {
    let locks = txn.locks.lock();
    let is_shared =
        |key: &&Bytes| locks.has_shared && locks.keys.get(*key).is_some_and(|held| held.kind.is_shared());
    let written = request.mutations.iter().map(|m| &m.key);
    let mut keys: Vec<Bytes> = written.filter(is_shared).cloned().collect();
    keys.sort_unstable();
    keys
}

fn uses_only_locked_keys(txn: &Txn, request: &CommitRequest) -> bool {
    let locks = txn.locks.lock();
    request.reads.is_empty()
        && request.preconditions.is_empty()
        && request
            .mutations
            .iter()
            .all(|write| locks.keys.contains_key(&write.key))
}
