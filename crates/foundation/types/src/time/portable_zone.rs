//! Names a time zone so that the name has the same meaning on every node.
//!
//! The system time zone has no name if `TZ` is a POSIX rule or `/etc/localtime` is not a link. Unless a known
//! zone is equivalent, such a zone is spelled out as `SYSTEM[offset,time:offset,…]`: its offset from UTC at
//! the Unix epoch, and each change of that offset within the range of TIMESTAMP. All numbers are seconds.

use std::fmt::Write;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use parking_lot::Mutex;

const PREFIX: &str = "SYSTEM[";

/// The zone that was named last, because the search for an equivalent zone reads the whole database.
static LAST_NAMED: Mutex<Option<(TimeZone, String)>> = Mutex::new(None);
/// The spelled-out zone that was parsed last, because `CONVERT_TZ` parses its arguments for every row.
static LAST_PARSED: Mutex<Option<(TimeZone, String)>> = Mutex::new(None);

/// Returns a text for which `time_zone` returns a zone with the same offsets on every node.
pub fn portable_zone_name(zone: &TimeZone) -> String {
    if let Some(name) = zone.iana_name() {
        return name.to_owned();
    }
    if let Some((_, name)) = LAST_NAMED.lock().as_ref().filter(|(known, _)| known == zone) {
        return name.clone();
    }
    let name = (fixed_offset(zone).or_else(|| equivalent_zone(zone))).unwrap_or_else(|| spelled_out(zone));
    *LAST_NAMED.lock() = Some((zone.clone(), name.clone()));
    name
}

/// Returns the zone's offsets since the epoch, each after the Unix time from which it holds.
fn offsets(zone: &TimeZone) -> impl Iterator<Item = (i32, i32)> {
    let first = zone.to_offset(Timestamp::UNIX_EPOCH).seconds();
    let mut previous = 0;
    let changes = zone.following(Timestamp::UNIX_EPOCH).map_while(move |change| {
        let at = i32::try_from(change.timestamp().as_second()).ok()?;
        // For a zone that has no rule for the future, jiff repeats the last transition endlessly.
        (std::mem::replace(&mut previous, at) < at).then_some((at, change.offset().seconds()))
    });
    let mut last = first;
    let changes = changes.filter(move |(_, offset)| std::mem::replace(&mut last, *offset) != *offset);
    std::iter::once((0, first)).chain(changes)
}

fn fixed_offset(zone: &TimeZone) -> Option<String> {
    let mut offsets = offsets(zone);
    let (_, east) = offsets.next()?;
    let (sign, minutes) = (if east < 0 { '-' } else { '+' }, east.abs() / 60);
    // MySQL's offsets are whole minutes from -13:59 to +14:00.
    let is_valid = east % 60 == 0 && (-839..=840).contains(&(east / 60));
    (is_valid && offsets.next().is_none()).then(|| format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60))
}

fn equivalent_zone(zone: &TimeZone) -> Option<String> {
    let mut names = jiff::tz::db().available().map(|name| name.to_string());
    names.find(|name| TimeZone::get(name).is_ok_and(|known| offsets(&known).eq(offsets(zone))))
}

fn spelled_out(zone: &TimeZone) -> String {
    let mut text = PREFIX.to_owned();
    for (at, offset) in offsets(zone) {
        // Writing to a string cannot fail.
        let _ = match at {
            0 => write!(text, "{offset}"),
            _ => write!(text, ",{at}:{offset}"),
        };
    }
    text + "]"
}

/// Parses a zone that `portable_zone_name` has spelled out. Returns `None` for any other text.
pub(super) fn parse_spelled_out(text: &str) -> Option<TimeZone> {
    let mut parts = text.strip_prefix(PREFIX)?.strip_suffix(']')?.split(',');
    if let Some((zone, _)) = LAST_PARSED.lock().as_ref().filter(|(_, known)| known == text) {
        return Some(zone.clone());
    }
    let mut offsets: Vec<i32> = vec![parts.next()?.parse().ok()?];
    let (mut times, mut kinds) = (Vec::<i32>::new(), Vec::new());
    for part in parts {
        let (at, offset) = part.split_once(':')?;
        let offset = offset.parse().ok()?;
        if !offsets.contains(&offset) {
            offsets.push(offset);
        }
        times.push(at.parse().ok()?);
        kinds.push(u8::try_from(offsets.iter().position(|known| *known == offset)?).ok()?);
    }
    if !times.is_sorted_by(|a, b| a < b) {
        return None;
    }
    // A TZif file of version 1 (RFC 8536) is the only form in which jiff accepts a list of transitions. The
    // header ends with the numbers of transitions, of local time types and of bytes in the abbreviations.
    let mut file = b"TZif".to_vec();
    file.resize(32, 0);
    for count in [times.len(), offsets.len(), 1] {
        file.extend(u32::try_from(count).ok()?.to_be_bytes());
    }
    file.extend(times.iter().flat_map(|at| at.to_be_bytes()));
    file.extend(kinds);
    for offset in offsets {
        file.extend(offset.to_be_bytes().into_iter().chain([0, 0]));
    }
    file.push(0);
    let zone = TimeZone::tzif(text, &file).ok()?;
    *LAST_PARSED.lock() = Some((zone.clone(), text.to_owned()));
    Some(zone)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time_zone;

    #[test]
    fn zone_without_a_name_is_spelled_out_with_all_its_transitions() {
        let rule = TimeZone::posix("AAA-3:30BBB,M4.2.3/1,M9.1.5/4").unwrap();
        let name = portable_zone_name(&rule);
        assert!(name.starts_with("SYSTEM[12600,"), "{name}");
        let parsed = time_zone(&name).unwrap();
        for at in (0..i64::from(i32::MAX)).step_by(100_003) {
            let at = Timestamp::from_second(at).unwrap();
            assert_eq!(parsed.to_offset(at), rule.to_offset(at), "{at}");
        }
    }

    #[test]
    fn zone_that_equals_a_known_one_gets_its_name() {
        assert_eq!(
            portable_zone_name(&TimeZone::posix("AAA-5:45").unwrap()),
            "+05:45"
        );
        let tehran = TimeZone::get("Asia/Tehran").unwrap();
        let copy = time_zone(&spelled_out(&tehran)).unwrap();
        let name = equivalent_zone(&copy).unwrap();
        assert!(["Asia/Tehran", "Iran"].contains(&name.as_str()), "{name}");
    }

    #[test]
    fn malformed_transitions_are_not_a_zone() {
        for text in [
            "SYSTEM[]",
            "SYSTEM[0,5]",
            "SYSTEM[0,9:60,5:0]",
            "SYSTEM[999999]",
            "SYSTEM[0",
        ] {
            assert!(time_zone(text).is_none(), "{text}");
        }
    }
}
