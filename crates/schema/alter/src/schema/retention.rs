//! Decides which dropped indexes are retained for an undo; see `RetainedIndex`.
//!
//! Queries never read a retained index, so it must not obstruct other schema changes. A change to the table's
//! columns or row keys discards all retained indexes before it starts. Discarding needs no intermediate
//! schema states: nodes that still know the index keep writing to it, other nodes do not, and its keys are
//! deleted after the job has finished.

use ilmenite_catalog::{IndexInfo, RetainedIndex, TableInfo};
use ilmenite_types::FieldFlags;

use super::index::PRIMARY;
use super::subjob::SubJob;
use crate::ids::JobId;
use crate::statement::AlterAction;

/// The maximum number of dropped indexes that a table retains for undo. DML still maintains each of them,
/// which slows down writes, so the oldest is discarded beyond this limit.
const MAX_RETAINED_INDEXES: usize = 4;

/// Returns whether the dropped indexes that a table retains for undo stay valid after an ALTER TABLE action.
pub(super) fn preserves_retained_indexes(action: &AlterAction) -> bool {
    match action {
        AlterAction::AddIndex(spec) => !spec.primary,
        AlterAction::DropIndex { name, .. } | AlterAction::DropConstraint { name } => {
            !name.original.eq_ignore_ascii_case(PRIMARY)
        }
        AlterAction::AddColumn { column, .. } => !column.field_type.flags.has(FieldFlags::AUTO_INCREMENT),
        AlterAction::DropPrimaryKey
        | AlterAction::ClusterPrimaryKey
        | AlterAction::Repartition(_)
        | AlterAction::OrderRows(_)
        | AlterAction::DropColumn { .. }
        | AlterAction::ModifyColumn { .. }
        | AlterAction::RenameColumn { .. }
        | AlterAction::Charset { .. } => false,
        AlterAction::Undo(_)
        | AlterAction::RestoreIndex { .. }
        | AlterAction::ForgetKept { .. }
        | AlterAction::RebuildIndex { .. }
        | AlterAction::RenameIndex { .. }
        | AlterAction::IndexVisibility { .. }
        | AlterAction::AddCheck(_)
        | AlterAction::DropCheck { .. }
        | AlterAction::EnforceCheck { .. }
        | AlterAction::SetDefault { .. }
        | AlterAction::DropDefault { .. }
        | AlterAction::ColumnVisibility { .. }
        | AlterAction::Comment(_)
        | AlterAction::AutoIncrement(_)
        | AlterAction::AutoIdCache(_)
        | AlterAction::ShardRowIds(_)
        | AlterAction::SetExpiry(_)
        | AlterAction::RemoveExpiry
        | AlterAction::AutoRandom(_)
        | AlterAction::Options(_)
        | AlterAction::RenameTable(_)
        | AlterAction::AddForeignKey(_)
        | AlterAction::DropForeignKey { .. } => true,
    }
}

/// Discards dropped objects that were retained for undo, before an ALTER TABLE starts: all such indexes if an
/// action would invalidate them, and any indexes and columns whose undo window has ended.
pub(super) fn discard_retained(table: &mut TableInfo, actions: &[AlterAction]) {
    if !actions.iter().all(preserves_retained_indexes) {
        table.retained_indexes.clear();
    }
    for action in actions {
        if let AlterAction::ForgetKept {
            until_ms,
            columns_until_ms,
            job,
            ..
        } = action
        {
            table
                .kept_columns
                .retain(|retained| retained.until_ms > *columns_until_ms && Some(retained.job) != *job);
            table
                .retained_indexes
                .retain(|retained| retained.until_ms > *until_ms && Some(retained.job) != *job);
            table.lineage.undo_windows.retain(|(id, _)| Some(*id) != *job);
        }
    }
}

/// Releases the columns whose undo window had ended when a job was submitted, at `submitted_ms`, and starts
/// the job's rebuild if it has one to do. An undo that is queued after the job cannot need those columns,
/// because it was submitted later.
///
/// If `may_rekey` is set, a job that does nothing else also copies the rows to new row ids when their keys may hold
/// expired values.
pub fn begin_rebuild(table: &mut TableInfo, actions: &[AlterAction], submitted_ms: u64, may_rekey: bool) {
    table
        .kept_columns
        .retain(|retained| retained.until_ms > submitted_ms);
    if actions.contains(&AlterAction::REBUILD) && table.needs_rebuild(submitted_ms) {
        let rekeys = may_rekey && actions.len() == 1 && table.may_have_expired_keys();
        // The column for the row ids expires too, and needs no further rebuild.
        table.lineage.erasing_columns = Some(table.expired_column_count() + u64::from(rekeys));
        if rekeys {
            table.retained_indexes.clear();
            table.begin_new_row_ids(None);
        }
    }
}

/// Retains the indexes that an ALTER TABLE drops, where possible, so that the drop can be undone. Such an
/// index stays in write-only state until `until_ms` instead of continuing through the drop states.
pub fn retain_dropped_indexes(table: &mut TableInfo, subjobs: &mut [SubJob], job: JobId, until_ms: u64) {
    // Writers could not maintain an index whose key or condition reads a dropped column, so an undo of such a
    // job rebuilds its indexes.
    if subjobs.iter().any(|subjob| subjob.dropped_column().is_some()) {
        return;
    }
    for subjob in subjobs {
        let AlterAction::DropIndex { .. } = subjob.action else {
            continue;
        };
        let at = table
            .indexes
            .iter()
            .position(|index| Some(index.id) == subjob.index_id && can_be_retained(table, index));
        if let Some(at) = at {
            let index = table.indexes.remove(at);
            table
                .retained_indexes
                .push(RetainedIndex { index, job, until_ms });
            subjob.keeps = true;
        }
    }
    let excess = table.retained_indexes.len().saturating_sub(MAX_RETAINED_INDEXES);
    table.retained_indexes.drain(..excess);
}

/// Returns whether a dropped index can be retained, and still maintained by DML, for an instant undo. A
/// unique index cannot, because it would keep rejecting duplicates, nor can an expression index, because it
/// has hidden columns, nor a partial index, because its condition can fail a write. An undo rebuilds these
/// indexes, and global indexes, instead.
fn can_be_retained(table: &TableInfo, index: &IndexInfo) -> bool {
    let is_hidden = |offset: usize| table.columns[offset].generated.hidden;
    !index.unique
        && !index.is_global()
        && index.condition.is_empty()
        && !index.columns.iter().any(|part| is_hidden(part.offset))
}
