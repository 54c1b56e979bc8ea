//! Converts values to numbers and booleans.

use ilmenite_error::{Error, Result};
use ilmenite_types::{Datum, Decimal, Json, format_double};

use super::fraction::{duration_with_fsp, time_with_fsp};
use super::json;
use super::text::shown;
use crate::context::EvalContext;
use crate::types;

/// Returns the truth value of `value`, or `None` for NULL.
pub fn truth(value: &Datum, ctx: &EvalContext) -> Result<Option<bool>> {
    Ok(Some(match value {
        Datum::Null => return Ok(None),
        Datum::Int(n) => *n != 0,
        Datum::UInt(n) | Datum::Enum(n) | Datum::Set(n) | Datum::Bit(n) => *n != 0,
        Datum::Decimal(d) => !d.is_zero(),
        Datum::Time(t) => !t.is_zero(),
        Datum::Duration(d) => d.micros() != 0,
        // Every JSON value other than the number 0 is true, including `false` and `[]`.
        Datum::Json(_) => json::compare(value, &Datum::Int(0))?.is_ne(),
        other => to_f64(other, ctx)? != 0.0,
    }))
}

fn truncated(kind: &str, text: &[u8], ctx: &EvalContext) -> Result<()> {
    ctx.lossy(Error::truncated_wrong_value(kind, shown(text)))
}

/// Parses the leading number of a string. Returns the number and the count of bytes consumed, which is 0 if
/// the string does not start with a number.
pub fn double_prefix(text: &[u8]) -> (f64, usize) {
    let mut at = text.iter().take_while(|b| b.is_ascii_whitespace()).count();
    let start = at;
    if matches!(text.get(at), Some(b'+' | b'-')) {
        at += 1;
    }
    let digits_from = |at: usize| text[at..].iter().take_while(|b| b.is_ascii_digit()).count();
    let whole = digits_from(at);
    at += whole;
    let mut fraction = 0;
    if text.get(at) == Some(&b'.') {
        fraction = digits_from(at + 1);
        if whole + fraction > 0 {
            at += 1 + fraction;
        }
    }
    if whole + fraction == 0 {
        return (0.0, 0);
    }
    if matches!(text.get(at), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(text.get(at + 1), Some(b'+' | b'-')));
        let exponent = digits_from(at + 1 + sign);
        if exponent > 0 {
            at += 1 + sign + exponent;
        }
    }
    let number = std::str::from_utf8(&text[start..at])
        .ok()
        .and_then(|s| s.parse::<f64>().ok())
        .unwrap_or(0.0);
    // Clamp on overflow instead of returning infinity.
    (number.clamp(f64::MIN, f64::MAX), at)
}

fn only_spaces(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_whitespace)
}

fn text_to_f64(text: &[u8], ctx: &EvalContext) -> Result<f64> {
    let (number, used) = double_prefix(text);
    // The empty string converts to 0 without a warning, because web forms submit it for blank fields.
    if !only_spaces(&text[used..]) {
        truncated("DOUBLE", text, ctx)?;
    }
    Ok(number)
}

pub fn to_f64(value: &Datum, ctx: &EvalContext) -> Result<f64> {
    Ok(match value {
        Datum::Null => 0.0,
        Datum::Int(n) => *n as f64,
        Datum::UInt(n) | Datum::Enum(n) | Datum::Set(n) | Datum::Bit(n) => *n as f64,
        Datum::Float(f) => f64::from(*f),
        Datum::Double(d) => *d,
        Datum::Decimal(d) => d.to_f64(),
        Datum::Bytes(b) => text_to_f64(b, ctx)?,
        Datum::Time(t) => t.to_decimal().to_f64(),
        Datum::Duration(d) => d.to_decimal().to_f64(),
        Datum::Json(j) => to_f64(&number_in(j, ctx)?, ctx)?,
    })
}

/// Converts a double to a decimal. A value that is too large is clamped to the largest decimal, with a
/// warning.
fn f64_to_decimal(value: f64, ctx: &EvalContext) -> Result<Decimal> {
    if let Ok(d) = Decimal::from_f64(value) {
        return Ok(d);
    }
    ctx.lossy(Error::value_out_of_range("DECIMAL", format_double(value)))?;
    let max = Decimal::max_value(types::MAX_DECIMAL_PRECISION as u8, 0);
    Ok(if value < 0.0 { max.negated() } else { max })
}

pub fn to_decimal(value: &Datum, ctx: &EvalContext) -> Result<Decimal> {
    Ok(match value {
        Datum::Null => Decimal::ZERO,
        Datum::Int(n) => Decimal::from(*n),
        Datum::UInt(n) | Datum::Enum(n) | Datum::Set(n) | Datum::Bit(n) => Decimal::from(*n),
        Datum::Float(f) => f64_to_decimal(f64::from(*f), ctx)?,
        Datum::Double(d) => f64_to_decimal(*d, ctx)?,
        Datum::Decimal(d) => *d,
        Datum::Bytes(b) => {
            let parsed = Decimal::parse_prefix(b);
            if !parsed.complete || parsed.overflow {
                truncated("DECIMAL", b, ctx)?;
            }
            parsed.value
        }
        Datum::Time(t) => t.to_decimal(),
        Datum::Duration(d) => d.to_decimal(),
        Datum::Json(j) => to_decimal(&number_in(j, ctx)?, ctx)?,
    })
}

/// Parses the leading integer of a string. A fractional part is truncated, not rounded.
fn text_to_i128(text: &[u8], ctx: &EvalContext) -> Result<i128> {
    let start = text.iter().take_while(|b| b.is_ascii_whitespace()).count();
    let body = &text[start..];
    let sign = usize::from(matches!(body.first(), Some(b'+' | b'-')));
    let digits = body[sign..].iter().take_while(|b| b.is_ascii_digit()).count();
    let mut number: i128 = 0;
    for digit in &body[sign..sign + digits] {
        number = (number * 10 + i128::from(digit - b'0')).min(i128::from(u64::MAX) + 1);
    }
    if digits == 0 || !only_spaces(&body[sign + digits..]) {
        truncated("INTEGER", text, ctx)?;
    }
    Ok(if body.first() == Some(&b'-') {
        -number
    } else {
        number
    })
}

/// Rounds half to even, which is the CPU's default rounding mode.
fn round_f64(value: f64) -> f64 {
    value.round_ties_even()
}

/// Converts a value to an integer. All signed and unsigned 64-bit values are exact. Larger magnitudes are
/// clamped to a value outside the 64-bit range, so callers can detect the overflow.
pub fn to_i128(value: &Datum, ctx: &EvalContext) -> Result<i128> {
    const LIMIT: i128 = u64::MAX as i128 + 1;
    Ok(match value {
        Datum::Null => 0,
        Datum::Int(n) => i128::from(*n),
        Datum::UInt(n) | Datum::Enum(n) | Datum::Set(n) | Datum::Bit(n) => i128::from(*n),
        Datum::Float(f) => (round_f64(f64::from(*f)) as i128).clamp(-LIMIT, LIMIT),
        Datum::Double(d) => (round_f64(*d) as i128).clamp(-LIMIT, LIMIT),
        Datum::Decimal(d) => decimal_to_i128(d),
        Datum::Bytes(b) => text_to_i128(b, ctx)?,
        Datum::Time(t) => match time_with_fsp(*t, 0, ctx) {
            Ok(t) => i128::from(t.to_number()),
            Err(_) => i128::from(t.to_number()),
        },
        Datum::Duration(d) => i128::from(duration_with_fsp(*d, 0, ctx).to_number()),
        Datum::Json(j) => to_i128(&number_in(j, ctx)?, ctx)?,
    })
}

fn decimal_to_i128(d: &Decimal) -> i128 {
    match d.to_i64_saturating() {
        (n, false) => i128::from(n),
        (_, true) if d.is_negative() => i128::from(i64::MIN) - 1,
        _ => match d.to_u64_saturating() {
            (n, false) => i128::from(n),
            _ => i128::from(u64::MAX) + 1,
        },
    }
}

/// Converts a value to a signed integer, clamping without a warning. Used for lengths, counts and positions.
pub fn to_i64(value: &Datum, ctx: &EvalContext) -> Result<i64> {
    let number = to_i128(value, ctx)?;
    Ok(number.clamp(i128::from(i64::MIN), i128::from(i64::MAX)) as i64)
}

/// Converts a value to the 64-bit pattern that bitwise operators use.
pub fn to_bits(value: &Datum, ctx: &EvalContext) -> Result<u64> {
    let number = to_i128(value, ctx)?;
    Ok(if number < 0 {
        number.max(i128::from(i64::MIN)) as i64 as u64
    } else {
        number.min(i128::from(u64::MAX)) as u64
    })
}

/// Interprets the last 8 bytes of a hexadecimal or bit literal as a big-endian integer.
pub fn bits_of_bytes(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0u64, |n, b| n << 8 | u64::from(*b))
}

/// Parses a string that consists only of an exact number. Returns an integer if possible and a decimal
/// otherwise, or `None` for any other string.
pub fn exact_number(text: &[u8]) -> Option<Datum> {
    let text = std::str::from_utf8(text).ok()?.trim();
    if let Ok(n) = text.parse::<i64>() {
        return Some(Datum::Int(n));
    }
    if let Ok(n) = text.parse::<u64>() {
        return Some(Datum::UInt(n));
    }
    // A number with an exponent is a double, not an exact number.
    if text.contains(['e', 'E']) {
        return None;
    }
    let parsed = Decimal::parse_prefix(text.as_bytes());
    (parsed.complete && !parsed.overflow).then(|| {
        let d = parsed.value.normalized();
        match (d.scale(), d.to_i64()) {
            (0, Ok(n)) => Datum::Int(n),
            _ => Datum::Decimal(parsed.value),
        }
    })
}

fn number_in(document: &Json, ctx: &EvalContext) -> Result<Datum> {
    match json::as_number(document) {
        Some(number) => Ok(number),
        None => truncated("DOUBLE", document.to_string().as_bytes(), ctx).map(|()| Datum::Int(0)),
    }
}
