//! Chooses the time zones that the log specifies. A MySQL replica converts values in the zone of its session, and also
//! evaluates generated columns, CHECK constraints and index expressions in it.

use ilmenite_catalog::TableInfo;
use ilmenite_parser::split_time_zone;
use ilmenite_table::TableExpr;
use ilmenite_types::{portable_zone_name, time_zone};
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Returns the zone of the table's first expression that depends on one, as a value of `time_zone`.
pub(crate) fn replica_zone(table: &TableInfo) -> Option<String> {
    let zone = table.row_expressions().find_map(|(text, column)| {
        let implied = || TableExpr::lacks_zone(table, text, column).then_some("UTC");
        split_time_zone(text).1.or_else(implied)
    })?;
    Some(logged_zone(zone))
}

/// Returns the value of `time_zone` with which the log specifies the zone of an expression.
pub fn logged_zone(zone: &str) -> String {
    // A replica may lack the time zone tables. Like MySQL, the log assumes that it has the same system zone.
    let is_system = portable_zone_name(&TimeZone::system()) == zone;
    utc_offset(zone).unwrap_or_else(|| if is_system { "SYSTEM" } else { zone }.to_owned())
}

/// Returns the zone as a UTC offset, or `None` if its offset varies. A replica may lack the time zone tables.
pub fn utc_offset(zone: &str) -> Option<String> {
    let zone = time_zone(zone).filter(|zone| zone.following(Timestamp::UNIX_EPOCH).next().is_none())?;
    Some(offset_at(&zone, Timestamp::UNIX_EPOCH))
}

/// Returns the zone's UTC offset at `instant`, as a value of `time_zone`.
pub(crate) fn offset_at(zone: &TimeZone, instant: Timestamp) -> String {
    let seconds = zone.to_offset(instant).seconds();
    let (sign, minutes) = (if seconds < 0 { '-' } else { '+' }, seconds.abs() / 60);
    format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
}
