//! Enforces MySQL's rules for the columns of FULLTEXT indexes.

use ilmenite_catalog::{ColumnInfo, IndexColumn, TableInfo};
use ilmenite_error::Error;
use ilmenite_types::TypeCode;

use crate::error::{DdlError, Result};
use crate::statement::IndexSpec;

/// The character sets that MySQL cannot tokenize.
const UNSUPPORTED_CHARSETS: [&str; 5] = ["binary", "ucs2", "utf16", "utf16le", "utf32"];

/// Validates a new FULLTEXT index and returns its columns. As in MySQL, whole columns are indexed even if the
/// definition has prefix lengths.
pub(super) fn fulltext_columns(table: &TableInfo, spec: &IndexSpec) -> Result<Vec<IndexColumn>> {
    if table.ends_with_transaction {
        return Err(Error::fulltext_on_temporary_table().into());
    }
    if spec.condition.is_some() {
        return Err(DdlError::unsupported("WHERE clause on a FULLTEXT index"));
    }
    let mut parts = Vec::with_capacity(spec.columns.len());
    for part in &spec.columns {
        let missing = || DdlError::KeyColumnMissing {
            column: part.column.original.clone(),
        };
        let column = table.column(&part.column.original).ok_or_else(missing)?;
        parts.push(IndexColumn {
            name: column.name.clone(),
            offset: column.offset,
            length: -1,
            descending: false,
            unknown: Default::default(),
        });
    }
    check_fulltext_columns(table, &parts)?;
    Ok(parts)
}

/// Checks that the columns of a FULLTEXT index are stored text columns with one collation.
pub(super) fn check_fulltext_columns(table: &TableInfo, parts: &[IndexColumn]) -> Result<()> {
    let mut first: Option<&ColumnInfo> = None;
    for part in parts {
        let missing = || DdlError::KeyColumnMissing {
            column: part.name.original.clone(),
        };
        let column = table.columns.get(part.offset).ok_or_else(missing)?;
        let (ty, name) = (&column.field_type, &column.name.original);
        if ty.tp == TypeCode::Json {
            return Err(DdlError::JsonKey { column: name.clone() });
        }
        if column.is_virtual() {
            let what = "Fulltext index on virtual generated column";
            return Err(Error::unsupported_on_generated_column(what).into());
        }
        let collation = first.get_or_insert(column).field_type.collation;
        let is_text = ty.is_string() && !UNSUPPORTED_CHARSETS.contains(&ty.charset().name);
        if !is_text || ty.collation.name() != collation.name() {
            return Err(Error::bad_fulltext_column(name).into());
        }
    }
    Ok(())
}
