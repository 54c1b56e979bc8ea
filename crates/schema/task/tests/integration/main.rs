//! Tests the task framework on an embedded store.
//!
//! Tests that set failpoints belong in the `failpoints` binary, because failpoints are process-wide.

mod framework;
mod slot_priority;
