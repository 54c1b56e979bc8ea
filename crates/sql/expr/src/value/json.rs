//! JSON values from and to the other kinds.

use std::cmp::Ordering;

use ilmenite_base::memory::{Held, LARGE_VALUE_BYTES};
use ilmenite_error::{Error, Result};
use ilmenite_types::{DateFlags, Datum, Duration, FieldType, Json, JsonKind, Time, TimeKind, TypeCode};

use super::text::{text_of, to_text};
use crate::context::EvalContext;
use crate::types;

/// The order of two values of which one at least is JSON; the other counts as a scalar.
pub(crate) fn compare(l: &Datum, r: &Datum) -> Result<Ordering> {
    let order = |l: &Json, r: &Json| l.root().compare(&r.root());
    match (l, r) {
        (Datum::Json(l), Datum::Json(r)) => Ok(order(l, r)),
        (Datum::Json(l), other) => Ok(order(l, &from_datum(other)?)),
        (other, Datum::Json(r)) => Ok(order(&from_datum(other)?, r)),
        _ => Err(Error::bug("neither side of a JSON comparison is JSON")),
    }
}

pub(crate) fn unquoted(j: &Json) -> String {
    j.root().unquoted()
}

/// A document as a moment, or as a time of day: what was one when it was put in, or a text that is one and nothing else.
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

/// What a document is to arithmetic: the value that it holds. `None`: null, a container, bytes.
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

/// A value as a JSON scalar; texts become JSON strings, and JSON stays what it is.
pub(crate) fn from_datum(value: &Datum) -> Result<Json> {
    Ok(match value {
        Datum::Null => Json::null(),
        Datum::Int(n) => Json::int(*n),
        Datum::UInt(n) | Datum::Enum(n) | Datum::Set(n) => Json::uint(*n),
        Datum::Float(f) => Json::double(f64::from(*f))?,
        Datum::Double(d) => Json::double(*d)?,
        // A sum of integers is one.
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

/// As `from_datum`, by the value's type: bytes are not taken for text, and members of ENUM and SET are their names.
pub(crate) fn of_type(value: &Datum, ty: &FieldType) -> Result<Json> {
    match value {
        Datum::Enum(_) | Datum::Set(_) => from_datum(&Datum::Bytes(text_of(value, ty))),
        Datum::Bytes(b) if ty.collation.is_binary() && types::eval_type(ty) == types::EvalType::String => {
            let code = match ty.tp {
                TypeCode::VarString => TypeCode::Varchar,
                other => other,
            };
            Ok(Json::opaque(code, b))
        }
        // All bytes of the column, zeros at the front as well.
        Datum::Bit(_) => Ok(Json::opaque(TypeCode::Bit, &text_of(value, ty))),
        other => from_datum(other),
    }
}

/// Memory for a document while it is taken apart, as reading and changing one does: each value is a node then, be it `1`. Small ones
/// are not counted.
pub(crate) fn room_for_nodes(document: &[u8], is_text: bool, ctx: &EvalContext) -> Result<Option<Held>> {
    const NODE_BYTES: u64 = 64;
    if document.len() < LARGE_VALUE_BYTES {
        return Ok(None);
    }
    let nodes = match is_text {
        true => document
            .iter()
            .filter(|b| matches!(b, b',' | b'[' | b'{' | b':'))
            .count() as u64,
        // An element has five bytes at least, and what is not an element is text.
        false => document.len() as u64 / 10,
    };
    Ok(Some(ctx.memory.hold(nodes * NODE_BYTES + document.len() as u64)?))
}

/// Where in a text JSON stops being JSON, and why.
pub(crate) struct Fault {
    pub(crate) detail: String,
    pub(crate) position: usize,
}

/// JSON text as JSON.
pub(crate) fn parse(text: &[u8]) -> Result<Json, Fault> {
    Json::parse(text).map_err(|e| {
        // The parser of the codec reports the text only; where it stops is what people look for.
        match serde_json::from_slice::<serde::de::IgnoredAny>(text) {
            Err(fault) => Fault {
                detail: "Invalid value.".into(),
                position: if fault.is_eof() {
                    text.len()
                } else {
                    offset_of(text, fault.line(), fault.column())
                },
            },
            Ok(_) => Fault {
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

/// CAST(x AS JSON): texts are parsed, other values become scalars.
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
