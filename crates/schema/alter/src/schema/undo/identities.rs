//! Keeps the identities of indexes and constraints when a job gives them new ids.

use ilmenite_catalog::{Name, SchemaState, TableInfo};

use crate::ids::JobId;
use crate::schema::SubJob;
use crate::statement::AlterAction;
use crate::statement::undo::RestoredIdentities;

/// Updates the lineage of `table`, which `job` has just published. `restored` is given if the job is an undo.
pub fn track_identities(
    before: &TableInfo,
    table: &mut TableInfo,
    (job, subjobs): (JobId, &[SubJob]),
    restored: Option<&RestoredIdentities>,
) {
    let first_ids = &before.lineage.indexes;
    for subjob in subjobs {
        if let Some((new, old)) = subjob.added_index().zip(subjob.shadow_of) {
            table.lineage.indexes.set(new, first_ids.of(old));
        }
        if let AlterAction::AutoIncrement(_) = subjob.action {
            table.lineage.counter_job = job;
        }
    }
    // Repartitioning gives global indexes new ids, and has no subjobs.
    for index in table.indexes.iter().filter(|_| subjobs.is_empty()) {
        if let Some(old) = before.index(&index.name.lower) {
            table.lineage.indexes.set(index.id, first_ids.of(old.id));
        }
    }
    if let Some(restored) = restored.filter(|_| !subjobs.is_empty()) {
        restore(table, restored);
    }
    let mut lineage = std::mem::take(&mut table.lineage);
    lineage.indexes.retain(|id| table.index_by_id(id).is_some());
    lineage
        .checks
        .retain(|id| table.checks.list.iter().any(|check| check.id == id));
    lineage
        .foreign_keys
        .retain(|id| table.foreign_keys.by_id(id).is_some());
    table.lineage = lineage;
}

fn restore(table: &mut TableInfo, restored: &RestoredIdentities) {
    let position = |all: &[(Name, i64)], name: &Name| all.iter().position(|(known, _)| known == name);
    let first_id = |all: &[(Name, i64)], name: &Name| position(all, name).map(|at| all[at].1);
    for index in table
        .indexes
        .iter_mut()
        .filter(|index| index.state == SchemaState::Public && !index.primary)
    {
        if let Some(first) = first_id(&restored.indexes, &index.name) {
            table.lineage.indexes.set(index.id, first);
            index.implicit = restored.implicit_indexes.contains(&first);
        }
    }
    table.indexes.sort_by_key(|index| {
        let at = position(&restored.indexes, &index.name).unwrap_or(usize::MAX);
        (index.state != SchemaState::Public, at)
    });
    for check in &table.checks.list {
        if let Some(first) = first_id(&restored.checks, &check.name) {
            table.lineage.checks.set(check.id, first);
        }
    }
    for key in &table.foreign_keys.own {
        if let Some(first) = first_id(&restored.foreign_keys, &key.name) {
            table.lineage.foreign_keys.set(key.id, first);
        }
    }
    table.lineage.counter_job = restored.counter_job;
    table.lineage.column_order.clone_from(&restored.column_order);
}
