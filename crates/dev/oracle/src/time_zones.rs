//! Provides time zones with daylight saving transitions. MySQL and MariaDB start with empty time zone tables,
//! so these zones are loaded from the same tz database that Ilmenite uses.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use crate::rng::OracleRng;

/// The test zones, whose transitions happen at 02:00, at midnight, and by half an hour, respectively.
pub(crate) const ZONES: &[&str] = &["Europe/Berlin", "America/Sao_Paulo", "Australia/Lord_Howe"];
/// The range of a TIMESTAMP in Unix seconds, extended by several days at each end.
const SECONDS: std::ops::Range<i64> = -(1 << 20)..(1 << 31) + (1 << 20);

/// Returns the zone's transitions as (Unix time, UTC offset) pairs, both in seconds.
fn offsets(name: &str) -> Vec<(i64, i32)> {
    let (Ok(zone), Ok(first)) = (TimeZone::get(name), Timestamp::from_second(SECONDS.start)) else {
        unreachable!("the tz database is built in");
    };
    let changes = zone.following(first);
    let changes = changes.map(|change| (change.timestamp().as_second(), change.offset().seconds()));
    let changes = changes.take_while(|(second, _)| SECONDS.contains(second));
    std::iter::once((SECONDS.start, zone.to_offset(first).seconds()))
        .chain(changes)
        .collect()
}

/// Returns the statements that populate a reference server's time zone tables.
pub(crate) fn statements() -> Vec<String> {
    let mut statements = Vec::new();
    for (name, id) in ZONES.iter().zip(1..) {
        let (mut kinds, mut changes) = (Vec::new(), Vec::new());
        for (second, offset) in offsets(name) {
            let kind = kinds
                .iter()
                .position(|known| *known == offset)
                .unwrap_or(kinds.len());
            kinds.extend((kind == kinds.len()).then_some(offset));
            changes.push(format!("({id}, {second}, {kind})"));
        }
        let kinds = kinds
            .iter()
            .enumerate()
            .map(|(kind, offset)| format!("({id}, {kind}, {offset}, 0, 'Z')"));
        statements.extend([
            format!("INSERT INTO mysql.time_zone VALUES ({id}, 'N')"),
            format!("INSERT INTO mysql.time_zone_name VALUES ('{name}', {id})"),
            format!(
                "INSERT INTO mysql.time_zone_transition_type VALUES {}",
                kinds.collect::<Vec<_>>().join(", ")
            ),
            format!(
                "INSERT INTO mysql.time_zone_transition VALUES {}",
                changes.join(", ")
            ),
        ]);
    }
    statements
}

/// Generates a local time within a few hours of a transition in one of the zones. The time may fall into a
/// daylight saving gap.
pub(crate) fn near_a_change(chance: &mut OracleRng) -> String {
    let zone = *chance.pick(ZONES);
    let changes = offsets(zone);
    let (second, offset) = *chance.pick(&changes[1..]);
    let offset = if chance.percent(70) { offset.into() } else { 0 };
    let distance = chance.below(9) as i64 * 1800 - 7200 - i64::from(chance.percent(30));
    let shown = Timestamp::UNIX_EPOCH + SignedDuration::from_secs(second + offset + distance);
    shown.strftime("%F %T").to_string()
}
