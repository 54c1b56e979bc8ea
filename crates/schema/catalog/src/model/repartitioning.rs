//! Describes a table whose rows are being copied to another layout, or prepared for one.

use ilmenite_types::FieldType;
use serde::{Deserialize, Serialize};

use super::{ColumnId, IndexInfo, PartitionInfo, SchemaState, TableId, TableInfo};

/// The target layout of a repartitioning that is in progress.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RepartitionTarget {
    /// The state of the new partitions, which determines whether DML only deletes from them or also writes to
    /// them.
    pub state: SchemaState,
    /// The new partitioning scheme, or `None` if the table will be unpartitioned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<Box<PartitionInfo>>,
    /// The new definitions of indexes that are or will become global. They have new ids, because their
    /// entries coexist with the old entries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub indexes: Vec<IndexInfo>,
    /// The size of the row id range that the rows of each source partition are renumbered into when they are
    /// copied. It is set only if rows in different partitions may share a row id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub row_ids: Option<i64>,
    /// The destination of a copy under a new table id. The destination has its own partitions and indexes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<TargetLayout>,
}

/// A table that receives a copy of the rows of one table or partition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TargetLayout {
    /// The table or partition whose rows are copied.
    pub source: TableId,
    /// The definition under which the copies are stored. No statement can reach its id yet.
    pub table: TableInfo,
    /// Whether the public columns are matched by position and encoded again. Otherwise only the row's key
    /// changes, so the copy also has the values that are retained for an undo.
    pub converts: bool,
    /// The source's columns by which the copies are sorted, each with whether it is descending.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub order: Vec<(ColumnId, bool)>,
}

/// A write-only integer column in which a job gives each row a distinct number. NULL and 0 stand for a row
/// that has no number yet. If the column is a shadow column, the other rows keep their converted values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowNumbering {
    pub column: ColumnId,
    /// The smallest number to assign.
    pub first: u64,
    /// The only partition whose rows need numbers, if not all do.
    pub partition: Option<TableId>,
    /// Whether writers number the rows that they write. Until then they only preserve existing numbers.
    pub writers_allocate: bool,
}

/// The requirement that a table's rows belong in the partition with which the table is being exchanged.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ExchangeRule {
    pub partitioning: Box<PartitionInfo>,
    pub partition: TableId,
    /// The column types of the partitioned table, whose collations may have other sort weights.
    pub types: Vec<FieldType>,
}

impl ExchangeRule {
    /// Returns `table` with the partitioning that its rows must satisfy.
    pub fn applied_to(&self, table: &TableInfo) -> TableInfo {
        let mut table = table.clone();
        for (column, ty) in table.columns.iter_mut().zip(&self.types) {
            column.field_type.collation = ty.collation;
        }
        table.partition.insert(self.partitioning.clone()).compiled = Default::default();
        table
    }
}

impl TableInfo {
    /// Returns the destination of the copy in progress, unless the copy is a repartitioning.
    pub fn target_layout(&self) -> Option<&TargetLayout> {
        self.repartition_target.as_ref()?.layout.as_ref()
    }

    /// Returns the table's definition as it will be after the repartitioning in progress, if there is one.
    pub fn after_repartitioning(&self) -> Option<TableInfo> {
        let new = self.repartition_target.as_ref()?;
        if let Some(layout) = &new.layout {
            return Some(layout.table.clone());
        }
        let mut table = TableInfo {
            partition: new.partition.clone(),
            repartition_target: None,
            ..self.clone()
        };
        for index in &mut table.indexes {
            if let Some(becomes) = new.indexes.iter().find(|new| new.name == index.name) {
                index.clone_from(becomes);
            }
        }
        Some(table)
    }

    /// Returns this table's physical ids (of its partitions, or its own id if unpartitioned) that `other`
    /// does not have.
    pub fn ids_not_in(&self, other: &TableInfo) -> Vec<TableId> {
        let others: std::collections::BTreeSet<TableId> = other.physical_ids().collect();
        self.physical_ids().filter(|id| !others.contains(id)).collect()
    }
}
