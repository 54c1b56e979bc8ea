//! Parses durations in TiDB's notation, such as `10m0s` or `1.5h`. The unit `d`, and a number of seconds
//! without a unit, are extensions.

use std::time::Duration;

/// Returns the duration that `text` specifies, or `None` if it is malformed or exceeds 100 years.
pub fn parse_duration(text: &str) -> Option<Duration> {
    const MAX_SECONDS: f64 = 100.0 * 365.0 * 86_400.0;
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    if text.chars().all(is_numeric) {
        return parse_duration(&format!("{text}s"));
    }
    let (mut rest, mut seconds) = (text, 0.0);
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let unit_seconds = match unit {
            "d" => 86_400.0,
            "h" => 3600.0,
            "m" => 60.0,
            "s" => 1.0,
            "ms" => 0.001,
            _ => return None,
        };
        seconds += number.parse::<f64>().ok()? * unit_seconds;
        if tail.is_empty() {
            return (seconds <= MAX_SECONDS).then(|| Duration::from_secs_f64(seconds));
        }
        rest = tail;
    }
}

#[cfg(test)]
#[test]
fn the_parts_of_a_duration_add_up() {
    for (text, ms) in [
        ("0", 0),
        ("600", 600_000),
        ("1d", 86_400_000),
        ("10m0s", 600_000),
        ("1.5h", 5_400_000),
        ("1s500ms", 1500),
    ] {
        assert_eq!(parse_duration(text), Some(Duration::from_millis(ms)), "{text}");
    }
    for text in ["", "m", "-1s", "1w", "1m5", "1..2s", "9999999999999999999999h"] {
        assert_eq!(parse_duration(text), None, "{text}");
    }
}
