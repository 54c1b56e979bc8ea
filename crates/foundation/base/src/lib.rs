//! Process-level utilities that every crate shares. Nothing here is specific to a database.
//!
//! - [`clock`], [`rng`]: wall-clock time and randomness, which a simulation can replace. [`mark`] reports a
//!   rare branch to the simulation.
//! - [`Notifier`]: wakes tasks that wait for a change.
//! - [`ErrorClass`], [`RetryPolicy`]: error classification, and retries with backoff.
//! - [`background`], [`pacing`]: low-priority threads, and their throttling to a statement latency target.
//! - [`runtime_builder`], [`off_the_runtime`], [`lanes`]: running CPU-heavy work without delaying other tasks.
//! - [`memory`]: memory accounting, per-client quotas and the process limit.
//! - [`host`], [`cpu`], [`disk`], `open_file_limit`: the host name, CPU utilization, free disk space and the
//!   open file limit.
//! - [`prefetch()`]: loads memory into the CPU cache ahead of its use.
//! - [`JsonCodec`]: the JSON encoding of stored types.
//! - [`metrics`]: Prometheus metric constructors.
//! - [`redact`]: removes secrets from object storage URIs.

pub mod background;
mod blocking;
pub mod clock;
pub mod cpu;
pub mod disk;
mod error_class;
pub mod host;
pub mod json;
pub mod lanes;
mod loser_tree;
pub mod memory;
pub mod metrics;
mod notifier;
pub mod open_file_limit;
pub mod pacing;
mod prefetch;
pub mod redact;
mod retry;
pub mod rng;
mod simulated;

pub use blocking::{off_the_runtime, runtime_builder};
pub use error_class::ErrorClass;
pub use json::JsonCodec;
pub use loser_tree::LoserTree;
pub use notifier::{Notifier, Subscription};
pub use prefetch::prefetch;
pub use retry::{RetryPolicy, RetryState};
pub use simulated::{SimulatedEnvironment, mark, simulate, take_marks};

/// Returns a number with a noun that is singular or plural to match, such as `1 row` or `2 rows`.
pub fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}
