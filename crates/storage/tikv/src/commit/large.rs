//! Commits a large transaction, whose writes and locks are in spill files on this node.
//!
//! This is an ordinary two-phase commit that prewrites a few MiB at a time. Heartbeats keep the primary lock
//! alive, and readers pass the prewritten keys by pushing the commit timestamp. Only the primary key decides
//! the outcome. The other locks are then resolved in the background, with one request per region, so the
//! spill files are no longer needed when the commit returns.
//!
//! **The keys are prewritten in two passes.** The first pass has the keys that are locked or checked, and the
//! second has the others, which are mostly non-unique index entries. Index entries sort before their rows. In
//! one pass, another transaction could lock a row whose index entry is already prewritten, and its commit
//! would then fail after a long wait for that entry.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use ilmenite_base::off_the_runtime;
use ilmenite_proto::kvrpcpb::ResolveLockRequest;
use ilmenite_store::{
    Check, CommitRequest, Error, FallibleIter, HeldLock, LockKind, Mutation, Result, SpilledWrites,
    Timestamp, join_sorted,
};

use super::check::check_required;
use super::phases::CommitPhases;
use super::plan::{CommitPlan, PlannedWrite, RequiredValue, dedicated_primary};
use crate::backoff::Backoff;
use crate::cluster::Cluster;
use crate::key::check_mutation;
use crate::key_error::to_error;
use crate::lock::{Engine, KEYS_PER_STEP};
use crate::metrics::METRICS;
use crate::outcome::Outcome;
use crate::registry::Txn;

/// The size of the writes that are read from the spill files and prewritten together.
const PART_BYTES: usize = 4 << 20;
/// The timeout for resolving the locks of one region, which can number a million.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(60);
const RESOLVE_TIME: Duration = Duration::from_secs(600);

/// A key with its mutation, if it is written, and its lock, if it is locked.
type KeyState = (Bytes, Option<Mutation>, Option<HeldLock>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Checked,
    Unchecked,
}

/// The next keys of a pass.
#[derive(Default)]
struct Part {
    writes: Vec<PlannedWrite>,
    /// The unlocked keys that the transaction inserted and then deleted.
    absent: Vec<RequiredValue>,
    /// Whether keys were skipped because they belong to the other pass.
    has_skipped: bool,
    /// Whether keys were skipped because their locks are released instead of committed.
    has_unwritten: bool,
    is_last: bool,
}

impl Part {
    fn read(keys: &mut FallibleIter<'_, KeyState>, pass: Pass) -> Result<Part> {
        let (mut part, mut bytes) = (Part::default(), 0);
        while bytes < PART_BYTES {
            let Some((key, mutation, locked)) = keys.next().transpose()? else {
                part.is_last = true;
                break;
            };
            let write = match mutation {
                None if is_released_if_unwritten(locked) => {
                    part.has_unwritten = true;
                    bytes += key.len();
                    continue;
                }
                None => PlannedWrite::of_lock(key),
                Some(mutation) => {
                    check_mutation(&mutation)?;
                    let is_absent = mutation.value.is_none() && mutation.check == Check::MustNotExist;
                    if is_absent && locked.is_none() && pass == Pass::Checked {
                        part.absent.push(RequiredValue::absent(key));
                    }
                    PlannedWrite::of_mutation(mutation, locked.map(|held| held.exists))?
                }
            };
            bytes += write.bytes();
            match write.is_checked() == (pass == Pass::Checked) {
                true => part.writes.push(write),
                false => part.has_skipped = true,
            }
        }
        Ok(part)
    }
}

fn is_released_if_unwritten(lock: Option<HeldLock>) -> bool {
    lock.is_some_and(|held| held.kind != LockKind::Exclusive)
}

/// Reads the next keys and returns those that are `wanted`, or `None` at the end.
fn next_keys(
    keys: &mut FallibleIter<'_, KeyState>,
    wanted: fn(&KeyState) -> bool,
) -> Result<Option<Vec<Bytes>>> {
    off_the_runtime(|| {
        let mut found = None;
        for state in keys.take(KEYS_PER_STEP) {
            let (state, found) = (state?, found.get_or_insert_with(Vec::new));
            found.extend(wanted(&state).then(|| Bytes::copy_from_slice(&state.0)));
        }
        Ok(found)
    })
}

/// Returns all keys that the transaction has written or locked, in order.
fn key_states<'w>(txn: &Txn, writes: &'w SpilledWrites) -> Result<FallibleIter<'w, KeyState>> {
    let mutations = writes.scan()?.map(|m| m.map(|m| (m.key.clone(), m)));
    Ok(join_sorted(Box::new(mutations), txn.sorted_locks()?))
}

struct LargeCommit<'c> {
    cluster: &'c Arc<Cluster>,
    txn: &'c Txn,
    writes: &'c SpilledWrites,
    phases: CommitPhases,
    /// The ID of each region that may have been prewritten, with the first and last key that was sent to it.
    spans: Vec<(u64, Bytes, Bytes)>,
    has_unwritten: bool,
}

impl LargeCommit<'_> {
    async fn run(&mut self, new_primary: Option<PlannedWrite>) -> Result<Timestamp> {
        if let Some(primary) = new_primary {
            // The primary lock must exist before any lock that points to it.
            self.prewrite(vec![primary], &[]).await?;
        }
        for pass in [Pass::Checked, Pass::Unchecked] {
            let mut keys = off_the_runtime(|| key_states(self.txn, self.writes))?;
            let (mut has_skipped, mut is_last) = (false, false);
            while !is_last {
                self.writes.check_cancelled()?;
                self.txn.check_not_abandoned()?;
                self.txn.locks.lock().check()?;
                let part = off_the_runtime(|| Part::read(&mut keys, pass))?;
                (has_skipped, is_last) = (has_skipped || part.has_skipped, part.is_last);
                self.has_unwritten |= part.has_unwritten;
                self.prewrite(part.writes, &part.absent).await?;
            }
            if !has_skipped {
                break;
            }
        }
        self.phases.commit_parts().await
    }

    async fn prewrite(&mut self, writes: Vec<PlannedWrite>, absent: &[RequiredValue]) -> Result<()> {
        if writes.is_empty() {
            return Ok(());
        }
        let now = self.cluster.timestamp().await?;
        // These keys stay absent, because the prewrite locks them and checks that they have not changed.
        check_required(self.cluster, absent, now, self.txn.start_ts).await?;
        let mut rest = &writes[..];
        while let Some(first) = rest.first() {
            let mut backoff = self.cluster.backoff("commit");
            let region = self.cluster.regions.locate(&first.key, &mut backoff).await?;
            let within;
            (within, rest) = rest.split_at(rest.partition_point(|write| region.contains(&write.key)).max(1));
            // Copy the keys, because they are slices of the spill files' blocks.
            let last = Bytes::copy_from_slice(&within[within.len() - 1].key);
            match self.spans.last_mut() {
                Some((id, _, end)) if *id == region.id && *end < last => *end = last,
                _ => self
                    .spans
                    .push((region.id, Bytes::copy_from_slice(&first.key), last)),
            }
        }
        self.phases.prewrite_part(writes, now).await
    }
}

impl Engine {
    async fn upgrade_written(self: &Arc<Self>, txn: &Arc<Txn>, writes: &SpilledWrites) -> Result<()> {
        if !txn.locks.lock().has_shared {
            return Ok(());
        }
        let mut states = off_the_runtime(|| key_states(txn, writes))?;
        let wanted =
            |(_, write, lock): &KeyState| write.is_some() && lock.is_some_and(|l| l.kind.is_shared());
        while let Some(keys) = next_keys(&mut states, wanted)? {
            writes.check_cancelled()?;
            self.upgrade_for_commit(txn, keys).await?;
        }
        Ok(())
    }

    /// Releases the locks that a successful commit has not prewritten.
    async fn release_unwritten(&self, txn: &Txn, writes: &SpilledWrites) -> Result<()> {
        let for_update_ts = txn.locks.lock().for_update_ts;
        let mut states = off_the_runtime(|| key_states(txn, writes))?;
        let wanted = |(_, write, lock): &KeyState| write.is_none() && is_released_if_unwritten(*lock);
        while let Some(keys) = next_keys(&mut states, wanted)? {
            let mut backoff = self.cluster.backoff("releasing locks");
            self.cluster
                .pessimistic_rollback(txn.start_ts.0, for_update_ts.0, keys, &mut backoff)
                .await?;
        }
        Ok(())
    }

    pub(super) async fn commit_large(
        self: &Arc<Self>,
        txn: &Arc<Txn>,
        request: CommitRequest,
        writes: SpilledWrites,
    ) -> Result<Timestamp> {
        let start_ts = txn.start_ts;
        self.upgrade_written(txn, &writes).await?;
        let mut locked_primary = {
            let mut locks = txn.locks.lock();
            locks.is_large = true;
            locks.primary.clone()
        };
        // Keep an existing primary key if it is prewritten, because the pessimistic locks point to it.
        if let Some(key) = &locked_primary
            && is_released_if_unwritten(txn.held(key)?)
            && !writes.contains(key)?
        {
            locked_primary = None;
        }
        let new_primary = locked_primary.is_none().then(|| dedicated_primary(start_ts));
        let primary = locked_primary.unwrap_or_else(|| dedicated_primary(start_ts).key);
        let mut commit = LargeCommit {
            cluster: &self.cluster,
            txn,
            writes: &writes,
            phases: CommitPhases::new(
                self.clone(),
                txn.clone(),
                CommitPlan::in_parts(primary.clone(), request),
            ),
            spans: Vec::new(),
            has_unwritten: false,
        };
        let result = commit.run(new_primary).await;
        let outcome = match &result {
            Ok(commit_ts) => {
                txn.stop_heartbeat();
                Outcome::Committed(*commit_ts)
            }
            // The primary key determines the outcome for any transaction that encounters the locks.
            Err(Error::Undetermined(_)) => return result,
            Err(_) => {
                txn.stop_heartbeat();
                // Roll the primary key back first, so that no other transaction waits for the remaining
                // locks.
                match self.cluster.decide(&primary, start_ts).await {
                    Ok(outcome) => outcome,
                    Err(e) => {
                        tracing::warn!(error = %e, %start_ts, "rollback failed; the transaction's locks will expire after their TTL");
                        return result;
                    }
                }
            }
        };
        self.cluster.outcomes.put(start_ts.0, &primary, outcome);
        let (cluster, spans) = (self.cluster.clone(), commit.spans);
        let work = async move {
            if let Err(e) = cluster.resolve_spans(start_ts, outcome, spans).await {
                tracing::warn!(error = %e, %start_ts, "resolving a large transaction's locks failed; later readers and writers will resolve them");
            }
        };
        self.cluster.in_background(work).await;
        let Outcome::Committed(commit_ts) = outcome else {
            return result;
        };
        METRICS.commits.with_label_values(&["flushed"]).inc();
        if commit.has_unwritten
            && let Err(e) = self.release_unwritten(txn, &writes).await
        {
            tracing::warn!(error = %e, %start_ts, "releasing locks failed; they will expire after their TTL");
        }
        self.registry.end(start_ts);
        Ok(commit_ts)
    }
}

impl Cluster {
    /// Resolves the transaction's locks in the regions that now cover `spans`.
    async fn resolve_spans(
        &self,
        start_ts: Timestamp,
        outcome: Outcome,
        spans: Vec<(u64, Bytes, Bytes)>,
    ) -> Result<()> {
        let mut regions = BTreeSet::new();
        for (_, mut key, last) in spans {
            loop {
                let mut backoff = self.backoff("resolving locks");
                let region = self.regions.locate(&key, &mut backoff).await?;
                regions.insert((region.start.clone(), region.end.clone()));
                if region.end.is_empty() || region.end > last {
                    break;
                }
                key = region.end.clone();
            }
        }
        let mut resolving = Vec::new();
        for (start, end) in regions {
            resolving.push(self.resolve_range(start_ts, outcome, start, end));
        }
        let results = futures::stream::iter(resolving).buffer_unordered(self.options.concurrency.max(1));
        results.collect::<Vec<_>>().await.into_iter().collect()
    }

    /// Resolves all of the transaction's locks in the regions that cover `start..end`.
    async fn resolve_range(
        &self,
        start_ts: Timestamp,
        outcome: Outcome,
        mut start: Bytes,
        end: Bytes,
    ) -> Result<()> {
        let request = ResolveLockRequest {
            start_version: start_ts.0,
            commit_version: match outcome {
                Outcome::Committed(ts) => ts.0,
                Outcome::RolledBack => 0,
            },
            ..ResolveLockRequest::default()
        };
        let mut backoff = Backoff::new("resolving locks", RESOLVE_TIME);
        loop {
            let region = self.regions.locate(&start, &mut backoff).await?;
            match self.send(&region, request.clone(), RESOLVE_TIMEOUT).await {
                Ok(answer) => {
                    if let Some(e) = answer.error {
                        return Err(to_error(*e, start_ts));
                    }
                    if region.end.is_empty() || (!end.is_empty() && region.end >= end) {
                        return Ok(());
                    }
                    start = region.end.clone();
                }
                Err(failure) => self.react(&region, &failure, &mut backoff).await?,
            }
        }
    }
}
