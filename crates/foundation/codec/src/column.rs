//! Encodes and decodes the values of one column, both in rows and in keys.
//!
//! The encoding is derived once from the column's type. A *cell* is a column's encoded value inside a row.

use bytes::Bytes;
use jiff::tz::TimeZone;

use crate::memcomparable::{
    BYTES_FLAG, DECIMAL_FLAG, DURATION_FLAG, FLOAT_FLAG, INT_FLAG, JSON_FLAG, NULL_FLAG, UINT_FLAG, corrupt,
    decode_bytes, encode_bytes, exact_f64_bytes, f64_bytes, i64_bytes, read_f64, read_i64, read_u64,
    skip_one,
};
use ilmenite_types::{
    Collation, Datum, Decimal, Duration, Error, FieldType, Json, Result, Time, TimeKind, TypeCode,
};

/// A column's id within its table. Ids are never reused.
pub type ColumnId = i64;

/// The class of column types that share an encoding, with the type parameters that affect the encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueEncoding {
    Int,
    UInt,
    Float,
    Double,
    Decimal { precision: u8, scale: u8 },
    Time { kind: TimeKind, fsp: u8 },
    Duration { fsp: u8 },
    Enum,
    Set,
    Bit,
    Str,
    Json,
}

/// The encoder and decoder for one column. For strings, it also holds the collation and the index prefix
/// length.
#[derive(Debug, Clone)]
pub struct ColumnCodec {
    pub(crate) shape: ValueEncoding,
    pub(crate) collation: Collation,
    /// The index prefix length: in bytes if `prefix_in_bytes` is set, otherwise in characters.
    prefix_len: Option<usize>,
    prefix_in_bytes: bool,
    /// Whether the original string cannot be recovered from its sort key, so that index values must carry
    /// TiDB's "restored data".
    pub(crate) needs_restoring: bool,
    /// Whether the column is an array. If so, the other fields describe the array's elements.
    pub(crate) is_array: bool,
}

impl ColumnCodec {
    pub fn new(field_type: &FieldType) -> Result<ColumnCodec> {
        ColumnCodec::with_prefix(field_type, None)
    }

    /// Creates a codec for an index on the first `prefix_len` characters of a column (bytes, for a binary
    /// string).
    pub fn with_prefix(field_type: &FieldType, prefix_len: Option<usize>) -> Result<ColumnCodec> {
        let fsp = field_type.decimal.clamp(0, 6) as u8;
        let shape = match field_type.tp {
            _ if field_type.is_integer() && field_type.is_unsigned() => ValueEncoding::UInt,
            _ if field_type.is_integer() => ValueEncoding::Int,
            TypeCode::Year => ValueEncoding::Int,
            TypeCode::Float => ValueEncoding::Float,
            TypeCode::Double => ValueEncoding::Double,
            TypeCode::NewDecimal => {
                let (precision, scale) = field_type.decimal_shape();
                ilmenite_types::decimal::bin_size(precision, scale)?;
                ValueEncoding::Decimal { precision, scale }
            }
            TypeCode::Date => ValueEncoding::Time {
                kind: TimeKind::Date,
                fsp: 0,
            },
            TypeCode::DateTime => ValueEncoding::Time {
                kind: TimeKind::DateTime,
                fsp,
            },
            TypeCode::Timestamp => ValueEncoding::Time {
                kind: TimeKind::Timestamp,
                fsp,
            },
            TypeCode::Duration => ValueEncoding::Duration { fsp },
            TypeCode::Enum => ValueEncoding::Enum,
            TypeCode::Set => ValueEncoding::Set,
            TypeCode::Bit => ValueEncoding::Bit,
            TypeCode::Json => ValueEncoding::Json,
            _ if field_type.is_string() => ValueEncoding::Str,
            other => {
                return Err(Error::Invalid {
                    what: "column type",
                    value: format!("{other:?}"),
                });
            }
        };
        let collation = if shape == ValueEncoding::Str && !field_type.is_binary_string() {
            field_type.collation
        } else {
            Collation::BINARY
        };
        if !collation.is_known() {
            return Err(Error::Invalid {
                what: "collation",
                value: collation.name().into(),
            });
        }
        let is_text = shape == ValueEncoding::Str && collation != Collation::BINARY;
        let is_varchar = matches!(field_type.tp, TypeCode::Varchar | TypeCode::VarString);
        Ok(ColumnCodec {
            is_array: field_type.array,
            shape,
            collation,
            prefix_len: prefix_len.filter(|_| shape == ValueEncoding::Str),
            prefix_in_bytes: !is_text || field_type.charset().name == "ascii",
            // A key that is the text itself lacks at most the trailing spaces, and only with PAD SPACE.
            needs_restoring: is_text
                && (!collation.has_text_as_key() || is_varchar && collation.is_pad_space()),
        })
    }

    /// Returns whether a value that is valid for both column types has a compatible row encoding in both.
    pub fn has_cells_of(&self, other: &ColumnCodec) -> bool {
        let is_text = |codec: &ColumnCodec| codec.collation != Collation::BINARY;
        match (self.shape, other.shape) {
            // A decimal in a row stores its own precision, so only the scales must match.
            (ValueEncoding::Decimal { scale, .. }, ValueEncoding::Decimal { scale: others, .. }) => {
                scale == others
            }
            (ValueEncoding::Str, ValueEncoding::Str) => is_text(self) == is_text(other),
            (own, others) => own == others,
        }
    }

    /// Returns whether a value that is valid for both column types is encoded identically in index entries.
    pub fn has_keys_of(&self, other: &ColumnCodec) -> bool {
        self.shape == other.shape
            && self.needs_restoring == other.needs_restoring
            && self.collation.has_keys_of(other.collation)
    }

    /// Returns whether only a prefix of the column is indexed.
    pub(crate) fn has_prefix(&self) -> bool {
        self.prefix_len.is_some()
    }

    /// Truncates a string to the index prefix length, which counts characters (bytes, for a binary string).
    pub(crate) fn truncate<'a>(&self, text: &'a [u8]) -> &'a [u8] {
        let Some(max) = self.prefix_len else {
            return text;
        };
        if text.len() <= max {
            return text;
        }
        if self.prefix_in_bytes {
            return &text[..max];
        }
        // In UTF-8, every byte that is not a continuation byte starts a character.
        let end = text
            .iter()
            .enumerate()
            .filter(|(_, b)| **b & 0xc0 != 0x80)
            .nth(max)
            .map_or(text.len(), |(at, _)| at);
        &text[..end]
    }

    /// Appends a value in its row encoding. A TIMESTAMP is interpreted in `zone`, or in UTC if `zone` is
    /// `None`.
    ///
    /// Fails with `Invalid` if the value does not match the column's type. That includes NULL, which has no
    /// cell.
    pub fn encode_cell(&self, value: &Datum, zone: Option<&TimeZone>, out: &mut Vec<u8>) -> Result<()> {
        match (self.shape, value) {
            (ValueEncoding::Int, Datum::Int(n)) => put_int(*n, out),
            (ValueEncoding::Int, Datum::UInt(n)) => {
                put_int(i64::try_from(*n).map_err(|_| self.mismatch(value))?, out)
            }
            (ValueEncoding::UInt, Datum::UInt(n)) => put_uint(*n, out),
            (ValueEncoding::UInt, Datum::Int(n)) => {
                put_uint(u64::try_from(*n).map_err(|_| self.mismatch(value))?, out)
            }
            (ValueEncoding::Float | ValueEncoding::Double, Datum::Float(f)) => {
                out.extend_from_slice(&exact_f64_bytes(f64::from(*f)));
            }
            (ValueEncoding::Float, Datum::Double(f)) => {
                out.extend_from_slice(&exact_f64_bytes(f64::from(*f as f32)))
            }
            (ValueEncoding::Double, Datum::Double(f)) => out.extend_from_slice(&exact_f64_bytes(*f)),
            (ValueEncoding::Decimal { precision, scale }, Datum::Decimal(d)) => {
                d.encode(precision, scale, out)?
            }
            (ValueEncoding::Time { kind, .. }, Datum::Time(t)) => put_uint(stored_time(t, kind, zone)?, out),
            (ValueEncoding::Duration { .. }, Datum::Duration(d)) => put_int(d.nanos(), out),
            (ValueEncoding::Enum, Datum::Enum(n))
            | (ValueEncoding::Set, Datum::Set(n))
            | (ValueEncoding::Bit, Datum::Bit(n)) => {
                put_uint(*n, out);
            }
            (ValueEncoding::Str, Datum::Bytes(b)) => out.extend_from_slice(b),
            (ValueEncoding::Json, Datum::Json(j)) => out.extend_from_slice(j.as_slice()),
            _ => return Err(self.mismatch(value)),
        }
        Ok(())
    }

    /// Decodes a cell of a row. `cell` must be a subslice of `row`, because strings and JSON are returned as
    /// slices of `row`. A TIMESTAMP is converted to `zone`, or left in UTC if `zone` is `None`.
    pub fn decode_cell(&self, cell: &[u8], row: &Bytes, zone: Option<&TimeZone>) -> Result<Datum> {
        let bad_float = || corrupt("truncated floating-point value");
        Ok(match self.shape {
            ValueEncoding::Int => Datum::Int(get_int(cell)?),
            ValueEncoding::UInt => Datum::UInt(get_uint(cell)?),
            ValueEncoding::Float => Datum::Float(read_f64(cell).ok_or_else(bad_float)? as f32),
            ValueEncoding::Double => Datum::Double(read_f64(cell).ok_or_else(bad_float)?),
            ValueEncoding::Decimal { .. } => Datum::Decimal(Decimal::decode(cell)?.0),
            ValueEncoding::Time { kind, fsp } => Datum::Time(shown_time(get_uint(cell)?, kind, fsp, zone)?),
            ValueEncoding::Duration { fsp } => Datum::Duration(Duration::from_nanos(get_int(cell)?, fsp)?),
            ValueEncoding::Enum => Datum::Enum(get_uint(cell)?),
            ValueEncoding::Set => Datum::Set(get_uint(cell)?),
            ValueEncoding::Bit => Datum::Bit(get_uint(cell)?),
            ValueEncoding::Str => Datum::Bytes(row.slice_ref(cell)),
            ValueEncoding::Json => Datum::Json(Json::from_bytes(row.slice_ref(cell))?),
        })
    }

    /// Converts a row cell to its key encoding and appends the result to `out`. `scratch` is a buffer for
    /// collation sort keys.
    #[inline(always)]
    pub(crate) fn cell_to_key(&self, cell: &[u8], scratch: &mut Vec<u8>, out: &mut Vec<u8>) -> Result<()> {
        match self.shape {
            ValueEncoding::Int => put_flagged(INT_FLAG, i64_bytes(get_int(cell)?), out),
            ValueEncoding::UInt
            | ValueEncoding::Time { .. }
            | ValueEncoding::Enum
            | ValueEncoding::Set
            | ValueEncoding::Bit => {
                put_flagged(UINT_FLAG, get_uint(cell)?.to_be_bytes(), out);
            }
            ValueEncoding::Float | ValueEncoding::Double => {
                // The cell is not copied, because 0 and -0 must have the same key.
                let number = read_f64(cell).ok_or_else(|| corrupt("truncated floating-point value"))?;
                put_flagged(FLOAT_FLAG, f64_bytes(number), out);
            }
            ValueEncoding::Decimal { precision, scale } => match cell {
                [p, s, ..] if (*p, *s) == (precision, scale) => {
                    let len = 2 + ilmenite_types::decimal::bin_size(precision, scale)?;
                    let bytes = cell
                        .get(..len)
                        .ok_or_else(|| corrupt("truncated decimal value"))?;
                    out.push(DECIMAL_FLAG);
                    out.extend_from_slice(bytes);
                }
                // The row's decimal was written with a different precision or scale. Re-encode it with those
                // of the index column, so that all keys are comparable.
                _ => {
                    let (value, ..) = Decimal::decode(cell)?;
                    out.push(DECIMAL_FLAG);
                    value.encode(precision, scale, out)?;
                }
            },
            ValueEncoding::Duration { .. } => put_flagged(DURATION_FLAG, i64_bytes(get_int(cell)?), out),
            ValueEncoding::Str => self.string_to_key(cell, scratch, out),
            ValueEncoding::Json => {
                out.push(JSON_FLAG);
                out.extend_from_slice(cell);
            }
        }
        Ok(())
    }

    fn string_to_key(&self, text: &[u8], scratch: &mut Vec<u8>, out: &mut Vec<u8>) {
        let text = self.truncate(text);
        out.push(BYTES_FLAG);
        if self.collation.has_text_as_key() {
            encode_bytes(self.collation.trimmed(text), out);
        } else {
            scratch.clear();
            self.collation.sort_key(text, scratch);
            encode_bytes(scratch, out);
        }
    }

    /// Appends a value, which may be NULL, in its key encoding: a flag byte and a body. Strings are truncated
    /// to the index prefix and converted to sort keys. A TIMESTAMP is interpreted in `zone`, or in UTC if
    /// `zone` is `None`.
    pub fn encode_key(&self, value: &Datum, zone: Option<&TimeZone>, out: &mut Vec<u8>) -> Result<()> {
        match (self.shape, value) {
            (_, Datum::Null) => out.push(NULL_FLAG),
            (ValueEncoding::Int, Datum::Int(n)) => put_flagged(INT_FLAG, i64_bytes(*n), out),
            (ValueEncoding::Str, Datum::Bytes(b)) => self.string_to_key(b, &mut Vec::new(), out),
            _ => {
                let mut cell = Vec::new();
                self.encode_cell(value, zone, &mut cell)?;
                self.cell_to_key(&cell, &mut Vec::new(), out)?;
            }
        }
        Ok(())
    }

    /// Appends the lower bound for a range scan on a prefix index: the smallest key of any value that equals
    /// `value` or, if `or_after` is set, that sorts after `value`.
    ///
    /// The matching upper bound is the key of the whole value, because a prefix never sorts after the full
    /// string.
    pub fn encode_least_key(&self, value: &Datum, or_after: bool, out: &mut Vec<u8>) -> Result<()> {
        let (ValueEncoding::Str, Datum::Bytes(text), Some(len)) = (self.shape, value, self.prefix_len) else {
            return self.encode_key(value, None, out);
        };
        let mut least = Vec::new();
        self.collation
            .least_key(self.truncate(text), len, or_after, &mut least);
        out.push(BYTES_FLAG);
        encode_bytes(&least, out);
        Ok(())
    }

    /// Returns the half-open key range `[start, end)` that covers all strings starting with `text` under the
    /// column's collation. Returns `None` if such strings may have any key.
    pub fn keys_beginning_with(&self, text: &[u8]) -> Option<[Vec<u8>; 2]> {
        let mut least = Vec::new();
        let len = self.prefix_len.unwrap_or(usize::MAX);
        self.collation
            .least_key(self.truncate(text), len, false, &mut least);
        let beyond = crate::prefix_next(&least);
        (!beyond.is_empty()).then(|| {
            [least, beyond].map(|bytes| {
                let mut key = vec![BYTES_FLAG];
                encode_bytes(&bytes, &mut key);
                key
            })
        })
    }

    /// Decodes the first value in `key` and returns it with its encoded length.
    ///
    /// A string is returned as its sort key. The sort key equals the string (apart from trailing spaces) only
    /// if `Collation::has_text_as_key` is true.
    pub fn decode_key(&self, key: &[u8], zone: Option<&TimeZone>) -> Result<(Datum, usize)> {
        let len = skip_one(key)?;
        let (flag, body) = (key[0], &key[1..len]);
        let uint = || read_u64(body).ok_or_else(|| corrupt("truncated value"));
        let int = || read_i64(body).ok_or_else(|| corrupt("truncated value"));
        let float = || read_f64(body).ok_or_else(|| corrupt("truncated value"));
        let value = match (self.shape, flag) {
            (_, NULL_FLAG) => Datum::Null,
            (ValueEncoding::Int, INT_FLAG) => Datum::Int(int()?),
            (ValueEncoding::UInt, UINT_FLAG) => Datum::UInt(uint()?),
            (ValueEncoding::Float, FLOAT_FLAG) => Datum::Float(float()? as f32),
            (ValueEncoding::Double, FLOAT_FLAG) => Datum::Double(float()?),
            (ValueEncoding::Decimal { .. }, DECIMAL_FLAG) => Datum::Decimal(Decimal::decode(body)?.0),
            (ValueEncoding::Time { kind, fsp }, UINT_FLAG) => {
                Datum::Time(shown_time(uint()?, kind, fsp, zone)?)
            }
            (ValueEncoding::Duration { fsp }, DURATION_FLAG) => {
                Datum::Duration(Duration::from_nanos(int()?, fsp)?)
            }
            (ValueEncoding::Enum, UINT_FLAG) => Datum::Enum(uint()?),
            (ValueEncoding::Set, UINT_FLAG) => Datum::Set(uint()?),
            (ValueEncoding::Bit, UINT_FLAG) => Datum::Bit(uint()?),
            (ValueEncoding::Str, BYTES_FLAG) => {
                let mut text = Vec::with_capacity(body.len());
                decode_bytes(body, &mut text)?;
                Datum::Bytes(text.into())
            }
            (ValueEncoding::Json, JSON_FLAG) => Datum::Json(Json::from_bytes(Bytes::copy_from_slice(body))?),
            _ => return Err(corrupt("the value's type does not match the column's type")),
        };
        Ok((value, len))
    }

    /// Converts a stored TIMESTAMP from UTC to `zone`. Returns other values unchanged.
    pub(crate) fn localized(&self, value: &Datum, zone: Option<&TimeZone>) -> Result<Datum> {
        match (self.shape, value, zone) {
            (
                ValueEncoding::Time {
                    kind: TimeKind::Timestamp,
                    ..
                },
                Datum::Time(time),
                Some(zone),
            ) => Ok(Datum::Time(time.convert_zone(&TimeZone::UTC, zone)?)),
            _ => Ok(value.clone()),
        }
    }

    /// Converts one key part (flag and body) to a row cell and appends the cell to `out`. For NULL, appends
    /// nothing and returns `false`.
    pub(crate) fn key_to_cell(&self, part: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        let (value, _) = self.decode_key(part, None)?;
        if matches!(value, Datum::Null) {
            return Ok(false);
        }
        self.encode_cell(&value, None, out)?;
        Ok(true)
    }

    fn mismatch(&self, value: &Datum) -> Error {
        Error::Invalid {
            what: "column",
            value: format!("{value:?} for a column of type {:?}", self.shape),
        }
    }
}

/// Returns the packed integer that is stored for a date or time. A TIMESTAMP is first converted to UTC.
fn stored_time(time: &Time, kind: TimeKind, zone: Option<&TimeZone>) -> Result<u64> {
    match zone {
        Some(zone) if kind == TimeKind::Timestamp => Ok(time.convert_zone(zone, &TimeZone::UTC)?.to_packed()),
        _ => Ok(time.with_kind(kind).to_packed()),
    }
}

fn shown_time(packed: u64, kind: TimeKind, fsp: u8, zone: Option<&TimeZone>) -> Result<Time> {
    let time = Time::from_packed(packed, kind, fsp)?;
    match zone {
        Some(zone) if kind == TimeKind::Timestamp => time.convert_zone(&TimeZone::UTC, zone),
        _ => Ok(time),
    }
}

#[inline(always)]
pub(crate) fn put_flagged(flag: u8, body: [u8; 8], out: &mut Vec<u8>) {
    let mut value = [flag; 9];
    value[1..].copy_from_slice(&body);
    out.extend_from_slice(&value);
}

/// Appends an integer in little-endian order, using the shortest of 1, 2, 4 or 8 bytes that fits.
pub(crate) fn put_int(n: i64, out: &mut Vec<u8>) {
    if let Ok(n) = i8::try_from(n) {
        out.push(n as u8);
    } else if let Ok(n) = i16::try_from(n) {
        out.extend_from_slice(&n.to_le_bytes());
    } else if let Ok(n) = i32::try_from(n) {
        out.extend_from_slice(&n.to_le_bytes());
    } else {
        out.extend_from_slice(&n.to_le_bytes());
    }
}

/// Appends an unsigned integer in the same variable-width format as [`put_int`].
pub(crate) fn put_uint(n: u64, out: &mut Vec<u8>) {
    if let Ok(n) = u8::try_from(n) {
        out.push(n);
    } else if let Ok(n) = u16::try_from(n) {
        out.extend_from_slice(&n.to_le_bytes());
    } else if let Ok(n) = u32::try_from(n) {
        out.extend_from_slice(&n.to_le_bytes());
    } else {
        out.extend_from_slice(&n.to_le_bytes());
    }
}

#[inline]
pub(crate) fn get_int(cell: &[u8]) -> Result<i64> {
    match cell {
        [a] => Ok(i64::from(*a as i8)),
        [a, b] => Ok(i64::from(i16::from_le_bytes([*a, *b]))),
        [a, b, c, d] => Ok(i64::from(i32::from_le_bytes([*a, *b, *c, *d]))),
        _ => match <[u8; 8]>::try_from(cell) {
            Ok(bytes) => Ok(i64::from_le_bytes(bytes)),
            Err(_) => Err(corrupt("an integer must be 1, 2, 4 or 8 bytes long")),
        },
    }
}

#[inline]
pub(crate) fn get_uint(cell: &[u8]) -> Result<u64> {
    match cell {
        [a] => Ok(u64::from(*a)),
        [a, b] => Ok(u64::from(u16::from_le_bytes([*a, *b]))),
        [a, b, c, d] => Ok(u64::from(u32::from_le_bytes([*a, *b, *c, *d]))),
        _ => match <[u8; 8]>::try_from(cell) {
            Ok(bytes) => Ok(u64::from_le_bytes(bytes)),
            Err(_) => Err(corrupt("an integer must be 1, 2, 4 or 8 bytes long")),
        },
    }
}
