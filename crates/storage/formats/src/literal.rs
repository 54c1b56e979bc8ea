//! Computes the value that an SQL literal denotes, without writing and parsing a statement.

use bytes::BytesMut;
use ilmenite_types::{Datum, FieldType};
use jiff::tz::TimeZone;

use crate::dump::number;
use crate::text::{is_number, needed_offset, write_exactly};
use crate::{Error, Result};

/// Converts typed values to the values of their SQL literals: NULL, a number or a string. The results equal
/// those of reading the values back from an SQL dump.
pub struct LiteralConverter {
    zone: TimeZone,
    text: Vec<u8>,
    /// The shared storage of the returned strings, which avoids an allocation for each one.
    strings: BytesMut,
}

impl LiteralConverter {
    /// Creates a converter for rows whose TIMESTAMP values are in `zone`.
    pub fn new(zone: TimeZone) -> Self {
        LiteralConverter {
            zone,
            text: Vec::new(),
            strings: BytesMut::new(),
        }
    }

    pub fn convert(&mut self, value: &Datum, field_type: &FieldType) -> Result<Datum> {
        self.text.clear();
        match value {
            Datum::Null | Datum::Int(_) | Datum::Bytes(_) => Ok(value.clone()),
            Datum::UInt(n) | Datum::Bit(n) => Ok(i64::try_from(*n).map_or(Datum::UInt(*n), Datum::Int)),
            _ if is_number(value) => {
                write_exactly(value, field_type, &mut self.text);
                number(&self.text).ok_or_else(|| {
                    Error(format!(
                        "'{}' is not a literal",
                        String::from_utf8_lossy(&self.text)
                    ))
                })
            }
            _ => {
                value.write_text(field_type, &mut self.text);
                if let Some(offset) = needed_offset(value, field_type, &self.zone) {
                    self.text.extend_from_slice(offset.as_bytes());
                }
                self.strings.extend_from_slice(&self.text);
                Ok(Datum::Bytes(self.strings.split().freeze()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ilmenite_types::{Decimal, Duration, Time, TimeKind, TypeCode};

    use super::*;
    use crate::{Column, DumpReader, FileFormat, FileSchema, FileWriter};

    #[test]
    fn converted_values_equal_those_read_from_an_sql_dump() {
        let decimal = |text| Datum::Decimal(Decimal::parse(text).unwrap());
        for (value, code) in [
            (Datum::Null, TypeCode::Long),
            (Datum::Int(i64::MIN), TypeCode::LongLong),
            (Datum::UInt(7), TypeCode::LongLong),
            (Datum::UInt(u64::MAX), TypeCode::LongLong),
            (Datum::Bit(5), TypeCode::Bit),
            (Datum::Float(0.1), TypeCode::Float),
            (Datum::Double(2.5), TypeCode::Double),
            (Datum::Double(1e300), TypeCode::Double),
            (decimal("-12.50"), TypeCode::NewDecimal),
            (decimal("12"), TypeCode::NewDecimal),
            (Datum::Bytes(Bytes::from_static(b"a'\\%\0")), TypeCode::Varchar),
            (Datum::Bytes(Bytes::from_static(b"\xff")), TypeCode::Varchar),
            (
                Datum::Time(Time::zero(TimeKind::Timestamp, 3)),
                TypeCode::Timestamp,
            ),
            (
                Datum::Duration(Duration::from_micros(-1_500_000, 2).unwrap()),
                TypeCode::Duration,
            ),
        ] {
            let field_type = FieldType::new(code);
            let converted = LiteralConverter::new(TimeZone::UTC).convert(&value, &field_type);
            let schema = FileSchema {
                table: "t".into(),
                names_columns: false,
                columns: vec![Column {
                    name: "v".into(),
                    field_type,
                }],
                zone: (TimeZone::UTC, "+00:00".into()),
            };
            let mut writer = FileWriter::new(&FileFormat::Sql, None, &schema).unwrap();
            writer.push(&[value]).unwrap();
            let mut reader = DumpReader::new(1 << 20);
            reader.feed(&writer.finish().unwrap());
            reader.feed(&[]);
            let read = reader.next_row().unwrap().unwrap();
            assert_eq!(format!("{:?}", converted.unwrap()), format!("{:?}", read[0]));
        }
    }
}
