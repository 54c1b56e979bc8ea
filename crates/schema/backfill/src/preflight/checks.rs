//! Implements the stages that check each row independently of the table's other rows.

use bytes::Bytes;
use ilmenite_alter::{DdlError, Result};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{ForeignKeyTarget, KeyPath, TableInfo};
use ilmenite_codec::{HandleRef, index_range};
use ilmenite_error::Error;
use ilmenite_store::{StoreRef, Timestamp};
use ilmenite_table::{OrphanRowFinder, Partitioner, StoredRowPartitioner};
use ilmenite_task::TaskError;
use serde::{Deserialize, Serialize};

use super::batch::{RowStage, StagedBatch};
use super::findings::Phase;
use crate::validate::{RowCheck, Violation, all_violations, value_checks};

pub(super) struct ValuesStage(Vec<Box<dyn RowCheck>>);

impl ValuesStage {
    pub(super) fn new(table: &TableInfo) -> Result<Self> {
        value_checks(table).map(ValuesStage)
    }
}

#[boxed_async]
impl RowStage for ValuesStage {
    async fn apply(&mut self, batch: &mut StagedBatch) -> Result<(), TaskError> {
        for check in &mut self.0 {
            for violation in all_violations(&mut **check, &batch.rows, 1).await? {
                batch.report(Phase::Scan, violation);
            }
        }
        Ok(())
    }
}

/// A formatter for the values that determine a row's partition.
pub(super) struct PartitioningValues {
    table: TableInfo,
    names: String,
    partitioner: Option<StoredRowPartitioner>,
}

impl PartitioningValues {
    pub(super) fn new(table: &TableInfo) -> Result<Self> {
        let partitioner = Partitioner::for_table(table)?;
        let offsets = partitioner.iter().flat_map(|rules| rules.columns());
        let names: Vec<&str> = offsets.map(|at| &*table.columns[*at].name.original).collect();
        Ok(PartitioningValues {
            table: table.clone(),
            names: names.join(", "),
            partitioner: StoredRowPartitioner::for_table(table)?,
        })
    }

    /// Returns the names of the columns and the row's values, or `None` if they cannot be evaluated.
    pub(super) fn describe(&mut self, row: &Bytes, handle: HandleRef<'_>) -> Option<(String, String)> {
        let partitioner = self.partitioner.as_mut()?;
        partitioner.locate(row, handle).ok()?;
        Some((self.names.clone(), partitioner.last_values(&self.table)))
    }

    /// Works like `describe`, for the last row that `copier` could not place.
    pub(super) fn describe_last(
        &self,
        copier: &ilmenite_table::RepartitionCopier,
    ) -> Option<(String, String)> {
        let values = self.partitioner.as_ref().map(|_| copier.last_values(&self.table));
        Some((self.names.clone(), values?))
    }
}

pub(super) struct PlacementStage {
    partitioner: StoredRowPartitioner,
    values: PartitioningValues,
}

impl PlacementStage {
    pub(super) fn new(table: &TableInfo) -> Result<Self> {
        Ok(PlacementStage {
            partitioner: StoredRowPartitioner::for_table(table)?.ok_or_else(Error::not_partitioned)?,
            values: PartitioningValues::new(table)?,
        })
    }
}

#[boxed_async]
impl RowStage for PlacementStage {
    async fn apply(&mut self, batch: &mut StagedBatch) -> Result<(), TaskError> {
        for at in 0..batch.rows.len() {
            ilmenite_base::background::yield_periodically(at);
            let (handle, row) = (batch.rows.handle(at)?, batch.rows.row(at));
            let error = match self.partitioner.locate(&row, handle) {
                Ok(partition) if partition == Some(batch.table_id(at)) => continue,
                Ok(_) => Error::exchange_of_misfit().into(),
                Err(error) => error,
            };
            let cause = self.values.describe(&row, handle);
            batch.report(Phase::Scan, Violation::from_expression_error(at, error, cause)?);
        }
        Ok(())
    }
}

/// A new foreign key whose parent rows and index are in the store, so that the parent need not be scanned.
#[derive(Serialize, Deserialize)]
pub(super) struct ParentLookup {
    /// The child table, without its other foreign keys.
    pub child: TableInfo,
    pub parent: ForeignKeyTarget,
    pub violation: ReferenceViolation,
}

/// The description of a row that violates a foreign key.
#[derive(Serialize, Deserialize)]
pub(super) struct ReferenceViolation {
    pub constraint: String,
    pub error: DdlError,
    pub phase: Phase,
}

pub(super) fn parent_index_range(parent: ForeignKeyTarget) -> Option<(Vec<u8>, Vec<u8>)> {
    match parent.path {
        KeyPath::Unique(index) | KeyPath::Index(index) => Some(index_range(parent.table, index)),
        KeyPath::IntHandle | KeyPath::Clustered | KeyPath::ClusteredPrefix => None,
    }
}

pub(super) struct ParentLookupStage<'a> {
    finder: OrphanRowFinder,
    violation: &'a ReferenceViolation,
    store: &'a StoreRef,
    snapshot: Timestamp,
}

impl<'a> ParentLookupStage<'a> {
    pub(super) fn new(lookup: &'a ParentLookup, store: &'a StoreRef, snapshot: Timestamp) -> Result<Self> {
        let finder = OrphanRowFinder::for_table(&lookup.child, true)?;
        Ok(ParentLookupStage {
            finder: finder.ok_or_else(|| DdlError::bug("a new foreign key is missing from its table"))?,
            violation: &lookup.violation,
            store,
            snapshot,
        })
    }
}

#[boxed_async]
impl RowStage for ParentLookupStage<'_> {
    async fn apply(&mut self, batch: &mut StagedBatch) -> Result<(), TaskError> {
        let rows = batch.rows.with_handles()?;
        let orphans = self.finder.all(self.store, self.snapshot, &rows).await;
        for orphan in orphans.map_err(DdlError::from)? {
            let violation = Violation {
                at: orphan.row,
                error: self.violation.error.clone(),
                rule: self.violation.constraint.clone(),
                values: orphan.values,
            };
            batch.report(self.violation.phase, violation);
        }
        Ok(())
    }
}
