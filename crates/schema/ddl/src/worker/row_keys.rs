//! Handles the existing rows' keys when a table gains or loses a clustered primary key.

use ilmenite_alter::schema::{SubJob, change_row_keys, forget_row_keys};
use ilmenite_alter::{AlterAction, DdlError, Result};
use ilmenite_catalog::{ColumnInfo, Meta, SchemaInfo, TableInfo};
use ilmenite_codec::Handle;
use ilmenite_table::row_handles;

use super::new_foreign_keys::parents_if_numbered;
use super::step::Step;

/// Returns the value that a new AUTO_INCREMENT column gives the first row.
pub(super) fn first_number(subjobs: &[SubJob]) -> u64 {
    let asked = subjobs.iter().rev().find_map(|subjob| match subjob.action {
        AlterAction::AutoIncrement(next) => Some(next as u64),
        _ => None,
    });
    asked.unwrap_or(1).max(1)
}

impl Step<'_> {
    /// Plans to renumber the rows for a new AUTO_INCREMENT primary key, unless their row ids can serve as the
    /// key's values.
    pub(super) async fn plan_numbering(&mut self, table: &TableInfo, after: &TableInfo) -> Result<()> {
        let Some(column) = self.job.subjobs.iter().find_map(SubJob::new_numbered_column) else {
            return Ok(());
        };
        let handles = row_handles(self.txn.store(), table.id, self.txn.start_ts()).await?;
        let are_key_values = self.job.leaves_key || table.keyed_row_ids || table.has_common_row_ids();
        let fit = handles.is_none_or(|handles| check_numbers(column, &handles).is_ok());
        // Existing rows have no values in the new AUTO_INCREMENT column yet, so writers cannot enforce a new
        // foreign key that uses it. In that case the rows are copied while the table and its parent tables
        // are locked.
        let parents = parents_if_numbered(self.job, after);
        if are_key_values || !fit || first_number(&self.job.subjobs) > 1 || parents.is_some() {
            self.plan_locked_copy(vec![table.id]).await?;
        }
        if let (Some(copy), Some(parents)) = (&mut self.job.locked_copy, parents) {
            copy.locked.extend(parents);
            copy.validates_foreign_keys = true;
        }
        Ok(())
    }

    /// Switches the table between a clustered primary key and row ids without rewriting row keys. The
    /// existing keys must be valid in their new role, and new row ids are allocated above them.
    pub(super) async fn change_row_keys(&mut self, schema: &SchemaInfo, table: &mut TableInfo) -> Result<()> {
        let numbered = self.job.subjobs.iter().find_map(SubJob::new_numbered_column);
        if self.job.locked_copy.is_some() {
            change_row_keys(table, self.job.leaves_key, &self.job.subjobs);
            forget_row_keys(table);
            return Ok(());
        }
        if !self.job.leaves_key && numbered.is_none() {
            return Ok(());
        }
        let handles = row_handles(self.txn.store(), table.id, self.txn.start_ts()).await?;
        match (numbered, &handles) {
            (_, None) => {}
            (Some(column), Some(handles)) => check_numbers(column, handles)?,
            (None, Some((_, Handle::Int(greatest)))) => {
                if *greatest == i64::MAX {
                    return Err(DdlError::unsupported(format!(
                        "drop of a clustered primary key that contains the value {greatest}: no row ids \
                         would remain for new rows"
                    )));
                }
                let last = u64::try_from(*greatest).unwrap_or(0);
                Meta::new(self.txn).set_row_id(schema.id, table.id, last).await?;
            }
            (None, Some(_)) => Meta::new(self.txn).set_row_id(schema.id, table.id, 0).await?,
        }
        change_row_keys(table, self.job.leaves_key, &self.job.subjobs);
        if handles.is_none() {
            forget_row_keys(table);
        }
        Ok(())
    }
}

/// Checks that the smallest and the largest row handle are valid values of the AUTO_INCREMENT column.
fn check_numbers(column: &ColumnInfo, handles: &(Handle, Handle)) -> Result<()> {
    let (_, greatest) = column.field_type.integer_range();
    let fits = |handle: &Handle| match handle {
        Handle::Int(id) => *id > 0 && i128::from(*id) <= i128::from(greatest),
        Handle::Common(_) => false,
    };
    match fits(&handles.0) && fits(&handles.1) {
        true => Ok(()),
        false => Err(DdlError::unsupported(format!(
            "add column '{}' with AUTO_INCREMENT: the existing row ids would become its values, but do not \
             fit its type",
            column.name
        ))),
    }
}
