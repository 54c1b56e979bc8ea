//! Computes the table definitions that result from partitioning changes.

use ilmenite_catalog::{
    ColumnInfo, Name, PartitionDefinition, PartitionInfo, PartitionKind, TableId, TableInfo,
};
use ilmenite_error::Error;

use super::index::{GLOBAL_AND_CLUSTERED, global_index_info};
use crate::error::{DdlError, Result};
use crate::statement::PartitionChange;

/// Resolves an empty column list in `PARTITION BY KEY ()` to the primary key's columns, or else to those of
/// the first unique index whose columns are all NOT NULL.
pub(super) fn name_key_columns(table: &mut TableInfo) -> Result<()> {
    let Some(partition) = &table.partition else {
        return Ok(());
    };
    if partition.kind != PartitionKind::Key || !partition.columns.is_empty() {
        return Ok(());
    }
    let is_not_null = |column: &ColumnInfo| column.field_type.is_not_null();
    let mut unique = table.indexes.iter().filter(|index| {
        let mut parts = index.columns.iter();
        index.unique && parts.all(|part| is_not_null(&table.columns[part.offset]))
    });
    let columns: Vec<Name> = match (table.handle_column(), unique.next()) {
        (Some(handle), _) => vec![handle.name.clone()],
        (None, Some(index)) => index.columns.iter().map(|part| part.name.clone()).collect(),
        (None, None) => return Err(Error::partition_field_missing().into()),
    };
    if let Some(partition) = &mut table.partition {
        partition.columns = columns;
        partition.is_empty_columns = true;
    }
    Ok(())
}

/// Applies a partition change that copies no rows (ADD, DROP or TRUNCATE). New partitions get id 0. Returns
/// the ids of the partitions that are removed together with their rows.
pub fn change_partitions(table: &mut TableInfo, change: &PartitionChange) -> Result<Vec<TableId>> {
    let name = table.name.clone();
    let partition = table.partition.as_mut().ok_or_else(Error::not_partitioned)?;
    let is_range_or_list = matches!(partition.kind, PartitionKind::Range | PartitionKind::List);
    let mut removed_ids = Vec::new();
    match change {
        PartitionChange::Add(_) if !is_range_or_list => {
            return Err(DdlError::bug(
                "HASH or KEY partitions cannot be added without copying rows",
            ));
        }
        PartitionChange::Add(new) => {
            let last = partition.definitions.last();
            if partition.columns.is_empty() && last.is_some_and(|last| last.less_than == ["MAXVALUE"]) {
                return Err(Error::partition_maxvalue_not_last().into());
            }
            if partition
                .definitions
                .iter()
                .any(PartitionDefinition::takes_others)
            {
                return Err(DdlError::unsupported(
                    "ADD PARTITION on a table with a DEFAULT partition: use REORGANIZE PARTITION",
                ));
            }
            partition.definitions.extend(new.iter().cloned());
        }
        PartitionChange::Drop(_) if !is_range_or_list => {
            return Err(Error::only_on_range_and_list("DROP").into());
        }
        PartitionChange::Drop(names) => {
            if names.len() >= partition.definitions.len() {
                return Err(Error::cannot_drop_all_partitions().into());
            }
            for name in names {
                let found = partition.find(&name.original);
                let found = found.ok_or_else(|| Error::partition_list_wrong("DROP"))?;
                removed_ids.push(partition.definitions.remove(found).id);
            }
        }
        PartitionChange::Truncate(names) => {
            let mut positions = Vec::with_capacity(names.len());
            for one in names {
                let unknown = || Error::unknown_partition(one, &name);
                positions.push(partition.find(&one.original).ok_or_else(unknown)?);
            }
            for (at, one) in partition.definitions.iter_mut().enumerate() {
                if positions.is_empty() || positions.contains(&at) {
                    removed_ids.push(std::mem::take(&mut one.id));
                }
            }
        }
        _ => {
            return Err(DdlError::bug(
                "a partition change that moves rows was run without copying them",
            ));
        }
    }
    partition.num = partition.definitions.len() as u64;
    ilmenite_table::check_partitions(table)?;
    Ok(removed_ids)
}

/// Returns the table definition after a repartitioning that copies rows. New partitions have id 0. `indexes`
/// lists index names with whether each should become global or local.
pub fn repartitioned_table(
    table: &TableInfo,
    change: &PartitionChange,
    indexes: &[(Name, bool)],
) -> Result<TableInfo> {
    let current = || table.partition.clone().ok_or_else(Error::not_partitioned);
    let is_range_or_list = |partitioning: &PartitionInfo| {
        matches!(partitioning.kind, PartitionKind::Range | PartitionKind::List)
    };
    let partition = match change {
        PartitionChange::Divide(new) => Some(new.clone()),
        PartitionChange::Unite => {
            current()?;
            None
        }
        PartitionChange::Spread(count, named) => {
            let mut new = current()?;
            if is_range_or_list(&new) {
                return Err(Error::partitions_must_be_defined(new.kind.as_str()).into());
            }
            if *count == 0 && named.is_empty() {
                return Err(Error::no_partition_to_add().into());
            }
            let first = new.definitions.len() as u64;
            let generated =
                (first..first + count).map(|number| PartitionDefinition::named(format!("p{number}")));
            new.definitions.extend(generated.chain(named.iter().cloned()));
            Some(with_all_partitions_new(new))
        }
        PartitionChange::Coalesce(count) => {
            let mut new = current()?;
            let left = (new.definitions.len() as u64).checked_sub(*count);
            match left {
                _ if is_range_or_list(&new) => return Err(Error::only_on_hash_and_key("COALESCE").into()),
                _ if *count == 0 => return Err(Error::no_partition_to_coalesce().into()),
                None | Some(0) => return Err(Error::cannot_drop_all_partitions().into()),
                Some(left) => new.definitions.truncate(left as usize),
            }
            Some(with_all_partitions_new(new))
        }
        PartitionChange::Reorganize(names, _) if names.is_empty() => {
            let mut new = current()?;
            if is_range_or_list(&new) || new.definitions.len() == 1 {
                return Err(Error::reorganize_needs_names().into());
            }
            new.definitions.truncate(1);
            Some(with_all_partitions_new(new))
        }
        PartitionChange::Reorganize(names, into) => Some(reorganize(table, current()?, names, into)?),
        _ => {
            return Err(DdlError::bug(
                "a partition change that moves no rows was run as a repartitioning",
            ));
        }
    };
    let mut new = TableInfo {
        partition,
        ..table.clone()
    };
    name_key_columns(&mut new)?;
    apply_index_scopes(&mut new, indexes)?;
    if let Some(partition) = &mut new.partition {
        partition.num = partition.definitions.len() as u64;
    }
    ilmenite_table::check_partitions(&new)?;
    Ok(new)
}

/// Applies the requested global or local scope to each index. An index that is global before or after the
/// change gets a new id, because the old and the new entries are both stored under the table's own id.
fn apply_index_scopes(new: &mut TableInfo, requested: &[(Name, bool)]) -> Result<()> {
    if let Some((name, _)) = requested
        .iter()
        .find(|(name, _)| new.index(&name.original).is_none())
    {
        return Err(Error::key_does_not_exist(name, &new.name).into());
    }
    for at in 0..new.indexes.len() {
        let index = &new.indexes[at];
        let requested = requested.iter().find(|(name, _)| *name == index.name);
        let wanted = requested.map_or(index.is_global(), |(_, global)| *global);
        let global = global_index_info(
            new,
            wanted && new.partition.is_some(),
            index.unique,
            &index.columns,
        );
        if !global.given && !index.is_global() {
            continue;
        }
        if global.given && index.primary && new.has_clustered_key() {
            return Err(DdlError::unsupported(GLOBAL_AND_CLUSTERED));
        }
        new.max_idx_id += 1;
        let index = &mut new.indexes[at];
        (index.id, index.global) = (new.max_idx_id, global);
    }
    Ok(())
}

/// Marks every partition as new, so that all rows are copied.
pub(super) fn with_all_partitions_new(mut partition: Box<PartitionInfo>) -> Box<PartitionInfo> {
    partition
        .definitions
        .iter_mut()
        .for_each(|definition| definition.id = 0);
    partition.exchanged = false;
    partition
}

/// Applies REORGANIZE PARTITION: replaces the partitions in `names` with those in `into`, which receive their
/// rows.
fn reorganize(
    table: &TableInfo,
    mut partition: Box<PartitionInfo>,
    names: &[Name],
    into: &[PartitionDefinition],
) -> Result<Box<PartitionInfo>> {
    if names.len() > partition.definitions.len() {
        return Err(Error::reorganizes_too_many().into());
    }
    let is_range_or_list = matches!(partition.kind, PartitionKind::Range | PartitionKind::List);
    if !is_range_or_list && names.len() != into.len() {
        return Err(Error::reorganize_changes_number().into());
    }
    let wrong = || Error::partition_list_wrong("REORGANIZE");
    let mut positions = Vec::with_capacity(names.len());
    for name in names {
        positions.push(partition.find(&name.original).ok_or_else(wrong)?);
    }
    positions.sort_unstable();
    let (Some(first), Some(last), Some(new_last)) = (positions.first(), positions.last(), into.last()) else {
        return Err(wrong().into());
    };
    if positions.windows(2).any(|two| two[0] == two[1]) {
        return Err(wrong().into());
    }
    let (first, last) = (*first, *last);
    if last - first + 1 != positions.len() {
        return Err(Error::reorganized_not_consecutive().into());
    }
    if !is_range_or_list {
        // Reorganizing HASH or KEY partitions moves no rows, so the partitions keep their ids.
        for (definition, new) in partition.definitions[first..=last].iter_mut().zip(into) {
            *definition = PartitionDefinition {
                id: definition.id,
                ..new.clone()
            };
        }
        return Ok(partition);
    }
    if partition.kind == PartitionKind::Range {
        let old_last = &partition.definitions[last];
        let is_same = old_last.less_than == new_last.less_than;
        let extends = last + 1 == partition.definitions.len() && !ends_before(table, new_last, old_last);
        if !is_same && !extends {
            return Err(Error::reorganize_changes_range().into());
        }
    }
    drop(partition.definitions.splice(first..=last, into.iter().cloned()));
    // Rows in a DEFAULT partition may belong in one of the new partitions, so all rows must be copied.
    Ok(
        match partition
            .definitions
            .iter()
            .any(PartitionDefinition::takes_others)
        {
            true => with_all_partitions_new(partition),
            false => partition,
        },
    )
}

/// Returns whether the upper bound of range partition `one` is below that of `other`. It tests this by
/// validating a table with the two partitions in that order.
fn ends_before(table: &TableInfo, one: &PartitionDefinition, other: &PartitionDefinition) -> bool {
    let mut two = table.clone();
    if let Some(partition) = &mut two.partition {
        let named = |definition: &PartitionDefinition, name: &str| PartitionDefinition {
            name: Name::new(name),
            ..definition.clone()
        };
        partition.definitions = vec![named(one, "a"), named(other, "b")];
    }
    ilmenite_table::check_partitions(&two).is_ok()
}
