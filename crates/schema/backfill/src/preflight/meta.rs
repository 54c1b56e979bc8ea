//! Defines the stored input of the `preflight` task.

use ilmenite_alter::{DdlError, Result};
use ilmenite_catalog::{ForeignKeyTarget, TableId};
use ilmenite_store::Timestamp;
use serde::{Deserialize, Serialize};

use super::keys::KeyRule;
use super::stage::{Pipeline, Stage};

#[derive(Serialize, Deserialize)]
pub(super) struct PreflightMeta {
    pub snapshot: Timestamp,
    pub batch_rows: u32,
    /// The pipeline for the changed table, followed by those for parent tables.
    pub pipelines: Vec<Pipeline>,
    pub key_rules: Vec<KeyRule>,
}

ilmenite_base::json_codec!(PreflightMeta);

impl PreflightMeta {
    pub(super) fn pipeline(&self, at: usize) -> Result<&Pipeline> {
        self.pipelines
            .get(at)
            .ok_or_else(|| DdlError::bug(format!("the row validation has no pipeline {at}")))
    }

    pub(super) fn key_rule(&self, number: u16) -> Result<&KeyRule> {
        let missing = || DdlError::bug(format!("the row validation has no key rule {number}"));
        self.key_rules.get(usize::from(number)).ok_or_else(missing)
    }

    pub(super) fn looked_up_parents(&self) -> impl Iterator<Item = ForeignKeyTarget> {
        self.pipelines
            .iter()
            .flat_map(|pipeline| &pipeline.stages)
            .filter_map(|stage| match stage {
                Stage::ParentLookup(lookup) => Some(lookup.parent),
                _ => None,
            })
    }

    /// Returns the stored tables and partitions that the task reads.
    pub(super) fn sources(&self) -> impl Iterator<Item = TableId> {
        let scanned = self
            .pipelines
            .iter()
            .flat_map(|pipeline| &pipeline.sources)
            .copied();
        scanned.chain(self.looked_up_parents().map(|parent| parent.table))
    }
}
