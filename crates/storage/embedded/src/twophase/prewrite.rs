//! The prewrite phase of two-phase commit, and one-phase commit.

use std::collections::HashSet;
use std::sync::Arc;

use ahash::RandomState;
use bytes::Bytes;

use super::error::{Assertion, ConflictReason, TxnError, TxnResult, aborted};
use super::persistence::FinalStatus;
use super::record::{LockKind, LockRecord};
use super::{Guard, TwoPhase};
use crate::commit::write::{CommitAt, PlainWrite, VersionWrite, WriteRequest};
use crate::staged::View;
use crate::transactions::Transactions;
use crate::{commit, format, read};
use ilmenite_locks::HeldKeys;
use ilmenite_store::{Error, Timestamp};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Op {
    Put,
    Delete,
    /// An operation that writes no value. It commits a lock record, which concurrent writers conflict with.
    Lock,
    /// A put that fails if the key already exists.
    Insert,
    /// A check that the key does not exist. It writes nothing.
    CheckNotExists,
}

/// The way in which prewrite validates a mutation of a pessimistic transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PessimisticAction {
    /// The key was not locked beforehand and is not checked for conflicts.
    Skip,
    /// The key was locked pessimistically beforehand.
    Locked,
    /// The key was not locked beforehand, and is checked for conflicts as in an optimistic transaction.
    Check,
}

#[derive(Debug, Clone)]
pub struct PrewriteMutation {
    pub op: Op,
    pub key: Bytes,
    pub value: Bytes,
    pub assertion: Assertion,
    pub action: PessimisticAction,
    /// The `for_update_ts` that the key's pessimistic lock must have.
    pub expected_for_update_ts: Option<Timestamp>,
}

#[derive(Debug, Clone)]
pub struct Prewrite {
    pub start_ts: Timestamp,
    pub primary: Bytes,
    pub mutations: Vec<PrewriteMutation>,
    pub ttl_ms: u64,
    /// The `for_update_ts` of a pessimistic transaction. It is zero for an optimistic transaction.
    pub for_update_ts: Timestamp,
    pub txn_size: u64,
    pub min_commit_ts: Timestamp,
    /// Whether the request contains the whole transaction and should be committed in one phase. It falls back
    /// to two phases if the commit timestamp would exceed `max_commit_ts`.
    pub one_phase: bool,
    pub max_commit_ts: Option<Timestamp>,
    /// Whether an optimistic transaction skips the write conflict checks.
    pub skip_checks: bool,
    pub check_assertions: bool,
    /// Whether the request is a retry, which may already have been executed.
    pub is_retry: bool,
    /// The sequence number of a flush by a pipelined transaction (one that prewrites its keys in several
    /// flushes before committing), or zero for a normal prewrite. A flush may overwrite the transaction's
    /// locks from lower generations.
    pub generation: u64,
}

impl Prewrite {
    /// Builds the initial lock for a mutation, before the state of its key has been checked.
    fn lock(&self, op: Op) -> LockRecord {
        LockRecord {
            kind: match op {
                Op::Put | Op::Insert => LockKind::Put,
                Op::Delete => LockKind::Delete,
                Op::Lock | Op::CheckNotExists => LockKind::Lock,
            },
            start_ts: self.start_ts,
            primary: self.primary.clone(),
            ttl_ms: self.ttl_ms,
            for_update_ts: self.for_update_ts,
            txn_size: self.txn_size,
            min_commit_ts: self.min_commit_ts,
            hides: true,
            generation: self.generation,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrewriteResult {
    Locked,
    /// The transaction is committed, either by this request in one phase or by an earlier attempt.
    Committed(Timestamp),
}

/// A mutation that passed its checks, with the lock to write for it.
struct AcceptedMutation<'m> {
    key: &'m Bytes,
    value: &'m [u8],
    lock: LockRecord,
}

impl AcceptedMutation<'_> {
    fn version(&self) -> VersionWrite {
        let raw = match self.lock.kind {
            LockKind::Put => format::encode_value(Some(self.value)),
            LockKind::Delete => format::encode_value(None),
            LockKind::Lock | LockKind::Pessimistic => format::encode_lock_record(),
        };
        VersionWrite::new(self.key.clone(), &raw, self.lock.hides)
    }
}

impl TwoPhase {
    /// Durably locks all the request's keys with their new values, or none of them. Conflicts and failed
    /// checks are returned in the inner `Err`.
    pub async fn prewrite(&self, request: &Prewrite) -> TxnResult<Result<PrewriteResult, Vec<TxnError>>> {
        self.core.check_open()?;
        check_sizes(self.core.options.max_transaction_bytes, request)?;
        let start_ts = request.start_ts;
        let latch = self.latch(start_ts).await;
        self.check_age(start_ts)?;
        match self.final_status(start_ts)? {
            // Continue although a transaction with this start timestamp has committed. When a TiKV node is
            // unreachable, the client's ingest falls back to several transactions that share one start
            // timestamp and have disjoint keys, so this request's keys may still be unwritten.
            Some(FinalStatus::Committed(_)) if request.skip_checks => {}
            Some(FinalStatus::Committed(ts)) => return Ok(Ok(PrewriteResult::Committed(ts))),
            Some(FinalStatus::RolledBack) => {
                return Ok(Err(vec![TxnError::WriteConflict {
                    key: request.primary.clone(),
                    start_ts,
                    conflict_ts: start_ts,
                    primary: request.primary.clone(),
                    reason: ConflictReason::SelfRolledBack,
                }]));
            }
            None => {}
        }

        let keys: Vec<Bytes> = request.mutations.iter().map(|m| m.key.clone()).collect();
        let guard = Arc::new(Guard {
            holds: HeldKeys::new(self.lock_table(), start_ts),
            _latch: latch,
        });
        let locked = self.hold_all(start_ts, &keys, &guard.holds).await?;
        if !locked.is_empty() {
            // Report the blocking locks before running any other checks. The client must wait for these locks
            // or resolve them.
            return Ok(Err(locked
                .into_iter()
                .map(|lock| TxnError::Locked(lock.into()))
                .collect()));
        }

        let snapshot = self.core.keyspaces.view();
        let mut accepted = Vec::with_capacity(keys.len());
        let mut one_phase = request.one_phase;
        let mut failed_assertion = None;
        for mutation in &request.mutations {
            match self.check(request, mutation, &snapshot) {
                Ok(Outcome::Write(lock)) => accepted.push(AcceptedMutation {
                    key: &mutation.key,
                    value: &mutation.value,
                    lock,
                }),
                Ok(Outcome::Nothing) => {}
                // An earlier attempt of this request already prewrote the key, so it fell back to two-phase
                // commit and this attempt must too.
                Ok(Outcome::Done) => one_phase = false,
                Err(e @ TxnError::AssertionFailed { .. }) => {
                    failed_assertion.get_or_insert(e);
                }
                Err(e) => return Ok(Err(vec![e])),
            }
        }
        drop(snapshot);
        if let Some(e) = failed_assertion {
            return Ok(Err(vec![e]));
        }

        if one_phase {
            match self.commit_now(request, &accepted, &guard).await {
                Err(TxnError::Store(Error::CommitTooLate { .. })) => {}
                outcome => return outcome.map(|ts| Ok(PrewriteResult::Committed(ts))),
            }
        }
        self.store_locks(accepted, guard).await?;
        Ok(Ok(PrewriteResult::Locked))
    }

    async fn commit_now(
        &self,
        request: &Prewrite,
        accepted: &[AcceptedMutation<'_>],
        guard: &Arc<Guard>,
    ) -> TxnResult<Timestamp> {
        let start_ts = request.start_ts;
        let guard = guard.clone();
        let keys: Vec<Bytes> = accepted.iter().map(|a| a.key.clone()).collect();
        let request = WriteRequest {
            versions: accepted.iter().map(AcceptedMutation::version).collect(),
            rows: Vec::new(),
            preconditions: Vec::new(),
            watch: None,
            at: CommitAt::Next(request.max_commit_ts),
            staged: None,
            status_of: Some(start_ts),
            prewritten_by: None,
            sync: true,
            urgent: false,
            applied: Box::new(move |transactions| {
                // As in TiKV, the transaction's pessimistic locks on other keys remain.
                for key in &keys {
                    transactions.index.remove(key, start_ts);
                }
                transactions.locks.unlock(start_ts, Some(&keys));
                drop(guard);
            }),
        };
        Ok(commit::submit(&self.core, request).await?)
    }

    async fn store_locks(&self, accepted: Vec<AcceptedMutation<'_>>, guard: Arc<Guard>) -> TxnResult<()> {
        if accepted.is_empty() {
            return Ok(());
        }
        let locks = &self.keyspaces()?.locks;
        let rows = accepted.iter().map(|a| PlainWrite {
            keyspace: locks.clone(),
            key: a.key.to_vec(),
            value: Some(a.lock.encode(a.value)),
        });
        let rows = rows.collect();
        let new: Vec<_> = accepted.into_iter().map(|a| (a.key.clone(), a.lock)).collect();
        let applied = Box::new(move |transactions: &Transactions| {
            let kept: HashSet<Bytes, RandomState> = new.iter().map(|(key, _)| key.clone()).collect();
            for (key, lock) in new {
                debug_assert!(
                    transactions.locks.holds(lock.start_ts, &key),
                    "whoever changes a key's lock holds the key"
                );
                transactions.index.put(key, lock);
            }
            guard.holds.keep(|key| kept.contains(key));
        });
        commit::submit(&self.core, WriteRequest::of_rows(rows, true, applied)).await?;
        Ok(())
    }

    /// Validates a mutation and returns the lock to write, if any. The key must be held in the lock table.
    fn check(&self, request: &Prewrite, m: &PrewriteMutation, snapshot: &View) -> TxnResult<Outcome> {
        let start_ts = request.start_ts;
        let pessimistic = request.for_update_ts > Timestamp::ZERO;
        let not_found = |why: &str| {
            let key = hex::encode(&m.key);
            aborted(format!(
                "PessimisticLockNotFound: start_ts {start_ts}, key {key}: {why}"
            ))
        };
        if let Some(shared) = self.index().shared.get(&m.key) {
            return Err(shared.prewrite_error(start_ts));
        }
        let mut lock = request.lock(m.op);
        let must_not_exist = matches!(m.op, Op::Insert | Op::CheckNotExists);
        let mut asserts = request.check_assertions && m.assertion != Assertion::None;
        let mut must_be_unchanged = !pessimistic && !request.skip_checks;
        let mut amend = false;
        match self.index().own(&m.key, start_ts) {
            Some(own) if own.is_prewrite() => {
                if own.generation >= request.generation {
                    return Ok(Outcome::Done);
                }
                if must_not_exist && own.kind == LockKind::Put {
                    return Err(TxnError::AlreadyExists { key: m.key.clone() });
                }
                lock.outlast(&own);
                // Skip the mutation's assertion about whether the key exists, because it refers to the state
                // before the transaction's first write to the key.
                asserts = false;
            }
            Some(_) if !pessimistic => {
                return Err(aborted(format!(
                    "LockTypeNotMatch: start_ts {start_ts}: a pessimistic lock in an optimistic transaction"
                )));
            }
            Some(own) => {
                if m.expected_for_update_ts.is_some_and(|ts| ts != own.for_update_ts) {
                    return Err(not_found(
                        "the lock's for_update_ts differs from the expected value",
                    ));
                }
                lock.outlast(&own);
            }
            None if pessimistic => match m.action {
                PessimisticAction::Locked => amend = true,
                PessimisticAction::Check => must_be_unchanged = true,
                PessimisticAction::Skip => {}
            },
            None => {}
        }
        let retried = pessimistic && request.is_retry && m.action == PessimisticAction::Skip;
        let checks_existence = must_not_exist && m.action != PessimisticAction::Locked;
        if !(must_be_unchanged || amend || checks_existence || asserts || retried) {
            return Ok(Outcome::write(m, lock));
        }

        let (newest, written) = read::newest_write(&self.core.keyspaces, snapshot, &m.key, Timestamp::MAX)?;
        if let Some(ts) = written {
            if amend && ts >= start_ts {
                // The pessimistic lock was lost in a restart, and another transaction has written the key
                // since.
                return Err(not_found(
                    "the lock was lost, and another transaction has since written the key",
                ));
            }
            if must_be_unchanged && ts > start_ts {
                return Err(TxnError::WriteConflict {
                    key: m.key.clone(),
                    start_ts,
                    conflict_ts: ts,
                    primary: request.primary.clone(),
                    reason: if pessimistic {
                        ConflictReason::LazyUniquenessCheck
                    } else {
                        ConflictReason::Optimistic
                    },
                });
            }
            if retried && ts > request.for_update_ts {
                return Err(not_found(
                    "the key was not locked, and was written after for_update_ts",
                ));
            }
        }
        let value = newest.as_ref().and_then(|v| v.value.as_deref());
        if checks_existence && value.is_some() {
            return Err(TxnError::AlreadyExists { key: m.key.clone() });
        }
        let holds = match m.assertion {
            Assertion::Exists => value.is_some(),
            Assertion::NotExists => value.is_none(),
            Assertion::None => true,
        };
        if asserts && !holds {
            return Err(TxnError::AssertionFailed {
                key: m.key.clone(),
                start_ts,
                assertion: m.assertion,
                existing_ts: newest.as_ref().map_or(Timestamp::ZERO, |v| v.ts),
            });
        }
        lock.hides = written.is_some();
        Ok(Outcome::write(m, lock))
    }
}

enum Outcome {
    Write(LockRecord),
    /// The mutation was only a check and needs no lock.
    Nothing,
    /// An earlier attempt already prewrote the key.
    Done,
}

impl Outcome {
    fn write(m: &PrewriteMutation, lock: LockRecord) -> Outcome {
        if m.op == Op::CheckNotExists {
            Outcome::Nothing
        } else {
            Outcome::Write(lock)
        }
    }
}

fn check_sizes(limit: usize, request: &Prewrite) -> TxnResult<()> {
    let mut bytes = 0;
    let mut unique: HashSet<&[u8], RandomState> = HashSet::default();
    for m in &request.mutations {
        format::check_key(&m.key)?;
        format::check_value(&m.value)?;
        bytes += m.key.len() + m.value.len() + 64;
        if !unique.insert(&m.key) {
            return Err(aborted("a prewrite request contains the same key twice"));
        }
    }
    if bytes > limit {
        return Err(Error::TooLarge {
            what: "prewrite",
            size: bytes,
            limit,
        }
        .into());
    }
    Ok(())
}
