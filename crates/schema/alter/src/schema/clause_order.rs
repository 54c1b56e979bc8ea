//! Orders the clauses of an ALTER TABLE so that applying them one by one gives MySQL's result.
//!
//! In MySQL, DROP, CHANGE, MODIFY and RENAME refer to the columns of the old table. AFTER, keys, constraints
//! and expressions refer to the columns of the new table. Only the new table has to be valid.

use ilmenite_catalog::{IndexInfo, Name, TableInfo};

use super::index::PRIMARY;
use super::uncluster::make_key_nonclustered;
use super::undo::index_spec;
use crate::statement::AlterAction;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    DropKeys,
    DropColumns,
    Change,
    /// The phase that gives columns and indexes their final names. They had temporary names if their final
    /// names were still in use, as when two names are swapped.
    FinishRenames,
    /// The phase that adds new columns and moves columns to their FIRST or AFTER positions.
    Place,
    Convert,
    AddIndexes,
    AddConstraints,
    /// The phase of TTL_ENABLE and TTL_JOB_INTERVAL, which also apply to a TTL in a later clause.
    ConfigureExpiry,
}

fn phase(action: &AlterAction) -> Phase {
    use AlterAction as A;
    match action {
        A::DropIndex { .. }
        | A::DropPrimaryKey
        | A::DropForeignKey { .. }
        | A::DropCheck { .. }
        | A::DropConstraint { .. } => Phase::DropKeys,
        A::DropColumn { .. } => Phase::DropColumns,
        A::AddColumn { .. } => Phase::Place,
        A::Charset { .. } => Phase::Convert,
        A::AddIndex(_) | A::RestoreIndex { .. } => Phase::AddIndexes,
        A::AddCheck(_) | A::EnforceCheck { .. } | A::AddForeignKey(_) => Phase::AddConstraints,
        A::SetExpiry(change) if change.lifetime.is_some() => Phase::AddConstraints,
        A::SetExpiry(_) => Phase::ConfigureExpiry,
        _ => Phase::Change,
    }
}

/// Sorts the actions of an ALTER TABLE so that applying them one by one gives the same result as MySQL.
pub(super) fn in_mysql_order(table: &TableInfo, actions: &[AlterAction]) -> Vec<AlterAction> {
    let changes_columns = |action: &&AlterAction| {
        use AlterAction as A;
        matches!(
            action,
            A::AddColumn { .. } | A::ModifyColumn { .. } | A::RenameColumn { .. }
        )
    };
    let changes_several_columns = actions.iter().filter(changes_columns).count() > 1;
    let mut phased = Vec::with_capacity(actions.len());
    for (at, action) in actions.iter().enumerate() {
        let mut action = action.clone();
        if let AlterAction::ModifyColumn { column, position, .. } = &mut action
            && changes_several_columns
            && position.is_some()
        {
            let moved = AlterAction::ModifyColumn {
                name: column.name.clone(),
                column: column.clone(),
                position: position.take(),
            };
            phased.push((Phase::Place, moved));
        }
        let finish = rename_temporarily(&mut action, at, &actions[at + 1..]);
        phased.extend(finish.map(|finish| (Phase::FinishRenames, finish)));
        phased.push((phase(&action), action));
    }
    let moved = indexes_of_replaced_columns(table, actions);
    phased.extend(moved.into_iter().map(|action| (phase(&action), action)));
    phased.sort_by_key(|(phase, _)| *phase);
    phased.into_iter().map(|(_, action)| action).collect()
}

/// If the action is a rename, returns whether it renames an index (rather than a column), the old name and
/// the new name.
fn as_rename(action: &AlterAction) -> Option<(bool, &Name, &Name)> {
    match action {
        AlterAction::RenameColumn { from, to } => Some((false, from, to)),
        AlterAction::ModifyColumn { name, column, .. } if name.lower != column.name.lower => {
            Some((false, name, &column.name))
        }
        AlterAction::RenameIndex { from, to } => Some((true, from, to)),
        _ => None,
    }
}

/// Changes a rename to use a temporary name if its new name is freed only by a later action, as in
/// `RENAME INDEX a TO b, RENAME INDEX b TO a`. Returns the action that renames the object from the temporary
/// name to the final one.
fn rename_temporarily(action: &mut AlterAction, at: usize, later: &[AlterAction]) -> Option<AlterAction> {
    let (is_index, _, to) = as_rename(action)?;
    let mut later = later.iter().filter_map(as_rename);
    if !later.any(|(renames_index, freed, _)| renames_index == is_index && freed.lower == to.lower) {
        return None;
    }
    let (from, to) = (Name::new(format!("_$renamed_{at}")), to.clone());
    match action {
        AlterAction::ModifyColumn { column, .. } => column.name = from.clone(),
        AlterAction::RenameColumn { to, .. } | AlterAction::RenameIndex { to, .. } => *to = from.clone(),
        _ => return None,
    }
    Some(match is_index {
        true => AlterAction::RenameIndex { from, to },
        false => AlterAction::RenameColumn { from, to },
    })
}

/// Returns the actions that rebuild the indexes of a column that is dropped and added again under the same
/// name. In MySQL, the new column inherits the dropped column's indexes.
fn indexes_of_replaced_columns(table: &TableInfo, actions: &[AlterAction]) -> Vec<AlterAction> {
    let is_replaced = |column: &Name| {
        let drops =
            |a: &AlterAction| matches!(a, AlterAction::DropColumn { name, .. } if name.lower == column.lower);
        let adds = |a: &AlterAction| matches!(a, AlterAction::AddColumn { column: new, .. } if new.name.lower == column.lower);
        actions.iter().any(drops) && actions.iter().any(adds)
    };
    if !table.public_columns().any(|column| is_replaced(&column.name)) {
        return Vec::new();
    }
    let is_dropped = |index: &IndexInfo| {
        actions.iter().any(|action| match action {
            AlterAction::DropIndex { name, .. } | AlterAction::DropConstraint { name } => {
                name.lower == index.name.lower
            }
            AlterAction::DropPrimaryKey => index.primary,
            _ => false,
        })
    };
    // An integer clustered primary key is not in the list of indexes, so convert it to an ordinary index
    // first.
    let mut table = table.clone();
    make_key_nonclustered(&mut table, 0);
    let mut rebuilds = Vec::new();
    for index in table.indexes.iter().filter(|index| !is_dropped(index)) {
        let moves = index.columns.iter().any(|part| is_replaced(&part.name));
        let Some(mut spec) = index_spec(&table, index).filter(|_| moves) else {
            continue;
        };
        for part in &mut spec.columns {
            let mut renames = actions.iter().filter_map(as_rename);
            if let Some((_, _, to)) =
                renames.find(|(renames_index, from, _)| !renames_index && from.lower == part.column.lower)
            {
                part.column = to.clone();
            }
            part.column_id = None;
        }
        rebuilds.push(AlterAction::DropIndex {
            name: if index.primary {
                Name::new(PRIMARY)
            } else {
                index.name.clone()
            },
            if_exists: false,
        });
        rebuilds.push(AlterAction::AddIndex(spec));
    }
    rebuilds
}
