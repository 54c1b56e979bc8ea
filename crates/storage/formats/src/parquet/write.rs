//! Encodes rows as Parquet.
//!
//! | SQL type | Parquet type |
//! |---|---|
//! | integers | INT with the same signedness, of 8, 16, 32 or 64 bits |
//! | YEAR | signed 16-bit INT |
//! | BIT | unsigned 64-bit INT |
//! | DECIMAL | DECIMAL with the same precision and scale |
//! | DATE | DATE |
//! | DATETIME | local TIMESTAMP in microseconds |
//! | TIMESTAMP | UTC-adjusted TIMESTAMP in microseconds |
//! | TIME | STRING, because Parquet's TIME covers one day and MySQL's covers ±838 hours |
//! | character strings, ENUM, SET | STRING |
//! | JSON | JSON |
//! | binary strings | BYTE_ARRAY |

use std::sync::Arc;

use ethnum::I256;
use ilmenite_types::{Datum, FieldType, Time, TypeCode};
use jiff::civil::{DateTime, date};
use jiff::tz::TimeZone;
use parquet::basic::{Compression as Codec, LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::data_type::{
    ByteArray, ByteArrayType, DoubleType, FixedLenByteArray, FixedLenByteArrayType, FloatType, Int32Type,
    Int64Type,
};
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type;

use crate::file::{Column, Compression, FileSchema};
use crate::{Error, Result};

/// The memory size of the buffered values at which a row group is closed.
const GROUP_BYTES: usize = 16 << 20;

enum Values {
    Int32(Vec<i32>),
    Int64(Vec<i64>),
    Float(Vec<f32>),
    Double(Vec<f64>),
    Bytes(Vec<ByteArray>),
    /// Fixed-length byte arrays, with their length in bytes.
    Fixed(usize, Vec<FixedLenByteArray>),
}

struct Buffer {
    column: Column,
    /// The definition level of each row: 0 for NULL, otherwise 1.
    levels: Vec<i16>,
    values: Values,
}

pub(crate) struct ParquetWriter {
    file: SerializedFileWriter<Vec<u8>>,
    buffers: Vec<Buffer>,
    buffered_bytes: usize,
    zone: TimeZone,
}

fn type_of(field_type: &FieldType) -> (Values, Option<LogicalType>) {
    let integer = |bits| Some(LogicalType::integer(bits, !field_type.is_unsigned()));
    let (small, large, bytes) = (
        Values::Int32(vec![]),
        Values::Int64(vec![]),
        Values::Bytes(vec![]),
    );
    match field_type.tp {
        TypeCode::Tiny => (small, integer(8)),
        TypeCode::Short => (small, integer(16)),
        TypeCode::Year => (small, Some(LogicalType::integer(16, true))),
        TypeCode::Int24 | TypeCode::Long => (small, integer(32)),
        TypeCode::LongLong => (large, integer(64)),
        TypeCode::Bit => (large, Some(LogicalType::integer(64, false))),
        TypeCode::Float => (Values::Float(vec![]), None),
        TypeCode::Double => (Values::Double(vec![]), None),
        TypeCode::NewDecimal => {
            let (precision, scale) = shape(field_type);
            let values = match precision {
                ..=9 => small,
                10..=18 => large,
                19..=38 => Values::Fixed(16, vec![]),
                _ => Values::Fixed(32, vec![]),
            };
            (values, Some(LogicalType::decimal(scale, precision)))
        }
        TypeCode::Date => (small, Some(LogicalType::Date)),
        TypeCode::DateTime => (large, Some(LogicalType::timestamp(false, TimeUnit::MICROS))),
        TypeCode::Timestamp => (large, Some(LogicalType::timestamp(true, TimeUnit::MICROS))),
        TypeCode::Json => (bytes, Some(LogicalType::Json)),
        _ if field_type.is_binary_string() => (bytes, None),
        _ => (bytes, Some(LogicalType::String)),
    }
}

/// Returns the precision and scale of a DECIMAL type.
fn shape(field_type: &FieldType) -> (i32, i32) {
    let (precision, scale) = field_type.decimal_shape();
    (precision.max(scale).max(1).into(), scale.into())
}

impl ParquetWriter {
    pub(crate) fn new(content: &FileSchema, compression: Option<Compression>) -> Result<ParquetWriter> {
        let (mut fields, mut buffers) = (Vec::new(), Vec::<Buffer>::new());
        for (at, column) in content.columns.iter().enumerate() {
            if content.columns[..at]
                .iter()
                .any(|other| other.name == column.name)
            {
                return Err(Error(format!(
                    "Parquet needs unique column names, but two columns are called '{}'",
                    column.name
                )));
            }
            let (values, logical) = type_of(&column.field_type);
            let (physical, length) = match values {
                Values::Int32(_) => (Physical::INT32, -1),
                Values::Int64(_) => (Physical::INT64, -1),
                Values::Float(_) => (Physical::FLOAT, -1),
                Values::Double(_) => (Physical::DOUBLE, -1),
                Values::Bytes(_) => (Physical::BYTE_ARRAY, -1),
                Values::Fixed(length, _) => (Physical::FIXED_LEN_BYTE_ARRAY, length as i32),
            };
            let mut field = Type::primitive_type_builder(&column.name, physical)
                .with_repetition(Repetition::OPTIONAL)
                .with_logical_type(logical)
                .with_length(length);
            if column.field_type.tp == TypeCode::NewDecimal {
                let (precision, scale) = shape(&column.field_type);
                field = field.with_precision(precision).with_scale(scale);
            }
            fields.push(Arc::new(field.build()?));
            buffers.push(Buffer {
                column: column.clone(),
                levels: Vec::new(),
                values,
            });
        }
        let schema = Type::group_type_builder("schema").with_fields(fields).build()?;
        let properties = WriterProperties::builder().set_compression(match compression {
            None => Codec::SNAPPY,
            Some(Compression::Gzip) => Codec::GZIP(Default::default()),
            Some(Compression::Zstd) => Codec::ZSTD(Default::default()),
        });
        Ok(ParquetWriter {
            file: SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties.build()))?,
            buffers,
            buffered_bytes: 0,
            zone: content.zone.0.clone(),
        })
    }

    pub(crate) fn push(&mut self, row: &[Datum]) -> Result<()> {
        for (buffer, value) in self.buffers.iter_mut().zip(row) {
            buffer.levels.push(i16::from(!value.is_null()));
            let pushed = if value.is_null() {
                Some(0)
            } else {
                buffer.push(value, &self.zone)
            };
            let Some(bytes) = pushed else {
                let Column { name, field_type } = &buffer.column;
                let text = value.to_text(field_type).unwrap_or_default();
                return Err(Error(format!(
                    "Parquet cannot hold '{}' of column '{name}'; export as 'csv' or 'sql', or export a \
                     query that casts the column",
                    String::from_utf8_lossy(&text)
                )));
            };
            self.buffered_bytes += bytes + size_of::<i16>();
        }
        match self.buffered_bytes >= GROUP_BYTES {
            true => self.end_group(),
            false => Ok(()),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.file.bytes_written()
    }

    fn end_group(&mut self) -> Result<()> {
        let mut group = self.file.next_row_group()?;
        for Buffer {
            column,
            levels,
            values,
        } in &mut self.buffers
        {
            let mut writer = group
                .next_column()?
                .ok_or_else(|| Error::of("the row group has more columns than the Parquet schema"))?;
            let levels = std::mem::take(levels);
            let levels = Some(&levels[..]);
            match std::mem::replace(values, type_of(&column.field_type).0) {
                Values::Int32(values) => writer.typed::<Int32Type>().write_batch(&values, levels, None),
                Values::Int64(values) => writer.typed::<Int64Type>().write_batch(&values, levels, None),
                Values::Float(values) => writer.typed::<FloatType>().write_batch(&values, levels, None),
                Values::Double(values) => writer.typed::<DoubleType>().write_batch(&values, levels, None),
                Values::Bytes(values) => writer.typed::<ByteArrayType>().write_batch(&values, levels, None),
                Values::Fixed(_, values) => writer
                    .typed::<FixedLenByteArrayType>()
                    .write_batch(&values, levels, None),
            }?;
            writer.close()?;
        }
        self.buffered_bytes = 0;
        Ok(group.close().map(drop)?)
    }

    pub(crate) fn finish(mut self) -> Result<Vec<u8>> {
        if self.buffered_bytes > 0 {
            self.end_group()?;
        }
        Ok(self.file.into_inner()?)
    }
}

impl Buffer {
    /// Buffers a value and returns the memory that it uses, in bytes. Returns `None` if the Parquet type
    /// cannot represent the value.
    fn push(&mut self, value: &Datum, zone: &TimeZone) -> Option<usize> {
        let field_type = &self.column.field_type;
        // Parquet stores an unsigned integer as the signed integer with the same bit pattern.
        let (small, large) =
            match field_type.is_unsigned() && field_type.is_integer() || field_type.tp == TypeCode::Bit {
                true => (I256::ZERO..=u32::MAX.into(), I256::ZERO..=u64::MAX.into()),
                false => (
                    i32::MIN.into()..=i32::MAX.into(),
                    i64::MIN.into()..=i64::MAX.into(),
                ),
            };
        let number = || number(value, field_type, zone);
        match (&mut self.values, value) {
            (Values::Int32(values), _) => values.push(number().filter(|n| small.contains(n))?.as_i32()),
            (Values::Int64(values), _) => values.push(number().filter(|n| large.contains(n))?.as_i64()),
            (Values::Float(values), Datum::Float(number)) => values.push(*number),
            (Values::Float(values), Datum::Double(number)) => values.push(*number as f32),
            (Values::Double(values), Datum::Float(number)) => values.push((*number).into()),
            (Values::Double(values), Datum::Double(number)) => values.push(*number),
            (Values::Float(_) | Values::Double(_), _) => return None,
            (Values::Fixed(length, values), _) => {
                values.push(number()?.to_be_bytes()[32 - *length..].to_vec().into());
                return Some(*length + size_of::<ByteArray>());
            }
            (Values::Bytes(values), _) => {
                // Copy the value, because it may be a slice that keeps a much larger buffer alive.
                let mut text = Vec::new();
                value.write_text(field_type, &mut text);
                let bytes = text.len() + size_of::<ByteArray>();
                (field_type.is_binary_string() || std::str::from_utf8(&text).is_ok())
                    .then(|| values.push(text.into()))?;
                return Some(bytes);
            }
        }
        Some(size_of::<i64>())
    }
}

/// Returns the integer that encodes the value in Parquet, or `None` if the value cannot be encoded.
fn number(value: &Datum, field_type: &FieldType, zone: &TimeZone) -> Option<I256> {
    let (precision, scale) = shape(field_type);
    let unit = || I256::from(10).pow(scale as u32);
    Some(match (value, field_type.tp) {
        (Datum::Decimal(number), TypeCode::NewDecimal) => {
            let fitted = number
                .fit(precision as u8, scale as u8)
                .ok()?
                .with_scale(scale as u8);
            let long = || I256::from_str_radix(&fitted.to_string().replace('.', ""), 10).ok();
            fitted.to_unscaled().map(I256::from).or_else(long)?
        }
        (Datum::Int(number), TypeCode::NewDecimal) => I256::from(*number) * unit(),
        (Datum::UInt(number), TypeCode::NewDecimal) => I256::from(*number) * unit(),
        (Datum::Int(number), _) => (*number).into(),
        (Datum::UInt(number) | Datum::Bit(number), _) => (*number).into(),
        (Datum::Time(time), TypeCode::Date) => local_micros(time)?.div_euclid(86_400_000_000).into(),
        (Datum::Time(time), TypeCode::DateTime) => local_micros(time)?.into(),
        (Datum::Time(time), TypeCode::Timestamp) if !time.is_zero() => time.to_unix_micros(zone).ok()?.into(),
        _ => return None,
    })
}

/// Returns the microseconds since 1970, ignoring time zones. Returns `None` for an invalid date, such as a
/// zero date.
fn local_micros(time: &Time) -> Option<i128> {
    let (hour, minute, second) = (time.hour() as i8, time.minute() as i8, time.second() as i8);
    let (month, day, nanos) = (
        time.month() as i8,
        time.day() as i8,
        time.microsecond() as i32 * 1000,
    );
    let civil = DateTime::new(time.year() as i16, month, day, hour, minute, second, nanos).ok()?;
    Some(civil.duration_since(date(1970, 1, 1).into()).as_micros())
}
