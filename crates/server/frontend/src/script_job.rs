//! Runs backfills and migration files as jobs. `ilmenite_ddl` drives such a job and stores its journal, and this module
//! provides its SQL session.
//!
//! - `submit` implements BATCH and ADMIN APPLY FILE, and `preview` explains a backfill.
//! - `runner` restores the job's session from its checkpoint, and `file` runs the statements of a file in it.
//! - `backfill_plan` decides whether a statement can run in batches, and `backfill` runs them.
//! - `catch_up` repeats a backfill for the rows that arrive before their column becomes NOT NULL.
//! - `reversal` determines the jobs that reverse a statement, and `revert` performs a rollback or an undo.

mod backfill;
mod backfill_plan;
mod catch_up;
mod file;
mod preview;
mod reversal;
mod revert;
mod runner;
mod submit;

pub(crate) use backfill_plan::moving_column;
pub(crate) use preview::{preview_backfill, rekeying_cascade};
pub(crate) use reversal::{has_lasting_effect, reversal_requests};
pub(crate) use runner::run;
pub(crate) use submit::{apply_file, run_batch, source_of};
