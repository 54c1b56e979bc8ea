//! Removes a clustered primary key, either because it is dropped or because a type change alters the key
//! encoding of its columns.
//!
//! No row moves. Each row keeps its existing key, which becomes an opaque row id. Values that were stored
//! only in the key are written into the rows, using the shadow columns of `type_change`. The primary key, if
//! the table still has one, becomes an ordinary index. If the key was a common handle, all indexes are
//! rebuilt, because their entries also contain data from the key's columns. The final switch happens under an
//! exclusive lock on the table.

use ilmenite_catalog::{ColumnInfo, IndexColumn, IndexId, IndexInfo, Name, SchemaState, TableInfo};

use super::column_diff::compare;
use super::index::PRIMARY;
use super::recompute_key_flags;
use super::subjob::SubJob;
use crate::error::Result;
use crate::statement::AlterAction;

/// Returns whether rows are clustered by a primary key before the change and are no longer clustered by that
/// key afterwards.
pub fn leaves_clustered_key(before: &TableInfo, after: &TableInfo) -> bool {
    let key = |table: &TableInfo| table.handle_column().map(|column| column.id);
    before.has_clustered_key()
        && (before.is_common_handle != after.is_common_handle || key(before) != key(after))
}

/// Returns whether the action drops the clustered primary key or one of its columns.
pub(super) fn ends_clustered_key(table: &TableInfo, action: &AlterAction) -> bool {
    match action {
        AlterAction::DropPrimaryKey => table.has_clustered_key(),
        AlterAction::DropIndex { name, .. } => {
            table.has_clustered_key() && name.lower == PRIMARY.to_lowercase()
        }
        AlterAction::DropColumn { name, .. } => {
            let column = table.column(&name.lower);
            column.is_some_and(|column| is_in_clustered_key(table, column))
        }
        _ => false,
    }
}

fn is_in_clustered_key(table: &TableInfo, column: &ColumnInfo) -> bool {
    let mut clustered = table.indexes.iter().filter(|index| table.is_clustered(index));
    table.handle_column().is_some_and(|key| key.id == column.id)
        || clustered.any(|index| index.columns.iter().any(|part| part.offset == column.offset))
}

/// Returns whether the new column definitions would change the encoding of the clustered key.
pub(super) fn changes_clustered_key(before: &TableInfo, after: &TableInfo) -> Result<bool> {
    let changes = compare(before, after)?.changes;
    let mut copied = changes.iter().filter(|change| change.needs_shadow);
    Ok(copied.any(|change| is_in_clustered_key(before, &change.old)))
}

/// Turns the clustered primary key of the table definition `after` into an ordinary index with the given id.
pub(super) fn make_key_nonclustered(after: &mut TableInfo, id: IndexId) {
    after.max_idx_id = id;
    if let Some(column) = after.handle_column() {
        let part = IndexColumn {
            name: column.name.clone(),
            offset: column.offset,
            length: -1,
            descending: false,
            unknown: Default::default(),
        };
        let options = std::mem::take(&mut after.handle_key);
        let key = IndexInfo {
            id,
            name: Name::new(PRIMARY),
            columns: vec![part],
            state: SchemaState::Public,
            comment: options.comment,
            unique: true,
            primary: true,
            invisible: false,
            condition: String::new(),
            kind: Default::default(),
            using_btree: options.using_btree,
            value_version: 1,
            readable_since: 0,
            building_job: None,
            implicit: false,
            local: false,
            global: Default::default(),
            unknown: Default::default(),
        };
        after.indexes.insert(0, key);
    } else if let Some(key) = after.indexes.iter_mut().find(|index| index.primary) {
        key.id = id;
    }
    after.pk_is_handle = false;
    after.is_common_handle = false;
    recompute_key_flags(after);
}

/// Removes references to indexes that do not exist in `table` from the subjobs. They arise when the statement
/// drops a clustered primary key, which was turned into an ordinary index only in the preview of the final
/// table.
pub(super) fn remove_missing_index_ids(table: &TableInfo, subjobs: &mut [SubJob]) {
    let exists = |id: &IndexId| table.index_by_id(*id).is_some();
    for subjob in subjobs {
        subjob.index_id = subjob.index_id.filter(exists);
        subjob.index_ids.retain(exists);
    }
}

/// Turns the clustered key's row keys into opaque row ids. The job must hold an exclusive lock on the table.
pub(super) fn uncluster(table: &mut TableInfo) {
    if table.is_common_handle {
        table.indexes.retain(|index| !index.primary);
        table.common_handle_version = 1;
    }
    table.pk_is_handle = false;
    table.handle_key = Default::default();
    table.is_common_handle = false;
    table.keyed_row_ids = true;
}
