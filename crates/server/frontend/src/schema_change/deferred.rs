//! Resolves a statement against the definitions that exist when its job starts.
//!
//! The session translates the statement at submission, to report errors early and to learn which tables the job
//! involves. The jobs before it may still change those tables, so the job translates its query again.

use ilmenite_alter::{DdlStatement, InvolvedObject};
use ilmenite_catalog::{Name, SchemaView};
use ilmenite_ddl::Job;
use ilmenite_error::{Error, Result, code};
use ilmenite_parser::Ddl;
use ilmenite_session::temporary_tables::TemporaryTables;
use ilmenite_session::{SessionContext, Warnings};
use ilmenite_translate::{SessionSettings, settings_in, translate};

/// Returns the settings with which a job can translate the session's statement `ddl` again. Returns `None` if
/// the translation depends on no definition. Also returns `None`, after the earlier jobs have finished, if the
/// statement's text does not reproduce it, as with a literal that is not valid UTF-8.
pub(super) async fn settings_for_job(ctx: &SessionContext, ddl: &Ddl) -> Result<Option<String>> {
    let reads_definitions = matches!(
        ddl,
        Ddl::AlterTable { .. } | Ddl::CreateIndex { .. } | Ddl::CreateTable(_) | Ddl::AlterDatabase { .. }
    );
    if !reads_definitions || ctx.job_origin.is_replicated() {
        return Ok(None);
    }
    let settings = SessionSettings::new(ctx)?;
    if settings
        .parse(&ctx.statement.text)
        .is_ok_and(|parsed| parsed == *ddl)
    {
        return serde_json::to_string(&settings)
            .map(Some)
            .map_err(|e| Error::bug(e.to_string()));
    }
    wait_for_earlier_jobs(ctx, ddl).await.map(|_| None)
}

/// Returns whether a job that changes the table could remove the cause of a translation's error.
pub(super) fn depends_on_definition(error: &Error) -> bool {
    [
        code::unknown_column,
        code::invalid_default,
        code::blob_cant_have_default,
        code::wrong_usage,
        code::primary_cant_have_null,
        code::not_partitioned,
    ]
    .contains(&error.code)
}

/// Waits for the jobs on the table that `ddl` alters, and returns whether there were any.
pub(super) async fn wait_for_earlier_jobs(ctx: &SessionContext, ddl: &Ddl) -> Result<bool> {
    // The jobs may be waiting for this session's table locks.
    let (Ddl::AlterTable { table, .. }, Ok(())) = (ddl, ctx.table_locks.check_none()) else {
        return Ok(false);
    };
    let table = InvolvedObject {
        schema: Name::new(ctx.database_of(table)?).lower,
        table: Some(Name::new(&table.name).lower),
    };
    let waiting = tokio::time::timeout(
        ctx.vars.table_lock_wait_timeout,
        ctx.engine.ddl.wait_for_jobs_on(&table),
    );
    ctx.statement
        .until_stopped(async { Ok(waiting.await.map_err(|_| Error::lock_wait_timeout())??) })
        .await
}

/// Translates the query of a job that is starting. `session` is the result of `settings_for_job`.
pub(super) fn resolve(job: &Job, session: &str, view: &SchemaView) -> ilmenite_alter::Result<DdlStatement> {
    let damaged = || Error::bug(format!("the session settings of job {} cannot be read", job.id));
    let settings: SessionSettings = serde_json::from_str(session).map_err(|_| damaged())?;
    let zone = ilmenite_types::time_zone(&job.time_zone).ok_or_else(damaged)?;
    let no_tables = TemporaryTables::default();
    let ctx = settings.context(view, &no_tables, &zone)?;
    // The session has already reported the warnings.
    let mut statement = translate(&settings.parse(&job.query)?, &ctx, &mut Warnings::default())?;
    for (new, submitted) in settings_in(&mut statement)
        .into_iter()
        .zip(settings_in(&mut job.statement.clone()))
    {
        std::mem::swap(new, submitted);
    }
    Ok(statement)
}
