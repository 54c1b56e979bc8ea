//! Executes IMPORT INTO: validates the statement and submits its job. `ilmenite_import` reads the files.
//!
//! - `source` stages a query's rows or a client's upload as files.
//! - `options` determines the files' format and the format options.
//! - `explain` builds the output of EXPLAIN IMPORT INTO.

mod explain;
mod options;
mod source;

use std::ops::ControlFlow;

use ilmenite_alter::{
    DdlError, DdlStatement, ImportInto as Import, JobId, JobRequest, JobSettings, SourceFile, TableName,
    VerifyLevel,
};
use ilmenite_base::redact::redact_uri;
use ilmenite_base::{ErrorClass, JsonCodec};
use ilmenite_catalog::{TriggerEvent, TriggerInfo};
use ilmenite_ddl::{ImportPreview, ImportRowSample};
use ilmenite_error::{Error, Result, code};
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_explain::preview::{PreviewRow, blocker_rows};
use ilmenite_import::{
    ImportFilePreview, ImportReadSettings, find_files, infer_columns, local_path, split_files,
};
use ilmenite_infoschema::show::import_jobs;
use ilmenite_parser::sql::{Expr, walk_expressions};
use ilmenite_parser::{ImportInto, ImportSource, LoadData, LoadTarget, OnDuplicate};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::jobs::{job_settings, option_value, runs_async, wait_for_end};
use ilmenite_session::scratch::StatementTempDir;
use ilmenite_types::identifier;
use ilmenite_vars::Scope;

use crate::load::plan_for_import;
use crate::server_files::check_file;

pub(crate) use explain::explained;
use options::{format_of, specified_options};
pub(crate) use source::receive;

/// The privileges that IMPORT INTO requires on the target table.
const NEEDED: [Privilege; 5] = [
    Privilege::Select,
    Privilege::Insert,
    Privilege::Update,
    Privilege::Delete,
    Privilege::Alter,
];
/// The target number of parts into which the source files are split. The size of a part is clamped to
/// `PART_BYTES`.
const PARTS: u64 = 64;
const PART_BYTES: std::ops::Range<u64> = 32 << 20..1 << 30;
/// The maximum number of parts, because each part is a stored subtask row. Parts grow beyond `PART_BYTES` to
/// stay within this limit.
const MAX_PARTS: u64 = 10_000;

/// Executes IMPORT INTO. Like any DDL statement, it first commits the open transaction.
pub async fn import_into(
    ctx: &mut SessionContext,
    import: &ImportInto,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    ctx.check_writable()?;
    if import.infers_table {
        return Err(Error::import_option_unsupported(
            "infer_table",
            "IMPORT INTO without EXPLAIN",
        ));
    }
    ctx.txn.commit().await?;
    let (load, job, scratch) = open_source(ctx, import, sink).await?;
    let id = submit(ctx, import, load, job, job_settings(ctx)?).await?;
    // Staged files last only as long as the statement.
    let is_detached = import.detached || (scratch.is_none() && runs_async(ctx)?);
    if !is_detached {
        wait_for_end(ctx, id, scratch.is_some()).await?;
    }
    if matches!(import.source, ImportSource::Client) {
        // After uploading a local file, drivers accept only a single OK packet and no result set.
        let (row, _) = ilmenite_infoschema::show::find_import_job(ctx, id).await?;
        return Ok(StatementOutcome {
            affected: row.row_count,
            ..StatementOutcome::default()
        });
    }
    import_jobs(ctx, Some(id)).await?.send(sink).await
}

/// Samples the first rows of the files and previews the import. An error in the sampled rows does not fail
/// the call. It is added to `refusals`, the preview's list of reasons why the import would fail.
pub(crate) async fn look(
    ctx: &SessionContext,
    request: &JobRequest,
    file: &mut ImportFilePreview,
) -> Result<ImportPreview> {
    let (job, cancel) = (request.statement.as_import()?, &ctx.statement.cancel);
    let (first, wrong) = match ctx.engine.importer.first_rows(job, false, file, cancel).await {
        Ok(first) => (first, None),
        Err(error) if error.class() == ErrorClass::User => (ImportRowSample::default(), Some(error)),
        Err(error) => return Err(error),
    };
    ctx.statement.check()?;
    let mut preview = foresee(ctx, request, &first).await?;
    preview.errors.extend(wrong.map(ilmenite_alter::DdlError::from));
    Ok(preview)
}

/// Executes EXPLAIN IMPORT INTO. It requires the same privileges as the import, because it reveals the same
/// facts about files and rows as the import's errors would.
///
/// Fails only for problems that do not depend on the files' contents. Other problems are reported as rows.
pub(crate) async fn explain_import(
    ctx: &mut SessionContext,
    import: &ImportInto,
    sink: &mut dyn ResultSink,
) -> Result<Vec<PreviewRow>> {
    ctx.check_writable()?;
    if matches!(import.source, ImportSource::Query(_)) {
        // An estimate would require running the whole query.
        return Err(Error::not_supported_yet("EXPLAIN IMPORT INTO from a query"));
    }
    let (load, job, _scratch) = open_source(ctx, import, sink).await?;
    if import.infers_table {
        let (format, options) = (
            format_of(import, &job, &ctx.statement.cancel).await?,
            specified_options(import),
        );
        let columns = infer_columns(&job, format, &options, &ctx.statement.cancel).await;
        ctx.statement.check()?;
        let (database, table) = (
            identifier(&job.table.schema.original),
            identifier(&job.table.table.original),
        );
        let create = format!("CREATE TABLE {database}.{table} {}", columns?);
        return Ok(vec![PreviewRow::new("create table", "inferred", create)]);
    }
    let request = match request_of(ctx, import, load, job, job_settings(ctx)?).await {
        Err(error) if error.code == code::import_cannot_read => return Ok(vec![explain::refusal(error)]),
        request => request?,
    };
    ctx.table_locks.check_ddl(&request.statement)?;
    let mut file = ImportFilePreview::default();
    let preview = look(ctx, &request, &mut file).await?;
    let why = match preview.in_place {
        true => {
            "rows are sorted and ingested in place; other sessions can read and write, and see the new \
             rows when the import finishes"
        }
        false => {
            "rows are sorted and ingested; until the import finishes, other sessions read the old data and \
             their writes are blocked"
        }
    };
    let mut rows = explained(
        ctx,
        ("import into", why),
        request.statement.as_import()?,
        &preview,
    );
    if !preview.in_place {
        rows.extend(blocker_rows(ctx, vec![preview.table]).await?);
    }
    rows.extend(explain::file_rows(file));
    Ok(rows)
}

/// Checks the privileges, stages the source if necessary, and lists its files. Returns the statement with its
/// table name qualified, the job, and the directory of the staged files, which must outlive the job.
async fn open_source(
    ctx: &mut SessionContext,
    import: &ImportInto,
    sink: &mut dyn ResultSink,
) -> Result<(LoadData, Import, Option<StatementTempDir>)> {
    let mut load = import.load.clone();
    let table = check_target(ctx, &mut load, !import.infers_table)?;
    check_triggers(ctx, import, &table)?;
    if matches!(import.source, ImportSource::Uri) {
        check_uri(ctx, &load.file)?;
    }
    let (scratch, uri) = source::fetch(ctx, import, &load, sink).await?;
    let name = match import.source {
        ImportSource::Uri => redact_uri(&uri),
        ImportSource::Client => format!("LOCAL {}", load.file),
        ImportSource::Query(_) => "SELECT".into(),
    };
    let job = job_of(ctx, import, table, uri, name).await?;
    if matches!(import.source, ImportSource::Uri) {
        check_found(ctx, &job)?;
    }
    Ok((load, job, scratch))
}

/// Lists the files at `uri` and builds the import job for them. `source` is the description of the source
/// that users see.
pub(crate) async fn job_of(
    ctx: &SessionContext,
    import: &ImportInto,
    table: TableName,
    uri: String,
    source: String,
) -> Result<Import> {
    let files = find_files(&uri, &ctx.statement.cancel).await;
    ctx.statement.check()?;
    let local_id = || ctx.engine.catalog.local_id().to_owned();
    let job = Import {
        table,
        source,
        files: files?,
        pinned_node: local_path(&uri)?.map(|_| local_id()).filter(|id| !id.is_empty()),
        uri,
        read_settings: serde_json::Value::Null,
        user: ctx.users.account.clone(),
        group_key: import.group_key.clone(),
        tolerated_errors: import.tolerated_errors,
        on_duplicate: match import.on_duplicate {
            OnDuplicate::Default => ilmenite_alter::OnDuplicate::Error,
            OnDuplicate::Ignore => ilmenite_alter::OnDuplicate::Ignore,
            OnDuplicate::Replace => ilmenite_alter::OnDuplicate::Replace,
            OnDuplicate::Capture => ilmenite_alter::OnDuplicate::Capture,
        },
        load_into: None,
        creates: None,
        state: Default::default(),
    };
    if let Some(name) = job.conflicts_name() {
        // Creating the table that captures rows with duplicate keys requires the same privileges as CREATE
        // TABLE … SELECT.
        for privilege in [Privilege::Create, Privilege::Insert] {
            ctx.check(privilege, &name.schema.original, &name.table.original)?;
        }
    }
    Ok(job)
}

/// Inspects the files, runs the precheck and queues the job. The table name in `load` must be qualified with
/// its database.
pub(crate) async fn submit(
    ctx: &mut SessionContext,
    import: &ImportInto,
    load: LoadData,
    job: Import,
    settings: JobSettings,
) -> Result<JobId> {
    let request = match request_of(ctx, import, load, job, settings).await {
        Ok(request) if !import.without_precheck => precheck(ctx, &request).await.map(|()| request),
        other => other,
    };
    ctx.txn.statement_done();
    ctx.statement.check()?;
    let request = request?;
    ctx.table_locks.check_ddl(&request.statement)?;
    Ok(ctx.engine.ddl.submit(request).await?)
}

/// Checks the first rows before submission, so that obvious errors are reported without starting a job.
async fn precheck(ctx: &SessionContext, request: &JobRequest) -> Result<()> {
    let job = request.statement.as_import()?;
    let importer = &ctx.engine.importer;
    let mut file = ImportFilePreview::default();
    let first = importer
        .first_rows(job, true, &mut file, &ctx.statement.cancel)
        .await?;
    // Skip the preview for an import that runs on behalf of LOAD DATA. If that import fails, LOAD DATA falls
    // back to an ordinary transaction, so there is no error to report early.
    if job.load_into.is_some() {
        return Ok(());
    }
    let refusals = foresee(ctx, request, &first).await?.errors;
    match refusals.into_iter().next() {
        Some(refusal) => Err(refusal.into()),
        None => Ok(()),
    }
}

/// Previews the import. The call is cancellable, because it reads from the store, which may be slow or
/// unavailable.
async fn foresee(
    ctx: &SessionContext,
    request: &JobRequest,
    first: &ImportRowSample,
) -> Result<ImportPreview> {
    let preview = ctx.engine.ddl.preview_import(request, first);
    let preview = ctx.statement.cancel.run_until_cancelled(preview).await;
    Ok(preview.ok_or_else(|| ctx.statement.stop_error())??)
}

/// Builds the job request and splits the files into parts. The table name in `load` must be qualified with
/// its database.
pub(crate) async fn request_of(
    ctx: &SessionContext,
    import: &ImportInto,
    mut load: LoadData,
    mut job: Import,
    mut settings: JobSettings,
) -> Result<JobRequest> {
    if let Some(threads) = import.threads {
        settings.concurrency = u32::try_from(threads).unwrap_or(u32::MAX);
    }
    if let Some(bytes) = option_value("tidb_ddl_reorg_max_write_speed", &import.max_write_speed)? {
        settings.max_write_speed_bytes = bytes;
    }
    if import.without_checksum {
        settings.verify = VerifyLevel::Off;
    }
    load.file.clear();
    let cancel = &ctx.statement.cancel;
    // An import on behalf of LOAD DATA must read its file exactly as that statement does.
    let detects = job.load_into.is_none() && !matches!(import.source, ImportSource::Query(_));
    if detects {
        // The character set is applied to each file after detection, and need not be one of MySQL's.
        load.charset = None;
    }
    let mut reading = ImportReadSettings::capture(
        load,
        &import.source,
        format_of(import, &job, cancel).await?,
        |name| ctx.variable(name, Scope::Session),
        ctx.now(),
        &settings.time_zone,
        &ctx.users,
    )?;
    let plan = plan_for_import(ctx, &job, reading.load()).await?;
    if detects {
        reading
            .detect(specified_options(import), &job, &plan.table.info, cancel)
            .await?;
    }
    job.read_settings = reading
        .to_json_value()
        .map_err(|error| Error::bug(error.to_string()))?;
    let part_bytes = part_bytes(import, job.bytes());
    split_files(&mut job, &reading, &plan, part_bytes, cancel).await?;
    Ok(JobRequest {
        query: ctx.statement.text.to_string(),
        settings,
        statement: DdlStatement::ImportInto(Box::new(job)),
    })
}

/// Checks that the user may make the server read from `uri`.
fn check_uri(ctx: &SessionContext, uri: &str) -> Result<()> {
    // FILE is required for object storage too, because the server would contact any given address with its
    // own credentials.
    ctx.check(Privilege::File, "", "")?;
    local_path(uri)?.map_or(Ok(()), |path| check_file(ctx, &path))
}

/// Checks each matched local file. Even in an allowed directory, a file may belong to the server or be a
/// symlink that points outside.
fn check_found(ctx: &SessionContext, job: &Import) -> Result<()> {
    // Only a local source directory needs checking. For an object storage URI, `local_path` returns the
    // credentials file instead, which is skipped here.
    let Some(directory) = local_path(&job.uri)?.filter(|path| path.is_dir()) else {
        return Ok(());
    };
    let check = |file: &SourceFile| check_file(ctx, &directory.join(&file.name));
    job.files.iter().try_for_each(check)
}

/// Checks that the user may import into the target table, and qualifies the table name in `load` with its
/// database. With `must_exist`, also checks that the table exists.
fn check_target(ctx: &SessionContext, load: &mut LoadData, must_exist: bool) -> Result<TableName> {
    let database = match &load.table.database {
        Some(database) => database.clone(),
        None => ctx.current_database()?.to_owned(),
    };
    for privilege in NEEDED {
        ctx.check(privilege, &database, &load.table.name)?;
    }
    if ctx.temp_tables.find(&database, &load.table.name).is_some() {
        return Err(Error::unsupported_ddl("IMPORT INTO a temporary table"));
    }
    if ctx.table_locks.hold() {
        // Reject the import while the session holds table locks, because the job's workers write the rows and
        // would block on those locks.
        return Err(Error::lock_or_active_transaction());
    }
    if must_exist
        && ctx
            .engine
            .catalog
            .view()
            .table(&database, &load.table.name)
            .is_none()
    {
        return Err(Error::no_such_table(database, &load.table.name));
    }
    check_variables(load)?;
    check_functions(ctx, load)?;
    load.table.database = Some(database.clone());
    Ok(TableName::new(database, &load.table.name))
}

/// Checks that the statement allows skipping the triggers that INSERT or REPLACE would fire for its rows.
/// Skipping them requires the TRIGGER privilege, as dropping them would.
fn check_triggers(ctx: &SessionContext, import: &ImportInto, name: &TableName) -> Result<()> {
    let view = ctx.engine.catalog.view();
    let would_fire = |trigger: &&TriggerInfo| match trigger.event {
        TriggerEvent::Insert => true,
        TriggerEvent::Delete => import.on_duplicate == OnDuplicate::Replace,
        TriggerEvent::Update => false,
    };
    let table = view.table(&name.schema.lower, &name.table.lower);
    match table.and_then(|table| table.triggers.iter().find(would_fire)) {
        None => Ok(()),
        Some(_) if import.skips_triggers => {
            ctx.check(Privilege::Trigger, &name.schema.original, &name.table.original)
        }
        Some(trigger) => Err(Error::import_precheck_failed(format!(
            "table {name} has the trigger {}, and IMPORT INTO fires no triggers; use LOAD DATA to fire them, \
             or add WITH skip_triggers",
            trigger.name
        ))),
    }
}

/// Returns the size of the parts into which files are split, or `None` if files are not split.
fn part_bytes(import: &ImportInto, all_bytes: u64) -> Option<u64> {
    let own = (all_bytes / PARTS).clamp(PART_BYTES.start, PART_BYTES.end);
    let wanted = import.part_bytes.or((import.threads != Some(1)).then_some(own))?;
    Some(wanted.max(all_bytes / MAX_PARTS))
}

/// Checks that the SET clause calls no stored function. The job would call a built-in function of the same name.
fn check_functions(ctx: &SessionContext, load: &LoadData) -> Result<()> {
    let (view, mut stored) = (ctx.schema(), None);
    for (_, value) in &load.assignments {
        walk_expressions(value, &mut |expr| {
            if let Expr::Function(call) = expr
                && let Some(database) = call.database.as_ref().or(ctx.database.as_ref())
                && !ilmenite_expr::hides_stored_function(&call.name)
            {
                stored =
                    stored.or(view.routine(database, ilmenite_catalog::RoutineKind::Function, &call.name));
            }
            ControlFlow::Continue(())
        });
    }
    stored.map_or(Ok(()), |function| {
        Err(Error::not_supported_yet(format!(
            "{}() in an import, which can call only built-in functions",
            function.name
        )))
    })
}

/// Checks that the SET clause reads only user variables that are assigned from the input fields. Other
/// variables belong to the session, which the job may outlive.
fn check_variables(load: &LoadData) -> Result<()> {
    let is_field = |name: &str| {
        let mut fields = load.columns.iter();
        fields.any(|field| matches!(field, LoadTarget::Variable(field) if field.eq_ignore_ascii_case(name)))
    };
    for (_, value) in &load.assignments {
        let mut other = None;
        walk_expressions(value, &mut |expr| {
            other = Some(match expr {
                Expr::UserVariable(name) | Expr::Assign { variable: name, .. } if !is_field(name) => {
                    format!("@{name}")
                }
                Expr::SystemVariable { .. } => expr.to_string(),
                _ => return ControlFlow::Continue(()),
            });
            ControlFlow::Break(())
        });
        if let Some(name) = other {
            return Err(Error::unsupported_ddl(format!(
                "variable {name} in IMPORT INTO: SET may use only variables from the column list"
            )));
        }
    }
    Ok(())
}

/// Executes CANCEL IMPORT JOB and waits for the job to stop, which is quick.
pub async fn cancel(ctx: &mut SessionContext, id: JobId) -> Result<StatementOutcome> {
    ilmenite_infoschema::show::find_import_job(ctx, id).await?;
    for (_, cancelled) in ctx.engine.ddl.cancel(&[id]).await {
        cancelled?;
    }
    match ctx.engine.ddl.wait(id, &ctx.statement.cancel).await {
        Ok(_) | Err(DdlError::JobCancelled) => Ok(StatementOutcome::default()),
        Err(error) => Err(error.into()),
    }
}
