//! Marks a job as the undo of another job.

use ilmenite_catalog::{ColumnId, IndexId, Name};
use ilmenite_error::code;
use serde::{Deserialize, Serialize};

use crate::error::DdlError;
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
    /// The kinds of rule that restored columns return without, each with the error that it caused.
    pub omitted: Vec<(ColumnRule, String)>,
    /// The single indexes and constraints that restored columns return without, each with its error.
    pub omitted_objects: Vec<(RestoredObject, String)>,
    /// Whether the undo was submitted with `foreign_key_checks` on, even if it needs them off for a conversion.
    pub checks_foreign_keys: bool,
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

    /// Returns the error because of which `object` is left out, if it is.
    pub(crate) fn omission_reason_of(&self, object: RestoredObject) -> Option<&str> {
        let found = self
            .omitted_objects
            .iter()
            .find(|(omitted, _)| *omitted == object);
        found.map(|(_, error)| error.as_str())
    }

    /// Returns the target of a further attempt, which leaves out the rule whose violation caused `error`. `name`
    /// is the name of the violated index or constraint. Returns `None` if no rule can be left out.
    pub fn without_violated_rule(&self, error: &DdlError, name: &str) -> Option<UndoTarget> {
        let find = |objects: &[(Name, i64)]| {
            let found = objects.iter().find(|(known, _)| known.original == name);
            found.map(|(_, first_id)| *first_id)
        };
        let (mut next, identities) = (self.clone(), &self.identities);
        let object = match error.code() {
            code::duplicate_entry => RestoredObject::Index(find(&identities.indexes)?),
            code::check_violated => RestoredObject::Check(find(&identities.checks)?),
            code::no_referenced_row => RestoredObject::ForeignKey(find(&identities.foreign_keys)?),
            code::invalid_use_of_null if self.omission_reason(ColumnRule::NotNull).is_none() => {
                next.omitted.push((ColumnRule::NotNull, error.to_string()));
                return Some(next);
            }
            _ => return None,
        };
        next.omitted_objects.push((object, error.to_string()));
        self.omission_reason_of(object).is_none().then_some(next)
    }
}

/// An index or constraint that an undo restores, identified by its first id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoredObject {
    Index(IndexId),
    Check(i64),
    ForeignKey(i64),
}

/// A kind of rule that rows can come to violate while its column is dropped. No statement can correct such
/// rows, so the column must be able to return without the rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ColumnRule {
    /// Only undos that an earlier release has queued leave out this kind and the next as a whole.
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
