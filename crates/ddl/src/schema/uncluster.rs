//! A clustered primary key that goes, or whose columns are to have values with other keys.
//!
//! Rows lie in its order, and none of them moves: each keeps the key it has, which is a row id from then on and says nothing. So
//! rows get in themselves what only their keys had, by copies as `retype` makes them; the primary key, if there still is one,
//! becomes an index like any other; and where keys are made of columns, all indexes are built anew, since their entries have
//! something of these columns, too. The switch is made with the table for itself.

use ilmenite_catalog::{ColumnInfo, IndexColumn, IndexId, IndexInfo, Name, SchemaState, TableInfo};

use super::compare::compare;
use super::index::PRIMARY;
use super::recompute_key_flags;
use super::subjob::SubJob;
use crate::error::Result;
use crate::statement::AlterAction;

/// Are rows' keys made of the primary key before, and not of the same one after it?
pub fn leaves_clustered_key(before: &TableInfo, after: &TableInfo) -> bool {
    let key = |table: &TableInfo| table.handle_column().map(|column| column.id);
    before.has_clustered_key()
        && (before.is_common_handle != after.is_common_handle || key(before) != key(after))
}

/// Does it take the rows' order from them?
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

/// Have rows other keys, once their columns are as they are to be?
pub(super) fn changes_clustered_key(before: &TableInfo, after: &TableInfo) -> Result<bool> {
    let changes = compare(before, after)?.changes;
    let mut copied = changes.iter().filter(|change| change.copies);
    Ok(copied.any(|change| is_in_clustered_key(before, &change.old)))
}

/// The table as it is to be, with its clustered key as an index like any other, which gets this id.
pub(super) fn make_key_plain(after: &mut TableInfo, id: IndexId) {
    after.max_idx_id = id;
    if let Some(column) = after.handle_column() {
        let part = IndexColumn {
            name: column.name.clone(),
            offset: column.offset,
            length: -1,
            descending: false,
            unknown: Default::default(),
        };
        let key = IndexInfo {
            id,
            name: Name::new(PRIMARY),
            columns: vec![part],
            state: SchemaState::Public,
            comment: String::new(),
            unique: true,
            primary: true,
            invisible: false,
            condition: String::new(),
            multi_valued: false,
            value_version: 1,
            readable_since: 0,
            building_job: None,
            implicit: false,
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

/// What was to become an index and is dropped by the same statement was never there.
pub(super) fn forget_unmade(table: &TableInfo, subjobs: &mut [SubJob]) {
    let is_there = |id: &IndexId| table.index_by_id(*id).is_some();
    for subjob in subjobs {
        subjob.index_id = subjob.index_id.filter(is_there);
        subjob.index_ids.retain(is_there);
    }
}

/// Rows' keys are no column's from here on. Nobody else uses the table.
pub(super) fn uncluster(table: &mut TableInfo) {
    if table.is_common_handle {
        table.indexes.retain(|index| !index.primary);
        table.common_handle_version = 1;
    }
    table.pk_is_handle = false;
    table.is_common_handle = false;
    table.keyed_row_ids = true;
}
