//! Executes a DDL statement: submits the job, waits for it and reports the result to the client.

use ilmenite_alter::schema::build_table;
use ilmenite_alter::{
    AlterAction as Action, DdlError, DdlStatement, ForcePolicy, JobId, JobRequest, JobSettings, StepRole,
    VerifyLevel,
};
use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_error::{Error, Result, WarningLevel};
use ilmenite_executor::{ResultSink, StatementOutcome, StopReason};
use ilmenite_expr::SqlMode;
use ilmenite_parser::{AlterAction, CreateTable, Ddl};
use ilmenite_session::rowset::{RowSet, int_column};
use ilmenite_session::table_locks::renames_of;
use ilmenite_session::{SessionContext, Warnings};
use ilmenite_translate::{
    SessionSettings, TranslateContext, apply_settings, create_table, preceding_conversion, preceding_rebuild,
    preceding_sort, translate,
};
use ilmenite_types::{Datum, portable_zone_name};
use ilmenite_vars::Scope;

use super::deferred::{depends_on_definition, settings_for_job, wait_for_earlier_jobs};
use super::instant::{asks_for_instant, check_instant};
use super::privileges::check_ddl_privileges;
use super::programs::{run_program_ddl, translate_program};
use super::progress::{beside, follow, report};
use super::view::create_view;
use crate::regions::{new_table_of, pre_split};
use crate::temporary_tables::change::run_own;

/// Translates a DDL statement, submits its job and waits for it. With `ilmenite_ddl_async`, ALTER TABLE
/// returns the job id immediately. The caller has already committed the open transaction.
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
    if can_run_async(&request.statement)
        // A session that holds table locks never runs a job asynchronously. The job relies on those locks to
        // exclude writers, so the session must wait instead of writing concurrently.
        && !ctx.table_locks.hold()
        && &*ctx.variable("ilmenite_ddl_async", Scope::Any)? == "ON"
    {
        request.settings.session = None;
        let id = ctx.engine.ddl.submit(request).await?;
        let mut answer = RowSet::new(vec![int_column("JOB_ID")]);
        answer.rows.push(vec![Datum::Int(id)]);
        return answer.send(sink).await;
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
    if let Ddl::DropDatabase { name, .. } = ddl
        && ctx
            .database
            .as_deref()
            .is_some_and(|current| current.eq_ignore_ascii_case(name))
    {
        ctx.database = None;
        ctx.unreported.note_schema();
    }
    Ok(done(ctx, ddl))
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

/// Returns whether `ilmenite_ddl_async` applies to the statement.
fn can_run_async(statement: &DdlStatement) -> bool {
    match statement {
        // ADD FOREIGN KEY always runs synchronously, because clients expect the existing rows to have been
        // validated when the statement returns.
        DdlStatement::AlterTable { actions, .. } => !actions
            .iter()
            .any(|action| matches!(action, Action::AddForeignKey(_))),
        DdlStatement::AlterPartitions { .. } => true,
        _ => false,
    }
}

/// Builds a job's settings from the session and global variables.
pub(crate) fn job_settings(ctx: &SessionContext) -> Result<JobSettings> {
    let number = |name: &str| -> Result<u64> {
        let text = ctx.variable(name, Scope::Any)?;
        text.parse()
            .map_err(|_| Error::bug(format!("{name} is '{text}'")))
    };
    let globals = &ctx.engine.globals;
    // Global sort through object storage requires both distributed tasks (`tidb_enable_dist_task`) and fast
    // reorg (ingestion of sorted index entries). If either is off, each index is sorted locally.
    let through_storage = globals.flag("tidb_enable_dist_task") && globals.flag("tidb_ddl_enable_fast_reorg");
    let cloud_storage_uri = if through_storage {
        globals.get("tidb_cloud_storage_uri").to_string()
    } else {
        String::new()
    };
    Ok(JobSettings {
        concurrency: number("tidb_ddl_reorg_worker_cnt")? as u32,
        batch_size: number("tidb_ddl_reorg_batch_size")? as u32,
        max_write_speed_bytes: number("tidb_ddl_reorg_max_write_speed")?,
        cloud_storage_uri,
        verify: match &*globals.get("ilmenite_ddl_verify") {
            "sort" => VerifyLevel::Sort,
            "off" => VerifyLevel::Off,
            _ => VerifyLevel::Full,
        },
        service_scope: ctx.engine.catalog.task_scope(),
        session: Some(ctx.txn.session_id()),
        submitted_by: format!("{}@{}", ctx.user, ctx.host),
        by_administrator: ctx.is_administrator(),
        foreign_key_checks: ctx.vars.foreign_key_checks,
        time_zone: match &*ctx.variable("time_zone", Scope::Session)? {
            "SYSTEM" => portable_zone_name(&ctx.vars.time_zone),
            named => named.to_owned(),
        },
        truncates_fractions: ctx.vars.sql_mode.has(SqlMode::TIME_TRUNCATE_FRACTIONAL),
        is_strict: ctx.vars.sql_mode.is_strict(),
        forbids_zero_dates: ctx.vars.sql_mode.has(SqlMode::NO_ZERO_DATE),
        postpones: &*ctx.variable("ilmenite_ddl_postpone_publish", Scope::Any)? == "ON",
        announces: ctx.engine.webhook().is_some(),
        window: ctx.variable("ilmenite_ddl_window", Scope::Any)?.to_string(),
        manual_recovery: &*ctx.variable("ilmenite_ddl_manual_recovery", Scope::Any)? == "ON",
        shuffles: globals.flag("ilmenite_ddl_shuffle"),
        max_block_ms: number("ilmenite_ddl_max_block_ms")?,
        block_ceiling_ms: match ctx.vars.is_assigned(globals, "ilmenite_ddl_max_block_ms") {
            true => 0,
            false => number("ilmenite_ddl_block_ceiling_ms")?,
        },
        force: match number("ilmenite_ddl_force_after")? {
            0 => None,
            after_seconds => Some(ForcePolicy {
                after_seconds,
                only_user: ctx.kills_only(),
            }),
        },
        undo_seconds: number("ilmenite_ddl_undo_hours")? * 3600,
        lock_wait_seconds: Some(ctx.vars.table_lock_wait_timeout.as_secs()),
        origin: ctx.job_origin,
        session_settings: None,
        undoes: None,
        parent: ctx
            .txn
            .recorder
            .as_ref()
            .map(|recorder| (recorder.journal.run, StepRole::Statement)),
    })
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

/// Waits for a job that this session submitted. `locks` is true if the job only acquires or releases table
/// locks.
pub(crate) async fn wait_for_end(ctx: &mut SessionContext, id: JobId, locks: bool) -> Result<()> {
    let ddl = ctx.engine.ddl.clone();
    let following = Box::pin(follow(&ddl, id, &ctx.statement));
    let waited = beside(ddl.wait(id, &ctx.statement.cancel), following).await;
    // The session of a file is also killed when its job pauses or moves, and only the file's rollback cancels a step.
    let is_cancelled =
        || ctx.statement.stop_reason() == Some(StopReason::Killed) && ctx.txn.recorder.is_none();
    let outcome = match waited {
        Err(DdlError::Detached { .. }) if locks || is_cancelled() => {
            for (_, result) in ddl.cancel(&[id]).await {
                match result {
                    // If it is too late to cancel, the job will finish shortly anyway.
                    Ok(()) | Err(DdlError::CannotCancel { .. } | DdlError::CancelFinished { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            let never = tokio_util::sync::CancellationToken::new();
            ddl.wait(id, &never).await
        }
        other => other,
    };
    // Reload the schema so that this session's next statement sees the change or its rollback. If the reload
    // fails, still report the job's outcome. That is safe because the node rejects statements until it has
    // loaded the current schema.
    if let Err(error) = ctx.engine.catalog.refresh().await {
        ctx.warnings.warn(&error.into());
    }
    ctx.engine.summary.follow_schema(&ctx.engine.catalog.view());
    ctx.txn.note_job_commit();
    let outcome = outcome?;
    for warning in outcome.warnings {
        let level = match warning.code {
            _ if outcome.has_warnings => WarningLevel::Warning,
            ilmenite_error::code::cannot_undo_job
            | ilmenite_error::code::spatial_index_unused
            | ilmenite_error::code::unsupported_ddl => WarningLevel::Warning,
            _ => WarningLevel::Note,
        };
        ctx.warnings.push(level, warning.code, warning.message);
    }
    Ok(())
}
