//! Defines the in-memory representation of a single SQL value.

use std::cmp::Ordering;

use bytes::Bytes;

use crate::{Collation, Decimal, Duration, Json, Time};

/// A single SQL value. The collation, length and ENUM or SET members are not part of the value, and come from
/// the column's `FieldType`.
///
/// Cloning never copies bytes. Strings and JSON are reference-counted slices, often of the row they were read
/// from.
#[derive(Debug, Clone, PartialEq)]
pub enum Datum {
    Null,
    /// A signed integer, or a YEAR (0 or 1901 to 2155).
    Int(i64),
    UInt(u64),
    /// A FLOAT. Arithmetic and comparisons use double precision, and the value is rounded to single precision
    /// when stored or printed.
    Float(f32),
    Double(f64),
    Decimal(Decimal),
    /// A character string or a binary string.
    Bytes(Bytes),
    /// A DATE, DATETIME or TIMESTAMP. A TIMESTAMP is in the session's time zone in memory, and in UTC in
    /// storage.
    Time(Time),
    Duration(Duration),
    /// The 1-based number of an ENUM member, or 0 for the empty error value. The member names are in the
    /// column's `elems`.
    Enum(u64),
    /// A SET, as a bitmask with one bit per member.
    Set(u64),
    /// A BIT(n) value, where n is at most 64.
    Bit(u64),
    Json(Json),
}

impl Datum {
    pub fn is_null(&self) -> bool {
        matches!(self, Datum::Null)
    }

    /// Returns the approximate memory usage in bytes. Strings are counted in full, although they may share
    /// memory.
    pub fn memory_bytes(&self) -> usize {
        std::mem::size_of::<Datum>()
            + match self {
                Datum::Bytes(bytes) => bytes.len(),
                Datum::Json(json) => json.as_slice().len(),
                _ => 0,
            }
    }

    /// Creates a string value.
    pub fn text(text: impl Into<String>) -> Datum {
        Datum::Bytes(Bytes::from(text.into().into_bytes()))
    }

    /// Compares two values of the same type. NULL sorts first, strings use `collation`, and numbers of
    /// different types are compared by value.
    ///
    /// The caller should convert other mixed types first, because they are ordered only by type.
    pub fn compare_same_type(&self, other: &Datum, collation: Collation) -> Ordering {
        use Datum::*;
        match (self, other) {
            (Null, Null) => Ordering::Equal,
            (Int(a), Int(b)) => a.cmp(b),
            (UInt(a), UInt(b)) => a.cmp(b),
            (Int(a), UInt(b)) => u64::try_from(*a).map_or(Ordering::Less, |a| a.cmp(b)),
            (UInt(a), Int(b)) => u64::try_from(*b).map_or(Ordering::Greater, |b| a.cmp(&b)),
            (Bytes(a), Bytes(b)) => collation.compare(a, b),
            (Decimal(a), Decimal(b)) => a.cmp(b),
            (Time(a), Time(b)) => a.cmp(b),
            (Duration(a), Duration(b)) => a.cmp(b),
            (Enum(a), Enum(b)) | (Set(a), Set(b)) | (Bit(a), Bit(b)) => a.cmp(b),
            (Json(a), Json(b)) => a.root().compare(&b.root()),
            _ => match (self.exact(), other.exact()) {
                (Some(a), Some(b)) => a.cmp(&b),
                _ => match (self.double(), other.double()) {
                    (Some(a), Some(b)) => a.partial_cmp(&b).unwrap_or(Ordering::Equal),
                    _ => self.rank().cmp(&other.rank()),
                },
            },
        }
    }

    /// Returns an integer or decimal as a `Decimal`, and `None` for other types.
    fn exact(&self) -> Option<crate::Decimal> {
        match self {
            Datum::Int(n) => Some((*n).into()),
            Datum::UInt(n) => Some((*n).into()),
            Datum::Decimal(d) => Some(*d),
            _ => None,
        }
    }

    /// Returns any number as a double, and `None` for other types.
    fn double(&self) -> Option<f64> {
        match self {
            Datum::Int(n) => Some(*n as f64),
            Datum::UInt(n) => Some(*n as f64),
            Datum::Float(f) => Some(f64::from(*f)),
            Datum::Double(f) => Some(*f),
            Datum::Decimal(d) => Some(d.to_f64()),
            _ => None,
        }
    }

    fn rank(&self) -> u8 {
        match self {
            Datum::Null => 0,
            Datum::Int(_) | Datum::UInt(_) | Datum::Float(_) | Datum::Double(_) | Datum::Decimal(_) => 1,
            Datum::Bit(_) => 2,
            Datum::Enum(_) => 3,
            Datum::Set(_) => 4,
            Datum::Duration(_) => 5,
            Datum::Time(_) => 6,
            Datum::Bytes(_) => 7,
            Datum::Json(_) => 8,
        }
    }
}
