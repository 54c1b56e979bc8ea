//! Maps Ilmenite's column types to the types that requests declare.
//!
//! A request declares the simplest type that has the same stored encoding and the same order. Dates, times,
//! ENUM, SET and BIT are unsigned integers, FLOAT is DOUBLE, and JSON is a byte string. TiKV therefore never
//! converts a time zone, validates a date, or looks up an ENUM member.

use bytes::Bytes;
use ilmenite_codec::ColumnId;
use ilmenite_types::{Collation, FieldFlags, FieldType, TypeCode};

use crate::tipb;

/// The collation id of `binary`, which is also that of all types other than strings.
pub(crate) const BINARY_COLLATION: i32 = -63;

/// The collations whose sort keys equal TiKV's for every character. A request gives the id negated, because
/// for any positive id TiKV compares bytes, and LIKE matches UTF-8 characters.
///
/// `utf8mb4_0900_ai_ci` is absent because TiKV 8.5 indexes past the end of its weight table for U+2CEA1,
/// which would crash the store.
const COLLATION_IDS: [u16; 5] = [63, 46, 309, 45, 224];

/// Returns the id that a request gives for a collation, or `None` if TiKV orders strings differently.
fn collation_id(collation: Collation) -> Option<i32> {
    if collation.is_binary() {
        return Some(BINARY_COLLATION);
    }
    let has_same_keys = |id: &&u16| Collation::by_id(**id).is_some_and(|c| c.has_keys_of(collation));
    let id = COLLATION_IDS[1..].iter().find(has_same_keys)?;
    Some(-i32::from(*id))
}

/// Returns the collation that TiKV uses for an id in a request, or `None` if it is not supported.
pub(crate) fn collation_by_id(id: i32) -> Option<Collation> {
    match id {
        BINARY_COLLATION => Some(Collation::BINARY),
        0.. => Collation::by_id(309),
        _ => Collation::by_id(*COLLATION_IDS.iter().find(|known| -i32::from(**known) == id)?),
    }
}

/// The class of a column or expression, which determines the supported operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ColumnClass {
    Integer {
        unsigned: bool,
        /// The smallest and largest possible values. It is `None` for YEAR, which supports no arithmetic.
        range: Option<(i128, i128)>,
    },
    /// An ENUM or SET, which compares as a number only with a numeric constant.
    Members,
    Bits,
    Time {
        is_timestamp: bool,
    },
    Real,
    Decimal {
        precision: u8,
        scale: u8,
    },
    Duration,
    /// A string whose collation TiKV supports under this id.
    Text {
        collation: i32,
    },
    /// JSON, or a string in an unsupported collation. Its values cannot be compared.
    Opaque,
}

impl ColumnClass {
    pub(crate) const BOOLEAN: ColumnClass = ColumnClass::signed(0, 1);

    pub(crate) const fn signed(least: i128, greatest: i128) -> ColumnClass {
        ColumnClass::Integer {
            unsigned: false,
            range: Some((least, greatest)),
        }
    }

    pub(crate) fn of(ty: &FieldType) -> ColumnClass {
        match ty.tp {
            _ if ty.is_integer() => {
                let (least, greatest) = ty.integer_range();
                ColumnClass::Integer {
                    unsigned: ty.is_unsigned(),
                    range: Some((least.into(), greatest.into())),
                }
            }
            TypeCode::Year => ColumnClass::Integer {
                unsigned: false,
                range: None,
            },
            TypeCode::Enum | TypeCode::Set => ColumnClass::Members,
            TypeCode::Bit => ColumnClass::Bits,
            _ if ty.is_time() => ColumnClass::Time {
                is_timestamp: ty.tp == TypeCode::Timestamp,
            },
            TypeCode::Float | TypeCode::Double => ColumnClass::Real,
            TypeCode::NewDecimal => {
                let (precision, scale) = ty.decimal_shape();
                ColumnClass::Decimal { precision, scale }
            }
            TypeCode::Duration => ColumnClass::Duration,
            _ => match collation_id(ty.collation).filter(|_| ty.is_string()) {
                Some(collation) => ColumnClass::Text { collation },
                None => ColumnClass::Opaque,
            },
        }
    }

    pub(crate) fn is_unsigned(self) -> bool {
        match self {
            ColumnClass::Integer { unsigned, .. } => unsigned,
            ColumnClass::Members | ColumnClass::Bits | ColumnClass::Time { .. } => true,
            _ => false,
        }
    }

    pub(crate) fn is_string(self) -> bool {
        matches!(self, ColumnClass::Text { .. } | ColumnClass::Opaque)
    }

    /// Selects the signature for operands of this class from those of a function.
    pub(crate) fn signature(self, signatures: [i32; 5]) -> i32 {
        let [int, real, decimal, string, duration] = signatures;
        match self {
            ColumnClass::Real => real,
            ColumnClass::Decimal { .. } => decimal,
            ColumnClass::Text { .. } | ColumnClass::Opaque => string,
            ColumnClass::Duration => duration,
            _ => int,
        }
    }

    pub(crate) fn field_type(self) -> tipb::FieldType {
        let (tp, decimal) = match self {
            ColumnClass::Real => (TypeCode::Double, -1),
            ColumnClass::Decimal { .. } => (TypeCode::NewDecimal, -1),
            ColumnClass::Text { .. } | ColumnClass::Opaque => (TypeCode::Blob, -1),
            // TiKV rounds a duration to the declared number of fractional digits.
            ColumnClass::Duration => (TypeCode::Duration, 6),
            _ => (TypeCode::LongLong, 0),
        };
        tipb::FieldType {
            tp: tp as i32,
            flag: if self.is_unsigned() {
                FieldFlags::UNSIGNED
            } else {
                0
            },
            flen: -1,
            decimal,
            collate: match self {
                ColumnClass::Text { collation } => collation,
                _ => BINARY_COLLATION,
            },
        }
    }

    /// Declares a scan's column of this class. It is always nullable, because TiKV fails if a row lacks a NOT
    /// NULL column.
    pub(crate) fn column(self, id: ColumnId) -> tipb::ColumnInfo {
        let ty = self.field_type();
        tipb::ColumnInfo {
            column_id: id,
            tp: ty.tp,
            collation: ty.collate,
            column_len: ty.flen,
            decimal: ty.decimal,
            flag: ty.flag as i32,
            default_val: Bytes::new(),
            pk_handle: false,
        }
    }
}
