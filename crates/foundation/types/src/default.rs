//! Provides MySQL's implicit column defaults, and the text encoding of default values in a stored schema.

use bytes::Bytes;

use crate::{
    DateFlags, Datum, Decimal, Duration, FieldFlags, FieldType, Json, Result, Time, TimeKind, TypeCode,
};

/// The base of the private-use code points that represent invalid UTF-8 bytes (0x80 to 0xFF) in a stored
/// default.
const BYTE_CHARS: u32 = 0x10_FF00;

impl Datum {
    /// Returns MySQL's implicit default: the value of a NOT NULL column without a DEFAULT when a row does not
    /// specify one.
    pub fn implicit_default(ty: &FieldType) -> Datum {
        let fsp = ty.decimal.clamp(0, 6) as u8;
        match ty.tp {
            TypeCode::Tiny | TypeCode::Short | TypeCode::Int24 | TypeCode::Long | TypeCode::LongLong => {
                if ty.is_unsigned() {
                    Datum::UInt(0)
                } else {
                    Datum::Int(0)
                }
            }
            TypeCode::Year => Datum::Int(0),
            TypeCode::Float => Datum::Float(0.0),
            TypeCode::Double => Datum::Double(0.0),
            TypeCode::NewDecimal => Datum::Decimal(Decimal::ZERO.with_scale(ty.decimal_shape().1)),
            TypeCode::Date => Datum::Time(Time::zero(TimeKind::Date, 0)),
            TypeCode::DateTime => Datum::Time(Time::zero(TimeKind::DateTime, fsp)),
            TypeCode::Timestamp => Datum::Time(Time::zero(TimeKind::Timestamp, fsp)),
            TypeCode::Duration => Duration::from_micros(0, fsp).map_or(Datum::Null, Datum::Duration),
            TypeCode::Enum => Datum::Enum(1),
            TypeCode::Set => Datum::Set(0),
            TypeCode::Bit => Datum::Bit(0),
            TypeCode::Json => Datum::Json(Json::null()),
            TypeCode::Null => Datum::Null,

            // A BINARY(n) value is always n bytes long.
            TypeCode::String if ty.is_binary_string() => {
                Datum::Bytes(vec![0; usize::try_from(ty.flen).unwrap_or(1)].into())
            }
            _ => ty.fixed_binary().map_or(Datum::Bytes(Bytes::new()), |kind| {
                Datum::text(kind.zero().to_string())
            }),
        }
    }

    /// Returns the value that replaces NULL in a NOT NULL column in non-strict mode. This is the implicit
    /// default, except that an ENUM gets the empty error value instead of its first member.
    pub fn instead_of_null(ty: &FieldType) -> Datum {
        match ty.tp {
            TypeCode::Enum => Datum::Enum(0),
            _ => Datum::implicit_default(ty),
        }
    }

    /// Formats the value as it is stored in a column's default. Returns `None` for NULL.
    pub fn to_default(&self, ty: &FieldType) -> Option<String> {
        let bytes = self.to_text(ty)?;
        if let Datum::Float(exact) = *self
            && String::from_utf8_lossy(&bytes).parse() != Ok(exact)
        {
            // Store the exact value, because a FLOAT's usual six digits would lose precision.
            return Some(exact.to_string());
        }
        let mut text = String::with_capacity(bytes.len());
        for chunk in bytes.utf8_chunks() {
            text.push_str(chunk.valid());
            let bytes = chunk.invalid().iter();
            text.extend(bytes.filter_map(|byte| char::from_u32(BYTE_CHARS + u32::from(*byte))));
        }
        Some(text)
    }

    /// Parses the output of `to_default` for a column of this type.
    pub fn parse_default(text: &str, ty: &FieldType, dates: DateFlags) -> Result<Datum> {
        Ok(match Datum::parse_text(&default_bytes(text), ty, dates)? {
            Datum::Double(number) if ty.flags.has(FieldFlags::ROUNDS_FRACTION) => {
                Datum::Double(ty.round_float(number))
            }
            value => value,
        })
    }
}

/// Decodes the stored text of a default to bytes, restoring any bytes that are not valid UTF-8.
pub fn default_bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for c in text.chars() {
        match u32::from(c).checked_sub(BYTE_CHARS) {
            Some(byte @ 0x80..=0xFF) => bytes.push(byte as u8),
            _ => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Collation;

    fn column(tp: TypeCode, flen: i32, decimal: i32) -> FieldType {
        FieldType {
            flen,
            decimal,
            ..FieldType::new(tp)
        }
    }

    #[test]
    fn implicit_defaults_of_all_types_round_trip_through_text() {
        let mut columns: Vec<FieldType> = (0..=255u8)
            .filter_map(|code| TypeCode::try_from(code).ok())
            .filter(|tp| *tp != TypeCode::Null)
            .map(|tp| column(tp, 10, 3))
            .collect();
        columns.extend([1, 5, 6, 8, 33, 64].map(|bits| column(TypeCode::Bit, bits, 0)));
        for tp in [TypeCode::String, TypeCode::Varchar, TypeCode::Blob] {
            columns.push(FieldType {
                collation: Collation::BINARY,
                ..column(tp, 4, 0)
            });
        }
        for mut ty in columns {
            if matches!(ty.tp, TypeCode::Enum | TypeCode::Set) {
                ty.elems = Some(vec!["a".to_owned(), "b".to_owned()].into());
            }
            let value = Datum::implicit_default(&ty);
            assert!(!value.is_null(), "{ty:?}");
            let text = value.to_default(&ty).unwrap();
            let read = Datum::parse_default(&text, &ty, DateFlags::ZEROS);
            assert_eq!(read, Ok(value), "{ty:?} {text:?}");
        }
    }

    #[test]
    fn defaults_preserve_bytes_that_are_not_utf8() {
        let bits = column(TypeCode::Bit, 64, 0);
        let bytes = FieldType {
            collation: Collation::BINARY,
            ..column(TypeCode::Varchar, 20, 0)
        };
        for number in [0x30, 0x80, 0xFF, 0xC3A9, 0xE900_00C3, u64::MAX] {
            let text = Datum::Bit(number).to_default(&bits).unwrap();
            assert_eq!(
                Datum::parse_default(&text, &bits, DateFlags::ZEROS),
                Ok(Datum::Bit(number))
            );
        }
        let value = Datum::Bytes(Bytes::from_static(b"a\xFF\x80\xC3\xA9\0"));
        let text = value.to_default(&bytes).unwrap();
        assert_eq!(Datum::parse_default(&text, &bytes, DateFlags::ZEROS), Ok(value));
    }
}
