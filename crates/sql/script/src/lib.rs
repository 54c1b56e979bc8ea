//! Runs backfills and migration files as jobs, and reverts them. `ilmenite_ddl` drives such a job and stores its
//! journal, and the frontend provides its SQL session.
//!
//! 1. `reader` splits a file into statements.
//! 2. `classification` decides how each statement runs. The check of a file reports the same decision.
//!    `backfill_plan` decides whether DML gives the same result in batches.
//! 3. `job` runs the statements from the job's checkpoint, or reverts the journal's entries.
//! 4. `revert` restores the rows of one recorded transaction, and `reversal` finds the jobs that reverse a schema
//!    change.
//!
//! The deletion of `expired_rows` is such a job too, but is never reverted.

// A statement's future type is nested more deeply than the compiler's default recursion limit allows.
#![recursion_limit = "256"]

mod backfill_plan;
mod classification;
mod expired_rows;
mod job;
mod name_bindings;
mod reader;
mod reversal;
mod revert;
mod source;

use ilmenite_base::ErrorClass;
use ilmenite_error::Error;

pub use backfill_plan::{BackfillKind, BackfillPlan};
pub use classification::{DmlMode, StatementClass};
pub use expired_rows::ExpiredRows;
pub use job::{JobSession, run};
pub use reader::StatementReader;
pub use reversal::reversal_requests;
pub use source::{parse_source, source_of};

pub fn refused(message: impl Into<String>) -> Error {
    Error::other(ErrorClass::User, message)
}
