//! Errors of object store access. Each has an error class that determines how callers handle it.

use ilmenite_base::ErrorClass;
use thiserror::Error;

use crate::metrics::Op;

/// The reason why an object store request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StorageErrorKind {
    /// The object or the bucket does not exist.
    NotFound,
    /// The credentials are invalid or lack the permission for this operation.
    Permission,
    /// The temporary credentials have expired. A job can continue with new ones.
    Expired,
    /// The object store rejected the request as invalid.
    Invalid,
    /// Overload, a lost connection, a timeout or a truncated response. A retry may succeed.
    Transient,
    /// The data read differs from the data written. A retry may succeed if it was corrupted in transit.
    Damaged,
    /// The disk is full or the quota is exhausted.
    OutOfSpace,
    /// Any other failure.
    Other,
}

impl StorageErrorKind {
    pub fn class(self) -> ErrorClass {
        match self {
            StorageErrorKind::Transient => ErrorClass::Transient,
            StorageErrorKind::OutOfSpace | StorageErrorKind::Expired => ErrorClass::Resource,
            StorageErrorKind::NotFound
            | StorageErrorKind::Permission
            | StorageErrorKind::Invalid
            | StorageErrorKind::Damaged
            | StorageErrorKind::Other => ErrorClass::Permanent,
        }
    }
}

#[derive(Debug, Clone, Error)]
pub enum Error {
    /// The storage URI is invalid. The message contains no credentials.
    #[error("invalid storage URI: {0}")]
    InvalidUri(String),
    /// A request failed after `attempts` attempts. `detail` is the object store's message, with credentials
    /// removed.
    #[error("object storage: {op} of '{path}' failed after {attempts} attempt(s): {detail}")]
    Storage {
        op: Op,
        kind: StorageErrorKind,
        path: String,
        detail: String,
        attempts: u32,
    },
    /// An object is corrupt, and reading it again did not help.
    #[error("damaged object '{path}': {detail}")]
    Damaged { path: String, detail: String },
    #[error("cancelled")]
    Cancelled,
    #[error("invariant broken: {0}")]
    Bug(String),
}

impl Error {
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::InvalidUri(_) => ErrorClass::User,
            Error::Storage { kind, .. } => kind.class(),
            Error::Damaged { .. } => ErrorClass::Permanent,
            Error::Cancelled => ErrorClass::Cancelled,
            Error::Bug(_) => ErrorClass::Bug,
        }
    }
}

pub type Result<T> = std::result::Result<T, Error>;
