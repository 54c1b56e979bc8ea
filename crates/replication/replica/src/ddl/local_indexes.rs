//! Keeps local indexes from failing or changing the source's statements.
//!
//! A local index whose name the source takes is renamed. A local index that the statement makes impossible is
//! dropped.

use ilmenite_alter::schema::{begin_alter, repartitioned_table};
use ilmenite_alter::{AlterAction, PartitionChange};
use ilmenite_catalog::{IndexInfo, Name, SchemaState, TableInfo};

/// The longest part of a local index's name that leaves room for a suffix.
const STEM_CHARS: usize = 54;

pub(super) fn local_indexes(table: &TableInfo) -> impl Iterator<Item = &IndexInfo> {
    table
        .indexes
        .iter()
        .filter(|index| index.local && index.state == SchemaState::Public)
}

pub(super) fn drop_index(name: &Name) -> AlterAction {
    AlterAction::DropIndex {
        name: name.clone(),
        if_exists: true,
    }
}

/// Returns the definition after the actions, or `None` if they are invalid.
fn altered(table: &TableInfo, actions: &[AlterAction]) -> Option<TableInfo> {
    Some(
        begin_alter(&mut table.clone().without_pending_changes(), 0, actions, "+00:00")
            .ok()?
            .1,
    )
}

/// Returns the table with only the local index named `kept`, if any.
fn with_only(table: &TableInfo, kept: Option<&Name>) -> Option<TableInfo> {
    let others = local_indexes(table).filter(|index| Some(&index.name) != kept);
    altered(
        table,
        &others.map(|index| drop_index(&index.name)).collect::<Vec<_>>(),
    )
}

/// Returns the source's `actions` with those that move the local indexes out of their way. The local indexes in
/// `dropped` are dropped, and those that are incompatible with the actions are added to it.
pub(super) fn make_way(
    table: &TableInfo,
    actions: &[AlterAction],
    dropped: &mut Vec<Name>,
) -> Vec<AlterAction> {
    let mut actions = [&stale_indexes(table, actions), actions].concat();
    let plain = local_indexes(table).next().and_then(|_| with_only(table, None));
    let begun = plain.and_then(|mut plain| begin_alter(&mut plain, 0, &actions, "+00:00").ok());
    let mut taken: Vec<Name> = Vec::new();
    if let Some((subjobs, after)) = &begun {
        taken.extend(after.indexes.iter().map(|index| index.name.clone()));
        // A local index could serve a new foreign key, but the source creates an index for it.
        let implied = subjobs
            .iter()
            .filter(|subjob| subjob.shadow_of.is_none())
            .map(|subjob| &subjob.action);
        actions.extend(implied.filter(|action| matches!(action, AlterAction::AddIndex(spec) if spec.implicit && !spec.columns.is_empty())).cloned());
    }
    taken.extend(actions.iter().filter_map(|action| match action {
        AlterAction::AddIndex(spec) => spec.name.clone(),
        AlterAction::RenameIndex { to, .. } => Some(to.clone()),
        _ => None,
    }));
    let is_taken = |name: &str| taken.iter().any(|other| other.lower == name.to_lowercase());
    let mut first = Vec::new();
    for index in local_indexes(table) {
        let stem: String = index.name.original.chars().take(STEM_CHARS).collect();
        let mut free = (1..=u16::MAX).map(|number| match number {
            1 => format!("{stem}_local"),
            number => format!("{stem}_local{number}"),
        });
        let to = free
            .find(|name| !is_taken(name) && table.index(name).is_none())
            .filter(|_| is_taken(&index.name.lower));
        let rename = Vec::from_iter(to.map(|to| AlterAction::RenameIndex {
            from: index.name.clone(),
            to: Name::new(to),
        }));
        let fits = || {
            with_only(table, Some(&index.name))
                .and_then(|table| altered(&table, &[&rename[..], &actions[..]].concat()))
                .is_some()
        };
        if !dropped.contains(&index.name) && begun.is_some() && !fits() {
            dropped.push(index.name.clone());
        }
        match dropped.contains(&index.name) {
            true => first.push(drop_index(&index.name)),
            false => first.extend(rename),
        }
    }
    [first, actions].concat()
}

/// Returns the actions that drop the source's indexes whose names the statement gives to new indexes. The
/// source no longer has such an index, because it silently replaced the index of a foreign key.
fn stale_indexes(table: &TableInfo, actions: &[AlterAction]) -> Vec<AlterAction> {
    let is_freed = |name: &Name| {
        actions.iter().any(|action| match action {
            AlterAction::DropIndex { name: old, .. }
            | AlterAction::DropConstraint { name: old }
            | AlterAction::RenameIndex { from: old, .. } => old.lower == name.lower,
            _ => false,
        })
    };
    let added = actions.iter().filter_map(|action| match action {
        AlterAction::AddIndex(spec) if !spec.if_not_exists && !spec.primary => spec.name.as_ref(),
        _ => None,
    });
    let is_stale = |name: &&Name| {
        table
            .index(&name.lower)
            .is_some_and(|index| !index.local && !index.unique)
            && !is_freed(name)
    };
    added.filter(is_stale).map(drop_index).collect()
}

/// Returns the local indexes whose entries the actions may change.
pub(super) fn affected_by(table: &TableInfo, actions: &[AlterAction]) -> Vec<Name> {
    let changes = |column: &Name| {
        actions.iter().any(|action| match action {
            AlterAction::ModifyColumn { name, .. } | AlterAction::DropColumn { name, .. } => {
                name.lower == column.lower
            }
            action => matches!(action, AlterAction::Charset { columns: true, .. }),
        })
    };
    let is_affected = |index: &&IndexInfo| {
        let mut columns = index
            .columns
            .iter()
            .filter_map(|part| table.columns.get(part.offset));
        !index.condition.is_empty() || columns.any(|column| column.is_generated() || changes(&column.name))
    };
    local_indexes(table)
        .filter(is_affected)
        .map(|index| index.name.clone())
        .collect()
}

/// Returns the local indexes of `table` that a partition operation makes impossible. `other` is the second
/// table of EXCHANGE PARTITION.
pub(super) fn obstructing(
    table: &TableInfo,
    change: &PartitionChange,
    other: Option<&TableInfo>,
) -> Vec<Name> {
    let works_with = |kept: Option<&Name>| {
        with_only(table, kept).is_some_and(|table| repartitioned_table(&table, change, &[]).is_ok())
    };
    let obstructs = |index: &&IndexInfo| match other {
        Some(other) => {
            let is_same = |twin: &IndexInfo| {
                (twin.unique, &twin.condition) == (index.unique, &index.condition)
                    && twin.begins_with(index)
                    && index.begins_with(twin)
            };
            index.is_global() || !other.index(&index.name.lower).is_some_and(is_same)
        }
        None => change.copies_rows() && !works_with(Some(&index.name)) && works_with(None),
    };
    local_indexes(table)
        .filter(obstructs)
        .map(|index| index.name.clone())
        .collect()
}
