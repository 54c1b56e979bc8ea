//! A table that is joined by a key, read whole after all: where the rows that ask turn out to be many.

use ilmenite_error::Result;
use ilmenite_expr::{Comparer, Expr, Op};

use crate::{EntryReader, Path, Readers, TableScan};

/// To find a row far from the one before takes as long as to pass so many in columns, about.
const FAR_ROW: f64 = 32.0;

impl TableScan {
    /// Of a table that is joined by it: how many rows could be read one after another in the time of so many lookups.
    pub fn rows_for_lookups(&self, lookups: usize) -> f64 {
        let of_one = match self.path {
            Path::Table { .. } => FAR_ROW + self.scan_rows,
            // Entries lie close together.
            Path::Index { covering: true, .. } => 0.0,
            Path::Index { .. } => FAR_ROW * self.scan_rows,
        };
        of_one * lookups as f64
    }

    /// The column of the other side and its own, of each equality that it is looked up by. `None`: there is more to its path than
    /// that, or a scan of the table would give the rows of one lookup in another order.
    pub fn equalities(&self) -> Option<Vec<(Expr, Expr, Comparer)>> {
        let bounds = self.path.bounds();
        if let Path::Index { index, .. } = &self.path {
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

    /// Without its bounds, of a table that has [`TableScan::equalities`] and so many rows.
    pub fn whole(&self, rows: f64) -> Result<TableScan> {
        let path = Path::Table {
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
            readers: Readers::new(&self.table, &path, &None, &self.columns, self.width, &filter)?,
            path,
            partitions: None,
            by_key: false,
            index_filter: Vec::new(),
            filter,
            intersected: Vec::new(),
            reverse: false,
            keep_order: false,
            limit: None,
            skip: None,
            scan_rows: rows,
            table_rows: Some(rows),
            statistics: None,
        })
    }
}
