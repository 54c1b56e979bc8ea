//! Decodes the rows of an event into datums of the replica's column types.
//!
//! Columns correspond by position, because most sources log no names. The signedness and the character set
//! come from the replica's column, and the map's optional metadata only serves as a check.

use std::borrow::Cow;

use bytes::Bytes;
use ilmenite_types::{Charset, Collation, Datum, Decimal, FieldType, Json, TypeCode};

use crate::column_type::{ColumnType, ValueSize};
use crate::cursor::{Cursor, bit};
use crate::error::{Error, Result};
use crate::inflate::inflate;
use crate::json_diff::JsonDiff;
use crate::rows_event::{RowsEvent, RowsKind};
use crate::table_map::{MapColumn, TableMap};
use crate::{json, temporal};

/// The value option that announces partial JSON updates.
const PARTIAL_JSON: u64 = 1;

/// One changed row. Reusing it for the next row avoids allocations.
///
/// An image that the event does not have is empty. Columns that an image omits are NULL, and
/// [`RowsEvent::in_before`] and [`RowsEvent::in_after`] distinguish them from real NULLs.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Row {
    pub before: Vec<Datum>,
    pub after: Vec<Datum>,
    /// The columns whose new value is a change to the old one. They are NULL in `after`.
    pub json_diffs: Vec<(usize, JsonDiff)>,
}

/// A decoder for the row events that follow one table map.
#[derive(Debug, Clone)]
pub struct RowDecoder {
    table: String,
    columns: Vec<ColumnDecoder>,
    /// The number of datums in an image.
    width: usize,
    json_columns: usize,
}

#[derive(Debug, Clone)]
struct ColumnDecoder {
    logged: ColumnType,
    size: ValueSize,
    /// The replica's column, or `None` if the values are skipped.
    target: Option<Target>,
}

#[derive(Debug, Clone, Copy)]
struct Target {
    is_unsigned: bool,
    is_binary: bool,
    is_json: bool,
    fixed_binary: Option<ilmenite_types::FixedBinaryType>,
    /// The column's character set, unless its bytes need no conversion.
    converted_from: Option<&'static Charset>,
}

impl RowDecoder {
    /// Creates a decoder. `types` has the replica's type for each of the map's first columns, or `None` to
    /// skip a column. Further columns of the map are skipped.
    pub fn new(map: &TableMap, types: &[Option<&FieldType>]) -> Result<RowDecoder> {
        let table = format!("{}.{}", map.database, map.table);
        if types.len() > map.columns.len() {
            let (logged, own) = (map.columns.len(), types.len());
            let message =
                format!("table {table} has {logged} columns on the source and {own} on the replica");
            return Err(Error::Mismatch(message));
        }
        let mut columns = Vec::with_capacity(map.columns.len());
        for (index, column) in map.columns.iter().enumerate() {
            let field = types.get(index).copied().flatten();
            let target = field.map(|field| Target::new(column, field)).transpose();
            columns.push(ColumnDecoder {
                logged: column.column_type,
                size: column.column_type.value_size(),
                target: target.map_err(|error| in_column(error, &table, index))?,
            });
        }
        let json_columns = columns.iter().filter(|column| column.is_json()).count();
        Ok(RowDecoder {
            table,
            columns,
            width: types.len(),
            json_columns,
        })
    }

    pub fn rows<'a>(&'a self, event: &'a RowsEvent) -> Result<RowReader<'a>> {
        let table = &self.table;
        if event.column_count != self.columns.len() {
            let (own, mapped) = (event.column_count, self.columns.len());
            return Err(Error::corrupt(format!(
                "rows of {table} have {own} columns, but its map has {mapped}"
            )));
        }
        let before_count = event.count_columns(&event.before_columns);
        let after_count = event.count_columns(&event.after_columns);
        if before_count + after_count == 0 {
            // Such rows take no bytes, so their number is unknown.
            return Err(Error::Unsupported(format!(
                "a row image of {table} without any column"
            )));
        }
        Ok(RowReader {
            decoder: self,
            event,
            input: Cursor(&event.data),
            before_count,
            after_count,
        })
    }
}

fn in_column(error: Error, table: &str, index: usize) -> Error {
    error.within(format_args!("column {} of {table}", index + 1))
}

impl Target {
    fn new(column: &MapColumn, field: &FieldType) -> Result<Target> {
        let differs = |source: &dyn std::fmt::Display, replica: &dyn std::fmt::Display| {
            Err(Error::Mismatch(format!(
                "it is {source} on the source and {replica} on the replica"
            )))
        };
        let (logged, own) = (column.column_type, ColumnType::of(field)?);
        let is_json = field.tp == TypeCode::Json;
        // MariaDB's JSON type is an alias for LONGTEXT.
        let is_json_text = is_json && logged.canonical() == ColumnType::Blob { length_bytes: 4 };
        // MariaDB logs a VECTOR as a VARBINARY of the same size.
        let is_vector_bytes = field.is_vector()
            && matches!(logged, ColumnType::Varchar { max_bytes } if i32::from(max_bytes) == field.flen);
        if logged.canonical() != own && !is_json_text && !is_vector_bytes {
            return differs(&logged, &own);
        }
        let is_unsigned = field.is_unsigned();
        if field.is_integer() && column.unsigned == Some(!is_unsigned) {
            let word = |is_unsigned| if is_unsigned { "unsigned" } else { "signed" };
            return differs(&word(!is_unsigned), &word(is_unsigned));
        }
        let charset = field.charset();
        if let Some(logged) = column.collation.and_then(Collation::by_id)
            && field.is_string()
            && field.fixed_binary().is_none()
            && logged.charset() != charset
        {
            return differs(&logged.charset().name, &charset.name);
        }
        Ok(Target {
            is_unsigned,
            is_binary: field.collation.is_binary() || field.fixed_binary().is_some(),
            is_json,
            fixed_binary: field.fixed_binary(),
            converted_from: (!charset.is_kept()).then_some(charset),
        })
    }

    /// Decodes a value. `value` is a part of `data`, and excludes the length of a variable-length value.
    fn decode(&self, logged: ColumnType, value: &[u8], data: &Bytes) -> Result<Datum> {
        let mut input = Cursor(value);
        let not_finite = || Error::corrupt("a floating-point number is not finite");
        Ok(match logged {
            ColumnType::Integer { .. } if self.is_unsigned => Datum::UInt(input.uint(value.len())?),
            ColumnType::Integer { .. } => {
                let unused_bits = 64 - 8 * value.len();
                Datum::Int((input.uint(value.len())? as i64) << unused_bits >> unused_bits)
            }
            ColumnType::Float => Datum::Float(
                Some(f32::from_bits(input.u32()?))
                    .filter(|n| n.is_finite())
                    .ok_or_else(not_finite)?,
            ),
            ColumnType::Double => Datum::Double(
                Some(f64::from_bits(input.u64()?))
                    .filter(|n| n.is_finite())
                    .ok_or_else(not_finite)?,
            ),
            ColumnType::Decimal { precision, scale } => {
                let mut encoded = [0; 34];
                encoded[..2].copy_from_slice(&[precision, scale]);
                encoded[2..2 + value.len()].copy_from_slice(value);
                Datum::Decimal(Decimal::decode(&encoded)?.0)
            }
            ColumnType::Year => Datum::Int(match input.u8()? {
                0 => 0,
                year => 1900 + i64::from(year),
            }),
            ColumnType::Date => Datum::Time(temporal::read_date(input)?),
            ColumnType::Time { fsp } => Datum::Duration(temporal::read_time(input, fsp)?),
            ColumnType::DateTime { fsp } => Datum::Time(temporal::read_datetime(input, fsp)?),
            ColumnType::Timestamp { fsp } => Datum::Time(temporal::read_timestamp(input, fsp)?),
            ColumnType::OldTime => Datum::Duration(temporal::read_old_time(input)?),
            ColumnType::OldDateTime => Datum::Time(temporal::read_old_datetime(input)?),
            ColumnType::OldTimestamp => Datum::Time(temporal::read_old_timestamp(input)?),
            ColumnType::Bit { .. } => Datum::Bit(input.big_endian(value.len())?),
            ColumnType::Enum { .. } => Datum::Enum(input.uint(value.len())?),
            ColumnType::Set { .. } => Datum::Set(input.uint(value.len())?),
            ColumnType::Char { max_bytes } | ColumnType::Varchar { max_bytes }
                if value.len() > usize::from(max_bytes) =>
            {
                return Err(Error::corrupt("a string is longer than its column"));
            }
            // The source strips the padding of a BINARY value.
            ColumnType::Char { max_bytes } if self.is_binary && value.len() < usize::from(max_bytes) => {
                let mut padded = vec![0; max_bytes.into()];
                padded[..value.len()].copy_from_slice(value);
                self.string(padded.into())?
            }
            ColumnType::Char { .. } | ColumnType::Varchar { .. } | ColumnType::Blob { .. } => {
                self.string(data.slice_ref(value))?
            }
            ColumnType::CompressedVarchar { .. } | ColumnType::CompressedBlob { .. } => {
                self.string(match value {
                    [] => Bytes::new(),
                    [0, uncompressed @ ..] => data.slice_ref(uncompressed),
                    _ => inflate(value)?,
                })?
            }
            ColumnType::Json { .. } => Datum::Json(Json::from_tree(&json::decode(value)?)?),
            ColumnType::Geometry { .. } | ColumnType::Vector { .. } => Datum::Bytes(data.slice_ref(value)),
            ColumnType::TypedArray => {
                return Err(Error::Unsupported(format!("type {logged}")));
            }
        })
    }

    fn string(&self, bytes: Bytes) -> Result<Datum> {
        if self.is_json {
            return Json::parse(&bytes)
                .map(Datum::Json)
                .map_err(|error| Error::Mismatch(error.to_string()));
        }
        if let Some(value) = self.fixed_binary.and_then(|kind| kind.decode(&bytes)) {
            return Ok(Datum::text(value.to_string()));
        }
        let Some(charset) = self.converted_from else {
            return Ok(Datum::Bytes(bytes));
        };
        match charset.exact_text(&bytes) {
            Some(Cow::Owned(text)) => Ok(Datum::Bytes(text.into())),
            Some(Cow::Borrowed(_)) => Ok(Datum::Bytes(bytes.clone())),
            None => Err(Error::Mismatch(format!(
                "a {} string has no exact UTF-8 form; correct it on the source, and copy the table again",
                charset.name
            ))),
        }
    }
}

impl ColumnDecoder {
    fn is_json(&self) -> bool {
        matches!(self.logged, ColumnType::Json { .. })
    }
}

/// A cursor over the rows of one event.
pub struct RowReader<'a> {
    decoder: &'a RowDecoder,
    event: &'a RowsEvent,
    input: Cursor<'a>,
    /// The number of columns in each image.
    before_count: usize,
    after_count: usize,
}

impl RowReader<'_> {
    /// Replaces the contents of `row` with the next row. Returns false if there is none.
    pub fn next_row(&mut self, row: &mut Row) -> Result<bool> {
        row.before.clear();
        row.after.clear();
        row.json_diffs.clear();
        if self.input.is_empty() {
            return Ok(false);
        }
        let event = self.event;
        if event.kind != RowsKind::Insert {
            self.read_image(
                &event.before_columns,
                self.before_count,
                &[],
                &mut row.before,
                &mut row.json_diffs,
            )?;
        }
        if event.kind != RowsKind::Delete {
            // The bitmap has one bit for each JSON column of the table, even if the image omits the column.
            let partial = match if event.has_value_options {
                self.input.packed()?
            } else {
                0
            } {
                0 => &[],
                PARTIAL_JSON => self.input.take(self.decoder.json_columns.div_ceil(8))?,
                other => return Err(Error::Unsupported(format!("binlog_row_value_options {other}"))),
            };
            self.read_image(
                &event.after_columns,
                self.after_count,
                partial,
                &mut row.after,
                &mut row.json_diffs,
            )?;
        }
        Ok(true)
    }

    fn read_image(
        &mut self,
        present: &[u8],
        present_count: usize,
        partial: &[u8],
        image: &mut Vec<Datum>,
        diffs: &mut Vec<(usize, JsonDiff)>,
    ) -> Result<()> {
        let nulls = self.input.take(present_count.div_ceil(8))?;
        image.resize(self.decoder.width, Datum::Null);
        let (mut present_seen, mut json_seen) = (0, 0);
        for (index, column) in self.decoder.columns.iter().enumerate() {
            let is_partial = column.is_json() && bit(partial, json_seen);
            json_seen += usize::from(column.is_json());
            if !bit(present, index) {
                continue;
            }
            present_seen += 1;
            if bit(nulls, present_seen - 1) {
                continue;
            }
            let located = |error| in_column(error, &self.decoder.table, index);
            let value = match column.size {
                ValueSize::Fixed(len) => self.input.take(len),
                ValueSize::Prefixed(length_bytes) => self.input.prefixed(length_bytes),
            };
            let value = value.map_err(located)?;
            match &column.target {
                Some(_) if is_partial => {
                    diffs.push((index, JsonDiff::parse(Cursor(value)).map_err(located)?))
                }
                Some(target) => {
                    image[index] = target
                        .decode(column.logged, value, &self.event.data)
                        .map_err(located)?
                }
                None => {}
            }
        }
        Ok(())
    }
}
