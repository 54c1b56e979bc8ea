//! Formats duplicate key values, handles and rows for error messages. DML, index builds and reconciliation
//! share this code, so their messages match.

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, IndexId, IndexInfo, TableInfo};
use ilmenite_codec::key::decode_record_handle;
use ilmenite_codec::{Handle, RowDecoder};
use ilmenite_types::{Datum, FieldType};
use jiff::tz::TimeZone;

use crate::encoding::{handle_layout, row_column};
use crate::error::{Error, Result};
use crate::generated_columns::array_text;

/// The maximum lengths, in bytes, of a displayed row and of each value in it.
const ROW_BYTES_MAX: usize = 1000;
const VALUE_BYTES_MAX: usize = 100;

/// Formats the values of an index's columns as `v1-v2`, as MySQL does in error 1062.
pub fn decode_duplicate(table: &TableInfo, index: &IndexInfo, values: &[Datum]) -> String {
    let mut text = String::new();
    for (position, (part, value)) in index.columns.iter().zip(values).enumerate() {
        if position > 0 {
            text.push('-');
        }
        match table.columns.get(part.offset) {
            Some(column) => push_value(&column.field_type, part.length, value, &mut text),
            None => text.push('?'),
        }
    }
    text
}

/// Formats values as `v1-v2`.
pub fn values_text<'a>(values: impl Iterator<Item = (&'a FieldType, &'a Datum)>) -> String {
    let mut text = String::new();
    for (position, (field_type, value)) in values.enumerate() {
        if position > 0 {
            text.push('-');
        }
        push_value(field_type, -1, value, &mut text);
    }
    text
}

pub(crate) fn push_value(field_type: &FieldType, prefix: i32, value: &Datum, out: &mut String) {
    if let (true, Datum::Bytes(packed)) = (field_type.array, value) {
        let text = array_text(packed, field_type);
        return out.push_str(&text.unwrap_or_else(|error| error.to_string()));
    }
    let mut bytes = Vec::new();
    if !value.write_text(field_type, &mut bytes) {
        out.push_str("NULL");
        return;
    }
    let prefix = usize::try_from(prefix).unwrap_or(usize::MAX);
    if field_type.is_binary_string() {
        bytes.truncate(prefix);
    }
    let mut chars = 0;
    for chunk in bytes.utf8_chunks() {
        let remaining_chars = prefix.saturating_sub(chars);
        let shown = chunk.valid().chars().take(remaining_chars);
        out.extend(shown);
        chars += chunk.valid().chars().count();
        // Show invalid UTF-8 as hexadecimal escapes.
        for byte in chunk.invalid() {
            out.push_str(&format!("\\x{byte:02X}"));
        }
    }
}

/// Returns the duplicate entry error for a row that violates the unique index `index`, or the clustered
/// primary key if `index` is `None`.
pub fn duplicate_error(table: &TableInfo, index: Option<IndexId>, datums: &[Datum]) -> Error {
    let index = match index {
        Some(id) => table.index_by_id(id),
        None => table.primary_index(),
    };
    let value_at = |offset: usize| datums.get(offset).cloned().unwrap_or(Datum::Null);
    let (entry, name) = match index {
        Some(index) => {
            let values: Vec<Datum> = index.columns.iter().map(|part| value_at(part.offset)).collect();
            (
                decode_duplicate(table, index, &values),
                index.name.original.clone(),
            )
        }
        None => {
            let mut entry = String::new();
            if let Some(column) = table.handle_column() {
                push_value(&column.field_type, -1, &value_at(column.offset), &mut entry);
            }
            (entry, "PRIMARY".to_owned())
        }
    };
    Error::DuplicateEntry {
        entry,
        key: format!("{}.{name}", table.name),
    }
}

/// Formats a handle for display: an integer handle in decimal, and a common handle in hexadecimal.
pub fn handle_text(table: &TableInfo, handle: &Handle) -> String {
    let unsigned = table.handle_column().is_some_and(|c| c.field_type.is_unsigned());
    match handle {
        Handle::Int(id) if unsigned => (*id as u64).to_string(),
        Handle::Int(id) => id.to_string(),
        Handle::Common(bytes) => bytes.iter().map(|b| format!("{b:02x}")).collect(),
    }
}

/// Formats a stored row for display, such as `id=1, s='x', n=NULL`. Virtual columns are omitted, and long
/// values are truncated.
pub fn row_text(table: &TableInfo, key: &[u8], row: &Bytes, zone: &TimeZone) -> Result<String> {
    Ok(columns_text(&stored_values(table, key, row, zone)?))
}

/// Returns the columns of a stored row with their values, without the virtual columns.
pub fn stored_values<'t>(
    table: &'t TableInfo,
    key: &[u8],
    row: &Bytes,
    zone: &TimeZone,
) -> Result<Vec<(&'t ColumnInfo, Datum)>> {
    let stored = || table.public_columns().filter(|column| !column.is_virtual());
    let columns = stored().map(row_column).collect::<Result<Vec<_>>>()?;
    let mut datums = Vec::new();
    let decoder = RowDecoder::new(&columns, &handle_layout(table)?)?;
    decoder.decode(row, decode_record_handle(key)?, Some(zone), &mut datums)?;
    Ok(stored().zip(datums).collect())
}

/// Formats some columns of a row as `row_text` does.
pub fn columns_text(values: &[(&ColumnInfo, Datum)]) -> String {
    let pairs = values.iter();
    let pairs =
        pairs.map(|(column, datum)| format!("{}={}", column.name, value_text(&column.field_type, datum)));
    truncate_with_ellipsis(pairs.collect::<Vec<_>>().join(", "), ROW_BYTES_MAX)
}

/// Formats a value with quoting and escaping, so that different values look different and the boundaries
/// between values are unambiguous.
pub fn value_text(field_type: &FieldType, datum: &Datum) -> String {
    match datum {
        Datum::Bit(bits) => return format!("b'{bits:b}'"),
        Datum::Bytes(bytes) if field_type.is_binary_string() => {
            let digits = bytes
                .iter()
                .take(VALUE_BYTES_MAX)
                .map(|byte| format!("{byte:02X}"));
            return format!("x'{}'", truncate_with_ellipsis(digits.collect(), VALUE_BYTES_MAX));
        }
        _ => {}
    }
    let mut value = String::new();
    push_value(field_type, VALUE_BYTES_MAX as i32 + 1, datum, &mut value);
    let value = truncate_with_ellipsis(value, VALUE_BYTES_MAX);
    if !matches!(datum, Datum::Bytes(_) | Datum::Enum(_) | Datum::Set(_)) {
        return value;
    }
    let mut text = String::from("'");
    for c in value.chars() {
        match c == '\'' || c == '\\' || c.is_control() {
            true => text.extend(c.escape_default()),
            false => text.push(c),
        }
    }
    text + "'"
}

fn truncate_with_ellipsis(mut text: String, bytes: usize) -> String {
    if text.len() > bytes {
        text.truncate(text.floor_char_boundary(bytes));
        text.push('…');
    }
    text
}

/// Returns a sort key that orders unique indexes as MySQL does. If a row conflicts with several rows, the
/// first violated index determines which row ON DUPLICATE KEY UPDATE changes and which key the error reports.
pub(crate) fn unique_check_order(table: &TableInfo, index: &IndexInfo) -> impl Ord {
    let mut columns = index.columns.iter().map(|part| &table.columns[part.offset]);
    let has_nulls = columns.any(|column| !column.field_type.is_not_null());
    let has_prefix = index.columns.iter().any(|part| part.length >= 0);
    let is_computed = index
        .columns
        .iter()
        .any(|part| table.columns[part.offset].is_virtual());
    let is_public = index.state == ilmenite_catalog::SchemaState::Public;
    (
        !index.unique,
        !is_public,
        has_nulls,
        !index.primary,
        has_prefix,
        is_computed,
    )
}
