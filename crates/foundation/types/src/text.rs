//! Formats values as the MySQL text protocol does, and parses values from text.

use crate::shortest_digits::{count_digits, has_few_fractions, shortest};
use crate::{
    Collation, DateFlags, Datum, Decimal, Duration, Error, FieldFlags, FieldType, Json, Result, Time,
    TimeKind, TypeCode,
};

/// A column's `decimal` at or above this value means that the number of fractional digits is not fixed.
const NOT_FIXED: i32 = 31;
/// The maximum number of characters when a DOUBLE or FLOAT is converted to a string in an expression. Result
/// sets have no limit.
const DOUBLE_CHARS: usize = 22;
const FLOAT_CHARS: usize = 12;
/// Numbers of at least 1e15 or below 1e-15 use scientific notation, regardless of the available width.
const FIXED_DIGITS: i32 = 15;
/// The number of significant digits that a FLOAT displays.
const FLOAT_DIGITS: usize = 6;

/// Quotes `name` as an SQL identifier.
pub fn identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Formats a DOUBLE as MySQL does when an expression converts it to a string.
pub fn format_double(value: f64) -> String {
    format_double_within(value, DOUBLE_CHARS).0
}

/// Formats a FLOAT as MySQL does when an expression converts it to a string.
pub fn format_float(value: f32) -> String {
    fitted(f64::from(value), FLOAT_DIGITS, FLOAT_CHARS).0
}

/// Formats a DOUBLE in at most `width` characters, using scientific notation if that preserves more digits.
/// Also returns whether the number fit.
pub fn format_double_within(value: f64, width: usize) -> (String, bool) {
    fitted(value, usize::MAX, width)
}

/// Appends a double with all digits needed to round-trip, as in result sets and JSON documents.
pub(crate) fn write_double(value: f64, out: &mut String) {
    out.push_str(&format_double_within(value, usize::MAX).0);
}

/// Returns up to `most` significant digits of a number, and the position of the decimal point. For example,
/// 0.0123 gives `123` and -1.
fn digits_of(magnitude: f64, most: usize) -> (String, i32) {
    let mut text = shortest(magnitude);
    if count_digits(&text) > most {
        text = format!("{magnitude:.*e}", most.max(1) - 1);
    }
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let digits = digits.replace('.', "");
    let digits = match digits.trim_end_matches('0') {
        "" => "0",
        significant => significant,
    };
    (digits.to_owned(), exponent.parse::<i32>().unwrap_or(0) + 1)
}

/// Formats a number with exactly `decimals` fractional digits. The shortest round-trip digits are padded with
/// zeros.
fn with_decimals(value: f64, decimals: usize) -> String {
    let sign = if value.is_sign_negative() { "-" } else { "" };
    let text = fixed(&digits_of(value.abs(), usize::MAX));
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    match decimals {
        _ if fraction.len() > decimals => format!("{value:.decimals$}"),
        0 => format!("{sign}{whole}"),
        _ => format!("{sign}{whole}.{fraction:0<decimals$}"),
    }
}

fn fitted(value: f64, most_digits: usize, width: usize) -> (String, bool) {
    if value == 0.0 || !value.is_finite() {
        return (value.to_string(), true);
    }
    let sign = if value < 0.0 { "-" } else { "" };
    let magnitude = value.abs();
    // Fast path: Rust's default formatting is correct for almost all numbers.
    if most_digits == usize::MAX && (1e-15..1e14).contains(&magnitude) {
        let text = value.to_string();
        let may_be_halfway = text.len() > 16 && has_few_fractions(magnitude);
        if text.len() <= width && !may_be_halfway {
            return (text, true);
        }
    }
    let width = width.saturating_sub(sign.len());
    let all = digits_of(magnitude, most_digits);
    let point = all.1;
    let (leading, zeros) = (point.max(0) as usize, (-point).max(0) as usize);
    let fixed = fixed(&all);
    let is_fixed = match fixed.len() <= width {
        true => point > -FIXED_DIGITS && (point <= FIXED_DIGITS || all.0.len() > leading),
        // The number does not fit in fixed notation. With at most two zeros after the decimal point,
        // scientific notation saves no space, so it is used for such a number only if fixed notation would
        // show no significant digit.
        false => leading <= width && point >= -2 && (point > 0 || width > 2 + zeros),
    };
    // If not all digits fit, round to fewer digits. Rounding may move the decimal point.
    let rounded = |digits: usize| digits_of(magnitude, digits.clamp(1, most_digits));
    if is_fixed {
        let text = match (fixed.len() <= width, point) {
            (true, _) => fixed,
            (false, ..=0) => self::fixed(&rounded(width - 2 - zeros)),
            (false, _) => self::fixed(&rounded(leading.max(width - 1))),
        };
        return (format!("{sign}{text}"), true);
    }
    let text = scientific(&all);
    let room = width.saturating_sub(text.len() - all.0.len());
    let text = match text.len() <= width {
        true => text,
        false => scientific(&rounded(room)),
    };
    (format!("{sign}{text}"), room > 0)
}

fn fixed((digits, point): &(String, i32)) -> String {
    match usize::try_from(*point) {
        Ok(0) | Err(_) => format!("0.{}{digits}", "0".repeat(point.unsigned_abs() as usize)),
        Ok(leading) if leading < digits.len() => format!("{}.{}", &digits[..leading], &digits[leading..]),
        Ok(leading) => format!("{digits}{}", "0".repeat(leading - digits.len())),
    }
}

fn scientific((digits, point): &(String, i32)) -> String {
    let (first, rest) = digits.split_at(1);
    let dot = if rest.is_empty() { "" } else { "." };
    format!("{first}{dot}{rest}e{}", point - 1)
}

impl Datum {
    /// Formats the value as the text protocol does for a column of this type. Returns `None` for NULL.
    pub fn to_text(&self, field_type: &FieldType) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        self.write_text(field_type, &mut out).then_some(out)
    }

    /// Appends the value as the text protocol formats it for a column of this type. For NULL, appends nothing
    /// and returns `false`.
    pub fn write_text(&self, field_type: &FieldType, out: &mut Vec<u8>) -> bool {
        use std::io::Write;
        let start = out.len();
        // Writing to a vector cannot fail.
        let _ = match self {
            Datum::Null => return false,
            Datum::Int(n) if field_type.tp == TypeCode::Year => write!(out, "{n:04}"),
            Datum::Int(n) => out.write_all(itoa::Buffer::new().format(*n).as_bytes()),
            Datum::UInt(n) => out.write_all(itoa::Buffer::new().format(*n).as_bytes()),
            Datum::Float(f) if (0..NOT_FIXED).contains(&field_type.decimal) => {
                out.write_all(with_decimals(f64::from(*f), field_type.decimal as usize).as_bytes())
            }
            Datum::Float(f) => write!(out, "{}", fitted(f64::from(*f), FLOAT_DIGITS, usize::MAX).0),
            Datum::Double(f) if (0..NOT_FIXED).contains(&field_type.decimal) => {
                out.write_all(with_decimals(*f, field_type.decimal as usize).as_bytes())
            }
            Datum::Double(f) => write!(out, "{}", format_double_within(*f, usize::MAX).0),
            Datum::Decimal(d) => write!(out, "{d}"),
            Datum::Bytes(b) => out.write_all(b),
            Datum::Time(t) => match time_kind(field_type.tp) {
                Some(kind) => write!(out, "{}", t.with_kind(kind)),
                None => write!(out, "{t}"),
            },
            Datum::Duration(d) => write!(out, "{d}"),
            Datum::Enum(n) => out.write_all(member(field_type, *n).as_bytes()),
            Datum::Set(bits) => {
                let members = field_type.elems.as_deref().unwrap_or(&[]);
                for (_, name) in members
                    .iter()
                    .take(64)
                    .enumerate()
                    .filter(|(i, _)| bits >> i & 1 == 1)
                {
                    // As in MySQL, no comma follows a leading empty member.
                    if out.len() > start {
                        out.push(b',');
                    }
                    out.extend_from_slice(name.as_bytes());
                }
                Ok(())
            }
            Datum::Bit(n) => {
                let len = (field_type.flen.clamp(1, 64) as usize).div_ceil(8);
                out.write_all(&n.to_be_bytes()[8 - len..])
            }
            Datum::Json(j) => write!(out, "{j}"),
        };
        if field_type.flags.has(FieldFlags::ZEROFILL) && field_type.flen > 0 {
            // A DECIMAL's length counts only digits, so add one for the decimal point.
            let point = field_type.tp == TypeCode::NewDecimal && field_type.decimal > 0;
            zero_fill(field_type.flen as usize + usize::from(point), start, out);
        }
        true
    }

    /// Parses text strictly as a value of a column's type, for LOAD DATA and column defaults.
    ///
    /// Fails with `Invalid` if the text is not a value of the type, with `OutOfRange` if a number does not
    /// fit, and with `TooLong` if a string does not fit. Rounding is silent: decimals are rounded to the
    /// column's scale, times to its fractional digits, and fractions to integers.
    pub fn parse_text(text: &[u8], field_type: &FieldType, dates: DateFlags) -> Result<Datum> {
        let fsp = field_type.decimal.clamp(0, 6) as u8;
        let as_str = || String::from_utf8_lossy(text).into_owned();
        let invalid = |what: &'static str| Error::Invalid {
            what,
            value: as_str(),
        };
        match field_type.tp {
            TypeCode::Null => Ok(Datum::Null),
            _ if field_type.is_integer() => parse_integer(text, field_type),
            TypeCode::Year => parse_year(text),
            TypeCode::Float | TypeCode::Double => {
                let number: f64 = std::str::from_utf8(text)
                    .ok()
                    .map(str::trim)
                    .filter(|t| t.ends_with(|c: char| c.is_ascii_digit() || c == '.'))
                    .and_then(|t| t.parse().ok())
                    .filter(|n: &f64| n.is_finite())
                    .ok_or_else(|| invalid("DOUBLE"))?;
                if field_type.is_unsigned() && number < 0.0 {
                    return Err(out_of_range("DOUBLE UNSIGNED", as_str()));
                }
                if field_type.tp == TypeCode::Double {
                    return Ok(Datum::Double(number));
                }
                let single = number as f32;
                if !single.is_finite() {
                    return Err(out_of_range("FLOAT", as_str()));
                }
                Ok(Datum::Float(single))
            }
            TypeCode::NewDecimal => {
                let parsed = Decimal::parse_prefix(text);
                if !parsed.complete {
                    return Err(invalid("DECIMAL"));
                }
                let (precision, scale) = field_type.decimal_shape();
                let fitted = if parsed.overflow {
                    None
                } else {
                    parsed.value.fit(precision, scale).ok()
                };
                fitted
                    .filter(|value| !(field_type.is_unsigned() && value.is_negative()))
                    .map(Datum::Decimal)
                    .ok_or_else(|| out_of_range("DECIMAL", as_str()))
            }
            TypeCode::Date | TypeCode::DateTime | TypeCode::Timestamp => {
                let kind = time_kind(field_type.tp).unwrap_or(TimeKind::DateTime);
                let parsed = Time::parse(text, kind, fsp, dates)?;
                let drops_time_only = kind == TimeKind::Date
                    && Time::parse(text, TimeKind::DateTime, 6, dates).is_ok_and(|full| !full.truncated);
                if (parsed.truncated && !drops_time_only) || parsed.offset_seconds.is_some() {
                    return Err(invalid(kind.as_str()));
                }
                Ok(Datum::Time(parsed.time))
            }
            TypeCode::Duration => {
                let parsed = Duration::parse(text, fsp)?;
                if parsed.overflow {
                    return Err(out_of_range("time", as_str()));
                }
                if parsed.truncated {
                    return Err(invalid("time"));
                }
                Ok(Datum::Duration(parsed.duration))
            }
            TypeCode::Enum => parse_enum(text, field_type).ok_or_else(|| invalid("ENUM")),
            TypeCode::Set => parse_set(text, field_type).ok_or_else(|| invalid("SET")),
            TypeCode::Bit => {
                let significant = text
                    .iter()
                    .position(|b| *b != 0)
                    .map_or(&[][..], |at| &text[at..]);
                if significant.len() > 8 {
                    return Err(out_of_range("BIT", as_str()));
                }
                let number = significant.iter().fold(0u64, |n, b| n << 8 | u64::from(*b));
                let bits = field_type.flen.clamp(1, 64) as u32;
                if bits < 64 && number >> bits != 0 {
                    return Err(out_of_range("BIT", as_str()));
                }
                Ok(Datum::Bit(number))
            }
            TypeCode::Json => Json::parse(text).map(Datum::Json),
            _ => parse_string(text, field_type),
        }
    }
}

fn time_kind(tp: TypeCode) -> Option<TimeKind> {
    match tp {
        TypeCode::Date => Some(TimeKind::Date),
        TypeCode::DateTime => Some(TimeKind::DateTime),
        TypeCode::Timestamp => Some(TimeKind::Timestamp),
        _ => None,
    }
}

fn member(field_type: &FieldType, number: u64) -> &str {
    let at = usize::try_from(number).ok().and_then(|n| n.checked_sub(1));
    field_type
        .elems
        .as_deref()
        .zip(at)
        .and_then(|(members, at)| members.get(at))
        .map_or("", String::as_str)
}

fn zero_fill(width: usize, start: usize, out: &mut Vec<u8>) {
    let len = out.len() - start;
    if len < width {
        out.splice(start..start, std::iter::repeat_n(b'0', width - len));
    }
}

fn out_of_range(what: &'static str, value: String) -> Error {
    Error::OutOfRange { what, value }
}

fn parse_integer(text: &[u8], field_type: &FieldType) -> Result<Datum> {
    let as_str = || String::from_utf8_lossy(text).into_owned();
    let parsed = Decimal::parse_prefix(text);
    if !parsed.complete {
        return Err(Error::Invalid {
            what: "integer",
            value: as_str(),
        });
    }
    let (min, max) = field_type.integer_range();
    let value = parsed.value.round_to(0);
    if parsed.overflow || value < Decimal::from(min) || value > Decimal::from(max) {
        return Err(out_of_range("integer", as_str()));
    }
    if field_type.is_unsigned() {
        value.to_u64().map(Datum::UInt)
    } else {
        value.to_i64().map(Datum::Int)
    }
}

/// Parses a YEAR, which is 0000 or 1901 to 2155. One or two digits denote 1970 to 2069.
fn parse_year(text: &[u8]) -> Result<Datum> {
    let as_str = || String::from_utf8_lossy(text).into_owned();
    let trimmed = text.trim_ascii();
    let digits = trimmed.len();
    if digits == 0 || digits > 4 || !trimmed.iter().all(u8::is_ascii_digit) {
        return Err(Error::Invalid {
            what: "YEAR",
            value: as_str(),
        });
    }
    let number = trimmed.iter().fold(0i64, |n, b| n * 10 + i64::from(b - b'0'));
    match number {
        0 if digits == 4 => Ok(Datum::Int(0)),
        0..=69 if digits <= 2 => Ok(Datum::Int(2000 + number)),
        70..=99 if digits <= 2 => Ok(Datum::Int(1900 + number)),
        1901..=2155 => Ok(Datum::Int(number)),
        _ => Err(out_of_range("YEAR", as_str())),
    }
}

fn parse_enum(text: &[u8], field_type: &FieldType) -> Option<Datum> {
    let members = field_type.elems.as_deref()?;
    if let Some(number) = field_type.member_number(text) {
        return Some(Datum::Enum(number));
    }
    // If no member has this name, interpret a numeric string as a member number.
    let number: u64 = std::str::from_utf8(text).ok()?.trim().parse().ok()?;
    (1..=members.len() as u64)
        .contains(&number)
        .then_some(Datum::Enum(number))
}

fn parse_set(text: &[u8], field_type: &FieldType) -> Option<Datum> {
    let members = field_type.elems.as_deref()?;
    if text.is_empty() {
        return Some(Datum::Set(0));
    }
    let by_name = text.split(|b| *b == b',').try_fold(0u64, |bits, name| {
        field_type
            .member_number(name)
            .filter(|number| *number <= 64)
            .map(|number| bits | 1 << (number - 1))
    });
    if let Some(bits) = by_name {
        return Some(Datum::Set(bits));
    }
    let number: u64 = std::str::from_utf8(text).ok()?.trim().parse().ok()?;
    let fits = members.len() >= 64 || number >> members.len() == 0;
    fits.then_some(Datum::Set(number))
}

fn parse_string(text: &[u8], field_type: &FieldType) -> Result<Datum> {
    let is_binary = field_type.is_binary_string();
    if !is_binary && std::str::from_utf8(text).is_err() {
        return Err(Error::Invalid {
            what: "string",
            value: String::from_utf8_lossy(text).into_owned(),
        });
    }
    let mut text = text;
    let is_char = field_type.tp == TypeCode::String;
    if is_char && !is_binary {
        text = Collation::UTF8MB4_BIN.trimmed(text);
    }
    let Ok(max) = usize::try_from(field_type.flen) else {
        return Ok(Datum::Bytes(text.to_vec().into()));
    };
    // The lengths of TEXT, BLOB and binary strings are in bytes.
    let count_bytes = is_binary || field_type.is_blob();
    let count = |t: &[u8]| {
        if count_bytes {
            t.len()
        } else {
            t.iter().filter(|b| **b & 0xc0 != 0x80).count()
        }
    };
    if count(text) > max && !is_binary {
        // Trailing spaces beyond the maximum length are silently dropped.
        let excess = count(text) - max;
        let spaces = text.len() - Collation::UTF8MB4_BIN.trimmed(text).len();
        if spaces >= excess {
            text = &text[..text.len() - excess];
        }
    }
    let len = count(text);
    if len > max {
        return Err(Error::TooLong { len, max });
    }
    let mut bytes = text.to_vec();
    if is_char && is_binary {
        bytes.resize(max, 0);
    }
    Ok(Datum::Bytes(bytes.into()))
}
