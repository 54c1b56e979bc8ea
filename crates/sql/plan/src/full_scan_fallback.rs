//! Support for adaptive joins: replaces the lookups of an index join with a full table scan when the outer
//! side turns out to have many rows.

use ilmenite_error::Result;
use ilmenite_expr::{Comparer, Expr, Op};

use crate::{AccessPath, EntryReader, ScanDecoders, TableScan};

/// The approximate cost of one random row lookup, in rows of a vectorized sequential scan.
const FAR_ROW: f64 = 32.0;

impl TableScan {
    /// Returns how many rows a sequential scan could read in the time that `lookups` lookups take, where this
    /// scan is the inner side of an index join.
    pub fn rows_for_lookups(&self, lookups: usize) -> f64 {
        let of_one = match self.path {
            AccessPath::Table { .. } => FAR_ROW + self.scan_rows,
            // Lookups in a covering index count as free, because index entries are stored close together.
            AccessPath::Index { covering: true, .. } => 0.0,
            AccessPath::Index { .. } => FAR_ROW * self.scan_rows,
        };
        of_one * lookups as f64
    }

    /// Returns the outer column, the inner column and the comparer of each equality by which an index join
    /// looks up rows in this scan. Returns `None` if the access path involves more than such equalities, or
    /// if a table scan would return the rows of one lookup in a different order.
    pub fn equalities(&self) -> Option<Vec<(Expr, Expr, Comparer)>> {
        let bounds = self.path.bounds();
        if let AccessPath::Index { index, .. } = &self.path {
            let index = self.table.index_by_id(*index)?;
            if bounds.len() < index.columns.len() || !index.has_each_row() {
                return None;
            }
        }
        let of_partitions = self.readers.entries.as_ref().is_some_and(EntryReader::selects);
        if self.partitions.is_some() || of_partitions || bounds.is_empty() {
            return None;
        }
        let mut equalities = Vec::new();
        for bound in bounds {
            let (_, slot) = self.columns.iter().find(|(column, _)| *column == bound.column)?;
            let ty = &self.table.columns[bound.column].field_type;
            let value = bound.only_int()?;
            if !matches!(value.op, Op::Column { .. }) || !value.field_type().is_integer() || !ty.is_integer()
            {
                return None;
            }
            equalities.push((value.clone(), Expr::column(*slot, ty.clone(), ""), Comparer::Int));
        }
        Some(equalities)
    }

    /// Returns a full table scan that an index join can use instead of its lookups through this scan.
    /// [`TableScan::equalities`] must be `Some`, and `rows` is the table's row count.
    pub fn whole(&self, rows: f64) -> Result<TableScan> {
        let path = AccessPath::Table {
            bounds: Vec::new(),
            point: false,
        };
        let filter = [&self.index_filter[..], &self.filter[..]].concat();
        Ok(TableScan {
            table: self.table.clone(),
            alias: self.alias.clone(),
            width: self.width,
            columns: self.columns.clone(),
            key_slot: self.key_slot,
            raw_slot: self.raw_slot,
            lock: self.lock,
            readers: ScanDecoders::new(&self.table, &path, &None, &self.columns, self.width, &filter)?,
            path,
            partitions: None,
            by_key: false,
            index_filter: Vec::new(),
            filter,
            intersected: Vec::new(),
            fulltext: self.fulltext.clone(),
            nearest: None,
            reverse: false,
            keep_order: false,
            limit: None,
            limit_per_range: None,
            skip: None,
            scan_rows: rows,
            table_rows: Some(rows),
            statistics: None,
            forecast: Default::default(),
            notes: None,
        })
    }
}
