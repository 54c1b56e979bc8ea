//! End-to-end tests, which run the `ilmenite` binary as a separate process.
//!
//! Each module tests one area, and `support` holds the shared fixtures. To run one area, filter by its name:
//! `cargo test --workspace --test e2e backup::`. Slow tests belong in the `system` target.
//!
//! The tests overlap, so any test may run several times slower than it does alone. A time limit that only
//! guards against a hang must be generous. Any other limit uses `assert_time_limit`, which only the long tier
//! checks. A test that acts on a running job keeps it running with `support::hold`.

mod administration;
mod apply;
mod backfill;
mod backfill_branches;
mod backup;
mod check;
mod clients;
mod console;
mod corruption;
mod data_preservation;
mod empty_table_index;
mod events;
mod explain_file;
mod file_history;
mod import;
mod invalid_input;
mod jobs;
mod lock_diagnostics;
mod logins;
mod manual;
#[cfg(target_os = "linux")]
mod memory;
mod monitoring;
mod object_stores;
mod parameters;
mod partitioning;
mod privacy;
mod procedures;
mod process;
mod programs;
mod rollback;
mod rollback_values;
mod row_expiry;
mod service;
mod slow_log;
mod smoke;
mod store_process;
#[path = "../support/mod.rs"]
mod support;
mod survival;
mod take_over;
mod transaction_characteristics;
mod upgrade;
mod views;
mod workload_views;
