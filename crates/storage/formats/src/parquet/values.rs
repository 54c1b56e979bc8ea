//! Converts Parquet values to SQL values. Dates and times are converted to their SQL text form.

use std::cell::Cell;

use bytes::Bytes;
use ethnum::I256;
use ilmenite_types::decimal::{MAX_PRECISION, MAX_SCALE};
use ilmenite_types::{Datum, Decimal};
use jiff::SignedDuration;
use jiff::civil::{DateTime, date};
use jiff::tz::TimeZone;
use parquet::basic::{ConvertedType, LogicalType, TimeUnit, Type};
use parquet::file::metadata::FileMetaData;
use parquet::schema::types::ColumnDescriptor;

use crate::{Error, Result};

const DAY_NANOS: i128 = 86_400_000_000_000;
/// The Julian day number of 1970-01-01.
const EPOCH_DAY: i128 = 2_440_588;

/// The logical interpretation of a column's physical values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogicalValueType {
    Themselves,
    Unsigned,
    Decimal { scale: usize },
    Date,
    Time { unit_nanos: i64 },
    Timestamp { unit_nanos: i64, is_instant: bool },
    Uuid,
    Float16,
}

impl LogicalValueType {
    /// Determines the interpretation from the column's logical type, or from the legacy converted type if it
    /// has no logical type.
    pub(super) fn of(column: &ColumnDescriptor) -> Result<LogicalValueType> {
        use ConvertedType as C;
        let refused = |what: &dyn std::fmt::Debug| {
            let name = column.path().parts().join(".");
            Err(Error(format!(
                "column '{name}' is of a type that cannot be imported: {what:?}"
            )))
        };
        let nanos = |unit: &TimeUnit| match unit {
            TimeUnit::MILLIS => 1_000_000,
            TimeUnit::MICROS => 1000,
            TimeUnit::NANOS => 1,
        };
        let instant = |unit_nanos| LogicalValueType::Timestamp {
            unit_nanos,
            is_instant: true,
        };
        Ok(match (column.logical_type_ref(), column.converted_type()) {
            (Some(LogicalType::Timestamp(of)), _) => LogicalValueType::Timestamp {
                unit_nanos: nanos(&of.unit),
                is_instant: of.is_adjusted_to_u_t_c,
            },
            (Some(LogicalType::Time(of)), _) => LogicalValueType::Time {
                unit_nanos: nanos(&of.unit),
            },
            (Some(LogicalType::Integer(of)), _) if !of.is_signed => LogicalValueType::Unsigned,
            (Some(LogicalType::Decimal(_)), _) | (None, C::DECIMAL) => {
                match usize::try_from(column.type_scale()) {
                    Ok(scale) if scale <= 100 => LogicalValueType::Decimal { scale },
                    _ => return refused(&format_args!("a decimal of scale {}", column.type_scale())),
                }
            }
            (Some(LogicalType::Date), _) | (None, C::DATE) => LogicalValueType::Date,
            (Some(LogicalType::Uuid), _) => LogicalValueType::Uuid,
            (Some(LogicalType::Float16), _) => LogicalValueType::Float16,
            (Some(LogicalType::String | LogicalType::Enum | LogicalType::Json), _)
            | (Some(LogicalType::Integer(_) | LogicalType::Unknown), _)
            | (None, C::NONE | C::UTF8 | C::ENUM | C::JSON | C::INT_8 | C::INT_16 | C::INT_32 | C::INT_64) => {
                LogicalValueType::Themselves
            }
            (Some(other), _) => return refused(other),
            (None, C::UINT_8 | C::UINT_16 | C::UINT_32 | C::UINT_64) => LogicalValueType::Unsigned,
            (None, C::TIME_MILLIS) => LogicalValueType::Time {
                unit_nanos: 1_000_000,
            },
            (None, C::TIME_MICROS) => LogicalValueType::Time { unit_nanos: 1000 },
            (None, C::TIMESTAMP_MILLIS) => instant(1_000_000),
            (None, C::TIMESTAMP_MICROS) => instant(1000),
            (None, other) => return refused(&other),
        })
    }

    /// Returns the SQL type that stores every value of a column with this interpretation.
    pub(super) fn sql_type(self, column: &ColumnDescriptor) -> String {
        let precision = column.type_precision();
        let name = match (self, column.physical_type()) {
            (LogicalValueType::Decimal { scale }, _) if fits_decimal(precision.max(0) as usize, scale) => {
                return format!("DECIMAL({precision},{scale})");
            }
            (LogicalValueType::Decimal { .. }, _) => "VARCHAR(128)",
            (LogicalValueType::Date, _) => "DATE",
            (LogicalValueType::Time { .. }, _) => "TIME(6)",
            (LogicalValueType::Timestamp { .. }, _) | (_, Type::INT96) => "DATETIME(6)",
            (LogicalValueType::Uuid, _) => "CHAR(36)",
            (LogicalValueType::Float16, _) | (_, Type::FLOAT) => "FLOAT",
            (LogicalValueType::Unsigned, Type::INT32) => "INT UNSIGNED",
            (LogicalValueType::Unsigned, _) => "BIGINT UNSIGNED",
            (_, Type::BOOLEAN) => "BOOLEAN",
            (_, Type::INT32) => "INT",
            (_, Type::INT64) => "BIGINT",
            (_, Type::DOUBLE) => "DOUBLE",
            _ => match column.converted_type() {
                ConvertedType::JSON => "JSON",
                ConvertedType::UTF8 | ConvertedType::ENUM => "LONGTEXT",
                _ => "LONGBLOB",
            },
        };
        name.into()
    }
}

/// Converts the values of one file, using the session's time zone and the calendar of the file's writer.
pub(super) struct ParquetValueDecoder {
    /// Whether the writer used the legacy hybrid calendar, which encodes early dates in the Julian calendar
    /// and early times in an unrecorded time zone.
    has_old_calendar: bool,
    zone: TimeZone,
    pub lost_nanoseconds: Cell<bool>,
}

impl ParquetValueDecoder {
    pub(super) fn new(file: &FileMetaData, zone: TimeZone) -> ParquetValueDecoder {
        let find = |key: &str| file.key_value_metadata()?.iter().find(|pair| pair.key == key);
        let spark = find("org.apache.spark.version").and_then(|pair| pair.value.as_deref());
        let spark = spark.and_then(|version| version.split('.').next()?.parse::<u32>().ok());
        // Hive writes with parquet-mr, as do old Spark releases that did not record their version in the
        // footer. Such files use the legacy calendar unless they are marked as proleptic.
        let is_of_java = file.created_by().is_some_and(|by| by.starts_with("parquet-mr"));
        let is_proleptic =
            find("writer.date.proleptic").is_some_and(|pair| pair.value.as_deref() == Some("true"));
        ParquetValueDecoder {
            has_old_calendar: find("org.apache.spark.legacyDateTime").is_some()
                || find("org.apache.spark.legacyINT96").is_some()
                || spark.map_or(is_of_java && !is_proleptic, |major| major < 3),
            zone,
            lost_nanoseconds: Cell::new(false),
        }
    }

    pub(super) fn int32(&self, meaning: LogicalValueType, value: i32) -> Result<Datum> {
        match meaning {
            LogicalValueType::Unsigned => Ok(Datum::UInt((value as u32).into())),
            _ => self.integer(meaning, value.into()),
        }
    }

    pub(super) fn integer(&self, meaning: LogicalValueType, value: i64) -> Result<Datum> {
        let nanos = |unit_nanos: i64| i128::from(value) * i128::from(unit_nanos);
        Ok(match meaning {
            LogicalValueType::Unsigned => Datum::UInt(value as u64),
            LogicalValueType::Decimal { scale } => decimal(value.into(), scale),
            LogicalValueType::Date => {
                let day = self.civil(i128::from(value) * DAY_NANOS, date(1582, 10, 15).into())?;
                Datum::text(day.date().to_string())
            }
            LogicalValueType::Time { unit_nanos } if (0..=DAY_NANOS).contains(&nanos(unit_nanos)) => {
                let micros = self.micros(nanos(unit_nanos));
                let (seconds, fraction) = (micros / 1_000_000, micros % 1_000_000);
                let (hours, minutes) = (seconds / 3600, seconds / 60 % 60);
                Datum::text(format!(
                    "{hours:02}:{minutes:02}:{:02}.{fraction:06}",
                    seconds % 60
                ))
            }
            LogicalValueType::Time { .. } => {
                return Err(Error(format!("{value} is not a valid time of day")));
            }
            LogicalValueType::Timestamp {
                unit_nanos,
                is_instant,
            } => self.timestamp(nanos(unit_nanos), is_instant)?,
            LogicalValueType::Themselves | LogicalValueType::Uuid | LogicalValueType::Float16 => {
                Datum::Int(value)
            }
        })
    }

    /// Converts an INT96 timestamp, a UTC instant as written by Hive, Impala and Spark. The first two words
    /// are the nanoseconds of the day, and the third is the Julian day number.
    pub(super) fn int96(&self, words: &[u32]) -> Result<Datum> {
        let of_day = i128::from((u64::from(words[1]) << 32 | u64::from(words[0])) as i64);
        self.timestamp(
            (i128::from(words[2] as i32) - EPOCH_DAY) * DAY_NANOS + of_day,
            true,
        )
    }

    pub(super) fn real(value: f64) -> Result<Datum> {
        match value.is_finite() {
            true => Ok(Datum::Double(value)),
            false => Err(Error(format!(
                "the non-finite value {value} cannot be stored in a column"
            ))),
        }
    }

    pub(super) fn bytes(meaning: LogicalValueType, bytes: &[u8]) -> Result<Datum> {
        match (meaning, bytes) {
            (LogicalValueType::Decimal { scale }, [first, ..]) if bytes.len() <= 32 => {
                let mut all = [if *first >= 0x80 { 0xff } else { 0 }; 32];
                all[32 - bytes.len()..].copy_from_slice(bytes);
                Ok(decimal(I256::from_be_bytes(all), scale))
            }
            (LogicalValueType::Uuid, _) if bytes.len() == 16 => {
                let groups = [0..4, 4..6, 6..8, 8..10, 10..16].map(|group| hex::encode(&bytes[group]));
                Ok(Datum::text(groups.join("-")))
            }
            (LogicalValueType::Float16, [low, high]) => {
                let (exponent, fraction) = (
                    i32::from(high >> 2 & 0x1f),
                    f64::from(u16::from_le_bytes([*low, high & 3])),
                );
                let size = match exponent {
                    0 => fraction * 2f64.powi(-24),
                    31 => f64::NAN,
                    _ => (1024.0 + fraction) * 2f64.powi(exponent - 25),
                };
                ParquetValueDecoder::real(if *high >= 0x80 { -size } else { size })
            }
            (LogicalValueType::Themselves, _) => Ok(Datum::Bytes(Bytes::copy_from_slice(bytes))),
            _ => Err(Error(format!(
                "a value of {} bytes is not a valid {meaning:?}",
                bytes.len()
            ))),
        }
    }

    fn micros(&self, nanos: i128) -> i128 {
        if nanos % 1000 != 0 {
            self.lost_nanoseconds.set(true);
        }
        nanos.div_euclid(1000)
    }

    /// Converts nanoseconds since 1970 to a date and time. In a file with the legacy calendar, values before
    /// `sure_from` are ambiguous and are rejected.
    fn civil(&self, nanos: i128, sure_from: DateTime) -> Result<DateTime> {
        let since = i64::try_from(self.micros(nanos))
            .ok()
            .map(SignedDuration::from_micros);
        let time = since.and_then(|since| DateTime::from(date(1970, 1, 1)).checked_add(since).ok());
        match time.filter(|time| time.year() >= 0) {
            None => Err(Error::of("the date is before the year 0 or after 9999")),
            Some(time) if self.has_old_calendar && time < sure_from => Err(Error(format!(
                "{time} is ambiguous because it was written with the old calendar (hybrid Julian) of Spark \
                 or Hive; rewrite the file with the rebase mode CORRECTED"
            ))),
            Some(time) => Ok(time),
        }
    }

    /// Converts a timestamp to text. A UTC instant is converted to the session's time zone, and a local
    /// timestamp is left unchanged.
    fn timestamp(&self, nanos: i128, is_instant: bool) -> Result<Datum> {
        let mut time = self.civil(nanos, date(1900, 1, 1).into())?;
        if is_instant {
            // The last day of 9999 is outside the range of `jiff::Timestamp`, so use the UTC offset of the
            // day before.
            let instant = jiff::Timestamp::from_nanosecond(nanos.div_euclid(1000) * 1000);
            let offset = self
                .zone
                .to_offset(instant.clone().unwrap_or(jiff::Timestamp::MAX));
            time = time
                .checked_add(SignedDuration::from_secs(offset.seconds().into()))
                .map_err(Error::of)?;
            if instant.is_ok_and(|instant| self.zone.to_timestamp(time).is_ok_and(|read| read != instant)) {
                return Err(Error(format!(
                    "{time} is ambiguous because it occurs twice in the session's time zone; run SET \
                     time_zone = '+00:00' first"
                )));
            }
        }
        Ok(Datum::text(format!("{} {:.6}", time.date(), time.time())))
    }
}

fn fits_decimal(digits: usize, scale: usize) -> bool {
    digits <= MAX_PRECISION.into() && scale <= MAX_SCALE.into()
}

/// Returns the number as a decimal. A number that no DECIMAL can hold is returned as text, so that a string
/// column receives all its digits.
fn decimal(unscaled: I256, scale: usize) -> Datum {
    if let Ok(short) = i128::try_from(unscaled)
        && fits_decimal(0, scale)
    {
        return Datum::Decimal(Decimal::of_unscaled(short, scale as u8));
    }
    let digits = format!("{:0>1$}", unscaled.unsigned_abs().to_string(), scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let (sign, point) = (
        if unscaled < 0 { "-" } else { "" },
        if scale > 0 { "." } else { "" },
    );
    let text = [sign, whole, point, fraction].concat();
    match Decimal::parse(&text) {
        Ok(number) if fits_decimal(digits.len(), scale) => Datum::Decimal(number),
        _ => Datum::text(text),
    }
}
