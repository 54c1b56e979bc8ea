//! Checks a table map against the replica's own definition of the table. Rows are decoded by position with
//! the replica's types, because most sources log no column names.

use ilmenite_binlog::{ColumnType, MapColumn, RowDecoder, TableMap};
use ilmenite_catalog::{ColumnInfo, IndexColumn};
use ilmenite_error::{Error, Result};
use ilmenite_types::FieldType;

use super::target::TargetTable;
use crate::shortened_key_prefix;

/// The name prefixes of the columns that MySQL adds for an expression index, and MariaDB for a long unique
/// key. Some versions log them after the table's own columns.
const HIDDEN_PREFIXES: [&str; 2] = ["!hidden!", "DB_ROW_HASH_"];

/// Returns the decoder for the rows that follow `map`, or error 1677 if they do not fit the table. `is_migrated` is
/// whether a migration has created the table, and will compare its definition with the source's before a cut-over.
pub(super) fn row_decoder(table: &TargetTable, map: &TableMap, is_migrated: bool) -> Result<RowDecoder> {
    let mismatch = |detail: String| Error::replica_table_mismatch(table.name(), detail);
    let columns: Vec<&ColumnInfo> = table.info().public_columns().collect();
    let extra = map.columns.get(columns.len()..);
    if !extra.is_some_and(|extra| are_hidden(table, map, extra, is_migrated)) {
        let is_unnamed = extra.is_some_and(|extra| extra.iter().any(|column| column.name.is_none()));
        let remedy = match map.is_from_mariadb && is_unnamed {
            true => " (a unique key with USING HASH needs binlog_row_metadata = FULL on the source)",
            false => "",
        };
        return Err(mismatch(format!(
            "the source logs {} columns, but the table has {}{remedy}",
            map.columns.len(),
            columns.len()
        )));
    }
    for (column, logged) in columns.iter().zip(&map.columns) {
        if let Some(name) = &logged.name
            && name.to_lowercase() != column.name.lower
        {
            return Err(mismatch(format!(
                "column {} is '{name}' on the source, but '{}' here",
                column.offset + 1,
                column.name
            )));
        }
    }
    let types: Vec<Option<&FieldType>> = columns
        .iter()
        .map(|column| (!column.is_virtual()).then_some(&column.field_type))
        .collect();
    RowDecoder::new(map, &types).map_err(|error| mismatch(error.to_string()))
}

/// Returns whether the columns that the source logs in addition to the table's hold only index keys.
fn are_hidden(table: &TargetTable, map: &TableMap, extra: &[MapColumn], is_migrated: bool) -> bool {
    let info = table.info();
    let source_indexes = info.indexes.iter().filter(|index| !index.local);
    let may_be_keys = if map.is_from_mariadb {
        // A migration gives prefixes to a unique key on whole TEXT or BLOB columns, for which MariaDB logs a BIGINT hash.
        // The source's key can have the same prefix, so only the migration's comparison rules out a lost column.
        let hash_keys = source_indexes.filter(|index| {
            let prefix = shortened_key_prefix(index.columns.len()) as i32;
            let is_shortened =
                |part: &IndexColumn| part.length == prefix && info.columns[part.offset].field_type.is_blob();
            index.unique && !index.primary && index.columns.iter().any(is_shortened)
        });
        let is_hash = |column: &MapColumn| column.column_type == ColumnType::Integer { bytes: 8 };
        extra.len() <= hash_keys.count() && extra.iter().all(is_hash) && is_migrated
    } else {
        let parts = source_indexes.flat_map(|index| &index.columns);
        let expressions = parts.filter(|part| info.columns[part.offset].generated.hidden);
        extra.len() <= expressions.count()
    };
    extra.iter().all(|column| match &column.name {
        Some(name) => HIDDEN_PREFIXES.iter().any(|prefix| name.starts_with(prefix)),
        None => may_be_keys,
    })
}
