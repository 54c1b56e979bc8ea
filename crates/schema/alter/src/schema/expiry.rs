//! Applies and checks the TTL options of a table.

use ilmenite_catalog::{ColumnId, ColumnInfo, RowExpiry, TableInfo};
use ilmenite_error::Error;
use ilmenite_types::TypeCode;

use super::subjob::SubJob;
use crate::error::Result;
use crate::statement::{AlterAction, ExpiryChange};

const DEFAULT_JOB_INTERVAL: &str = "1h";

impl ExpiryChange {
    /// Returns the option that a warning names if the change has no lifetime to apply to.
    pub fn option_name(&self) -> &'static str {
        self.is_enabled.map_or("TTL_JOB_INTERVAL", |_| "TTL_ENABLE")
    }

    /// Changes the options of `table`. Without a lifetime, there is nothing to change unless the table has one.
    pub fn apply(&self, table: &mut TableInfo) {
        if let Some((column, lifetime)) = &self.lifetime {
            let old = table.expiry.take();
            table.expiry = Some(Box::new(RowExpiry {
                column: column.clone(),
                lifetime: *lifetime,
                is_enabled: old.as_ref().is_none_or(|old| old.is_enabled),
                job_interval: old.map_or_else(|| DEFAULT_JOB_INTERVAL.to_owned(), |old| old.job_interval),
            }));
        }
        if let Some(expiry) = &mut table.expiry {
            expiry.is_enabled = self.is_enabled.unwrap_or(expiry.is_enabled);
            if let Some(job_interval) = &self.job_interval {
                expiry.job_interval.clone_from(job_interval);
            }
        }
    }
}

/// Completes the publish step of an ALTER TABLE. The TTL follows its column, whose lineage is `column`, to a new name.
/// The statement's own options come afterwards, because they use the new names.
pub(super) fn publish_expiry(table: &mut TableInfo, column: Option<ColumnId>, subjobs: &[SubJob]) {
    let name = with_lineage(table, column).map(|column| column.name.clone());
    if let (Some(expiry), Some(name)) = (&mut table.expiry, name) {
        expiry.column = name;
    }
    for subjob in subjobs.iter().filter(|subjob| subjob.skipped.is_none()) {
        match &subjob.action {
            AlterAction::SetExpiry(change) => change.apply(table),
            AlterAction::RemoveExpiry => table.expiry = None,
            _ => {}
        }
    }
}

fn with_lineage(table: &TableInfo, lineage: Option<ColumnId>) -> Option<&ColumnInfo> {
    table
        .public_columns()
        .find(|column| Some(column.lineage()) == lineage)
}

/// Fails if `actions` drop the column of a TTL that they keep. A new column of the same name does not take its place,
/// because the default of that column could expire every row.
pub(super) fn check_expiry_column_kept(
    old: &TableInfo,
    new: &TableInfo,
    actions: &[AlterAction],
) -> Result<()> {
    let names_column =
        |action: &AlterAction| matches!(action, AlterAction::SetExpiry(change) if change.lifetime.is_some());
    let Some(column) = old.expiry_column() else {
        return Ok(());
    };
    if new.expiry.is_none() || actions.iter().any(names_column) {
        return Ok(());
    }
    match with_lineage(new, Some(column.lineage())) {
        Some(_) => Ok(()),
        None => Err(Error::expiry_column_dropped(&column.name).into()),
    }
}

/// Fails if the table has a TTL that it cannot have.
pub(super) fn check_expiry(table: &TableInfo) -> Result<()> {
    let Some(expiry) = &table.expiry else {
        return Ok(());
    };
    if table.ends_with_transaction {
        return Err(Error::not_on_temporary_table("TTL").into());
    }
    match table.expiry_column().map(|column| column.field_type.tp) {
        Some(TypeCode::Date | TypeCode::DateTime | TypeCode::Timestamp) => Ok(()),
        Some(_) => Err(Error::expiry_column_type(&expiry.column).into()),
        None => Err(Error::unknown_column(&expiry.column, "TTL").into()),
    }
}
