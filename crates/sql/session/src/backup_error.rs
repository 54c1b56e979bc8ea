//! Converts the errors of `ilmenite_backup` into the errors that a client receives.

use ilmenite_backup::Error as BackupError;
use ilmenite_error::Error;
use ilmenite_parser::Transfer;

use crate::context::SessionContext;

/// Returns the client error for a failed BACKUP, RESTORE or EXPORT. An interrupted statement reports the
/// reason for the interruption instead.
pub fn failed(ctx: &SessionContext, what: Transfer, error: BackupError) -> Error {
    if ctx.statement.cancel.is_cancelled() && error.class() == ilmenite_base::ErrorClass::Cancelled {
        return ctx.statement.stop_error();
    }
    let class = error.class();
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
