//! Running a schema change: submission, the wait, and what the client is told.

use std::sync::Arc;

use ilmenite_catalog::{ColumnInfo, SchemaView, TableInfo};
use ilmenite_ddl::schema::build_table;
use ilmenite_ddl::{AlterAction as Action, DdlError, DdlStatement, JobId, JobRequest, JobSettings, Verify};
use ilmenite_types::{Collation, DateFlags, Datum, offset_seconds};
use jiff::tz::TimeZone;

use super::create::create_table;
use super::progress::{beside, follow, report};
use super::rights::check_rights;
use super::view::create_view;
use super::{TranslateContext, translate};
use crate::context::{SessionContext, Warnings};
use crate::own_tables::run_own;
use crate::rowset::{RowSet, int_column};
use crate::table_locks::renames_of;
use crate::variables::Scope;
use ilmenite_error::WarningLevel;
use ilmenite_error::{Error, Result};
use ilmenite_executor::StopReason;
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_expr::SqlMode;
use ilmenite_parser::{AlterAction, CreateTable, Ddl};

/// Which irregular dates defaults may have.
pub(super) fn date_flags(mode: SqlMode) -> DateFlags {
    DateFlags {
        zero_date: !(mode.is_strict() && mode.has(SqlMode::NO_ZERO_DATE)),
        zero_in_date: !(mode.is_strict() && mode.has(SqlMode::NO_ZERO_IN_DATE)),
        invalid_dates: mode.has(SqlMode::ALLOW_INVALID_DATES),
    }
}

/// Translates, submits and waits; with `ilmenite_ddl_async`, changes of tables answer with their job's id at once. The transaction
/// before it has been committed.
pub(crate) async fn run(
    ctx: &mut SessionContext,
    ddl: &Ddl,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    check_rights(ctx, ddl)?;
    if let Some(outcome) = Box::pin(run_own(ctx, ddl)).await? {
        return Ok(outcome);
    }
    if let Ddl::CreateView(create) = ddl {
        let statement = create_view(ctx, create).await?;
        ctx.table_locks.check_ddl(&statement)?;
        submit_and_wait(ctx, statement).await?;
        return Ok(done(ctx, ddl));
    }
    let view = ctx.engine.catalog.view();
    let statement = translated(ctx, ddl)?;
    if let DdlStatement::AlterTable { table, actions } = &statement
        && actions.is_empty()
    {
        // Nothing that changes anything, but the table has to be there.
        let (schema, name) = (&table.schema.original, &table.table.original);
        return match view.table(schema, name) {
            Some(_) => Ok(done(ctx, ddl)),
            None => Err(Error::no_such_table(schema, name)),
        };
    }
    ctx.table_locks.check_ddl(&statement)?;
    if goes_on_alone(&statement)
        // A job takes its session's locks for its own: that session must not write meanwhile.
        && !ctx.table_locks.hold()
        && &*ctx.variable("ilmenite_ddl_async", Scope::Any)? == "ON"
    {
        let mut request = request(ctx, statement)?;
        request.settings.session = None;
        let id = ctx.engine.ddl.submit(request).await?;
        let mut answer = RowSet::new(vec![int_column("JOB_ID")]);
        answer.rows.push(vec![Datum::Int(id)]);
        return answer.send(sink).await;
    }
    let (running, renames) = (ctx.statement.clone(), renames_of(&statement));
    beside(Box::pin(submit_and_wait(ctx, statement)), report(&running, sink)).await?;
    ctx.table_locks.follow(&renames);
    if let Ddl::DropDatabase { name, .. } = ddl
        && ctx
            .database
            .as_deref()
            .is_some_and(|current| current.eq_ignore_ascii_case(name))
    {
        ctx.database = None;
    }
    Ok(done(ctx, ddl))
}

/// What `ddl` is to do, by the session's variables.
pub(crate) fn translated(ctx: &mut SessionContext, ddl: &Ddl) -> Result<DdlStatement> {
    with_warnings(ctx, |ctx, warnings| translate(ddl, ctx, warnings))
}

/// The table that CREATE TABLE … SELECT makes, with the columns that are selected.
pub(crate) fn table_with(
    ctx: &mut SessionContext,
    create: &CreateTable,
    selected: Vec<ColumnInfo>,
) -> Result<TableInfo> {
    let statement = with_warnings(ctx, |ctx, warnings| create_table(create, selected, ctx, warnings))?;
    match statement {
        DdlStatement::CreateTable(new) => Ok(build_table(&new)?),
        _ => Err(Error::bug("CREATE TABLE is something else")),
    }
}

fn with_warnings<T>(
    ctx: &mut SessionContext,
    work: impl FnOnce(&TranslateContext<'_>, &mut Warnings) -> Result<T>,
) -> Result<T> {
    let view = ctx.engine.catalog.view();
    let mut warnings = std::mem::take(&mut ctx.warnings);
    let result = in_context(ctx, &view, |translate_ctx| work(translate_ctx, &mut warnings));
    ctx.warnings = warnings;
    result
}

/// What the client is told: of a changed table, how many rows were copied, and that is none.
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

fn request(ctx: &SessionContext, statement: DdlStatement) -> Result<JobRequest> {
    Ok(JobRequest {
        query: ctx.statement.text.to_string(),
        settings: job_settings(ctx)?,
        statement,
    })
}

/// Returns whether `ilmenite_ddl_async` applies to the statement.
fn goes_on_alone(statement: &DdlStatement) -> bool {
    match statement {
        // Clients rely on waiting for the validation of a foreign key.
        DdlStatement::AlterTable { actions, .. } => !actions
            .iter()
            .any(|action| matches!(action, Action::AddForeignKey(_))),
        DdlStatement::AlterPartitions { .. } => true,
        _ => false,
    }
}

fn in_context<T>(
    ctx: &SessionContext,
    view: &Arc<SchemaView>,
    work: impl FnOnce(&TranslateContext<'_>) -> Result<T>,
) -> Result<T> {
    let server_collation = ctx.variable("collation_server", Scope::Session)?;
    let clustered_index = ctx.variable("tidb_enable_clustered_index", Scope::Session)?;
    work(&TranslateContext {
        database: ctx.database.as_deref(),
        view,
        own_tables: &ctx.own_tables,
        server_collation: Collation::by_name(&server_collation)
            .ok_or_else(|| Error::unknown_collation(&server_collation))?,
        utf8mb4_collation: ctx.vars.utf8mb4_collation,
        connection_collation: ctx.vars.collation_connection,
        dates: date_flags(ctx.vars.sql_mode),
        now: ctx.now(),
        time_zone: &ctx.vars.time_zone,
        clustered_index: &clustered_index,
        require_primary_key: ctx.vars.sql_require_primary_key,
        engine_substitution: !ctx.vars.sql_mode.has(SqlMode::NO_ENGINE_SUBSTITUTION),
    })
}

/// What variables say about how a job is to run.
pub(crate) fn job_settings(ctx: &SessionContext) -> Result<JobSettings> {
    let number = |name: &str| -> Result<u64> {
        let text = ctx.variable(name, Scope::Any)?;
        text.parse()
            .map_err(|_| Error::bug(format!("{name} is '{text}'")))
    };
    let globals = &ctx.engine.globals;
    // Object storage is used by distributed tasks, over sorted ingest: with either off, sorting is local.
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
            "sort" => Verify::Sort,
            "off" => Verify::Off,
            _ => Verify::Full,
        },
        service_scope: ctx.engine.catalog.service_scope(),
        session: Some(ctx.txn.session_id()),
        by_administrator: ctx.is_administrator(),
        foreign_key_checks: ctx.vars.foreign_key_checks,
        time_zone: match &*ctx.variable("time_zone", Scope::Session)? {
            "SYSTEM" => name_of_system_zone(&ctx.vars.time_zone),
            named => named.to_owned(),
        },
        postpones: &*ctx.variable("ilmenite_ddl_postpone_publish", Scope::Any)? == "ON",
        announces: ctx.engine.webhook().is_some(),
        window: ctx.variable("ilmenite_ddl_window", Scope::Any)?.to_string(),
        manual_recovery: &*ctx.variable("ilmenite_ddl_manual_recovery", Scope::Any)? == "ON",
        shuffles: globals.flag("ilmenite_ddl_shuffle"),
        undo_seconds: number("ilmenite_ddl_undo_hours")? * 3600,
        lock_wait_seconds: Some(ctx.vars.table_lock_wait_timeout.as_secs()),
    })
}

/// A name that means `zone` on every node. There is none if it changes its clocks, and `TZ` is a rule or /etc/localtime no link:
/// then each node goes by its own, `SYSTEM`.
fn name_of_system_zone(zone: &TimeZone) -> String {
    if let Some(name) = zone.iana_name() {
        return name.to_owned();
    }
    let epoch = jiff::Timestamp::UNIX_EPOCH;
    let east = zone.to_offset(epoch).seconds();
    let (sign, minutes) = (if east < 0 { '-' } else { '+' }, east.abs() / 60);
    let offset = format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60);
    let is_fixed = zone.following(epoch).next().is_none();
    if is_fixed && offset_seconds(&offset) == Some(east) {
        offset
    } else {
        "SYSTEM".to_owned()
    }
}

/// KILL ends the job and waits for its rollback; a client that is gone, or a server that stops, ends only the wait, unless
/// it is for a lock: that is of no use without the session.
pub(crate) async fn submit_and_wait(ctx: &mut SessionContext, statement: DdlStatement) -> Result<()> {
    ctx.statement.check()?;
    let locks = statement.is_about_locks();
    let id = ctx.engine.ddl.submit(request(ctx, statement)?).await?;
    wait_for_end(ctx, id, locks).await
}

/// Of a job of this session; `locks`: it is for nothing but its locks.
pub(crate) async fn wait_for_end(ctx: &mut SessionContext, id: JobId, locks: bool) -> Result<()> {
    let ddl = ctx.engine.ddl.clone();
    let following = Box::pin(follow(&ddl, id, &ctx.statement));
    let waited = beside(Box::pin(ddl.wait(id, &ctx.statement.cancel)), following).await;
    let outcome = match waited {
        Err(DdlError::Detached { .. })
            if locks || ctx.statement.stop_reason() == Some(StopReason::Killed) =>
        {
            for (_, result) in ddl.cancel(&[id]).await {
                match result {
                    // Too late to cancel: it ends by itself, and soon.
                    Ok(()) | Err(DdlError::CannotCancel { .. } | DdlError::CancelFinished { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            let never = tokio_util::sync::CancellationToken::new();
            ddl.wait(id, &never).await
        }
        other => other,
    };
    // What this session does next sees the change, or that it was undone.
    // A failure here must not replace the job's outcome. The node refuses statements until it has caught up.
    if let Err(error) = ctx.engine.catalog.refresh().await {
        ctx.warnings.warn(&error.into());
    }
    for warning in outcome?.warnings {
        ctx.warnings
            .push(WarningLevel::Note, warning.code, warning.message);
    }
    Ok(())
}
