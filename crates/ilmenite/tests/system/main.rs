//! The end-to-end tests that take too long for `cargo test --workspace`, because they run many servers, large
//! inputs or long workloads. The gate runs them with `cargo test --workspace --test system`.
//!
//! They follow the rules of the `e2e` target, which keeps at least one quick test of each feature.

mod change_kinds;
mod cluster;
#[cfg(target_os = "linux")]
mod disk_faults;
mod forgotten_flags;
mod import;
mod interrupt;
mod job_life_cycle;
mod job_progress;
mod kill;
mod migration;
mod migration_files;
mod online;
mod oracle;
mod outages;
mod point_in_time;
mod replication;
mod rolling_upgrade;
mod shipping;
#[path = "../support/mod.rs"]
mod support;
mod survival;
mod switchover;
mod unsafe_destinations;
mod upgrade;
