//! The options with which the tests write rows without SQL.

use std::time::Duration;

use ilmenite_store::Timestamp;
use ilmenite_table::WriteOptions;

/// Returns the options for whole rows in UTC, with all checks.
pub(crate) fn write_options(for_update_ts: Timestamp, wait: Duration) -> WriteOptions<'static> {
    WriteOptions {
        for_update_ts,
        wait,
        zone: None,
        foreign_keys: true,
        locks_gaps: true,
        duplicates: Default::default(),
        partitions: None,
        catalog: None,
        has_locked_old_rows: false,
        updated: None,
    }
}
