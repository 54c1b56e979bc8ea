//! Tests the task framework on an embedded store.
//!
//! Tests that set failpoints belong in the `failpoints` binary, because failpoints are process-wide.

mod cluster;
mod cost;
mod counting_store;
mod elasticity;
mod framework;
mod paging;
mod slot_priority;
mod upgrade;
