//! Defines global indexes, which span all partitions of a table.

use serde::{Deserialize, Serialize};

use super::{IndexInfo, TableId, TableInfo};

/// The global index attributes. All fields are unset for a local (per-partition) index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GlobalIndexInfo {
    /// Whether the index is global. Its keys then use the table's own id, and each entry records its row's
    /// partition.
    #[serde(rename = "is_global", skip_serializing_if = "std::ops::Not::not")]
    pub given: bool,
    /// The key format version. From version 1, the partition id precedes the row handle in the key, because
    /// rows in different partitions may share a handle.
    #[serde(rename = "global_index_version", skip_serializing_if = "is_zero")]
    pub version: u8,
}

fn is_zero(version: &u8) -> bool {
    *version == 0
}

impl IndexInfo {
    /// Returns whether the index spans all partitions.
    pub fn is_global(&self) -> bool {
        self.global.given
    }
}

impl TableInfo {
    /// Returns the table ids that prefix the keys of `index`: the table's own id for a global index, and the
    /// physical ids otherwise.
    pub fn ids_of_index(&self, index: &IndexInfo) -> Vec<TableId> {
        match index.is_global() {
            true => vec![self.id],
            false => self.physical_ids().collect(),
        }
    }

    /// Returns every table id that can prefix this table's keys, including the keys of current and former
    /// global indexes.
    pub fn ids_in_keys(&self) -> Vec<TableId> {
        let own = self.partition.is_some().then_some(self.id);
        own.into_iter().chain(self.physical_ids()).collect()
    }
}
