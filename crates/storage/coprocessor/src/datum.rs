//! Reads and writes datums, the form in which values travel: a flag byte followed by a body.
//!
//! The bodies are those of index keys. The exception is a *compact* string, which is a length and the bytes.

use std::cmp::Ordering;

use ilmenite_codec::memcomparable::{
    COMPACT_BYTES_FLAG, DECIMAL_FLAG, DURATION_FLAG, FLOAT_FLAG, INT_FLAG, NULL_FLAG, UINT_FLAG, i64_bytes,
    read_f64, read_i64, read_u64, read_varint,
};
use ilmenite_types::uvarint::write_uvarint;
use ilmenite_types::{Collation, Decimal, Error, Result};

/// A decoded datum. `Int` holds signed and unsigned integers, and durations in nanoseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Value<'a> {
    Null,
    Int(i128),
    Real(f64),
    Decimal(Decimal),
    Bytes(&'a [u8]),
}

impl<'a> Value<'a> {
    /// Decodes one complete datum. A string must be compact.
    pub(crate) fn read(datum: &'a [u8]) -> Result<Value<'a>> {
        let value = match datum {
            [NULL_FLAG] => Some(Value::Null),
            [INT_FLAG | DURATION_FLAG, body @ ..] => read_i64(body).map(|n| Value::Int(n.into())),
            [UINT_FLAG, body @ ..] => read_u64(body).map(|n| Value::Int(n.into())),
            [FLOAT_FLAG, body @ ..] => read_f64(body).map(Value::Real),
            [DECIMAL_FLAG, body @ ..] => Some(Value::Decimal(Decimal::decode(body)?.0)),
            _ => compact_bytes(datum).map(Value::Bytes),
        };
        value.ok_or_else(|| corrupt("a value is truncated or has an unexpected type"))
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Value::Null)
    }

    /// Compares two values. NULL sorts first, and values of different types are ordered by type.
    pub(crate) fn compare(&self, other: &Value<'_>, collation: Collation) -> Ordering {
        match (self, other) {
            (Value::Int(a), Value::Int(b)) => a.cmp(b),
            // Adding zero makes -0 equal to 0.
            (Value::Real(a), Value::Real(b)) => (a + 0.0).total_cmp(&(b + 0.0)),
            (Value::Decimal(a), Value::Decimal(b)) => a.cmp(b),
            (Value::Bytes(a), Value::Bytes(b)) => collation.compare(a, b),
            _ => self.rank().cmp(&other.rank()),
        }
    }

    fn rank(&self) -> u8 {
        match self {
            Value::Null => 0,
            Value::Int(_) => 1,
            Value::Real(_) => 2,
            Value::Decimal(_) => 3,
            Value::Bytes(_) => 4,
        }
    }
}

/// Returns the string in one complete datum, or `None` if the datum is not a compact string.
pub(crate) fn compact_bytes(datum: &[u8]) -> Option<&[u8]> {
    let body = datum.strip_prefix(&[COMPACT_BYTES_FLAG])?;
    body.get(read_varint(body).ok()?.1..)
}

pub(crate) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.push(COMPACT_BYTES_FLAG);
    // The length is in zigzag encoding.
    write_uvarint((bytes.len() as u64) << 1, out);
    out.extend_from_slice(bytes);
}

/// Appends an integer. If `unsigned` is set, the bits of `n` are those of an unsigned integer.
pub(crate) fn put_int(n: i64, unsigned: bool, out: &mut Vec<u8>) {
    let (flag, body) = match unsigned {
        true => (UINT_FLAG, n.to_be_bytes()),
        false => (INT_FLAG, i64_bytes(n)),
    };
    out.push(flag);
    out.extend_from_slice(&body);
}

pub(crate) fn corrupt(detail: impl Into<String>) -> Error {
    Error::Corrupt {
        what: "coprocessor data",
        detail: detail.into(),
    }
}
