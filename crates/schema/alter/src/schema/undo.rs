//! Plans the statement that undoes a job.
//!
//! 1. When a job publishes an ALTER TABLE, `identities::track_identities` carries the identities of rebuilt
//!    objects over, and [`TableChange::new`] records the objects that differ before and after it.
//! 2. [`plan_undo`] makes a three-way merge of those two definitions and the current one (`merge`). An
//!    attribute that the job changed gets its old value, and every other attribute keeps its current value.
//! 3. The differences between the current and the merged definition become ordinary clauses (`columns`,
//!    `indexes`, `constraints`). The undo is therefore validated, logged and recorded like any other job.
//!
//! `renames` undoes RENAME TABLE, `partitions` a change of partitions, and `objects` any other ALTER.
//! `released` converts the records of earlier releases.

mod columns;
mod constraints;
mod identities;
mod indexes;
mod merge;
mod objects;
mod partitions;
mod released;
mod renames;
mod snapshot;

use ilmenite_catalog::{IndexInfo, SchemaView, TableId, TableInfo};

use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::statement::undo::{RenamedTable, RestoredIdentities, ReversibleChange, UndoTarget};
use crate::statement::{AlterAction, DdlStatement, IndexPart, IndexSpec, JobWarning, TableName};
pub use identities::track_identities;
pub use objects::ObjectDefinition;
pub use partitions::{PartitionExchange, PartitioningChange};
pub use renames::net_renames;
pub use snapshot::TableChange;

/// The statement that undoes a job in the current schema.
#[derive(Debug)]
pub struct UndoPlan {
    pub statement: DdlStatement,
    /// The objects that the undo renames or leaves out.
    pub warnings: Vec<JobWarning>,
    pub identities: RestoredIdentities,
}

impl From<DdlStatement> for UndoPlan {
    fn from(statement: DdlStatement) -> Self {
        UndoPlan {
            statement,
            warnings: Vec::new(),
            identities: RestoredIdentities::default(),
        }
    }
}

/// Plans the undo of `changes`, which a job on the table `table` has recorded. Fails with `CannotUndo` if a
/// later change conflicts with it. The planned statement has yet to be validated.
pub fn plan_undo(
    view: &SchemaView,
    target: &UndoTarget,
    table: TableId,
    changes: &[ReversibleChange],
) -> Result<UndoPlan> {
    match changes {
        [ReversibleChange::AlterTable(change)] => plan_alter(view, target, change),
        [ReversibleChange::Partitioning(change)] => change.plan(view, target.job),
        [ReversibleChange::Exchange(exchange)] => exchange.plan(view, target.job),
        [ReversibleChange::Object { before, after }] => objects::plan(view, target.job, before, after),
        [ReversibleChange::RenameTables(tables)] => renames::plan(view, target.job, tables),
        [ReversibleChange::RenameTable { from, to }] => {
            let (from, to) = (from.clone(), to.clone());
            renames::plan(view, target.job, &[RenamedTable { table, from, to }])
        }
        _ => {
            let (_, table) = find_table(view, target.job, table)?;
            plan_alter(
                view,
                target,
                &released::convert(view, target.job, table, changes)?,
            )
        }
    }
}

fn plan_alter(view: &SchemaView, target: &UndoTarget, change: &TableChange) -> Result<UndoPlan> {
    let (name, table) = find_table(view, target.job, change.table)?;
    let mut rename = None;
    if let Some((from, to)) = change
        .renamed
        .as_ref()
        .filter(|(from, to)| from != to && *from != name)
    {
        renames::check_name(target.job, &name, to)?;
        rename = Some(AlterAction::RenameTable(from.clone()));
    }
    merge::plan(view, target, (name, table), change, rename)
}

/// Returns the current name and definition of the table with the first id `table`, on which `job` ran.
fn find_table(view: &SchemaView, job: JobId, table: TableId) -> Result<(TableName, &TableInfo)> {
    let found = view.table_by_lineage(table);
    let Some((schema, table)) = found.and_then(|table| Some((view.schema_of(table.id)?, table))) else {
        return Err(refusal(
            job,
            "the table has since been dropped or truncated, or exchanged with a partition",
        ));
    };
    view.check_usable(table)?;
    if table.undone.has(job) {
        return Err(refusal(
            job,
            "it has already been undone, or its table has been exchanged since the job ran",
        ));
    }
    let name = TableName {
        schema: schema.name.clone(),
        table: table.name.clone(),
    };
    Ok((name, table))
}

fn refusal(id: JobId, reason: impl Into<String>) -> DdlError {
    let reason = reason.into();
    DdlError::CannotUndo { id, reason }
}

/// Returns the specification with which a statement would create this index.
pub fn spec_of(table: &TableInfo, index: &IndexInfo) -> Option<IndexSpec> {
    let parts = index.columns.iter().map(|part| {
        let column = table.columns.get(part.offset)?;
        let is_hidden = column.generated.hidden;
        Some(IndexPart {
            column: column.name.clone(),
            column_id: (!is_hidden).then_some(column.lineage()),
            length: u32::try_from(part.length).ok(),
            expression: is_hidden.then(|| column.generated.expression.clone()),
            descending: part.descending,
        })
    });
    Some(IndexSpec {
        name: Some(index.name.clone()),
        columns: parts.collect::<Option<_>>()?,
        unique: index.unique,
        primary: index.primary,
        invisible: index.invisible,
        comment: index.comment.clone(),
        if_not_exists: false,
        condition: Some(index.condition.clone()).filter(|condition| !condition.is_empty()),
        global: index.global.given,
        implicit: index.implicit,
        fulltext: index.fulltext.clone(),
        spatial: index.spatial,
    })
}
