//! Submits backfills and migration files.

use std::ops::ControlFlow;

use ilmenite_alter::{DdlStatement, JobId, JobRequest, MigrationFile, Script, ScriptSubject, TableName};
use ilmenite_catalog::Name;
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_formats::decode_script;
use ilmenite_migration_files::checksum;
use ilmenite_parser::sql::{self, Expr, walk_expressions};
use ilmenite_parser::{Batch, FileAction, ParsedStatement, parse_single};
use ilmenite_plan::Privilege;
use ilmenite_script::{BackfillKind, BackfillPlan, refused, source_of};
use ilmenite_session::SessionContext;
use ilmenite_session::jobs::{job_settings, runs_async, send_job_ids, wait_for_end};
use ilmenite_session::rowset::{RowSet, int_column, text_column};
use ilmenite_session::statement::evaluate;
use ilmenite_types::Datum;

use crate::schema_change::submit;

const MAX_NAME_CHARS: usize = 255;
/// The size of the batches of a file or an expiry, unless the user has set `tidb_ddl_reorg_batch_size`.
const DEFAULT_BATCH_ROWS: u32 = 2000;

pub(crate) fn default_batch_rows(ctx: &SessionContext) -> Result<u32> {
    match ctx
        .vars
        .is_assigned(&ctx.engine.globals, "tidb_ddl_reorg_batch_size")
    {
        true => Ok(job_settings(ctx)?.batch_size),
        false => Ok(DEFAULT_BATCH_ROWS),
    }
}

/// Returns a statement's text as the client has sent it.
fn exact_text(parsed: &ParsedStatement) -> Result<&[u8]> {
    match &parsed.as_sent {
        Some(sent) => Ok(sent),
        None if parsed.text.contains(char::REPLACEMENT_CHARACTER) && parsed.text.len() > 64 << 10 => Err(
            Error::not_supported_yet("binary literals in a BATCH statement of more than 64 KiB"),
        ),
        None => Ok(parsed.text.as_bytes()),
    }
}

/// Fails unless the session could wait for a job that runs in another session.
fn check_may_submit(ctx: &SessionContext, what: &str) -> Result<()> {
    ctx.check_writable()?;
    ctx.table_locks.check_none()?;
    let place = match () {
        () if ctx.txn.in_transaction() => "a transaction",
        () if ctx.txn.recorder.is_some() => "a migration file",
        () => return Ok(()),
    };
    Err(refused(format!(
        "{what} commits separately, so it cannot run in {place}"
    )))
}

/// Fails unless a BATCH statement of a stored program has the same meaning in the session of its job.
fn check_independent_of_program(ctx: &SessionContext, parsed: &ParsedStatement, batch: &Batch) -> Result<()> {
    let mut variable = None;
    walk_expressions(&batch.statement, &mut |expr| {
        if let Expr::Column(column) = expr
            && ctx
                .program_state
                .frame
                .find(column.table.as_deref(), &column.name)
                .is_some()
        {
            variable = Some(column.name.clone());
        }
        ControlFlow::Continue(())
    });
    if let Some(name) = variable {
        return Err(refused(format!(
            "BATCH runs in a session of its own, so it cannot read the variable {name}; copy it to @{name}"
        )));
    }
    match parse_single(exact_text(parsed)?, ctx.lex_mode())
        .is_ok_and(|again| again.statement == parsed.statement)
    {
        true => Ok(()),
        false => Err(refused(
            "the text of BATCH has another meaning outside this stored program; create the program with SET NAMES utf8mb4",
        )),
    }
}

fn request(ctx: &SessionContext, subject: ScriptSubject, query: String, text: &[u8]) -> Result<JobRequest> {
    let mut script = Box::new(Script::new(subject, ctx.users.account.clone()));
    script.source = source_of(ctx, text)?;
    let mut settings = job_settings(ctx)?;
    settings.session = None;
    Ok(JobRequest {
        statement: DdlStatement::Script(script),
        query,
        settings,
    })
}

/// Runs BATCH, and returns TiDB's result.
pub(crate) async fn run_batch(
    ctx: &mut SessionContext,
    parsed: &ParsedStatement,
    batch: &Batch,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    check_may_submit(ctx, "BATCH")?;
    if !ctx.program_state.call_stack.is_empty() {
        check_independent_of_program(ctx, parsed, batch)?;
    }
    let plan = BackfillPlan::for_batch(ctx, batch).await?;
    plan.check_no_temporary_table()?;
    let subject = ScriptSubject::Backfill {
        table: TableName::new(&*plan.database, &plan.table.name.original),
        deletes: matches!(batch.statement, sql::Statement::Delete(_)),
        inserts: plan.kind == BackfillKind::Insert,
    };
    let mut request = request(ctx, subject, parsed.text.to_string(), exact_text(parsed)?)?;
    request.settings.batch_size = batch.rows;
    let id = submit(ctx, request).await?;
    if runs_async(ctx)? {
        return send_job_ids(&[id], sink).await;
    }
    wait_for_end(ctx, id, false).await?;
    let job = ctx.engine.ddl.job_details(id).await?;
    let batches = job.and_then(|job| Some(job.statement.script()?.batches));
    let mut answer = RowSet::new(vec![int_column("number of jobs"), text_column("job status", 64)]);
    answer.rows.push(vec![
        Datum::Int(batches.unwrap_or(0) as i64),
        Datum::text("all succeeded"),
    ]);
    answer.send(sink).await
}

/// Returns the current database and the name of one of its files, if the user may change its history.
async fn file_name(ctx: &mut SessionContext, name: &Expr) -> Result<(Name, String)> {
    let (database, params) = (ctx.database.clone().unwrap_or_default(), ctx.bound_params.clone());
    ctx.check(Privilege::Alter, &database, "")?;
    let name = match evaluate(ctx, name, &params).await? {
        Datum::Bytes(name) => String::from_utf8(name.to_vec()).ok(),
        _ => None,
    };
    let name = name.filter(|name| (1..=MAX_NAME_CHARS).contains(&name.chars().count()));
    let name = name.ok_or_else(|| {
        refused(format!(
            "a file's name must be text of 1 to {MAX_NAME_CHARS} characters"
        ))
    })?;
    Ok((Name::new(database), name))
}

/// Runs ADMIN FORGET FILE.
pub(crate) async fn forget_file(ctx: &mut SessionContext, name: &Expr) -> Result<StatementOutcome> {
    let (database, name) = file_name(ctx, name).await?;
    check_may_submit(ctx, "ADMIN FORGET FILE")?;
    let was_listed = ctx.engine.ddl.forget_file(&database, &name).await?;
    if !was_listed {
        ctx.warnings.push(
            WarningLevel::Warning,
            code::unknown,
            format!("The history has no file {name}"),
        );
    }
    Ok(StatementOutcome {
        affected: was_listed.into(),
        ..StatementOutcome::default()
    })
}

/// Runs ADMIN APPLY FILE, ADMIN CHECK FILE or ADMIN RECORD FILE. Each returns the file's state and its job.
pub(crate) async fn file_statement(
    ctx: &mut SessionContext,
    action: FileAction,
    [name, text]: [&Expr; 2],
    after: Option<JobId>,
) -> Result<RowSet> {
    let ((database, name), params) = (file_name(ctx, name).await?, ctx.bound_params.clone());
    let Datum::Bytes(text) = evaluate(ctx, text, &params).await? else {
        return Err(Error::wrong_arguments("ADMIN APPLY FILE"));
    };
    let text = decode_script(&text).map_err(|error| refused(error.0))?;
    let file = MigrationFile {
        database,
        checksum: checksum(&text),
        name,
        after,
    };
    let mut job = None;
    if action == FileAction::Record {
        check_may_submit(ctx, "ADMIN RECORD FILE")?;
        ctx.engine
            .ddl
            .record_file(&file, &job_settings(ctx)?.submitted_by)
            .await?;
    } else if action == FileAction::Apply {
        check_may_submit(ctx, "ADMIN APPLY FILE")?;
        let query = format!("ADMIN APPLY FILE '{}'", file.name.replace('\'', "''"));
        let mut request = request(ctx, ScriptSubject::File(file.clone()), query, &text)?;
        if request.settings.undo_seconds == 0 {
            return Err(refused(
                "a file cannot be rolled back while ilmenite_ddl_undo_hours is 0; set it to 1 or more",
            ));
        }
        request.settings.batch_size = default_batch_rows(ctx)?;
        job = Some(submit(ctx, request).await?);
    }
    let (state, job) = match ctx.engine.ddl.applied_file(&file).await? {
        Some(known) if known.checksum != file.checksum => ("edited", Some(known.job)),
        Some(known) if job.is_none_or(|job| job == known.job) => (known.state.as_str(), Some(known.job)),
        // The new job has already failed, which a wait for it reports.
        _ if action == FileAction::Apply => ("running", job),
        _ => ("pending", None),
    };
    let mut answer = RowSet::new(vec![int_column("JOB_ID"), text_column("STATE", 16)]);
    answer.rows.push(vec![
        job.filter(|job| *job != 0).map_or(Datum::Null, Datum::Int),
        Datum::text(state),
    ]);
    Ok(answer)
}
