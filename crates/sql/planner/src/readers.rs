//! What a scan reads with: its key ranges, its rows and index entries. Worked out from the table once for a plan, however
//! often the plan runs.

use std::sync::Arc;

use ilmenite_catalog::TableInfo;
use ilmenite_codec::{IndexDecoder, RowColumn, RowDecoder};

use crate::condition::Needs;
use crate::keys::{BytesRange, KeyBuilder};
use crate::node::{Path, Slot};
use crate::ranges::ColumnBound;
use crate::spans::{Span, intersect, merge};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, Expr, SubqueryId};
use ilmenite_table::{Extension, Partitioner};
use ilmenite_types::Datum;

/// Of one [`TableScan`](crate::TableScan).
#[derive(Debug)]
pub struct Readers {
    /// Of the scan's path.
    pub keys: KeyBuilder,
    /// Gives the scan's columns in their order.
    pub rows: RowDecoder,
    /// Puts the scan's virtual columns into rows before they are decoded.
    pub extension: Extension,
    /// Decoding in order gives the whole row.
    pub rows_are_whole: bool,
    /// When the path is an index.
    pub entries: Option<EntryReader>,
    /// Of the scan's filter.
    pub filter_needs: Needs,
    /// Those that the path's bounds come from: run before the scan.
    pub bound_subqueries: Vec<SubqueryId>,
    /// Bounds for each branch of an OR, if any: no row outside of all of them passes the filters.
    pub(crate) branches: Vec<Vec<ColumnBound>>,
}

/// For those of a scan's columns that an index's entries hold in full.
#[derive(Debug)]
pub struct EntryReader {
    pub decoder: IndexDecoder,
    /// Where each column goes.
    pub slots: Vec<Slot>,
    /// Of an index over all partitions.
    partitions: Option<PartitionsRead>,
}

#[derive(Debug)]
struct PartitionsRead {
    partitioner: Arc<Partitioner>,
    /// By PARTITION (…): no others.
    named: Option<Vec<usize>>,
}

impl EntryReader {
    /// Is the row of an entry in a partition that is read? One that went with its partition is in none.
    #[inline]
    pub fn is_read(&self, key: &[u8], value: &[u8]) -> Result<bool> {
        let Some(read) = &self.partitions else {
            return Ok(true);
        };
        let place = read.partitioner.place_of(self.decoder.decode_table(key, value)?);
        let is_named = |place| read.named.as_ref().is_none_or(|named| named.contains(&place));
        Ok(place.is_some_and(is_named))
    }

    /// Are there entries to be passed over?
    pub fn selects(&self) -> bool {
        self.partitions.is_some()
    }

    /// The key of the row that an entry is of.
    pub fn row_key(&self, key: &[u8], value: &[u8]) -> Result<Vec<u8>> {
        let handle = self.decoder.decode_handle(key, value)?;
        Ok(self.decoder.row_key(key, value, handle.as_ref())?)
    }
}

impl Readers {
    /// The keys to be read of the path's `bounds`, for one row of what the table is joined to.
    pub fn ranges(
        &self,
        bounds: &[ColumnBound],
        row: &[Datum],
        eval: &EvalContext,
    ) -> Result<Vec<BytesRange>> {
        let ranges = self.keys.ranges(bounds, row, eval)?;
        if self.branches.is_empty() {
            return Ok(ranges);
        }
        let span = |BytesRange { start, end, .. }| Span {
            start,
            end,
            point: false,
        };
        // What is wrong with a branch's values is told by the filter, if a row comes that far.
        let warnings = eval.warnings.mark();
        let of_branches = self
            .branches
            .iter()
            .map(|branch| self.keys.ranges(branch, row, eval));
        let of_branches: Result<Vec<_>> = of_branches.collect();
        eval.warnings.back_to(&warnings);
        let Ok(of_branches) = of_branches else {
            return Ok(ranges);
        };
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

    /// `named`: the partitions that PARTITION (…) allows.
    pub(crate) fn new(
        table: &TableInfo,
        path: &Path,
        named: &Option<Vec<usize>>,
        columns: &[(usize, Slot)],
        width: usize,
        filter: &[Expr],
    ) -> Result<Readers> {
        let (keys, entries) = match path {
            Path::Table { .. } => (KeyBuilder::for_rows(table)?, None),
            Path::Index { index, .. } => {
                let info = table
                    .index_by_id(*index)
                    .ok_or_else(|| Error::bug(format!("table {} has no index {index}", table.name)))?;
                let keys = KeyBuilder::for_index(table, info)?;
                let layout = ilmenite_table::index_layout(table, info)?;
                let held = columns
                    .iter()
                    .map(|(column, slot)| (table.columns[*column].id, *slot));
                let (ids, slots): (Vec<_>, _) = held.filter(|(id, _)| layout.covers(*id)).unzip();
                let decoder = IndexDecoder::new(&layout, &ids)?;
                let partitioner = Partitioner::of(table)?.filter(|_| info.is_global());
                let partitions = partitioner.map(|partitioner| PartitionsRead {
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
        let extension = Extension::new(table, |column| {
            column.is_virtual() && columns.iter().any(|(at, _)| *at == column.offset)
        })?;
        let mut bounds = Vec::new();
        path.bounds().iter().for_each(|bound| bound.exprs(&mut bounds));
        Ok(Readers {
            bound_subqueries: Needs::of(bounds).subqueries,
            branches: Vec::new(),
            keys,
            extension,
            rows: RowDecoder::new(&row_columns, &ilmenite_table::handle_layout(table)?)?,
            rows_are_whole: columns.len() == width
                && columns.iter().enumerate().all(|(at, (_, slot))| at == *slot),
            entries,
            filter_needs: Needs::of(filter),
        })
    }
}
