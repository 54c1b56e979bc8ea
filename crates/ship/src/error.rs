//! What goes wrong with a log, in words for whoever runs the server.

use ilmenite_base::ErrorClass;
use thiserror::Error as ThisError;

#[derive(Debug, Clone, ThisError)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] ilmenite_store::Error),
    #[error(transparent)]
    Storage(#[from] ilmenite_sort::Error),
    /// What was asked for cannot be done with this directory, or this log.
    #[error("{0}")]
    Refused(String),
    #[error("the log has a hole: {0}")]
    Hole(String),
    #[error(
        "another store has taken over the log: this one must not go on, and may have commits that the other lacks"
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
