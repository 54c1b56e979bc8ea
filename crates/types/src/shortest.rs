//! The digits that a double stands for, in texts and as a decimal.

/// With an exponent, and the fewest digits that mean the number. Halfway between two that both do, the last digit is even.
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

/// The digits before the exponent.
pub(crate) fn count_digits(text: &str) -> usize {
    text.bytes()
        .take_while(|b| *b != b'e')
        .filter(u8::is_ascii_digit)
        .count()
}

/// Large numbers and those that were a FLOAT have few bits behind the point, so that their digits may end in a 5 right behind those
/// that it takes to mean them. With more than 25 such bits there are more than 18 digits.
pub(crate) fn has_few_fractions(magnitude: f64) -> bool {
    magnitude.fract() != 0.0 && (magnitude * f64::from(1u32 << 25)).fract() == 0.0
}
