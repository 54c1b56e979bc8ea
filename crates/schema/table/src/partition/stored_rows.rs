//! Maps encoded, stored rows to their partitions.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_codec::{HandleRef, RowDecoder};
use ilmenite_error::Error as SqlError;
use ilmenite_types::Datum;

use super::Partitioner;
use crate::duplicate::push_value;
use crate::encoding::{handle_layout, row_column};
use crate::error::Result;
use crate::generated_columns::RowExtender;

/// An adapter that applies a [`Partitioner`] to encoded rows.
pub struct StoredRowPartitioner {
    partitioner: Arc<Partitioner>,
    /// The evaluator for partitioning columns that are virtual.
    extender: RowExtender,
    decoder: RowDecoder,
    values: Vec<Datum>,
    /// A full-width row buffer in which only the partitioning columns are set.
    row: Vec<Datum>,
}

impl StoredRowPartitioner {
    /// Returns `None` if the table is not partitioned.
    pub fn for_table(table: &TableInfo) -> Result<Option<Self>> {
        let Some(partitioner) = Partitioner::for_table(table)? else {
            return Ok(None);
        };
        let positions = partitioner.columns();
        let columns = positions.iter().map(|at| row_column(&table.columns[*at]));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        Ok(Some(StoredRowPartitioner {
            extender: RowExtender::new(table, |column| {
                column.is_virtual() && positions.contains(&column.offset)
            })?,
            decoder: RowDecoder::new(&columns, &handle_layout(table)?)?,
            values: Vec::with_capacity(columns.len()),
            row: vec![Datum::Null; table.columns.len()],
            partitioner,
        }))
    }

    /// Returns the id of the row's partition, or `None` if the row fits no partition.
    pub fn locate(&mut self, row: &Bytes, handle: HandleRef<'_>) -> Result<Option<TableId>> {
        let row = self.extender.extended(row, handle)?;
        self.values.clear();
        self.decoder.decode(&row, handle, None, &mut self.values)?;
        for (at, value) in self.partitioner.columns().iter().zip(self.values.drain(..)) {
            self.row[*at] = value;
        }
        let position = self.partitioner.locate(&self.row, None)?;
        Ok(position.map(|at| self.partitioner.ids()[at]))
    }

    /// Formats the partitioning columns of the last row passed to `locate`, as `v1-v2`.
    pub fn last_values(&self, table: &TableInfo) -> String {
        let mut text = String::new();
        for at in self.partitioner.columns() {
            push_value(&table.columns[*at].field_type, -1, &self.row[*at], &mut text);
            text.push('-');
        }
        text.pop();
        text
    }

    /// Returns the error for the last row passed to `locate`, which fit no partition.
    pub fn no_partition_error(&self) -> SqlError {
        self.partitioner.no_partition_error(&self.row)
    }
}
