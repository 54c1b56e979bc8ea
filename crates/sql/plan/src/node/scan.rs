//! The table scan operator and its access path.

use std::sync::Arc;

use ilmenite_catalog::{IndexId, TableRef};
use ilmenite_expr::Expr;
use ilmenite_stats::TableStatistics;

use super::{FulltextScan, NearestSearch, Slot};
use crate::column_bound::ColumnBound;
use crate::lock_mode::LockMode;
use crate::partition_pruning::PartitionedScan;
use crate::scan_decoders::ScanDecoders;

/// A scan of one table by one access path.
#[derive(Debug)]
pub struct TableScan {
    pub table: TableRef,
    /// The table's name or alias in the statement.
    pub alias: String,
    /// The number of slots in each output row.
    pub width: usize,
    /// For each column that is read, its position in `TableInfo::columns` and its destination slot.
    pub columns: Vec<(usize, Slot)>,
    /// The slot that receives the row's storage key, which is needed for writing.
    pub key_slot: Option<Slot>,
    /// The slot that receives the row's encoded value, which is needed for writing.
    pub raw_slot: Option<Slot>,
    /// The lock that a locking clause or a stored program requests for the rows. The executor adds the locks
    /// that depend on the isolation level.
    pub lock: Option<LockMode>,
    pub path: AccessPath,
    /// The partition pruning state. `None` if the table is not partitioned or the scan uses a global index.
    pub partitions: Option<Box<PartitionedScan>>,
    /// Whether the predicates restrict any usable key of the table, even one that the scan does not use.
    /// `sql_safe_updates` checks this.
    pub by_key: bool,
    /// The predicates that are evaluated on index entries before the row is fetched (index condition
    /// pushdown).
    pub index_filter: Vec<Expr>,
    pub filter: Vec<Expr>,
    /// The scans of other indexes for index intersection. Each covers all rows that pass the filter, so a row
    /// that is missing from any of them need not be fetched.
    pub intersected: Vec<TableScan>,
    /// The full-text searches of the table. If one supplies the rows, `path` is its index, without bounds.
    pub fulltext: Option<Box<FulltextScan>>,
    pub nearest: Option<Box<NearestSearch>>,
    pub reverse: bool,
    /// Whether rows must be returned in the key order of the access path.
    pub keep_order: bool,
    /// The number of rows after which the scan can stop, if a LIMIT has been pushed down.
    pub limit: Option<u64>,
    /// The number of rows after which the scan can leave each key range. It is set if a LIMIT needs a sort
    /// only because the rows come from several partitions.
    pub limit_per_range: Option<u64>,
    pub skip: Option<SkipScanSpec>,
    /// The estimated number of rows in the key ranges, before filtering.
    pub scan_rows: f64,
    /// The estimated number of rows in the whole table. `None` if a hint forces the access path, in which
    /// case a join must not switch to a full scan.
    pub table_rows: Option<f64>,
    /// The table's statistics and its current row count, if the statistics are usable.
    pub statistics: Option<(Arc<TableStatistics>, f64)>,
    pub forecast: ScanForecast,
    pub readers: ScanDecoders,
    /// Set only if the planner's `PlanMode::explains` is.
    pub notes: Option<Box<ScanNotes>>,
}

/// The planner's expectations of a scan. They affect only its cost.
#[derive(Debug, Default)]
pub struct ScanForecast {
    /// The number of entries that the scan reads for each row that it returns.
    pub entries_per_row: f64,
    pub early_end: Option<EarlyEnd>,
    /// The bounded paths that lost to the scan's own. It is `None` if no choice depended on the size of its ranges.
    pub rivals: Option<Vec<AccessPath>>,
}

/// The extent of a scan that a LIMIT or an EXISTS is expected to end.
#[derive(Debug, Clone, Copy)]
pub struct EarlyEnd {
    /// The number of entries in the first batch. Later batches grow.
    pub first_batch: usize,
    /// The estimated number of entries that are read in all.
    pub entries: f64,
}

/// The facts about a scan that only MySQL's EXPLAIN formats need.
#[derive(Debug)]
pub struct ScanNotes {
    /// The names of the keys that a predicate could restrict, in any join order.
    pub possible_keys: Vec<String>,
    /// Whether the query asked for an order, and the key provides it.
    pub provides_order: bool,
}

/// The parameters of a loose index scan, which reads only the first row for each distinct value of the
/// leading `columns` key columns.
#[derive(Debug, Clone)]
pub struct SkipScanSpec {
    pub columns: usize,
    /// Whether to also read a group's first row with a non-NULL value in the next key column, if the group
    /// starts with NULL. MIN needs that row, because it ignores NULLs.
    pub past_nulls: bool,
    /// The bound on the next key column, within which a group's first row is sought. It excludes NULL.
    pub within: Option<ColumnBound>,
}

impl TableScan {
    /// Returns whether each entry in the key ranges gives one row, so that a LIMIT can count entries.
    pub fn returns_every_entry(&self) -> bool {
        let selects = self
            .readers
            .entries
            .as_ref()
            .is_some_and(|entries| entries.selects());
        self.filter.is_empty() && self.index_filter.is_empty() && !selects
    }

    pub(super) fn exprs(&self) -> Vec<&Expr> {
        let filters = self.filter.iter().chain(&self.index_filter);
        let searches = self.searches().iter().map(|search| &search.text);
        filters.chain(self.bound_exprs()).chain(searches).collect()
    }

    pub(super) fn is_of_one_key(&self) -> bool {
        let bounds = match &self.path {
            AccessPath::Table { bounds, point: true } => bounds,
            AccessPath::Index {
                bounds,
                point: true,
                covering: true,
                ..
            } => bounds,
            _ => return false,
        };
        self.readers.bound_subqueries.is_empty()
            && self.partitions.is_none()
            && self.fulltext.is_none()
            && bounds.iter().all(|bound| bound.points() == Some(1))
    }

    /// Returns the expressions from which the key ranges and partitions are computed. In an index join, they
    /// reference the outer row.
    pub fn bound_exprs(&self) -> Vec<&Expr> {
        let mut exprs = Vec::new();
        let of_partitions = self.partitions.iter().flat_map(|scan| scan.bounds());
        let bounds = self.path.bounds().iter().chain(of_partitions);
        bounds.for_each(|bound| bound.exprs(&mut exprs));
        exprs
    }
}

#[derive(Debug, Clone)]
pub enum AccessPath {
    /// A scan of the table's rows. `bounds` restrict the clustered primary key, and are empty for a full
    /// scan.
    Table { bounds: Vec<ColumnBound>, point: bool },
    Index {
        index: IndexId,
        bounds: Vec<ColumnBound>,
        /// Whether the index is unique and all of its columns are fixed to single values, so that each lookup
        /// returns at most one row.
        point: bool,
        covering: bool,
    },
}

impl AccessPath {
    pub fn is_point(&self) -> bool {
        matches!(
            self,
            AccessPath::Table { point: true, .. } | AccessPath::Index { point: true, .. }
        )
    }

    /// Returns the bounds on the leading columns of the path's key.
    pub fn bounds(&self) -> &[ColumnBound] {
        match self {
            AccessPath::Table { bounds, .. } | AccessPath::Index { bounds, .. } => bounds,
        }
    }
}
