//! The wire encoding of SQL values: column definitions, text rows, binary rows and prepared statement
//! parameters.
//!
//! See MySQL internals, "Text Protocol" and "Binary Protocol Value".

use std::sync::Arc;

use ilmenite_plan::ResultColumn;
use ilmenite_types::{
    Charset, Collation, DateFlags, Datum, Decimal, Duration, FieldFlags, FieldType, Time, TimeKind, TypeCode,
};

use crate::packet::{MalformedPacket, Reader, put_lenenc_bytes, put_lenenc_int};

/// The `decimals` value that MySQL reports for FLOAT and DOUBLE without a scale. It means that the number of
/// digits varies.
const NOT_FIXED_DECIMALS: u8 = 31;
/// The protocol's type code of all geometry types.
const GEOMETRY_TYPE: u8 = 255;

/// Returns the type code sent to the client. All BLOB types share one code, VARCHAR is sent as `VAR_STRING`,
/// and ENUM and SET are sent as `STRING`.
fn wire_type(tp: TypeCode) -> TypeCode {
    match tp {
        TypeCode::TinyBlob | TypeCode::MediumBlob | TypeCode::LongBlob => TypeCode::Blob,
        TypeCode::Varchar => TypeCode::VarString,
        TypeCode::Enum | TypeCode::Set => TypeCode::String,
        other => other,
    }
}

fn is_text(ft: &FieldType) -> bool {
    let textual = ft.is_string() || matches!(ft.tp, TypeCode::Enum | TypeCode::Set);
    textual && !ft.is_binary_string()
}

/// Returns the character set to which a column's values must be converted, or `None` if they can be sent as
/// stored. `collation` is the session's result collation, or `None` if each column is sent in its own
/// collation.
pub(crate) fn conversion(ft: &FieldType, collation: Option<Collation>) -> Option<&'static Charset> {
    let wanted = collation.filter(|collation| !collation.is_binary());
    let charset = wanted.unwrap_or(ft.collation).charset();
    let as_kept = charset.is_kept() && charset.holds_all_of(ft.charset());
    (is_text(ft) && !as_kept).then_some(charset)
}

/// Appends a column definition. `collation` is the session's result collation, or `None` if each column is
/// sent in its own collation.
pub(crate) fn put_column(out: &mut Vec<u8>, column: &ResultColumn, collation: Option<Collation>) {
    let ft = &column.field_type;
    let names = collation.map(Collation::charset);
    let names = names.filter(|charset| !charset.keeps_all());
    // The catalog name is never converted to the result character set, because drivers compare its bytes.
    put_lenenc_bytes(out, b"def");
    for part in [
        &column.schema,
        &column.table,
        &column.original_table,
        &column.name,
        &column.original_name,
    ] {
        match names {
            Some(charset) => put_lenenc_bytes(out, &charset.encode(part.as_bytes())),
            None => put_lenenc_bytes(out, part.as_bytes()),
        }
    }
    put_lenenc_int(out, 12);
    let own = match is_text(ft) {
        true => collation.unwrap_or(ft.collation),
        false => Collation::BINARY,
    };
    out.extend_from_slice(&own.id().to_le_bytes());
    out.extend_from_slice(&display_bytes(ft, own).to_le_bytes());
    // A VECTOR is sent as a BLOB, because drivers for MySQL 8 fail on its type code.
    out.push(if ft.is_geometry() {
        GEOMETRY_TYPE
    } else {
        wire_type(ft.tp) as u8
    });
    out.extend_from_slice(&(flags(column, !own.is_binary()).0 as u16).to_le_bytes());
    out.push(match ft.tp {
        TypeCode::Float | TypeCode::Double if ft.decimal < 0 => NOT_FIXED_DECIMALS,
        _ => ft.decimal.clamp(0, 31) as u8,
    });
    out.extend_from_slice(&[0, 0]);
}

fn flags(column: &ResultColumn, is_text: bool) -> FieldFlags {
    let ft = &column.field_type;
    let mut flags = ft.flags;
    flags.set(FieldFlags::NOT_NULL, column.never_null);
    let mut numeric = false;
    match ft.tp {
        TypeCode::Enum => flags.set(FieldFlags::ENUM, true),
        TypeCode::Set => flags.set(FieldFlags::SET, true),
        TypeCode::Json => flags.set(FieldFlags::BLOB, true),
        TypeCode::Year => {
            flags.set(FieldFlags::UNSIGNED | FieldFlags::ZEROFILL, true);
            numeric = true;
        }
        TypeCode::Bit => {
            flags.set(FieldFlags::UNSIGNED, true);
            numeric = true;
        }
        TypeCode::Float | TypeCode::Double | TypeCode::NewDecimal => numeric = true,
        _ if ft.is_blob() => flags.set(FieldFlags::BLOB, true),
        _ => numeric = ft.is_integer(),
    }
    // As in MySQL, computed numbers have the BINARY flag and numeric table columns do not. Unlike in MySQL,
    // text with a `_bin` collation does not have the flag. The flag makes some clients return bytes instead
    // of strings, which would affect most text in a store with TiDB's default collation.
    let is_column = !column.original_name.is_empty();
    flags.set(FieldFlags::BINARY, !(is_text || numeric && is_column));
    flags
}

/// Returns the column's display width in bytes, assuming the maximum character size of `collation`. A TEXT
/// column counts as holding one character per byte of its capacity.
fn display_bytes(ft: &FieldType, collation: Collation) -> u32 {
    ft.display_len().saturating_mul(collation.charset().max_len)
}

/// The columns of a result set and the target character set of each column. `charsets` is empty if no column
/// needs conversion.
#[derive(Default)]
pub(crate) struct ResultEncoding {
    pub columns: Arc<[ResultColumn]>,
    pub charsets: Vec<Option<&'static Charset>>,
}

impl ResultEncoding {
    fn charset(&self, at: usize) -> Option<&'static Charset> {
        self.charsets.get(at).copied().flatten()
    }
}

pub(crate) fn put_text_row(out: &mut Vec<u8>, row: &[Datum], sent: &ResultEncoding, scratch: &mut Vec<u8>) {
    for (at, (datum, column)) in row.iter().zip(&*sent.columns).enumerate() {
        put_text_value(out, datum, &column.field_type, sent.charset(at), scratch);
    }
}

fn put_text_value(
    out: &mut Vec<u8>,
    datum: &Datum,
    ft: &FieldType,
    charset: Option<&Charset>,
    scratch: &mut Vec<u8>,
) {
    let text = match datum {
        Datum::Null => return out.push(0xfb),
        Datum::Bytes(b) => &b[..],
        _ => {
            scratch.clear();
            datum.write_text(ft, scratch);
            &scratch[..]
        }
    };
    match charset {
        None => put_lenenc_bytes(out, text),
        Some(charset) => put_lenenc_bytes(out, &charset.encode(text)),
    }
}

pub(crate) fn put_binary_row(out: &mut Vec<u8>, row: &[Datum], sent: &ResultEncoding, scratch: &mut Vec<u8>) {
    out.push(0);
    let bitmap = out.len();
    out.resize(bitmap + (sent.columns.len() + 9) / 8, 0);
    for (i, (datum, column)) in row.iter().zip(&*sent.columns).enumerate() {
        if *datum == Datum::Null {
            out[bitmap + (i + 2) / 8] |= 1 << ((i + 2) % 8);
        } else {
            put_binary_value(out, datum, &column.field_type, sent.charset(i), scratch);
        }
    }
}

/// Converts a value to an integer, for a column whose declared type is an integer.
fn as_integer(datum: &Datum) -> i64 {
    match datum {
        Datum::Int(n) => *n,
        Datum::UInt(n) | Datum::Enum(n) | Datum::Set(n) | Datum::Bit(n) => *n as i64,
        Datum::Double(x) => x.round() as i64,
        Datum::Float(x) => x.round() as i64,
        other => {
            let text = other
                .to_text(&FieldType::new(TypeCode::VarString))
                .unwrap_or_default();
            std::str::from_utf8(&text)
                .ok()
                .and_then(|t| t.parse().ok())
                .unwrap_or(0)
        }
    }
}

fn as_double(datum: &Datum) -> f64 {
    match datum {
        Datum::Double(x) => *x,
        Datum::Float(x) => f64::from(*x),
        Datum::UInt(n) => *n as f64,
        Datum::Decimal(d) => d.to_f64(),
        other => as_integer(other) as f64,
    }
}

fn put_binary_value(
    out: &mut Vec<u8>,
    datum: &Datum,
    ft: &FieldType,
    charset: Option<&Charset>,
    scratch: &mut Vec<u8>,
) {
    match ft.tp {
        TypeCode::Tiny => out.push(as_integer(datum) as u8),
        TypeCode::Short | TypeCode::Year => out.extend_from_slice(&(as_integer(datum) as u16).to_le_bytes()),
        TypeCode::Long | TypeCode::Int24 => out.extend_from_slice(&(as_integer(datum) as u32).to_le_bytes()),
        TypeCode::LongLong => out.extend_from_slice(&as_integer(datum).to_le_bytes()),
        TypeCode::Float => out.extend_from_slice(&(as_double(datum) as f32).to_le_bytes()),
        TypeCode::Double => out.extend_from_slice(&as_double(datum).to_le_bytes()),
        TypeCode::Date | TypeCode::DateTime | TypeCode::Timestamp => match datum {
            Datum::Time(time) => put_binary_time(out, time),
            _ => out.push(0),
        },
        TypeCode::Duration => match datum {
            Datum::Duration(duration) => put_binary_duration(out, duration),
            _ => out.push(0),
        },
        _ => put_text_value(out, datum, ft, charset, scratch),
    }
}

fn put_binary_time(out: &mut Vec<u8>, t: &Time) {
    let date = [t.year() as u8, (t.year() >> 8) as u8, t.month(), t.day()];
    let clock = [t.hour(), t.minute(), t.second()];
    match (date == [0; 4], clock == [0; 3], t.microsecond()) {
        (true, true, 0) => out.push(0),
        (_, true, 0) => {
            out.push(4);
            out.extend_from_slice(&date);
        }
        (_, _, micros) => {
            out.push(if micros == 0 { 7 } else { 11 });
            out.extend_from_slice(&date);
            out.extend_from_slice(&clock);
            if micros != 0 {
                out.extend_from_slice(&micros.to_le_bytes());
            }
        }
    }
}

fn put_binary_duration(out: &mut Vec<u8>, d: &Duration) {
    let total = d.micros().unsigned_abs();
    if total == 0 {
        out.push(0);
        return;
    }
    let (seconds, micros) = (total / 1_000_000, (total % 1_000_000) as u32);
    out.push(if micros == 0 { 8 } else { 12 });
    out.push((d.micros() < 0) as u8);
    out.extend_from_slice(&((seconds / 86_400) as u32).to_le_bytes());
    out.extend_from_slice(&[
        (seconds / 3600 % 24) as u8,
        (seconds / 60 % 60) as u8,
        (seconds % 60) as u8,
    ]);
    if micros != 0 {
        out.extend_from_slice(&micros.to_le_bytes());
    }
}

/// A parameter's type as the client bound it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ParamType {
    pub code: u8,
    pub unsigned: bool,
}

impl ParamType {
    /// Returns whether the parameter is in the client's character set, which is true of all types except
    /// vectors, BLOBs and geometries.
    pub(crate) fn is_text(self) -> bool {
        !matches!(self.code, 242 | 249..=252 | GEOMETRY_TYPE)
    }
}

/// Reads one parameter value. The value is not converted here; the statement converts it as it would a
/// literal.
pub(crate) fn read_param(r: &mut Reader, param: ParamType) -> Result<Datum, MalformedPacket> {
    let int = |value: i64, unsigned_value: u64| match param.unsigned {
        true => Datum::UInt(unsigned_value),
        false => Datum::Int(value),
    };
    Ok(match param.code {
        6 => Datum::Null,
        1 => r.uint(1).map(|v| int(v as u8 as i8 as i64, v))?,
        2 | 13 => r.uint(2).map(|v| int(v as u16 as i16 as i64, v))?,
        3 | 9 => r.uint(4).map(|v| int(v as u32 as i32 as i64, v))?,
        8 => r.uint(8).map(|v| int(v as i64, v))?,
        4 => Datum::Float(f32::from_bits(r.uint(4)? as u32)),
        5 => Datum::Double(f64::from_bits(r.uint(8)?)),
        7 | 10 | 12 => read_time(r, param.code)?,
        11 => read_duration(r)?,
        0 | 246 => {
            let text = r.lenenc_bytes()?;
            let text = std::str::from_utf8(&text).map_err(|_| MalformedPacket)?;
            Datum::Decimal(Decimal::parse(text).map_err(|_| MalformedPacket)?)
        }
        15 | 16 | 242 | 245 | 247..=255 => Datum::Bytes(r.lenenc_bytes()?),
        _ => return Err(MalformedPacket),
    })
}

fn read_time(r: &mut Reader, code: u8) -> Result<Datum, MalformedPacket> {
    let n = r.u8()?;
    let (mut date, mut clock, mut micros) = ([0u64; 3], [0u64; 3], 0);
    if n >= 4 {
        date = [r.uint(2)?, r.uint(1)?, r.uint(1)?];
    }
    if n >= 7 {
        clock = [r.uint(1)?, r.uint(1)?, r.uint(1)?];
    }
    if n >= 11 {
        micros = r.uint(4)?;
    }
    let offset_minutes = if n == 13 { Some(r.uint(2)? as i16) } else { None };
    if !matches!(n, 0 | 4 | 7 | 11 | 13) {
        return Err(MalformedPacket);
    }
    let fields = [date[0], date[1], date[2], clock[0], clock[1], clock[2]].map(|n| n as u16);
    let kind = if code == 10 {
        TimeKind::Date
    } else {
        TimeKind::DateTime
    };
    let fsp = if micros != 0 { 6 } else { 0 };
    let time = Time::from_fields(kind, fields, micros as u32, fsp, DateFlags::ZEROS);
    let time = time.map_err(|_| MalformedPacket)?;
    Ok(match offset_minutes {
        None => Datum::Time(time),
        // Pass a time with a zone offset as a string in datetime literal syntax.
        Some(minutes) => {
            let (sign, minutes) = (if minutes < 0 { '-' } else { '+' }, minutes.unsigned_abs());
            Datum::Bytes(format!("{time}{sign}{:02}:{:02}", minutes / 60, minutes % 60).into())
        }
    })
}

fn read_duration(r: &mut Reader) -> Result<Datum, MalformedPacket> {
    let n = r.u8()?;
    if !matches!(n, 0 | 8 | 12) {
        return Err(MalformedPacket);
    }
    if n == 0 {
        return Duration::from_micros(0, 0)
            .map(Datum::Duration)
            .map_err(|_| MalformedPacket);
    }
    let negative = r.u8()? != 0;
    let days = r.uint(4)?;
    let (h, m, s) = (r.uint(1)?, r.uint(1)?, r.uint(1)?);
    let micros = if n == 12 { r.uint(4)? } else { 0 };
    let seconds = (((days * 24 + h) * 60 + m) * 60 + s) as i64;
    let total = seconds.saturating_mul(1_000_000).saturating_add(micros as i64);
    let signed = if negative { -total } else { total };
    Duration::from_micros(signed, if micros != 0 { 6 } else { 0 })
        .map(Datum::Duration)
        .map_err(|_| MalformedPacket)
}
