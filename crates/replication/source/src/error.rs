//! Converts the errors of lower crates that have no conversion of their own, and injects errors in tests.

use ilmenite_base::ErrorClass;
use ilmenite_error::Error;
use ilmenite_store::rows::RowError;

pub(crate) fn codec_error(error: ilmenite_binlog::Error) -> Error {
    Error::other(error.class(), error.to_string())
}

pub(crate) fn row_error(error: RowError) -> Error {
    match error {
        RowError::Store(error) => error.into(),
        damaged @ RowError::Damaged(_) => Error::other(ErrorClass::Permanent, damaged.to_string()),
    }
}

/// Declares a failpoint, whose action `return` injects a transient error.
pub(crate) fn failpoint(name: &'static str) -> Result<(), Error> {
    fail::fail_point!(name, |_| Err(Error::other(
        ErrorClass::Transient,
        format!("failpoint {name}")
    )));
    let _ = name;
    Ok(())
}
