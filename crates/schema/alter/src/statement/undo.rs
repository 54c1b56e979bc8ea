//! Marks a job as the undo of another job.

use ilmenite_catalog::{ColumnId, IndexId, Name};
use serde::{Deserialize, Serialize};

use crate::ids::JobId;

/// One clause of an undo that an earlier release has queued.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UndoRequest {
    pub job: JobId,
}

/// Marks a job as the undo of another job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UndoTarget {
    pub job: JobId,
    /// The rules of restored columns that are left out, each with the error that it caused.
    pub omitted: Vec<(ColumnRule, String)>,
    /// The identities that the publish step gives to the table's objects. The first step determines them.
    pub identities: RestoredIdentities,
}

impl UndoTarget {
    pub fn new(job: JobId) -> Self {
        UndoTarget {
            job,
            ..UndoTarget::default()
        }
    }

    /// Returns the error because of which `rule` is left out, if it is.
    pub fn omission_reason(&self, rule: ColumnRule) -> Option<&str> {
        let found = self.omitted.iter().find(|(omitted, _)| *omitted == rule);
        found.map(|(_, error)| error.as_str())
    }
}

/// A kind of rule that rows can come to violate while its column is dropped. No statement can correct such
/// rows, so the column must be able to return without the rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ColumnRule {
    UniqueOrCheck,
    ForeignKey,
    /// NOT NULL on a column whose type has no zero value.
    NotNull,
}

/// The results of an undo that no ALTER TABLE clause can express. Each object has its name and first id.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoredIdentities {
    /// All indexes, in their final order.
    pub indexes: Vec<(Name, IndexId)>,
    /// The first ids of the implicit foreign key indexes.
    pub implicit_indexes: Vec<IndexId>,
    pub checks: Vec<(Name, i64)>,
    pub foreign_keys: Vec<(Name, i64)>,
    /// The new value of `TableLineage::counter_job`.
    pub counter_job: JobId,
    /// The new value of `TableLineage::column_order`.
    pub column_order: Vec<(Option<IndexId>, ColumnId, ColumnId)>,
}
