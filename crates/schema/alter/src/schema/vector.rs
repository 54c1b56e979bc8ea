//! Enforces the rules for VECTOR indexes.

use ilmenite_catalog::{IndexColumn, TableInfo};
use ilmenite_error::Error;

use super::index::index_columns;
use crate::error::{DdlError, Result};
use crate::statement::IndexSpec;

/// Validates a new VECTOR index and returns its columns.
pub(super) fn vector_columns(table: &TableInfo, spec: &IndexSpec) -> Result<Vec<IndexColumn>> {
    if spec.condition.is_some()
        || spec
            .columns
            .iter()
            .any(|part| part.descending || part.length.is_some())
    {
        return Err(DdlError::unsupported(
            "WHERE clause, DESC or prefix length in a VECTOR index",
        ));
    }
    let (last, leading) = spec.columns.split_last().ok_or_else(wrong_column)?;
    let missing = || DdlError::KeyColumnMissing {
        column: last.column.original.clone(),
    };
    let column = table.column(&last.column.original).ok_or_else(missing)?;
    let last = IndexColumn {
        name: column.name.clone(),
        offset: column.offset,
        length: -1,
        descending: false,
        unknown: Default::default(),
    };
    leading_columns(table, std::slice::from_ref(&last))?;
    let mut columns = if leading.is_empty() {
        Vec::new()
    } else {
        index_columns(table, leading, false)?
    };
    columns.push(last);
    Ok(columns)
}

/// Checks that the last part of a VECTOR index is a stored VECTOR column, and returns the other parts.
pub(super) fn leading_columns<'p>(table: &TableInfo, parts: &'p [IndexColumn]) -> Result<&'p [IndexColumn]> {
    let (last, leading) = parts.split_last().ok_or_else(wrong_column)?;
    let column = table
        .columns
        .get(last.offset)
        .filter(|column| column.field_type.is_vector() && !column.is_virtual());
    column.map(|_| leading).ok_or_else(wrong_column)
}

fn wrong_column() -> DdlError {
    Error::wrong_arguments("VECTOR INDEX: its last column must be a stored VECTOR column. Drop the index before you drop that column or change its type").into()
}
