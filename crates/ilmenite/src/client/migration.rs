//! The parts that `ilmenite explain --file` and `ilmenite apply` share.
//!
//! `migration_files` finds and reads the files, `check` has the server preview them, and `allow_comments` finds the
//! comments that accept a finding.

mod allow_comments;
mod check;
mod migration_files;

use std::io::Write;

pub(super) use check::{CheckArgs, FindingKind, check};
pub(super) use migration_files::{MigrationFiles, MigrationScript};

/// Writes to standard output. A closed pipe is no error.
pub(super) fn print(output: &str) -> Result<(), String> {
    match std::io::stdout().write_all(output.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(format!("cannot print the report: {error}"))
        }
        _ => Ok(()),
    }
}
