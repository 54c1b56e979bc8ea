//! Converts the embedded engine's errors and locks into protocol messages, and protocol requests into the
//! engine's types.

use std::collections::HashSet;

use ahash::RandomState;
use bytes::Bytes;
use ilmenite_embedded::twophase::{
    Assertion, ConflictReason, LockInfo, LockKind, LockWait, Op, PessimisticAction, Prewrite,
    PrewriteMutation, ReadOptions, SharedLock, TxnError,
};
use ilmenite_proto::kvrpcpb::{self, KeyError};
use ilmenite_proto::{deadlock, errorpb};
use ilmenite_store::{Error, Timestamp};

use crate::keys::own;

/// A result whose error is a region error, which rejects the whole request instead of a single key.
pub(crate) type RegionResult<T> = Result<T, Box<errorpb::Error>>;

pub(crate) fn lock_kind(kind: LockKind) -> kvrpcpb::Op {
    match kind {
        LockKind::Put => kvrpcpb::Op::Put,
        LockKind::Delete => kvrpcpb::Op::Del,
        LockKind::Lock => kvrpcpb::Op::Lock,
        LockKind::Pessimistic => kvrpcpb::Op::PessimisticLock,
    }
}

pub(crate) fn lock_info(info: LockInfo) -> kvrpcpb::LockInfo {
    let LockInfo { key, lock } = info;
    kvrpcpb::LockInfo {
        lock_type: lock_kind(lock.kind).into(),
        primary_lock: lock.primary,
        lock_version: lock.start_ts.0,
        key,
        lock_ttl: lock.ttl_ms,
        txn_size: lock.txn_size,
        lock_for_update_ts: lock.for_update_ts.0,
        min_commit_ts: lock.min_commit_ts.0,
        ..Default::default()
    }
}

pub(crate) fn shared_lock_info(shared: SharedLock) -> kvrpcpb::LockInfo {
    let key = shared.key;
    let holder = |lock| {
        lock_info(LockInfo {
            key: key.clone(),
            lock,
        })
    };
    kvrpcpb::LockInfo {
        lock_type: kvrpcpb::Op::SharedLock.into(),
        shared_lock_infos: shared.holders.into_iter().map(holder).collect(),
        key,
        ..Default::default()
    }
}

fn locked(lock: kvrpcpb::LockInfo) -> KeyError {
    KeyError {
        locked: Some(lock),
        ..Default::default()
    }
}

fn primary_mismatch(lock: kvrpcpb::LockInfo) -> KeyError {
    KeyError {
        primary_mismatch: Some(kvrpcpb::PrimaryMismatch {
            lock_info: Some(lock),
        }),
        ..Default::default()
    }
}

/// Converts a store-wide condition (unavailable, disk full or undetermined result) into a region error, so
/// that clients apply their retry policy. Returns any other error's text as `Ok`.
fn store_error(e: Error) -> RegionResult<String> {
    let text = e.to_string();
    let error = match e {
        Error::Unavailable(_) => errorpb::Error {
            server_is_busy: Some(errorpb::ServerIsBusy {
                reason: text.clone(),
                ..Default::default()
            }),
            ..Default::default()
        },
        Error::DiskFull(_) => errorpb::Error {
            disk_full: Some(errorpb::DiskFull {
                store_id: Vec::new(),
                reason: text.clone(),
            }),
            ..Default::default()
        },
        Error::Undetermined(_) => errorpb::Error {
            undetermined_result: Some(errorpb::UndeterminedResult {
                message: text.clone(),
            }),
            ..Default::default()
        },
        e => {
            if e.class() == ilmenite_base::ErrorClass::Bug
                || matches!(e, Error::Io(_) | Error::Damaged { .. })
            {
                tracing::error!(error = %e, "a request failed");
            }
            return Ok(text);
        }
    };
    Err(Box::new(errorpb::Error {
        message: text,
        ..error
    }))
}

/// Converts an error for calls whose response has a plain string as its error field.
pub(crate) fn error_text(e: TxnError) -> RegionResult<String> {
    match e {
        TxnError::Store(e) => store_error(e),
        e => Ok(e.to_string()),
    }
}

pub(crate) fn key_error(e: TxnError) -> RegionResult<Box<KeyError>> {
    let text = e.to_string();
    let error = match e {
        TxnError::Locked(info) => locked(lock_info(*info)),
        TxnError::SharedLocked(shared) => locked(shared_lock_info(shared)),
        TxnError::WriteConflict {
            key,
            start_ts,
            conflict_ts,
            primary,
            reason,
        } => KeyError {
            conflict: Some(kvrpcpb::WriteConflict {
                start_ts: start_ts.0,
                // The engine does not store a version's start timestamp, so report the conflicting version's
                // commit timestamp instead.
                conflict_ts: conflict_ts.0,
                key,
                primary,
                conflict_commit_ts: conflict_ts.0,
                reason: conflict_reason(reason).into(),
            }),
            retryable: format!("WriteConflict: {text}"),
            ..Default::default()
        },
        TxnError::AlreadyExists { key } => KeyError {
            already_exist: Some(kvrpcpb::AlreadyExist { key }),
            ..Default::default()
        },
        TxnError::Deadlock { lock_ts, key, circle } => KeyError {
            deadlock: Some(kvrpcpb::Deadlock {
                lock_ts: lock_ts.0,
                deadlock_key_hash: hash(&key),
                // The key, held by the requesting transaction, that another transaction in the cycle waits
                // for.
                deadlock_key: circle.last().map(|w| w.key.clone()).unwrap_or_default(),
                lock_key: key,
                wait_chain: circle.into_iter().map(wait_entry).collect(),
            }),
            ..Default::default()
        },
        TxnError::CommitTooEarly {
            key,
            start_ts,
            commit_ts,
            min_commit_ts,
        } => KeyError {
            commit_ts_expired: Some(kvrpcpb::CommitTsExpired {
                start_ts: start_ts.0,
                attempted_commit_ts: commit_ts.0,
                key,
                min_commit_ts: min_commit_ts.0,
            }),
            ..Default::default()
        },
        TxnError::LockNotFound { key, .. } => KeyError {
            retryable: format!("TxnLockNotFound: {text}"),
            txn_lock_not_found: Some(kvrpcpb::TxnLockNotFound { key }),
            ..Default::default()
        },
        TxnError::TxnNotFound { start_ts, primary } => KeyError {
            txn_not_found: Some(kvrpcpb::TxnNotFound {
                start_ts: start_ts.0,
                primary_key: primary,
            }),
            ..Default::default()
        },
        TxnError::PrimaryMismatch(info) => primary_mismatch(lock_info(*info)),
        TxnError::PrimaryIsShared(shared) => primary_mismatch(shared_lock_info(shared)),
        TxnError::AssertionFailed {
            key,
            start_ts,
            assertion,
            existing_ts,
        } => KeyError {
            assertion_failed: Some(kvrpcpb::AssertionFailed {
                start_ts: start_ts.0,
                key,
                assertion: match assertion {
                    Assertion::None => kvrpcpb::Assertion::None,
                    Assertion::Exists => kvrpcpb::Assertion::Exist,
                    Assertion::NotExists => kvrpcpb::Assertion::NotExist,
                }
                .into(),
                existing_start_ts: existing_ts.0,
                existing_commit_ts: existing_ts.0,
            }),
            ..Default::default()
        },
        TxnError::Aborted(text) => KeyError {
            abort: text,
            ..Default::default()
        },
        TxnError::Store(e) => KeyError {
            abort: store_error(e)?,
            ..Default::default()
        },
    };
    Ok(Box::new(error))
}

fn conflict_reason(reason: ConflictReason) -> kvrpcpb::write_conflict::Reason {
    use kvrpcpb::write_conflict::Reason;
    match reason {
        ConflictReason::Optimistic => Reason::Optimistic,
        ConflictReason::PessimisticRetry => Reason::PessimisticRetry,
        ConflictReason::SelfRolledBack => Reason::SelfRolledBack,
        ConflictReason::LazyUniquenessCheck => Reason::LazyUniquenessCheck,
    }
}

/// Computes the 64-bit FNV-1a hash of a key.
fn hash(key: &[u8]) -> u64 {
    key.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &b| {
        (hash ^ u64::from(b)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

pub(crate) fn wait_entry(wait: LockWait) -> deadlock::WaitForEntry {
    deadlock::WaitForEntry {
        txn: wait.waiter.0,
        wait_for_txn: wait.holder.0,
        key_hash: hash(&wait.key),
        key: wait.key,
        resource_group_tag: Bytes::new(),
        wait_time: wait.waited.as_millis() as u64,
    }
}

pub(crate) fn read_options(context: Option<&kvrpcpb::Context>, version: u64) -> ReadOptions {
    let context = context.cloned().unwrap_or_default();
    ReadOptions {
        ts: Timestamp(version),
        ignore_locks: context.isolation_level() == kvrpcpb::IsolationLevel::Rc,
        bypass_cache: context.not_fill_cache,
        bypass: context.resolved_locks,
        read_through: context.committed_locks,
    }
}

/// Returns whether this is an async commit prewrite that contains the whole transaction. An async commit is
/// complete once all keys are prewritten, so the server can run such a request as a one-phase commit. It
/// declines all other async commits.
pub(crate) fn is_whole_async(request: &kvrpcpb::PrewriteRequest) -> bool {
    if !request.use_async_commit || request.secondaries.len() + 1 != request.mutations.len() {
        return false;
    }
    let keys: HashSet<&[u8], RandomState> = request.mutations.iter().map(|m| &m.key[..]).collect();
    let mut all = request.secondaries.iter().chain([&request.primary_lock]);
    all.all(|key| keys.contains(&key[..]))
}

fn mutation(m: &kvrpcpb::Mutation, action: PessimisticAction) -> Result<PrewriteMutation, TxnError> {
    let op = match m.op() {
        kvrpcpb::Op::Put => Op::Put,
        kvrpcpb::Op::Del => Op::Delete,
        kvrpcpb::Op::Lock => Op::Lock,
        kvrpcpb::Op::Insert => Op::Insert,
        kvrpcpb::Op::CheckNotExists => Op::CheckNotExists,
        other => {
            return Err(TxnError::Aborted(format!(
                "this server does not support {} mutations in a prewrite",
                other.as_str_name()
            )));
        }
    };
    Ok(PrewriteMutation {
        op,
        key: own(&m.key),
        value: m.value.clone(),
        assertion: match m.assertion() {
            kvrpcpb::Assertion::None => Assertion::None,
            kvrpcpb::Assertion::Exist => Assertion::Exists,
            kvrpcpb::Assertion::NotExist => Assertion::NotExists,
        },
        action,
        expected_for_update_ts: None,
    })
}

/// Converts a prewrite request. Fails if the request uses an unsupported mutation type.
pub(crate) fn prewrite(request: &kvrpcpb::PrewriteRequest) -> Result<Prewrite, TxnError> {
    use kvrpcpb::prewrite_request::PessimisticAction as Asked;
    let pessimistic = request.for_update_ts > 0;
    let mut mutations = Vec::with_capacity(request.mutations.len());
    for (i, m) in request.mutations.iter().enumerate() {
        let action = request.pessimistic_actions.get(i).copied().unwrap_or_default();
        let action = match Asked::try_from(action) {
            Ok(Asked::DoPessimisticCheck) if pessimistic => PessimisticAction::Locked,
            Ok(Asked::DoConstraintCheck) if pessimistic => PessimisticAction::Check,
            _ => PessimisticAction::Skip,
        };
        mutations.push(mutation(m, action)?);
    }
    for constraint in &request.for_update_ts_constraints {
        if let Some(m) = mutations.get_mut(constraint.index as usize) {
            m.expected_for_update_ts = Some(Timestamp(constraint.expected_for_update_ts));
        }
    }
    Ok(Prewrite {
        start_ts: Timestamp(request.start_version),
        primary: own(&request.primary_lock),
        mutations,
        ttl_ms: request.lock_ttl,
        for_update_ts: Timestamp(request.for_update_ts),
        txn_size: request.txn_size,
        min_commit_ts: Timestamp(request.min_commit_ts),
        one_phase: request.try_one_pc || is_whole_async(request),
        max_commit_ts: (request.max_commit_ts > 0).then_some(Timestamp(request.max_commit_ts)),
        skip_checks: request.skip_constraint_check,
        check_assertions: request.assertion_level() != kvrpcpb::AssertionLevel::Off,
        is_retry: request.context.as_ref().is_some_and(|c| c.is_retry_request),
        generation: 0,
    })
}

/// Converts a flush request into a prewrite. A flush always belongs to an optimistic transaction whose size
/// is not yet known.
pub(crate) fn flush(request: &kvrpcpb::FlushRequest) -> Result<Prewrite, TxnError> {
    if request.generation == 0 {
        return Err(TxnError::Aborted(
            "generation should be greater than 0 for Flush requests".into(),
        ));
    }
    let mutations = request.mutations.iter();
    Ok(Prewrite {
        start_ts: Timestamp(request.start_ts),
        primary: own(&request.primary_key),
        mutations: mutations
            .map(|m| mutation(m, PessimisticAction::Skip))
            .collect::<Result<_, _>>()?,
        ttl_ms: request.lock_ttl,
        for_update_ts: Timestamp::ZERO,
        txn_size: u64::MAX,
        min_commit_ts: Timestamp(request.start_ts).next(),
        one_phase: false,
        max_commit_ts: None,
        skip_checks: false,
        check_assertions: request.assertion_level() != kvrpcpb::AssertionLevel::Off,
        is_retry: request.context.as_ref().is_some_and(|c| c.is_retry_request),
        generation: request.generation,
    })
}
