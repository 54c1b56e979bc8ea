//! The statements on backfills and migration files, which `ilmenite_script` runs as jobs.
//!
//! `submit` implements BATCH and the ADMIN statements on files, `preview` explains DML, and `session` is the session in
//! which a job runs.

mod preview;
mod session;
mod submit;

pub(crate) use preview::{preview_backfill, preview_dml};
pub(crate) use session::run;
pub(crate) use submit::{default_batch_rows, file_statement, forget_file, run_batch};
