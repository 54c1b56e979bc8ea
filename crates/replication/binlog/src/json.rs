//! Converts JSON documents between MySQL's binary format and Ilmenite's.
//!
//! In MySQL's format, a container has a count, a size, the key entries, the value entries, the keys and the
//! values. These fields take two bytes in a small container and four in a large one. A value that fits into
//! its entry is stored there. Keys are sorted by length first.

use ilmenite_types::json::MAX_DEPTH;
use ilmenite_types::uvarint::{read_uvarint, write_uvarint};
use ilmenite_types::{Decimal, Json, JsonKind, JsonRef, JsonTree, Time, TimeKind, TypeCode};

use crate::cursor::{Cursor, narrow, put_uint};
use crate::error::{Error, Result};
use crate::temporal::{pack_duration, unpack_duration};

const SMALL_OBJECT: u8 = 0;
const LARGE_OBJECT: u8 = 1;
const SMALL_ARRAY: u8 = 2;
const LARGE_ARRAY: u8 = 3;
const LITERAL: u8 = 4;
const INT16: u8 = 5;
const UINT16: u8 = 6;
const INT32: u8 = 7;
const UINT32: u8 = 8;
const INT64: u8 = 9;
const UINT64: u8 = 10;
const DOUBLE: u8 = 11;
const STRING: u8 = 12;
const OPAQUE: u8 = 15;

fn is_inlined(kind: u8, field_len: usize) -> bool {
    matches!(kind, LITERAL | INT16 | UINT16) || (field_len == 4 && matches!(kind, INT32 | UINT32))
}

/// Decodes a document. MySQL reads an empty value as the JSON null.
pub(crate) fn decode(bytes: &[u8]) -> Result<JsonTree> {
    match bytes.split_first() {
        Some((kind, data)) => Decoder { budget: bytes.len() }.value(*kind, Cursor(data), 1),
        None => Ok(JsonTree::Null),
    }
}

struct Decoder {
    /// The number of bytes that entries and strings may still use. It bounds the work for a damaged document
    /// whose offsets refer to the same bytes many times.
    budget: usize,
}

impl Decoder {
    fn take<'a>(&mut self, input: &mut Cursor<'a>, len: usize) -> Result<&'a [u8]> {
        let budget = self.budget.checked_sub(len);
        self.budget =
            budget.ok_or_else(|| Error::corrupt("the values of a JSON document exceed its size"))?;
        input.take(len)
    }

    fn bytes<'a>(&mut self, mut input: Cursor<'a>) -> Result<&'a [u8]> {
        let (len, used) = read_uvarint(input.0)?;
        input.take(used)?;
        self.take(&mut input, narrow(len)?)
    }

    fn value(&mut self, kind: u8, mut input: Cursor<'_>, depth: usize) -> Result<JsonTree> {
        Ok(match kind {
            SMALL_OBJECT..=LARGE_ARRAY if depth > MAX_DEPTH => {
                return Err(Error::corrupt("a JSON document is nested too deeply"));
            }
            SMALL_OBJECT..=LARGE_ARRAY => self.container(kind, input, depth)?,
            LITERAL => match input.u8()? {
                0 => JsonTree::Null,
                1 => JsonTree::Bool(true),
                2 => JsonTree::Bool(false),
                other => return Err(Error::corrupt(format!("unknown JSON literal {other}"))),
            },
            INT16 => JsonTree::Int((input.u16()? as i16).into()),
            INT32 => JsonTree::Int((input.u32()? as i32).into()),
            INT64 => JsonTree::Int(input.u64()? as i64),
            UINT16 => JsonTree::UInt(input.uint(2)?),
            UINT32 => JsonTree::UInt(input.uint(4)?),
            UINT64 => JsonTree::UInt(input.u64()?),
            DOUBLE => match f64::from_bits(input.u64()?) {
                number if number.is_finite() => JsonTree::Double(number),
                _ => return Err(Error::corrupt("a JSON number is not finite")),
            },
            STRING => JsonTree::String(text(self.bytes(input)?)?),
            OPAQUE => {
                let code = input.u8()?;
                JsonTree::Typed(decode_opaque(code, self.bytes(input)?)?)
            }
            other => return Err(Error::corrupt(format!("unknown JSON type {other}"))),
        })
    }

    fn container(&mut self, kind: u8, whole: Cursor<'_>, depth: usize) -> Result<JsonTree> {
        let field_len = if matches!(kind, SMALL_OBJECT | SMALL_ARRAY) {
            2
        } else {
            4
        };
        let mut entries = whole;
        let count = entries.uint(field_len)?;
        let data = { whole }.take(narrow(entries.uint(field_len)?)?)?;
        let at = |offset: u64| -> Result<Cursor<'_>> {
            let mut rest = Cursor(data);
            rest.take(narrow(offset)?)?;
            Ok(rest)
        };
        let (mut keys, mut values) = (Vec::new(), Vec::new());
        let is_object = kind <= LARGE_OBJECT;
        for _ in 0..if is_object { count } else { 0 } {
            let mut entry = Cursor(self.take(&mut entries, field_len + 2)?);
            let mut key = at(entry.uint(field_len)?)?;
            keys.push(text(self.take(&mut key, entry.u16()?.into())?)?);
        }
        for _ in 0..count {
            let mut entry = Cursor(self.take(&mut entries, 1 + field_len)?);
            let kind = entry.u8()?;
            let input = if is_inlined(kind, field_len) {
                entry
            } else {
                at(entry.uint(field_len)?)?
            };
            values.push(self.value(kind, input, depth + 1)?);
        }
        Ok(match is_object {
            true => JsonTree::Object(keys.into_iter().zip(values).collect()),
            false => JsonTree::Array(values),
        })
    }
}

fn text(bytes: &[u8]) -> Result<String> {
    String::from_utf8(bytes.to_vec()).map_err(|_| Error::corrupt("a JSON string is not valid UTF-8"))
}

fn decode_opaque(code: u8, bytes: &[u8]) -> Result<Json> {
    let code =
        TypeCode::try_from(code).map_err(|_| Error::Unsupported(format!("column type {code} in JSON")))?;
    let time = |kind, fsp| Ok(Json::time(&Time::from_packed(Cursor(bytes).u64()?, kind, fsp)?));
    match code {
        TypeCode::NewDecimal => Ok(Json::decimal(&Decimal::decode(bytes)?.0)),
        TypeCode::Date => time(TimeKind::Date, 0),
        TypeCode::DateTime => time(TimeKind::DateTime, 6),
        TypeCode::Timestamp => time(TimeKind::Timestamp, 6),
        TypeCode::Duration => Ok(Json::duration(&unpack_duration(
            Cursor(bytes).u64()? as i64,
            24,
            1,
            6,
        )?)),
        _ => Ok(Json::opaque(code, bytes)),
    }
}

/// Appends a document in MySQL's format.
pub fn encode(json: JsonRef<'_>, out: &mut Vec<u8>) -> Result<()> {
    let start = out.len();
    out.push(0);
    let kind = write_value(json, true, out)?;
    out[start] = kind.ok_or_else(|| Error::Unsupported("a JSON document of more than 4 GiB".into()))?;
    Ok(())
}

/// Appends a value and returns its type. Returns `None` if it is a container that exceeds the allowed format.
fn write_value(json: JsonRef<'_>, may_be_large: bool, out: &mut Vec<u8>) -> Result<Option<u8>> {
    let (kind, word, len) = match json.kind() {
        JsonKind::Null => (LITERAL, 0, 1),
        JsonKind::Bool(value) => (LITERAL, if value { 1 } else { 2 }, 1),
        JsonKind::Int(n) if i16::try_from(n).is_ok() => (INT16, n as u64, 2),
        JsonKind::Int(n) if i32::try_from(n).is_ok() => (INT32, n as u64, 4),
        JsonKind::Int(n) => (INT64, n as u64, 8),
        JsonKind::UInt(n @ ..=0xffff) => (UINT16, n, 2),
        JsonKind::UInt(n @ ..=0xffff_ffff) => (UINT32, n, 4),
        JsonKind::UInt(n) => (UINT64, n, 8),
        JsonKind::Double(n) => (DOUBLE, n.to_bits(), 8),
        JsonKind::String(text) => {
            write_uvarint(text.len() as u64, out);
            out.extend_from_slice(text.as_bytes());
            return Ok(Some(STRING));
        }
        JsonKind::Decimal(number) => {
            let mut bytes = Vec::new();
            let precision = (number.int_digits().max(1) + number.scale()).min(65);
            number.encode(precision, number.scale(), &mut bytes)?;
            return Ok(write_opaque(TypeCode::NewDecimal as u8, &bytes, out));
        }
        JsonKind::Time(time) => {
            let code = match time.kind() {
                TimeKind::Date => TypeCode::Date,
                TimeKind::DateTime => TypeCode::DateTime,
                TimeKind::Timestamp => TypeCode::Timestamp,
            };
            return Ok(write_opaque(code as u8, &time.to_packed().to_le_bytes(), out));
        }
        JsonKind::Duration(time) => {
            let bytes = pack_duration(&time, 24, 1).to_le_bytes();
            return Ok(write_opaque(TypeCode::Duration as u8, &bytes, out));
        }
        JsonKind::Opaque(code, bytes) => return Ok(write_opaque(code, bytes, out)),
        container @ (JsonKind::Array | JsonKind::Object) => {
            let small = if container == JsonKind::Array {
                SMALL_ARRAY
            } else {
                SMALL_OBJECT
            };
            let start = out.len();
            if write_container(json, 2, out)? {
                return Ok(Some(small));
            }
            out.truncate(start);
            return Ok((may_be_large && write_container(json, 4, out)?).then_some(small + 1));
        }
    };
    put_uint(out, word, len);
    Ok(Some(kind))
}

fn write_opaque(code: u8, bytes: &[u8], out: &mut Vec<u8>) -> Option<u8> {
    out.push(code);
    write_uvarint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
    Some(OPAQUE)
}

/// Appends a container. Returns false if its size does not fit into `field_len` bytes.
fn write_container(json: JsonRef<'_>, field_len: usize, out: &mut Vec<u8>) -> Result<bool> {
    let (start, members) = (out.len(), json.members());
    let set = |out: &mut [u8], at: usize, number: usize| {
        out[at..at + field_len].copy_from_slice(&(number as u64).to_le_bytes()[..field_len]);
    };
    let fits = |out: &[u8]| ((out.len() - start) as u64) < 1 << (8 * field_len);
    let key_entries = start + 2 * field_len;
    let value_entries = key_entries + members.len() * (field_len + 2);
    out.resize(value_entries + json.len() * (1 + field_len), 0);
    for (index, (key, _)) in members.iter().enumerate() {
        let (entry, offset) = (key_entries + index * (field_len + 2), out.len() - start);
        set(out, entry, offset);
        out[entry + field_len..][..2].copy_from_slice(&(key.len() as u16).to_le_bytes());
        out.extend_from_slice(key.as_bytes());
    }
    let values = members.iter().map(|(_, value)| *value).chain(json.elements());
    for (index, value) in values.enumerate() {
        let (entry, at) = (value_entries + index * (1 + field_len), out.len());
        if !fits(out) {
            return Ok(false);
        }
        let Some(kind) = write_value(value, field_len == 4, out)? else {
            return Ok(false);
        };
        out[entry] = kind;
        if is_inlined(kind, field_len) {
            let is_negative = matches!(value.kind(), JsonKind::Int(..0));
            out.resize(at + field_len, if is_negative { 0xff } else { 0 });
            out.copy_within(at.., entry + 1);
            out.truncate(at);
        } else {
            set(out, entry + 1, at - start);
        }
    }
    let size = out.len() - start;
    set(out, start, json.len());
    set(out, start + field_len, size);
    Ok(fits(out))
}
