//! Converts values to strings.

use std::borrow::Cow;

use bytes::Bytes;
use ilmenite_types::{Datum, Decimal, FieldFlags, FieldType, TypeCode, format_double, format_float};

use crate::types;

/// Formats bytes for an error message, truncated to 128 characters.
pub fn shown(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    text.chars().take(128).collect()
}

/// Converts a value to a string without using its SQL type. See `text_of` for type-aware formatting.
pub fn to_text(value: &Datum) -> Bytes {
    match value {
        Datum::Null => Bytes::new(),
        Datum::Int(n) => n.to_string().into(),
        Datum::UInt(n) | Datum::Enum(n) | Datum::Set(n) => n.to_string().into(),
        Datum::Float(f) => format_float(*f).into(),
        Datum::Double(d) => format_double(*d).into(),
        Datum::Decimal(d) => d.to_string().into(),
        Datum::Bytes(b) => b.clone(),
        Datum::Time(t) => t.to_string().into(),
        Datum::Duration(d) => d.to_string().into(),
        Datum::Bit(n) => bit_bytes(*n, 0),
        Datum::Json(j) => j.to_string().into(),
    }
}

/// Encodes a `BIT(width)` value as big-endian bytes. A `width` of 0 means as few bytes as the value needs.
fn bit_bytes(n: u64, width: i32) -> Bytes {
    let bytes = n.to_be_bytes();
    let len = match width {
        1..=64 => (width as usize).div_ceil(8),
        _ => (64 - n.leading_zeros() as usize).div_ceil(8).max(1),
    };
    Bytes::copy_from_slice(&bytes[8 - len..])
}

/// Rounds or pads a decimal to `decimals` fractional digits. The value is unchanged if the scale is
/// unspecified.
pub fn round_decimal(d: &Decimal, decimals: i32) -> Decimal {
    match u8::try_from(decimals) {
        Ok(scale) if i32::from(scale) <= types::MAX_DECIMAL_SCALE => d.with_scale(scale),
        _ => *d,
    }
}

/// Converts a value to a string as a column of type `ty` displays it, with ENUM and SET names, ZEROFILL
/// padding and a fixed scale.
///
/// NULL gives the empty string, so the caller must check for NULL first.
pub fn text_of(value: &Datum, ty: &FieldType) -> Bytes {
    match value {
        Datum::Bytes(b) => b.clone(),
        // Round to the type's scale, or keep all digits if the type has no declared scale.
        Datum::Decimal(d) if ty.tp == TypeCode::NewDecimal && !ty.flags.has(FieldFlags::ZEROFILL) => {
            round_decimal(d, ty.decimal).to_string().into()
        }
        Datum::Bit(n) => bit_bytes(*n, if ty.tp == TypeCode::Bit { ty.flen } else { 0 }),
        Datum::Float(_) | Datum::Double(_) if !(0..types::FLOATING_DECIMALS).contains(&ty.decimal) => {
            to_text(value)
        }
        other => other.to_text(ty).unwrap_or_default().into(),
    }
}

/// Converts a value to a string, encoded in the character set of `ty`.
pub fn bytes_of(value: &Datum, ty: &FieldType) -> Bytes {
    in_own_bytes(text_of(value, ty), ty)
}

pub fn in_own_bytes(text: Bytes, ty: &FieldType) -> Bytes {
    if ty.charset().is_kept() {
        return text;
    }
    let others = match ty.charset().encode(&text) {
        Cow::Borrowed(_) => None,
        Cow::Owned(bytes) => Some(bytes),
    };
    others.map_or(text, Bytes::from)
}

/// Converts ENUM and SET values to their names and BIT values to bytes. Temporal conversions parse these
/// types in that form.
pub fn by_name<'v>(value: &'v Datum, ty: &FieldType) -> Cow<'v, Datum> {
    match value {
        Datum::Enum(_) | Datum::Set(_) | Datum::Bit(_) => Cow::Owned(Datum::Bytes(text_of(value, ty))),
        other => Cow::Borrowed(other),
    }
}

/// Maps each byte of a binary string (`are_bytes`) to one Unicode character. A character string is unchanged.
pub fn by_characters(text: Bytes, are_bytes: bool) -> Bytes {
    if !are_bytes || text.is_ascii() {
        return text;
    }
    text.iter().map(|b| char::from(*b)).collect::<String>().into()
}

/// Wraps a string in a datum.
pub fn of_text(text: impl Into<Bytes>) -> Datum {
    Datum::Bytes(text.into())
}
