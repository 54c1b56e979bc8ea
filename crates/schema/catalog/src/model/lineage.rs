//! The identities of a table and of its objects, by which an undo finds them after their ids have changed.

use serde::{Deserialize, Serialize};

use super::{ColumnId, IndexId, TableId, TableInfo};

/// The first ids of objects that have been rebuilt or restored, as pairs of the current and the first id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstIds(Vec<(i64, i64)>);

impl FirstIds {
    /// Returns the first id of the object that now has `id`.
    pub fn of(&self, id: i64) -> i64 {
        let found = self.0.iter().find(|(current, _)| *current == id);
        found.map_or(id, |(_, first)| *first)
    }

    pub fn set(&mut self, id: i64, first: i64) {
        self.retain(|other| other != id);
        self.0.extend((id != first).then_some((id, first)));
    }

    pub fn retain(&mut self, exists: impl Fn(i64) -> bool) {
        self.0.retain(|(id, _)| exists(*id));
    }
}

/// The part of a table's history that an undo needs. Columns have their own; see `ColumnInfo::lineage`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TableLineage {
    /// The table's first id, if an import or a copy has given it a new one.
    pub table: Option<TableId>,
    pub indexes: FirstIds,
    pub checks: FirstIds,
    pub foreign_keys: FirstIds,
    /// The last job that set `AUTO_INCREMENT = n` and has not been undone, or 0.
    pub counter_job: i64,
    /// The lineages of a restored column and of a dropped column that followed it, in the table or in the given
    /// index. The job that dropped the second has not seen the first, so its undo needs the pair to order them.
    pub column_order: Vec<(Option<IndexId>, ColumnId, ColumnId)>,
    /// The table's newest jobs that have not been undone, each with the end of its undo window in Unix
    /// milliseconds. A statement that ends those windows names them in a warning.
    pub undo_windows: Vec<(i64, u64)>,
    /// The `TableInfo::expired_column_count` with which the last rebuild began. No row has values of those
    /// columns.
    pub erased_columns: u64,
    /// The value that `erased_columns` gets when the running rebuild is published.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erasing_columns: Option<u64>,
    /// The time at which a copy has last given the rows other handles. An earlier row id identifies no row any more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handles_since: Option<u64>,
}

impl TableLineage {
    /// The maximum length of `undo_windows`. Older jobs can still be undone.
    pub const MAX_WINDOWS: usize = 16;

    pub(super) fn is_empty(&self) -> bool {
        *self == TableLineage::default()
    }
}

impl TableInfo {
    /// Returns the table's first id, which stays the same when its rows move to a new `id`.
    pub fn first_id(&self) -> TableId {
        self.lineage.table.unwrap_or(self.id)
    }
}
