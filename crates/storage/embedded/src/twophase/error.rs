//! The errors of two-phase commit requests.

use bytes::Bytes;
use thiserror::Error;

use super::record::LockInfo;
use super::shared::SharedLock;
use ilmenite_store::LockWait;
use ilmenite_store::{Error, Timestamp};

/// The reason why a request of a two-phase transaction was rejected.
#[derive(Debug, Clone, Error)]
pub enum TxnError {
    #[error("the key is locked by transaction {}", .0.lock.start_ts)]
    Locked(Box<LockInfo>),
    #[error("the key has a shared lock")]
    SharedLocked(SharedLock),
    #[error("the key has a shared lock, so it cannot be a primary key")]
    PrimaryIsShared(SharedLock),
    #[error(
        "write conflict: the key was written at {conflict_ts}, after this transaction's timestamp {start_ts}"
    )]
    WriteConflict {
        key: Bytes,
        start_ts: Timestamp,
        conflict_ts: Timestamp,
        primary: Bytes,
        reason: ConflictReason,
    },
    #[error("the key already exists")]
    AlreadyExists { key: Bytes },
    #[error("deadlock")]
    Deadlock {
        /// The start timestamp of the transaction that holds the requested lock.
        lock_ts: Timestamp,
        key: Bytes,
        circle: Vec<LockWait>,
    },
    #[error("commit timestamp {commit_ts} is below the minimum commit timestamp {min_commit_ts}")]
    CommitTooEarly {
        key: Bytes,
        start_ts: Timestamp,
        commit_ts: Timestamp,
        min_commit_ts: Timestamp,
    },
    #[error("transaction {start_ts} has no lock on the key")]
    LockNotFound { key: Bytes, start_ts: Timestamp },
    #[error("transaction {start_ts} was not found")]
    TxnNotFound { start_ts: Timestamp, primary: Bytes },
    #[error("the key is not the transaction's primary")]
    PrimaryMismatch(Box<LockInfo>),
    #[error("assertion failed")]
    AssertionFailed {
        key: Bytes,
        start_ts: Timestamp,
        assertion: Assertion,
        existing_ts: Timestamp,
    },
    #[error("{0}")]
    Aborted(String),
    #[error(transparent)]
    Store(#[from] Error),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConflictReason {
    Optimistic,
    PessimisticRetry,
    SelfRolledBack,
    LazyUniquenessCheck,
}

pub type TxnResult<T> = Result<T, TxnError>;

/// A mutation's assertion about whether its key exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assertion {
    None,
    Exists,
    NotExists,
}

pub(super) fn aborted(text: impl Into<String>) -> TxnError {
    TxnError::Aborted(text.into())
}
