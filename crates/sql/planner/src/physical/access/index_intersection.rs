//! Index intersection. For `a = 1 AND b = 2`, the entries of the index on `b` determine which of the rows
//! found through the index on `a` need to be fetched. All predicates remain in the scan's filters, so the
//! executor is free to skip the intersection.

use ilmenite_error::Result;
use ilmenite_plan::{AccessPath, ResolvedTable, ScanDecoders, TableScan};

use super::key::AccessKey;
use super::{AccessPathSelector, CostedAccessPath};
use crate::physical::cost;

/// The maximum number of indexes that are intersected with the driving index.
const MAX_INDEXES: usize = 3;
/// The minimum number of rows for which intersection is considered. Fetching fewer rows takes hardly longer
/// than starting a scan of another index.
const FEW_ROWS: f64 = 200.0;

impl AccessPathSelector<'_> {
    /// Adds index intersection to the access path `choice`, which reads by `key`. Another index is added if
    /// the row fetches that it avoids cost more than scanning it.
    pub(super) fn intersect(&self, key: &AccessKey<'_>, choice: &mut CostedAccessPath) {
        let fetches = matches!(
            choice.path,
            AccessPath::Index {
                covering: false,
                point: false,
                ..
            }
        );
        // Index intersection is not worthwhile without statistics, because all indexes then appear equally
        // selective. It is also not worthwhile if a LIMIT may stop the scan after the first few rows.
        let stops_early = self.request.limit.is_some() && choice.ordered;
        let may_pay = self.estimate.is_some() && choice.scan_rows >= FEW_ROWS && !stops_early;
        let is_hinted = self.source.hints.merges;
        if !(fetches && (may_pay || is_hinted))
            || self.request.available != 0
            || self.partitions.is_some()
            || !self.planner.may_merge_indexes(self.request.source)
        {
            return;
        }
        let mut others = Vec::new();
        for other in self.keys() {
            let bounds = self.bounded(&other, self.request.conditions, false).bounds;
            if let Some(index) = other
                .index
                .filter(|index| !bounds.is_empty() && !index.is_spatial())
            {
                others.push((self.rows_in(&other, &bounds), index.id, bounds));
            }
        }
        others.sort_by(|(a, ..), (b, ..)| a.total_cmp(b));
        // Predicates on the columns of the driving index are already applied before a row is fetched, so
        // intersecting with another index on those columns would eliminate no rows.
        let mut decided = Vec::from_iter(key.columns.iter().map(|column| column.at));
        let index_filter = choice.index_filter.iter();
        let mut fetched = choice.scan_rows * self.estimate.as_ref().map_or(1.0, |of| of.left(index_filter));
        for (entries, index, bounds) in others {
            let left = (fetched * entries / self.table.rows.max(1.0))
                .max(choice.rows)
                .min(fetched);
            let gain = cost::spared(entries, fetched, left);
            if choice.intersected.len() == MAX_INDEXES
                || bounds.iter().any(|bound| decided.contains(&bound.column))
                || (gain <= 0.0 && !is_hinted)
            {
                continue;
            }
            decided.extend(bounds.iter().map(|bound| bound.column));
            fetched = left;
            choice.cost = (choice.cost - gain).max(cost::SEEK);
            let path = AccessPath::Index {
                index,
                bounds,
                point: false,
                covering: true,
            };
            choice.intersected.push((path, entries));
        }
    }
}

/// Builds an index scan that returns only the row handles of the matching entries.
pub(super) fn scan_of_entries(
    table: &ResolvedTable,
    alias: &str,
    path: AccessPath,
    entries: f64,
) -> Result<TableScan> {
    Ok(TableScan {
        table: table.info.clone(),
        alias: alias.to_owned(),
        width: 0,
        columns: Vec::new(),
        key_slot: None,
        raw_slot: None,
        lock: None,
        readers: ScanDecoders::new(&table.info, &path, &None, &[], 0, &[])?,
        path,
        partitions: None,
        by_key: true,
        index_filter: Vec::new(),
        filter: Vec::new(),
        intersected: Vec::new(),
        fulltext: None,
        nearest: None,
        reverse: false,
        keep_order: false,
        limit: None,
        limit_per_range: None,
        skip: None,
        scan_rows: entries,
        table_rows: None,
        statistics: None,
        forecast: Default::default(),
        notes: None,
    })
}
