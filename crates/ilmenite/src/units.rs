//! Parses sizes and durations with units, in flags, environment variables and the configuration file.

use std::str::FromStr;
use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// A number of bytes, such as `1048576`, `512MiB` or `2G`. Every unit is a power of 1024, as in MySQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ByteSize(pub u64);

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bytes = match text.ends_with(|c: char| c.is_ascii_alphabetic()) {
            true => ilmenite_vars::parse_bytes(text),
            false => text.parse().ok(),
        };
        let expected = "expected a number of bytes, or a size with a unit such as 512MiB or 2GiB";
        bytes.map(ByteSize).ok_or_else(|| expected.into())
    }
}

/// A duration such as `10s` or `1h30m`. A number without a unit counts multiples of `UNIT_MS` milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Period<const UNIT_MS: u64>(pub Duration);

pub(crate) type DurationOrMillis = Period<1>;
pub(crate) type DurationOrSeconds = Period<1000>;
pub(crate) type DurationOrHours = Period<3_600_000>;

impl<const UNIT_MS: u64> FromStr for Period<UNIT_MS> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let with_unit = || {
            let span: Span = text.parse().ok()?;
            let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
            Duration::try_from(duration).ok()
        };
        let duration = match text.parse::<u64>() {
            Ok(count) => count.checked_mul(UNIT_MS).map(Duration::from_millis),
            Err(_) => with_unit(),
        };
        let expected = "expected a whole number, or a duration with a unit such as 500ms, 10s, 12h or 7d";
        duration.map(Period).ok_or_else(|| expected.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_bytes_or_have_a_binary_unit() {
        for (text, bytes) in [
            ("0", 0),
            ("18446744073709551615", u64::MAX),
            ("2GiB", 2 << 30),
            ("2G", 2 << 30),
            ("512 mb", 512 << 20),
            ("1.5KiB", 1536),
        ] {
            assert_eq!(text.parse(), Ok(ByteSize(bytes)), "{text}");
        }
        for text in ["", "GiB", "1.5", "-1", "-1G", "2XB", "99999999PiB"] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
        }
    }

    #[test]
    fn durations_have_a_unit_or_use_the_unit_of_their_setting() {
        for (text, millis) in [("1500", 1500), ("500ms", 500), ("1m30s", 90_000), ("1.5s", 1500)] {
            let parsed: DurationOrMillis = text.parse().unwrap();
            assert_eq!(parsed.0.as_millis(), millis, "{text}");
        }
        for text in ["168", "168h", "7d", "1w"] {
            let parsed: DurationOrHours = text.parse().unwrap();
            assert_eq!(parsed.0.as_secs(), 168 * 3600, "{text}");
        }
        for text in [
            "",
            "h",
            "1.5",
            "-1",
            "-1s",
            "1 month",
            "2GiB",
            "18446744073709551615",
        ] {
            assert!(text.parse::<DurationOrHours>().is_err(), "{text}");
        }
    }
}
