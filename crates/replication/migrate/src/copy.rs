//! Fills a table with an import job whose input is the source's table.
//!
//! `ranges` divides the table into key ranges, each of which is one part of the import. `reader` supplies a
//! part's rows, either in short transactions or from a `snapshot`. The import sorts, ingests and verifies
//! them, and stores the progress of each part, so a copy without a snapshot continues after a restart.

mod json;
mod ranges;
mod reader;
mod snapshot;
mod values;

use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{DdlStatement, ImportInto, JobId, JobOrigin, JobRequest, SourceFile, TableName};
use ilmenite_base::JsonCodec;
use ilmenite_error::{Error, Result};
use ilmenite_import::{EXTERNAL_SCHEME, ImportReadSettings, RecordSource};
use ilmenite_parser::{DataFormat, ImportSource, LoadData, LoadTarget};
use ilmenite_plan::Privilege;
use ilmenite_session::jobs::job_settings;
use ilmenite_vars::Scope;

use crate::context::LocalSession;
use crate::job::{ObjectName, interrupted, is_about_object};
use crate::object::{MigrationObject, ObjectState, TableImport};
use crate::run::Run;
use ranges::TableLayout;
use reader::TableReader;
pub(crate) use snapshot::{MAX_LOCK_TIME, Snapshot, has_snapshots, lock, wait_for_writers};
pub(crate) use values::{lossy_charset, stored_text};

/// The interval at which the number of copied rows is stored.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the start of the statement text under which the job's imports are listed.
fn label(run: &Run) -> String {
    format!("/* migration {} */ IMPORT INTO ", run.id)
}

/// Cancels the job's unfinished imports, and waits until they have ended.
pub(crate) async fn cancel_imports(run: &Run) -> Result<()> {
    let (ddl, label) = (&run.context.services.ddl, &label(run));
    let jobs = ddl.jobs(0).await?;
    let own = jobs.iter().filter(|job| job.query.starts_with(label));
    let own: Vec<JobId> = own.map(|job| job.job_id).collect();
    // An import that can no longer be cancelled ends soon anyway, so the outcomes do not matter.
    drop(ddl.cancel(&own).await);
    for id in own {
        drop(run.wait_for_ddl(id).await);
    }
    match ddl
        .jobs(0)
        .await?
        .iter()
        .any(|job| job.query.starts_with(label) && job.end_time.is_none())
    {
        true => Err(interrupted("an earlier import of the migration is still running")),
        false => Ok(()),
    }
}

/// Copies the rows of `table`, and sets `table.rows`. Without a snapshot, each row is copied as it is at some
/// moment during the call, and an import that an earlier runner started on this node is continued.
pub(crate) async fn copy_table(
    run: &Run,
    session: &mut dyn LocalSession,
    table: &mut MigrationObject,
    snapshot: Option<&Arc<Snapshot>>,
) -> Result<()> {
    let (context, services) = (&run.context, &run.context.services);
    run.report(format!("copying {}", table.name)).await?;
    let mut conn = context.source.connect().await?;
    let layout = TableLayout::read(&context.source, &mut conn, &table.name).await?;
    let node = services.catalog.local_id().to_owned();
    let resumed = table
        .import
        .take()
        .filter(|import| snapshot.is_none() && import.node == node);
    let threads = snapshot.map_or(context.request.threads, |snapshot| snapshot.connections());
    let bounds = match &resumed {
        Some(import) => import.bounds.clone(),
        None => {
            if table.state != ObjectState::Pending {
                cancel_imports(run).await?;
                session
                    .query(&format!("TRUNCATE {}", table.name.quoted()))
                    .await?;
            }
            table.set(ObjectState::Copying, "");
            run.save(table).await?;
            layout.bounds(&mut conn, table, threads).await?
        }
    };
    drop(conn);
    let uri = format!("{EXTERNAL_SCHEME}{}/{}", run.id, table.name.quoted());
    let columns = layout.column_names();
    let reader = TableReader::new(&context.source, snapshot, layout, &bounds, table.estimated_rows);
    let reader = Arc::new(reader);
    let source: Arc<dyn RecordSource> = reader.clone();
    services.importer.register(uri.clone(), &source);
    let job = match &resumed {
        Some(import) => import.job,
        None => {
            let input = ImportInput {
                uri,
                columns,
                parts: bounds.len() + 1,
                threads,
            };
            let request = import_request(run, session, table, input)?;
            services.ddl.submit(request).await?
        }
    };
    table.import = Some(TableImport { job, node, bounds });
    let imported = watch(run, table, job, &reader).await;
    if imported.as_ref().is_err_and(|error| !is_about_object(error)) && !is_ended(run, job).await? {
        return imported;
    }
    table.import = None;
    match imported {
        Ok(()) => {
            let row = services.ddl.job(job).await?;
            table.rows = row.map_or(table.rows, |row| row.row_count);
            Ok(())
        }
        // The import may have failed only because its source was away, so it gets another chance.
        Err(error) if resumed.is_some() || !is_about_object(&error) || reader.has_lost_snapshot() => {
            run.save(table).await?;
            Err(interrupted(format!(
                "the copy of {} must restart: {}",
                table.name, error.message
            )))
        }
        Err(error) => Err(error),
    }
}

async fn is_ended(run: &Run, job: JobId) -> Result<bool> {
    let row = run.context.services.ddl.job(job).await?;
    Ok(row.is_none_or(|row| row.end_time.is_some()))
}

/// Waits for the import, and stores its progress meanwhile.
async fn watch(run: &Run, table: &mut MigrationObject, job: JobId, reader: &TableReader) -> Result<()> {
    let mut importing = std::pin::pin!(run.wait_for_ddl(job));
    loop {
        let (error, stored) = (reader.error(), std::slice::from_ref(&*table));
        run.write(move |job| job.error = error, stored, &[]).await?;
        if let Ok(outcome) = tokio::time::timeout(PROGRESS_INTERVAL, &mut importing).await {
            return outcome;
        }
        let row = run.context.services.ddl.job(job).await?;
        table.rows = row.map_or(table.rows, |row| row.row_count);
    }
}

/// The input of a table's import.
struct ImportInput {
    uri: String,
    columns: Vec<String>,
    parts: usize,
    threads: u32,
}

fn import_request(
    run: &Run,
    session: &mut dyn LocalSession,
    table: &MigrationObject,
    input: ImportInput,
) -> Result<JobRequest> {
    let ObjectName { database, name } = &table.name;
    let mut settings = job_settings(session.context())?;
    (settings.concurrency, settings.session) = (input.threads, None);
    if run.context.request.follow {
        settings.origin = JobOrigin::InitialCopy;
    }
    let ctx = session.context();
    ctx.check_writable()?;
    ctx.check(Privilege::Insert, database, name)?;
    let load = LoadData {
        columns: input.columns.into_iter().map(LoadTarget::Column).collect(),
        ..LoadData::with_defaults(ilmenite_parser::TableName {
            database: Some(database.clone()),
            name: name.clone(),
        })
    };
    let reading = ImportReadSettings::capture(
        load,
        &ImportSource::Uri,
        DataFormat::Sql,
        |variable| ctx.variable(variable, Scope::Session),
        ctx.now(),
        &settings.time_zone,
        &ctx.users,
    )?;
    let part = |number: usize| SourceFile {
        name: number.to_string(),
        // An empty file would be skipped, and the estimate may be zero for a table that has rows.
        bytes: (table.estimated_bytes / input.parts as u64).max(1),
        modified_ms: 0,
        version: None,
        divisions: Vec::new(),
    };
    let source = format!("mysql://{}/{}", run.context.source.address, table.name);
    let query = format!("{}{} FROM '{source}'", label(run), table.name.quoted());
    let import = ImportInto {
        table: TableName::new(database, name),
        uri: input.uri,
        source,
        files: (0..input.parts).map(part).collect(),
        pinned_node: Some(ctx.engine.catalog.local_id().to_owned()).filter(|id| !id.is_empty()),
        read_settings: reading
            .to_json_value()
            .map_err(|error| Error::bug(error.to_string()))?,
        user: ctx.users.account.clone(),
        group_key: String::new(),
        tolerated_errors: 0,
        on_duplicate: Default::default(),
        load_into: None,
        creates: None,
        state: Default::default(),
    };
    Ok(JobRequest {
        query,
        settings,
        statement: DdlStatement::ImportInto(Box::new(import)),
    })
}
