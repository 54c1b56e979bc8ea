//! The model checker, index builds under heavy write loads, and the tests of DDL jobs that change
//! process-wide state: failpoints, and the CPU share of background work.

#[path = "../integration/common.rs"]
mod common;
mod job_steps;
mod matrix;
mod model_check;
mod online;
mod throttling;
#[path = "../integration/write_options.rs"]
mod write_options;

/// Serializes the tests. Every test that runs a node holds this lock.
static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
