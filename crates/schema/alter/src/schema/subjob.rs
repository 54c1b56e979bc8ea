//! Defines `SubJob`, one action of an ALTER TABLE after name resolution.

use ilmenite_catalog::{ColumnId, ColumnInfo, IndexId};
use ilmenite_types::FieldFlags;
use serde::{Deserialize, Serialize};

use super::resolve::ResolvedIds;
use crate::statement::{AlterAction, JobWarning};

/// One action of an ALTER TABLE, with its names resolved to ids.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SubJob {
    pub action: AlterAction,
    /// The index added, dropped, renamed or made (in)visible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index_id: Option<IndexId>,
    /// The column added, dropped or changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub column_id: Option<ColumnId>,
    /// The foreign key added or dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign_key_id: Option<i64>,
    /// The single-column indexes that are dropped together with a dropped column.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub index_ids: Vec<IndexId>,
    /// Set if this subjob is not a clause of the statement, but builds a hidden replacement (shadow copy) for
    /// a column or index that the statement changes. It holds the id of the original column or index.
    #[serde(rename = "stands_in_for", default, skip_serializing_if = "Option::is_none")]
    pub shadow_of: Option<i64>,
    /// Whether the dropped index is retained so that the drop can be undone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps: bool,
    /// Whether the publish step removes the dropped objects, because writers could not maintain them after it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drops_when_published: bool,
    /// Whether the action restores a column whose default must be evaluated for each row inserted since the drop.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fills_newer_rows: bool,
    /// Whether the added column has a DEFAULT that reads other columns, so that the job computes its value in
    /// every existing row.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fills_from_default: bool,
    /// Whether the job stores a number in the added AUTO_INCREMENT column of every row, instead of using the
    /// row ids as its values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fills_numbers: bool,
    /// The note to report if the action is skipped because of IF EXISTS or IF NOT EXISTS.
    #[serde(default)]
    pub skipped: Option<JobWarning>,
}

impl SubJob {
    pub(super) fn new(action: AlterAction, ids: ResolvedIds, skipped: Option<JobWarning>) -> Self {
        SubJob {
            action,
            index_id: ids.index_id,
            column_id: ids.column_id,
            foreign_key_id: ids.foreign_key_id,
            index_ids: ids.index_ids,
            shadow_of: None,
            keeps: false,
            drops_when_published: false,
            fills_newer_rows: false,
            fills_from_default: false,
            fills_numbers: false,
            skipped,
        }
    }

    /// Returns the indexes that this action drops permanently. An index that is retained for undo is not
    /// included.
    pub fn dropped_indexes(&self) -> impl Iterator<Item = IndexId> + '_ {
        let own = match self.action {
            AlterAction::DropIndex { .. } | AlterAction::DropPrimaryKey if !self.keeps => self.index_id,
            _ => None,
        };
        own.into_iter().chain(self.index_ids.iter().copied())
    }

    /// Returns the indexes that this action drops permanently or replaces with a shadow index.
    pub fn removed_indexes(&self) -> impl Iterator<Item = IndexId> + '_ {
        self.dropped_indexes()
            .chain(self.added_index().and(self.shadow_of))
    }

    /// Returns the column that this action drops or replaces with a shadow column, if any.
    pub fn removed_column(&self) -> Option<ColumnId> {
        self.dropped_column().or(self.added_column().and(self.shadow_of))
    }

    /// Returns the index that this action builds, if any.
    pub fn added_index(&self) -> Option<IndexId> {
        matches!(self.action, AlterAction::AddIndex(_))
            .then_some(self.index_id)
            .flatten()
    }

    pub fn adds_vector_index(&self) -> bool {
        self.index_id.is_some()
            && matches!(&self.action, AlterAction::AddIndex(spec) if spec.vector.is_some())
    }

    pub fn added_column(&self) -> Option<ColumnId> {
        matches!(self.action, AlterAction::AddColumn { .. })
            .then_some(self.column_id)
            .flatten()
    }

    /// Returns the AUTO_INCREMENT column that this action adds, if any. The table's row ids become that
    /// column's values.
    pub fn numbered_column(&self) -> Option<ColumnId> {
        self.new_numbered_column().and(self.column_id)
    }

    pub fn new_numbered_column(&self) -> Option<&ColumnInfo> {
        match &self.action {
            AlterAction::AddColumn { column, .. } if self.skipped.is_none() && !self.fills_numbers => {
                let is_auto_increment = column.field_type.flags.has(FieldFlags::AUTO_INCREMENT);
                is_auto_increment.then_some(&**column)
            }
            _ => None,
        }
    }

    pub fn added_foreign_key(&self) -> Option<i64> {
        matches!(self.action, AlterAction::AddForeignKey(_))
            .then_some(self.foreign_key_id)
            .flatten()
    }

    pub fn dropped_column(&self) -> Option<ColumnId> {
        matches!(self.action, AlterAction::DropColumn { .. })
            .then_some(self.column_id)
            .flatten()
    }
}
