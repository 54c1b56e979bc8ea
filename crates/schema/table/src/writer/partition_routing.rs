//! Determines the partition of each row in a write batch.

use ilmenite_catalog::TableId;
use ilmenite_error::Error;

use super::TableWriter;
use crate::change::{RowChange, WriteOptions};
use crate::error::Error::PendingRule;
use crate::error::Result;

/// The partition of each row in a batch, or the error if the row has none.
pub(super) enum BatchPartitions {
    /// The table is not partitioned.
    Table(TableId),
    Partitions(Vec<std::result::Result<TableId, Error>>),
}

impl BatchPartitions {
    pub(super) fn for_row(&self, row: usize) -> std::result::Result<TableId, &Error> {
        match self {
            BatchPartitions::Table(id) => Ok(*id),
            BatchPartitions::Partitions(physical_ids) => physical_ids[row].as_ref().copied(),
        }
    }
}

impl TableWriter {
    pub(super) fn route_rows(
        &self,
        changes: &[RowChange<'_>],
        options: WriteOptions<'_>,
    ) -> Result<BatchPartitions> {
        if self.partitioner.is_none() && self.next_partitioner.is_none() && self.exchange_rule.is_none() {
            return Ok(BatchPartitions::Table(self.table.id));
        }
        let mut physical_ids = Vec::with_capacity(changes.len());
        for change in changes {
            let from = change.old.map(|old| old.table);
            let Some(new) = change.new else {
                physical_ids.push(Ok(from.unwrap_or(self.table.id)));
                continue;
            };
            let physical_id = match &self.partitioner {
                None => Ok(self.table.id),
                Some(partitioner) => match partitioner.destination(new.datums, options.zone, from)? {
                    None => Err(partitioner.no_partition_error(new.datums)),
                    Some(id) if options.partitions.is_some_and(|named| !named.contains(&id)) => {
                        Err(Error::row_outside_partitions())
                    }
                    Some(id) => Ok(id),
                },
            };
            // During repartitioning, the row must also fit a partition of the new layout.
            if let (Ok(_), Some(next)) = (&physical_id, &self.next_partitioner)
                && next.locate(new.datums, options.zone)?.is_none()
            {
                return Err(PendingRule(next.no_partition_error(new.datums)));
            }
            if let Some((rule, partition)) = &self.exchange_rule
                && rule.locate(new.datums, options.zone)? != rule.position_of(*partition)
            {
                return Err(PendingRule(Error::exchange_of_misfit()));
            }
            physical_ids.push(physical_id);
        }
        Ok(BatchPartitions::Partitions(physical_ids))
    }
}
