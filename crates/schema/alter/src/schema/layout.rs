//! Plans the copy with which an ALTER TABLE ends if it gives the rows other partitions or keys.
//!
//! The job first builds its columns and indexes in the old layout, like any other ALTER TABLE. It then copies
//! the rows to the finished definition, which has a new table id and new partitions. A statement needs the
//! copy if it has PARTITION BY, REMOVE PARTITIONING or ORDER BY, if it clusters the primary key, or if it
//! changes a partitioned table's partitioning columns or clustered key. So does a rebuild that replaces the row ids.

use std::collections::BTreeSet;

use ilmenite_catalog::{
    ColumnInfo, Name, PartitionKind, RepartitionTarget, SchemaState, TableInfo, TargetLayout,
};
use ilmenite_error::Error;
use ilmenite_table::Partitioner;

use super::alter::apply_all;
use super::index::{GLOBAL_AND_CLUSTERED, global_index_info};
use super::partition::{name_key_columns, with_all_partitions_new};
use super::resolve::ResolvedIds;
use super::row_keys::{cluster_primary_key, clustering_subjob, clusters_key, reset_row_keys};
use super::subjob::SubJob;
use super::{leaves_clustered_key, remove_column};
use crate::error::{DdlError, Result};
use crate::statement::{AlterAction, NewPartitioning};

fn requested_partitioning<'a>(
    mut actions: impl Iterator<Item = &'a AlterAction>,
) -> Option<&'a NewPartitioning> {
    actions.find_map(|action| match action {
        AlterAction::Repartition(new) => Some(new),
        _ => None,
    })
}

fn planned_partitioning(subjobs: &[SubJob]) -> Option<&NewPartitioning> {
    requested_partitioning(subjobs.iter().map(|subjob| &subjob.action))
}

/// Returns the columns of the job's ORDER BY, each with whether it is descending.
pub(super) fn sort_columns(subjobs: &[SubJob]) -> &[(Name, bool)] {
    let order = subjobs.iter().find_map(|subjob| match &subjob.action {
        AlterAction::OrderRows(columns) => Some(&columns[..]),
        _ => None,
    });
    order.unwrap_or_default()
}

/// Returns the columns, indexes and constraints that the table has after `actions`, whatever its partitioning will be.
pub fn altered_table(table: &TableInfo, actions: &[AlterAction]) -> Result<TableInfo> {
    // Any partitioning will do, because it only permits GLOBAL indexes and frees the old partitioning
    // columns.
    let partitioning = AlterAction::Repartition(NewPartitioning {
        partition: table.partition.clone(),
        indexes: Vec::new(),
    });
    let changes_columns =
        |action: &&AlterAction| !matches!(action, AlterAction::AddIndex(spec) if spec.global);
    let mut actions = Vec::from_iter(actions.iter().filter(changes_columns).cloned());
    actions.extend(table.partition.is_some().then_some(partitioning));
    let (_, after) = apply_all(&mut table.clone().without_pending_changes(), &actions, 0)?;
    Ok(after)
}

/// Gives `preview` the partitioning that `actions` request, so that the other clauses are checked against it.
/// If they request none, rejects the actions that drop or rename a partitioning column.
pub(super) fn begin_partitioning(preview: &mut TableInfo, actions: &[AlterAction]) -> Result<()> {
    let Some(new) = requested_partitioning(actions.iter()) else {
        return check_partitioning_columns_stay(preview, actions);
    };
    if preview.partition.is_none() && new.partition.is_none() {
        return Err(Error::not_partitioned().into());
    }
    // Writers could not enforce the key while the rows are still in their partitions.
    if actions
        .iter()
        .any(|action| matches!(action, AlterAction::AddForeignKey(_)))
    {
        return Err(Error::foreign_key_and_partitions().into());
    }
    preview.partition.clone_from(&new.partition);
    Ok(())
}

fn partitioning_columns(table: &TableInfo) -> Result<Vec<&ColumnInfo>> {
    let partitioner = Partitioner::for_table(table)?;
    let offsets = partitioner.iter().flat_map(|rules| rules.columns());
    Ok(offsets.map(|at| &table.columns[*at]).collect())
}

fn check_partitioning_columns_stay(table: &TableInfo, actions: &[AlterAction]) -> Result<()> {
    // The clone has its own cache of the partitioner, whose column positions the actions may invalidate.
    let table = table.clone();
    let columns = partitioning_columns(&table)?;
    for action in actions {
        let name = match action {
            AlterAction::DropColumn { name, .. } | AlterAction::RenameColumn { from: name, .. } => name,
            AlterAction::ModifyColumn { name, column, .. } if name.lower != column.name.lower => name,
            _ => continue,
        };
        if columns.iter().any(|column| column.name.lower == name.lower) {
            return Err(Error::column_of_partitions(name).into());
        }
    }
    Ok(())
}

/// Returns whether a statement without a partitioning clause can move rows to other partitions, and checks
/// the partitioning against the new column types.
fn moves_rows(
    table: &TableInfo,
    after: &mut TableInfo,
    subjobs: &[SubJob],
    differing: &BTreeSet<String>,
) -> Result<bool> {
    let Some(old) = &table.partition else {
        return Ok(false);
    };
    let (mut moves, mut new_offsets) = (false, Vec::new());
    for column in partitioning_columns(&table.clone())? {
        let Some(new) = after.column_by_id(column.id) else {
            continue;
        };
        if differing.contains(&new.name.lower) {
            ilmenite_table::check_retyped_column(old, &column.field_type, new)?;
            moves = true;
        }
        // MySQL's hash also depends on the size and the order of the columns.
        new_offsets.push(new.offset);
        moves |= old.kind == PartitionKind::Key
            && old.placement.is_some()
            && !(ilmenite_table::hashes_alike(&column.field_type, &new.field_type)
                && new_offsets.is_sorted());
    }
    let adds_key = |subjob: &SubJob| matches!(&subjob.action, AlterAction::AddIndex(spec) if spec.primary && !spec.global);
    if let Some(new) = after
        .partition
        .as_mut()
        .filter(|_| old.is_empty_columns && subjobs.iter().any(adds_key))
    {
        // PARTITION BY KEY () follows the primary key.
        new.columns.clear();
        name_key_columns(after)?;
        moves |= after
            .partition
            .as_ref()
            .is_some_and(|new| new.columns != old.columns);
    }
    Ok(moves)
}

/// Decides whether the job copies the rows to new partitions, or removes the partitions. If so, completes the
/// partitioning of `after`, the final definition, and records it in a subjob with the scope of every index.
/// `differing` names the columns whose values the job converts, numbers or restores.
pub(super) fn plan_partitions(
    table: &mut TableInfo,
    after: &mut TableInfo,
    subjobs: &mut Vec<SubJob>,
    differing: &BTreeSet<String>,
) -> Result<()> {
    let leaves_key = leaves_clustered_key(table, after);
    let requested = match planned_partitioning(subjobs) {
        Some(new) => new.indexes.clone(),
        None => {
            let changes_keys = leaves_key
                || table.new_row_ids().is_some()
                || !sort_columns(subjobs).is_empty()
                || (clusters_key(subjobs) && !after.has_clustered_key());
            if !(moves_rows(table, after, subjobs, differing)? || (table.partition.is_some() && changes_keys))
            {
                return Ok(());
            }
            Vec::new()
        }
    };
    if let Some((name, _)) = requested
        .iter()
        .find(|(name, _)| after.index(&name.original).is_none())
    {
        return Err(Error::key_does_not_exist(name, &after.name).into());
    }
    after.partition = after.partition.take().map(with_all_partitions_new);
    name_key_columns(after)?;
    set_index_scopes(after, &requested)?;
    let new = NewPartitioning {
        partition: after.partition.clone(),
        indexes: after
            .indexes
            .iter()
            .map(|index| (index.name.clone(), index.is_global()))
            .collect(),
    };
    subjobs.retain(|subjob| !matches!(subjob.action, AlterAction::Repartition(_)));
    subjobs.push(SubJob::new(
        AlterAction::Repartition(new),
        ResolvedIds::default(),
        None,
    ));
    // The rows are copied anyway, so a table that was clustered stays clustered.
    subjobs.extend((leaves_key && !clusters_key(subjobs)).then(clustering_subjob));
    // The copy relies on the old layout for uniqueness. A new key need not contain the old partitioning
    // columns, and converted values can be equal across the old partitions, so its index there must be
    // global.
    for at in 0..table.indexes.len() {
        let index = &table.indexes[at];
        if subjobs
            .iter()
            .any(|subjob| subjob.added_index() == Some(index.id))
        {
            let is_global = table.partition.is_some() && index.unique;
            table.indexes[at].global = global_index_info(table, is_global, index.unique, &index.columns);
        }
    }
    Ok(())
}

/// Makes the listed indexes global or local. The others keep their scope if the table is partitioned.
fn set_index_scopes(table: &mut TableInfo, scopes: &[(Name, bool)]) -> Result<()> {
    for at in 0..table.indexes.len() {
        let index = &table.indexes[at];
        let listed = scopes.iter().find(|(name, _)| name.lower == index.name.lower);
        let is_global = table.partition.is_some() && listed.map_or(index.is_global(), |(_, global)| *global);
        if is_global && table.is_clustered(index) {
            return Err(DdlError::unsupported(GLOBAL_AND_CLUSTERED));
        }
        table.indexes[at].global = global_index_info(table, is_global, index.unique, &index.columns);
    }
    Ok(())
}

/// Gives a finished definition the partitions and row keys of the job's copy, and returns whether the job
/// needs a copy. New partitions have id 0.
pub fn apply_new_layout(table: &mut TableInfo, subjobs: &[SubJob]) -> Result<bool> {
    let row_ids = table.new_row_ids().map(|column| column.id);
    if row_ids.is_some() {
        remove_column(table, row_ids)?;
        reset_row_keys(table);
        table.indexes.iter_mut().for_each(|index| index.value_version = 1);
    }
    let partitioning = planned_partitioning(subjobs);
    if let Some(new) = partitioning {
        table.partition.clone_from(&new.partition);
        set_index_scopes(table, &new.indexes)?;
    }
    let clusters = clusters_key(subjobs) && cluster_primary_key(table)?;
    let sorts = !sort_columns(subjobs).is_empty() && !table.has_clustered_key();
    if sorts {
        // The sort keys become opaque row ids, like the keys of a dropped clustered index.
        (table.common_handle_version, table.keyed_row_ids) = (1, true);
    }
    Ok(partitioning.is_some() || clusters || sorts || row_ids.is_some())
}

/// Describes the copy of all rows of `table` to `target`, its finished definition with new ids.
pub fn copy_target(
    table: &TableInfo,
    target: TableInfo,
    subjobs: &[SubJob],
) -> Result<Box<RepartitionTarget>> {
    let order = sort_columns(subjobs)
        .iter()
        .filter(|_| !target.has_clustered_key());
    // As in MySQL, the names and values are those from before the statement.
    let order = order.map(|(name, descending)| match table.column(&name.lower) {
        Some(column) => Ok((column.id, *descending)),
        None => Err(Error::unknown_column(name, "order clause")),
    });
    Ok(layout_target(TargetLayout {
        source: table.id,
        order: order.collect::<Result<_, _>>()?,
        table: target,
        converts: false,
    }))
}

/// Returns the first state of a copy to `layout`.
pub fn layout_target(layout: TargetLayout) -> Box<RepartitionTarget> {
    Box::new(RepartitionTarget {
        state: SchemaState::DeleteOnly,
        partition: None,
        indexes: Vec::new(),
        row_ids: None,
        layout: Some(layout),
    })
}
