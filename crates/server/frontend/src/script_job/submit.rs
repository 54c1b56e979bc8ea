//! Submits backfills and migration files.

use bytes::Bytes;
use ilmenite_alter::{DdlStatement, JobId, JobRequest, MigrationFile, Script, ScriptSubject, TableName};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::Name;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_formats::decode_script;
use ilmenite_parser::sql::{self, Expr};
use ilmenite_parser::{Batch, ParsedStatement};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::journal::SavedSession;
use ilmenite_session::rowset::{RowSet, int_column, text_column};
use ilmenite_session::statement::evaluate;
use ilmenite_types::Datum;
use ilmenite_vars::Scope;
use sha2::{Digest, Sha256};

use super::backfill_plan::BackfillPlan;
use crate::schema_change::{job_settings, submit, wait_for_end};

/// The limit of a job's text together with its session's variables, which one row of the store must hold.
const MAX_SOURCE_BYTES: usize = 4 << 20;
const MAX_NAME_CHARS: usize = 255;
/// The size of a file's batches, unless the user has set `tidb_ddl_reorg_batch_size`.
const FILE_BATCH_ROWS: u32 = 2000;

pub(super) fn refused(message: impl Into<String>) -> Error {
    Error::other(ErrorClass::User, message)
}

/// Returns a job's `Script::source`: the session as a line of JSON, and then the text.
pub(crate) fn source_of(ctx: &SessionContext, text: &[u8]) -> Result<Bytes> {
    let session =
        serde_json::to_vec(&SavedSession::new(ctx)?).map_err(|error| Error::bug(error.to_string()))?;
    let source = [&session[..], b"\n", text].concat();
    if source.len() > MAX_SOURCE_BYTES {
        return Err(refused(format!(
            "a job's SQL text and session variables may have {MAX_SOURCE_BYTES} bytes, but have {}; split the file",
            source.len()
        )));
    }
    Ok(source.into())
}

pub(super) fn parse_source(source: &Bytes) -> Result<(SavedSession, Bytes)> {
    let line_end = source.iter().position(|byte| *byte == b'\n');
    let parsed = line_end.and_then(|end| {
        Some((
            serde_json::from_slice(&source[..end]).ok()?,
            source.slice(end + 1..),
        ))
    });
    parsed.ok_or_else(|| Error::other(ErrorClass::Permanent, "the stored text of a job is damaged"))
}

/// Returns a statement's text as the client has sent it.
pub(super) fn exact_text(parsed: &ParsedStatement) -> Result<&[u8]> {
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
        () if !ctx.program_state.call_stack.is_empty() => "a stored program",
        () if ctx.txn.recorder.is_some() => "a migration file",
        () => return Ok(()),
    };
    Err(refused(format!(
        "{what} commits separately, so it cannot run in {place}"
    )))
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
    let plan = BackfillPlan::for_batch(ctx, batch).await?;
    plan.check_no_temporary_table()?;
    let subject = ScriptSubject::Backfill {
        table: TableName::new(&*plan.database, &plan.table.name.original),
        deletes: matches!(batch.statement, sql::Statement::Delete(_)),
    };
    let mut request = request(ctx, subject, parsed.text.to_string(), exact_text(parsed)?)?;
    request.settings.batch_size = batch.rows;
    let id = submit(ctx, request).await?;
    if &*ctx.variable("ilmenite_ddl_async", Scope::Any)? == "ON" {
        let mut answer = RowSet::new(vec![int_column("JOB_ID")]);
        answer.rows.push(vec![Datum::Int(id)]);
        return answer.send(sink).await;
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

/// Returns the checksum of a file, which does not depend on its line ends.
fn checksum(text: &[u8]) -> String {
    let mut hash = Sha256::new();
    for line in text.trim_ascii_end().split(|byte| *byte == b'\n') {
        hash.update(line.strip_suffix(b"\r").unwrap_or(line));
        hash.update(b"\n");
    }
    hex::encode(hash.finalize())
}

/// Runs ADMIN CHECK FILE, or with `applies` ADMIN APPLY FILE. Both return the file's state and its job.
pub(crate) async fn apply_file(
    ctx: &mut SessionContext,
    applies: bool,
    [name, text]: [&Expr; 2],
    after: Option<JobId>,
) -> Result<RowSet> {
    let database = ctx.database.clone().unwrap_or_default();
    ctx.check(Privilege::Alter, &database, "")?;
    let params = ctx.bound_params.clone();
    let (Datum::Bytes(name), Datum::Bytes(text)) = (
        evaluate(ctx, name, &params).await?,
        evaluate(ctx, text, &params).await?,
    ) else {
        return Err(Error::wrong_arguments("ADMIN APPLY FILE"));
    };
    let name = String::from_utf8(name.to_vec()).ok();
    let name = name.filter(|name| (1..=MAX_NAME_CHARS).contains(&name.chars().count()));
    let name = name.ok_or_else(|| {
        refused(format!(
            "a file's name must be text of 1 to {MAX_NAME_CHARS} characters"
        ))
    })?;
    let text = decode_script(&text).map_err(|error| refused(error.0))?;
    let file = MigrationFile {
        database: Name::new(database),
        checksum: checksum(&text),
        name,
        after,
    };
    let mut job = None;
    if applies {
        check_may_submit(ctx, "ADMIN APPLY FILE")?;
        let query = format!("ADMIN APPLY FILE '{}'", file.name.replace('\'', "''"));
        let mut request = request(ctx, ScriptSubject::File(file.clone()), query, &text)?;
        if request.settings.undo_seconds == 0 {
            return Err(refused(
                "a file cannot be rolled back while ilmenite_ddl_undo_hours is 0; set it to 1 or more",
            ));
        }
        if !ctx
            .vars
            .is_assigned(&ctx.engine.globals, "tidb_ddl_reorg_batch_size")
        {
            request.settings.batch_size = FILE_BATCH_ROWS;
        }
        job = Some(submit(ctx, request).await?);
    }
    let (state, job) = match ctx.engine.ddl.applied_file(&file).await? {
        Some(known) if known.checksum != file.checksum => ("edited", Some(known.job)),
        Some(known) if job.is_none_or(|job| job == known.job) => (known.state.as_str(), Some(known.job)),
        // The new job has already failed, which a wait for it reports.
        _ if applies => ("running", job),
        _ => ("pending", None),
    };
    let mut answer = RowSet::new(vec![int_column("JOB_ID"), text_column("STATE", 16)]);
    answer
        .rows
        .push(vec![job.map_or(Datum::Null, Datum::Int), Datum::text(state)]);
    Ok(answer)
}
