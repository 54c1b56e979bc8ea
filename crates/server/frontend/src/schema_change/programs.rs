//! Translates and runs CREATE, ALTER and DROP of stored programs.
//!
//! A body is compiled to find its errors, but only its text is stored. As in MySQL, the tables and routines
//! that a body names need not exist yet.
//!
//! - `privileges`: the privileges that each statement requires.
//! - `routines`, `triggers`, `events`: the definition of each kind of program.
//! - `definition`: the checks and settings that all kinds have in common.

mod definition;
mod events;
mod privileges;
mod routines;
mod triggers;

use ilmenite_alter::{DdlStatement, ProgramAction, ProgramChange};
use ilmenite_catalog::{self as catalog, Name, RoutineKind};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{ProgramDdl, ProgramKind, TableName};
use ilmenite_session::SessionContext;

use super::run::submit_and_wait;
use crate::accounts::routine_grants::GrantedRoutine;

pub(super) use privileges::check_program_privileges;
pub(crate) use routines::routine_kind;

/// Runs a statement whose privileges have been checked.
pub(super) async fn run_program_ddl(ctx: &mut SessionContext, ddl: &ProgramDdl) -> Result<()> {
    let change = translate_program(ctx, ddl).await?;
    // An expression in an event's schedule may have started a transaction.
    ctx.txn.commit().await?;
    let statement = DdlStatement::Program(Box::new(change.clone()));
    if creates_expired_event(ctx, &statement) {
        return Ok(());
    }
    ctx.table_locks.check_ddl(&statement)?;
    submit_and_wait(ctx, statement).await?;
    update_automatic_grants(ctx, &change).await
}

/// Returns whether the statement creates an event that would be dropped immediately, and adds the note if so.
pub(super) fn creates_expired_event(ctx: &mut SessionContext, statement: &DdlStatement) -> bool {
    if let DdlStatement::Program(change) = statement
        && let ProgramAction::CreateEvent { event, .. } = &change.action
        && !event.preserve
        && event.schedule.has_ended(ctx.now().as_second())
    {
        ctx.warnings.note(&Error::event_created_in_past());
        return true;
    }
    false
}

/// Applies `automatic_sp_privileges` after a routine has been created or dropped.
async fn update_automatic_grants(ctx: &mut SessionContext, change: &ProgramChange) -> Result<()> {
    let (database, name) = (&*change.schema.lower, &*change.name().lower);
    let granted = |kind| GrantedRoutine { database, kind, name };
    match &change.action {
        ProgramAction::CreateRoutine { routine, .. } => {
            // With IF NOT EXISTS, the stored routine may be an older one, which must not become accessible.
            let stored = ctx
                .engine
                .catalog
                .view()
                .routine(database, routine.kind, name)
                .cloned();
            if stored.is_some_and(|stored| stored.context == routine.context) {
                granted(routine.kind).grant_to_creator(ctx).await?;
            }
            Ok(())
        }
        ProgramAction::Drop { kind, .. } => match kind {
            catalog::ProgramKind::Procedure => granted(RoutineKind::Procedure).revoke_from_all(ctx).await,
            catalog::ProgramKind::Function => granted(RoutineKind::Function).revoke_from_all(ctx).await,
            catalog::ProgramKind::Event => Ok(()),
        },
        _ => Ok(()),
    }
}

/// Returns the note with which DROP … IF EXISTS ends if its program does not exist. Such a statement changes
/// nothing, so it needs no job, privilege or current database, and also works on a read-only server.
pub(crate) fn nothing_to_drop(ctx: &SessionContext, ddl: &ProgramDdl) -> Option<Error> {
    let ProgramDdl::Drop {
        kind,
        name,
        if_exists: true,
    } = ddl
    else {
        return None;
    };
    let (view, database) = (ctx.schema(), ctx.database_of(name).unwrap_or(""));
    let exists = match database_program_kind(*kind) {
        Some(kind) => view.program(database, kind, &name.name).is_some(),
        None => view.trigger(database, &name.name).is_some(),
    };
    (!exists).then(|| match kind {
        ProgramKind::Trigger => Error::no_such_trigger(),
        ProgramKind::Event => Error::does_not_exist("Event", &name.name),
        _ if database.is_empty() => Error::does_not_exist(kind.as_str(), &name.name),
        _ => Error::does_not_exist(kind.as_str(), format!("{database}.{}", name.name)),
    })
}

/// Returns the catalog's name for a kind of program, or `None` for a trigger.
fn database_program_kind(kind: ProgramKind) -> Option<catalog::ProgramKind> {
    match kind {
        ProgramKind::Procedure | ProgramKind::Function => Some(routine_kind(kind).into()),
        ProgramKind::Event => Some(catalog::ProgramKind::Event),
        ProgramKind::Trigger => None,
    }
}

/// Validates a statement, and translates it into a request for the `ddl` crate.
pub(super) async fn translate_program(ctx: &mut SessionContext, ddl: &ProgramDdl) -> Result<ProgramChange> {
    let name: &TableName = match ddl {
        ProgramDdl::CreateRoutine(create) => &create.name,
        ProgramDdl::CreateTrigger(create) => &create.name,
        ProgramDdl::CreateEvent(create) => &create.name,
        ProgramDdl::AlterEvent(alter) => &alter.name,
        ProgramDdl::AlterRoutine { name, .. } | ProgramDdl::Drop { name, .. } => name,
    };
    let database = &ctx.database_of(name)?.to_owned();
    let references = definition::check_body(ctx, database, ddl)?;
    let action = match ddl {
        ProgramDdl::CreateRoutine(create) => routines::create(ctx, database, create)?,
        ProgramDdl::CreateTrigger(create) => triggers::create(ctx, database, create, references.as_ref())?,
        ProgramDdl::CreateEvent(create) => events::create(ctx, database, create).await?,
        ProgramDdl::AlterEvent(alter) => events::alter(ctx, database, alter).await?,
        ProgramDdl::AlterRoutine {
            kind,
            characteristics,
            ..
        } => routines::alter(routine_kind(*kind), &name.name, characteristics)?,
        ProgramDdl::Drop { kind, if_exists, .. } => match database_program_kind(*kind) {
            Some(kind) => ProgramAction::Drop {
                kind,
                name: Name::new(&name.name),
                if_exists: *if_exists,
            },
            None => triggers::drop(ctx, database, &name.name, *if_exists)?,
        },
    };
    Ok(ProgramChange {
        schema: Name::new(database),
        action,
    })
}
