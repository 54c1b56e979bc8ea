//! The ids that restored tables have: others than in the backup.

use ilmenite_catalog::{KeyOf, TableId, TableInfo};
use serde::{Deserialize, Serialize};

/// New ids for tables and partitions, in the order of the old ones: so keys that are in order stay so.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ids {
    /// In order.
    old: Vec<TableId>,
    /// The first's new one; the others follow.
    first: TableId,
}

impl Ids {
    /// All that keys of these tables speak of, in order.
    pub fn in_keys_of<'a>(tables: impl Iterator<Item = &'a TableInfo>) -> Vec<TableId> {
        let mut ids: Vec<TableId> = tables
            .filter(|table| table.has_rows())
            .flat_map(|table| table.ids_in_keys())
            .collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// `old`: as from `in_keys_of`. `first`: of as many new ones in a row.
    pub fn new(old: Vec<TableId>, first: TableId) -> Ids {
        debug_assert!(old.is_sorted());
        Ids { old, first }
    }

    pub fn of(&self, old: TableId) -> Option<TableId> {
        let at = self.old.binary_search(&old).ok()?;
        Some(self.first + at as TableId)
    }

    pub(crate) fn all_old(&self) -> impl Iterator<Item = TableId> {
        self.old.iter().copied()
    }

    pub fn all_new(&self) -> impl Iterator<Item = TableId> + use<> {
        self.first..self.first + self.old.len() as TableId
    }

    /// Gives the table, its partitions, and what its foreign keys tie it to their new ids. Returns the names of foreign keys
    /// that had to go: what they refer to is not restored with them.
    pub fn renumber(&self, table: &mut TableInfo) -> Vec<String> {
        table.id = self.of(table.id).unwrap_or(0);
        for one in table.partition.iter_mut().flat_map(|of| &mut of.definitions) {
            one.id = self.of(one.id).unwrap_or(0);
        }
        for index in &mut table.indexes {
            // Every snapshot that has the table has all of them.
            index.readable_since = 0;
            index.building_job = None;
        }
        let moved = |at: KeyOf| {
            Some(KeyOf {
                table: self.of(at.table)?,
                ..at
            })
        };
        let mut gone = Vec::new();
        let keys = &mut table.foreign_keys;
        keys.own.retain_mut(|key| {
            let Some(parent) = key.parent else { return true };
            key.parent = moved(parent);
            if key.parent.is_none() {
                gone.push(key.name.original.clone());
            }
            key.parent.is_some()
        });
        keys.referred_by
            .retain_mut(|referral| match moved(referral.child) {
                Some(child) => {
                    referral.child = child;
                    true
                }
                None => false,
            });
        gone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_ids_have_the_order_of_the_old_ones() {
        let ids = Ids::new(vec![3, 70, 71], 100);
        let new: Vec<_> = [3, 70, 71, 4].into_iter().map(|old| ids.of(old)).collect();
        assert_eq!(new, [Some(100), Some(101), Some(102), None]);
        assert_eq!(ids.all_new().collect::<Vec<_>>(), [100, 101, 102]);
    }
}
