//! Defines the errors of row and index operations.
//!
//! Store errors are wrapped unchanged, because their kind determines whether a statement is retried, reports
//! a lock wait timeout, or is a deadlock victim.

use ilmenite_base::ErrorClass;
use thiserror::Error;

#[derive(Debug, Clone, Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] ilmenite_store::Error),
    /// A value, or its stored encoding, is invalid for its column.
    #[error(transparent)]
    Value(#[from] ilmenite_types::Error),
    /// A unique key violation. `entry` has the form `v1-v2`, and `key` has the form `table.index`.
    #[error("Duplicate entry '{entry}' for key '{key}'")]
    DuplicateEntry { entry: String, key: String },
    /// A table and its index are inconsistent. `detail` is the remainder of the message after the table and
    /// index names.
    #[error("data inconsistency in table: {table}, index: {index}, {detail}")]
    Inconsistent {
        table: String,
        index: String,
        detail: String,
    },
    /// An expression in the table's definition failed or rejected a row.
    #[error("{}", .0.message)]
    Expression(#[from] ilmenite_error::Error),
    /// A row violates a rule that a running job may still roll back, so IGNORE must not skip the row.
    #[error("{}", .0.message)]
    PendingRule(ilmenite_error::Error),
    #[error("Key '{key}' doesn't exist in table '{table}'")]
    KeyMissing { key: String, table: String },
    /// A table definition or a stored row is corrupt.
    #[error("{0}")]
    Damaged(String),
    #[error("{0}")]
    Bug(String),
}

impl Error {
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Store(error) => error.class(),
            Error::Expression(error) | Error::PendingRule(error) => error.class(),
            Error::DuplicateEntry { .. } | Error::KeyMissing { .. } => ErrorClass::User,
            Error::Value(_) | Error::Inconsistent { .. } | Error::Damaged(_) => ErrorClass::Permanent,
            Error::Bug(_) => ErrorClass::Bug,
        }
    }
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl From<Error> for ilmenite_error::Error {
    fn from(error: Error) -> Self {
        use ilmenite_error::Error as E;
        match error {
            Error::Store(error) => error.into(),
            Error::Value(error) => error.into(),
            Error::Expression(error) | Error::PendingRule(error) => error,
            Error::DuplicateEntry { entry, key } => E::duplicate_entry(entry, key),
            Error::Inconsistent { table, index, detail } => E::data_inconsistent(table, index, detail),
            Error::KeyMissing { key, table } => E::key_does_not_exist(key, table),
            other => E::other(other.class(), other.to_string()),
        }
    }
}
