//! Converts values to a column's type for storage, following MySQL's rules for assignment.

mod blob_subtype;
mod enum_set;
pub mod fast_path;
mod fixed_binary;

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_types::{
    Charset, Datum, Decimal, Duration, FieldType, Time, TimeKind, TypeCode, format_double_within,
};

use crate::cast;
use crate::context::EvalContext;
use crate::types::{self, EvalType};
use crate::value::{self, json};

/// Converts `value`, the result of an expression of type `from`, for storage in the column named `column` of
/// type `target`.
///
/// A value that does not fit is an error in strict mode. Otherwise the nearest value that fits is returned,
/// with a warning. NULL stays NULL, and the caller must check whether the column allows it (errors 1048 and
/// 1364). Messages refer to row `ctx.row_number()`.
pub fn convert_for_column(
    value: Datum,
    from: &FieldType,
    target: &FieldType,
    column: &str,
    ctx: &EvalContext,
) -> Result<Datum> {
    let to = ColumnConverter {
        ty: target,
        column,
        ctx,
    };
    let value = match value {
        Datum::Null => return Ok(Datum::Null),
        Datum::Json(document) if target.is_time() || target.tp == TypeCode::Duration => {
            let Some(time) = json::as_time(&document, !target.is_time()) else {
                let row = ctx.row_number();
                ctx.lossy(Error::invalid_json_value_for_cast(value::JSON_TIMES, column, row))?;
                return Ok(Datum::Null);
            };
            time
        }
        // ENUM index 0 is valid in every ENUM column. It is the error value that non-strict mode stores for
        // an unknown member.
        Datum::Enum(0) if target.tp == TypeCode::Enum => value,
        // An ENUM stores a member's position and a SET stores a bit mask, so the stored number can be copied
        // only to a column with the same members. Otherwise convert by member name.
        Datum::Enum(_) | Datum::Set(_)
            if !types::eval_type(target).is_number()
                && (from.tp, &from.elems) != (target.tp, &target.elems) =>
        {
            Datum::Bytes(value::text_of(&value, from))
        }
        other => other,
    };
    match target.tp {
        TypeCode::Tiny | TypeCode::Short | TypeCode::Int24 | TypeCode::Long | TypeCode::LongLong => {
            to.int(&value)
        }
        TypeCode::Year => to.year(&value),
        TypeCode::Float | TypeCode::Double => to.real(&value),
        TypeCode::NewDecimal => to.decimal(&value),
        TypeCode::Date | TypeCode::DateTime | TypeCode::Timestamp => to.time(&value),
        TypeCode::Duration => to.duration(&value),
        TypeCode::Enum => to.member(&value),
        TypeCode::Set => to.set(&value),
        TypeCode::Bit => to.bits(&value),
        TypeCode::Json => to.json(value, from),
        TypeCode::Null => Ok(Datum::Null),
        _ => match (target.subtype, target.fixed_binary()) {
            (Some(subtype), _) => to.of_subtype(subtype, value, from),
            (_, Some(kind)) => to.fixed_binary(kind, &value, from),
            _ => to.text(value, from),
        },
    }
}

struct ColumnConverter<'a> {
    ty: &'a FieldType,
    column: &'a str,
    ctx: &'a EvalContext,
}

/// Returns whether `value` is a negative decimal. Such a value is out of range for an unsigned column even if
/// it rounds to zero, whereas strings and doubles are rounded first.
fn is_negative_decimal(value: &Datum) -> bool {
    matches!(value, Datum::Decimal(number) if number.is_negative())
}

/// Returns the minimum and maximum values of an integer type.
fn int_limits(ty: &FieldType) -> (i128, i128) {
    let bits = match ty.tp {
        TypeCode::Tiny => 8,
        TypeCode::Short => 16,
        TypeCode::Int24 => 24,
        TypeCode::Long => 32,
        _ => 64,
    };
    if ty.is_unsigned() {
        (0, (1i128 << bits) - 1)
    } else {
        (-(1i128 << (bits - 1)), (1i128 << (bits - 1)) - 1)
    }
}

/// Returns the length of the longest prefix of `text` that takes at most `max` bytes in `charset`. A
/// character of `sjis`, for example, is shorter there than in UTF-8.
fn encoded_prefix_len(text: &[u8], charset: &Charset, max: usize) -> usize {
    let encoded = charset.encode(text);
    if encoded.len() <= max {
        return text.len();
    }
    // The cut may split a character, which then does not decode to its part of `text`.
    let prefix = charset.decode(&encoded[..max - max % charset.max_len as usize]);
    prefix.iter().zip(text).take_while(|(a, b)| a == b).count()
}

/// Returns the column's maximum length, in bytes for binary, BLOB and TEXT types and otherwise in characters.
fn max_length(ty: &FieldType) -> usize {
    let own = match ty.tp {
        TypeCode::TinyBlob => 255,
        TypeCode::Blob => 65_535,
        TypeCode::MediumBlob => 16_777_215,
        TypeCode::LongBlob => u32::MAX as usize,
        _ => 1,
    };
    match usize::try_from(ty.flen) {
        // For BLOB and TEXT, the declared length is only a hint. The type itself determines the limit in
        // bytes.
        Ok(flen) if !ty.is_blob() => flen,
        _ => own,
    }
}

impl ColumnConverter<'_> {
    fn out_of_range(&self) -> Result<()> {
        self.ctx
            .lossy(Error::out_of_range(self.column, self.ctx.row_number()))
    }

    fn truncated(&self) -> Result<()> {
        self.ctx
            .lossy(Error::data_truncated(self.column, self.ctx.row_number()))
    }

    /// Returns error 1366 (incorrect value for column).
    fn incorrect(&self, kind: &str, value: &Datum) -> Error {
        let text = value::shown(&value::to_text(value));
        Error::incorrect_value_for_column(kind, text, self.column, self.ctx.row_number())
    }

    /// Reports an invalid temporal value: as error 1292 in strict mode, and otherwise as warning 1264 (out of
    /// range) or 1265 (truncated).
    fn misfit_time(&self, kind: &str, value: &Datum, is_out_of_range: bool) -> Result<()> {
        if !self.ctx.is_strict() {
            return if is_out_of_range {
                self.out_of_range()
            } else {
                self.truncated()
            };
        }
        let text = value::shown(&value::to_text(value));
        Err(Error::incorrect_time_for_column(
            kind,
            text,
            self.column,
            self.ctx.row_number(),
        ))
    }

    /// Truncates the fraction of a floating-point value, and of a decimal assigned to an ENUM or SET. Other
    /// values are returned unchanged and rounded later.
    fn whole(&self, value: &Datum) -> Datum {
        match value {
            Datum::Float(number) => Datum::Double(f64::from(*number).trunc()),
            Datum::Double(number) => Datum::Double(number.trunc()),
            Datum::Decimal(number) if matches!(self.ty.tp, TypeCode::Enum | TypeCode::Set) => {
                Datum::Decimal(number.truncate_to(0))
            }
            other => other.clone(),
        }
    }

    /// Parses the leading number of a string as a decimal. Reports trailing garbage as 1265 (data truncated),
    /// and a string with no number as 1366 (incorrect value).
    fn number_of_text(&self, text: &Bytes, kind: &str) -> Result<Decimal> {
        let parsed = Decimal::parse_prefix(text);
        if parsed.consumed == 0 || !parsed.complete && kind == "decimal" && self.ctx.is_strict() {
            self.ctx
                .lossy(self.incorrect(kind, &Datum::Bytes(text.clone())))?;
        } else if !parsed.complete {
            self.truncated()?;
        }
        if parsed.overflow {
            self.out_of_range()?;
        }
        Ok(parsed.value)
    }

    fn int(&self, value: &Datum) -> Result<Datum> {
        let number = match value {
            Datum::Int(n) => i128::from(*n),
            Datum::UInt(n) => i128::from(*n),
            Datum::Bytes(b) => match fast_path::integer(b) {
                Some(n) => n.into(),
                None => value::to_i128(&Datum::Decimal(self.number_of_text(b, "integer")?), self.ctx)?,
            },
            other => value::to_i128(other, self.ctx)?,
        };
        let (least, greatest) = int_limits(self.ty);
        if number < least || number > greatest || least == 0 && is_negative_decimal(value) {
            self.out_of_range()?;
        }
        let number = number.clamp(least, greatest);
        Ok(if self.ty.is_unsigned() {
            Datum::UInt(number as u64)
        } else {
            Datum::Int(number as i64)
        })
    }

    fn year(&self, value: &Datum) -> Result<Datum> {
        let number = match value {
            Datum::Bytes(b) => {
                let d = self.number_of_text(b, "integer")?;
                value::to_i64(&Datum::Decimal(d), self.ctx)?
            }
            Datum::Time(_) | Datum::Duration(_) => cast::year_of(value, self.ctx)?,
            other => value::to_i64(&self.whole(other), self.ctx)?,
        };
        let as_text = matches!(value, Datum::Bytes(text) if cast::is_short_year(text));
        let is_outside = match value {
            Datum::Float(_) | Datum::Double(_) => !(0.0..=2155.0).contains(&value::to_f64(value, self.ctx)?),
            other => is_negative_decimal(other),
        };
        match cast::year(number, as_text).filter(|_| !is_outside) {
            Some(year) => Ok(Datum::Int(year)),
            None => {
                self.out_of_range()?;
                Ok(Datum::Int(0))
            }
        }
    }

    fn real(&self, value: &Datum) -> Result<Datum> {
        let mut number = match value {
            Datum::Bytes(b) => {
                let (number, used) = value::double_prefix(b);
                if used == 0 || !b[used..].iter().all(u8::is_ascii_whitespace) {
                    self.truncated()?;
                }
                number
            }
            other => value::to_f64(other, self.ctx)?,
        };
        if self.ty.is_unsigned() && number < 0.0 {
            self.out_of_range()?;
            number = 0.0;
        }
        // `FLOAT(M,D)` rounds to D fractional digits and allows M digits in total.
        if self.ty.is_rounded_float() {
            number = self.ty.round_float(number);
            let limit = 10f64.powi(self.ty.flen - self.ty.decimal) - 1.0 / 10f64.powi(self.ty.decimal);
            if number.abs() > limit {
                self.out_of_range()?;
                number = limit.copysign(number);
            }
        }
        if self.is_float() {
            if number.abs() > f64::from(f32::MAX) {
                self.out_of_range()?;
                number = f64::from(f32::MAX).copysign(number);
            }
            return Ok(Datum::Float(number as f32));
        }
        Ok(Datum::Double(number))
    }

    fn is_float(&self) -> bool {
        self.ty.tp == TypeCode::Float
    }

    fn decimal(&self, value: &Datum) -> Result<Datum> {
        let exact = match value {
            Datum::Bytes(b) => self.number_of_text(b, "decimal")?,
            other => value::to_decimal(other, self.ctx)?,
        };
        let precision = if self.ty.flen > 0 {
            self.ty.flen.min(types::MAX_DECIMAL_PRECISION)
        } else {
            10
        } as u8;
        let scale = self.ty.decimal.clamp(0, types::MAX_DECIMAL_SCALE) as u8;
        if self.ty.is_unsigned() && exact.is_negative() {
            self.out_of_range()?;
            return Ok(Datum::Decimal(Decimal::ZERO.with_scale(scale)));
        }
        match exact.fit(precision, scale) {
            Ok(fitted) => {
                if fitted != exact {
                    self.ctx
                        .note(Error::data_truncated(self.column, self.ctx.row_number()));
                }
                Ok(Datum::Decimal(fitted))
            }
            Err(_) => {
                self.out_of_range()?;
                let max = Decimal::max_value(precision, scale);
                Ok(Datum::Decimal(if exact.is_negative() {
                    max.negated()
                } else {
                    max
                }))
            }
        }
    }

    fn time(&self, value: &Datum) -> Result<Datum> {
        let kind = match self.ty.tp {
            TypeCode::Date => TimeKind::Date,
            TypeCode::Timestamp => TimeKind::Timestamp,
            _ => TimeKind::DateTime,
        };
        let fsp = self.ty.decimal.clamp(0, 6) as u8;
        let name = if kind == TimeKind::Date {
            "date"
        } else {
            "datetime"
        };
        let mode = self.ctx.sql_mode;
        let flags = value::date_flags(mode);
        let parsed = self.parse_time(
            &value::for_parsing(value, self.ctx),
            kind,
            value::parsed_fsp(fsp, self.ctx),
        );
        let time = match parsed {
            Some((time, truncated)) => {
                if truncated {
                    self.misfit_time(name, value, false)?;
                }
                let time = time.with_kind(kind);
                if kind == TimeKind::Date {
                    time
                } else {
                    time.truncate_to_fsp(fsp)
                }
            }
            None => {
                let has_fields = matches!(value, Datum::Bytes(text) if Time::has_fields_of_date(text));
                self.misfit_time(name, value, has_fields)?;
                return Ok(Datum::Time(Time::zero(kind, fsp)));
            }
        };
        let fits = time.check(flags).is_ok()
            && (kind != TimeKind::Timestamp || time.check_timestamp_range(&self.ctx.time_zone).is_ok());
        if !fits {
            self.misfit_time(name, value, true)?;
            let skipped = match kind {
                TimeKind::Timestamp => time.after_skipped(&self.ctx.time_zone),
                _ => None,
            };
            return Ok(Datum::Time(skipped.unwrap_or_else(|| Time::zero(kind, fsp))));
        }
        Ok(Datum::Time(time))
    }

    /// Converts `value` to a date or datetime without rejecting irregular dates, such as zero dates. Also
    /// returns whether trailing input was ignored.
    fn parse_time(&self, value: &Datum, kind: TimeKind, fsp: u8) -> Option<(Time, bool)> {
        let flags = value::reading_flags(self.ctx.sql_mode);
        match value {
            Datum::Bytes(b) => {
                let parsed = Time::parse(b, TimeKind::DateTime, fsp, flags).ok()?;
                // A string with a UTC offset goes through `to_time_of`, which converts it to the session time
                // zone.
                if parsed.offset_seconds.is_some() {
                    let time = value::to_time_of(value, kind, fsp, flags, self.ctx).ok()??;
                    return Some((time, parsed.truncated));
                }
                Some((parsed.time, parsed.truncated))
            }
            // A time in the last half second of a day rounds up to the next day, even for a DATE column.
            Datum::Time(t) => Some((t.round_to_fsp(fsp).ok()?.with_kind(kind), false)),
            Datum::Int(n) => Some((Time::from_number(*n, kind, fsp, flags).ok()?, false)),
            Datum::UInt(n) => Some((
                Time::from_number(i64::try_from(*n).ok()?, kind, fsp, flags).ok()?,
                false,
            )),
            Datum::Decimal(d) => Some((Time::from_decimal(d, kind, fsp, flags).ok()?, false)),
            Datum::Float(_) | Datum::Double(_) => {
                let d = value::to_decimal(value, self.ctx).ok()?;
                Some((Time::from_decimal(&d, kind, fsp, flags).ok()?, false))
            }
            Datum::Duration(_) => Some((value::to_time_of(value, kind, fsp, flags, self.ctx).ok()??, false)),
            _ => None,
        }
    }

    fn duration(&self, value: &Datum) -> Result<Datum> {
        let fsp = self.ty.decimal.clamp(0, 6) as u8;
        let (value, read_fsp) = (
            &*value::for_parsing(value, self.ctx),
            value::parsed_fsp(fsp, self.ctx),
        );
        let truncated = |time: Duration| Ok(Datum::Duration(time.truncate_to_fsp(fsp)));
        let parsed = match value {
            Datum::Bytes(b) => Duration::parse(b, read_fsp),
            Datum::Int(n) => Duration::from_number(*n, read_fsp),
            Datum::UInt(n) => Duration::from_number(i64::try_from(*n).unwrap_or(i64::MAX), read_fsp),
            Datum::Duration(d) => return truncated(d.round_to_fsp(read_fsp)),
            Datum::Time(t) => return truncated(t.time_of_day().round_to_fsp(read_fsp)),
            other => Duration::from_decimal(&value::to_decimal(other, self.ctx)?, read_fsp),
        };
        match parsed {
            Ok(parsed) => {
                if parsed.overflow || parsed.truncated {
                    self.misfit_time("time", value, parsed.overflow)?;
                }
                truncated(parsed.duration)
            }
            // A number beyond the TIME range is clamped to the limit, even if its minutes or seconds are
            // invalid.
            Err(_)
                if !matches!(value, Datum::Bytes(_))
                    && value::to_f64(value, self.ctx)?.abs() > 8_385_959.0 =>
            {
                self.misfit_time("time", value, true)?;
                let beyond = value::to_f64(value, self.ctx)?.signum() as i64 * i64::MAX;
                Ok(Datum::Duration(Duration::from_micros_saturating(beyond, fsp).0))
            }
            Err(_) => {
                if !matches!(value, Datum::Bytes(text) if text.is_empty()) {
                    self.misfit_time("time", value, false)?;
                }
                Ok(Datum::Duration(Duration::from_micros(0, fsp)?))
            }
        }
    }

    fn bits(&self, value: &Datum) -> Result<Datum> {
        let width = self.ty.flen.clamp(1, 64) as u32;
        let all = if width == 64 {
            u64::MAX
        } else {
            (1u64 << width) - 1
        };
        let (bits, fits) = match value {
            Datum::Bytes(b) => {
                let significant = b
                    .iter()
                    .position(|byte| *byte != 0)
                    .map_or(&b[..0], |at| &b[at..]);
                (value::bits_of_bytes(significant), significant.len() <= 8)
            }
            Datum::Bit(n) | Datum::UInt(n) => (*n, true),
            // A negative decimal is out of range, whereas a negative integer is stored as its two's
            // complement bits.
            Datum::Decimal(number) if number.is_negative() => {
                self.out_of_range()?;
                (0, true)
            }
            Datum::Json(document) => return self.bits(&Datum::Bytes(document.to_string().into())),
            // A DATE is converted as the datetime at midnight, YYYYMMDD000000.
            Datum::Time(t) if t.kind() == TimeKind::Date => (t.to_number() as u64 * 1_000_000, true),
            other => (value::to_bits(&self.whole(other), self.ctx)?, true),
        };
        if !fits || bits & !all != 0 {
            self.ctx
                .lossy(Error::data_too_long(self.column, self.ctx.row_number()))?;
            return Ok(Datum::Bit(all));
        }
        Ok(Datum::Bit(bits))
    }

    fn json(&self, value: Datum, from: &FieldType) -> Result<Datum> {
        match value {
            Datum::Json(_) => Ok(value),
            Datum::Bytes(b) => {
                if from.collation.is_binary() && types::eval_type(from) == EvalType::String {
                    return Err(Error::invalid_json_charset("binary"));
                }
                let _room = json::room_for_nodes(&b, true, self.ctx)?;
                json::parse(&b)
                    .map(Datum::Json)
                    .map_err(|f| Error::invalid_json_text(f.detail, f.position, self.column))
            }
            other => json::from_datum(&other).map(Datum::Json),
        }
    }

    /// Formats a non-string value for storage in this string column.
    fn text_of(&self, value: &Datum, from: &FieldType) -> Result<Bytes> {
        Ok(match value {
            // Store all digits of a quotient, including those beyond its type's scale.
            Datum::Decimal(d) => d.to_string().into(),
            Datum::Double(number) => self.text_of_double(*number)?,
            Datum::Float(number) if !self.ty.is_blob() => self.text_of_double(f64::from(*number))?,
            // Store BIT, YEAR and ZEROFILL values as plain numbers, not in their display format.
            Datum::Bit(n) if !self.ty.is_blob() => n.to_string().into(),
            Datum::Int(n) => n.to_string().into(),
            Datum::UInt(n) => n.to_string().into(),
            _ => value::text_of(value, from),
        })
    }

    /// Formats a double with as many digits as fit in the column. If the number cannot fit at all, strict
    /// mode raises an error.
    fn text_of_double(&self, number: f64) -> Result<Bytes> {
        let max = max_length(self.ty);
        let (text, fits) = format_double_within(number, max);
        if !fits && self.ctx.is_strict() {
            return Err(Error::data_too_long(self.column, self.ctx.row_number()));
        }
        if !fits && text.len() <= max {
            self.truncated()?;
        }
        Ok(text.into())
    }

    fn text(&self, value: Datum, from: &FieldType) -> Result<Datum> {
        let mut text = match value {
            Datum::Bytes(_) if from.fixed_binary().is_some() && self.ty.collation.is_binary() => {
                value::binary_of(&value, from)
            }
            Datum::Bytes(text) => text,
            other => self.text_of(&other, from)?,
        };
        let binary = self.ty.collation.is_binary();
        text = match binary {
            true => value::in_own_bytes(text, from),
            false => self.checked_charset(text, from)?,
        };
        let max = max_length(self.ty);
        // A TEXT limit counts bytes in the column's character set, not in the internal encoding. For a
        // single-byte character set, that means counting characters.
        let by_bytes = binary || self.ty.is_blob() && self.ty.charset().max_len > 1;
        let end = if by_bytes && text.len() > max && !self.ty.charset().is_kept() {
            encoded_prefix_len(&text, self.ty.charset(), max).max(max)
        } else if by_bytes || text.len() <= max {
            text.len().min(max)
        } else {
            // The limit is in characters, so find the byte offset of the first character that does not fit.
            let starts = (0..text.len()).filter(|at| text[*at] & 0xC0 != 0x80);
            starts.take(max + 1).nth(max).unwrap_or(text.len())
        };
        if end < text.len() {
            text = self.cut(text, end, by_bytes)?;
        }
        if self.ty.tp == TypeCode::String {
            if binary {
                // BINARY(n) is always n bytes long.
                if text.len() < max {
                    let mut padded = text.to_vec();
                    padded.resize(max, 0);
                    text = padded.into();
                }
            } else {
                // CHAR(n) is stored without trailing spaces.
                let end = text.iter().rposition(|b| *b != b' ').map_or(0, |at| at + 1);
                text = text.slice(..end);
            }
        }
        Ok(Datum::Bytes(text))
    }

    fn cut(&self, text: Bytes, mut end: usize, by_bytes: bool) -> Result<Bytes> {
        let binary = self.ty.collation.is_binary();
        while by_bytes && !binary && end > 0 && text[end] & 0xC0 == 0x80 {
            end -= 1;
        }
        let row = self.ctx.row_number();
        if !binary && text[end..].iter().all(|b| *b == b' ') {
            // Truncating only trailing spaces is never an error. It adds a note, except for CHAR.
            if self.ty.tp != TypeCode::String {
                self.ctx.note(Error::data_truncated(self.column, row));
            }
        } else if self.ctx.is_strict() {
            return Err(Error::data_too_long(self.column, row));
        } else {
            self.ctx.warn(Error::data_truncated(self.column, row));
        }
        Ok(text.slice(..end))
    }

    /// Validates `text` against the column's character set. Reports 1366 (incorrect value) for invalid or
    /// unrepresentable characters.
    fn checked_charset(&self, text: Bytes, from: &FieldType) -> Result<Bytes> {
        let charset = self.ty.charset();
        let is_bytes = || from.collation.is_binary() && types::eval_type(from) == EvalType::String;
        let text = match charset.is_kept() || !is_bytes() {
            true => text,
            // A binary string is interpreted as being encoded in the column's character set.
            false => cast::characters(&text, charset).unwrap_or(text),
        };
        if text.is_ascii() {
            return Ok(text);
        }
        let bad_from = match std::str::from_utf8(&text) {
            Ok(s) => s
                .char_indices()
                .find(|(_, c)| !charset.holds(*c))
                .map(|(at, _)| at),
            Err(e) => Some(e.valid_up_to()),
        };
        let Some(at) = bad_from else {
            return Ok(text);
        };
        let shown: String = text[at..].iter().take(6).map(|b| format!("\\x{b:02X}")).collect();
        let more = if text.len() > at + 6 { "..." } else { "" };
        self.ctx.lossy(Error::incorrect_value_for_column(
            "string",
            format!("{shown}{more}"),
            self.column,
            self.ctx.row_number(),
        ))?;
        Ok(match std::str::from_utf8(&text) {
            Ok(_) => cast::narrow(text, charset),
            // The string is cut at the first invalid byte, because the rest cannot be decoded reliably.
            Err(_) => text.slice(..at),
        })
    }
}
