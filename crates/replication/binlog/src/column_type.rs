//! Describes how the values of a column are laid out in row events.

use std::fmt;

use ilmenite_types::{FieldType, TypeCode};

use crate::cursor::Cursor;
use crate::error::{Error, Result};

/// The type of a column in a table map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnType {
    Integer {
        bytes: u8,
    },
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    Year,
    Date,
    Time {
        fsp: u8,
    },
    DateTime {
        fsp: u8,
    },
    Timestamp {
        fsp: u8,
    },
    /// The three old types have the formats from before MySQL 5.6, which have no fractional seconds.
    OldTime,
    OldDateTime,
    OldTimestamp,
    Bit {
        bits: u8,
    },
    Enum {
        bytes: u8,
    },
    Set {
        bytes: u8,
    },
    Char {
        max_bytes: u16,
    },
    Varchar {
        max_bytes: u16,
    },
    Blob {
        length_bytes: u8,
    },
    Json {
        length_bytes: u8,
    },
    Geometry {
        length_bytes: u8,
    },
    Vector {
        length_bytes: u8,
    },
    /// MariaDB's VARCHAR COMPRESSED. `max_bytes` includes one header byte.
    CompressedVarchar {
        max_bytes: u16,
    },
    CompressedBlob {
        length_bytes: u8,
    },
    /// The hidden column of a multi-valued index.
    TypedArray,
}

/// The size of a value in a row.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ValueSize {
    Fixed(usize),
    /// The value follows its length, which takes this many bytes.
    Prefixed(usize),
}

// The type codes that only the log uses. The others are those of `TypeCode`.
const TIMESTAMP2: u8 = 17;
const DATETIME2: u8 = 18;
const TIME2: u8 = 19;

impl ColumnType {
    /// Returns the type that MySQL 8 logs for a column.
    pub(crate) fn of(field: &FieldType) -> Result<ColumnType> {
        let fsp = field.decimal.clamp(0, 6) as u8;
        let members = field.elems.as_deref().map_or(0, <[String]>::len);
        let characters = if field.flen < 0 { 1 } else { field.flen as u64 };
        // MariaDB logs a UUID or an address as a BINARY.
        let max_bytes = field
            .fixed_binary()
            .map_or(characters * u64::from(field.charset().max_len), |kind| {
                kind.size() as u64
            });
        Ok(match field.tp {
            TypeCode::Tiny => ColumnType::Integer { bytes: 1 },
            TypeCode::Short => ColumnType::Integer { bytes: 2 },
            TypeCode::Int24 => ColumnType::Integer { bytes: 3 },
            TypeCode::Long => ColumnType::Integer { bytes: 4 },
            TypeCode::LongLong => ColumnType::Integer { bytes: 8 },
            TypeCode::Float => ColumnType::Float,
            TypeCode::Double => ColumnType::Double,
            TypeCode::NewDecimal => {
                let (precision, scale) = field.decimal_shape();
                ColumnType::Decimal { precision, scale }
            }
            TypeCode::Year => ColumnType::Year,
            TypeCode::Date => ColumnType::Date,
            TypeCode::Duration => ColumnType::Time { fsp },
            TypeCode::DateTime => ColumnType::DateTime { fsp },
            TypeCode::Timestamp => ColumnType::Timestamp { fsp },
            TypeCode::Bit => ColumnType::Bit {
                bits: field.flen.clamp(1, 64) as u8,
            },
            TypeCode::Enum => ColumnType::Enum {
                bytes: if members < 256 { 1 } else { 2 },
            },
            TypeCode::Set => ColumnType::Set {
                bytes: if members > 32 {
                    8
                } else {
                    members.div_ceil(8).max(1) as u8
                },
            },
            TypeCode::String if max_bytes < 1024 => ColumnType::Char {
                max_bytes: max_bytes as u16,
            },
            TypeCode::String | TypeCode::Varchar | TypeCode::VarString => match u16::try_from(max_bytes) {
                Ok(max_bytes) => ColumnType::Varchar { max_bytes },
                Err(_) => return Err(Error::Unsupported(format!("a VARCHAR of {max_bytes} bytes"))),
            },
            TypeCode::TinyBlob => ColumnType::Blob { length_bytes: 1 },
            TypeCode::Blob => ColumnType::Blob { length_bytes: 2 },
            TypeCode::MediumBlob => ColumnType::Blob { length_bytes: 3 },
            TypeCode::LongBlob if field.is_geometry() => ColumnType::Geometry { length_bytes: 4 },
            TypeCode::LongBlob if field.is_vector() => ColumnType::Vector { length_bytes: 4 },
            TypeCode::LongBlob => ColumnType::Blob { length_bytes: 4 },
            TypeCode::Json => ColumnType::Json { length_bytes: 4 },
            // MySQL turns a column of this type into BINARY(0).
            TypeCode::Null => ColumnType::Char { max_bytes: 0 },
        })
    }

    /// Reads the metadata that belongs to a type code.
    pub(crate) fn read(code: u8, metadata: &mut Cursor<'_>) -> Result<ColumnType> {
        let mut byte_in = |range: std::ops::RangeInclusive<u8>| match metadata.u8()? {
            byte if range.contains(&byte) => Ok(byte),
            byte => Err(Error::corrupt(format!(
                "column type {code} has the invalid parameter {byte}"
            ))),
        };
        Ok(match code {
            1 => ColumnType::Integer { bytes: 1 },
            2 => ColumnType::Integer { bytes: 2 },
            9 => ColumnType::Integer { bytes: 3 },
            3 => ColumnType::Integer { bytes: 4 },
            8 => ColumnType::Integer { bytes: 8 },
            4 => byte_in(4..=4).map(|_| ColumnType::Float)?,
            5 => byte_in(8..=8).map(|_| ColumnType::Double)?,
            7 => ColumnType::OldTimestamp,
            10 | 14 => ColumnType::Date,
            11 => ColumnType::OldTime,
            12 => ColumnType::OldDateTime,
            13 => ColumnType::Year,
            15 => ColumnType::Varchar {
                max_bytes: metadata.u16()?,
            },
            16 => match byte_in(0..=7)? + 8 * byte_in(0..=8)? {
                bits @ 1..=64 => ColumnType::Bit { bits },
                bits => return Err(Error::corrupt(format!("a BIT column has {bits} bits"))),
            },
            TIMESTAMP2 => ColumnType::Timestamp { fsp: byte_in(0..=6)? },
            DATETIME2 => ColumnType::DateTime { fsp: byte_in(0..=6)? },
            TIME2 => ColumnType::Time { fsp: byte_in(0..=6)? },
            20 => {
                let element_metadata_len = match metadata.u8()? {
                    15 => 3,
                    246 => 2,
                    TIMESTAMP2 | DATETIME2 | TIME2 => 1,
                    _ => 0,
                };
                metadata.take(element_metadata_len)?;
                ColumnType::TypedArray
            }
            140 => ColumnType::CompressedBlob {
                length_bytes: byte_in(1..=4)?,
            },
            141 => ColumnType::CompressedVarchar {
                max_bytes: metadata.u16()?,
            },
            242 => ColumnType::Vector {
                length_bytes: byte_in(1..=4)?,
            },
            245 => ColumnType::Json {
                length_bytes: byte_in(1..=4)?,
            },
            246 => {
                let precision = byte_in(1..=65)?;
                ColumnType::Decimal {
                    precision,
                    scale: byte_in(0..=precision)?,
                }
            }
            252 => ColumnType::Blob {
                length_bytes: byte_in(1..=4)?,
            },
            254 => match byte_in(0..=255)? {
                247 => ColumnType::Enum {
                    bytes: byte_in(1..=2)?,
                },
                248 => ColumnType::Set {
                    bytes: byte_in(1..=8)?,
                },
                // Two bits of the type code hold the inverted high bits of the length.
                real_type if real_type | 0x30 == 254 => ColumnType::Char {
                    max_bytes: u16::from(!real_type & 0x30) << 4 | u16::from(metadata.u8()?),
                },
                real_type => return Err(Error::Unsupported(format!("string type {real_type}"))),
            },
            255 => ColumnType::Geometry {
                length_bytes: byte_in(1..=4)?,
            },
            _ => return Err(Error::Unsupported(format!("column type {code}"))),
        })
    }

    /// Appends the metadata and returns the type code. Only the results of [`ColumnType::of`] can be written.
    pub(crate) fn write(self, metadata: &mut Vec<u8>) -> Result<u8> {
        let (code, bytes): (u8, &[u8]) = match self {
            ColumnType::Integer { bytes: 1 } => (1, &[]),
            ColumnType::Integer { bytes: 2 } => (2, &[]),
            ColumnType::Integer { bytes: 3 } => (9, &[]),
            ColumnType::Integer { bytes: 4 } => (3, &[]),
            ColumnType::Integer { .. } => (8, &[]),
            ColumnType::Float => (4, &[4]),
            ColumnType::Double => (5, &[8]),
            ColumnType::Decimal { precision, scale } => (246, &[precision, scale]),
            ColumnType::Year => (13, &[]),
            ColumnType::Date => (10, &[]),
            ColumnType::Time { fsp } => (TIME2, &[fsp]),
            ColumnType::DateTime { fsp } => (DATETIME2, &[fsp]),
            ColumnType::Timestamp { fsp } => (TIMESTAMP2, &[fsp]),
            ColumnType::Bit { bits } => (16, &[bits % 8, bits / 8]),
            ColumnType::Enum { bytes } => (254, &[247, bytes]),
            ColumnType::Set { bytes } => (254, &[248, bytes]),
            ColumnType::Char { max_bytes } => (254, &[254 ^ (max_bytes >> 4 & 0x30) as u8, max_bytes as u8]),
            ColumnType::Varchar { max_bytes } => (15, &max_bytes.to_le_bytes()),
            ColumnType::Blob { length_bytes } => (252, &[length_bytes]),
            ColumnType::Json { length_bytes } => (245, &[length_bytes]),
            ColumnType::Geometry { length_bytes } => (255, &[length_bytes]),
            ColumnType::Vector { length_bytes } => (242, &[length_bytes]),
            other => return Err(Error::Unsupported(format!("writing a column of type {other}"))),
        };
        metadata.extend_from_slice(bytes);
        Ok(code)
    }

    pub(crate) fn value_size(self) -> ValueSize {
        use ColumnType::*;
        // A decimal takes four bytes for nine digits, on each side of the point.
        let digits = |count: u8| count / 9 * 4 + (count % 9).div_ceil(2);
        let fixed = match self {
            Integer { bytes } | Enum { bytes } | Set { bytes } => bytes,
            Year => 1,
            Date | OldTime => 3,
            Float | OldTimestamp => 4,
            Double | OldDateTime => 8,
            Decimal { precision, scale } => digits(precision.saturating_sub(scale)) + digits(scale),
            Time { fsp } => 3 + fsp.div_ceil(2),
            Timestamp { fsp } => 4 + fsp.div_ceil(2),
            DateTime { fsp } => 5 + fsp.div_ceil(2),
            Bit { bits } => bits.div_ceil(8),
            Char { max_bytes } | Varchar { max_bytes } | CompressedVarchar { max_bytes } => {
                return ValueSize::Prefixed(if max_bytes < 256 { 1 } else { 2 });
            }
            Blob { length_bytes }
            | Json { length_bytes }
            | Geometry { length_bytes }
            | Vector { length_bytes }
            | CompressedBlob { length_bytes } => return ValueSize::Prefixed(length_bytes.into()),
            TypedArray => return ValueSize::Prefixed(4),
        };
        ValueSize::Fixed(fixed.into())
    }

    /// Returns the type that MySQL 8 logs for the same values.
    pub(crate) fn canonical(self) -> ColumnType {
        match self {
            ColumnType::OldTime => ColumnType::Time { fsp: 0 },
            ColumnType::OldDateTime => ColumnType::DateTime { fsp: 0 },
            ColumnType::OldTimestamp => ColumnType::Timestamp { fsp: 0 },
            ColumnType::CompressedBlob { length_bytes } => ColumnType::Blob { length_bytes },
            ColumnType::CompressedVarchar { max_bytes } => ColumnType::Varchar {
                max_bytes: max_bytes.saturating_sub(1),
            },
            other => other,
        }
    }

    /// Returns whether a table map lists the signedness of such columns.
    pub(crate) fn is_numeric(self) -> bool {
        use ColumnType::*;
        matches!(self, Integer { .. } | Float | Double | Decimal { .. } | Year)
    }

    /// Returns whether this is a character string, a binary string or a vector. MySQL's table maps list
    /// the collations of these types.
    pub(crate) fn is_string(self) -> bool {
        use ColumnType::*;
        matches!(
            self.canonical(),
            Char { .. } | Varchar { .. } | Blob { .. } | Vector { .. }
        )
    }

    pub(crate) fn has_members(self) -> bool {
        matches!(self, ColumnType::Enum { .. } | ColumnType::Set { .. })
    }
}

impl fmt::Display for ColumnType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = |bytes: u8| match bytes {
            1 => "TINY",
            3 => "MEDIUM",
            4 => "LONG",
            _ => "",
        };
        match *self {
            ColumnType::Integer { bytes: 2 } => f.write_str("SMALLINT"),
            ColumnType::Integer { bytes: 4 } => f.write_str("INT"),
            ColumnType::Integer { bytes: 8 } => f.write_str("BIGINT"),
            ColumnType::Integer { bytes } => write!(f, "{}INT", size(bytes)),
            ColumnType::Float => f.write_str("FLOAT"),
            ColumnType::Double => f.write_str("DOUBLE"),
            ColumnType::Decimal { precision, scale } => write!(f, "DECIMAL({precision},{scale})"),
            ColumnType::Year => f.write_str("YEAR"),
            ColumnType::Date => f.write_str("DATE"),
            ColumnType::Time { fsp } => write!(f, "TIME({fsp})"),
            ColumnType::DateTime { fsp } => write!(f, "DATETIME({fsp})"),
            ColumnType::Timestamp { fsp } => write!(f, "TIMESTAMP({fsp})"),
            ColumnType::OldTime => f.write_str("TIME in the old format"),
            ColumnType::OldDateTime => f.write_str("DATETIME in the old format"),
            ColumnType::OldTimestamp => f.write_str("TIMESTAMP in the old format"),
            ColumnType::Bit { bits } => write!(f, "BIT({bits})"),
            ColumnType::Enum { bytes } => write!(f, "ENUM of {bytes} bytes"),
            ColumnType::Set { bytes } => write!(f, "SET of {bytes} bytes"),
            ColumnType::Char { max_bytes } => write!(f, "CHAR or BINARY of {max_bytes} bytes"),
            ColumnType::Varchar { max_bytes } => write!(f, "VARCHAR or VARBINARY of {max_bytes} bytes"),
            ColumnType::Blob { length_bytes } => write!(f, "{0}TEXT or {0}BLOB", size(length_bytes)),
            ColumnType::Json { .. } => f.write_str("JSON"),
            ColumnType::Geometry { .. } => f.write_str("GEOMETRY"),
            ColumnType::Vector { .. } => f.write_str("VECTOR"),
            ColumnType::CompressedVarchar { .. } | ColumnType::CompressedBlob { .. } => {
                self.canonical().fmt(f)
            }
            ColumnType::TypedArray => f.write_str("ARRAY"),
        }
    }
}
