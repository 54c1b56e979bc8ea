//! Pessimistic locks: all-or-nothing acquisition, heartbeats and release.

mod attempt;
mod spill;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::RandomState;
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use ilmenite_proto::kvrpcpb::write_conflict::Reason;
use ilmenite_proto::kvrpcpb::{
    self, LockInfo, Op, PessimisticLockRequest, TxnHeartBeatRequest, WriteConflict,
};
use ilmenite_store::{Error, LockRequest, Result, Timestamp};

use attempt::PendingLocks;

use crate::backoff::{Backoff, BackoffReason};
use crate::cluster::Cluster;
use crate::key::check_key;
use crate::key_error::to_error;
use crate::metrics::METRICS;
use crate::region::RegionBatch;
use crate::registry::{HeldLock, Registry, TOO_OLD, Txn};
use crate::resolve::{LockResolution, ReadView};

/// The maximum lock wait in a single request. After each wait, the client checks whether the lock holder is
/// still alive.
const LONGEST_WAIT: Duration = Duration::from_secs(3);
/// The time that even a NOWAIT request waits for a lock of a commit in progress, since such a lock is
/// released soon.
const COMMIT_WAIT: Duration = Duration::from_secs(3);
/// The maximum total size of the keys in one request.
const BATCH_BYTES: usize = 64 << 10;

/// The state that transactional operations use: the cluster client and the registry of this node's
/// transactions.
pub(crate) struct Engine {
    pub cluster: Arc<Cluster>,
    pub registry: Arc<Registry>,
}

/// The parameters of a `LockRequest` that apply to all of its keys.
#[derive(Clone, Copy)]
struct LockParams {
    for_update_ts: Timestamp,
    wait: Duration,
    keep_on_conflict: bool,
}

enum LockResponseKind {
    Locked(Vec<Option<Bytes>>),
    /// Other transactions hold these locks.
    Held(Vec<LockInfo>),
    /// The lock was released while the request waited, and its holder either rolled back or had committed
    /// before `for_update_ts`. TiKV does not pass a released lock to a waiter, so the request must be
    /// retried.
    Released(Bytes, Timestamp),
}

fn answer(
    response: kvrpcpb::PessimisticLockResponse,
    keys: usize,
    for_update_ts: Timestamp,
) -> Result<LockResponseKind> {
    let mut locks = Vec::new();
    for e in response.errors {
        let released = |c: &&WriteConflict| {
            c.reason() == Reason::PessimisticRetry && c.conflict_commit_ts <= for_update_ts.0
        };
        if let Some(woken) = e.conflict.as_ref().filter(released) {
            return Ok(LockResponseKind::Released(
                woken.key.clone(),
                Timestamp(woken.conflict_ts),
            ));
        }
        match e.locked {
            Some(lock) => locks.push(lock),
            None => return Err(to_error(e, for_update_ts)),
        }
    }
    if !locks.is_empty() {
        return Ok(LockResponseKind::Held(locks));
    }
    if response.values.len() != keys {
        return Err(Error::Io(format!(
            "the store returned {} values for {keys} locked keys",
            response.values.len()
        )));
    }
    let mut not_found = response.not_founds.into_iter();
    let values = response.values.into_iter().map(|value| {
        // Older stores omit `not_founds` and send an empty value for a missing key.
        let missing = not_found.next().unwrap_or(value.is_empty());
        (!missing).then_some(value)
    });
    Ok(LockResponseKind::Locked(values.collect()))
}

impl Engine {
    pub(crate) async fn lock(self: &Arc<Self>, request: LockRequest) -> Result<Vec<Option<Bytes>>> {
        let began = Instant::now();
        let LockRequest {
            start_ts,
            keys,
            for_update_ts,
            wait,
            // TiKV has only exclusive pessimistic locks.
            shared: _,
            keep_on_conflict,
        } = request;
        let txn = self.registry.begin(start_ts);
        // A transaction runs one lock, unlock or commit request at a time. The wait for an earlier request is
        // included in the lock wait metric.
        let _turn = txn.turn.lock().await;
        txn.locks.lock().check()?;
        let mut unique = keys.clone();
        unique.sort_unstable();
        unique.dedup();
        let (held, new) = txn.partition_held(unique)?;
        for key in &new {
            check_key(key)?;
        }
        self.registry.check_room(&txn, new.iter())?;
        let mut values: HashMap<Bytes, Option<Bytes>, RandomState> = HashMap::default();
        if !new.is_empty() {
            let asked = LockParams {
                for_update_ts,
                wait,
                keep_on_conflict,
            };
            self.lock_new(&txn, new, asked, &mut values).await?;
        }
        if !held.is_empty() {
            self.values_of_held(&txn, held, &mut values).await?;
        }
        METRICS.lock_wait_seconds.observe(began.elapsed().as_secs_f64());
        Ok(keys
            .iter()
            .map(|key| values.get(key).cloned().flatten())
            .collect())
    }

    /// Reads the values of keys that the transaction has already locked. Their newest versions cannot have
    /// changed since they were locked.
    async fn values_of_held(
        &self,
        txn: &Txn,
        held: Vec<Bytes>,
        values: &mut HashMap<Bytes, Option<Bytes>, RandomState>,
    ) -> Result<()> {
        let at = {
            let mut locks = txn.locks.lock();
            for key in &held {
                if let Some(h) = locks.keys.get_mut(key) {
                    h.ghost = false;
                }
            }
            locks.for_update_ts
        };
        let view = ReadView {
            resolved: vec![txn.start_ts.0],
            ..ReadView::default()
        };
        let read = self.cluster.batch_get(&held, at, view).await?;
        values.extend(held.into_iter().zip(read));
        Ok(())
    }

    async fn lock_new(
        self: &Arc<Self>,
        txn: &Arc<Txn>,
        new: Vec<Bytes>,
        asked: LockParams,
        values: &mut HashMap<Bytes, Option<Bytes>, RandomState>,
    ) -> Result<()> {
        let LockParams { wait, .. } = asked;
        let Some(first) = new.first().cloned() else {
            return Ok(());
        };
        let (primary, has_locks) = {
            let locks = txn.locks.lock();
            (locks.primary.clone(), !locks.keys.is_empty())
        };
        let chosen = primary.unwrap_or(first);
        let mut attempt = PendingLocks {
            engine: self.clone(),
            txn: txn.clone(),
            keys: new.clone(),
            for_update_ts: asked.for_update_ts,
            longest_wait: wait.min(LONGEST_WAIT),
            armed: true,
        };
        // The primary lock must exist before any lock that points to it.
        let (before, after): (Vec<Bytes>, Vec<Bytes>) = if has_locks {
            (Vec::new(), new)
        } else {
            new.into_iter().partition(|key| *key == chosen)
        };
        let alone = after.is_empty();
        let mut waiting = LockAcquisition {
            engine: self,
            txn,
            primary: chosen.clone(),
            for_update_ts: &mut attempt.for_update_ts,
            keep_on_conflict: asked.keep_on_conflict,
            conflict: None,
            no_wait: wait.is_zero(),
            deadline: Instant::now().checked_add(wait),
            commit_deadline: Instant::now() + COMMIT_WAIT,
            first: !has_locks && alone,
            backoff: self.backoff_for(wait),
        };
        let outcome = async {
            waiting.take(before, values).await?;
            // Start the heartbeat now, because locking the remaining keys may wait for other transactions.
            txn.locks.lock().primary = Some(chosen);
            self.start_heartbeat(txn);
            waiting.take(after, values).await
        };
        let outcome = outcome.await;
        let conflict = waiting.conflict;
        if let Err(e) = outcome {
            attempt.undo().await;
            return Err(e);
        }
        attempt.armed = false;
        let for_update_ts = attempt.for_update_ts;
        let locked = std::mem::take(&mut attempt.keys).into_iter().map(|key| {
            let exists = values.get(&key).is_some_and(Option::is_some);
            let held = HeldLock { exists, ghost: false };
            // Copy the key, because it may be a slice that keeps a whole batch of rows in memory.
            (Bytes::copy_from_slice(&key), held)
        });
        self.registry.hold(txn, for_update_ts, locked.collect());
        conflict.map_or(Ok(()), Err)
    }

    /// Returns a retry budget of the usual retry time plus the lock wait timeout `wait`.
    fn backoff_for(&self, wait: Duration) -> Backoff {
        Backoff::new("lock", self.cluster.options.retry_time.saturating_add(wait))
    }

    /// Returns the TTL in milliseconds for a lock taken now. TiKV counts a TTL from the start of the
    /// transaction.
    pub(crate) fn ttl_ms(&self, txn: &Txn) -> u64 {
        (txn.began.elapsed() + self.cluster.options.lock_ttl).as_millis() as u64
    }

    /// Releases the store's pessimistic locks on keys that the transaction does not hold or no longer needs.
    /// Retries are bounded, and any remaining locks expire through their TTL.
    pub(crate) async fn release_locks(&self, txn: &Txn, for_update_ts: Timestamp, keys: Vec<Bytes>) {
        let mut backoff = self.cluster.backoff("releasing locks");
        let given = self
            .cluster
            .pessimistic_rollback(txn.start_ts.0, for_update_ts.0, keys, &mut backoff)
            .await;
        if let Err(e) = given {
            tracing::warn!(error = %e, start_ts = %txn.start_ts, "releasing locks failed; they will expire after their TTL");
        }
    }

    /// Releases the store's pessimistic locks on `keys`, like `release_locks`, but skips the keys that a
    /// later request of the transaction has locked in the meantime.
    async fn release_unheld(&self, txn: &Txn, for_update_ts: Timestamp, keys: &[Bytes]) {
        let _turn = txn.turn.lock().await;
        match txn.partition_held(keys.to_vec()) {
            Ok((_, unheld)) if unheld.is_empty() => {}
            Ok((_, unheld)) => self.release_locks(txn, for_update_ts, unheld).await,
            Err(e) => {
                tracing::warn!(error = %e, start_ts = %txn.start_ts, "releasing locks failed; they will expire when the transaction ends")
            }
        }
    }

    /// Implements `Store::unlock`.
    pub(crate) async fn unlock(&self, start_ts: Timestamp, keys: Option<&[Bytes]>) -> Result<()> {
        self.give_locks_back(start_ts, keys).await?;
        // If a commit's outcome is unknown, settle it now. A one-phase commit needs no lock, so only a
        // rollback record at its primary key can stop a delayed request from committing after the unlock.
        if let (None, Some(primary)) = (keys, self.registry.undecided(start_ts)) {
            self.cluster.decide(&primary, start_ts).await?;
            self.registry.decided(start_ts);
        }
        Ok(())
    }

    async fn give_locks_back(&self, start_ts: Timestamp, keys: Option<&[Bytes]>) -> Result<()> {
        let Some(txn) = self.registry.get(start_ts) else {
            return Ok(());
        };
        if keys.is_none() && txn.locks.lock().keys.is_empty() && txn.turn.try_lock().is_ok() {
            self.registry.end(start_ts);
            return Ok(());
        }
        let _turn = txn.turn.lock().await;
        let Some(keys) = keys else {
            return self.release_all(&txn).await;
        };
        let (given, for_update_ts) = {
            let mut locks = txn.locks.lock();
            if !locks.spilled.is_empty() {
                return Err(Error::Bug("spilled locks cannot be released individually".into()));
            }
            let mut given: Vec<Bytes> = keys
                .iter()
                .filter(|k| locks.keys.contains_key(*k))
                .cloned()
                .collect();
            given.sort_unstable();
            given.dedup();
            // Release the primary lock last, because it shows that the transaction holding the other locks is
            // alive.
            if locks
                .keys
                .iter()
                .all(|(k, h)| h.ghost || given.binary_search(k).is_ok())
            {
                given = locks.keys.keys().cloned().collect();
            } else if let Some(primary) = locks.primary.clone()
                && let Ok(at) = given.binary_search(&primary)
            {
                given.remove(at);
                if let Some(h) = locks.keys.get_mut(&primary) {
                    h.ghost = true;
                }
            }
            (given, locks.for_update_ts)
        };
        if given.len() == txn.locks.lock().keys.len() {
            txn.stop_heartbeat();
        }
        let mut backoff = self.cluster.backoff("unlock");
        let result = self
            .cluster
            .pessimistic_rollback(start_ts.0, for_update_ts.0, given.clone(), &mut backoff)
            .await;
        // Stop tracking the locks even if releasing them failed, because they are no longer needed and can be
        // left to expire.
        self.registry.release(&txn, &given);
        result
    }

    /// Starts sending heartbeats until the transaction ends, exceeds its maximum age, or loses its locks.
    pub(crate) fn start_heartbeat(self: &Arc<Self>, txn: &Arc<Txn>) {
        let token = {
            let mut locks = txn.locks.lock();
            if locks.heartbeat.is_some() {
                return;
            }
            let token = self.cluster.stop.child_token();
            locks.heartbeat = Some(token.clone());
            token
        };
        let (engine, txn) = (self.clone(), txn.clone());
        self.cluster.background.spawn(async move {
            tokio::select! {
                _ = token.cancelled() => {}
                _ = engine.keep_alive(&txn) => {}
            }
        });
    }

    async fn keep_alive(&self, txn: &Txn) {
        let options = &self.cluster.options;
        loop {
            tokio::time::sleep(options.heartbeat_interval).await;
            if txn.is_older_than(options.max_transaction_age) {
                txn.locks.lock().lost = Some(TOO_OLD.into());
                return;
            }
            match self.heartbeat(txn).await {
                Ok(()) => {}
                Err(Error::LocksLost(_)) => return,
                // Keep sending heartbeats, because the store may recover before the primary lock expires.
                Err(e) => {
                    tracing::debug!(error = %e, start_ts = %txn.start_ts, "a transaction heartbeat failed")
                }
            }
        }
    }

    /// Extends the TTL of the transaction's primary lock. Fails with `LocksLost` if that lock no longer
    /// exists.
    pub(crate) async fn heartbeat(&self, txn: &Txn) -> Result<()> {
        let Some(primary) = txn.locks.lock().primary.clone() else {
            return Ok(());
        };
        let request = TxnHeartBeatRequest {
            primary_lock: primary.clone(),
            start_version: txn.start_ts.0,
            advise_lock_ttl: self.ttl_ms(txn),
            ..TxnHeartBeatRequest::default()
        };
        let mut backoff = Backoff::new("heartbeat", self.cluster.options.lock_ttl);
        let Some(error) = self.cluster.by_key(&primary, &request, &mut backoff).await?.error else {
            return Ok(());
        };
        let error = to_error(*error, txn.start_ts);
        tracing::info!(%error, start_ts = %txn.start_ts, "a transaction lost its locks");
        let mut locks = txn.locks.lock();
        locks.lost = Some(error.to_string());
        locks.check()
    }
}

/// The state of a lock request in progress, including its deadlines and retry budget.
struct LockAcquisition<'e> {
    engine: &'e Arc<Engine>,
    txn: &'e Txn,
    primary: Bytes,
    /// The timestamp at which keys are locked. After a write conflict, it advances past the requested
    /// timestamp.
    for_update_ts: &'e mut Timestamp,
    keep_on_conflict: bool,
    /// The first write conflict encountered. If the request sets `keep_on_conflict`, the locks are still
    /// acquired and the conflict is reported afterwards.
    conflict: Option<Error>,
    no_wait: bool,
    /// The lock wait deadline, or `None` if it is too far in the future to represent.
    deadline: Option<Instant>,
    commit_deadline: Instant,
    /// Whether this is the transaction's first lock, which cannot be part of a deadlock.
    first: bool,
    backoff: Backoff,
}

impl LockAcquisition<'_> {
    fn left(&self) -> Duration {
        match self.deadline {
            Some(deadline) => deadline.saturating_duration_since(Instant::now()),
            None => Duration::MAX,
        }
    }

    fn request(&self, keys: &[Bytes]) -> (PessimisticLockRequest, Duration) {
        let wait = self.left().min(LONGEST_WAIT);
        let request = PessimisticLockRequest {
            mutations: keys
                .iter()
                .map(|key| kvrpcpb::Mutation {
                    op: Op::PessimisticLock as i32,
                    key: key.clone(),
                    ..kvrpcpb::Mutation::default()
                })
                .collect(),
            primary_lock: self.primary.clone(),
            start_version: self.txn.start_ts.0,
            lock_ttl: self.engine.ttl_ms(self.txn),
            for_update_ts: self.for_update_ts.0,
            is_first_lock: self.first,
            // Send -1 for no wait, because 0 selects the store's default timeout.
            wait_timeout: match wait.as_millis() as i64 {
                0 => -1,
                ms => ms,
            },
            return_values: true,
            min_commit_ts: self.for_update_ts.0 + 1,
            ..PessimisticLockRequest::default()
        };
        (request, self.engine.cluster.options.call_timeout + wait)
    }

    /// Locks all of `keys`, in several regions concurrently. After an error, some of the keys may be locked.
    async fn take(
        &mut self,
        keys: Vec<Bytes>,
        values: &mut HashMap<Bytes, Option<Bytes>, RandomState>,
    ) -> Result<()> {
        let cluster = self.engine.cluster.clone();
        let of = |key: &Bytes| (key.clone(), key.len() + 32);
        let mut queue: VecDeque<RegionBatch<Bytes>> = cluster
            .regions
            .group(keys, of, BATCH_BYTES, &mut self.backoff)
            .await?
            .into();
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < cluster.options.concurrency.max(1)
                && let Some(batch) = queue.pop_front()
            {
                let (request, timeout) = self.request(&batch.items);
                let cluster = cluster.clone();
                running.push(async move {
                    let sent = cluster.send(&batch.region, request, timeout).await;
                    (batch, sent)
                });
            }
            let Some((batch, sent)) = running.next().await else {
                return Ok(());
            };
            match sent {
                Ok(response) => match answer(response, batch.items.len(), *self.for_update_ts) {
                    Ok(LockResponseKind::Locked(found)) => {
                        values.extend(batch.items.into_iter().zip(found));
                        continue;
                    }
                    Ok(LockResponseKind::Held(locks)) => {
                        for lock in locks {
                            self.meet(&lock).await?;
                        }
                    }
                    Ok(LockResponseKind::Released(key, holder)) => {
                        let key = key.to_vec();
                        let timeout = Error::LockTimeout { key, holder };
                        self.backoff
                            .wait(BackoffReason::Lock, "lock_wait", timeout)
                            .await?;
                    }
                    Err(conflict @ Error::WriteConflict { .. }) if self.keep_on_conflict => {
                        let mut keys = batch.items;
                        self.handle_write_conflict(conflict, keys.len()).await?;
                        // A request locks all of its keys or none. Split the batch, because a smaller batch
                        // is less likely to conflict again.
                        let half = keys.split_off(keys.len().div_ceil(2));
                        for keys in [keys, half] {
                            let batches = cluster
                                .regions
                                .group(keys, of, BATCH_BYTES, &mut self.backoff)
                                .await?;
                            queue.extend(batches);
                        }
                        continue;
                    }
                    Err(e) => return Err(e),
                },
                Err(failure) => cluster.react(&batch.region, &failure, &mut self.backoff).await?,
            }
            let batches = cluster
                .regions
                .group(batch.items, of, BATCH_BYTES, &mut self.backoff)
                .await?;
            queue.extend(batches);
        }
    }

    /// Handles a write conflict in a batch of `keys` keys: records the conflict and takes a new
    /// `for_update_ts`, so that the retry locks the latest versions.
    async fn handle_write_conflict(&mut self, conflict: Error, keys: usize) -> Result<()> {
        if keys == 1 && self.conflict.is_some() {
            self.backoff
                .wait(BackoffReason::Lock, "lock_conflict", conflict.clone())
                .await?;
        }
        self.conflict.get_or_insert(conflict);
        *self.for_update_ts = self.engine.cluster.timestamp().await?;
        Ok(())
    }

    /// Handles another transaction's lock that outlasted the store's wait: resolves it, backs off, or fails
    /// with a timeout or NOWAIT error.
    async fn meet(&mut self, lock: &LockInfo) -> Result<()> {
        let LockResolution::Alive {
            start_ts,
            pessimistic,
        } = self
            .engine
            .cluster
            .meet_for_write(lock, &mut self.backoff)
            .await?
        else {
            return Ok(());
        };
        let key = lock.key.to_vec();
        let holder = start_ts;
        if self.no_wait {
            if pessimistic || Instant::now() >= self.commit_deadline {
                return Err(Error::LockNotAvailable { key, holder });
            }
        } else if self.left().is_zero() {
            METRICS.lock_timeouts.inc();
            return Err(Error::LockTimeout { key, holder });
        }
        let timeout = Error::LockTimeout { key, holder };
        self.backoff.wait(BackoffReason::Lock, "lock_wait", timeout).await
    }
}
