//! Describes a table whose rows are being copied for repartitioning.

use serde::{Deserialize, Serialize};

use super::{IndexInfo, PartitionInfo, SchemaState, TableId, TableInfo};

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
}

impl TableInfo {
    /// Returns the table's definition as it will be after the repartitioning in progress, if there is one.
    pub fn after_repartitioning(&self) -> Option<TableInfo> {
        let new = self.repartition_target.as_ref()?;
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
