//! Determines which keys and values a backup of a set of tables contains.

use std::collections::BTreeMap;

use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_codec::key::decode_table_id;
use ilmenite_store::{KeyRange, KvBatch};
use ilmenite_table::ExpiredValueFilter;

use crate::scope::key_ranges;

pub(crate) struct BackupContents {
    /// The sorted key ranges of the rows and index entries.
    pub ranges: Vec<KeyRange>,
    filters: Vec<ExpiredValueFilter>,
    /// The position in `filters` for each table or partition that has one.
    filter_positions: BTreeMap<TableId, usize>,
}

impl BackupContents {
    /// `tables` are the definitions that the backup stores. They have no retained columns, so the values that
    /// are retained for an undo count as expired.
    pub(crate) fn new<'a>(tables: impl Iterator<Item = &'a TableInfo>) -> Self {
        let tables = Vec::from_iter(tables);
        let (mut filters, mut filter_positions) = (Vec::new(), BTreeMap::new());
        for table in &tables {
            if let Some(filter) = ExpiredValueFilter::for_table(table) {
                filter_positions.extend(table.physical_ids().map(|id| (id, filters.len())));
                filters.push(filter);
            }
        }
        BackupContents {
            ranges: key_ranges(tables.into_iter()),
            filters,
            filter_positions,
        }
    }

    /// Removes the values of dropped columns from a batch, whose keys must be within one of the `ranges`.
    pub(crate) fn remove_dropped_values(&mut self, batch: &mut KvBatch) {
        let table = batch.iter().next().and_then(|(key, _)| decode_table_id(key));
        if let Some(at) = table.and_then(|id| self.filter_positions.get(&id)) {
            self.filters[*at].filter_batch(batch);
        }
    }
}
