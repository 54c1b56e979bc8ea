//! Implements time zone conversion. A TIMESTAMP is an instant that is stored in UTC and displayed in the
//! session's time zone.

use jiff::Timestamp;
use jiff::civil;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

use super::portable_zone::parse_spelled_out;
use super::{DateFlags, Time, TimeKind};
use crate::{Error, Result};

/// The minimum TIMESTAMP, '1970-01-01 00:00:01' UTC.
const TIMESTAMP_MIN_MICROS: i64 = 1_000_000;
/// The maximum TIMESTAMP, '2038-01-19 03:14:07.999999' UTC.
const TIMESTAMP_MAX_MICROS: i64 = 2_147_483_647_999_999;

/// Parses a time zone such as `SYSTEM`, `+02:00` or `Europe/Berlin`. Returns `None` for an unknown zone.
pub fn time_zone(text: &str) -> Option<TimeZone> {
    if text.eq_ignore_ascii_case("SYSTEM") {
        return Some(TimeZone::system());
    }
    if let Some(seconds) = offset_seconds(text) {
        return Offset::from_seconds(seconds).ok().map(TimeZone::fixed);
    }
    if text.is_empty() || text.starts_with(['+', '-']) {
        return None;
    }
    parse_spelled_out(text).or_else(|| TimeZone::get(text).ok())
}

/// Returns whether the zone has had the offset 0 at all times since the Unix epoch.
pub fn is_utc(zone: &TimeZone) -> bool {
    let epoch = Timestamp::UNIX_EPOCH;
    zone.to_offset(epoch).is_zero() && zone.following(epoch).next().is_none()
}

/// Returns whether `name` is a zone for which [`is_utc`] holds.
pub fn is_utc_name(name: &str) -> bool {
    time_zone(name).is_some_and(|zone| is_utc(&zone))
}

/// Parses a `+HH:MM` offset between -13:59 and +14:00 into seconds.
pub fn offset_seconds(text: &str) -> Option<i32> {
    let (sign, rest) = match text.as_bytes().first()? {
        b'+' => (1, &text[1..]),
        b'-' => (-1, &text[1..]),
        _ => return None,
    };
    let (hours, minutes) = rest.split_once(':')?;
    let digits = |s: &str| {
        (!s.is_empty() && s.len() <= 2 && s.bytes().all(|b| b.is_ascii_digit()))
            .then(|| s.parse::<i32>().ok())
            .flatten()
    };
    let (hours, minutes) = (digits(hours)?, digits(minutes)?);
    let total = sign * (hours * 3600 + minutes * 60);
    (minutes < 60 && (-(13 * 3600 + 59 * 60)..=14 * 3600).contains(&total)).then_some(total)
}

impl Time {
    /// Interprets the value as a local time in `zone` and returns microseconds since the Unix epoch.
    ///
    /// Fails with `Invalid` for zero or invalid dates and for times in a daylight saving gap. An ambiguous
    /// time resolves to its first occurrence, unless the value is marked as the second.
    pub fn to_unix_micros(&self, zone: &TimeZone) -> Result<i64> {
        let (first, last) = self.unix_micros(zone)?;
        Ok(if self.is_repeated { last } else { first })
    }

    /// Returns the same local time, marked as its first occurrence in case it is ambiguous.
    pub fn first(&self) -> Time {
        self.repeated(false)
    }

    /// Returns the same local time, marked as its second occurrence if `is_repeated` is set, and otherwise as
    /// its first.
    pub fn repeated(&self, is_repeated: bool) -> Time {
        Time { is_repeated, ..*self }
    }

    /// Returns whether this is the second occurrence of an ambiguous local time. The packed format does not
    /// preserve this flag.
    pub fn is_repeated(&self) -> bool {
        self.is_repeated
    }

    /// Returns the first and last instant of this local time in `zone`. They differ only if clocks were set
    /// back.
    fn unix_micros(&self, zone: &TimeZone) -> Result<(i64, i64)> {
        let invalid = || Error::Invalid {
            what: self.kind().as_str(),
            value: self.to_string(),
        };
        let fields = self.civil().ok_or_else(invalid)?;
        let (first, last) = match zone.to_ambiguous_timestamp(fields).offset() {
            AmbiguousOffset::Unambiguous { offset } => (offset, offset),
            AmbiguousOffset::Fold { before, after } => (before, after),
            AmbiguousOffset::Gap { .. } => return Err(invalid()),
        };
        let micros = |offset: Offset| {
            let instant = offset.to_timestamp(fields).map_err(|_| invalid())?;
            Ok(instant.as_microsecond())
        };
        Ok((micros(first)?, micros(last)?))
    }

    /// Returns the second occurrence, in UTC, of a local time that is ambiguous in `zone`. Returns `None` if
    /// it is not ambiguous.
    pub fn again(&self, zone: &TimeZone) -> Option<Time> {
        let (first, last) = self.unix_micros(zone).ok()?;
        if first == last {
            return None;
        }
        Time::from_unix_micros(last, &TimeZone::UTC, self.kind(), self.fsp()).ok()
    }

    fn civil(&self) -> Option<civil::DateTime> {
        let made = civil::DateTime::new(
            self.year() as i16,
            self.month() as i8,
            self.day() as i8,
            self.hour() as i8,
            self.minute() as i8,
            self.second() as i8,
            self.microsecond() as i32 * 1000,
        );
        made.ok()
    }

    /// Returns the first valid local time after the daylight saving gap that contains this value, or `None`
    /// if the value is not in a gap in `zone`.
    pub fn after_skipped(&self, zone: &TimeZone) -> Option<Time> {
        let fields = self.civil()?;
        let AmbiguousOffset::Gap { after, .. } = zone.to_ambiguous_timestamp(fields).offset() else {
            return None;
        };
        let before_change = after.to_timestamp(fields).ok()?;
        let change = zone.following(before_change).next()?.timestamp();
        Time::from_unix_micros(change.as_microsecond(), zone, self.kind(), self.fsp()).ok()
    }

    /// Returns the local time in `zone` for a Unix time in microseconds.
    pub fn from_unix_micros(micros: i64, zone: &TimeZone, kind: TimeKind, fsp: u8) -> Result<Time> {
        let out_of_range = || Error::OutOfRange {
            what: "timestamp",
            value: micros.to_string(),
        };
        let instant = Timestamp::from_microsecond(micros).map_err(|_| out_of_range())?;
        let at = zone.to_datetime(instant);
        let year = u16::try_from(at.year()).map_err(|_| out_of_range())?;
        let fields = [
            year,
            at.month() as u16,
            at.day() as u16,
            at.hour() as u16,
            at.minute() as u16,
            at.second() as u16,
        ];
        let micros = (at.subsec_nanosecond() / 1000) as u32;
        let is_repeated = matches!(
            zone.to_ambiguous_timestamp(at).offset(),
            AmbiguousOffset::Fold { after, .. } if after == zone.to_offset(instant)
        );
        Ok(Time {
            is_repeated,
            ..Time::from_fields(kind, fields, micros, fsp, DateFlags::STRICT)?
        })
    }

    /// Converts a local time from one time zone to another. The zero value is the same in every zone.
    pub fn convert_zone(&self, from: &TimeZone, to: &TimeZone) -> Result<Time> {
        if self.is_zero() || from == to {
            return Ok(*self);
        }
        let micros = self.to_unix_micros(from)?;
        Time::from_unix_micros(micros, to, self.kind(), self.fsp())
    }

    /// Checks that the value, as a local time in `zone`, is a valid TIMESTAMP: either zero, or between
    /// 1970-01-01 00:00:01 and 2038-01-19 03:14:07.999999 UTC.
    pub fn check_timestamp_range(&self, zone: &TimeZone) -> Result<()> {
        if self.is_zero() {
            return Ok(());
        }
        let micros = self.to_unix_micros(zone)?;
        if (TIMESTAMP_MIN_MICROS..=TIMESTAMP_MAX_MICROS).contains(&micros) {
            return Ok(());
        }
        Err(Error::Invalid {
            what: "timestamp",
            value: self.to_string(),
        })
    }
}
