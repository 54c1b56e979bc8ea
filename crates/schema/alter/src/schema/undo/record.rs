//! The stored records from which a job is undone.

use ilmenite_catalog::{CheckInfo, ColumnId, ColumnInfo, IndexId, Name, TableId, TableInfo};
use serde::{Deserialize, Serialize};

use super::objects::ObjectDefinition;
use super::partitions::{PartitionExchange, PartitioningChange};
use super::snapshot::TableChange;
use crate::schema::SubJob;
use crate::schema::layout::sort_columns;
use crate::statement::{IndexSpec, TableName};

/// A change that a job made and that can be undone. Only earlier releases write the variants from `AddIndex`
/// on, one for each clause.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReversibleChange {
    /// The clauses of an ALTER TABLE. `Partitioning` and `RowOrder` can follow it.
    AlterTable(Box<TableChange>),
    /// An ORDER BY. The old order of the rows is not recorded.
    RowOrder,
    /// The net effect of a RENAME TABLE.
    RenameTables(Vec<RenamedTable>),
    Partitioning(PartitioningChange),
    Exchange(PartitionExchange),
    Object {
        before: ObjectDefinition,
        after: ObjectDefinition,
    },
    AddIndex(IndexId),
    DropIndex(IndexId, Box<IndexSpec>),
    RenameIndex {
        id: IndexId,
        from: Name,
        to: Name,
    },
    /// A change of an index's visibility. `from` and `to` are `true` for invisible.
    IndexVisibility {
        id: IndexId,
        from: bool,
        to: bool,
    },
    Default {
        column: ColumnId,
        from: ColumnDefault,
        to: ColumnDefault,
    },
    RenameTable {
        from: TableName,
        to: TableName,
    },
    DropColumn {
        column: Box<ColumnInfo>,
        /// The lineages of the columns that preceded the dropped column, nearest first.
        after: Vec<ColumnId>,
    },
    /// A CHECK constraint that was dropped together with its only column.
    DropCheck(Box<CheckInfo>),
}

impl ReversibleChange {
    /// Returns the changes with which the `subjobs` of an ALTER TABLE have moved the rows of `before`.
    pub fn for_layout(
        before: &TableInfo,
        after: &TableInfo,
        subjobs: &[SubJob],
    ) -> impl Iterator<Item = Self> {
        let partitioning = PartitioningChange::for_alter(before, after).map(ReversibleChange::Partitioning);
        let order = (!sort_columns(subjobs).is_empty()).then_some(ReversibleChange::RowOrder);
        partitioning.into_iter().chain(order)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RenamedTable {
    /// The table's first id.
    pub table: TableId,
    pub from: TableName,
    pub to: TableName,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnDefault {
    pub value: Option<String>,
    pub is_expr: bool,
    /// Whether the column has no default at all, as opposed to DEFAULT NULL. It applies only if `value` is
    /// `None`.
    pub is_missing: bool,
}
