//! Executes EXPORT. Tables are exported with their definitions by a task of `ilmenite_backup` that runs on
//! all nodes. A query's rows are exported by the session itself.

mod programs;

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_alter::DdlError;
use ilmenite_backup::{
    BackupJobRequest, BackupOperation, Backups, Error as BackupError, ExportFileSetWriter, ExportLayout,
    ExportSpec, ExportTotals, ExportedFile, delete_files, file_stem, write_sums,
};
use ilmenite_base::{memory, rng};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::directory_of;
use ilmenite_catalog::{DatabaseProgram, MetaReader, SchemaInfo, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_executor::{OkInfo, ResultSink, Row, StatementOutcome};
use ilmenite_formats::{Column, Compression, CsvDialect, FileFormat, FileSchema};
use ilmenite_infoschema::show::{create_database_text, create_text, with_explicit_zones};
use ilmenite_objstore::{Error as StorageError, ObjectStorage, StorageErrorKind};
use ilmenite_parser::{BackupSelection, DataFormat, Export, ExportSelection, Transfer, sql::QueryText};
use ilmenite_plan::{Privilege, ResultColumn};
use ilmenite_session::SessionContext;
use ilmenite_session::backup_error::failed;
use ilmenite_session::jobs::{job_settings, send_job_ids};
use ilmenite_session::rowset::{RowSet, text_column, uint_column};
use ilmenite_session::statement::run_query_or_dml;
use ilmenite_store::Timestamp;
use ilmenite_types::Datum;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::selection::{check_there, scope, snapshot_of};
use crate::storage::{StorageAccess, open_storage};
use crate::task_job::{self, TaskOutcome};

/// The file name prefix of a query export, and the table name in its INSERT statements.
const RESULT: &str = "result";
/// The name of the lock file that gives one export exclusive use of a destination.
const CLAIM: &str = "EXPORTING";
/// The maximum size of the lock file.
const CLAIM_BYTES: u64 = 4 << 10;
/// The divisor of the server's memory limit that bounds file size: one export file may be at most 1/16 of the
/// limit.
const FILE_SHARE: u64 = 16;
const MAX_FILE_BYTES: u64 = 1 << 30;
/// The start of a schema file. Its `sql_mode` accepts every default that a table can have, such as a zero date.
const SCHEMA_SETTINGS: &str = "SET NAMES utf8mb4;\nSET time_zone = '+00:00';\n\
    SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES';\nSET foreign_key_checks = 0;\n";

pub async fn run(
    ctx: &mut SessionContext,
    export: &Export,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    // FILE is required for every destination, because the server may write there with its own credentials.
    ctx.check(Privilege::File, "", "")?;
    let layout = layout(export)?;
    let storage = open_storage(
        ctx,
        &export.uri,
        StorageAccess::ReadAndWrite,
        Error::export_failed,
    )
    .await?;
    claim(ctx, &storage).await?;
    let (snapshot, exported) = match &export.of {
        ExportSelection::Tables(of) => {
            let spec = write_definitions(ctx, export, of, layout, &storage).await;
            // Release the export lock now instead of after the data is written, because the task that writes
            // the data may outlive the session. The schema definition files already exclude other exports,
            // which require an empty destination.
            release(&storage).await;
            let spec = spec?;
            let snapshot = spec.snapshot;
            let task = match submit(ctx, export, spec).await? {
                TaskOutcome::Queued(id) => return send_job_ids(&[id], sink).await,
                TaskOutcome::Succeeded(task) => task,
            };
            let totals = Backups::exported(&ctx.engine.node.tasks, &task).await;
            (Some(snapshot), totals.map_err(|error| export_failed(ctx, error))?)
        }
        ExportSelection::Query(select) => {
            let exported = query(ctx, select, &layout, &storage).await;
            release(&storage).await;
            (None, exported?)
        }
    };
    let mut answer = RowSet::new(vec![
        text_column("Destination", 255),
        uint_column("Files"),
        uint_column("Rows"),
        uint_column("Size"),
        uint_column("SnapshotTS"),
    ]);
    answer.rows.push(vec![
        Datum::text(storage.redacted_uri()),
        Datum::UInt(exported.files),
        Datum::UInt(exported.rows),
        Datum::UInt(exported.bytes),
        snapshot.map_or(Datum::Null, |ts| Datum::UInt(ts.0)),
    ]);
    answer.send(sink).await
}

/// The contents of the export lock file, `CLAIM`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct ExportLock {
    /// Identifies the server that holds the lock: `directory` survives restarts, `node` changes with every
    /// start, and `address` is shown in error messages.
    directory: String,
    node: String,
    address: String,
    connection: u64,
    /// A random id that makes each lock file unique.
    token: String,
}

/// Serializes takeovers of stale export locks. A process-local mutex is sufficient, because a server takes
/// over only the locks that it left before its own restart.
static TAKING_OVER: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Replaces the existing lock file with `own` if this server left it before its last restart, and fails
/// otherwise. Another server's lock is never taken over, even if its lease has expired, because that server
/// may resume and keep writing.
async fn reclaim_stale_lock(ctx: &SessionContext, storage: &ObjectStorage, own: Bytes) -> Result<()> {
    let (catalog, cancel) = (&ctx.engine.catalog, &ctx.statement.cancel);
    let turn = cancel.run_until_cancelled(TAKING_OVER.lock()).await;
    let _turn = turn.ok_or_else(|| ctx.statement.stop_error())?;
    let read = storage
        .get_tail(CLAIM, CLAIM_BYTES, |text, _| Ok(text), cancel)
        .await;
    ctx.statement.check()?;
    let refusal = |what: &str| {
        Error::export_failed(format!(
            "{what}; if that export is no longer running, delete the object '{CLAIM}' and the exported files"
        ))
    };
    let text = match read {
        Ok(text) => text,
        // The export that held the lock has finished in the meantime.
        Err(StorageError::Storage {
            kind: StorageErrorKind::NotFound,
            ..
        }) => {
            let is_own = storage.create(CLAIM, own, cancel).await;
            return match is_own.map_err(|error| export_failed(ctx, error))? {
                true => Ok(()),
                false => Err(refusal("another export has locked the destination")),
            };
        }
        Err(error) => return Err(export_failed(ctx, error)),
    };
    let holder = serde_json::from_slice::<ExportLock>(&text).map_err(|error| {
        Error::export_failed(format!(
            "cannot read the export lock file ({error}); if no export is running, delete the object \
             '{CLAIM}'"
        ))
    })?;
    let is_earlier = holder.directory == directory_of(catalog.local_id()) && holder.node != catalog.node_id();
    if is_earlier && (catalog.is_alone() || !is_live(ctx, &holder.node).await?) {
        let put = storage.put(CLAIM, own, cancel).await;
        return put.map_err(|error| export_failed(ctx, error));
    }
    Err(refusal(&format!(
        "another export has locked the destination (connection {} to the server at '{}')",
        holder.connection, holder.address
    )))
}

async fn is_live(ctx: &SessionContext, node: &str) -> Result<bool> {
    let nodes = ctx.engine.catalog.live_nodes().await.map_err(DdlError::from)?;
    Ok(nodes.iter().any(|live| live.id == node))
}

/// Locks the destination and fails unless it is empty. Checking for emptiness alone would race with another
/// export that has not written anything yet.
async fn claim(ctx: &SessionContext, storage: &ObjectStorage) -> Result<()> {
    let (catalog, cancel) = (&ctx.engine.catalog, &ctx.statement.cancel);
    let own = ExportLock {
        directory: directory_of(catalog.local_id()).to_owned(),
        node: catalog.node_id().to_owned(),
        address: catalog.node_info().address,
        connection: ctx.connection_id,
        token: rng::hex_id(),
    };
    let own = Bytes::from(serde_json::to_vec(&own).map_err(|error| Error::bug(error.to_string()))?);
    let is_own = storage.create(CLAIM, own.clone(), cancel).await;
    if !is_own.map_err(|error| export_failed(ctx, error))? {
        reclaim_stale_lock(ctx, storage, own).await?;
    }
    // Never delete files found in the destination, even after taking over a stale export lock, because the
    // files may not belong to the export that left the lock.
    let taken = |name: &str| {
        Error::export_failed(format!(
            "the destination is not empty: it contains '{name}'; empty it or choose another destination"
        ))
    };
    let refusal = match storage.list("", cancel).await {
        Ok(there) => match there.iter().find(|object| object.path != CLAIM) {
            Some(object) => taken(&object.path),
            None => return Ok(()),
        },
        Err(error) => export_failed(ctx, error),
    };
    release(storage).await;
    Err(refusal)
}

async fn release(storage: &ObjectStorage) {
    let (names, never) = ([CLAIM.to_owned()], CancellationToken::new());
    if let Err(error) = storage.delete(&names, &never).await {
        tracing::warn!(%error, "cannot delete the export lock file");
    }
}

fn export_failed(ctx: &SessionContext, error: impl Into<BackupError>) -> Error {
    failed(ctx, Transfer::Export, error.into())
}

/// Returns the maximum size of an export file.
fn max_file_bytes() -> u64 {
    memory::limit().map_or(MAX_FILE_BYTES, |limit| (limit / FILE_SHARE).min(MAX_FILE_BYTES))
}

fn layout(export: &Export) -> Result<ExportLayout> {
    let said = export.csv.clone();
    let plain = match said.rfc4180 {
        true => CsvDialect::rfc4180(),
        false => CsvDialect::default(),
    };
    let byte = |said: Option<String>, plain| said.map_or(plain, |text| text.bytes().next());
    let csv = CsvDialect {
        field_end: said.fields_terminated_by.unwrap_or(plain.field_end),
        line_end: said.lines_terminated_by.unwrap_or(plain.line_end),
        quote: byte(said.fields_enclosed_by, plain.quote),
        escape: byte(said.fields_escaped_by, plain.escape),
        null: said.fields_defined_null_by.or(plain.null),
        header: said.header,
        escapes_formulas: said.escape_formulas,
        has_byte_order_mark: said.byte_order_mark,
    };
    csv.check().map_err(Error::export_failed)?;
    let most = max_file_bytes();
    if export.file_bytes.is_some_and(|bytes| bytes > most) {
        return Err(Error::import_option_value(format!(
            "file_size: the maximum is {most} bytes"
        )));
    }
    Ok(ExportLayout {
        format: match export.format {
            DataFormat::Csv => FileFormat::Csv(csv),
            DataFormat::Sql => FileFormat::Sql,
            DataFormat::Parquet => FileFormat::Parquet,
        },
        compression: export.compression.map(|name| match name {
            "gzip" => Compression::Gzip,
            _ => Compression::Zstd,
        }),
        file_bytes: export.file_bytes.unwrap_or(ExportLayout::FILE_BYTES.min(most)),
    })
}

/// Writes the schema definition files and returns the specification of the task that writes the data.
async fn write_definitions(
    ctx: &mut SessionContext,
    export: &Export,
    of: &BackupSelection,
    layout: ExportLayout,
    storage: &ObjectStorage,
) -> Result<ExportSpec> {
    let scope = scope(ctx, of)?;
    if export.snapshot.is_none() {
        check_there(&ctx.engine.catalog.view(), &scope)?;
    }
    let snapshot = snapshot_of(ctx, &export.snapshot, Transfer::Export).await?;
    let found = scope.read_known(&ctx.engine.store, snapshot).await;
    let found = found.map_err(|error| export_failed(ctx, error))?;
    let mut definitions = definitions(ctx, &found, snapshot).await?;
    let mut stored = MetaReader::at(&ctx.engine.store, snapshot).programs().await?;
    for database in &found {
        let own = stored.extract_if(.., |(schema, _)| *schema == database.0.id);
        let mut own: Vec<_> = own.map(|(_, program)| program).collect();
        // An event may run as soon as it is created, so the events follow the routines.
        own.sort_by_key(DatabaseProgram::kind);
        definitions.extend(programs::files(ctx, &scope, database, &own));
    }
    let spec = ExportSpec {
        scope,
        snapshot,
        // CSV is meant for people and cannot record a time zone, so it uses the session's zone.
        time_zone: match export.format {
            DataFormat::Csv => job_settings(ctx)?.time_zone,
            _ => "+00:00".into(),
        },
        layout,
        stems: found
            .iter()
            .map(|(database, _)| file_stem(&database.name.original))
            .collect(),
    };
    for (name, text) in definitions {
        if let Err(error) = storage.put(&name, text.into(), &ctx.statement.cancel).await {
            delete_partial_export(storage, &spec.stems).await;
            return Err(export_failed(ctx, error));
        }
    }
    Ok(spec)
}

async fn submit(ctx: &mut SessionContext, export: &Export, spec: ExportSpec) -> Result<TaskOutcome> {
    let request = BackupJobRequest {
        task_key: Backups::new_task_key(),
        work: BackupOperation::Export(spec),
        uri: export.uri.clone(),
        bytes_per_second: 0,
        concurrency: export.concurrency,
        connection: ctx.connection_id,
    };
    task_job::run(ctx, Transfer::Export, request).await
}

/// Returns the names and contents of the SQL files that recreate the exported objects. Fails unless the user
/// may read every object.
async fn definitions(
    ctx: &SessionContext,
    found: &[(SchemaInfo, Vec<TableInfo>)],
    snapshot: Timestamp,
) -> Result<Vec<(String, String)>> {
    let (view, mut files) = (ctx.engine.catalog.view(), Vec::new());
    let reader = MetaReader::at(&ctx.engine.store, snapshot);
    for (database, tables) in found {
        let (name, stem) = (&database.name.original, file_stem(&database.name.original));
        let create = create_database_text(name, &database.charset, &database.collate, true);
        files.push((format!("{stem}-schema-create.sql"), format!("{create};\n")));
        for table in tables {
            ctx.check(Privilege::Select, name, &table.name.original)?;
            // If the table at the export's snapshot is not the table that has this name now, also require
            // BACKUP_ADMIN. Privileges are granted by name, so SELECT covers only the current table.
            if view
                .table(name, &table.name.lower)
                .is_none_or(|now| now.id != table.id)
            {
                ctx.check(Privilege::BackupAdmin, "", "")?;
            }
            let kind = match (&table.view, &table.sequence) {
                (Some(_), _) => ctx
                    .check(Privilege::ShowView, name, &table.name.original)
                    .map(|()| "-view")?,
                (_, Some(_)) => "-sequence",
                _ => "",
            };
            let taken = match &table.sequence {
                Some(sequence) => reader.sequence_taken(sequence.counter).await?,
                None => reader.counters(database.id, table.id).await?.0,
            };
            let portable = ctx.with_portable_query(name, table)?;
            let collation = table
                .view
                .as_ref()
                .map(|_| format!("SET collation_connection = {};\n", table.collate));
            let create = create_text(&with_explicit_zones(ctx, &portable), name, taken);
            let text = format!("{SCHEMA_SETTINGS}{}{create};\n", collation.unwrap_or_default());
            files.push((
                format!("{stem}.{}-schema{kind}.sql", file_stem(&table.name.original)),
                text,
            ));
        }
    }
    Ok(files)
}

async fn delete_partial_export(storage: &ObjectStorage, stems: &[String]) {
    if let Err(error) = delete_files(storage, stems).await {
        tracing::warn!(%error, "cannot delete the files of a failed export");
    }
}

async fn query(
    ctx: &mut SessionContext,
    select: &QueryText,
    layout: &ExportLayout,
    storage: &ObjectStorage,
) -> Result<ExportTotals> {
    let written = match write_query(ctx, select, layout, storage).await {
        Ok(files) => {
            let summed = write_sums(storage, &files, &ctx.statement.cancel).await;
            summed
                .map(|()| ExportTotals::of(&files))
                .map_err(|error| export_failed(ctx, error))
        }
        Err(error) => Err(error),
    };
    if written.is_err() {
        delete_partial_export(storage, &[RESULT.into()]).await;
    }
    written
}

/// Runs a query and sends all its rows to `sink`, ignoring `sql_select_limit`.
pub(crate) async fn run_whole_query(
    ctx: &mut SessionContext,
    select: &QueryText,
    sink: &mut dyn ResultSink,
) -> Result<()> {
    let limit = ctx.vars.sql_select_limit.to_string();
    ctx.vars.set_by_name("sql_select_limit", &u64::MAX.to_string());
    let ran = run_query_or_dml(ctx, &select.statement, &[], sink).await;
    ctx.vars.set_by_name("sql_select_limit", &limit);
    ctx.statement.check()?;
    ran.map(drop)
}

/// Writes a query's rows to one or more files. An empty result still produces one file.
async fn write_query(
    ctx: &mut SessionContext,
    select: &QueryText,
    layout: &ExportLayout,
    storage: &ObjectStorage,
) -> Result<Vec<ExportedFile>> {
    let cancel = ctx.statement.cancel.clone();
    let mut sink = FileSink {
        storage,
        layout,
        cancel: &cancel,
        zone: (ctx.vars.time_zone.clone(), job_settings(ctx)?.time_zone),
        files: None,
    };
    run_whole_query(ctx, select, &mut sink).await?;
    let files = sink
        .files
        .ok_or_else(|| Error::bug("the exported query returned no column definitions"))?;
    files
        .finish(true)
        .await
        .map_err(|error| export_failed(ctx, error))
}

struct FileSink<'a> {
    storage: &'a ObjectStorage,
    layout: &'a ExportLayout,
    cancel: &'a CancellationToken,
    zone: (TimeZone, String),
    files: Option<ExportFileSetWriter<'a>>,
}

#[boxed_async]
impl ResultSink for FileSink<'_> {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()> {
        let column = |column: &ResultColumn| Column {
            name: column.name.clone(),
            field_type: column.field_type.clone(),
        };
        let content = FileSchema {
            table: RESULT.into(),
            names_columns: true,
            columns: columns.iter().map(column).collect(),
            zone: self.zone.clone(),
        };
        let files = ExportFileSetWriter::new(
            self.storage,
            self.layout,
            content,
            format!("{RESULT}.000000"),
            self.cancel,
        );
        self.files = Some(files.map_err(Error::export_failed)?);
        Ok(())
    }

    async fn rows(&mut self, rows: &[Row]) -> Result<()> {
        let files = self
            .files
            .as_mut()
            .ok_or_else(|| Error::bug("the exported query returned rows before its column definitions"))?;
        for row in rows {
            files.push(row).await.map_err(Error::export_failed)?;
        }
        Ok(())
    }

    async fn finish(&mut self, _: OkInfo) -> Result<()> {
        Ok(())
    }

    async fn request_file(&mut self, _: &str) -> Result<()> {
        Err(Error::bug("the exported query requested a file from the client"))
    }

    async fn read_file(&mut self) -> Result<Bytes> {
        Err(Error::bug("the exported query requested a file from the client"))
    }
}
