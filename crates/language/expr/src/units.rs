//! Formats sizes and durations with a unit, for SQL functions and the `sys` views.

/// Formats `value` in the largest unit that does not exceed it. `units` must be in ascending
/// order.
fn in_units(value: f64, width: usize, units: &[(&str, f64)]) -> String {
    let (name, size) = units
        .iter()
        .rev()
        .find(|(_, size)| value.abs() >= *size)
        .unwrap_or(&units[0]);
    if *size == 1.0 {
        return format!("{:>width$} {name}", value.trunc());
    }
    let value = value / size;
    if value.abs() < 100_000.0 {
        return format!("{value:.2} {name}");
    }
    // Format the exponent as C's `printf` does, with a sign and at least two digits.
    let scientific = format!("{value:.2e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    format!("{digits}e+{exponent:0>2} {name}")
}

/// Formats a size as FORMAT_BYTES does.
pub fn format_bytes(value: f64) -> String {
    const KIB: f64 = 1024.0;
    let units = ["bytes", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let mut size = 1.0 / KIB;
    let units = units.map(|name| {
        size *= KIB;
        (name, size)
    });
    in_units(value, 4, &units)
}

/// Formats picoseconds as FORMAT_PICO_TIME does.
pub fn format_pico_time(value: f64) -> String {
    const SECOND: f64 = 1e12;
    let units = [
        ("ps", 1.0),
        ("ns", 1e3),
        ("us", 1e6),
        ("ms", 1e9),
        ("s", SECOND),
        ("min", 60.0 * SECOND),
        ("h", 3_600.0 * SECOND),
        ("d", 86_400.0 * SECOND),
    ];
    in_units(value, 3, &units)
}
