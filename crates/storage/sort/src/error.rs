//! Errors of global sort. Each has an error class that determines how callers handle it.

use ilmenite_base::ErrorClass;
use thiserror::Error;

#[derive(Debug, Clone, Error)]
pub enum Error {
    /// The storage URI is invalid, or an object store request failed.
    #[error(transparent)]
    Storage(ilmenite_objstore::Error),
    /// An object is corrupt, and reading it again did not help.
    #[error("damaged object '{path}': {detail}")]
    Damaged { path: String, detail: String },
    #[error("{what} too large: {size} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        what: &'static str,
        size: u64,
        limit: u64,
    },
    /// The operation needs more memory than its budget allows.
    #[error("memory budget too small for {what}: {needed} bytes needed, {budget} bytes given")]
    BudgetTooSmall {
        what: &'static str,
        needed: u64,
        budget: u64,
    },
    #[error("cancelled")]
    Cancelled,
    #[error("invariant broken: {0}")]
    Bug(String),
}

impl Error {
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::TooLarge { .. } => ErrorClass::User,
            Error::Storage(error) => error.class(),
            Error::Damaged { .. } => ErrorClass::Permanent,
            Error::BudgetTooSmall { .. } => ErrorClass::Resource,
            Error::Cancelled => ErrorClass::Cancelled,
            Error::Bug(_) => ErrorClass::Bug,
        }
    }
}

/// Maps corruption, cancellation and bugs to this crate's own variants, so that a caller need not know which
/// layer detected them.
impl From<ilmenite_objstore::Error> for Error {
    fn from(error: ilmenite_objstore::Error) -> Self {
        match error {
            ilmenite_objstore::Error::Damaged { path, detail } => Error::Damaged { path, detail },
            ilmenite_objstore::Error::Cancelled => Error::Cancelled,
            ilmenite_objstore::Error::Bug(message) => Error::Bug(message),
            other => Error::Storage(other),
        }
    }
}

pub type Result<T> = std::result::Result<T, Error>;
