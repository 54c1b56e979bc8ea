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
    pub(super) fn of(&self, row: usize) -> std::result::Result<TableId, &Error> {
        match self {
            BatchPartitions::Table(id) => Ok(*id),
            BatchPartitions::Partitions(places) => places[row].as_ref().copied(),
        }
    }
}

impl TableWriter {
    pub(super) fn places(
        &self,
        changes: &[RowChange<'_>],
        options: WriteOptions<'_>,
    ) -> Result<BatchPartitions> {
        if self.partitioner.is_none() && self.next_partitioner.is_none() && self.exchange_rule.is_none() {
            return Ok(BatchPartitions::Table(self.table.id));
        }
        let mut places = Vec::with_capacity(changes.len());
        for change in changes {
            let Some(new) = change.new else {
                places.push(Ok(change.old.map_or(self.table.id, |old| old.table)));
                continue;
            };
            let place = match &self.partitioner {
                None => Ok(self.table.id),
                Some(partitioner) => match partitioner
                    .place(new.datums, options.zone)?
                    .map(|at| partitioner.ids()[at])
                {
                    None => Err(partitioner.no_place(new.datums)),
                    Some(id) if options.partitions.is_some_and(|named| !named.contains(&id)) => {
                        Err(Error::row_outside_partitions())
                    }
                    Some(id) => Ok(id),
                },
            };
            // During repartitioning, the row must also fit a partition of the new layout.
            if let (Ok(_), Some(next)) = (&place, &self.next_partitioner)
                && next.place(new.datums, options.zone)?.is_none()
            {
                return Err(PendingRule(next.no_place(new.datums)));
            }
            if let Some((rule, partition)) = &self.exchange_rule
                && rule.place(new.datums, options.zone)? != rule.place_of(*partition)
            {
                return Err(PendingRule(Error::exchange_of_misfit()));
            }
            places.push(place);
        }
        Ok(BatchPartitions::Partitions(places))
    }
}
