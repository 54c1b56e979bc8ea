//! Maps the table ids in a backup to the new ids of the restored tables.

use std::ops::Range;

use ilmenite_catalog::{ForeignKeyTarget, TableId, TableInfo};
use serde::{Deserialize, Serialize};

/// The mapping from old to new table and partition ids. It preserves the order of the ids, so sorted keys
/// stay sorted after they are rewritten.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableIdMapping {
    /// The ids in the backup, in ascending order.
    old: Vec<TableId>,
    /// The new id for the first old id. The remaining new ids are consecutive.
    first: TableId,
}

impl TableIdMapping {
    /// Returns all table and partition ids that occur in the keys of these tables, in ascending order.
    pub fn in_keys_of<'a>(tables: impl Iterator<Item = &'a TableInfo>) -> Vec<TableId> {
        let mut ids: Vec<TableId> = tables
            .filter(|table| table.has_rows())
            .flat_map(|table| table.ids_in_keys())
            .collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// Creates the mapping from a backup's table ids to new ids. `old` holds the backup's ids in ascending
    /// order (see `in_keys_of`), and `first` starts a consecutive range of equally many new ids.
    pub fn new(old: Vec<TableId>, first: TableId) -> TableIdMapping {
        debug_assert!(old.is_sorted());
        TableIdMapping { old, first }
    }

    pub fn of(&self, old: TableId) -> Option<TableId> {
        let at = self.old.binary_search(&old).ok()?;
        Some(self.first + at as TableId)
    }

    pub(crate) fn all_old(&self) -> impl Iterator<Item = TableId> {
        self.old.iter().copied()
    }

    pub fn all_new(&self) -> Range<TableId> {
        self.first..self.first + self.old.len() as TableId
    }

    /// Assigns new ids to the table, its partitions and its foreign key references. A foreign key whose parent
    /// table is not part of the restore is unlinked.
    pub fn renumber(&self, table: &mut TableInfo) {
        table.id = self.of(table.id).unwrap_or(0);
        for one in table.partition.iter_mut().flat_map(|of| &mut of.definitions) {
            one.id = self.of(one.id).unwrap_or(0);
        }
        for index in &mut table.indexes {
            // A restored index is readable at every snapshot, because any snapshot that sees the restored
            // table also sees all of its index entries.
            index.readable_since = 0;
            index.building_job = None;
        }
        let moved = |at: ForeignKeyTarget| {
            Some(ForeignKeyTarget {
                table: self.of(at.table)?,
                ..at
            })
        };
        let keys = &mut table.foreign_keys;
        for key in &mut keys.own {
            key.parent = key.parent.and_then(moved);
        }
        keys.referred_by
            .retain_mut(|referral| match moved(referral.child) {
                Some(child) => {
                    referral.child = child;
                    true
                }
                None => false,
            });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_ids_preserve_the_order_of_old_ids() {
        let ids = TableIdMapping::new(vec![3, 70, 71], 100);
        let new: Vec<_> = [3, 70, 71, 4].into_iter().map(|old| ids.of(old)).collect();
        assert_eq!(new, [Some(100), Some(101), Some(102), None]);
        assert_eq!(ids.all_new().collect::<Vec<_>>(), [100, 101, 102]);
    }
}
