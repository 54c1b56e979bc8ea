//! Reading one table: by which key, within which bounds.

use std::sync::Arc;

use ilmenite_catalog::{IndexId, TableRef};
use ilmenite_expr::Expr;
use ilmenite_stats::TableStatistics;

use super::Slot;
use crate::partitions::PartitionedScan;
use crate::ranges::ColumnBound;
use crate::readers::Readers;

/// Reading one table, by one path.
#[derive(Debug)]
pub struct TableScan {
    pub table: TableRef,
    /// As the statement calls it.
    pub alias: String,
    /// Of the rows made.
    pub width: usize,
    /// (position in `TableInfo::columns`, slot).
    pub columns: Vec<(usize, Slot)>,
    /// Where the row's key goes, for locking and writing.
    pub key_slot: Option<Slot>,
    /// Where the stored row itself goes, for writing.
    pub raw_slot: Option<Slot>,
    pub path: Path,
    /// `None`: the table is in one piece.
    pub partitions: Option<Box<PartitionedScan>>,
    /// Conditions bound a key's columns, whether it is read by that key or not.
    pub by_key: bool,
    /// What the index's own columns decide, before the row is fetched.
    pub index_filter: Vec<Expr>,
    pub filter: Vec<Expr>,
    /// Ranges of other indexes that have all rows which pass the filter: no row is fetched that one of them lacks.
    pub intersected: Vec<TableScan>,
    pub reverse: bool,
    /// The rows must come in the path's order.
    pub keep_order: bool,
    /// So many are enough, if this is all that is asked of the table.
    pub limit: Option<u64>,
    pub skip: Option<Skip>,
    /// Rows in the ranges, before filters.
    pub scan_rows: f64,
    /// Of the whole table. `None`: the path is asked for, and no join may read all of the table in its place.
    pub table_rows: Option<f64>,
    /// What is known of the table's values, and how many rows it has by now.
    pub(crate) statistics: Option<(Arc<TableStatistics>, f64)>,
    pub readers: Readers,
}

/// Of the rows that are equal in the first columns of the path's key only the first is read.
#[derive(Debug, Clone, Copy)]
pub struct Skip {
    pub columns: usize,
    /// Where that has NULL in the next column, also the first that has not: NULL is no minimum.
    pub past_nulls: bool,
}

impl TableScan {
    pub(super) fn exprs(&self) -> Vec<&Expr> {
        let filters = self.filter.iter().chain(&self.index_filter);
        filters.chain(self.bound_exprs()).collect()
    }

    pub(super) fn is_of_one_key(&self) -> bool {
        let bounds = match &self.path {
            Path::Table { bounds, point: true } => bounds,
            Path::Index {
                bounds,
                point: true,
                covering: true,
                ..
            } => bounds,
            _ => return false,
        };
        self.readers.bound_subqueries.is_empty()
            && self.partitions.is_none()
            && bounds.iter().all(|bound| bound.points() == Some(1))
    }

    /// What the ranges of keys are worked out from: of a table that is joined by them, the other rows' values.
    pub fn bound_exprs(&self) -> Vec<&Expr> {
        let mut exprs = Vec::new();
        let of_partitions = self.partitions.iter().flat_map(|scan| scan.bounds());
        let bounds = self.path.bounds().iter().chain(of_partitions);
        bounds.for_each(|bound| bound.exprs(&mut exprs));
        exprs
    }
}

#[derive(Debug, Clone)]
pub enum Path {
    /// Rows by key: `bounds` on the columns of the clustered primary key; none of them for a full scan.
    Table { bounds: Vec<ColumnBound>, point: bool },
    Index {
        index: IndexId,
        bounds: Vec<ColumnBound>,
        /// All bounds are points and the index is unique: each gives one row at most.
        point: bool,
        covering: bool,
    },
}

impl Path {
    pub fn is_point(&self) -> bool {
        matches!(
            self,
            Path::Table { point: true, .. } | Path::Index { point: true, .. }
        )
    }

    /// On the first columns of its key.
    pub(crate) fn bounds(&self) -> &[ColumnBound] {
        match self {
            Path::Table { bounds, .. } | Path::Index { bounds, .. } => bounds,
        }
    }
}
