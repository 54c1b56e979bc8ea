//! Implements CAST and CONVERT, and the implicit casts that type inference inserts.

use std::borrow::Cow;

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_types::rounding::{round_fraction, round_scaled};
use ilmenite_types::{
    Charset, DateFlags, Datum, Decimal, FieldType, FixedBinaryType, Json, TimeKind, TypeCode,
};

use crate::assign::convert_for_column;
use crate::context::EvalContext;
use crate::types::{self, EvalType};
use crate::value::{self, json};

/// The target type of a cast.
#[derive(Debug, Clone, PartialEq)]
pub enum CastTarget {
    Signed,
    Unsigned,
    Double,
    Float,
    /// A double rounded to `scale` fractional digits.
    Rounded {
        scale: u8,
    },
    /// The single-precision FLOAT value that equals the input when it is displayed with `scale` fractional
    /// digits. It is used for comparison with `FLOAT(M,D)` columns. If no such FLOAT exists, the input is
    /// unchanged.
    ShownFloat {
        scale: u8,
    },
    /// The value of a `DOUBLE(M,D)` column that is displayed as the input. An input with more than `scale`
    /// fractional digits is unchanged.
    ShownDouble {
        scale: u8,
    },
    Decimal {
        precision: u8,
        scale: u8,
    },
    /// A string of at most `length` characters in `charset`.
    Char {
        length: Option<usize>,
        charset: &'static Charset,
    },
    /// The characters that a binary string encodes in `charset`. Invalid bytes are an error (3854).
    Text {
        charset: &'static Charset,
    },
    /// The string with each byte of invalid UTF-8 replaced by a sequence of Unicode noncharacters, for comparison.
    /// Collations would give such a byte the weight of U+FFFD, and so make it equal to real text.
    Escaped,
    /// The value that a column with this name and type would store.
    Column {
        name: String,
        ty: Box<FieldType>,
    },
    FixedBinary(FixedBinaryType),
    /// A binary string. `CAST(… AS BINARY(n))` pads it with zero bytes to `length`.
    Binary {
        length: Option<usize>,
    },
    Time {
        kind: TimeKind,
        fsp: u8,
    },
    Duration {
        fsp: u8,
    },
    /// A parameter's text as a date, or NULL if it is invalid. Zero fields are valid in every SQL mode. With `any_day`,
    /// so is a day that its month lacks, such as February 31.
    ParameterTime {
        kind: TimeKind,
        any_day: bool,
    },
    /// A constant that is compared with the temporal column `column`, and is no valid `kind` of value. The value is
    /// unchanged, but raises a warning, which fails a strict write. The SQL mode decides about a zero month
    /// or day.
    InvalidTime {
        kind: &'static str,
        column: Box<str>,
    },
    Year,
    /// The value that a YEAR column would store, with two-digit years expanded. An out-of-range number is
    /// unchanged.
    FullYear,
    /// The numeric value of a date or time that is represented as a string.
    Moment,
    /// JSON, where a string is parsed as a document.
    Json,
    /// JSON, where a string becomes a JSON string without being parsed.
    JsonValue,
    /// The result of a predicate as JSON `true` or `false`.
    JsonTruth,
}

impl CastTarget {
    /// Returns the type name as written in a CAST.
    pub fn name(&self) -> String {
        let with = |name: &str, n: Option<usize>| n.map_or_else(|| name.into(), |n| format!("{name}({n})"));
        let fsp = |name: &str, fsp: u8| {
            if fsp == 0 {
                name.into()
            } else {
                format!("{name}({fsp})")
            }
        };
        match self {
            CastTarget::Signed => "SIGNED".into(),
            CastTarget::Unsigned => "UNSIGNED".into(),
            CastTarget::Double
            | CastTarget::Moment
            | CastTarget::Rounded { .. }
            | CastTarget::ShownDouble { .. }
            | CastTarget::ShownFloat { .. } => "DOUBLE".into(),
            CastTarget::Float => "FLOAT".into(),
            CastTarget::FixedBinary(kind) => kind.name().to_uppercase(),
            CastTarget::Decimal { precision, scale } => format!("DECIMAL({precision},{scale})"),
            CastTarget::Char { length, .. } => with("CHAR", *length),
            CastTarget::Text { .. } | CastTarget::Escaped => "CHAR".into(),
            CastTarget::Column { ty, .. } => CastTarget::for_type(ty).name(),
            CastTarget::ParameterTime { kind, .. } => kind.as_str().to_uppercase(),
            CastTarget::InvalidTime { kind, .. } => kind.to_uppercase(),
            CastTarget::Binary { length } => with("BINARY", *length),
            CastTarget::Time {
                kind: TimeKind::Date, ..
            } => "DATE".into(),
            CastTarget::Time { fsp: n, .. } => fsp("DATETIME", *n),
            CastTarget::Duration { fsp: n } => fsp("TIME", *n),
            CastTarget::Year | CastTarget::FullYear => "YEAR".into(),
            CastTarget::Json | CastTarget::JsonValue | CastTarget::JsonTruth => "JSON".into(),
        }
    }

    /// Returns the cast target that produces a value of type `ty`.
    pub fn for_type(ty: &FieldType) -> CastTarget {
        let fsp = ty.decimal.clamp(0, 6) as u8;
        match types::eval_type(ty) {
            EvalType::Int if ty.tp == TypeCode::Year => CastTarget::Year,
            EvalType::Int if ty.is_unsigned() => CastTarget::Unsigned,
            EvalType::Int => CastTarget::Signed,
            EvalType::Real if ty.tp == TypeCode::Float => CastTarget::Float,
            EvalType::Real => CastTarget::Double,
            EvalType::Decimal => {
                let (whole, scale) = types::digits(ty);
                CastTarget::Decimal {
                    precision: (whole + scale).clamp(1, types::MAX_DECIMAL_PRECISION) as u8,
                    scale: scale as u8,
                }
            }
            EvalType::Time => CastTarget::Time {
                kind: if ty.tp == TypeCode::Date {
                    TimeKind::Date
                } else {
                    TimeKind::DateTime
                },
                fsp,
            },
            EvalType::Duration => CastTarget::Duration { fsp },
            EvalType::Json => CastTarget::JsonValue,
            EvalType::String if ty.collation.is_binary() => CastTarget::Binary { length: None },
            EvalType::String => ty.fixed_binary().map_or(
                CastTarget::Char {
                    length: None,
                    charset: ty.charset(),
                },
                CastTarget::FixedBinary,
            ),
        }
    }
}

pub fn checked_fsp(fsp: u64, what: &str) -> Result<u8> {
    match u8::try_from(fsp) {
        Ok(fsp) if fsp <= 6 => Ok(fsp),
        _ => Err(Error::too_big_precision(fsp, what, 6)),
    }
}

fn shown_double(number: f64, scale: u8) -> f64 {
    match round_scaled(number, scale.into()) == number {
        true => round_fraction(number, scale.into()),
        false => number,
    }
}

fn shown_float(number: f64, scale: u8) -> f64 {
    let float = f64::from(number as f32);
    match round_scaled(float, scale.into()) == number {
        true => float,
        false => number,
    }
}

/// Casts `x`, a value of type `from`, to `target`.
pub fn cast(x: &Datum, from: &FieldType, target: &CastTarget, ctx: &EvalContext) -> Result<Datum> {
    if *x == Datum::Null {
        return Ok(Datum::Null);
    }
    Ok(match target {
        CastTarget::Signed => to_signed(x, ctx)?,
        CastTarget::Unsigned => to_unsigned(x, ctx)?,
        CastTarget::Double => Datum::Double(value::to_f64(x, ctx)?),
        CastTarget::Float => {
            let narrow = value::to_f64(x, ctx)? as f32;
            if narrow.is_infinite() {
                return Err(Error::value_out_of_range(
                    "FLOAT",
                    format!("cast({} as FLOAT)", show(x)),
                ));
            }
            Datum::Float(narrow)
        }
        CastTarget::Rounded { scale } => Datum::Double(round_scaled(value::to_f64(x, ctx)?, (*scale).into())),
        CastTarget::ShownDouble { scale } => Datum::Double(shown_double(value::to_f64(x, ctx)?, *scale)),
        CastTarget::ShownFloat { scale } => Datum::Double(shown_float(value::to_f64(x, ctx)?, *scale)),
        CastTarget::Decimal { precision, scale } => {
            let exact = value::to_decimal(x, ctx)?;
            Datum::Decimal(fit_decimal(&exact, *precision, *scale, x, ctx)?)
        }
        CastTarget::Char { length, charset } => to_char(x, from, *length, charset, ctx)?,
        CastTarget::Text { charset } => to_valid_text(&value::text_of(x, from), charset)?,
        CastTarget::Escaped => ctx.made(Datum::Bytes(escape_invalid(value::text_of(x, from))))?,
        CastTarget::Column { name, ty } => convert_for_column(x.clone(), from, ty, name, ctx)?,
        CastTarget::Binary { length } => to_binary(value::binary_of(x, from), *length, ctx)?,
        CastTarget::FixedBinary(kind) => match value::to_fixed_binary(x, from, *kind) {
            Some(converted) => converted,
            None => {
                ctx.lossy(Error::incorrect_time(kind.name(), show(x)))?;
                Datum::Null
            }
        },
        CastTarget::Time { kind, fsp } => {
            let flags = match x {
                // A value that is already temporal, such as one read from a column, may be a zero date in any
                // SQL mode.
                Datum::Time(_) => DateFlags::ZEROS,
                _ => value::date_flags(ctx.sql_mode),
            };
            match value::to_time_of(&value::by_name(x, from), *kind, *fsp, flags, ctx)? {
                Some(time) => Datum::Time(time),
                None => Datum::Null,
            }
        }
        CastTarget::Duration { fsp } => match value::to_duration(&value::by_name(x, from), ctx)? {
            Some(duration) => Datum::Duration(value::duration_with_fsp(duration, *fsp, ctx)),
            None => Datum::Null,
        },
        CastTarget::ParameterTime { kind, any_day } => {
            let mut flags = value::reading_flags(ctx.sql_mode);
            flags.invalid_dates |= any_day;
            let fsp = if *kind == TimeKind::Date { 0 } else { 6 };
            value::to_time_of(x, *kind, fsp, flags, ctx)?.map_or(Datum::Null, Datum::Time)
        }
        CastTarget::InvalidTime { kind, column } => {
            if *kind == "time" || !value::is_date_number(x, value::date_flags(ctx.sql_mode)) {
                ctx.lossy(Error::incorrect_time_for_column(kind, show(x), column, 1))?;
            }
            x.clone()
        }
        CastTarget::Year => to_year(x, ctx)?,
        CastTarget::FullYear => {
            let number = match x {
                Datum::Time(_) | Datum::Duration(_) => year_of(x, ctx)?,
                // Parse the string as a floating-point number, so that '1e1' is the year 2010.
                // Text after a valid year is ignored, as on assignment.
                Datum::Bytes(text) => match value::double_prefix(text) {
                    (number, 1..) if year(number.round() as i64, true).is_some() => number.round() as i64,
                    _ => value::to_f64(x, ctx)?.round() as i64,
                },
                // In a cast to YEAR, floating-point values are truncated, as on assignment, whereas decimals
                // are rounded. A value above the maximum year, 2155, is rounded up so that it stays out of
                // range.
                Datum::Float(_) | Datum::Double(_) => match value::to_f64(x, ctx)? {
                    beyond if beyond > 2155.0 => beyond.ceil() as i64,
                    within => within.floor() as i64,
                },
                other => value::to_i64(other, ctx)?,
            };
            let from_text = matches!(x, Datum::Bytes(text) if is_short_year(text));
            Datum::Int(year(number, from_text).unwrap_or(number))
        }
        CastTarget::Moment => Datum::Double(value::number_of_moment(x, ctx)?),
        CastTarget::Json => json::parse_datum(x, from, ctx)?,
        CastTarget::JsonValue => Datum::Json(json::of_type(x, from)?),
        CastTarget::JsonTruth => Datum::Json(Json::bool(value::truth(x, ctx)? == Some(true))),
    })
}

fn to_binary(text: Bytes, length: Option<usize>, ctx: &EvalContext) -> Result<Datum> {
    Ok(match length {
        Some(n) if text.len() > n => {
            ctx.lossy(Error::truncated_wrong_value(
                format!("BINARY({n})"),
                value::shown(&text),
            ))?;
            Datum::Bytes(text.slice(..n))
        }
        Some(n) if text.len() < n => {
            if n as u64 > ctx.max_allowed_packet {
                ctx.lossy(Error::allowed_packet_overflowed(
                    "cast_as_binary",
                    ctx.max_allowed_packet,
                ))?;
                return Ok(Datum::Null);
            }
            let mut padded = text.to_vec();
            padded.resize(n, 0);
            Datum::Bytes(padded.into())
        }
        _ => Datum::Bytes(text),
    })
}

fn to_year(x: &Datum, ctx: &EvalContext) -> Result<Datum> {
    let number = match x {
        Datum::Time(_) | Datum::Duration(_) => year_of(x, ctx)?,
        Datum::Bytes(text)
            if !matches!(
                text.trim_ascii_start(),
                [b'0'..=b'9', ..] | [b'+', b'0'..=b'9', ..]
            ) =>
        {
            ctx.warn(Error::wrong_value("YEAR", show(x)));
            return Ok(Datum::Null);
        }
        other => value::to_i64(other, ctx)?,
    };
    match year(number, matches!(x, Datum::Bytes(_))) {
        Some(year) => Ok(Datum::Int(year)),
        None => ctx
            .lossy(Error::truncated_wrong_value("YEAR", show(x)))
            .map(|()| Datum::Null),
    }
}

/// Replaces each invalid byte by U+FFFF, which sorts late, and two characters from U+FDD0 on for its halves.
fn escape_invalid(text: Bytes) -> Bytes {
    if std::str::from_utf8(&text).is_ok() {
        return text;
    }
    let mut escaped = String::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        escaped.push_str(chunk.valid());
        for byte in chunk.invalid().iter().map(|byte| u32::from(*byte)) {
            escaped.extend(
                [0xffff, 0xfdd0 + (byte >> 4), 0xfdd0 + (byte & 15)]
                    .into_iter()
                    .filter_map(char::from_u32),
            );
        }
    }
    escaped.into()
}

fn show(x: &Datum) -> String {
    value::shown(&value::to_text(x))
}

/// Returns the year of a date. A TIME is interpreted as an offset from midnight of the current date.
pub(crate) fn year_of(time: &Datum, ctx: &EvalContext) -> Result<i64> {
    Ok(value::to_time(time, ctx)?.map_or(0, |time| i64::from(time.year())))
}

/// Returns whether a string with the value 0 means the year 2000, as '0' and '00' do. '0000' and non-numeric
/// strings mean the zero year.
pub(crate) fn is_short_year(text: &[u8]) -> bool {
    text.len() != 4 && value::double_prefix(text).1 > 0
}

/// Converts a number to a YEAR value, which is 0 or 1901 to 2155. Two-digit years map to 1970 through 2069.
/// The string '0' means 2000, but the number 0 means 0.
pub(crate) fn year(number: i64, from_text: bool) -> Option<i64> {
    Some(match number {
        0 if from_text => 2000,
        0 => 0,
        1..=69 => number + 2000,
        70..=99 => number + 1900,
        1901..=2155 => number,
        _ => return None,
    })
}

fn to_signed(x: &Datum, ctx: &EvalContext) -> Result<Datum> {
    let number = value::to_i128(x, ctx)?;
    if let Ok(n) = i64::try_from(number) {
        return Ok(Datum::Int(n));
    }
    // In a cast to SIGNED, an unsigned integer that is too large keeps its bit pattern and becomes negative.
    // Non-integer values are clamped to the range.
    Ok(Datum::Int(match x {
        Datum::UInt(n) | Datum::Bit(n) | Datum::Set(n) => *n as i64,
        Datum::Json(document) if matches!(json::as_number(document), Some(Datum::UInt(_))) => number as i64,
        Datum::Bytes(_) if number > 0 => {
            ctx.lossy(Error::truncated_wrong_value("INTEGER", show(x)))?;
            number.min(i128::from(u64::MAX)) as u64 as i64
        }
        _ => {
            ctx.lossy(Error::truncated_wrong_value("INTEGER", show(x)))?;
            if number < 0 { i64::MIN } else { i64::MAX }
        }
    }))
}

fn to_unsigned(x: &Datum, ctx: &EvalContext) -> Result<Datum> {
    let number = value::to_i128(x, ctx)?;
    if let Ok(n) = u64::try_from(number) {
        return Ok(Datum::UInt(n));
    }
    Ok(Datum::UInt(match x {
        Datum::Int(n) => *n as u64,
        Datum::Decimal(_) if i64::try_from(number).is_ok() => number as u64,
        _ if number < 0 => {
            ctx.lossy(Error::truncated_wrong_value("INTEGER", show(x)))?;
            number.max(i128::from(i64::MIN)) as i64 as u64
        }
        _ => {
            ctx.lossy(Error::truncated_wrong_value("INTEGER", show(x)))?;
            u64::MAX
        }
    }))
}

fn fit_decimal(exact: &Decimal, precision: u8, scale: u8, x: &Datum, ctx: &EvalContext) -> Result<Decimal> {
    if let Ok(fitted) = exact.fit(precision, scale) {
        return Ok(fitted);
    }
    let shown = format!("CAST({} AS DECIMAL({precision},{scale}))", show(x));
    ctx.lossy(Error::out_of_range(shown, ctx.row_number()))?;
    let max = Decimal::max_value(precision, scale);
    Ok(if exact.is_negative() { max.negated() } else { max })
}

fn to_char(
    x: &Datum,
    from: &FieldType,
    length: Option<usize>,
    charset: &Charset,
    ctx: &EvalContext,
) -> Result<Datum> {
    let mut text = value::text_of(x, from);
    if from.collation.is_binary() && matches!(x, Datum::Bytes(_) | Datum::Bit(_)) {
        // A binary string can be converted only if its bytes are valid in the character set.
        text = match characters(&text, charset) {
            Some(characters) => characters,
            None => {
                let from = std::str::from_utf8(&text).err().map_or(0, |e| e.valid_up_to());
                let shown: String = text[from..].iter().take(6).map(|b| format!("{b:02X}")).collect();
                ctx.lossy(Error::invalid_character_string(charset.name, shown))?;
                if ctx.sql_mode.is_strict() {
                    return Ok(Datum::Null);
                }
                // Keep the part of the string before the first invalid byte.
                text.slice(..from)
            }
        };
    } else if !charset.holds_all_of(from.charset()) {
        text = narrow(text, charset);
    }
    if let Some(length) = length
        && let Some((cut, _)) = String::from_utf8_lossy(&text).char_indices().nth(length)
        && cut < text.len()
    {
        ctx.lossy(Error::truncated_wrong_value(
            format!("CHAR({length})"),
            value::shown(&text),
        ))?;
        text = text.slice(..cut);
    }
    Ok(Datum::Bytes(text))
}

fn to_valid_text(bytes: &Bytes, charset: &Charset) -> Result<Datum> {
    characters(bytes, charset).map(Datum::Bytes).ok_or_else(|| {
        let shown: String = bytes.iter().take(6).map(|b| format!("\\x{b:02X}")).collect();
        let more = if bytes.len() > 6 { "..." } else { "" };
        Error::cannot_convert_string(shown + more, charset.name)
    })
}

/// Decodes `bytes` from `charset` into the internal encoding, UTF-8. Returns `None` if the bytes are invalid.
pub fn characters(bytes: &Bytes, charset: &Charset) -> Option<Bytes> {
    let text = match charset.decode(bytes) {
        Cow::Borrowed(_) => bytes.clone(),
        Cow::Owned(text) => text.into(),
    };
    let is_text = std::str::from_utf8(&text).is_ok();
    is_text.then_some(text)
}

/// Replaces the characters that `charset` cannot represent with question marks.
pub(crate) fn narrow(text: Bytes, charset: &Charset) -> Bytes {
    let known = match charset.narrow(&text) {
        Cow::Borrowed(_) => None,
        Cow::Owned(known) => Some(known),
    };
    known.map_or(text, Bytes::from)
}

/// Formats up to six bytes as hexadecimal escapes for an error message, starting at the first invalid UTF-8
/// byte.
pub fn hex_of(bytes: &[u8]) -> String {
    let from = std::str::from_utf8(bytes).err().map_or(0, |e| e.valid_up_to());
    let shown: String = bytes[from..]
        .iter()
        .take(6)
        .map(|b| format!("\\x{b:02X}"))
        .collect();
    let more = if bytes.len() > from + 6 { "..." } else { "" };
    format!("{shown}{more}")
}
