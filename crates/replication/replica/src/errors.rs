//! The errors that SHOW REPLICA STATUS reports. They have MySQL's codes, which monitoring tools match.

use std::fmt::Display;

use ilmenite_base::ErrorClass;
use ilmenite_error::Error;

/// The source cannot serve the requested part of its log.
pub(crate) const SOURCE_LOG_UNAVAILABLE: u16 = 1236;
/// An XA transaction is unknown.
pub(crate) const UNKNOWN_XID: u16 = 1397;
pub(crate) const INCIDENT: u16 = 1590;
/// The source and the replica cannot work together as configured.
pub(crate) const FATAL: u16 = 1593;
pub(crate) const SPOOL_READ_FAILED: u16 = 1594;
/// An event is damaged, unknown or out of place.
pub(crate) const INVALID_EVENT: u16 = 1595;
/// A change was logged as a statement instead of rows.
pub(crate) const STATEMENT_FORMAT: u16 = 1666;
pub(crate) const CANNOT_CONNECT: u16 = 2003;
pub(crate) const CONNECTION_LOST: u16 = 2013;
pub(crate) const TLS_FAILED: u16 = 2026;
pub(crate) const AUTHENTICATION_FAILED: u16 = 2061;

fn coded(code: u16, class: ErrorClass, message: impl Display) -> Error {
    let mut error = Error::other(class, message.to_string());
    error.code = code;
    error
}

pub(crate) fn permanent(code: u16, message: impl Display) -> Error {
    coded(code, ErrorClass::Permanent, message)
}

pub(crate) fn transient(code: u16, message: impl Display) -> Error {
    coded(code, ErrorClass::Transient, message)
}

pub(crate) fn invalid_event(reason: impl Display) -> Error {
    permanent(INVALID_EVENT, reason)
}

/// Returns whether an operation that failed with `error` may succeed later.
pub(crate) fn is_retryable(error: &Error) -> bool {
    matches!(
        error.class(),
        ErrorClass::Transient | ErrorClass::Resource | ErrorClass::Cancelled
    )
}
