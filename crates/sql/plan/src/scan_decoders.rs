//! The key range builder and the row and index decoders of a scan. They are derived from the table schema
//! once for each plan, and reused by every execution.

use std::sync::Arc;

use ilmenite_catalog::TableInfo;
use ilmenite_codec::{IndexDecoder, RowColumn, RowDecoder};

use crate::column_bound::ColumnBound;
use crate::expr_analysis::EvalRequirements;
use crate::key_ranges::{BytesRange, KeyBuilder};
use crate::node::{AccessPath, Slot};
use crate::spans::{Span, intersect, merge};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, Expr, SubqueryId};
use ilmenite_table::{Partitioner, RowExtender};
use ilmenite_types::Datum;

/// The precomputed key builder and decoders of one [`TableScan`](crate::TableScan).
#[derive(Debug)]
pub struct ScanDecoders {
    /// The key range builder for the scan's access path.
    pub keys: KeyBuilder,
    /// The decoder that extracts the scan's columns from a stored row, in the order of `TableScan::columns`.
    pub rows: RowDecoder,
    /// The evaluator that adds the scan's virtual generated columns to a stored row before it is decoded.
    pub extension: RowExtender,
    /// Whether the decoded columns fill all output slots in order, so that they need no rearranging.
    pub rows_are_whole: bool,
    /// The index entry decoder, if the access path is an index.
    pub entries: Option<EntryReader>,
    /// The subqueries and other requirements for evaluating the scan's filter.
    pub filter_needs: EvalRequirements,
    /// The subqueries that supply the path's bounds. They must run before the scan.
    pub bound_subqueries: Vec<SubqueryId>,
    /// The key bounds for each branch of an OR predicate, or empty. A row outside all of these bounds cannot
    /// pass the filters.
    pub branches: Vec<Vec<ColumnBound>>,
}

/// Decodes the columns of a scan that are stored in full in index entries.
#[derive(Debug)]
pub struct EntryReader {
    pub decoder: IndexDecoder,
    /// The destination slot of each decoded column.
    pub slots: Vec<Slot>,
    /// The partition filter, if the index is a global index.
    partitions: Option<GlobalIndexPartitionFilter>,
}

#[derive(Debug)]
struct GlobalIndexPartitionFilter {
    partitioner: Arc<Partitioner>,
    /// The partitions named in PARTITION (…), if any. No other partition is read.
    named: Option<Vec<usize>>,
}

impl EntryReader {
    /// Returns whether an index entry belongs to a partition that the scan reads. Entries left over from a
    /// removed partition do not.
    #[inline]
    pub fn is_read(&self, key: &[u8], value: &[u8]) -> Result<bool> {
        let Some(read) = &self.partitions else {
            return Ok(true);
        };
        let place = read
            .partitioner
            .position_of(self.decoder.decode_table(key, value)?);
        let is_named = |place| read.named.as_ref().is_none_or(|named| named.contains(&place));
        Ok(place.is_some_and(is_named))
    }

    /// Returns whether entries must be filtered by partition, which is the case for a global index.
    pub fn selects(&self) -> bool {
        self.partitions.is_some()
    }

    /// Returns the key of the row to which an index entry points.
    pub fn row_key(&self, key: &[u8], value: &[u8]) -> Result<Vec<u8>> {
        let handle = self.decoder.decode_handle(key, value)?;
        Ok(self.decoder.row_key(key, value, handle.as_ref())?)
    }
}

impl ScanDecoders {
    /// Returns the key ranges to scan for the path's `bounds`. `row` is the current outer row of the join, if
    /// any.
    pub fn ranges(
        &self,
        bounds: &[ColumnBound],
        row: &[Datum],
        eval: &EvalContext,
    ) -> Result<Vec<BytesRange>> {
        if self.branches.is_empty() {
            return self.keys.ranges(bounds, row, eval);
        }
        let span = |BytesRange { start, end, .. }| Span {
            start,
            end,
            point: false,
        };
        // Ignore errors and warnings from evaluating the bounds of an OR branch. The scan's filter contains
        // the same expressions, and reports them if it is evaluated on any row.
        let warnings = eval.warnings.mark();
        let of_branches = self
            .branches
            .iter()
            .map(|branch| self.keys.ranges(branch, row, eval));
        let of_branches: Result<Vec<_>> = of_branches.collect();
        eval.warnings.back_to(&warnings);
        let Ok(of_branches) = of_branches else {
            return self.keys.ranges(bounds, row, eval);
        };
        // For a list of keys, the ranges of `bounds` would combine the values of all keys.
        let columns = self.branches[0].len().max(bounds.len());
        if self.branches.iter().all(|branch| branch.len() == columns)
            && of_branches.iter().flatten().all(|range| range.point)
            && let Some(is_within) = self.keys.matcher(bounds, row, eval)?
        {
            let mut keys = Vec::from_iter(
                of_branches
                    .into_iter()
                    .flatten()
                    .filter(|key| is_within(&key.start)),
            );
            keys.sort_unstable_by(|a, b| a.start.cmp(&b.start));
            keys.dedup();
            return Ok(keys);
        }
        let ranges = self.keys.ranges(bounds, row, eval)?;
        let mut allowed = Vec::from_iter(of_branches.into_iter().flatten().map(span));
        allowed.sort_unstable_by(|a, b| a.start.cmp(&b.start));
        let both = intersect(&Vec::from_iter(ranges.into_iter().map(span)), &merge(allowed));
        let range = |Span { start, end, .. }| BytesRange {
            start,
            end,
            point: false,
        };
        Ok(both.into_iter().map(range).collect())
    }

    /// Creates the key builder and decoders for a scan. `named` holds the partitions that a PARTITION (…)
    /// clause allows.
    pub fn new(
        table: &TableInfo,
        path: &AccessPath,
        named: &Option<Vec<usize>>,
        columns: &[(usize, Slot)],
        width: usize,
        filter: &[Expr],
    ) -> Result<ScanDecoders> {
        let (keys, entries) = match path {
            AccessPath::Table { .. } => (KeyBuilder::for_rows(table)?, None),
            // A full-text search decodes its own entries, and the scan reads only rows.
            AccessPath::Index { index, .. } if table.index_by_id(*index).is_some_and(|i| i.is_fulltext()) => {
                (KeyBuilder::for_rows(table)?, None)
            }
            AccessPath::Index { index, .. } => {
                let info = table
                    .index_by_id(*index)
                    .ok_or_else(|| Error::bug(format!("table {} has no index {index}", table.name)))?;
                let keys = KeyBuilder::for_index(table, info)?;
                let layout = ilmenite_table::index_layout(table, info)?;
                let held = columns
                    .iter()
                    .map(|(column, slot)| (table.columns[*column].id, *slot));
                let (ids, slots): (Vec<_>, _) = held
                    .filter(|(id, _)| info.has_column_keys() && layout.covers(*id))
                    .unzip();
                let decoder = IndexDecoder::new(&layout, &ids)?;
                let partitioner = Partitioner::for_table(table)?.filter(|_| info.is_global());
                let partitions = partitioner.map(|partitioner| GlobalIndexPartitionFilter {
                    partitioner,
                    named: named.clone(),
                });
                let reader = EntryReader {
                    decoder,
                    slots,
                    partitions,
                };
                (keys, Some(reader))
            }
        };
        let row_columns = columns
            .iter()
            .map(|(column, _)| ilmenite_table::row_column(&table.columns[*column]))
            .collect::<ilmenite_table::Result<Vec<RowColumn>>>()?;
        let extension = RowExtender::new(table, |column| {
            column.is_virtual() && columns.iter().any(|(at, _)| *at == column.offset)
        })?;
        let mut bounds = Vec::new();
        path.bounds().iter().for_each(|bound| bound.exprs(&mut bounds));
        Ok(ScanDecoders {
            bound_subqueries: EvalRequirements::of(bounds).subqueries,
            branches: Vec::new(),
            keys,
            extension,
            rows: RowDecoder::new(&row_columns, &ilmenite_table::handle_layout(table)?)?,
            rows_are_whole: columns.len() == width
                && columns.iter().enumerate().all(|(at, (_, slot))| at == *slot),
            entries,
            filter_needs: EvalRequirements::of(filter),
        })
    }
}
