//! Numbers the rows for an AUTO_INCREMENT column, and makes a primary key clustered.
//!
//! A table without a clustered key stores its rows under generated row ids. If the new column is the primary
//! key, these ids can become its values without rewriting any row. In all other cases the job stores a number
//! in each row, builds the column's indexes as usual, and copies the rows if the key is to be clustered.
//!
//! An existing column that becomes AUTO_INCREMENT is rewritten, and the numbers replace the zeros and NULLs
//! in its shadow column.

use ilmenite_catalog::{
    ColumnId, ColumnInfo, IndexInfo, PendingColumnRules, RowNumbering, SchemaState, TableInfo,
};
use ilmenite_types::FieldFlags;

use super::column::set_origin_default_if_required;
use super::create_table::choose_row_handle;
use super::resolve::ResolvedIds;
use super::subjob::SubJob;
use super::uncluster::{make_key_nonclustered, uncluster};
use super::{index_spec, leaves_clustered_key, remove_column};
use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::statement::AlterAction;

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
    let contains_column = |index: &&IndexInfo| index.columns.iter().any(|part| part.offset == column.offset);
    let keys: Vec<&IndexInfo> = after.indexes.iter().filter(contains_column).collect();
    // An undo that restores the column keeps the old values, and decides itself whether to cluster the key.
    let may_cluster = column.field_type.is_integer()
        && table.partition.is_none()
        && after.partition.is_none()
        && table.kept_column(id).is_none();
    let is_row_key = |key: &&IndexInfo| may_cluster && key.primary && key.columns.len() == 1;
    let key = match &keys[..] {
        [key] if is_row_key(key) => key.id,
        _ => {
            subjobs.extend(keys.iter().any(is_row_key).then(clustering_subjob));
            store_numbers(table, subjobs, id);
            return Ok(None);
        }
    };
    subjobs.retain(|subjob| subjob.added_index() != Some(key));
    for table in [&mut *table, &mut *after] {
        table.indexes.retain(|index| index.id != key);
    }
    remove_column(table, Some(id))?;
    Ok(Some(id))
}

/// Returns the id of the existing column whose zeros or NULLs the statement asks to number, and its rules.
pub(super) fn requested_numbering(subjobs: &[SubJob]) -> Option<(ColumnId, PendingColumnRules)> {
    subjobs.iter().find_map(|subjob| match &subjob.action {
        AlterAction::ModifyColumn { column, .. } if column.generated.pending_rules.numbers_nulls => {
            Some((subjob.column_id?, column.generated.pending_rules))
        }
        _ => None,
    })
}

/// Marks the existing column that the job numbers, if there is one, so that it gets a shadow column.
pub(super) fn mark_numbered_column(table: &mut TableInfo, subjobs: &[SubJob]) {
    if let Some((id, _)) = requested_numbering(subjobs) {
        table.row_numbering = Some(row_numbering(id, subjobs));
    }
}

/// Directs the numbers for the column that `mark_numbered_column` has marked to its shadow column.
pub(super) fn number_shadow_column(table: &mut TableInfo, after: &TableInfo, subjobs: &mut Vec<SubJob>) {
    let Some((id, rules)) = requested_numbering(subjobs) else {
        return;
    };
    let shadows = subjobs.iter().filter(|subjob| subjob.shadow_of == Some(id));
    let shadows = Vec::from_iter(shadows.filter_map(SubJob::added_column));
    for shadow in table
        .columns
        .iter_mut()
        .filter(|column| shadows.contains(&column.id))
    {
        // NULL is the converted value of a row that has no number yet.
        shadow.field_type.flags.set(FieldFlags::NOT_NULL, false);
        let own = &mut shadow.generated.pending_rules;
        (own.numbers_nulls, own.numbers_zeros) = (true, rules.numbers_zeros);
        table.row_numbering = Some(row_numbering(shadow.id, subjobs));
    }
    let replaces_key = |subjob: &SubJob| matches!(subjob.action, AlterAction::DropPrimaryKey);
    if leaves_clustered_key(table, after) && !subjobs.iter().any(replaces_key) {
        subjobs.push(clustering_subjob());
    }
}

fn row_numbering(column: ColumnId, subjobs: &[SubJob]) -> RowNumbering {
    RowNumbering {
        column,
        first: first_number(subjobs),
        partition: None,
        writers_allocate: false,
    }
}

pub(super) fn clustering_subjob() -> SubJob {
    SubJob::new(AlterAction::ClusterPrimaryKey, ResolvedIds::default(), None)
}

/// Returns whether the job's final primary key is to be clustered.
pub fn clusters_key(subjobs: &[SubJob]) -> bool {
    subjobs
        .iter()
        .any(|subjob| subjob.action == AlterAction::ClusterPrimaryKey)
}

/// Returns the value that a new AUTO_INCREMENT column gives the first row.
pub fn first_number(subjobs: &[SubJob]) -> u64 {
    let requested = subjobs.iter().rev().find_map(|subjob| match subjob.action {
        AlterAction::AutoIncrement(next) => Some(next as u64),
        _ => None,
    });
    requested.unwrap_or(1).max(1)
}

/// Makes the job store a number in the write-only column `id` of every row.
fn store_numbers(table: &mut TableInfo, subjobs: &mut [SubJob], id: ColumnId) {
    for subjob in subjobs.iter_mut() {
        subjob.fills_numbers = subjob.added_column() == Some(id);
    }
    table.row_numbering = Some(row_numbering(id, subjobs));
}

/// Changes a job whose AUTO_INCREMENT primary key was to use the row ids, so that it numbers and copies the
/// rows instead. Until the copy is published, the key is an ordinary index.
pub fn begin_renumbering(table: &mut TableInfo, subjobs: &mut Vec<SubJob>, job: JobId) -> Result<()> {
    let missing = || DdlError::bug("cannot renumber rows because the job adds no AUTO_INCREMENT primary key");
    let mut keyed = table.clone();
    change_row_keys(&mut keyed, false, subjobs);
    let id = subjobs
        .iter()
        .find_map(SubJob::numbered_column)
        .ok_or_else(missing)?;
    table.max_idx_id += 1;
    make_key_nonclustered(&mut keyed, table.max_idx_id);
    let key = keyed.index_by_id(table.max_idx_id).ok_or_else(missing)?;
    let mut column = keyed.column_by_id(id).ok_or_else(missing)?.clone();
    column.field_type.flags.set(FieldFlags::PRI_KEY, false);
    set_origin_default_if_required(&mut column);
    table.columns.push(column);
    table.indexes.push(IndexInfo {
        state: SchemaState::DeleteOnly,
        building_job: Some(job),
        // The old key remains the primary key until the job is published.
        primary: false,
        value_version: if table.is_common_handle { 2 } else { 1 },
        ..key.clone()
    });
    let ids = ResolvedIds {
        index_id: Some(key.id),
        ..ResolvedIds::default()
    };
    let action = AlterAction::AddIndex(index_spec(&keyed, key).ok_or_else(missing)?);
    subjobs.extend([SubJob::new(action, ids, None), clustering_subjob()]);
    store_numbers(table, subjobs, id);
    Ok(())
}

/// Turns the primary key of a finished definition into a clustered key, for a copy of the rows. Returns
/// `false`, and changes nothing, if the key is clustered already or cannot be.
pub(super) fn cluster_primary_key(table: &mut TableInfo) -> Result<bool> {
    if table.has_clustered_key() || table.primary_index().is_some_and(IndexInfo::is_global) {
        return Ok(false);
    }
    choose_row_handle(table, None)?;
    if table.has_clustered_key() {
        reset_row_keys(table);
        table.indexes.iter_mut().for_each(|index| index.value_version = 1);
    }
    Ok(table.has_clustered_key())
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
pub fn reset_row_keys(table: &mut TableInfo) {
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
