//! The settings that protect a log's commits. Each segment records them, so that they stay in effect after a restart,
//! a switchover or a failover unless the new leader is given other values.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ShipOptions;
use crate::archive::Segment;

const DEFAULT_RETENTION_MS: u64 = 7 * 24 * 3600 * 1000;

/// The values of the `ShipOptions` of the same names that a leader uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShipSettings {
    pub sync: bool,
    pub lease_ms: Option<u64>,
    retention_ms: u64,
}

impl ShipSettings {
    /// Returns the settings in effect at the end of a log whose last segment is `last`.
    pub(crate) fn recorded(last: Option<&Segment>) -> ShipSettings {
        last.and_then(|last| last.settings).unwrap_or(ShipSettings {
            sync: false,
            lease_ms: last.and_then(|last| last.lease_ms),
            retention_ms: DEFAULT_RETENTION_MS,
        })
    }

    /// Returns the settings of a leader with `options` that continues the log after `last`.
    pub(crate) fn resolve(options: &ShipOptions, last: Option<&Segment>) -> ShipSettings {
        let recorded = ShipSettings::recorded(last);
        let millis = |duration: Duration| duration.as_millis() as u64;
        let lease_ms = options.lease.map(millis).or(recorded.lease_ms);
        let lease_ms = lease_ms.filter(|lease_ms| *lease_ms > 0);
        ShipSettings {
            // An automatic failover must not lose commits unless the operator has accepted that.
            sync: options.sync.unwrap_or(recorded.sync || lease_ms.is_some()),
            lease_ms,
            retention_ms: options.retention.map_or(recorded.retention_ms, millis),
        }
    }

    pub(crate) fn lease(&self) -> Option<Duration> {
        self.lease_ms.map(Duration::from_millis)
    }

    pub(crate) fn retention(&self) -> Duration {
        Duration::from_millis(self.retention_ms)
    }
}
