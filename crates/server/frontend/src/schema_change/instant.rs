//! Enforces ALGORITHM=INSTANT, which makes a statement fail if it would read or write rows.

use ilmenite_alter::{AlterAction, DdlStatement, JobRequest};
use ilmenite_catalog::SchemaView;
use ilmenite_ddl::{ChangeWorkKind, Simulation};
use ilmenite_error::{Error, Result};
use ilmenite_parser::Ddl;
use ilmenite_session::Warnings;

pub(super) fn asks_for_instant(ddl: &Ddl) -> bool {
    matches!(ddl, Ddl::AlterTable { online, .. } if online.algorithm.as_deref() == Some("INSTANT"))
}

/// Refuses ALGORITHM=INSTANT for a change that reads or writes rows. Only a dry run can tell, because that can
/// depend on the stored row ids. The job reports any other error.
///
/// Only warns if the rows are needed to number zeros or to validate a virtual column, because released versions
/// did neither and therefore accepted the statement.
pub(super) async fn check_instant(
    simulation: &mut Simulation,
    request: &JobRequest,
    warnings: &mut Warnings,
) -> Result<()> {
    if matches!(
        simulation.work_kind(request).await,
        Ok(ChangeWorkKind::Schema) | Err(_)
    ) {
        return Ok(());
    }
    let error = Error::alter_not_supported_reason(
        "ALGORITHM=INSTANT",
        "Every row must be read or rewritten",
        "ALGORITHM=INPLACE",
    );
    let Some(remainder) = without_exempt_work(request, &simulation.schema()) else {
        return Err(error);
    };
    if !matches!(simulation.work_kind(&remainder).await, Ok(ChangeWorkKind::Schema)) {
        return Err(error);
    }
    warnings.warn(&error);
    Ok(())
}

/// Returns `request` without the numbering of an existing column, and without the new types and expressions of
/// virtual columns that have no index.
fn without_exempt_work(request: &JobRequest, schema: &SchemaView) -> Option<JobRequest> {
    let mut remainder = request.clone();
    let DdlStatement::AlterTable { table, actions } = &mut remainder.statement else {
        return None;
    };
    let table = schema.table(&table.schema.original, &table.table.original)?;
    for action in actions {
        action.withdraw_numbering();
        if let AlterAction::ModifyColumn { name, column, .. } = action
            && let Some(old) = table.column(&name.lower)
            && old.is_virtual()
            && column.is_virtual()
            && !table
                .indexes
                .iter()
                .flat_map(|index| &index.columns)
                .any(|part| part.offset == old.offset)
        {
            column.field_type = old.field_type.clone();
            column.generated = old.generated.clone();
        }
    }
    Some(remainder)
}
