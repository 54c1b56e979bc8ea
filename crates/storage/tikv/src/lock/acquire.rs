//! Sends pessimistic lock requests to the regions, and handles blocking locks and write conflicts.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use ilmenite_proto::kvrpcpb::write_conflict::Reason;
use ilmenite_proto::kvrpcpb::{
    KeyError, LockInfo, Mutation, Op, PessimisticLockRequest, PessimisticLockResponse,
};
use ilmenite_store::{Error, LockKind, LockRequest, Result, Timestamp};
use tokio::time::Instant;

use super::{Engine, PendingLocks, Values, anchor_key};
use crate::backoff::{Backoff, BackoffReason};
use crate::ingest_lock;
use crate::key_error::to_error;
use crate::lock_scan::{holders, is_shared};
use crate::metrics::METRICS;
use crate::region::RegionBatch;
use crate::registry::Txn;
use crate::resolve::{LockResolution, is_pessimistic};

/// The maximum lock wait in a single request. After each wait, the client checks whether the lock holder is
/// still alive.
const LONGEST_WAIT: Duration = Duration::from_secs(3);
/// The pause between two requests that the same live lock blocks, in case the store does not wait.
const BLOCKED_PAUSE: Duration = Duration::from_millis(1);
/// The maximum total size of the keys in one request.
const BATCH_BYTES: usize = 64 << 10;

/// The parameters of a `LockRequest` that apply to all of its keys.
#[derive(Clone, Copy)]
pub(super) struct LockParams {
    pub kind: LockKind,
    pub for_update_ts: Timestamp,
    pub keep_on_conflict: bool,
    pub were_free: bool,
    pub wait: Duration,
    pub began: Instant,
}

impl LockParams {
    pub(super) fn new(request: &LockRequest, has_shared_locks: bool) -> Self {
        let (kind, for_update_ts) = match request.kind {
            LockKind::Shared if !has_shared_locks => (LockKind::Exclusive, request.for_update_ts),
            LockKind::BlindWrite => (LockKind::BlindWrite, Timestamp::MAX),
            kind => (kind, request.for_update_ts),
        };
        LockParams {
            for_update_ts,
            keep_on_conflict: request.keep_on_conflict,
            were_free: request.were_free,
            wait: request.wait,
            ..LockParams::no_wait(kind)
        }
    }

    /// Returns the parameters for locking the latest versions without waiting.
    pub(super) fn no_wait(kind: LockKind) -> Self {
        LockParams {
            kind,
            for_update_ts: Timestamp::MAX,
            keep_on_conflict: false,
            were_free: false,
            wait: Duration::ZERO,
            began: Instant::now(),
        }
    }

    pub(super) fn time_left(&self) -> Duration {
        self.wait.saturating_sub(self.began.elapsed())
    }

    /// Fails if the request may not wait for `lock` any longer.
    pub(super) fn check_may_wait(&self, lock: &LockInfo) -> Result<()> {
        let (key, holder) = (lock.key.to_vec(), Timestamp(lock.lock_version));
        if self.wait.is_zero() {
            return Err(Error::LockNotAvailable { key, holder });
        }
        if self.time_left().is_zero() {
            METRICS.lock_timeouts.inc();
            return Err(Error::LockTimeout { key, holder });
        }
        Ok(())
    }
}

impl Engine {
    /// Builds a request without a primary key or `for_update_ts`.
    pub(super) fn lock_request(
        &self,
        txn: &Txn,
        op: Op,
        keys: &[Bytes],
        wait: Duration,
    ) -> PessimisticLockRequest {
        let mutation = |key: &Bytes| Mutation {
            op: op as i32,
            key: key.clone(),
            ..Mutation::default()
        };
        PessimisticLockRequest {
            mutations: keys.iter().map(mutation).collect(),
            start_version: txn.start_ts.0,
            lock_ttl: self.ttl_ms(txn),
            // Send -1 for no wait, because 0 selects the store's default timeout.
            wait_timeout: match wait.as_millis() as i64 {
                0 => -1,
                ms => ms,
            },
            ..PessimisticLockRequest::default()
        }
    }

    /// Returns whether the owner of `locks`, which must not be empty, is alive. Otherwise removes the locks.
    pub(super) async fn is_owner_alive(&self, locks: &[LockInfo]) -> Result<bool> {
        let first = &locks[0];
        if is_pessimistic(first)
            && self
                .registry
                .live_lock(Timestamp(first.lock_version), &first.key)
                .is_some()
        {
            return Ok(true);
        }
        let mut backoff = self.cluster.backoff("resolving locks");
        Ok(self.cluster.meet_all_for_write(locks, &mut backoff).await? != LockResolution::Cleared)
    }
}

/// The state of a lock request in progress.
pub(super) struct LockAcquisition<'e> {
    engine: &'e Arc<Engine>,
    txn: &'e Arc<Txn>,
    primary: Bytes,
    params: LockParams,
    /// The keys that may be locked, and the timestamp of the requests, which advances after a write conflict.
    pub pending: PendingLocks,
    /// The first write conflict of a request with `keep_on_conflict`, to report after all keys are locked.
    pub conflict: Option<Error>,
    /// Whether the primary key is not locked yet. Its lock must exist before any lock that points to it.
    awaits_primary: bool,
    /// Whether a request has an unknown outcome, so that even the keys of a refused retry may be locked.
    has_unknown_outcome: bool,
    queue: VecDeque<RegionBatch<Bytes>>,
    backoff: Backoff,
}

impl<'e> LockAcquisition<'e> {
    pub(super) fn new(
        engine: &'e Arc<Engine>,
        txn: &'e Arc<Txn>,
        primary: Bytes,
        params: LockParams,
        mut pending: PendingLocks,
    ) -> Self {
        pending.longest_wait = params.wait.min(LONGEST_WAIT);
        let retry_time = engine.cluster.options.retry_time.saturating_add(params.wait);
        LockAcquisition {
            engine,
            txn,
            primary,
            params,
            pending,
            conflict: None,
            awaits_primary: false,
            has_unknown_outcome: false,
            queue: VecDeque::new(),
            backoff: Backoff::new("lock", retry_time),
        }
    }

    /// Locks all of the sorted `keys`, in several regions concurrently. After an error, some may be locked.
    pub(super) async fn run(&mut self, keys: &[Bytes]) -> Result<Values> {
        let cluster = &self.engine.cluster;
        self.awaits_primary = keys.first() == Some(&self.primary);
        self.txn.locks.lock().expects_shared_blocker |= self.params.kind.is_shared();
        self.enqueue(keys.to_vec()).await?;
        let (mut values, mut running) = (Values::default(), FuturesUnordered::new());
        let mut outcome = Ok(());
        loop {
            while outcome.is_ok()
                && running.len() < cluster.options.concurrency.max(1)
                && let Some(batch) = self.next_batch()
            {
                let (request, timeout) = self.prepare(&batch.items);
                running.push(async move {
                    let sent_at = Timestamp(request.for_update_ts);
                    let sent = cluster.send(&batch.region, request, timeout).await;
                    (batch, sent_at, sent)
                });
            }
            let Some((batch, sent_at, sent)) = running.next().await else {
                break;
            };
            match &sent {
                Err(failure) if failure.outcome_unknown() => self.has_unknown_outcome = true,
                _ => self.pending.unanswered -= 1,
            }
            match sent {
                _ if outcome.is_err() => {}
                Ok(mut response) => match response.errors.pop() {
                    None => self.accept(batch.items, response, &mut values)?,
                    Some(error) => outcome = Box::pin(self.handle_refusal(batch.items, error, sent_at)).await,
                },
                Err(failure) => {
                    cluster.react(&batch.region, &failure, &mut self.backoff).await?;
                    self.enqueue(batch.items).await?;
                }
            }
            // After a failure, the other NOWAIT requests are awaited so that their locks can be released.
            if outcome.is_err() && !self.params.wait.is_zero() {
                break;
            }
        }
        outcome?;
        if self.params.kind.is_shared() {
            // TiKV reports a key as missing if an earlier attempt has already taken its shared lock.
            let missing = keys
                .iter()
                .filter(|key| !values.contains_key(*key))
                .cloned()
                .collect();
            values.extend(self.engine.read_locked(self.txn, missing).await?);
        }
        Ok(values)
    }

    async fn enqueue(&mut self, keys: Vec<Bytes>) -> Result<()> {
        let of = |key: &Bytes| (key.clone(), key.len() + 32);
        let regions = &self.engine.cluster.regions;
        let batches = regions.group(keys, of, BATCH_BYTES, &mut self.backoff).await?;
        self.queue.extend(batches);
        Ok(())
    }

    fn next_batch(&mut self) -> Option<RegionBatch<Bytes>> {
        let may_send = |batch: &RegionBatch<Bytes>| !self.awaits_primary || batch.items[0] == self.primary;
        let at = self.queue.iter().position(may_send)?;
        self.queue.remove(at)
    }

    /// Records `keys` as pending, and returns their request and its timeout.
    fn prepare(&mut self, keys: &[Bytes]) -> (PessimisticLockRequest, Duration) {
        self.pending.keys.extend(keys.iter().cloned());
        self.pending.unanswered += 1;
        let (kind, for_update_ts) = (self.params.kind, self.pending.for_update_ts);
        let mut locks = self.txn.locks.lock();
        locks.for_update_ts = locks.for_update_ts.max(for_update_ts);
        // Avoid waiting for a shared lock in the store, where the wait would have no deadlock detection.
        let wait = match locks.expects_shared_blocker {
            true => Duration::ZERO,
            false => self.params.time_left().min(LONGEST_WAIT),
        };
        let op = match kind {
            LockKind::Shared => Op::SharedPessimisticLock,
            _ => Op::PessimisticLock,
        };
        let request = PessimisticLockRequest {
            primary_lock: self.primary.clone(),
            for_update_ts: for_update_ts.0,
            min_commit_ts: for_update_ts.0 + 1,
            is_first_lock: self.awaits_primary && locks.keys.is_empty(),
            return_values: kind != LockKind::BlindWrite,
            check_existence: kind == LockKind::BlindWrite,
            ..self.engine.lock_request(self.txn, op, keys, wait)
        };
        (request, self.engine.cluster.options.call_timeout + wait)
    }

    fn accept(
        &mut self,
        keys: Vec<Bytes>,
        response: PessimisticLockResponse,
        values: &mut Values,
    ) -> Result<()> {
        let results = match self.params.kind {
            LockKind::BlindWrite => response.not_founds.len(),
            _ => response.not_founds.len().min(response.values.len()),
        };
        if results != keys.len() {
            return Err(Error::Io(format!(
                "the store returned {results} values for {} locked keys",
                keys.len()
            )));
        }
        let mut returned = response.values.into_iter();
        for (key, is_missing) in keys.into_iter().zip(response.not_founds) {
            let value = returned.next().unwrap_or_default();
            if !is_missing {
                values.insert(key, value);
            }
        }
        if std::mem::take(&mut self.awaits_primary) {
            if self.primary != anchor_key(self.txn.start_ts) {
                self.txn.locks.lock().primary = Some(self.primary.clone());
            }
            // Start the heartbeat now, because locking the remaining keys may wait for other transactions.
            self.engine.start_heartbeat(self.txn);
        }
        Ok(())
    }

    /// Fails, or queues the keys of a refused request again. Such a request has locked none of its keys.
    async fn handle_refusal(
        &mut self,
        mut keys: Vec<Bytes>,
        mut error: KeyError,
        sent_at: Timestamp,
    ) -> Result<()> {
        if !self.has_unknown_outcome {
            for key in &keys {
                self.pending.keys.remove(key);
            }
        }
        let conflict = error
            .conflict
            .as_ref()
            .filter(|c| c.reason() == Reason::PessimisticRetry);
        let conflict = conflict.map(|c| Timestamp(c.conflict_commit_ts));
        let wants_latest = self.params.for_update_ts == Timestamp::MAX;
        match (error.locked.take(), conflict) {
            // The store reports only one lock after each wait, but an ingest is likely to hold all the keys.
            (Some(lock), _) if keys.len() > 1 && ingest_lock::commit_ts(&lock).is_some() => {
                let cluster = &self.engine.cluster;
                let locks = cluster.locks_of_same_owner(&lock, keys.clone()).await?;
                if !locks.is_empty() {
                    cluster.meet_all_for_write(&locks, &mut self.backoff).await?;
                }
            }
            (Some(lock), _) => self.meet(lock).await?,
            // The awaited lock was released without a newer version. TiKV does not pass it to a waiter.
            (None, Some(commit_ts)) if commit_ts <= sent_at => {}
            (None, Some(commit_ts)) if wants_latest || self.params.keep_on_conflict => {
                if !wants_latest && self.conflict.is_none() {
                    self.conflict = Some(to_error(error, self.params.for_update_ts));
                }
                // The commit timestamp itself must not be used, because PD may not have reached it.
                self.pending.for_update_ts = self.engine.timestamp_from(commit_ts).await?;
                // A smaller batch is less likely to conflict again.
                let half = keys.split_off(keys.len().div_ceil(2));
                self.enqueue(half).await?;
            }
            (None, _) => return Err(to_error(error, sent_at)),
        }
        if self.backoff.remaining().is_zero() {
            return Err(Error::Unavailable(
                "cannot lock a key because other transactions keep taking it; retry the statement".into(),
            ));
        }
        self.enqueue(keys).await
    }

    /// Handles a lock that outlasted the store's wait: resolves it, waits, or fails.
    async fn meet(&mut self, lock: LockInfo) -> Result<()> {
        let (engine, txn) = (self.engine, self.txn);
        let shared = is_shared(&lock);
        txn.locks.lock().expects_shared_blocker = shared;
        let locks = holders(lock);
        if let Some(own) = locks.iter().find(|lock| lock.lock_version == txn.start_ts.0) {
            // A cancelled request has left a lock of the other kind.
            engine
                .release_locks(txn, Timestamp(own.lock_for_update_ts), vec![own.key.clone()])
                .await;
            let stuck = Error::LocksLost("an earlier lock of the transaction cannot be released".into());
            return self.backoff.wait(BackoffReason::Lock, "lock", stuck).await;
        }
        if self.params.were_free {
            self.params.check_may_wait(&locks[0])?;
        }
        if shared {
            return engine.wait_for_sharers(txn, locks, self.params).await;
        }
        if engine.is_owner_alive(&locks).await? {
            self.params.check_may_wait(&locks[0])?;
            METRICS.retries.with_label_values(&["lock_wait"]).inc();
            tokio::time::sleep(BLOCKED_PAUSE).await;
        }
        Ok(())
    }
}
