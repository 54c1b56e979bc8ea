//! Encodes a table's map and rows as MySQL 8.4 does with `binlog_row_metadata = FULL`.

use ilmenite_types::decimal::write_bin;
use ilmenite_types::{Collation, Datum, FieldType};

use crate::column_type::{ColumnType, ValueSize};
use crate::cursor::{put_big_endian, put_uint};
use crate::error::{Error, Result};
use crate::table_map::{MapColumn, TableMap};
use crate::{json, temporal};

/// The table map flag that declares the lengths of BIT columns to be exact. MySQL always sets it.
const EXACT_BIT_LENGTHS: u16 = 1;

/// The table map's flag for a generated invisible primary key. Without it, a MySQL replica assumes that only
/// its own table has the key, and expects rows without that column.
const GENERATED_INVISIBLE_KEY: u16 = 4;

/// A column of a table that is written to the log.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TableColumn<'a> {
    pub name: &'a str,
    pub field_type: &'a FieldType,
    pub visible: bool,
}

/// An encoder for one version of a table.
#[derive(Debug, Clone)]
pub struct RowEncoder {
    pub(crate) table_id: u64,
    /// The body of the table map event.
    pub(crate) table_map: Vec<u8>,
    table: String,
    columns: Vec<ColumnEncoder>,
}

#[derive(Debug, Clone)]
struct ColumnEncoder {
    name: String,
    column_type: ColumnType,
    collation: Collation,
}

impl RowEncoder {
    /// Creates an encoder. `primary_key` has the index of each key column, and its prefix length in
    /// characters or 0. Only the low 48 bits of `table_id` are logged.
    pub fn new(
        table_id: u64,
        database: &str,
        table: &str,
        columns: &[TableColumn<'_>],
        primary_key: &[(usize, u32)],
    ) -> Result<RowEncoder> {
        let qualified = format!("{database}.{table}");
        let located = |column: &TableColumn<'_>| {
            map_column(column)
                .map_err(|error| error.within(format_args!("column {} of {qualified}", column.name)))
        };
        let is_generated_key = |first: &TableColumn<'_>| {
            primary_key == [(0, 0)] && !first.visible && first.name.eq_ignore_ascii_case("my_row_id")
        };
        let key_flag = match columns.first().is_some_and(is_generated_key) {
            true => GENERATED_INVISIBLE_KEY,
            false => 0,
        };
        let map = TableMap {
            table_id,
            flags: EXACT_BIT_LENGTHS | key_flag,
            database: database.into(),
            table: table.into(),
            columns: columns.iter().map(located).collect::<Result<_>>()?,
            primary_key: primary_key.to_vec(),
            is_from_mariadb: false,
        };
        let encoders = columns
            .iter()
            .zip(&map.columns)
            .map(|(column, mapped)| ColumnEncoder {
                name: column.name.into(),
                column_type: mapped.column_type,
                collation: column.field_type.collation,
            });
        Ok(RowEncoder {
            table_id,
            table_map: map.encode()?,
            table: qualified,
            columns: encoders.collect(),
        })
    }

    pub(crate) fn column_count(&self) -> usize {
        self.columns.len()
    }

    /// Appends an image that has all columns. Appends nothing if it fails.
    pub fn encode_row(&self, values: &[Datum], out: &mut Vec<u8>) -> Result<()> {
        let (table, count) = (&self.table, self.columns.len());
        if values.len() != count {
            return Err(Error::Mismatch(format!(
                "a row of {table} has {} values instead of {count}",
                values.len()
            )));
        }
        let nulls = out.len();
        out.resize(nulls + count.div_ceil(8), 0);
        for (index, (column, value)) in self.columns.iter().zip(values).enumerate() {
            if value.is_null() {
                out[nulls + index / 8] |= 1 << (index % 8);
            } else if let Err(error) = column.encode(value, out) {
                out.truncate(nulls);
                return Err(error.within(format_args!("column {} of {table}", column.name)));
            }
        }
        Ok(())
    }
}

fn map_column(column: &TableColumn<'_>) -> Result<MapColumn> {
    let field = column.field_type;
    let column_type = ColumnType::of(field)?;
    // A collation that this release does not implement has no id.
    let collation = match field.collation.is_known() {
        _ if field.fixed_binary().is_some() => Collation::BINARY,
        true => field.collation,
        false => field.charset().default_collation(),
    };
    let encode = |member: &String| field.charset().encode(member.as_bytes()).into_owned();
    let members = || {
        field
            .elems
            .as_deref()
            .unwrap_or_default()
            .iter()
            .map(encode)
            .collect()
    };
    Ok(MapColumn {
        column_type,
        nullable: !field.is_not_null(),
        unsigned: column_type
            .is_numeric()
            .then(|| field.is_unsigned() || column_type == ColumnType::Year),
        collation: (column_type.is_string() || column_type.has_members()).then(|| collation.id()),
        name: Some(column.name.into()),
        members: column_type.has_members().then(members),
        visible: Some(column.visible),
        subtype: field
            .geometry_type()
            .map(|kind| kind as u32)
            .or(field.vector_dimension()),
    })
}

impl ColumnEncoder {
    fn encode(&self, value: &Datum, out: &mut Vec<u8>) -> Result<()> {
        match (self.column_type, value) {
            (ColumnType::Integer { bytes }, Datum::Int(n)) => put_uint(out, *n as u64, bytes.into()),
            (ColumnType::Integer { bytes }, Datum::UInt(n))
            | (ColumnType::Enum { bytes }, Datum::Enum(n))
            | (ColumnType::Set { bytes }, Datum::Set(n)) => put_uint(out, *n, bytes.into()),
            (ColumnType::Float, Datum::Float(n)) => out.extend_from_slice(&n.to_le_bytes()),
            (ColumnType::Double, Datum::Double(n)) => out.extend_from_slice(&n.to_le_bytes()),
            (ColumnType::Decimal { precision, scale }, Datum::Decimal(n)) => {
                write_bin(n, precision, scale, out).map_err(|error| Error::Mismatch(error.to_string()))?;
            }
            (ColumnType::Year, Datum::Int(0)) => out.push(0),
            (ColumnType::Year, Datum::Int(year @ 1901..=2155)) => out.push((year - 1900) as u8),
            (ColumnType::Date, Datum::Time(date)) => temporal::write_date(date, out),
            (ColumnType::Time { fsp }, Datum::Duration(time)) => temporal::write_time(time, fsp, out),
            (ColumnType::DateTime { fsp }, Datum::Time(time)) => temporal::write_datetime(time, fsp, out),
            (ColumnType::Timestamp { fsp }, Datum::Time(time)) => temporal::write_timestamp(time, fsp, out)?,
            (ColumnType::Bit { bits }, Datum::Bit(n)) => put_big_endian(out, *n, bits.div_ceil(8).into()),
            (ColumnType::Char { max_bytes }, Datum::Bytes(text)) => {
                let value = self.collation.fixed_binary().and_then(|kind| kind.parse(text));
                let text = value.as_ref().map_or(&text[..], |value| value.as_bytes());
                let padding = if self.collation.is_binary() || value.is_some() {
                    0
                } else {
                    b' '
                };
                let len = text
                    .iter()
                    .rposition(|byte| *byte != padding)
                    .map_or(0, |last| last + 1);
                self.encode_string(&text[..len], max_bytes.into(), out)?;
            }
            (ColumnType::Varchar { max_bytes }, Datum::Bytes(text)) => {
                self.encode_string(text, max_bytes.into(), out)?;
            }
            (
                ColumnType::Blob { length_bytes }
                | ColumnType::Geometry { length_bytes }
                | ColumnType::Vector { length_bytes },
                Datum::Bytes(text),
            ) => {
                self.encode_string(text, (1 << (8 * length_bytes)) - 1, out)?;
            }
            (ColumnType::Json { .. }, Datum::Json(document)) => {
                put_uint(out, 0, 4);
                let start = out.len();
                json::encode(document.root(), out)?;
                let len = (out.len() - start) as u32;
                out[start - 4..start].copy_from_slice(&len.to_le_bytes());
            }
            (column_type, _) => {
                return Err(Error::Mismatch(format!("the value is not a valid {column_type}")));
            }
        }
        Ok(())
    }

    fn encode_string(&self, text: &[u8], max_bytes: u64, out: &mut Vec<u8>) -> Result<()> {
        let charset = self.collation.charset();
        let bytes = if charset.is_kept() {
            text.into()
        } else {
            charset.encode(text)
        };
        match self.column_type.value_size() {
            ValueSize::Prefixed(length_bytes) if bytes.len() as u64 <= max_bytes => {
                put_uint(out, bytes.len() as u64, length_bytes);
                out.extend_from_slice(&bytes);
                Ok(())
            }
            _ => Err(Error::Mismatch(format!(
                "{} bytes do not fit into {}",
                bytes.len(),
                self.column_type
            ))),
        }
    }
}
