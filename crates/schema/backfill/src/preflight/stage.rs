//! Defines the stages through which a scan passes its rows.

use std::collections::BTreeSet;

use ilmenite_alter::Result;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_store::StoreRef;
use ilmenite_task::TaskError;
use serde::{Deserialize, Serialize};

use super::batch::{RowStage, StagedBatch};
use super::checks::{ParentLookup, ParentLookupStage, PlacementStage, ValuesStage};
use super::keys::{KeyRole, KeyStage};
use super::meta::PreflightMeta;
use super::transform::{RowStep, Transform, TransformStage};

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

struct KeepStage<'a>(&'a BTreeSet<TableId>);

#[boxed_async]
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
