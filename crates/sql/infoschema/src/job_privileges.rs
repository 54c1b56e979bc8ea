//! Decides who may control a job: an account with SUPER, or with the privileges to make the job's change.
//!
//! The privileges are derived from the stored statement, because an undo has no SQL text of its own. They are
//! checked against the account's current grants, so a REVOKE also applies to jobs that the account submitted.

use ilmenite_alter::{
    AlterAction, DdlStatement, IndexSpec, JobId, PartitionChange, ProgramAction, ProgramChange,
    ScriptSubject, TableName,
};
use ilmenite_catalog::{Name, ProgramKind, RoutineKind, ViewSecurity};
use ilmenite_ddl::Job;
use ilmenite_error::Result;
use ilmenite_plan::Privilege::{self, Alter, Create, Drop, Index, Insert, References, Select};
use ilmenite_session::SessionContext;

use crate::job_visibility::{is_of_earlier_database, sees_object};

pub(crate) fn has_super(ctx: &SessionContext) -> bool {
    ctx.privileges.grants.has(Privilege::Super, "", "")
}

fn check_super(ctx: &SessionContext) -> Result<()> {
    ctx.check(Privilege::Super, "", "")
}

/// Checks that the user may wait for, pause, resume, complete and cancel the job. An undo must also pass
/// [`check_statement_privileges`]. A missing job gets the same error as a job that the user cannot see.
pub async fn check_job_control(ctx: &SessionContext, id: JobId) -> Result<()> {
    if has_super(ctx) {
        return Ok(());
    }
    match ctx.engine.ddl.job_details(id).await? {
        Some(job) => check_job(ctx, &job),
        None => check_super(ctx),
    }
}

/// Returns the job if it exists and the user may control it.
pub(crate) async fn controlled_job(ctx: &SessionContext, id: JobId) -> Result<Option<Job>> {
    let job = ctx.engine.ddl.job_details(id).await?;
    Ok(job.filter(|job| check_job(ctx, job).is_ok()))
}

fn check_job(ctx: &SessionContext, job: &Job) -> Result<()> {
    // Cancelling a job of the server or of a replication source could stop replication for every database.
    let is_of_client = !job.origin.is_replicated() && job.submitted_by.contains('@');
    if !is_of_client || is_of_earlier_database(ctx, job.id, &job.schema_name, job.schema_id) {
        return check_super(ctx);
    }
    check_statement_privileges(ctx, &job.statement)
}

/// Checks that the user has SUPER, or could make the statement's change with ordinary SQL.
pub fn check_statement_privileges(ctx: &SessionContext, statement: &DdlStatement) -> Result<()> {
    use DdlStatement as S;
    if has_super(ctx) {
        return Ok(());
    }
    let (database, subject) = statement.subject();
    let on_subject = |privileges: &[Privilege]| require(ctx, privileges, &database, &subject);
    match statement {
        S::CreateDatabase { .. } | S::CreateSequence { .. } => on_subject(&[Create]),
        S::AlterDatabase { .. } | S::AlterSequence { .. } => on_subject(&[Alter]),
        S::DropDatabase { .. } | S::TruncateTable { .. } => on_subject(&[Drop]),
        S::CreateTable(create) => {
            on_subject(&[Create])?;
            let child = TableName::new(&database, &subject);
            create
                .foreign_keys
                .iter()
                .try_for_each(|key| check_parent(ctx, &child, &key.ref_schema, &key.ref_table))
        }
        S::CreateTableLike { like, .. } => on_subject(&[Create]).and(on_table(ctx, &[Select], like)),
        S::CreateView(create) if create.replace || create.alter => {
            on_subject(&[Privilege::CreateView, Drop])?;
            create
                .view
                .view
                .iter()
                .try_for_each(|view| ctx.check_definer(&view.definer))
        }
        S::CreateView(_) => on_subject(&[Privilege::CreateView]),
        S::DropTables { tables, .. }
        | S::DropViews { views: tables, .. }
        | S::DropSequences {
            sequences: tables, ..
        } => tables.iter().try_for_each(|table| on_table(ctx, &[Drop], table)),
        S::Program(change) => check_program(ctx, change),
        // An import holds the credentials of its submitter, so no other account could make the same change.
        S::ImportInto(import) if import.user == ctx.users.account => on_subject(&[Insert]),
        // A script runs with its submitter's privileges, and its undo can restore rows of any table that it changed.
        S::Script(script) if script.account == ctx.users.account => match &script.subject {
            ScriptSubject::Backfill { deletes: true, .. } => on_subject(&[Privilege::Delete]),
            ScriptSubject::Backfill { inserts: true, .. } => on_subject(&[Insert]),
            ScriptSubject::Backfill { .. } => on_subject(&[Privilege::Update]),
            ScriptSubject::File(_) | ScriptSubject::Expiry { .. } => on_subject(&[Alter]),
        },
        S::Registered(job) if job.account == ctx.users.account => {
            let privilege = Privilege::parse(&job.description.privilege).unwrap_or(Privilege::Super);
            ctx.check(privilege, &database, &subject)
        }
        S::RecoverTable {
            table: Some(table),
            to,
            ..
        } => check_rename(ctx, table, to.as_ref().unwrap_or(table)),
        S::RecoverDatabase { name, .. } => {
            on_subject(&[Create, Insert]).and(require(ctx, &[Alter, Drop], &name.original, ""))
        }
        S::RenameTables { renames, .. } => renames
            .iter()
            .try_for_each(|(from, to)| check_rename(ctx, from, to)),
        S::AlterPartitions { table, change, .. } => match change {
            PartitionChange::Drop(_) | PartitionChange::Truncate(_) => on_subject(&[Alter, Drop]),
            PartitionChange::Exchange { with, .. } => [table, with]
                .into_iter()
                .try_for_each(|table| on_table(ctx, &[Alter, Insert, Create, Drop], table)),
            _ => on_subject(&[Alter]),
        },
        S::AlterTable { table, actions, .. } => actions
            .iter()
            .try_for_each(|action| check_action(ctx, table, action)),
        _ => check_super(ctx),
    }
}

fn check_program(ctx: &SessionContext, change: &ProgramChange) -> Result<()> {
    use Privilege::{AlterRoutine, CreateRoutine, Event, Trigger};
    use ProgramAction as A;
    let database = &change.schema.original;
    let on_database = |privilege| require(ctx, &[privilege], database, "");
    let on_routine = |kind, name: &Name| {
        ctx.privileges
            .check_routine(AlterRoutine, database, kind, &name.original)
            .or_else(|_| on_database(AlterRoutine))
    };
    match &change.action {
        A::CreateTrigger { table, .. } | A::DropTrigger { table, .. } => {
            require(ctx, &[Trigger], database, &table.original)
        }
        A::CreateRoutine { .. } => on_database(CreateRoutine),
        A::AlterRoutine {
            kind, name, security, ..
        } => {
            on_routine(*kind, name)?;
            // A routine that changes to SQL SECURITY DEFINER gains its definer's privileges.
            let view = ctx.engine.catalog.view();
            match view.routine(database, *kind, &name.original) {
                Some(now)
                    if now.security == ViewSecurity::Invoker && *security == Some(ViewSecurity::Definer) =>
                {
                    ctx.check_definer(&now.context.definer)
                }
                _ => Ok(()),
            }
        }
        A::Drop {
            kind: ProgramKind::Procedure,
            name,
            ..
        } => on_routine(RoutineKind::Procedure, name),
        A::Drop {
            kind: ProgramKind::Function,
            name,
            ..
        } => on_routine(RoutineKind::Function, name),
        A::AlterEvent { change, .. } => {
            on_database(Event).and(ctx.check_definer(&change.context.definer))?;
            change
                .rename
                .iter()
                .try_for_each(|to| require(ctx, &[Event], &to.schema.original, ""))
        }
        A::CreateEvent { .. } | A::CompleteEvent { .. } | A::Drop { .. } => on_database(Event),
    }
}

fn check_action(ctx: &SessionContext, table: &TableName, action: &AlterAction) -> Result<()> {
    if let Some(to) = action.new_name() {
        check_rename(ctx, table, to)?;
    }
    match action {
        AlterAction::AddIndex(index) => check_new_index(ctx, table, index),
        AlterAction::DropIndex { .. } | AlterAction::DropPrimaryKey => check_index_change(ctx, table),
        AlterAction::RestoreIndex { id, .. } => {
            check_index_change(ctx, table)?;
            let view = ctx.engine.catalog.view();
            let found = view.table(&table.schema.lower, &table.table.lower);
            let mut retained = found.into_iter().flat_map(|table| &table.retained_indexes);
            match retained.any(|one| one.index.id == *id && !one.index.condition.is_empty()) {
                true => on_table(ctx, &[Select], table),
                false => Ok(()),
            }
        }
        AlterAction::AddForeignKey(key) => {
            on_table(ctx, &[Alter], table).and(check_parent(ctx, table, &key.ref_schema, &key.ref_table))
        }
        AlterAction::SetExpiry(change) if change.lifetime.is_some() || change.is_enabled == Some(true) => {
            on_table(ctx, &[Alter, Select, Privilege::Delete], table)
        }
        _ => on_table(ctx, &[Alter], table),
    }
}

/// Accepts the privilege of either spelling of the change: CREATE or DROP INDEX, or ALTER TABLE.
fn check_index_change(ctx: &SessionContext, table: &TableName) -> Result<()> {
    on_table(ctx, &[Index], table).or_else(|_| on_table(ctx, &[Alter], table))
}

fn check_new_index(ctx: &SessionContext, table: &TableName, index: &IndexSpec) -> Result<()> {
    match index.primary {
        true => on_table(ctx, &[Alter], table)?,
        false => check_index_change(ctx, table)?,
    }
    match index.condition {
        Some(_) => on_table(ctx, &[Select], table),
        None => Ok(()),
    }
}

fn check_parent(ctx: &SessionContext, child: &TableName, database: &Name, parent: &Name) -> Result<()> {
    match child.schema.lower == database.lower && child.table.lower == parent.lower {
        true => Ok(()),
        false => require(ctx, &[References], &database.original, &parent.original),
    }
}

fn check_rename(ctx: &SessionContext, from: &TableName, to: &TableName) -> Result<()> {
    on_table(ctx, &[Alter, Drop], from).and(on_table(ctx, &[Create, Insert], to))
}

fn on_table(ctx: &SessionContext, privileges: &[Privilege], name: &TableName) -> Result<()> {
    require(ctx, privileges, &name.schema.original, &name.table.original)
}

fn require(ctx: &SessionContext, privileges: &[Privilege], database: &str, table: &str) -> Result<()> {
    let checked = privileges
        .iter()
        .try_for_each(|privilege| ctx.check(*privilege, database, table));
    // The user gave only a job id, so the error must not reveal the name of a hidden object.
    match checked {
        Err(_) if !sees_object(ctx, database, table) => check_super(ctx),
        checked => checked,
    }
}
