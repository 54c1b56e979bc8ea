//! Tests DDL jobs on one node with an embedded store.
//!
//! Tests that change process-wide state belong in the `system` target.

mod common;
mod estimates;
mod faults;
mod history;
mod jobs;
mod known_bugs;
mod merging;
mod registered_kinds;
mod rewrite;
mod throttling;
mod undo;
mod validate;
mod write_options;
