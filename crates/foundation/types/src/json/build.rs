//! Builds binary JSON documents from text and from values.

use bytes::Bytes;
use serde::Deserialize;

use super::*;
use crate::uvarint::write_uvarint;
use crate::{Decimal, Duration, Time, TimeKind, TypeCode};

impl Json {
    /// Parses JSON text. The `Invalid` error describes the syntax error and its position.
    pub fn parse(text: &[u8]) -> Result<Json> {
        Json::from_tree(&serde_json::from_slice(text).map_err(invalid)?)
    }

    pub fn from_value(value: &serde_json::Value) -> Result<Json> {
        Json::from_tree(&JsonTree::deserialize(value).map_err(invalid)?)
    }

    /// Encodes a tree as a document. Fails if it is nested deeper than `MAX_DEPTH`.
    pub fn from_tree(tree: &JsonTree) -> Result<Json> {
        let mut out = Vec::with_capacity(128);
        out.push(kind_of(tree));
        write_value(tree, 0, &mut out)?;
        Ok(Json(out.into()))
    }

    pub fn null() -> Json {
        Json(Bytes::from_static(&[LITERAL, LITERAL_NULL]))
    }

    pub fn bool(value: bool) -> Json {
        Json(Bytes::from_static(if value {
            &[LITERAL, LITERAL_TRUE]
        } else {
            &[LITERAL, LITERAL_FALSE]
        }))
    }

    pub fn int(value: i64) -> Json {
        scalar(INT64, &value.to_le_bytes())
    }

    pub fn uint(value: u64) -> Json {
        scalar(UINT64, &value.to_le_bytes())
    }

    /// Creates a JSON number. Fails for NaN and infinities, which JSON cannot represent.
    pub fn double(value: f64) -> Result<Json> {
        if !value.is_finite() {
            return Err(Error::Invalid {
                what: "JSON",
                value: value.to_string(),
            });
        }
        Ok(scalar(FLOAT64, &value.to_le_bytes()))
    }

    /// Creates a JSON decimal that preserves all digits.
    pub fn decimal(value: &Decimal) -> Json {
        Json::opaque(TypeCode::NewDecimal, value.to_string().as_bytes())
    }

    pub fn string(value: &str) -> Json {
        let mut out = vec![STRING];
        write_uvarint(value.len() as u64, &mut out);
        out.extend_from_slice(value.as_bytes());
        Json(out.into())
    }

    /// Creates an opaque value that holds the bytes of another SQL type, such as a BLOB.
    pub fn opaque(code: TypeCode, value: &[u8]) -> Json {
        let mut out = vec![OPAQUE, code as u8];
        write_uvarint(value.len() as u64, &mut out);
        out.extend_from_slice(value);
        Json(out.into())
    }

    pub fn time(value: &Time) -> Json {
        let kind = match value.kind() {
            TimeKind::Date => DATE,
            TimeKind::DateTime => DATETIME,
            TimeKind::Timestamp => TIMESTAMP,
        };
        scalar(kind, &value.to_packed().to_le_bytes())
    }

    pub fn duration(value: &Duration) -> Json {
        let mut out = vec![DURATION];
        out.extend_from_slice(&value.nanos().to_le_bytes());
        out.extend_from_slice(&u32::from(value.fsp()).to_le_bytes());
        Json(out.into())
    }

    /// Creates an array. Fails if it is nested deeper than `MAX_DEPTH`.
    pub fn array(elements: &[JsonRef<'_>]) -> Result<Json> {
        let mut out = vec![ARRAY];
        write_container(None, elements.iter().map(|v| v.kind), &mut out, |i, out| {
            out.extend_from_slice(elements[i].data);
            Ok(())
        })?;
        checked_depth(Json(out.into()))
    }

    /// Creates an object. If a key appears several times, the last value wins. Fails if the object is nested
    /// deeper than `MAX_DEPTH`.
    pub fn object(members: &[(&str, JsonRef<'_>)]) -> Result<Json> {
        let mut order: Vec<usize> = (0..members.len()).collect();
        // The sort is stable, so the last of several equal keys stays last and is the one that is kept.
        order.sort_by(|a, b| members[*a].0.cmp(members[*b].0));
        let kept: Vec<usize> = order
            .iter()
            .enumerate()
            .filter(|(at, i)| {
                order
                    .get(at + 1)
                    .is_none_or(|next| members[*next].0 != members[**i].0)
            })
            .map(|(_, i)| *i)
            .collect();
        let keys: Vec<&str> = kept.iter().map(|i| members[*i].0).collect();
        let mut out = vec![OBJECT];
        let kinds = kept.iter().map(|i| members[*i].1.kind);
        write_container(Some(&keys), kinds, &mut out, |i, out| {
            out.extend_from_slice(members[kept[i]].1.data);
            Ok(())
        })?;
        checked_depth(Json(out.into()))
    }
}

fn invalid(error: serde_json::Error) -> Error {
    Error::Invalid {
        what: "JSON",
        value: error.to_string(),
    }
}

fn checked_depth(json: Json) -> Result<Json> {
    if json.root().depth() > MAX_DEPTH {
        return Err(too_deep());
    }
    Ok(json)
}

fn too_deep() -> Error {
    Error::Invalid {
        what: "JSON",
        value: "the document exceeds the maximum depth of 100".into(),
    }
}

fn scalar(kind: u8, payload: &[u8]) -> Json {
    let mut out = Vec::with_capacity(1 + payload.len());
    out.push(kind);
    out.extend_from_slice(payload);
    Json(out.into())
}

fn kind_of(value: &JsonTree) -> u8 {
    match value {
        JsonTree::Null | JsonTree::Bool(_) => LITERAL,
        JsonTree::Int(_) => INT64,
        JsonTree::UInt(_) => UINT64,
        JsonTree::Double(_) => FLOAT64,
        JsonTree::String(_) => STRING,
        JsonTree::Typed(json) => json.root().kind,
        JsonTree::Array(_) => ARRAY,
        JsonTree::Object(_) => OBJECT,
    }
}

/// Appends a value's payload, without its type byte. `depth` is the number of enclosing containers.
fn write_value(value: &JsonTree, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    if depth >= MAX_DEPTH {
        return Err(too_deep());
    }
    match value {
        JsonTree::Null => out.push(LITERAL_NULL),
        JsonTree::Bool(true) => out.push(LITERAL_TRUE),
        JsonTree::Bool(false) => out.push(LITERAL_FALSE),
        JsonTree::Int(n) => out.extend_from_slice(&n.to_le_bytes()),
        JsonTree::UInt(n) => out.extend_from_slice(&n.to_le_bytes()),
        JsonTree::Double(n) => out.extend_from_slice(&n.to_le_bytes()),
        JsonTree::String(s) => {
            write_uvarint(s.len() as u64, out);
            out.extend_from_slice(s.as_bytes());
        }
        JsonTree::Typed(json) => out.extend_from_slice(json.root().data),
        JsonTree::Array(elements) => {
            write_container(None, elements.iter().map(kind_of), out, |i, out| {
                write_value(&elements[i], depth + 1, out)
            })?;
        }
        JsonTree::Object(members) => {
            let (keys, values): (Vec<&str>, Vec<_>) = members.iter().map(|(k, v)| (k.as_str(), v)).unzip();
            write_container(Some(&keys), members.values().map(kind_of), out, |i, out| {
                write_value(values[i], depth + 1, out)
            })?;
        }
    }
    Ok(())
}

/// Appends the payload of an object (if sorted `keys` are given) or an array. `write` must append the payload
/// of the i-th value.
fn write_container(
    keys: Option<&[&str]>,
    kinds: impl ExactSizeIterator<Item = u8>,
    out: &mut Vec<u8>,
    mut write: impl FnMut(usize, &mut Vec<u8>) -> Result<()>,
) -> Result<()> {
    let too_large = || Error::OutOfRange {
        what: "JSON",
        value: "an object key over 65535 bytes or a document over 4 GiB".into(),
    };
    let word = |n: usize| u32::try_from(n).map(u32::to_le_bytes).map_err(|_| too_large());
    let start = out.len();
    let count = kinds.len();
    out.extend_from_slice(&word(count)?);
    out.extend_from_slice(&[0; 4]);
    let value_entries = HEADER_LEN + keys.map_or(0, |k| k.len() * KEY_ENTRY_LEN);
    let mut offset = value_entries + count * VALUE_ENTRY_LEN;
    for key in keys.unwrap_or(&[]) {
        let len = u16::try_from(key.len()).map_err(|_| too_large())?;
        out.extend_from_slice(&word(offset)?);
        out.extend_from_slice(&len.to_le_bytes());
        offset += key.len();
    }
    out.resize(start + value_entries + count * VALUE_ENTRY_LEN, 0);
    for key in keys.unwrap_or(&[]) {
        out.extend_from_slice(key.as_bytes());
    }
    for (i, kind) in kinds.enumerate() {
        let entry = start + value_entries + i * VALUE_ENTRY_LEN;
        let at = out.len();
        write(i, out)?;
        out[entry] = kind;
        if kind == LITERAL {
            // Literals are inlined in their value entry.
            out[entry + 1] = out.get(at).copied().unwrap_or(LITERAL_NULL);
            out.truncate(at);
        } else {
            let offset = word(at - start)?;
            out[entry + 1..entry + VALUE_ENTRY_LEN].copy_from_slice(&offset);
        }
    }
    let size = word(out.len() - start)?;
    out[start + 4..start + 8].copy_from_slice(&size);
    Ok(())
}
