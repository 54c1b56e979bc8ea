//! Converts the errors of `ilmenite_backup` into the errors that a client receives.

use ilmenite_backup::Error as BackupError;
use ilmenite_base::ErrorClass;
use ilmenite_error::Error;
use ilmenite_parser::Transfer;

use crate::context::SessionContext;

/// Returns the client error for a failed BACKUP, RESTORE or EXPORT. An interrupted statement reports the
/// reason for the interruption instead.
pub fn failed(ctx: &SessionContext, what: Transfer, error: BackupError) -> Error {
    if ctx.statement.cancel.is_cancelled() && error.class() == ErrorClass::Cancelled {
        return ctx.statement.stop_error();
    }
    transfer_error(what, error)
}

/// Works like `failed`, for work that belongs to no statement.
pub fn transfer_error(what: Transfer, error: BackupError) -> Error {
    let class = match (&error, error.class()) {
        // Requests to object storage and tasks have exhausted their own retries, so a job must not repeat them.
        (BackupError::Storage(_) | BackupError::Log(_) | BackupError::Failed(_), ErrorClass::Transient) => {
            ErrorClass::Permanent
        }
        (_, class) => class,
    };
    let said = match what {
        Transfer::Backup => Error::backup_failed(error),
        Transfer::Restore => Error::restore_failed(error),
        Transfer::Export => Error::export_failed(error),
    };
    said.with_class(class)
}

/// Converts an error of the archived binary log, and keeps its class and its message.
pub fn archive_error(error: BackupError) -> Error {
    Error::other(error.class(), error.to_string())
}
