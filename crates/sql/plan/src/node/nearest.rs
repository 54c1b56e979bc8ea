//! The search of a VECTOR index, which can stand in for a table scan below a top-N sort.

use ilmenite_catalog::{IndexId, IndexInfo, TableInfo};
use ilmenite_error::Result;
use ilmenite_expr::{EvalContext, Expr};

use super::{Limit, Node, NodeKind, Slot, TableScan};
use crate::{AccessPath, ColumnBound, KeyBuilder, PartitionedScan};

/// A search that returns only the rows that are probably among the nearest, in any order. The sort above it
/// orders them. The scan that owns the search is the exact alternative, which the executor can always use.
#[derive(Debug)]
pub struct NearestSearch {
    pub index: IndexId,
    pub scope: SearchScope,
    /// The call of the distance function, and the position of the query vector among its arguments.
    pub distance: Expr,
    pub query: usize,
    /// The slot of the vector column.
    pub slot: Slot,
    /// All predicates on the table.
    pub filter: Vec<Expr>,
    /// The predicates of `filter` that reject every row beyond some distance.
    pub thresholds: Vec<Expr>,
    pub limit: Limit,
    /// Whether joins above the scan can discard rows. The sort above them then repeats the search for more rows.
    pub is_joined: bool,
    /// Whether further sort keys choose among rows with equal distances.
    pub keeps_ties: bool,
    pub descending: bool,
    /// Whether rows with a NULL distance sort first, as opposed to last or not at all.
    pub nulls_first: bool,
    pub table_rows: f64,
}

/// The partitions and the values of the leading columns that a search reads.
#[derive(Debug)]
pub struct SearchScope {
    keys: KeyBuilder,
    bounds: Vec<ColumnBound>,
    partitions: Option<Box<PartitionedScan>>,
}

impl SearchScope {
    pub fn new(
        table: &TableInfo,
        index: &IndexInfo,
        bounds: Vec<ColumnBound>,
        partitions: Option<Box<PartitionedScan>>,
    ) -> Result<Self> {
        Ok(SearchScope {
            keys: KeyBuilder::for_index(table, index)?,
            bounds,
            partitions,
        })
    }

    /// Returns the key prefixes that precede the lists, or `None` if a leading column has a range of values.
    pub fn prefixes(&self, eval: &EvalContext) -> Result<Option<Vec<Vec<u8>>>> {
        let mut ranges = self.keys.ranges(&self.bounds, &[], eval)?;
        if !self.bounds.is_empty() && ranges.iter().any(|range| !range.point) {
            return Ok(None);
        }
        if let Some(partitions) = &self.partitions {
            ranges = partitions.spread(ranges, &[], eval)?;
        }
        Ok(Some(ranges.into_iter().map(|range| range.start).collect()))
    }
}

impl TableScan {
    /// Returns the secondary index that the scan is expected to read.
    pub fn index(&self) -> Option<&IndexInfo> {
        match (&self.nearest, &self.path) {
            (Some(search), _) => self.table.index_by_id(search.index),
            (_, AccessPath::Index { index, .. }) => self.table.index_by_id(*index),
            (_, AccessPath::Table { .. }) => None,
        }
    }
}

impl Node {
    /// Returns whether the rows come from a join with a vector search, which may have to be repeated.
    pub fn has_joined_search(&self) -> bool {
        match &self.kind {
            NodeKind::Table(scan) => scan.nearest.as_ref().is_some_and(|search| search.is_joined),
            NodeKind::Filter { input, .. } | NodeKind::Project { input, .. } => input.has_joined_search(),
            NodeKind::SemiJoin(join) => join.input.has_joined_search(),
            NodeKind::Join(join) => join.left.has_joined_search() || join.right.has_joined_search(),
            _ => false,
        }
    }
}
