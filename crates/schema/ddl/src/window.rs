//! Parses and evaluates the time window in which builds may run, such as `01:00-05:00`, `Mon-Fri 22:00-05:00`
//! or `Sat,Sun 00:00-23:59 Europe/Berlin`.

use ilmenite_types::{DateFlags, Time, TimeKind, time_zone};

const DAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
const DAY_MS: u64 = 86_400_000;

/// A recurring time window in which builds may run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildWindow {
    /// The weekdays on which the window opens, starting with Monday.
    days: [bool; 7],
    /// The opening time, in seconds since midnight. If `closes` is earlier, the window closes on the next
    /// day.
    opens: u32,
    closes: u32,
    zone: String,
}

impl BuildWindow {
    /// Parses a window. `zone` is the time zone to use if the text names none. Returns `None` if the text is
    /// invalid or the window would never be open.
    pub fn parse(text: &str, zone: &str) -> Option<BuildWindow> {
        let mut words: Vec<&str> = text.split_whitespace().collect();
        let at = words
            .iter()
            .position(|word| word.contains(':') && word.contains('-'))?;
        let days = match &words[..at] {
            [] => [true; 7],
            [days] => parse_days(days)?,
            _ => return None,
        };
        let (opens, closes) = words[at].split_once('-')?;
        let (opens, closes) = (seconds_of_day(opens)?, seconds_of_day(closes)?);
        let zone = match words.split_off(at + 1)[..] {
            [] => zone,
            [zone] => zone,
            _ => return None,
        };
        time_zone(zone)?;
        (opens != closes).then(|| BuildWindow {
            days,
            opens,
            closes,
            zone: zone.to_owned(),
        })
    }

    /// Returns the next time at which the window is open, in Unix milliseconds. The result is `now_ms` if the
    /// window is already open.
    pub fn opens_at(&self, now_ms: u64) -> u64 {
        if self.is_open(now_ms) {
            return now_ms;
        }
        // Searches two weeks ahead, because a daylight saving change can skip the opening hour on one day.
        let days = (0..=15).map(|day| now_ms + day * DAY_MS);
        let openings = days.filter_map(|day| self.opening(day)).filter(|at| *at > now_ms);
        openings.min().unwrap_or(now_ms)
    }

    /// Formats a time in the window's time zone, as in `2026-12-24 01:00:00 (Europe/Berlin)`.
    pub fn format_local(&self, at_ms: u64) -> String {
        match self.local_time(at_ms) {
            Some(time) => format!("{time} ({})", self.zone),
            None => format!("{at_ms} ms since 1970"),
        }
    }

    fn is_open(&self, at_ms: u64) -> bool {
        let Some(clock) = self.local_time(at_ms) else {
            return true;
        };
        let second =
            u32::from(clock.hour()) * 3600 + u32::from(clock.minute()) * 60 + u32::from(clock.second());
        let today = weekday(&clock);
        let yesterday = (today + 6) % 7;
        match self.opens < self.closes {
            true => self.days[today] && (self.opens..self.closes).contains(&second),
            false => {
                (self.days[today] && second >= self.opens) || (self.days[yesterday] && second < self.closes)
            }
        }
    }

    /// Returns the opening time on the local day that contains `day_ms`, or `None` if the window does not
    /// open on that day.
    fn opening(&self, day_ms: u64) -> Option<u64> {
        let day = self.local_time(day_ms)?;
        if !self.days[weekday(&day)] {
            return None;
        }
        let opens = [self.opens / 3600, self.opens / 60 % 60, self.opens % 60].map(|part| part as u16);
        let fields = [
            day.year(),
            day.month().into(),
            day.day().into(),
            opens[0],
            opens[1],
            opens[2],
        ];
        let opening = Time::from_fields(TimeKind::DateTime, fields, 0, 0, DateFlags::STRICT).ok()?;
        let zone = time_zone(&self.zone)?;
        let opening = opening.after_skipped(&zone).unwrap_or(opening);
        u64::try_from(opening.to_unix_micros(&zone).ok()? / 1000).ok()
    }

    /// Converts Unix milliseconds to local time in the window's time zone.
    fn local_time(&self, at_ms: u64) -> Option<Time> {
        let micros = i64::try_from(at_ms).ok()?.checked_mul(1000)?;
        Time::from_unix_micros(micros, &time_zone(&self.zone)?, TimeKind::DateTime, 0).ok()
    }
}

/// Returns the day of the week, with 0 for Monday.
fn weekday(day: &Time) -> usize {
    let micros = time_zone("+00:00").and_then(|utc| day.to_unix_micros(&utc).ok());
    let days = micros.unwrap_or_default().div_euclid(DAY_MS as i64 * 1000);
    // 1970-01-01 was a Thursday.
    (days + 3).rem_euclid(7) as usize
}

fn parse_days(text: &str) -> Option<[bool; 7]> {
    let day = |name: &str| DAYS.iter().position(|known| known.eq_ignore_ascii_case(name));
    let mut days = [false; 7];
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (mut at, last) = (day(first)?, day(last)?);
        days[at] = true;
        while at != last {
            at = (at + 1) % 7;
            days[at] = true;
        }
    }
    Some(days)
}

/// Parses `HH:MM` or `HH:MM:SS` into seconds since midnight.
fn seconds_of_day(text: &str) -> Option<u32> {
    let mut parts = text.split(':').map(|part| {
        let is_number = (1..=2).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit());
        part.parse::<u32>().ok().filter(|_| is_number)
    });
    let (hour, minute) = (parts.next()??, parts.next()??);
    let second = match parts.next() {
        Some(second) => second?,
        None => 0,
    };
    let is_time = parts.next().is_none() && hour < 24 && minute < 60 && second < 60;
    is_time.then_some(hour * 3600 + minute * 60 + second)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str, zone: &str) -> u64 {
        let numbers: Vec<u16> = text
            .split([' ', '-', ':'])
            .map(|part| part.parse().unwrap())
            .collect();
        let fields = [numbers[0], numbers[1], numbers[2], numbers[3], numbers[4], 0];
        let time = Time::from_fields(TimeKind::DateTime, fields, 0, 0, DateFlags::STRICT).unwrap();
        (time.to_unix_micros(&time_zone(zone).unwrap()).unwrap() / 1000) as u64
    }

    #[test]
    fn window_opens_at_local_time_in_its_time_zone() {
        // 2026-12-24 is a Thursday.
        let cases = [
            ("01:00-05:00", "2026-12-24 02:30", "2026-12-24 02:30"),
            ("01:00-05:00", "2026-12-24 05:00", "2026-12-25 01:00"),
            ("22:00-05:00", "2026-12-24 04:59", "2026-12-24 04:59"),
            ("22:00-05:00", "2026-12-24 12:00", "2026-12-24 22:00"),
            ("Sat,Sun 03:00-04:00", "2026-12-24 03:30", "2026-12-26 03:00"),
            ("Fri-Mon 03:00-04:00", "2026-12-29 03:30", "2027-01-01 03:00"),
            // An overnight window extends into the morning after the named day.
            ("Wed 22:00-05:00", "2026-12-24 01:00", "2026-12-24 01:00"),
            ("Wed 22:00-05:00", "2026-12-24 23:00", "2026-12-30 22:00"),
            // Daylight saving time starts in this night, so clocks jump from 2:00 to 3:00.
            ("02:30-05:00", "2027-03-28 01:30", "2027-03-28 03:00"),
        ];
        for (window, now, opens) in cases {
            let zone = "Europe/Berlin";
            let window = BuildWindow::parse(window, zone).unwrap();
            assert_eq!(
                window.opens_at(at(now, zone)),
                at(opens, zone),
                "{window:?} at {now}"
            );
        }
        let elsewhere = BuildWindow::parse("01:00-05:00 +09:00", "Europe/Berlin").unwrap();
        let now = at("2026-12-24 18:00", "+00:00");
        assert_eq!(elsewhere.opens_at(now), now);
        assert_eq!(elsewhere.format_local(now), "2026-12-25 03:00:00 (+09:00)");
    }

    #[test]
    fn invalid_windows_are_rejected() {
        let wrong = [
            "",
            "01:00",
            "01:00-01:00",
            "1-5",
            "25:00-26:00",
            "01:00-05:60",
            "Mo 01:00-05:00",
            "01:00-05:00 Mars/Base",
            "Mon Tue 01:00-05:00",
            "01:00-05:00-06:00",
            "01:00-05:00 UTC now",
        ];
        for text in wrong {
            assert_eq!(BuildWindow::parse(text, "+00:00"), None, "{text}");
        }
    }
}
