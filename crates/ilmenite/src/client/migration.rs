//! The parts that `ilmenite explain --file` and `ilmenite apply` share.
//!
//! `check` has the server preview the files that `ilmenite_migration_files` has read, `report_text` formats the
//! result, and `allow_comments` finds the comments that accept a finding.

mod allow_comments;
mod check;
mod report_text;

use std::io::Write;

pub(super) use check::{CheckArgs, FindingKind, check};

/// Writes to standard output. A closed pipe is no error.
pub(super) fn print(output: &str) -> Result<(), String> {
    match std::io::stdout().write_all(output.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(format!("cannot print the report: {error}"))
        }
        _ => Ok(()),
    }
}
