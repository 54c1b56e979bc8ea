//! LOAD DATA, which normally runs in the session's transaction.
//!
//! Loading a large file into an empty table is first attempted as a bulk import, which is several times
//! faster. For a clean file, both methods produce the same table. At the first irregularity, such as a
//! warning or a duplicate key, the import is abandoned without leaving any data, and the statement runs as a
//! transaction. IGNORE, REPLACE, warnings and errors therefore always follow the transactional path.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ilmenite_alter::{DdlError, JobSettings, TableName};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_error::{Error, Result, code};
use ilmenite_executor::{
    LoadDataSummary, ResultSink, StatementOutcome, TxnHandle, insert_fires_triggers, load,
};
use ilmenite_explain::preview::{PreviewRow, changes_shown};
use ilmenite_explain::send;
use ilmenite_formats::BYTE_ORDER_MARK;
use ilmenite_import::{ImportFilePreview, gives_numbers};
use ilmenite_parser::{
    DataFormat, Explain, ExplainTarget, ImportInto, ImportSource, LoadData, LoadTarget, OnDuplicate,
};
use ilmenite_plan::LoadPlan;
use ilmenite_planner::{PlanEnv, PlanMode, plan_load};
use ilmenite_session::SessionContext;
use ilmenite_session::jobs::{job_settings, wait_for_end};
use ilmenite_session::statement::{
    PlanView, RunVariables, StatementTables, apply_side_effects, begin_run, build_options,
    check_targets_writable, eval_context, load_runs_programs, load_with_programs,
};
use ilmenite_session::txn::{Access, StatementTxn};
use ilmenite_stats::write_counters;
use ilmenite_store::Timestamp;
use ilmenite_vars::Scope;

use crate::import::{explain_import, explained, job_of, look, receive, request_of, submit};
use crate::server_files::check_file;

/// The name under which the client's file is stored in the temporary directory.
const RECEIVED: &str = "received";

/// Runs LOAD DATA.
pub async fn load_data(
    ctx: &mut SessionContext,
    statement: &LoadData,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    let result = run(ctx, statement, sink).await;
    ctx.txn.statement_done();
    result
}

async fn run(
    ctx: &mut SessionContext,
    statement: &LoadData,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    ctx.txn.set_statement(ctx.statement.text.clone());
    check_source(ctx, statement)?;
    let (mut received, mut input) = (None, (!statement.local).then(|| PathBuf::from(&statement.file)));
    if let Some(table) = table_to_import_into(ctx, statement).await? {
        if statement.local {
            // Receive the whole file first, because its size is unknown until the client has finished
            // sending.
            let scratch = received.insert(receive(ctx, &statement.file, RECEIVED, sink).await?);
            input = Some(scratch.path().join(RECEIVED));
        }
        if let Some(path) = &input
            && let Some(outcome) = Box::pin(load_by_import(ctx, statement, &table, path)).await?
        {
            return Ok(outcome);
        }
        ctx.statement.progress.restart_reading();
    }
    let tables = tables_of(ctx, statement, true).await?;
    check_targets_writable(ctx, &tables)?;
    let mut work = ctx.txn.statement(&ctx.vars, Access::Write).await?;
    if work.is_own() {
        // The client sends the file only once, so the statement cannot be retried. Use a pessimistic
        // transaction, which locks rows as it writes them.
        work.transaction()?.set_pessimistic();
    }
    let eval = eval_context(ctx, true, &[]);
    let (plan, variables) = plan(ctx, statement, &tables, &eval, work.read_ts)?;
    let result = if load_runs_programs(&plan) {
        let file = (statement, input.as_deref());
        Box::pin(load_with_programs(
            ctx,
            file,
            &plan,
            (&eval, &variables),
            work,
            sink,
        ))
        .await
    } else {
        let env = ctx.statement_env();
        let own = work.is_own();
        let transaction = work.transaction()?;
        let savepoint = (!own).then(|| transaction.savepoint());
        let transaction = TxnHandle::Exclusive(transaction);
        let loading = load(&env, statement, input.as_deref(), &plan, &eval, transaction, sink);
        let loaded = env.statement.until_stopped(loading).await;
        if loaded.is_err()
            && let Some(savepoint) = savepoint
        {
            work.transaction()?.rollback_to(savepoint);
        }
        end(ctx, work, loaded).await
    };
    apply_side_effects(ctx, &eval, &variables);
    let LoadDataSummary { inserted, skipped } = result?;
    ctx.txn
        .count_modified_rows(inserted.affected.min(inserted.records));
    if let Some(first) = inserted.first_generated {
        ctx.last_insert_id = first;
    }
    Ok(StatementOutcome {
        affected: inserted.affected,
        last_insert_id: inserted.first_generated.unwrap_or_default(),
        info: format!(
            "Records: {}  Deleted: {}  Skipped: {}  Warnings: {}",
            inserted.records,
            if plan.replace { inserted.duplicates } else { 0 },
            if plan.replace {
                skipped
            } else {
                inserted.duplicates + skipped
            },
            ctx.warnings.count()
        ),
        ..StatementOutcome::default()
    })
}

/// Checks that the user may load from this source: a file on the server, or a LOCAL file.
fn check_source(ctx: &SessionContext, statement: &LoadData) -> Result<()> {
    match statement.local {
        false => check_file(ctx, Path::new(&statement.file)),
        true if ctx.engine.globals.flag("local_infile") => Ok(()),
        true => Err(Error::local_infile_disabled()),
    }
}

/// Returns the target table if the statement qualifies for a bulk import, and otherwise `None`. Errors in the
/// statement are reported before the client is asked for the file.
async fn table_to_import_into(
    ctx: &mut SessionContext,
    statement: &LoadData,
) -> Result<Option<Arc<TableInfo>>> {
    if !ctx.txn.next_is_plain(&ctx.vars) {
        return Ok(None);
    }
    let table = planned_table(ctx, statement, true).await?;
    Ok(why_no_import(ctx, statement, &table)
        .await?
        .is_none()
        .then_some(table))
}

/// Plans the statement to validate it and the user's privileges, and returns the target table. If `writes` is
/// set, the table's metadata lock is taken for writing.
async fn planned_table(ctx: &SessionContext, statement: &LoadData, writes: bool) -> Result<Arc<TableInfo>> {
    let (tables, eval) = (
        tables_of(ctx, statement, writes).await?,
        eval_context(ctx, true, &[]),
    );
    check_targets_writable(ctx, &tables)?;
    let (plan, _) = plan(
        ctx,
        statement,
        &tables,
        &eval,
        ctx.engine.store.timestamp().await?,
    )?;
    Ok(plan.table.info.clone())
}

/// Plans the statement that describes an import's rows, which also checks the user's privileges. The target
/// may be a table that the import has yet to create.
pub(crate) async fn plan_for_import(
    ctx: &SessionContext,
    job: &ilmenite_alter::ImportInto,
    statement: &LoadData,
) -> Result<LoadPlan> {
    let tables = match job.creates.as_deref() {
        Some(created) => {
            let mut tables = StatementTables::default();
            tables.put_new(&job.table.schema.original, Arc::new(created.clone()));
            tables
        }
        None if names_view(ctx, statement)? => return Err(Error::not_supported_yet("IMPORT INTO a view")),
        None => tables_of(ctx, statement, false).await?,
    };
    let (eval, read_ts) = (eval_context(ctx, true, &[]), ctx.engine.store.timestamp().await?);
    Ok(plan(ctx, statement, &tables, &eval, read_ts)?.0)
}

fn names_view(ctx: &SessionContext, statement: &LoadData) -> Result<bool> {
    let (schema, database) = (ctx.schema(), ctx.database_of(&statement.table)?);
    let found = schema.table(database, &statement.table.name);
    Ok(found.is_some_and(|table| table.view.is_some()))
}

/// Resolves the target table and pins its definition (takes a metadata lock), for writing if `writes` is set.
async fn tables_of(ctx: &SessionContext, statement: &LoadData, writes: bool) -> Result<StatementTables> {
    let database = ctx.database_of(&statement.table)?;
    let mut tables = StatementTables::default();
    tables.add(ctx, database, &statement.table.name, writes).await?;
    Ok(tables)
}

fn plan(
    ctx: &SessionContext,
    statement: &LoadData,
    tables: &StatementTables,
    eval: &ilmenite_expr::EvalContext,
    read_ts: Timestamp,
) -> Result<(LoadPlan, RunVariables)> {
    let view = PlanView::new(ctx, tables);
    let env = PlanEnv::new(
        &view,
        build_options(ctx),
        eval.clone(),
        read_ts,
        PlanMode::default(),
    );
    let (plan, used) = plan_load(env, statement)?;
    let variables = begin_run(ctx, eval, &used, plan.ignore, None)?;
    Ok((plan, variables))
}

/// Finishes a load, and commits it if the statement runs in its own transaction. On a deadlock, the whole
/// transaction is rolled back.
async fn end(
    ctx: &mut SessionContext,
    mut work: StatementTxn,
    result: Result<LoadDataSummary>,
) -> Result<LoadDataSummary> {
    let error: Error = match result {
        Ok(loaded) => return work.commit(&ctx.txn).await.map(|()| loaded),
        Err(error) => error,
    };
    if error.code == code::deadlock {
        work.abandon(&mut ctx.txn).await;
    } else {
        drop(work);
    }
    Err(ctx.txn.confirmed(error).await)
}

/// The maximum time that a bulk import on behalf of LOAD DATA waits for transactions that use the table. The
/// import needs brief exclusive access, but an ordinary LOAD DATA would not wait for those transactions, so
/// the limit is short.
const LOCK_WAIT_SECONDS: u64 = 1;

/// Returns the minimum input size for a bulk import (`ilmenite_load_import_min_bytes`). 0 disables bulk
/// imports.
pub fn least_bytes(ctx: &SessionContext) -> Result<u64> {
    let text = ctx.variable("ilmenite_load_import_min_bytes", Scope::Session)?;
    text.parse().map_err(|_| {
        Error::bug(format!(
            "ilmenite_load_import_min_bytes has the invalid value '{text}'"
        ))
    })
}

/// Returns whether the table has not been created yet, in which case it has no ID.
pub fn is_new(table: &TableInfo) -> bool {
    table.id == 0
}

/// Returns the reason why the statement cannot run as a bulk import, or `None` if it can when its input is
/// large enough.
pub async fn why_no_import(
    ctx: &SessionContext,
    load: &LoadData,
    table: &TableInfo,
) -> Result<Option<&'static str>> {
    // An import runs outside the session, so it cannot use the session's variables and sequences, which a
    // default expression might also reference.
    let is_own = |column: &ColumnInfo| column.default_kind().expression().is_some();
    let is_plain = load.assignments.is_empty()
        && load.partitions.is_empty()
        && load
            .columns
            .iter()
            .all(|field| matches!(field, LoadTarget::Column(_)))
        && ctx.vars.insert_id.is_none()
        && !table.columns.iter().any(is_own);
    // A bulk import replaces the table with a new one, so it is ruled out in two more cases. With foreign
    // keys to check, it would have to lock the parent tables. With dropped indexes that are retained for
    // undo, it would lose those indexes.
    let is_replaceable = (is_new(table) || ctx.engine.catalog.view().table_by_id(table.id).is_some())
        && !table.ends_with_transaction
        && table.retained_indexes.is_empty()
        && (!ctx.vars.foreign_key_checks
            || (table.foreign_keys.own.is_empty() && table.foreign_keys.referred_by.is_empty()));
    let reasons = [
        (least_bytes(ctx)? == 0, "ilmenite_load_import_min_bytes is 0"),
        (
            !ctx.txn.next_is_plain(&ctx.vars),
            "the statement does not run in its own autocommit transaction, or is SERIALIZABLE",
        ),
        (ctx.table_locks.hold(), "the session has locked tables"),
        (
            ctx.txn.recorder.is_some() && !is_new(table),
            "a migration file could not undo it",
        ),
        (names_view(ctx, load)?, "the target is a view"),
        (
            insert_fires_triggers(table, load.on_duplicate == OnDuplicate::Replace),
            "the table has triggers",
        ),
        (
            !is_plain,
            "the statement uses SET, user variables, PARTITION, insert_id or an expression default",
        ),
        (
            !is_replaceable,
            "the table is temporary, has foreign keys to check, or has a dropped index retained for undo",
        ),
    ];
    if let Some((_, reason)) = reasons.into_iter().find(|(holds, _)| *holds) {
        return Ok(Some(reason));
    }
    if is_new(table) {
        return Ok(None);
    }
    let (store, ts) = (&ctx.engine.store, ctx.engine.store.timestamp().await?);
    for id in table.physical_ids() {
        if ilmenite_table::row_handles(store, id, ts).await?.is_some() {
            return Ok(Some("the table has rows"));
        }
    }
    // Use a bulk import only if the table has not allocated AUTO_INCREMENT values yet. An import would skip
    // the values that this node has cached, and so generate different IDs than ordinary inserts.
    let is_unused = gives_numbers(load, table).is_none()
        || ctx.engine.catalog.next_auto_id(table.id).await? <= (table.auto_inc_id as u64).max(1);
    if !is_unused {
        return Ok(Some("the table has already allocated AUTO_INCREMENT values"));
    }
    let is_locked = write_counters::of_table(store, table.id).await?.locked;
    Ok(is_locked.then_some("the table's statistics are locked"))
}

/// Returns whether rows are assigned row IDs or AUTO_INCREMENT values in input order, which requires reading
/// the input sequentially.
pub fn numbers_rows(load: &LoadData, table: &TableInfo) -> bool {
    !table.has_clustered_key() || gives_numbers(load, table) == Some(false)
}

/// Returns whether no DDL job or distributed task is active. A statement runs as a bulk import only in that
/// case, because the import could otherwise queue behind index builds while its table is locked.
pub async fn slots_are_free(ctx: &SessionContext) -> Result<bool> {
    let tasks = ctx.engine.node.tasks.list().await.map_err(DdlError::from)?;
    Ok(ctx.engine.ddl.running().await? == 0 && tasks.iter().all(|task| task.state.is_final()))
}

/// Returns the file's URI if the file has at least `least_bytes` and an import would read it exactly as LOAD
/// DATA does.
fn uri_of(path: &Path, least_bytes: u64) -> Option<String> {
    // Check the file type before opening, because a non-regular file such as a pipe may be readable only
    // once.
    std::fs::metadata(path)
        .ok()
        .filter(|found| found.is_file() && found.len() >= least_bytes)?;
    let mut head = Vec::new();
    let file = std::fs::File::open(path).ok()?;
    file.take(BYTE_ORDER_MARK.len() as u64)
        .read_to_end(&mut head)
        .ok()?;
    let uri = String::from(url::Url::from_file_path(path.canonicalize().ok()?).ok()?);
    (head != BYTE_ORDER_MARK && !uri.contains(['*', '['])).then_some(uri)
}

/// The input files of a bulk import that runs on behalf of LOAD DATA, INSERT … SELECT or CREATE TABLE …
/// SELECT.
pub struct ImportInputFiles {
    pub uri: String,
    /// `Query` if the files hold the staged rows of a query, and `Uri` for a text file.
    pub kind: ImportSource,
    /// The description of the source that is shown to users.
    pub source: String,
}

impl ImportInputFiles {
    fn of(statement: &LoadData, uri: String) -> ImportInputFiles {
        ImportInputFiles {
            uri,
            kind: ImportSource::Uri,
            source: format!("LOAD DATA {}", statement.file),
        }
    }
}

/// Builds the import statement, job and job settings that are equivalent to the LOAD DATA statement.
async fn as_import(
    ctx: &SessionContext,
    statement: &LoadData,
    table: &TableInfo,
    files: ImportInputFiles,
) -> Result<(ImportInto, ilmenite_alter::ImportInto, JobSettings)> {
    let mut load = LoadData {
        local: false,
        on_duplicate: OnDuplicate::Default,
        ..statement.clone()
    };
    let database = match &load.table.database {
        Some(database) => database.clone(),
        None => ctx.current_database()?.to_owned(),
    };
    let name = TableName::new(load.table.database.insert(database).clone(), &load.table.name);
    let format = match files.kind {
        ImportSource::Query(_) => DataFormat::Sql,
        ImportSource::Uri | ImportSource::Client => DataFormat::Csv,
    };
    let mut import = ImportInto::new(load.clone(), files.kind, Some(format));
    import.part_bytes = numbers_rows(&load, table).then_some(u64::MAX);
    let of_changes = job_settings(ctx)?;
    let settings = JobSettings {
        lock_wait_seconds: Some(LOCK_WAIT_SECONDS),
        // The session's throttling and scheduling settings for schema changes do not apply to an import that
        // runs on behalf of a DML statement.
        max_write_speed_bytes: 0,
        postpones: false,
        // Creating a table is still a schema change, so it is reported to the webhook even when an import
        // creates the table.
        announces: of_changes.announces && is_new(table),
        window: String::new(),
        manual_recovery: false,
        ..of_changes
    };
    let mut job = job_of(ctx, &import, name, files.uri, files.source).await?;
    job.load_into = Some((table.id, table.update_ts));
    job.creates = is_new(table).then(|| Box::new(table.clone()));
    match job
        .files
        .iter()
        .any(|file| file.split_compression_extension().1.is_some())
    {
        true => Err(Error::import_precheck_failed(
            "an import would decompress the file because of its extension, but LOAD DATA does not",
        )),
        false => Ok((import, job, settings)),
    }
}

/// Runs a qualifying LOAD DATA as a bulk import of the local file at `path`. Returns `None` if nothing was
/// imported and the caller must use a transaction.
async fn load_by_import(
    ctx: &mut SessionContext,
    statement: &LoadData,
    table: &TableInfo,
    path: &Path,
) -> Result<Option<StatementOutcome>> {
    let Some(uri) = uri_of(path, least_bytes(ctx)?) else {
        return Ok(None);
    };
    try_import(ctx, statement, table, ImportInputFiles::of(statement, uri)).await
}

/// Submits the import job and waits for it. Returns `None` if nothing was imported and the caller must use a
/// transaction.
pub async fn try_import(
    ctx: &mut SessionContext,
    statement: &LoadData,
    table: &TableInfo,
    files: ImportInputFiles,
) -> Result<Option<StatementOutcome>> {
    if !slots_are_free(ctx).await? {
        return Ok(None);
    }
    // Release the session's metadata locks, because the import job would otherwise wait for this session.
    ctx.txn.statement_done();
    let queued = async {
        let (import, job, settings) = as_import(ctx, statement, table, files).await?;
        submit(ctx, &import, import.load.clone(), job, settings).await
    };
    let id = match queued.await {
        Ok(id) => id,
        // Fall back to a transaction only if submitting the import failed with a user error. After any other
        // error, the import job may have been created and could load the rows too.
        Err(error) if error.class() == ErrorClass::User => {
            return ctx.statement.check().map(|()| None);
        }
        Err(error) => return Err(error),
    };
    let ended = wait_for_end(ctx, id, true).await;
    let job = ctx.engine.ddl.job_details(id).await?;
    let job = job.ok_or_else(|| Error::import_job_not_found(id))?;
    match (ended, &job.error) {
        (Ok(()), _) => {}
        (Err(error), None | Some(DdlError::JobCancelled)) => {
            return Err(ctx.statement.check().err().unwrap_or(error));
        }
        (Err(_), Some(_)) => return Ok(None),
    }
    let first_auto_id = job
        .statement
        .import()
        .and_then(|import| import.state.first_auto_id);
    ctx.last_insert_id = first_auto_id.unwrap_or(ctx.last_insert_id);
    Ok(Some(StatementOutcome {
        affected: job.row_count,
        last_insert_id: first_auto_id.unwrap_or_default(),
        info: format!("Records: {}  Deleted: 0  Skipped: 0  Warnings: 0", job.row_count),
        ..StatementOutcome::default()
    }))
}

/// Runs EXPLAIN for LOAD DATA or IMPORT INTO.
pub async fn explain_load(
    ctx: &mut SessionContext,
    explain: &Explain,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    let rows = match &explain.target {
        ExplainTarget::LoadData(statement) => way_of(ctx, statement).await,
        ExplainTarget::ImportInto(import) => explain_import(ctx, import, sink).await,
        _ => Err(Error::bug(
            "the EXPLAIN target is neither LOAD DATA nor IMPORT INTO",
        )),
    };
    ctx.txn.statement_done();
    let rows = rows?;
    if matches!(&explain.target, ExplainTarget::ImportInto(import) if import.source == ImportSource::Client) {
        // After uploading a local file, drivers accept only an OK packet, so the rows become notes.
        for row in rows {
            let mut note = format!("{}: {}", row.change, row.info);
            note.extend(row.rows.map(|rows| format!("; {rows} rows")));
            note.extend(row.bytes.map(|bytes| format!("; {bytes} bytes")));
            ctx.warnings.note(&Error::import_notice(note));
        }
        return Ok(StatementOutcome::default());
    }
    let (columns, rows) = changes_shown(rows, explain.format)?;
    send(columns, rows, sink).await
}

/// Explains whether LOAD DATA would run as an import or as a transaction. The file's content is examined only
/// if the table is empty, because the privilege to load into a table does not imply the privilege to read it.
async fn way_of(ctx: &SessionContext, statement: &LoadData) -> Result<Vec<PreviewRow>> {
    check_source(ctx, statement)?;
    let table = planned_table(ctx, statement, false).await?;
    let path = Path::new(&statement.file);
    let cannot_stat =
        |error: std::io::Error| Error::cannot_stat(&statement.file, error.raw_os_error().unwrap_or(0));
    let bytes = match statement.local {
        true => None,
        false => Some(std::fs::metadata(path).map_err(cannot_stat)?.len()),
    };
    let said = |how: &'static str, why: String| {
        let file = PreviewRow {
            bytes,
            ..PreviewRow::new("files", "read", statement.file.as_str())
        };
        vec![PreviewRow::new("load data", how, why), file]
    };
    if let Some(why) = why_no_import(ctx, statement, &table).await? {
        return Ok(said("transaction", why.into()));
    }
    if !slots_are_free(ctx).await? {
        return Ok(said(
            "transaction",
            "a bulk import is not used because another job is running".into(),
        ));
    }
    let least = least_bytes(ctx)?;
    if statement.local {
        let why = format!(
            "used if the client's file has at least {least} bytes and causes no warnings, errors or \
             duplicates; otherwise the load runs as a transaction"
        );
        return Ok(said("import", why));
    }
    let Some(uri) = uri_of(path, least) else {
        let why = match bytes.is_some_and(|bytes| bytes < least) {
            true => format!("the file is smaller than ilmenite_load_import_min_bytes ({least} bytes)"),
            false => "the file is not a regular file, starts with a byte order mark, or has a wildcard \
                 character in its path"
                .into(),
        };
        return Ok(said("transaction", why));
    };
    match as_imported(ctx, statement, &table, uri).await {
        Err(error) if error.class() == ErrorClass::User => {
            ctx.statement.check()?;
            Ok(said(
                "transaction",
                format!("a bulk import would fail: {}", error.message),
            ))
        }
        other => other,
    }
}

/// Previews the bulk import. Fails if the file's first rows would cause the import to be abandoned.
async fn as_imported(
    ctx: &SessionContext,
    statement: &LoadData,
    table: &TableInfo,
    uri: String,
) -> Result<Vec<PreviewRow>> {
    let (import, job, settings) =
        as_import(ctx, statement, table, ImportInputFiles::of(statement, uri)).await?;
    let request = request_of(ctx, &import, import.load.clone(), job, settings).await?;
    let preview = look(ctx, &request, &mut ImportFilePreview::default()).await?;
    if let Some(refusal) = preview.errors.first() {
        return Err(refusal.clone().into());
    }
    let why = "the table is empty and the file is large; the load falls back to a transaction at the first \
         warning, error or duplicate";
    Ok(explained(
        ctx,
        ("load data", why),
        request.statement.as_import()?,
        &preview,
    ))
}
