//! Enforces ALGORITHM=INSTANT, which makes a statement fail if it would read or write rows.

use ilmenite_alter::{AlterAction, DdlStatement, JobRequest};
use ilmenite_ddl::{ChangeWorkKind, Simulation};
use ilmenite_error::{Error, Result};
use ilmenite_parser::Ddl;

pub(super) fn asks_for_instant(ddl: &Ddl) -> bool {
    matches!(ddl, Ddl::AlterTable { online, .. } if online.algorithm.as_deref() == Some("INSTANT"))
}

/// Refuses ALGORITHM=INSTANT for a change that reads or writes rows. Only a dry run can tell, because that can
/// depend on the stored row ids. The job reports any other error.
pub(super) async fn check_instant(simulation: &mut Simulation, request: &JobRequest) -> Result<()> {
    // Even a job that finds no row to number has searched the rows.
    let numbers_rows = |action: &AlterAction| matches!(action, AlterAction::ModifyColumn { column, .. } if column.generated.pending_rules.numbers_nulls);
    let searches_rows = matches!(&request.statement, DdlStatement::AlterTable { actions, .. } if actions.iter().any(numbers_rows));
    match simulation.work_kind(request).await {
        Err(_) => Ok(()),
        Ok(ChangeWorkKind::Schema) if !searches_rows => Ok(()),
        Ok(_) => Err(Error::alter_not_supported_reason(
            "ALGORITHM=INSTANT",
            "Every row must be read or rewritten",
            "ALGORITHM=INPLACE",
        )),
    }
}
