//! Errors of the key-value store, and their error classes.

use ilmenite_base::ErrorClass;
use ilmenite_base::memory::MemoryExhausted;
use thiserror::Error;

use crate::{LockWait, Timestamp};

#[derive(Debug, Clone, Error)]
pub enum Error {
    /// Another transaction committed a version of `key` after this transaction's read timestamp.
    #[error("write conflict: a version of the key was committed at {conflict_ts}, after {start_ts}")]
    WriteConflict {
        key: Vec<u8>,
        start_ts: Timestamp,
        conflict_ts: Timestamp,
    },
    /// Another transaction changed `key`, on which a read of this transaction depends. The whole transaction
    /// must be retried.
    #[error("serialization failure: another transaction changed data that this transaction has read")]
    SerializationFailure { key: Vec<u8> },
    /// A `Check::MustNotExist` mutation found an existing value.
    #[error("key already exists")]
    KeyExists { key: Vec<u8> },
    /// A `Precondition` no longer holds, because another writer has changed the guarded key.
    #[error("precondition failed: the guarded key has changed")]
    PreconditionFailed { key: Vec<u8> },
    #[error("deadlock found when trying to get lock")]
    Deadlock {
        key: Vec<u8>,
        waiting_for: Timestamp,
        /// The waits that form the cycle, starting with the victim's. It is empty if the engine does not report them.
        cycle: Vec<LockWait>,
    },
    #[error("lock wait timeout exceeded")]
    LockTimeout { key: Vec<u8>, holder: Timestamp },
    #[error("the key is locked and NOWAIT was specified")]
    LockNotAvailable { key: Vec<u8>, holder: Timestamp },
    /// The commit timestamp would exceed `max_commit_ts`, which means that the node's lease has expired.
    #[error("commit timestamp {commit_ts} exceeds the latest allowed commit timestamp {max_commit_ts}")]
    CommitTooLate {
        commit_ts: Timestamp,
        max_commit_ts: Timestamp,
    },
    /// The snapshot's versions may have been garbage-collected.
    #[error("the snapshot at {ts} is older than the garbage collection safe point {safe_point}")]
    SnapshotTooOld { ts: Timestamp, safe_point: Timestamp },
    /// The transaction's locks expired because its node stopped sending heartbeats, or the store lost them.
    /// Nothing was written, so the transaction can be retried.
    #[error("the transaction lost its locks: {0}")]
    LocksLost(String),
    /// The transaction was aborted externally, for example because its session was killed.
    #[error("the transaction was rolled back: {0}")]
    Aborted(String),
    /// The commit may or may not have taken effect, because the connection broke or the disk failed during
    /// the commit.
    #[error("the outcome of the commit is unknown: {0}")]
    Undetermined(String),
    /// The keys passed to an ingest were not strictly ascending, or were outside its range.
    #[error("ingest refused: {0}")]
    IngestOrder(String),
    #[error("{what} too large: {size} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        what: &'static str,
        size: usize,
        limit: usize,
    },
    /// The transaction's write buffer exceeds the memory available to its session.
    #[error("out of memory")]
    OutOfMemory(MemoryExhausted),
    #[error("out of space: {0}")]
    DiskFull(String),
    #[error(
        "Out Of Quota For Local Temporary Space! Temporary files of all statements, transactions and cursors \
         are limited to {limit} bytes. Narrow the query, split the transaction, raise tidb_mem_quota_query \
         so that less is spilled, or start the server with a higher --tmp-storage-quota"
    )]
    SpillQuotaExceeded { limit: u64 },
    #[error("the data directory {path} is in use by another process")]
    Locked { path: String },
    #[error("damaged data: {path}: {detail}")]
    Damaged { path: String, detail: String },
    #[error(
        "{what} has format {found}, written by ilmenite {program}, but ilmenite {} only supports formats \
         up to {known}: use ilmenite {program} or newer",
        crate::format::PROGRAM
    )]
    NewerFormat {
        what: &'static str,
        found: u32,
        program: String,
        known: u32,
    },
    #[error("i/o error: {0}")]
    Io(String),
    /// The request or configuration is invalid, for example a malformed store address.
    #[error("{0}")]
    Invalid(String),
    #[error("temporarily unavailable: {0}")]
    Unavailable(String),
    #[error("cancelled")]
    Cancelled,
    #[error("invariant broken: {0}")]
    Bug(String),
}

impl Error {
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::WriteConflict { .. }
            | Error::SerializationFailure { .. }
            | Error::Deadlock { .. }
            | Error::LockTimeout { .. }
            | Error::LockNotAvailable { .. }
            | Error::LocksLost(_)
            | Error::Unavailable(_)
            // `CommitTooLate` is transient, because the node acquires a new lease and can then retry the
            // commit.
            | Error::CommitTooLate { .. }
            // A reader that stalled after taking its timestamp can retry with a newer one. Long-running reads
            // at a fixed timestamp use a GC hold.
            | Error::SnapshotTooOld { .. }
            // After an undetermined commit, a conditional or idempotent write can safely be retried. A
            // client's COMMIT is not retried, and the error is reported to the client.
            | Error::Undetermined(_) => ErrorClass::Transient,
            Error::KeyExists { .. } | Error::TooLarge { .. } | Error::Invalid(_) => ErrorClass::User,
            Error::DiskFull(_) | Error::SpillQuotaExceeded { .. } | Error::OutOfMemory(_) => {
                ErrorClass::Resource
            }
            Error::Cancelled | Error::Aborted(_) => ErrorClass::Cancelled,
            Error::Bug(_) | Error::IngestOrder(_) => ErrorClass::Bug,
            Error::PreconditionFailed { .. }
            | Error::Locked { .. }
            | Error::Damaged { .. }
            | Error::NewerFormat { .. }
            | Error::Io(_) => ErrorClass::Permanent,
        }
    }

    /// Returns the error for a failpoint action: `return(transient)`, `return(permanent)` or `return(space)`.
    /// Any other action returns `otherwise`.
    pub fn injected(kind: Option<String>, otherwise: Error) -> Error {
        let text = || format!("injected: {otherwise}");
        match kind.as_deref() {
            Some("transient") => Error::Unavailable(text()),
            Some("permanent") => Error::Io(text()),
            Some("space") => Error::DiskFull(text()),
            _ => otherwise,
        }
    }
}

pub type Result<T, E = Error> = std::result::Result<T, E>;
