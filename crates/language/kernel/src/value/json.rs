//! Conversions between JSON and other value types.

use std::cmp::Ordering;

use ilmenite_base::memory::{LARGE_VALUE_BYTES, MemoryReservation};
use ilmenite_error::{Error, Result};
use ilmenite_spatial::{GeoJsonOutput, Geometry};
use ilmenite_types::{DateFlags, Datum, Duration, FieldType, Json, JsonKind, Time, TimeKind, TypeCode};

use super::text::{text_of, to_text};
use crate::context::EvalContext;
use crate::types;

/// Compares two values, at least one of which is JSON. A non-JSON value is converted to a JSON scalar.
pub(crate) fn compare(l: &Datum, r: &Datum) -> Result<Ordering> {
    let order = |l: &Json, r: &Json| l.root().compare(&r.root());
    match (l, r) {
        (Datum::Json(l), Datum::Json(r)) => Ok(order(l, r)),
        (Datum::Json(l), other) => Ok(order(l, &from_datum(other)?)),
        (other, Datum::Json(r)) => Ok(order(&from_datum(other)?, r)),
        _ => Err(Error::bug("neither side of a JSON comparison is JSON")),
    }
}

pub fn unquoted(j: &Json) -> String {
    j.root().unquoted()
}

/// Converts a JSON scalar to a datetime, or to a TIME if `of_day` is set. Accepts a JSON temporal value of
/// that kind, or a string that parses completely as that kind.
pub(crate) fn as_time(document: &Json, of_day: bool) -> Option<Datum> {
    match document.root().kind() {
        JsonKind::Time(moment) if !of_day => Some(Datum::Time(moment)),
        JsonKind::Duration(time) if of_day => Some(Datum::Duration(time)),
        JsonKind::String(text) => {
            let bytes = text.as_bytes();
            let is_one = if of_day {
                let is_shown = text.contains(':') || Duration::is_in_moment(bytes);
                is_shown && Duration::parse(bytes, 6).is_ok_and(|read| !read.truncated && !read.overflow)
            } else {
                let read = Time::parse(bytes, TimeKind::DateTime, 6, DateFlags::ZEROS);
                read.is_ok_and(|read| !read.truncated)
            };
            is_one.then(|| Datum::Bytes(text.to_owned().into()))
        }
        _ => None,
    }
}

/// Returns the scalar that a JSON document contributes to arithmetic. Returns `None` for JSON null, arrays,
/// objects, and temporal and opaque values.
pub(crate) fn as_number(document: &Json) -> Option<Datum> {
    Some(match document.root().kind() {
        JsonKind::Bool(b) => Datum::Int(b.into()),
        JsonKind::Int(n) => Datum::Int(n),
        JsonKind::UInt(n) => Datum::UInt(n),
        JsonKind::Double(n) => Datum::Double(n),
        JsonKind::Decimal(n) => Datum::Decimal(n),
        JsonKind::String(text) => Datum::Bytes(text.to_owned().into()),
        JsonKind::Time(_) | JsonKind::Duration(_) => return None,
        JsonKind::Null | JsonKind::Opaque(..) | JsonKind::Array | JsonKind::Object => return None,
    })
}

/// Converts a value to a JSON scalar. Strings become JSON strings, and JSON values are unchanged.
pub fn from_datum(value: &Datum) -> Result<Json> {
    Ok(match value {
        Datum::Null => Json::null(),
        Datum::Int(n) => Json::int(*n),
        Datum::UInt(n) | Datum::Enum(n) | Datum::Set(n) => Json::uint(*n),
        Datum::Float(f) => Json::double(f64::from(*f))?,
        Datum::Double(d) => Json::double(*d)?,
        // A decimal without a fraction, such as a SUM of integers, becomes a JSON integer.
        Datum::Decimal(d) if d.scale() == 0 => match (d.to_i64(), d.to_u64()) {
            (Ok(n), _) => Json::int(n),
            (_, Ok(n)) => Json::uint(n),
            _ => Json::decimal(d),
        },
        Datum::Decimal(d) => Json::decimal(d),
        Datum::Bytes(b) => match std::str::from_utf8(b) {
            Ok(s) => Json::string(s),
            Err(_) => Json::opaque(TypeCode::Blob, b),
        },
        Datum::Time(t) => Json::time(t),
        Datum::Duration(d) => Json::duration(d),
        Datum::Bit(_) => Json::opaque(TypeCode::Bit, &to_text(value)),
        Datum::Json(j) => j.clone(),
    })
}

/// Works like `from_datum`, but takes the SQL type into account: geometries become GeoJSON, other binary
/// strings become opaque values, and ENUM and SET values become their names.
pub fn of_type(value: &Datum, ty: &FieldType) -> Result<Json> {
    match value {
        Datum::Enum(_) | Datum::Set(_) => from_datum(&Datum::Bytes(text_of(value, ty))),
        Datum::Bytes(stored) if ty.is_geometry() => {
            Geometry::decode(stored, &"st_asgeojson")?.to_geojson(GeoJsonOutput::default())
        }
        Datum::Bytes(b) if ty.collation.is_binary() && types::eval_type(ty) == types::EvalType::String => {
            let code = match ty.tp {
                TypeCode::VarString => TypeCode::Varchar,
                other => other,
            };
            Ok(Json::opaque(code, b))
        }
        // Keep the column's full width, including leading zero bytes.
        Datum::Bit(_) => Ok(Json::opaque(TypeCode::Bit, &text_of(value, ty))),
        other => from_datum(other),
    }
}

/// Reserves memory for the tree that is built when a document is parsed or modified. Every value takes a
/// whole node, however short its text. Small documents are not tracked.
pub fn room_for_nodes(
    document: &[u8],
    is_text: bool,
    ctx: &EvalContext,
) -> Result<Option<MemoryReservation>> {
    const NODE_BYTES: u64 = 64;
    if document.len() < LARGE_VALUE_BYTES {
        return Ok(None);
    }
    let nodes = match is_text {
        true => document
            .iter()
            .filter(|b| matches!(b, b',' | b'[' | b'{' | b':'))
            .count() as u64,
        // Estimate one tree node per ten bytes of a binary JSON document. An element takes at least five
        // bytes, and the rest of the document is string data.
        false => document.len() as u64 / 10,
    };
    Ok(Some(ctx.memory.hold(nodes * NODE_BYTES + document.len() as u64)?))
}

/// A JSON syntax error, with its byte offset in the input.
pub struct JsonSyntaxError {
    pub detail: String,
    pub position: usize,
}

/// Parses JSON text.
pub fn parse(text: &[u8]) -> Result<Json, JsonSyntaxError> {
    Json::parse(text).map_err(|e| {
        // `Json::parse` does not report the error position, which users need, so parse again with
        // `serde_json` to find it.
        match serde_json::from_slice::<serde::de::IgnoredAny>(text) {
            Err(fault) => JsonSyntaxError {
                detail: "Invalid value.".into(),
                position: if fault.is_eof() {
                    text.len()
                } else {
                    offset_of(text, fault.line(), fault.column())
                },
            },
            Ok(_) => JsonSyntaxError {
                detail: e.to_string(),
                position: 0,
            },
        }
    })
}

fn offset_of(text: &[u8], line: usize, column: usize) -> usize {
    let before: usize = text
        .split_inclusive(|b| *b == b'\n')
        .take(line.saturating_sub(1))
        .map(<[u8]>::len)
        .sum();
    (before + column.saturating_sub(1)).min(text.len())
}

/// Implements `CAST(x AS JSON)`. Strings are parsed, and other values become JSON scalars.
pub(crate) fn parse_datum(x: &Datum, from: &FieldType, ctx: &EvalContext) -> Result<Datum> {
    let is_text = types::eval_type(from) == types::EvalType::String;
    match x {
        Datum::Bytes(b) if is_text && !from.collation.is_binary() => {
            let _room = room_for_nodes(b, true, ctx)?;
            parse(b)
                .map(Datum::Json)
                .map_err(|f| Error::invalid_json_text_in_param(1, "cast_as_json", f.detail, f.position))
        }
        other => of_type(other, from).map(Datum::Json),
    }
}
