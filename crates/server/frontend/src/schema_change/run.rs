//! Executes a DDL statement: submits the job, waits for it and reports the result to the client.

use ilmenite_alter::schema::build_table;
use ilmenite_alter::{DdlStatement, JobId, JobRequest, StepRole};
use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_parser::{AlterAction, CreateTable, Ddl};
use ilmenite_session::jobs::{beside, job_settings, report, runs_async, send_job_ids, wait_for_end};
use ilmenite_session::table_locks::renames_of;
use ilmenite_session::{SessionContext, Warnings};
use ilmenite_translate::{
    SessionSettings, TranslateContext, apply_settings, create_table, preceding_conversion, preceding_rebuild,
    preceding_sort, translate,
};

use super::deferred::{depends_on_definition, settings_for_job, wait_for_earlier_jobs};
use super::instant::{asks_for_instant, check_instant};
use super::privileges::check_ddl_privileges;
use super::programs::{run_program_ddl, translate_program};
use super::view::create_view;
use crate::regions::{new_table_of, pre_split};
use crate::temporary_tables::change::run_own;

/// Translates a DDL statement, submits its job and waits for it. With `ilmenite_ddl_async`, it may
/// return the job id immediately. The caller has already committed the open transaction.
pub(crate) async fn run(
    ctx: &mut SessionContext,
    ddl: &Ddl,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    check_ddl_privileges(ctx, ddl)?;
    if let Some(outcome) = Box::pin(run_own(ctx, ddl)).await? {
        return Ok(outcome);
    }
    if let Ddl::Program(program) = ddl {
        Box::pin(run_program_ddl(ctx, program)).await?;
        return Ok(done(ctx, ddl));
    }
    if let Ddl::CreateView(create) = ddl {
        let statement = create_view(ctx, create).await?;
        ctx.table_locks.check_ddl(&statement)?;
        submit_and_wait(ctx, statement).await?;
        return Ok(done(ctx, ddl));
    }
    let session_settings = Box::pin(settings_for_job(ctx, ddl)).await?;
    let warnings = ctx.warnings.clone();
    let statement = match job_statement(ctx, ddl).await {
        Err(error) if depends_on_definition(&error) && Box::pin(wait_for_earlier_jobs(ctx, ddl)).await? => {
            ctx.warnings = warnings;
            job_statement(ctx, ddl).await?
        }
        translated => translated?,
    };
    if let DdlStatement::AlterTable { table, actions } = &statement
        && actions.is_empty()
    {
        // No clause changes anything, so no job is needed, but the table must still exist.
        let (schema, name) = (&table.schema.original, &table.table.original);
        return match ctx.schema().table(schema, name) {
            Some(_) => Ok(done(ctx, ddl)),
            None => Err(Error::no_such_table(schema, name)),
        };
    }
    ctx.table_locks.check_ddl(&statement)?;
    let mut request = request(ctx, statement)?;
    request.settings.session_settings = session_settings;
    let conversion = preceding_conversion(&ctx.schema(), &request, &ctx.vars.time_zone);
    if asks_for_instant(ddl) {
        check_instant(&mut ctx.engine.ddl.simulate().await?, &request).await?;
    }
    let rebuild = preceding_rebuild(&ctx.schema(), &request);
    for mut preceding in rebuild
        .into_iter()
        .chain(conversion)
        .chain(preceding_sort(&request))
    {
        preceding.settings.parent = request
            .settings
            .parent
            .map(|(run, _)| (run, StepRole::Preliminary));
        Box::pin(run_request(ctx, preceding)).await?;
    }
    if can_run_async(&request.statement) && runs_async(ctx)? {
        request.settings.session = None;
        let id = submit(ctx, request).await?;
        leave_dropped_database(ctx, ddl);
        return send_job_ids(&[id], sink).await;
    }
    let (running, renames) = (ctx.statement.clone(), renames_of(&request.statement));
    let new_table = new_table_of(&request.statement, &ctx.schema());
    beside(Box::pin(run_request(ctx, request)), report(&running, sink)).await?;
    if let Some(name) = new_table {
        Box::pin(pre_split(ctx, &name)).await;
    }
    if matches!(ddl, Ddl::DropTables { .. }) {
        ctx.table_locks.end_if_all_dropped(&ctx.engine.catalog.view());
    }
    ctx.table_locks.follow(&renames);
    leave_dropped_database(ctx, ddl);
    Ok(done(ctx, ddl))
}

fn leave_dropped_database(ctx: &mut SessionContext, ddl: &Ddl) {
    if let Ddl::DropDatabase { name, .. } = ddl
        && ctx
            .database
            .as_deref()
            .is_some_and(|current| current.eq_ignore_ascii_case(name))
    {
        ctx.database = None;
        ctx.unreported.note_schema();
    }
}

/// Translates a DDL statement into a request for the `ddl` crate, using the session's variables.
pub(crate) fn translated(ctx: &mut SessionContext, ddl: &Ddl) -> Result<DdlStatement> {
    with_warnings(ctx, |ctx, warnings| translate(ddl, ctx, warnings))
}

/// Translates any DDL statement for a job. Unlike `translated`, it can use the session to plan a view, to
/// evaluate an event's schedule, and to determine the settings of new FULLTEXT indexes.
pub(super) async fn job_statement(ctx: &mut SessionContext, ddl: &Ddl) -> Result<DdlStatement> {
    let mut statement = match ddl {
        Ddl::CreateView(create) => create_view(ctx, create).await?,
        Ddl::Program(program) => {
            DdlStatement::Program(Box::new(Box::pin(translate_program(ctx, program)).await?))
        }
        _ => translated(ctx, ddl)?,
    };
    // The replica needs these clauses of a table that a migration copies, because they affect later statements.
    if let (Ddl::CreateTable(create), DdlStatement::CreateTable(new)) = (ddl, &mut statement)
        && ctx.job_origin.is_replicated()
    {
        let tokens = ilmenite_parser::source_tokens(ctx.statement.text.as_bytes(), ctx.lex_mode());
        for (name, value) in ilmenite_replica::source_options(&create.options, &tokens) {
            new.table.set_option(name, value.as_deref());
        }
    }
    apply_settings(ctx, &mut statement).await?;
    Ok(statement)
}

/// Builds the table definition for CREATE TABLE … SELECT, including the `selected` columns.
pub(crate) async fn table_with(
    ctx: &mut SessionContext,
    create: &CreateTable,
    selected: Vec<ColumnInfo>,
) -> Result<TableInfo> {
    let mut statement = with_warnings(ctx, |ctx, warnings| create_table(create, selected, ctx, warnings))?;
    apply_settings(ctx, &mut statement).await?;
    match statement {
        DdlStatement::CreateTable(new) => Ok(build_table(&new)?),
        _ => Err(Error::bug(
            "CREATE TABLE was translated to an unexpected statement type",
        )),
    }
}

pub(super) fn with_warnings<T>(
    ctx: &mut SessionContext,
    work: impl FnOnce(&TranslateContext<'_>, &mut Warnings) -> Result<T>,
) -> Result<T> {
    let (view, settings) = (ctx.schema(), SessionSettings::new(ctx)?);
    work(
        &settings.context(&view, &ctx.temp_tables, &ctx.vars.time_zone)?,
        &mut ctx.warnings,
    )
}

/// Builds the OK response. For a table change it includes MySQL's count of copied rows, which is always
/// reported as zero.
fn done(ctx: &SessionContext, ddl: &Ddl) -> StatementOutcome {
    let changes_table = match ddl {
        Ddl::AlterTable { actions, .. } => !matches!(&actions[..], [AlterAction::RenameTable(_)]),
        Ddl::CreateIndex { .. } | Ddl::DropIndex { .. } => true,
        _ => false,
    };
    let warnings = ctx.warnings.count();
    StatementOutcome {
        info: match changes_table {
            true => format!("Records: 0  Duplicates: 0  Warnings: {warnings}"),
            false => String::new(),
        },
        ..StatementOutcome::default()
    }
}

pub(super) fn request(ctx: &SessionContext, statement: DdlStatement) -> Result<JobRequest> {
    Ok(JobRequest {
        query: ctx.statement.text.to_string(),
        settings: job_settings(ctx)?,
        statement,
    })
}

/// Returns whether `ilmenite_ddl_async` applies to the statement. One that creates an object waits, because the next
/// statements use the object. TRUNCATE TABLE waits, because it would remove the rows that they insert.
fn can_run_async(statement: &DdlStatement) -> bool {
    matches!(
        statement,
        DdlStatement::AlterTable { .. }
            | DdlStatement::AlterPartitions { .. }
            | DdlStatement::RenameTables { .. }
            | DdlStatement::DropDatabase { .. }
            | DdlStatement::DropTables { .. }
            | DdlStatement::DropViews { .. }
            | DdlStatement::DropSequences { .. }
    )
}

/// Submits a schema change job and waits for it to finish.
///
/// KILL cancels the job and waits for its rollback. A client disconnect or server shutdown ends only the
/// wait. A table lock job is the exception and is cancelled too, because a lock is useless without its
/// session.
pub(crate) async fn submit_and_wait(ctx: &mut SessionContext, statement: DdlStatement) -> Result<()> {
    let request = request(ctx, statement)?;
    Box::pin(run_request(ctx, request)).await
}

/// Submits a schema change job and waits for it, like `submit_and_wait`, but uses the job settings that the
/// caller put in `request`.
pub(crate) async fn run_request(ctx: &mut SessionContext, request: JobRequest) -> Result<()> {
    let locks = request.statement.changes_only_locks();
    let id = submit(ctx, request).await?;
    let earlier_commit = *ctx.txn.last_commit.get_mut();
    wait_for_end(ctx, id, locks).await?;
    if locks {
        // Table locks are not logged, so they need no acknowledgement from a replica.
        *ctx.txn.last_commit.get_mut() = earlier_commit;
    }
    Ok(())
}

/// Submits a job for which the session will wait.
pub(crate) async fn submit(ctx: &SessionContext, request: JobRequest) -> Result<JobId> {
    ctx.statement.check()?;
    ctx.statement
        .until_stopped(ilmenite_migrate::check_on_old_server(&ctx.engine, &request))
        .await?;
    Ok(ctx.engine.ddl.submit(request).await?)
}
