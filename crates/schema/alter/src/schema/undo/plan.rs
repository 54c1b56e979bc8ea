//! Defines the result of planning an undo, and the refusals that all kinds of undo share.

use ilmenite_catalog::{SchemaView, TableId, TableInfo};

use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::statement::undo::RestoredIdentities;
use crate::statement::{DdlStatement, JobWarning, TableName};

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

/// Returns the current name and definition of the table with the first id `table`, on which `job` ran.
pub(super) fn find_table(view: &SchemaView, job: JobId, table: TableId) -> Result<(TableName, &TableInfo)> {
    let found = view.table_by_lineage(table);
    let Some((schema, table)) = found.and_then(|table| Some((view.schema_of(table.id)?, table))) else {
        return Err(cannot_undo_error(
            job,
            "the table has since been dropped or truncated, or exchanged with a partition",
        ));
    };
    view.check_usable(table)?;
    if table.undone.has(job) {
        return Err(cannot_undo_error(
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

pub(super) fn cannot_undo_error(id: JobId, reason: impl Into<String>) -> DdlError {
    let reason = reason.into();
    DdlError::CannotUndo { id, reason }
}
