//! Errors of log shipping and point-in-time recovery. The messages are shown to the server's operator.

use ilmenite_base::ErrorClass;
use thiserror::Error as ThisError;

#[derive(Debug, Clone, ThisError)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] ilmenite_store::Error),
    #[error(transparent)]
    Storage(#[from] ilmenite_objstore::Error),
    /// The requested operation is not possible with this data directory or log archive.
    #[error("{0}")]
    Refused(String),
    #[error("the archived log is incomplete: {0}")]
    Hole(String),
    #[error(
        "another store has taken over the log; this store must stop serving, and may have commits that the \
         new leader lacks"
    )]
    Fenced,
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Store(e) => e.class(),
            Error::Storage(e) => e.class(),
            Error::Refused(_) => ErrorClass::User,
            Error::Hole(_) | Error::Fenced => ErrorClass::Permanent,
        }
    }
}
