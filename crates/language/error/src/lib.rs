//! Defines the errors and warnings that a MySQL client sees. Every error code, SQLSTATE and message text is
//! defined in this crate.
//!
//! - `codes` holds the table of errors. Each row gives the code, SQLSTATE, class, message and advice for
//!   the user, and generates a constructor. Errors without a specific code use 1105.
//! - `conflict` adds the table and index to the errors of lock conflicts.
//! - `warning` defines the entries of SHOW WARNINGS, and `diagnostics` the diagnostics area that holds them.

mod codes;
mod conflict;
mod diagnostics;
mod warning;

use std::fmt;

use ilmenite_base::ErrorClass;
use ilmenite_base::memory::{MemoryExhausted, MemoryLimitKind};

pub use codes::{CodeInfo, code, codes};
pub use conflict::KeyLocation;
pub use diagnostics::Warnings;
pub use warning::{SignalItems, Warning, WarningLevel};

/// An error as a MySQL client sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    pub code: u16,
    pub sqlstate: [u8; 5],
    pub message: String,
    /// The class, or `None` for an error that SIGNAL raised. A separate flag would enlarge every `Result`.
    class: Option<ErrorClass>,
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Creates error 1105, which is used when no specific code applies. `class` determines how callers handle
    /// the error, such as whether they retry.
    pub fn other(class: ErrorClass, message: impl Into<String>) -> Self {
        Error::unknown(message.into()).with_class(class)
    }

    /// Creates error 1105 for a violated internal invariant.
    pub fn bug(message: impl Into<String>) -> Self {
        Error::other(ErrorClass::Bug, message)
    }

    /// Reconstructs an error from its stored code and message. An unknown code becomes 1105.
    pub fn kept(code: u16, message: String) -> Self {
        match codes().find(|info| info.code == code) {
            Some(info) => Error {
                code,
                sqlstate: info.sqlstate,
                message,
                class: Some(info.class),
            },
            None => Error::unknown(message),
        }
    }

    /// Overrides the error's class, for callers that know the cause more precisely than the code indicates.
    pub fn with_class(mut self, class: ErrorClass) -> Self {
        self.class = Some(class);
        self
    }

    pub fn class(&self) -> ErrorClass {
        self.class.unwrap_or(ErrorClass::User)
    }

    /// Creates the error of a SIGNAL or RESIGNAL statement, which can have any code and SQLSTATE.
    pub fn signalled(code: u16, sqlstate: [u8; 5], message: String) -> Self {
        Error {
            code,
            sqlstate,
            message,
            class: None,
        }
    }

    /// Returns whether SIGNAL or RESIGNAL raised the error. Its code then says nothing about the server's
    /// state, so it must not cause a retry or a rollback.
    pub fn is_signalled(&self) -> bool {
        self.class.is_none()
    }

    /// Returns the SQLSTATE as a string.
    pub(crate) fn sqlstate_str(&self) -> &str {
        std::str::from_utf8(&self.sqlstate).unwrap_or("HY000")
    }
}

impl fmt::Display for Error {
    /// Formats the error as the mysql client prints it after "ERROR ".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.code, self.sqlstate_str(), self.message)
    }
}

impl std::error::Error for Error {}

impl From<ilmenite_types::Error> for Error {
    fn from(error: ilmenite_types::Error) -> Self {
        use ilmenite_types::Error as E;
        match &error {
            E::OutOfRange { what, value } => Error::value_out_of_range(what, value),
            E::Invalid { what, value } => Error::truncated_wrong_value(what, value),
            E::TooLong { len, max } => Error::text_too_long(len, max),
            _ => Error::other(ErrorClass::Permanent, error.to_string()),
        }
    }
}

impl From<ilmenite_store::Error> for Error {
    fn from(error: ilmenite_store::Error) -> Self {
        use ilmenite_store::Error as E;
        match &error {
            E::WriteConflict {
                start_ts,
                conflict_ts,
                ..
            } => Error::write_conflict(start_ts, conflict_ts),
            // A deadlock and the loss of a transaction's locks both require restarting the transaction.
            // Clients know to restart when they see MySQL's deadlock error code.
            E::LocksLost(_) => Error::deadlock(),
            E::Deadlock { key, .. } => Error::deadlock().at_key(key),
            E::SerializationFailure { key } => Error::serialization_failure().at_key(key),
            E::LockTimeout { key, .. } => Error::lock_wait_timeout().at_key(key),
            E::LockNotAvailable { .. } => Error::lock_nowait(),
            E::CommitTooLate { .. } => Error::lease_lost(),
            E::SnapshotTooOld { ts, safe_point } => Error::gc_too_early(ts, safe_point),
            E::Cancelled | E::Aborted(_) => Error::query_interrupted(),
            E::OutOfMemory(exhausted) => (*exhausted).into(),
            E::DiskFull(detail) => Error::disk_full(detail),
            E::TooLarge { what, size, limit } => Error::entry_too_large(what, size, limit),
            _ => Error::other(error.class(), error.to_string()),
        }
    }
}

impl From<MemoryExhausted> for Error {
    fn from(MemoryExhausted { owner, kind: what }: MemoryExhausted) -> Self {
        match what {
            MemoryLimitKind::Quota => Error::query_memory_exceeded(owner),
            MemoryLimitKind::Process => Error::server_memory_exceeded(owner),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_sorted_and_each_code_has_one_sqlstate_and_class() {
        for pair in codes().collect::<Vec<_>>().windows(2) {
            assert!(
                pair[0].code <= pair[1].code,
                "{} before {}",
                pair[0].code,
                pair[1].code
            );
        }
        for info in codes() {
            let first = codes().find(|other| other.code == info.code).unwrap();
            let of = |info: &CodeInfo| (info.sqlstate, info.class);
            assert_eq!(of(info), of(first), "{}", info.code);
            assert!(
                info.sqlstate.iter().all(u8::is_ascii_alphanumeric),
                "{}",
                info.code
            );
            let is_mysql_user_error = info.class == ErrorClass::User && info.code < 8000;
            assert!(
                is_mysql_user_error || !info.advice.is_empty(),
                "{} has no advice",
                info.code
            );
        }
    }

    #[test]
    fn constructors_fill_the_text_and_take_state_and_class_from_the_table() {
        let e = Error::duplicate_entry("1-2", "t.idx");
        assert_eq!((e.code, e.sqlstate_str()), (1062, "23000"));
        assert_eq!(e.message, "Duplicate entry '1-2' for key 't.idx'");
        assert_eq!(e.class(), ErrorClass::User);
        assert_eq!(Error::deadlock().class(), ErrorClass::Transient);
        assert_eq!((Error::bug("x").code, code::unknown), (1105, 1105));
        assert_eq!(
            Error::value_out_of_range("BIGINT", "(1 + 2)").to_string(),
            "1690 (22003): BIGINT value is out of range in '(1 + 2)'"
        );
    }

    #[test]
    fn store_errors_map_to_matching_codes_and_classes() {
        let e: Error = ilmenite_store::Error::Cancelled.into();
        assert_eq!((e.code, e.class()), (1317, ErrorClass::Cancelled));
        let e: Error = ilmenite_store::Error::DiskFull("no space".into()).into();
        assert_eq!((e.code, e.class()), (1021, ErrorClass::Resource));
        let e: Error = ilmenite_store::Error::Bug("x".into()).into();
        assert_eq!((e.code, e.class()), (1105, ErrorClass::Bug));
    }
}
