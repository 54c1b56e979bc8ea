//! The stored records from which a job is undone, and the marker of the job that undoes it.

use ilmenite_catalog::{CheckInfo, ColumnId, ColumnInfo, IndexId, Name, TableId};
use serde::{Deserialize, Serialize};

use super::{IndexSpec, TableName};
use crate::ids::JobId;
use crate::schema::{ObjectDefinition, PartitionExchange, PartitioningChange, TableChange};

/// A change that a job made and that can be undone. Only earlier releases write the variants from `AddIndex`
/// on, one for each clause.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReversibleChange {
    /// All clauses of an ALTER TABLE.
    AlterTable(Box<TableChange>),
    /// The net effect of a RENAME TABLE.
    RenameTables(Vec<RenamedTable>),
    Partitioning(PartitioningChange),
    Exchange(PartitionExchange),
    Object {
        before: ObjectDefinition,
        after: ObjectDefinition,
    },
    AddIndex(IndexId),
    DropIndex(IndexId, Box<IndexSpec>),
    RenameIndex {
        id: IndexId,
        from: Name,
        to: Name,
    },
    /// A change of an index's visibility. `from` and `to` are `true` for invisible.
    IndexVisibility {
        id: IndexId,
        from: bool,
        to: bool,
    },
    Default {
        column: ColumnId,
        from: ColumnDefault,
        to: ColumnDefault,
    },
    RenameTable {
        from: TableName,
        to: TableName,
    },
    DropColumn {
        column: Box<ColumnInfo>,
        /// The lineages of the columns that preceded the dropped column, nearest first.
        after: Vec<ColumnId>,
    },
    /// A CHECK constraint that was dropped together with its only column.
    DropCheck(Box<CheckInfo>),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RenamedTable {
    /// The table's first id.
    pub table: TableId,
    pub from: TableName,
    pub to: TableName,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnDefault {
    pub value: Option<String>,
    pub is_expr: bool,
    /// Whether the column has no default at all, as opposed to DEFAULT NULL. It applies only if `value` is
    /// `None`.
    pub is_missing: bool,
}

/// One clause of an undo that an earlier release has queued.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UndoRequest {
    pub job: JobId,
    pub table: TableId,
    pub change: ReversibleChange,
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
    pub fn omits(&self, rule: ColumnRule) -> Option<&str> {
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
}
