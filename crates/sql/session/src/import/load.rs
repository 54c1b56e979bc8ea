//! LOAD DATA of a large file into an empty table is tried as an import, which is several times as fast.
//!
//! Where a file has nothing wrong with it, both make the same table. As soon as there is anything to remark, be it a warning or two rows
//! with one key, the import is given up, leaves nothing, and the statement does what it always does: so IGNORE, REPLACE, warnings and
//! errors are its own.

use std::io::Read;
use std::path::Path;

use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_ddl::{DdlError, JobSettings, TableName};
use ilmenite_error::{Error, Result};
use ilmenite_executor::StatementOutcome;
use ilmenite_parser::{DataFormat, ImportInto, ImportSource, LoadData, LoadTarget, OnDuplicate};
use ilmenite_stats::written;
use ilmenite_types::FieldFlags;

use super::{job_of, submit};
use crate::context::SessionContext;
use crate::ddl_translate::{job_settings, wait_for_end};
use crate::statement::BYTE_ORDER_MARK;
use crate::variables::Scope;

/// The import has the table for itself for a moment. For transactions that use it, which LOAD DATA would not have to wait for, it waits
/// no longer than this.
const LOCK_WAIT_SECONDS: u64 = 1;

/// 0: no file is large enough.
fn least_bytes(ctx: &SessionContext) -> Result<u64> {
    let text = ctx.variable("ilmenite_load_import_min_bytes", Scope::Session)?;
    text.parse()
        .map_err(|_| Error::bug(format!("'{text}' is no number of bytes")))
}

/// Could the statement, which is a transaction by itself, be an import if its file is large?
pub(crate) async fn suits(ctx: &SessionContext, load: &LoadData, table: &TableInfo) -> Result<bool> {
    // Variables and sequences are the session's, and so may be what a default asks for.
    let is_now = |default: &str| default.to_uppercase().starts_with("CURRENT_TIMESTAMP");
    let is_own =
        |column: &ColumnInfo| column.default_is_expr && !column.default.as_deref().is_some_and(is_now);
    let is_plain = load.assignments.is_empty()
        && load.partitions.is_empty()
        && load
            .columns
            .iter()
            .all(|field| matches!(field, LoadTarget::Column(_)))
        && ctx.vars.insert_id.is_none()
        && !table.columns.iter().any(is_own);
    // Another table takes its place: parents would be locked, and what could be undone lost.
    let is_replaceable = ctx.engine.catalog.view().table_by_id(table.id).is_some()
        && !table.ends_with_transaction
        && table.kept_indexes.is_empty()
        && (!ctx.vars.foreign_key_checks
            || (table.foreign_keys.own.is_empty() && table.foreign_keys.referred_by.is_empty()));
    if least_bytes(ctx)? == 0 || !is_plain || !is_replaceable || ctx.table_locks.hold() {
        return Ok(false);
    }
    let (store, ts) = (&ctx.engine.store, ctx.engine.store.timestamp().await?);
    for id in table.physical_ids() {
        if ilmenite_table::row_handles(store, id, ts).await?.is_some() {
            return Ok(false);
        }
    }
    // Numbers that this node has in hand would be passed over.
    let is_unused = gives_numbers(load, table).is_none()
        || ctx.engine.catalog.next_auto_id(table.id).await? <= table.auto_inc_id.max(1) as u64;
    Ok(is_unused && !written::of_table(store, table.id).await?.locked)
}

/// Does the file have a field for the AUTO_INCREMENT column? `None`: there is no such column.
pub(crate) fn gives_numbers(load: &LoadData, table: &TableInfo) -> Option<bool> {
    let mut columns = table.columns.iter();
    let automatic = columns.find(|column| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT));
    automatic.map(|column| load.names(&column.name.original))
}

/// Has nobody else work for the slots? The statement is not to wait behind builds, with its table locked.
async fn slots_are_free(ctx: &SessionContext) -> Result<bool> {
    let tasks = ctx.engine.node.tasks.list().await.map_err(DdlError::from)?;
    Ok(ctx.engine.ddl.running().await? == 0 && tasks.iter().all(|task| task.state.is_final()))
}

/// The URI of a file that is large, and that an import would read as it stands there.
fn uri_of(path: &Path, least_bytes: u64) -> Option<String> {
    // What is no file may not be opened twice.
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

/// Of a statement that [`suits`], and whose file is at `path` on this machine. `None`: nothing was done.
pub(crate) async fn load_by_import(
    ctx: &mut SessionContext,
    statement: &LoadData,
    table: &TableInfo,
    path: &Path,
) -> Result<Option<StatementOutcome>> {
    let Some(uri) = uri_of(path, least_bytes(ctx)?) else {
        return Ok(None);
    };
    if !slots_are_free(ctx).await? {
        return Ok(None);
    }
    // The job would wait for this session.
    ctx.txn.statement_done();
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
    let mut import = ImportInto::new(load.clone(), ImportSource::Uri, Some(DataFormat::Csv));
    // Rows that are numbered as they come are read one after the other.
    let numbers_rows = !table.has_clustered_key() || gives_numbers(&load, table) == Some(false);
    import.part_bytes = numbers_rows.then_some(u64::MAX);
    let settings = JobSettings {
        lock_wait_seconds: Some(LOCK_WAIT_SECONDS),
        // What is set for schema changes is not meant for this statement.
        max_write_speed_bytes: 0,
        postpones: false,
        announces: false,
        window: String::new(),
        manual_recovery: false,
        ..job_settings(ctx)?
    };
    let queued = async {
        let mut job = job_of(ctx, &import, name, uri, format!("LOAD DATA {}", statement.file)).await?;
        job.load_into = Some((table.id, table.update_ts));
        match job.files.iter().any(|file| file.packing().1.is_some()) {
            true => Err(Error::import_precheck_failed(
                "by its name the file would be unpacked",
            )),
            false => submit(ctx, &import, load, job, settings).await,
        }
    };
    let id = match queued.await {
        Ok(id) => id,
        // Of other errors it is not known that they have left no job.
        Err(error) if error.class() == ilmenite_base::ErrorClass::User => {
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
        .and_then(|import| import.found.first_auto_id);
    ctx.last_insert_id = first_auto_id.unwrap_or(ctx.last_insert_id);
    Ok(Some(StatementOutcome {
        affected: job.row_count,
        last_insert_id: first_auto_id.unwrap_or_default(),
        info: format!("Records: {}  Deleted: 0  Skipped: 0  Warnings: 0", job.row_count),
        ..StatementOutcome::default()
    }))
}
