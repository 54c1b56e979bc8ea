//! Provides wall-clock time, for display (such as when retries began) and for SQL's `NOW()`.
//!
//! Code may compare this clock only with its own earlier readings on the same node. Decisions that nodes must
//! agree on use the store's timestamps.

#![expect(clippy::disallowed_methods, reason = "this module wraps the system clock")]

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::simulated;

/// Returns the time since the Unix epoch, according to this machine's clock.
pub fn since_epoch() -> Duration {
    simulated::with(
        |s| Duration::from_millis((s.wall_ms)()),
        || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
    )
}

/// Returns the milliseconds since the Unix epoch, according to this machine's clock.
pub fn wall_ms() -> u64 {
    since_epoch().as_millis() as u64
}
