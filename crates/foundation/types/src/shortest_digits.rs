//! Finds the shortest decimal digits that identify a double, for conversion to text and to DECIMAL.

/// Formats a double in scientific notation with the fewest digits that round-trip. If two candidates are
/// equally close, the one with an even last digit is chosen.
pub(crate) fn shortest(value: f64) -> String {
    let text = format!("{value:e}");
    let count = count_digits(&text);
    if count > f64::DIGITS as usize && has_few_fractions(value.abs()) {
        let even = format!("{value:.*e}", count - 1);
        if even.parse() == Ok(value) {
            return even;
        }
    }
    text
}

/// Counts the digits before the exponent.
pub(crate) fn count_digits(text: &str) -> usize {
    text.bytes()
        .take_while(|b| *b != b'e')
        .filter(u8::is_ascii_digit)
        .count()
}

/// Returns whether the number has between 1 and 25 fractional bits, as large numbers and converted FLOATs do.
///
/// Only such a number can be exactly halfway between two shortest representations, with a final 5 just after
/// their last digit. With more fractional bits, the exact value has more than 18 digits.
pub(crate) fn has_few_fractions(magnitude: f64) -> bool {
    magnitude.fract() != 0.0 && (magnitude * f64::from(1u32 << 25)).fract() == 0.0
}
