//! Undoes a change of a table's partitions, by an online repartitioning or by a second exchange. Neither discards
//! a row: one that fits no old partition fails the undo.

use std::collections::BTreeMap;

use ilmenite_catalog::{ColumnId, IndexId, Name, PartitionInfo, SchemaView, TableId, TableInfo};
use serde::{Deserialize, Serialize};

use super::plan::{UndoPlan, cannot_undo_error, find_table};
use super::snapshot::{Definition, TrackedObject};
use crate::error::Result;
use crate::ids::JobId;
use crate::schema::partition::with_all_partitions_new;
use crate::statement::{AlterAction, DdlStatement, NewPartitioning, PartitionChange};

/// A table's partitioning before and after a job that removed no rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartitioningChange {
    /// The table's first id.
    table: TableId,
    before: Option<TrackedObject<Box<PartitionInfo>>>,
    after: Option<TrackedObject<Box<PartitionInfo>>>,
    /// The first id of each index whose scope the job changed, and whether the index was global.
    indexes: Vec<(IndexId, bool)>,
}

fn column_names(table: &TableInfo) -> BTreeMap<ColumnId, Name> {
    let columns = table.public_columns();
    columns
        .map(|column| (column.lineage(), column.name.clone()))
        .collect()
}

impl PartitioningChange {
    pub fn new(before: &TableInfo, after: &TableInfo) -> Self {
        let rescoped = before.indexes.iter().filter(|old| {
            after
                .index(&old.name.lower)
                .is_some_and(|new| new.is_global() != old.is_global())
        });
        let tracked =
            |table: &TableInfo| Some(TrackedObject::new(0, table.partition.clone()?, &table.columns));
        PartitioningChange {
            table: before.first_id(),
            before: tracked(before),
            after: tracked(after),
            indexes: rescoped
                .map(|index| (before.lineage.indexes.of(index.id), index.is_global()))
                .collect(),
        }
    }

    /// Returns the record for an ALTER TABLE with other clauses, unless it has kept the partitioning.
    pub(super) fn for_alter(before: &TableInfo, after: &TableInfo) -> Option<Self> {
        let [old, new] = [before, after].map(|table| table.partition.clone().map(with_all_partitions_new));
        (old != new).then(|| PartitioningChange::new(before, after))
    }

    /// Returns the clause that restores the partitioning, for an undo that gives the columns `names`.
    pub(super) fn clause(
        &self,
        table: &TableInfo,
        job: JobId,
        names: &BTreeMap<ColumnId, Name>,
    ) -> Result<AlterAction> {
        let [partition, _] = self.versions(table, job, names)?;
        // The undo's other clauses restore the scopes of the indexes.
        let indexes = Vec::new();
        Ok(AlterAction::Repartition(NewPartitioning { partition, indexes }))
    }

    /// Returns the partitioning before the job, with the column names `old_names`, and the one after it.
    /// Fails if the former cannot return.
    fn versions(
        &self,
        table: &TableInfo,
        job: JobId,
        old_names: &BTreeMap<ColumnId, Name>,
    ) -> Result<[Option<Box<PartitionInfo>>; 2]> {
        let [before, after] = [(&self.before, old_names), (&self.after, &column_names(table))]
            .map(|(partitioning, names)| Some(partitioning.as_ref()?.with_column_names(names)));
        if let Some(column) = before.as_ref().and_then(Definition::missing_column) {
            return Err(cannot_undo_error(
                job,
                format!("the partitioning column '{column}' no longer exists"),
            ));
        }
        if table.partition.clone().map(with_all_partitions_new) != after.clone().map(with_all_partitions_new)
        {
            return Err(cannot_undo_error(
                job,
                "the table's partitions have been changed since the job ran",
            ));
        }
        Ok([before, after])
    }

    pub(super) fn plan(&self, view: &SchemaView, job: JobId) -> Result<UndoPlan> {
        let (name, table) = find_table(view, job, self.table)?;
        let [before, after] = self.versions(table, job, &column_names(table))?;
        let change = match before {
            None => PartitionChange::Unite,
            Some(mut old) => {
                // A partition that the job left alone is not copied now either. It may have a new id.
                let after = after
                    .iter()
                    .flat_map(|partitioning| &partitioning.definitions)
                    .map(|definition| definition.id);
                let current: BTreeMap<TableId, TableId> = after.zip(table.physical_ids()).collect();
                for definition in &mut old.definitions {
                    definition.id = current.get(&definition.id).copied().unwrap_or(0);
                }
                old.exchanged = table
                    .partition
                    .as_ref()
                    .is_some_and(|partitioning| partitioning.exchanged);
                PartitionChange::Divide(old)
            }
        };
        let indexes = table.indexes.iter().filter_map(|index| {
            let first = table.lineage.indexes.of(index.id);
            let (_, was_global) = self.indexes.iter().find(|(id, _)| *id == first)?;
            Some((index.name.clone(), *was_global))
        });
        Ok(DdlStatement::AlterPartitions {
            table: name,
            change,
            indexes: indexes.collect(),
        }
        .into())
    }
}

/// An EXCHANGE PARTITION, with the first ids that its tables have afterwards.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartitionExchange {
    pub table: TableId,
    pub partition: Name,
    pub with: TableId,
}

impl PartitionExchange {
    pub(super) fn plan(&self, view: &SchemaView, job: JobId) -> Result<UndoPlan> {
        let change = PartitionChange::Exchange {
            partition: self.partition.clone(),
            with: find_table(view, job, self.with)?.0,
            validates: true,
        };
        Ok(DdlStatement::AlterPartitions {
            table: find_table(view, job, self.table)?.0,
            change,
            indexes: Vec::new(),
        }
        .into())
    }
}
