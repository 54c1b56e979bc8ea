//! Implements ADD COLUMN … AUTO_INCREMENT PRIMARY KEY.
//!
//! A table without a clustered key stores its rows under generated row ids, and these ids become the column's
//! values without rewriting any row. If the existing row ids are unsuitable, the worker renumbers the rows
//! first.

use ilmenite_catalog::{ColumnId, ColumnInfo, IndexInfo, SchemaState, TableInfo};
use ilmenite_types::FieldFlags;

use super::remove_column;
use super::subjob::SubJob;
use super::uncluster::uncluster;
use crate::error::{DdlError, Result};

/// Returns the id of the new AUTO_INCREMENT column whose values will be the row ids, if there is one. The
/// column and its primary key are removed from `table` until the change is published.
pub(super) fn begin_numbering(
    table: &mut TableInfo,
    after: &mut TableInfo,
    subjobs: &mut Vec<SubJob>,
) -> Result<Option<ColumnId>> {
    let Some(id) = subjobs.iter().find_map(SubJob::numbered_column) else {
        return Ok(None);
    };
    let column = after.column_by_id(id);
    let column = column.ok_or_else(|| DdlError::bug(format!("column {id} is missing from the table")))?;
    let has_it = |index: &&IndexInfo| index.columns.iter().any(|part| part.offset == column.offset);
    let keys: Vec<&IndexInfo> = after.indexes.iter().filter(has_it).collect();
    let key = match keys[..] {
        [key] if key.primary && key.columns.len() == 1 && column.field_type.is_integer() => key.id,
        _ => {
            return Err(DdlError::unsupported(format!(
                "add column '{}' with AUTO_INCREMENT: it must be an integer column, the only column of the \
                 primary key, and in no other index",
                column.name
            )));
        }
    };
    subjobs.retain(|subjob| subjob.added_index() != Some(key));
    for table in [&mut *table, &mut *after] {
        table.indexes.retain(|index| index.id != key);
    }
    remove_column(table, Some(id))?;
    Ok(Some(id))
}

/// Makes this column the table's integer handle. Only the primary key flag identifies the handle column, so
/// the flag is cleared on all other columns, including a primary key that the same statement drops.
pub(super) fn cluster_by(table: &mut TableInfo, id: ColumnId) {
    for column in &mut table.columns {
        column.field_type.flags.set(FieldFlags::PRI_KEY, column.id == id);
    }
    table.pk_is_handle = true;
}

/// Resets an empty table to ordinary generated row ids. A table whose clustered primary key was dropped
/// otherwise keeps that key's row key format for the sake of its existing rows.
pub fn forget_row_keys(table: &mut TableInfo) {
    table.keyed_row_ids = false;
    if table.has_common_row_ids() {
        table.common_handle_version = 0;
    }
}

/// Changes how the table's row keys are interpreted: as opaque row ids if the job removes the clustered
/// primary key (`leaves_key`), and as column values if it adds an AUTO_INCREMENT primary key. The job must
/// hold an exclusive lock on the table.
pub fn change_row_keys(table: &mut TableInfo, leaves_key: bool, subjobs: &[SubJob]) {
    if leaves_key {
        uncluster(table);
    }
    for subjob in subjobs {
        if let (Some(id), Some(column)) = (subjob.numbered_column(), subjob.new_numbered_column()) {
            table.columns.push(ColumnInfo {
                id,
                offset: table.columns.len(),
                state: SchemaState::WriteOnly,
                ..column.clone()
            });
            cluster_by(table, id);
        }
    }
}
