//! Computes the occurrences of an event's schedule. All times are Unix times in seconds.
//!
//! As in MySQL, the interval is added to the local time of STARTS in the event's time zone, so a daily event
//! keeps its time of day when daylight saving time begins or ends. A local time that is skipped becomes the
//! moment of the clock change, and a local time that is repeated occurs only the first time.

use ilmenite_catalog::{EventPeriod, EventSchedule};
use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SignedDuration, Span, Timestamp};

/// More occurrences than an interval of one second has until the year 9999.
const MAX_OCCURRENCES: u64 = 1 << 38;

/// Returns the first occurrence after the execution at `last`, or `None` if there is none. A recurring
/// schedule also skips the occurrences before `skip_before`, whereas a one-time event runs however late it is.
pub(super) fn next(
    schedule: &EventSchedule,
    zone: &TimeZone,
    last: Option<i64>,
    skip_before: i64,
) -> Option<i64> {
    let after_last = last.map_or(i64::MIN, |last| last + 1);
    match *schedule {
        EventSchedule::Once { at_seconds } => (at_seconds >= after_last).then_some(at_seconds),
        EventSchedule::Recurring {
            ref interval,
            starts_seconds,
            ends_seconds,
        } => first_from(
            starts_seconds,
            &interval.period(),
            zone,
            skip_before.max(after_last),
        )
        .filter(|at| ends_seconds.is_none_or(|ends| *at <= ends)),
    }
}

/// Returns the first occurrence at or after `from`.
fn first_from(starts: i64, period: &EventPeriod, zone: &TimeZone, from: i64) -> Option<i64> {
    if starts >= from {
        return Some(starts);
    }
    let local_start = zone.to_datetime(Timestamp::from_second(starts).ok()?);
    let occurrence = |number: u64| instant(add_periods(local_start, period, number)?, zone);
    // The occurrences never decrease, so a binary search finds the first one that is late enough.
    let (mut low, mut high) = (1, MAX_OCCURRENCES);
    while low < high {
        let middle = low + (high - low) / 2;
        match occurrence(middle).is_some_and(|at| at < from) {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    occurrence(low)
}

/// Adds `count` periods to a local time. Returns `None` if the result is out of range. A day that the
/// resulting month lacks becomes that month's last day.
fn add_periods(start: DateTime, period: &EventPeriod, count: u64) -> Option<DateTime> {
    let total = |length: u64| i64::try_from(length.checked_mul(count)?).ok();
    match *period {
        EventPeriod::Months(months) => start.checked_add(Span::new().try_months(total(months)?).ok()?),
        EventPeriod::Seconds(seconds) => start.checked_add(SignedDuration::from_secs(total(seconds)?)),
    }
    .ok()
}

fn instant(local: DateTime, zone: &TimeZone) -> Option<i64> {
    let ambiguous = zone.to_ambiguous_timestamp(local);
    let is_skipped = matches!(ambiguous.offset(), AmbiguousOffset::Gap { .. });
    let earlier = ambiguous.earlier().ok()?;
    let at = match is_skipped {
        true => zone.following(earlier).next()?.timestamp(),
        false => earlier,
    };
    Some(at.as_second())
}

#[cfg(test)]
mod tests {
    use ilmenite_catalog::{EventInterval, EventUnit};

    use super::*;

    fn seconds(utc: &str) -> i64 {
        format!("{utc}Z").parse::<Timestamp>().unwrap().as_second()
    }

    /// Returns the first `limit` occurrences in UTC, supposing that each one runs on time.
    fn occurrences(
        count: u64,
        unit: EventUnit,
        starts: &str,
        ends: Option<&str>,
        limit: usize,
    ) -> Vec<String> {
        let schedule = EventSchedule::Recurring {
            interval: EventInterval { count, unit },
            starts_seconds: seconds(starts),
            ends_seconds: ends.map(seconds),
        };
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let after = |last: Option<i64>| next(&schedule, &berlin, last, 0);
        let all = std::iter::successors(after(None), |last| after(Some(*last)));
        let text = |at| {
            Timestamp::from_second(at)
                .unwrap()
                .strftime("%m-%d %H:%M")
                .to_string()
        };
        all.take(limit).map(text).collect()
    }

    #[test]
    fn local_time_is_kept_across_clock_changes() {
        // The clocks skip 02:30 on March 28, and repeat it on October 31.
        assert_eq!(
            occurrences(1, EventUnit::Day, "2027-03-27T01:30", None, 3),
            ["03-27 01:30", "03-28 01:00", "03-29 00:30"]
        );
        assert_eq!(
            occurrences(1, EventUnit::Day, "2027-10-30T00:30", None, 3),
            ["10-30 00:30", "10-31 00:30", "11-01 01:30"]
        );
        assert_eq!(
            occurrences(30, EventUnit::HourMinute, "2027-03-28T00:30", None, 3),
            ["03-28 00:30", "03-28 01:00", "03-28 01:30"]
        );
        assert_eq!(
            occurrences(1, EventUnit::Hour, "2027-10-30T23:30", None, 3),
            ["10-30 23:30", "10-31 00:30", "10-31 02:30"]
        );
    }

    #[test]
    fn months_return_to_the_day_of_the_start_and_the_end_is_included() {
        assert_eq!(
            occurrences(
                1,
                EventUnit::Month,
                "2026-12-31T11:00",
                Some("2027-03-31T10:00"),
                9
            ),
            ["12-31 11:00", "01-31 11:00", "02-28 11:00", "03-31 10:00"]
        );
        assert_eq!(
            occurrences(1_000_000_000, EventUnit::Year, "2027-01-01T00:00", None, 9),
            ["01-01 00:00"]
        );
    }

    #[test]
    fn only_a_recurring_event_skips_missed_occurrences() {
        let once = EventSchedule::Once { at_seconds: 100 };
        assert_eq!(next(&once, &TimeZone::UTC, None, 5000), Some(100));
        assert_eq!(next(&once, &TimeZone::UTC, Some(100), 0), None);
        let recurring = EventSchedule::Recurring {
            interval: EventInterval {
                count: 7,
                unit: EventUnit::Second,
            },
            starts_seconds: 100,
            ends_seconds: None,
        };
        assert_eq!(next(&recurring, &TimeZone::UTC, Some(100), 800), Some(800));
        assert_eq!(next(&recurring, &TimeZone::UTC, Some(800), 800), Some(807));
    }
}
