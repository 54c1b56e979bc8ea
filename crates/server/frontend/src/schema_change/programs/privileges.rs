//! Privilege checks for CREATE, ALTER and DROP of stored programs.

use ilmenite_catalog::ViewSecurity;
use ilmenite_error::Result;
use ilmenite_parser::{ProgramDdl, ProgramKind, TableName};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;

use super::routines::routine_kind;
use crate::schema_change::privileges::{on_database, refuse_virtual};

/// Checks the privileges on the statement's objects. The DEFINER clause and the table of DROP TRIGGER are
/// checked when the statement is translated.
pub(crate) fn check_program_privileges(ctx: &SessionContext, ddl: &ProgramDdl) -> Result<()> {
    let in_database = |privilege, name: &TableName| on_database(ctx, privilege, ctx.database_of(name)?);
    let may_alter = |kind: ProgramKind, name: &TableName| {
        let (database, kind) = (ctx.database_of(name)?, routine_kind(kind));
        ctx.privileges
            .check_routine(Privilege::AlterRoutine, database, kind, &name.name)
    };
    match ddl {
        ProgramDdl::CreateRoutine(create) => in_database(Privilege::CreateRoutine, &create.name),
        ProgramDdl::CreateTrigger(create) => {
            let database = ctx.database_of(&create.name)?;
            refuse_virtual(ctx, database)?;
            ctx.check(Privilege::Trigger, database, &create.table.name)
        }
        ProgramDdl::CreateEvent(create) => in_database(Privilege::Event, &create.name),
        ProgramDdl::AlterEvent(alter) => {
            let mut names = std::iter::once(&alter.name).chain(&alter.rename_to);
            names.try_for_each(|name| in_database(Privilege::Event, name))
        }
        ProgramDdl::AlterRoutine {
            kind,
            name,
            characteristics,
        } => {
            may_alter(*kind, name)?;
            // A routine that changes to SQL SECURITY DEFINER gains its definer's privileges, so the statement
            // needs the same authority as naming that definer.
            let view = ctx.schema();
            match view.routine(ctx.database_of(name)?, routine_kind(*kind), &name.name) {
                Some(old)
                    if old.security == ViewSecurity::Invoker && characteristics.invoker == Some(false) =>
                {
                    ctx.check_definer(&old.context.definer)
                }
                _ => Ok(()),
            }
        }
        ProgramDdl::Drop { kind, name, .. } => match kind {
            ProgramKind::Procedure | ProgramKind::Function => may_alter(*kind, name),
            ProgramKind::Event => in_database(Privilege::Event, name),
            ProgramKind::Trigger => Ok(()),
        },
    }
}
