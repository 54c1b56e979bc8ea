//! Validates DEFAULT expressions, and fills a new column whose DEFAULT reads other columns.
//!
//! While such a column is added, it is a stored generated column, so the job backfills and verifies it like
//! one. It becomes an ordinary column when it is published. That step locks the table, because a writer with
//! the older definition would recompute a value that another writer has assigned.

use ilmenite_catalog::{ColumnInfo, GeneratedColumnInfo, GoSetMember, TableInfo};
use ilmenite_error::Error;
use ilmenite_table::{ExprOwner, TableExpr, lacks_default};
use ilmenite_types::is_utc_name;

use super::expressions::names_read;
use super::subjob::SubJob;
use crate::error::{DdlError, Result};

fn compile(table: &TableInfo, column: &ColumnInfo) -> Result<Option<TableExpr>> {
    let owner = ExprOwner::Default(&column.name.original);
    let compiled = column
        .default_kind()
        .expression()
        .map(|text| TableExpr::define(table, text, owner));
    Ok(compiled.transpose()?)
}

/// Checks that the DEFAULT expressions of the table `after` can be evaluated in column order, and that those
/// it had `before` still read the same columns.
pub(super) fn check_defaults(before: &TableInfo, after: &TableInfo) -> Result<()> {
    for column in after
        .public_columns()
        .filter(|column| column.default_kind().expression().is_some())
    {
        if let Some(old) = before
            .column_by_id(column.id)
            .filter(|old| old.is_shown() && old.default == column.default)
        {
            for at in compile(before, old)?
                .into_iter()
                .flat_map(|compiled| compiled.reads)
            {
                let read = &before.columns[at];
                if after.column(&read.name.lower).is_none_or(|now| now.id != read.id) {
                    return Err(Error::column_has_default_dependency(&read.name, &after.name).into());
                }
            }
        }
        let reads = compile(after, column)?
            .map(|compiled| compiled.reads)
            .unwrap_or_default();
        let is_computed =
            |read: &ColumnInfo| read.is_generated() || read.default_kind().expression().is_some();
        if reads
            .iter()
            .any(|at| *at >= column.offset && is_computed(&after.columns[*at]))
        {
            return Err(Error::default_reads_later_column(&column.name).into());
        }
        let mut earlier = after.columns[..column.offset].iter();
        if !reads.is_empty() && earlier.any(|other| other.generated.reads.contains_key(&column.name.lower)) {
            return Err(Error::generated_column_not_prior().into());
        }
    }
    Ok(())
}

/// Makes each new column whose DEFAULT reads other columns a stored generated column of `table`. `after` is
/// the final definition, and `zone` is the session's time zone.
pub(super) fn begin_fills(
    table: &mut TableInfo,
    after: &TableInfo,
    subjobs: &mut [SubJob],
    zone: &str,
) -> Result<()> {
    for subjob in subjobs {
        // A column that is restored by an undo gets its retained values instead.
        let added = subjob
            .added_column()
            .filter(|id| table.kept_column(*id).is_none());
        let Some(new) = added.and_then(|id| after.column_by_id(id)) else {
            continue;
        };
        // MySQL adds a NOT NULL geometry column only to an empty table, even if the column has a DEFAULT.
        // A VECTOR column without a DEFAULT has no value for existing rows either. Filling the column with NULL
        // enforces the rule, because it fails for the first row.
        let ty = &new.field_type;
        let lacks_value = lacks_default(new) || (ty.is_geometry() && ty.is_not_null() && !new.is_generated());
        let (expression, reads) = match compile(after, new)?.filter(|compiled| !compiled.reads.is_empty()) {
            _ if lacks_value => ("NULL", Vec::new()),
            Some(compiled) => {
                check_fill(new, &compiled, zone)?;
                (
                    new.default.as_deref().unwrap_or_default(),
                    Vec::from_iter(names_read(&after.columns, &compiled)),
                )
            }
            None => continue,
        };
        for column in table.columns.iter_mut().filter(|column| column.id == new.id) {
            column.generated = GeneratedColumnInfo {
                expression: expression.to_owned(),
                stored: true,
                reads: reads.iter().map(|name| (name.clone(), GoSetMember {})).collect(),
                ..GeneratedColumnInfo::default()
            };
        }
        subjob.fills_from_default = true;
    }
    Ok(())
}

/// Rejects a DEFAULT whose value for an existing row would depend on the session. Generated columns are
/// computed without a session, in UTC.
fn check_fill(column: &ColumnInfo, compiled: &TableExpr, zone: &str) -> Result<()> {
    if compiled.expr.is_volatile() {
        return Err(Error::unsafe_system_function().into());
    }
    let problem = match compiled.expr.depends_on_session(&[]) {
        Some(function) => {
            format!("calls {function}: add the column, update the rows, and then set the DEFAULT")
        }
        None if compiled.depends_on_time_zone(Some(&column.field_type)) && !is_utc_name(zone) => {
            "depends on the time zone: add the column, update the rows, and then set the DEFAULT".to_owned()
        }
        None => return Ok(()),
    };
    Err(DdlError::unsupported(format!(
        "add column '{}' with a DEFAULT that reads other columns and {problem}",
        column.name
    )))
}
