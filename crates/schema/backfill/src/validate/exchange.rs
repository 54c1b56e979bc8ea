//! Validates that the incoming rows of EXCHANGE PARTITION belong in the partition.

use ilmenite_alter::{DdlError, Result};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_error::Error;
use ilmenite_table::StoredRowPartitioner;
use ilmenite_task::TaskError;

use super::{RowCheck, StoredRowBatch, Violation};

pub(super) struct ExchangeCheck {
    /// The incoming table, with the partitioning of the other table.
    table: TableInfo,
    partitioner: StoredRowPartitioner,
    partition: TableId,
}

impl ExchangeCheck {
    /// Returns `None` if the table is not being exchanged with validation.
    pub(super) fn new(table: &TableInfo) -> Result<Option<Self>> {
        let Some(rule) = &table.exchange_rule else {
            return Ok(None);
        };
        let table = rule.applied_to(table);
        Ok(
            StoredRowPartitioner::for_table(&table)?.map(|partitioner| ExchangeCheck {
                table,
                partitioner,
                partition: rule.partition,
            }),
        )
    }
}

#[boxed_async]
impl RowCheck for ExchangeCheck {
    async fn check(
        &mut self,
        rows: &StoredRowBatch,
        _first_row_number: u64,
    ) -> Result<Option<Violation>, TaskError> {
        for at in 0..rows.len() {
            ilmenite_base::background::yield_periodically(at);
            let found = self.partitioner.locate(&rows.row(at), rows.handle(at)?);
            if found.map_err(DdlError::from)? != Some(self.partition) {
                let mut partitions = self.table.partition.iter().flat_map(|info| &info.definitions);
                let partition = partitions.find(|definition| definition.id == self.partition);
                return Ok(Some(Violation {
                    at,
                    error: Error::exchange_of_misfit().into(),
                    rule: partition
                        .map(|definition| definition.name.original.clone())
                        .unwrap_or_default(),
                    values: self.partitioner.last_values(&self.table),
                }));
            }
        }
        Ok(None)
    }
}
