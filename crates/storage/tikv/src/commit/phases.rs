//! The phases of a commit: prewrite, commit of the primary key, commit of the secondary keys, and rollback
//! after a failure.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join;
use futures::stream::{FuturesUnordered, StreamExt};
use ilmenite_proto::kvrpcpb::{
    self, BatchRollbackRequest, CommitRequest, CommitRole, LockInfo, PrewriteRequest, PrewriteResponse,
};
use ilmenite_store::{Error, Result, Timestamp};

use super::check::{check_not_too_late, check_reads, check_required};
use super::lock_conflict::LockConflictWaiter;
use super::plan::{CommitPlan, PlannedWrite};
use crate::backoff::{Backoff, BackoffReason};
use crate::cluster::Cluster;
use crate::key::MAX_ENTRY_BYTES;
use crate::key_error::{is_rejection, to_error};
use crate::lock::Engine;
use crate::lock_scan::holders;
use crate::metrics::METRICS;
use crate::outcome::Outcome;
use crate::region::RegionBatch;
use crate::registry::Txn;
use crate::resolve::VALIDATING;

/// The maximum size of one prewrite request, and therefore of a one-phase commit.
const PREWRITE_BYTES: usize = 256 << 10;
/// The maximum total size of the keys in one commit or rollback request.
const KEYS_BYTES: usize = 64 << 10;
/// The maximum number of commit timestamps to try. Readers can invalidate a commit timestamp by pushing the
/// lock's `min_commit_ts` past it.
const COMMIT_TIMESTAMPS: u32 = 20;
/// The `txn_size` reported for a large batch. It makes other clients resolve the transaction's locks for the
/// whole region instead of key by key.
const UNKNOWN_TXN_SIZE: u64 = u32::MAX as u64;

pub(super) struct CommitPhases {
    engine: Arc<Engine>,
    txn: Arc<Txn>,
    plan: CommitPlan,
    backoff: Backoff,
    /// The indices of the writes that may have been prewritten and therefore need a rollback on failure.
    touched: Vec<usize>,
    /// Whether a one-phase commit was sent whose outcome is unknown.
    unknown: bool,
    /// Whether any prewrite request failed but may have been executed.
    unanswered: bool,
    /// Whether only the request that contains the primary key may be sent. See `CommitPlan::primary_first`.
    awaits_primary: bool,
    rolled_back: bool,
}

enum PrimaryCommitResult {
    Committed(Vec<Bytes>),
    /// A reader pushed the lock's `min_commit_ts` past the commit timestamp, so a new timestamp is needed.
    Pushed,
}

impl CommitPhases {
    pub(super) fn new(engine: Arc<Engine>, txn: Arc<Txn>, plan: CommitPlan) -> Self {
        let backoff = engine.cluster.backoff("commit");
        CommitPhases {
            engine,
            txn,
            awaits_primary: plan.primary_first,
            plan,
            backoff,
            touched: Vec::new(),
            unknown: false,
            unanswered: false,
            rolled_back: false,
        }
    }

    /// Returns whether a failed commit attempt left no trace in the store, so that the commit may be retried
    /// with a different plan.
    pub(super) fn nothing_touched(&self) -> bool {
        !self.unknown && !self.rolled_back
    }

    fn cluster(&self) -> &Arc<Cluster> {
        &self.engine.cluster
    }

    pub(super) async fn run(&mut self) -> Result<Timestamp> {
        let prewritten = self.prewrite().await;
        let prewritten = match prewritten {
            Err(e) if self.unknown => match self.decide().await? {
                Outcome::Committed(ts) => Ok(Some(ts)),
                Outcome::RolledBack => Err(e),
            },
            other => other,
        };
        match prewritten {
            Ok(Some(commit_ts)) => {
                METRICS.commits.with_label_values(&["one_phase"]).inc();
                return Ok(commit_ts);
            }
            Ok(None) => {}
            Err(e) => {
                self.roll_back().await;
                return Err(e);
            }
        }
        match self.second_phase().await {
            Ok(commit_ts) => {
                METRICS.commits.with_label_values(&["two_phase"]).inc();
                Ok(commit_ts)
            }
            // Do not roll back, because the commit may have succeeded. The primary key determines the outcome
            // for any transaction that encounters the locks.
            Err(e @ Error::Undetermined(_)) => Err(e),
            Err(e) => {
                self.roll_back().await;
                Err(e)
            }
        }
    }

    /// Prewrites one part of a large transaction. `now` is a fresh timestamp. After a failure, the caller
    /// rolls the keys back.
    pub(super) async fn prewrite_part(&mut self, writes: Vec<PlannedWrite>, now: Timestamp) -> Result<()> {
        // A retried prewrite rejects unchecked keys that are newer than `for_update_ts`. An index build may
        // have ingested such keys since the previous part.
        (self.plan.for_update_ts, self.plan.min_commit_ts) = (now, now.next());
        self.plan.writes = writes;
        self.backoff = self.cluster().backoff("commit");
        self.prewrite().await?;
        self.plan.writes.clear();
        self.touched.clear();
        Ok(())
    }

    /// Commits the primary key after all parts have been prewritten.
    pub(super) async fn commit_parts(&mut self) -> Result<Timestamp> {
        self.backoff = self.cluster().backoff("commit");
        self.second_phase().await
    }

    async fn group(&mut self, writes: Vec<usize>) -> Result<VecDeque<RegionBatch<usize>>> {
        let plan = &self.plan;
        let of = |i: &usize| {
            let write = &plan.writes[*i];
            (write.key.clone(), write.bytes())
        };
        let cluster = self.engine.cluster.clone();
        let batches = cluster
            .regions
            .group(writes, of, PREWRITE_BYTES, &mut self.backoff)
            .await?;
        Ok(batches.into())
    }

    fn next_batch(&self, queue: &mut VecDeque<RegionBatch<usize>>) -> Option<RegionBatch<usize>> {
        let may_send =
            |batch: &RegionBatch<usize>| !self.awaits_primary || self.plan.has_primary(&batch.items);
        let at = queue.iter().position(may_send)?;
        queue.remove(at)
    }

    fn request(&self, writes: &[usize], one_phase: bool, retry: bool) -> PrewriteRequest {
        let plan = &self.plan;
        let pessimistic = plan.for_update_ts > Timestamp::ZERO;
        let of = |i: &usize| {
            let write = &plan.writes[*i];
            kvrpcpb::Mutation {
                op: write.op as i32,
                key: write.key.clone(),
                value: write.value.clone(),
                ..kvrpcpb::Mutation::default()
            }
        };
        let txn_size = match writes.len() {
            n if n < 1000 && !plan.is_in_parts => n as u64,
            _ => UNKNOWN_TXN_SIZE,
        };
        PrewriteRequest {
            context: Some(kvrpcpb::Context {
                is_retry_request: retry,
                ..kvrpcpb::Context::default()
            }),
            mutations: writes.iter().map(of).collect(),
            primary_lock: plan.primary.clone(),
            start_version: self.txn.start_ts.0,
            lock_ttl: self.engine.ttl_ms(&self.txn),
            pessimistic_actions: match pessimistic {
                true => writes.iter().map(|i| plan.writes[*i].action as i32).collect(),
                false => Vec::new(),
            },
            txn_size: match plan.reads.is_empty() {
                true => txn_size,
                false => txn_size | VALIDATING,
            },
            for_update_ts: plan.for_update_ts.0,
            min_commit_ts: plan.min_commit_ts.0,
            try_one_pc: one_phase,
            max_commit_ts: match (one_phase, plan.max_commit_ts()) {
                // Beyond this limit, the store only prewrites, and the commit continues with its second phase.
                (true, Some(ts)) => ts.min(plan.min_commit_ts.plus(ilmenite_store::COMMIT_WINDOW)).0,
                _ => 0,
            },
            ..PrewriteRequest::default()
        }
    }

    /// Starts the heartbeats that extend the primary lock's TTL, because a two-phase commit may take long.
    /// The primary key must be locked already: a heartbeat that finds no lock marks the transaction's locks
    /// as lost.
    fn live(&self) {
        self.txn.locks.lock().commit_primary = Some(self.plan.primary.clone());
        self.engine.start_heartbeat(&self.txn);
    }

    /// Prewrites all keys. Returns the commit timestamp if the store committed in one phase, or `None` if all
    /// keys are locked and a second phase is needed.
    async fn prewrite(&mut self) -> Result<Option<Timestamp>> {
        let cluster = self.engine.cluster.clone();
        let mut queue = self.group((0..self.plan.writes.len()).collect()).await?;
        // Shared locks are checked between the two phases.
        let mut one_phase =
            queue.len() == 1 && self.plan.allows_one_phase() && !self.txn.locks.lock().has_shared;
        let mut retry = false;
        // An optimistic transaction can be retried after a conflict. A pessimistic transaction waits longer,
        // because its COMMIT is expected not to fail with a conflict.
        let patience = match self.plan.for_update_ts > Timestamp::ZERO {
            true => cluster.options.lock_ttl,
            false => Duration::ZERO,
        };
        let mut standoff = LockConflictWaiter::new(self.txn.start_ts, patience);
        let mut running = FuturesUnordered::new();
        loop {
            if queue.len() > 1 && one_phase {
                if self.unknown {
                    // An earlier one-phase commit request lost its response and may have committed. Its
                    // outcome must be determined before the writes are retried as several requests.
                    return Err(Error::Unavailable(
                        "the response to a one-phase commit was lost and the region has since split".into(),
                    ));
                }
                one_phase = false;
            }
            while running.len() < cluster.options.concurrency.max(1)
                && let Some(batch) = self.next_batch(&mut queue)
            {
                self.touched.extend(&batch.items);
                let request = self.request(&batch.items, one_phase, retry);
                let cluster = cluster.clone();
                running.push(async move {
                    let sent = cluster
                        .send(&batch.region, request, cluster.options.call_timeout)
                        .await;
                    (batch, sent)
                });
            }
            let Some((batch, sent)) = running.next().await else {
                return Ok(None);
            };
            let mut writes = batch.items;
            match sent {
                Ok(answer) => {
                    if !answer.errors.iter().all(is_rejection) {
                        self.unanswered = true;
                        self.unknown |= one_phase;
                    }
                    let locks = self.prewritten(&writes, &answer)?;
                    if answer.one_pc_commit_ts > 0 {
                        return Ok(Some(Timestamp(answer.one_pc_commit_ts)));
                    }
                    if locks.is_empty() {
                        if self.plan.has_primary(&writes) {
                            self.awaits_primary = false;
                            self.live();
                        }
                        continue;
                    }
                    let holds_locks = self.plan.is_in_parts || !self.touched.is_empty();
                    standoff
                        .meet(&cluster, &locks, holds_locks, &mut self.backoff)
                        .await?;
                }
                Err(failure) => {
                    // Mark the following requests as retries after any failure, because even a rejected
                    // request may have been applied, for example by a peer that was then removed.
                    retry = true;
                    self.unanswered |= failure.outcome_unknown();
                    self.unknown |= one_phase && failure.outcome_unknown();
                    if failure.too_large().is_some() && writes.len() > 1 {
                        let rest = writes.split_off(writes.len() / 2);
                        queue.extend(self.group(rest).await?);
                        queue.extend(self.group(writes).await?);
                        continue;
                    }
                    cluster.react(&batch.region, &failure, &mut self.backoff).await?;
                    self.txn.check_not_abandoned()?;
                }
            }
            queue.extend(self.group(writes).await?);
        }
    }

    /// Processes a prewrite response. Returns the blocking locks, or an error for any other key error.
    fn prewritten(&mut self, writes: &[usize], answer: &PrewriteResponse) -> Result<Vec<LockInfo>> {
        if answer.errors.is_empty() {
            return Ok(Vec::new());
        }
        // A prewrite request is atomic, so an error means that none of its keys were written. An earlier
        // request for the same keys may have written them if it was not answered.
        if !self.unanswered {
            self.touched.retain(|i| !writes.contains(i));
        }
        let mut locks = Vec::new();
        for e in &answer.errors {
            match &e.locked {
                Some(lock) => locks.extend(holders(lock.clone())),
                None => return Err(to_error(e.clone(), self.txn.start_ts)),
            }
        }
        Ok(locks)
    }

    /// Runs the second phase once all keys are locked: gets a commit timestamp, checks that it is within the
    /// commit's lease deadline and that the preconditions and reads hold at it, and commits.
    async fn second_phase(&mut self) -> Result<Timestamp> {
        // All written keys are prewritten, so a transaction that takes over a shared lock after this check
        // finds the writes and must wait for them.
        let shared = self.engine.check_shared_locks(&self.txn);
        let mut first_ts = Some(try_join(shared, self.cluster().timestamp()).await?.1);
        for _ in 0..COMMIT_TIMESTAMPS {
            let commit_ts = match first_ts.take() {
                Some(ts) => ts,
                None => self.cluster().timestamp().await?,
            };
            check_not_too_late(commit_ts, self.plan.max_commit_ts())?;
            check_required(self.cluster(), &self.plan.required, commit_ts, self.txn.start_ts).await?;
            check_reads(self.cluster(), &self.plan.reads, commit_ts, self.txn.start_ts).await?;
            match self.commit_primary(commit_ts).await? {
                PrimaryCommitResult::Committed(done) => {
                    self.commit_rest(done, commit_ts).await;
                    return Ok(commit_ts);
                }
                PrimaryCommitResult::Pushed => {
                    let why = self.pushed_too_often();
                    self.backoff
                        .wait(BackoffReason::Lock, "commit_ts_pushed", why)
                        .await?;
                }
            }
        }
        Err(self.pushed_too_often())
    }

    fn pushed_too_often(&self) -> Error {
        if !self.plan.reads.is_empty() {
            let key = self.plan.primary.to_vec();
            return Error::SerializationFailure { key };
        }
        Error::Unavailable(
            "cannot commit because concurrent readers keep pushing the minimum commit timestamp forward; \
             retry the transaction"
                .into(),
        )
    }

    /// Commits the primary key together with other keys in the same region.
    async fn commit_primary(&mut self, commit_ts: Timestamp) -> Result<PrimaryCommitResult> {
        let cluster = self.engine.cluster.clone();
        // Use a new retry budget, so that a slow prewrite does not make the commit time out.
        let mut backoff = cluster.backoff("commit of the primary key");
        let mut unknown = false;
        let failed = loop {
            let region = match cluster.regions.locate(&self.plan.primary, &mut backoff).await {
                Ok(region) => region,
                Err(e) => break e,
            };
            let keys = self.keys_near_primary(|key| region.contains(key));
            let request = self.commit_request(keys.clone(), commit_ts, CommitRole::Primary);
            match cluster.send(&region, request, cluster.options.call_timeout).await {
                Ok(answer) => match answer.error {
                    None => return Ok(PrimaryCommitResult::Committed(keys)),
                    Some(e) if e.commit_ts_expired.is_some() => return Ok(PrimaryCommitResult::Pushed),
                    Some(e) if is_rejection(&e) => return Err(to_error(*e, self.txn.start_ts)),
                    Some(e) => {
                        unknown = true;
                        break to_error(*e, self.txn.start_ts);
                    }
                },
                Err(failure) => {
                    unknown |= failure.outcome_unknown();
                    if let Err(e) = cluster.react(&region, &failure, &mut backoff).await {
                        break e;
                    }
                }
            }
        };
        if !unknown {
            return Err(failed);
        }
        match self.decide().await? {
            Outcome::Committed(_) => Ok(PrimaryCommitResult::Committed(vec![self.plan.primary.clone()])),
            Outcome::RolledBack => Err(failed),
        }
    }

    fn keys_near_primary(&self, near: impl Fn(&[u8]) -> bool) -> Vec<Bytes> {
        let primary = &self.plan.primary;
        let mut keys = vec![primary.clone()];
        let mut bytes = primary.len();
        for write in &self.plan.writes {
            if write.key != primary && near(&write.key) {
                bytes += write.key.len() + 32;
                if bytes > KEYS_BYTES {
                    break;
                }
                keys.push(write.key.clone());
            }
        }
        keys
    }

    fn commit_request(&self, keys: Vec<Bytes>, commit_ts: Timestamp, role: CommitRole) -> CommitRequest {
        CommitRequest {
            start_version: self.txn.start_ts.0,
            keys,
            commit_version: commit_ts.0,
            commit_role: role as i32,
            primary_key: self.plan.primary.clone(),
            ..CommitRequest::default()
        }
    }

    /// Determines the transaction's outcome from its primary key after responses were lost.
    async fn decide(&self) -> Result<Outcome> {
        let (primary, start_ts) = (&self.plan.primary, self.txn.start_ts);
        let outcome = self.cluster().decide(primary, start_ts).await;
        outcome.inspect_err(|_| self.engine.registry.leave_undecided(start_ts, primary.clone()))
    }

    async fn commit_rest(&mut self, done: Vec<Bytes>, commit_ts: Timestamp) {
        let mut done = done;
        done.sort_unstable();
        let writes = self.plan.writes.iter();
        let rest: Vec<Bytes> = writes
            .map(|w| &w.key)
            .filter(|key| done.binary_search(key).is_err())
            .cloned()
            .collect();
        if rest.is_empty() {
            return;
        }
        let request = self.commit_request(Vec::new(), commit_ts, CommitRole::Secondary);
        let cluster = self.engine.cluster.clone();
        let start_ts = self.txn.start_ts;
        let work = async move {
            let mut backoff = cluster.backoff("commit of secondary keys");
            let make = |keys: &[Bytes]| CommitRequest {
                keys: keys.to_vec(),
                ..request.clone()
            };
            let take = |_, answer: kvrpcpb::CommitResponse| {
                std::future::ready(match answer.error {
                    Some(e) => Err(to_error(*e, start_ts)),
                    None => Ok(Vec::new()),
                })
            };
            // The transaction is already committed. Any transaction that encounters a remaining lock will
            // resolve it.
            if let Err(e) = cluster.by_keys(rest, KEYS_BYTES, &mut backoff, make, take).await {
                tracing::warn!(error = %e, %start_ts, "committing secondary keys failed");
            }
        };
        self.cluster().in_background(work).await;
    }

    /// Rolls back, in the background, the keys that may have been prewritten. Locks that the rollback misses
    /// expire through their TTL.
    async fn roll_back(&mut self) {
        let mut touched = std::mem::take(&mut self.touched);
        touched.sort_unstable();
        touched.dedup();
        if touched.is_empty() {
            return;
        }
        self.rolled_back = true;
        let keys: Vec<Bytes> = touched
            .into_iter()
            .map(|i| self.plan.writes[i].key.clone())
            .collect();
        let cluster = self.engine.cluster.clone();
        let (start_version, primary) = (self.txn.start_ts.0, self.plan.primary.clone());
        let work = async move {
            // Only the primary key proves that the transaction has not committed and never will.
            let outcome = cluster.decide(&primary, Timestamp(start_version)).await;
            if !matches!(outcome, Ok(Outcome::RolledBack)) {
                return tracing::warn!(
                    ?outcome,
                    start_ts = start_version,
                    "the primary key was not rolled back; later readers and writers will resolve the transaction's locks"
                );
            }
            let mut backoff = cluster.backoff("rollback");
            let make = |keys: &[Bytes]| BatchRollbackRequest {
                start_version,
                keys: keys.to_vec(),
                ..BatchRollbackRequest::default()
            };
            let take = |_, answer: kvrpcpb::BatchRollbackResponse| {
                std::future::ready(match answer.error {
                    Some(e) => Err(to_error(*e, Timestamp(start_version))),
                    None => Ok(Vec::new()),
                })
            };
            if let Err(e) = cluster.by_keys(keys, KEYS_BYTES, &mut backoff, make, take).await {
                tracing::warn!(error = %e, start_ts = start_version, "rollback failed; the transaction's locks will expire after their TTL");
            }
        };
        self.cluster().in_background(work).await;
    }
}

const _: () = assert!(PREWRITE_BYTES < MAX_ENTRY_BYTES);
