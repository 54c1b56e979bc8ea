//! Decides whether a client may submit a job while tables follow a replication source.

use ilmenite_alter::{AlterAction, DdlError, DdlStatement, InvolvedObject, JobOrigin, Result};

/// The tables and databases that follow a replication source. A name may be followed before its object exists.
pub trait FollowedTables: Send + Sync {
    fn has_table(&self, database: &str, table: &str) -> bool;

    fn has_database(&self, database: &str) -> bool;
}

/// Returns the origin with which a client's statement runs, or fails if it would change a followed object.
pub(crate) fn admit(followed: &dyn FollowedTables, statement: &DdlStatement) -> Result<JobOrigin> {
    let mut involved = statement.involved_objects();
    match statement {
        _ if statement.changes_only_locks() => involved.clear(),
        // A rebuild leaves the definition as the source has it.
        DdlStatement::AlterTable { actions, .. }
            if matches!(actions[..], [AlterAction::RebuildIndex { .. }]) =>
        {
            involved.clear()
        }
        // The second table is only read.
        DdlStatement::CreateTableLike { .. } => involved.truncate(1),
        DdlStatement::RecoverTable { table: None, .. } => {
            return Err(DdlError::unsupported(
                "RECOVER TABLE BY JOB on a replica; name the table instead",
            ));
        }
        _ => {}
    }
    let is_followed = |object: &&InvolvedObject| match &object.table {
        Some(table) => followed.has_table(&object.schema, table),
        None => followed.has_database(&object.schema),
    };
    let Some(object) = involved.iter().find(is_followed) else {
        return Ok(JobOrigin::Client);
    };
    match (statement, &object.table) {
        (DdlStatement::AlterTable { actions, .. }, _) if actions.iter().all(may_be_local) => {
            Ok(JobOrigin::Local)
        }
        (_, Some(table)) if !table.is_empty() => {
            Err(followed_object_error(&format!("{}.{table}", object.schema)))
        }
        _ => Err(followed_object_error(&object.schema)),
    }
}

/// Returns whether the action can be a change to a local index or to retained data. The job's first step
/// makes the final decision.
fn may_be_local(action: &AlterAction) -> bool {
    match action {
        AlterAction::AddIndex(spec) => !spec.primary,
        AlterAction::DropIndex { .. }
        | AlterAction::RenameIndex { .. }
        | AlterAction::IndexVisibility { .. }
        | AlterAction::RestoreIndex { .. }
        | AlterAction::ForgetKept { .. } => true,
        _ => false,
    }
}

/// Returns the error for a client's change to the followed table or database `name`.
pub(crate) fn followed_object_error(name: &str) -> DdlError {
    DdlError::Expression {
        code: ilmenite_error::code::read_only_server,
        message: format!(
            "'{name}' follows a replication source, so only its local indexes can be added, changed or \
             dropped. Run the statement on the source, or preview it with EXPLAIN"
        ),
    }
}
