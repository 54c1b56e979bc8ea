//! Decides which dropped indexes and columns are retained for an undo: see `KeptIndex` and `KeptColumn`.
//!
//! Nobody reads the indexes, so they are to be in nobody's way: what changes columns, or where rows lie, has them go before it begins. That
//! takes no steps. Nodes that know of one write to it, others do not, and its keys are deleted once the job is over.

use ilmenite_catalog::{IndexInfo, KeptColumn, KeptIndex, TableInfo};
use ilmenite_table::default_value_at;
use ilmenite_types::FieldFlags;

use super::column::implicit_default;
use super::index::PRIMARY;
use super::subjob::SubJob;
use crate::ids::JobId;
use crate::statement::{AlterAction, Reversible};

/// Each costs writers what it cost before. Of more than these the oldest goes.
const MAX_KEPT: usize = 4;

/// Is the change nothing to indexes that are only kept?
fn bears_kept(action: &AlterAction) -> bool {
    match action {
        AlterAction::AddIndex(spec) => !spec.primary,
        AlterAction::DropIndex { name, .. } | AlterAction::DropConstraint { name } => {
            !name.original.eq_ignore_ascii_case(PRIMARY)
        }
        AlterAction::AddColumn { column, .. } => !column.field_type.flags.has(FieldFlags::AUTO_INCREMENT),
        AlterAction::DropPrimaryKey
        | AlterAction::DropColumn { .. }
        | AlterAction::ModifyColumn { .. }
        | AlterAction::RenameColumn { .. }
        | AlterAction::Charset { .. } => false,
        AlterAction::Undo(_)
        | AlterAction::RestoreIndex { .. }
        | AlterAction::ForgetKept { .. }
        | AlterAction::RenameIndex { .. }
        | AlterAction::IndexVisibility { .. }
        | AlterAction::AddCheck(_)
        | AlterAction::DropCheck { .. }
        | AlterAction::EnforceCheck { .. }
        | AlterAction::SetDefault { .. }
        | AlterAction::DropDefault { .. }
        | AlterAction::Comment(_)
        | AlterAction::AutoIncrement(_)
        | AlterAction::AutoIdCache(_)
        | AlterAction::Options(_)
        | AlterAction::RenameTable(_)
        | AlterAction::AddForeignKey(_)
        | AlterAction::DropForeignKey { .. } => true,
    }
}

/// Before the actions begin: those that they would meet go, and those whose time is over.
pub(super) fn forget_kept(table: &mut TableInfo, actions: &[AlterAction]) {
    if !actions.iter().all(bears_kept) {
        table.kept_indexes.clear();
    }
    for action in actions {
        if let AlterAction::ForgetKept {
            until_ms,
            columns_until_ms,
        } = action
        {
            table
                .kept_columns
                .retain(|kept| kept.until_ms > *columns_until_ms);
            table.kept_indexes.retain(|kept| kept.until_ms > *until_ms);
        }
    }
}

/// Of what the actions drop, and writers only write to any more, this is all that happens to it before `until_ms`.
pub(crate) fn keep_dropped(table: &mut TableInfo, subjobs: &mut [SubJob], job: JobId, until_ms: u64) {
    for subjob in subjobs {
        let AlterAction::DropIndex { .. } = subjob.action else {
            continue;
        };
        let at = table
            .indexes
            .iter()
            .position(|index| Some(index.id) == subjob.index_id && can_be_kept(table, index));
        if let Some(at) = at {
            let index = table.indexes.remove(at);
            table.kept_indexes.push(KeptIndex { index, job, until_ms });
            subjob.keeps = true;
        }
    }
    let beyond = table.kept_indexes.len().saturating_sub(MAX_KEPT);
    table.kept_indexes.drain(..beyond);
}

/// Retains the values of the columns that a job drops. `zone` is the session's, and `now_ms` the time of the drop.
pub(crate) fn keep_columns(
    table: &mut TableInfo,
    changes: &[Reversible],
    (job, until_ms): (JobId, u64),
    (zone, now_ms): (&str, u64),
) {
    let zone = ilmenite_types::time_zone(zone).unwrap_or(jiff::tz::TimeZone::UTC);
    let now = jiff::Timestamp::from_millisecond(now_ms as i64).unwrap_or_default();
    for change in changes {
        // A generated column is computed again when it is restored.
        if let Reversible::DropColumn { column, .. } = change
            && !column.is_generated()
        {
            // A default such as UUID() has no single value, so new rows get NULL or the type's zero value.
            let default = default_value_at(column, &table.columns, now, &zone).unwrap_or_default();
            let zero = || implicit_default(&column.field_type).filter(|_| column.field_type.is_not_null());
            table.kept_columns.push(KeptColumn {
                column: (**column).clone(),
                fill: default.or_else(zero),
                job,
                until_ms,
            });
        }
    }
}

/// A unique one would go on to forbid duplicates, and one over expressions has columns of its own. Those are built anew to come back.
fn can_be_kept(table: &TableInfo, index: &IndexInfo) -> bool {
    let is_hidden = |offset: usize| table.columns[offset].generated.hidden;
    !index.unique && !index.is_global() && !index.columns.iter().any(|part| is_hidden(part.offset))
}
