//! Defines the stages through which a scan passes its rows, and the batch that they work on.

use std::collections::BTreeSet;

use async_trait::async_trait;
use ilmenite_alter::Result;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_codec::key::decode_table_id;
use ilmenite_store::{KvBatch, StoreRef};
use ilmenite_task::TaskError;
use serde::{Deserialize, Serialize};

use super::checks::{ParentLookup, ParentLookupStage, PlacementStage, ValuesStage};
use super::findings::Phase;
use super::keys::{KeyRole, KeyStage};
use super::task::PreflightMeta;
use super::transform::{RowStep, Transform, TransformStage};
use crate::validate::{StoredRowBatch, Violation};

/// The stored tables or partitions to read, and the stages for their rows.
#[derive(Serialize, Deserialize)]
pub(super) struct Pipeline {
    pub sources: Vec<TableId>,
    pub stages: Vec<Stage>,
}

impl Pipeline {
    /// Returns whether one subtask must read all rows, because each row's number depends on the rows before.
    pub(super) fn is_sequential(&self) -> bool {
        self.stages.iter().any(
            |stage| matches!(stage, Stage::Transform(step) if matches!(step.transform, Transform::Number(_))),
        )
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Stage {
    Transform(RowStep),
    /// Discards the rows of all other tables and partitions.
    Keep(BTreeSet<TableId>),
    /// Checks the new types, index parts and CHECK constraints of a table that is being altered.
    Values(Box<TableInfo>),
    /// Checks that each row is in the right partition of the table.
    Placement(Box<TableInfo>),
    /// Produces sort entries for the rule at this position in `PreflightMeta::key_rules`.
    Keys(u16, KeyRole),
    ParentLookup(Box<ParentLookup>),
}

impl Stage {
    pub(super) fn open<'a>(
        &'a self,
        store: &'a StoreRef,
        meta: &'a PreflightMeta,
    ) -> Result<Box<dyn RowStage + 'a>> {
        Ok(match self {
            Stage::Transform(step) => Box::new(TransformStage::new(step)?),
            Stage::Keep(ids) => Box::new(KeepStage(ids)),
            Stage::Values(table) => Box::new(ValuesStage::new(table)?),
            Stage::Placement(table) => Box::new(PlacementStage::new(table)?),
            Stage::Keys(rule, role) => Box::new(KeyStage::new(meta.key_rule(*rule)?, *rule, *role)?),
            Stage::ParentLookup(lookup) => Box::new(ParentLookupStage::new(lookup, store, meta.snapshot)?),
        })
    }
}

#[async_trait]
pub(super) trait RowStage: Send {
    async fn apply(&mut self, batch: &mut StagedBatch) -> Result<(), TaskError>;
}

/// A batch of rows on its way through the stages.
pub(super) struct StagedBatch {
    /// The rows as they are stored.
    pub stored: StoredRowBatch,
    /// The remaining rows in their current form.
    pub rows: StoredRowBatch,
    /// The position in `stored` of each of `rows`.
    origins: Vec<usize>,
    /// The violations so far. Their positions refer to `stored`.
    pub violations: Vec<(Phase, Violation)>,
    pub sort_entries: KvBatch,
}

impl StagedBatch {
    pub(super) fn new(batch: KvBatch) -> Self {
        let stored = StoredRowBatch::new(batch);
        StagedBatch {
            origins: (0..stored.len()).collect(),
            rows: stored.starting_at(0),
            stored,
            violations: Vec::new(),
            sort_entries: KvBatch::new(),
        }
    }

    /// Returns the table or partition that the row is in now.
    pub(super) fn table_id(&self, at: usize) -> TableId {
        decode_table_id(self.rows.key(at)).unwrap_or_default()
    }

    pub(super) fn stored_key(&self, at: usize) -> &[u8] {
        self.stored.key(self.origins[at])
    }

    /// Records a violation whose position refers to `rows`.
    pub(super) fn report(&mut self, phase: Phase, mut violation: Violation) {
        violation.at = self.origins[violation.at];
        self.violations.push((phase, violation));
    }

    /// Replaces each row with the one that `convert` appends to its last argument, or discards the row if
    /// `convert` appends none.
    pub(super) fn replace_rows(
        &mut self,
        mut convert: impl FnMut(&mut Self, usize, &mut KvBatch) -> Result<(), TaskError>,
    ) -> Result<(), TaskError> {
        let (mut rows, mut origins) = (KvBatch::new(), Vec::with_capacity(self.rows.len()));
        for at in 0..self.rows.len() {
            ilmenite_base::background::at(at);
            convert(self, at, &mut rows)?;
            origins.resize(rows.len(), self.origins[at]);
        }
        (self.rows, self.origins) = (StoredRowBatch::new(rows), origins);
        Ok(())
    }
}

struct KeepStage<'a>(&'a BTreeSet<TableId>);

#[async_trait]
impl RowStage for KeepStage<'_> {
    async fn apply(&mut self, batch: &mut StagedBatch) -> Result<(), TaskError> {
        batch.replace_rows(|batch, at, out| {
            if self.0.contains(&batch.table_id(at)) {
                out.push(batch.rows.key(at), &batch.rows.row(at));
            }
            Ok(())
        })
    }
}
