//! Derives from the rows of `flyway_schema_history` which files Flyway has applied.

use std::collections::HashMap;

use crate::version::{Version, base_name, flyway_prefix};

/// A row of `flyway_schema_history`.
#[derive(Debug, Clone)]
pub struct FlywayRow {
    /// `None` for a repeatable file.
    pub version: Option<String>,
    /// The column `type`, such as `SQL` or `BASELINE`.
    pub kind: String,
    pub script: String,
    pub checksum: Option<i64>,
    pub success: bool,
}

/// The identity of a migration in Flyway.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum FlywayKey {
    Versioned(Version),
    Baseline(Version),
    Repeatable(String),
}

impl FlywayKey {
    /// Returns the key of a name in our history. Flyway's prefix is configurable, so any version counts.
    pub(crate) fn of_name(name: &str) -> Option<FlywayKey> {
        let file = base_name(name);
        match flyway_prefix(file) {
            Some('r') => Some(FlywayKey::Repeatable(file.into())),
            Some('b') => Version::of(file).map(FlywayKey::Baseline),
            _ if file.contains("__") => {
                Version::of(&format!("V{}", file.trim_start_matches(['V', 'v']))).map(FlywayKey::Versioned)
            }
            _ => Version::of(name).map(FlywayKey::Versioned),
        }
    }

    pub(crate) fn of_row(row: &FlywayRow) -> Option<FlywayKey> {
        let Some(version) = &row.version else {
            return Some(FlywayKey::Repeatable(base_name(&row.script).into()));
        };
        let version = Version::of(&format!("V{version}"))?;
        Some(match row.kind.ends_with("_BASELINE") {
            true => FlywayKey::Baseline(version),
            false => FlywayKey::Versioned(version),
        })
    }
}

/// The effect of all rows.
#[derive(Default)]
pub(crate) struct FlywayHistory<'a> {
    /// The last row of each migration that is applied or has failed.
    pub latest: HashMap<FlywayKey, &'a FlywayRow>,
    /// The version up to which Flyway regards all migrations as applied.
    pub baseline: Option<Version>,
}

impl<'a> FlywayHistory<'a> {
    /// Replays the rows, which must be in the order of `installed_rank`.
    pub(crate) fn new(rows: &'a [FlywayRow]) -> Self {
        let mut history = FlywayHistory::default();
        for row in rows.iter().filter(|row| row.kind != "SCHEMA") {
            let Some(key) = FlywayKey::of_row(row) else {
                continue;
            };
            if let FlywayKey::Versioned(version) | FlywayKey::Baseline(version) = &key
                && row.success
                && row.kind.ends_with("BASELINE")
            {
                history.baseline = history.baseline.max(Some(version.clone()));
            }
            if row.success && (row.kind == "DELETE" || row.kind.starts_with("UNDO")) {
                history.latest.remove(&key);
            } else if row.kind != "BASELINE" {
                history.latest.insert(key, row);
            }
        }
        history
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.latest.is_empty() && self.baseline.is_none()
    }
}
