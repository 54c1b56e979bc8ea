//! The history of migration files. A file has a row from its submission until all of its changes have been reverted.

use bytes::Bytes;
use ilmenite_alter::{JobId, MigrationFile, Result};
use ilmenite_backfill::job_rows::prefixed_key;
use ilmenite_base::json_codec;
use ilmenite_catalog::{SchemaId, SchemaView};
use ilmenite_store::rows::{self, decode, encode};
use ilmenite_store::{Check, KeyRange, ScanOptions, Timestamp, Transaction};
use serde::{Deserialize, Serialize};

use crate::ddl::Ddl;
use crate::job::Job;
use crate::worker::Worker;

const FILE_PREFIX: &[u8] = b"i/ddl/file/";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileState {
    /// The job that applies the file has not ended.
    Running,
    Applied,
    /// A rollback or an undo has stopped before it has reverted all changes.
    Incomplete,
}

impl FileState {
    pub fn as_str(self) -> &'static str {
        match self {
            FileState::Running => "running",
            FileState::Applied => "applied",
            FileState::Incomplete => "incomplete",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AppliedFile {
    /// The database's id, or 0. A new database of the same name therefore has an empty history.
    pub schema_id: SchemaId,
    pub name: String,
    pub checksum: String,
    pub job: JobId,
    pub state: FileState,
    pub submitted_by: String,
    pub submitted: Timestamp,
}

json_codec!(AppliedFile);

fn file_key(schema: SchemaId, name: &str) -> Bytes {
    [&prefixed_key(FILE_PREFIX, schema)[..], name.as_bytes()]
        .concat()
        .into()
}

fn schema_of(view: &SchemaView, file: &MigrationFile) -> SchemaId {
    view.schema(&file.database.lower).map_or(0, |schema| schema.id)
}

async fn read(txn: &mut Transaction, key: &Bytes) -> Result<Option<AppliedFile>> {
    Ok(txn.get(key).await?.map(|raw| decode(key, &raw)).transpose()?)
}

/// Lists the file that `job` applies. If it is listed already, returns its earlier job instead.
pub(crate) async fn record_file(
    txn: &mut Transaction,
    view: &SchemaView,
    job: &mut Job,
    file: &MigrationFile,
) -> Result<Option<JobId>> {
    job.schema_id = schema_of(view, file);
    let key = file_key(job.schema_id, &file.name);
    if let Some(earlier) = read(txn, &key).await? {
        return Ok(Some(earlier.job));
    }
    let row = AppliedFile {
        schema_id: job.schema_id,
        name: file.name.clone(),
        checksum: file.checksum.clone(),
        job: job.id,
        state: FileState::Running,
        submitted_by: job.submitted_by.clone(),
        submitted: job.start_ts,
    };
    txn.put(key, encode(&row)?, Check::Unchanged)?;
    Ok(None)
}

/// Returns the key and the row that list the file of `job`, if there are any.
async fn row_of(txn: &mut Transaction, job: &Job) -> Result<Option<(Bytes, AppliedFile)>> {
    let Some(file) = job.statement.file() else {
        return Ok(None);
    };
    let key = file_key(job.schema_id, &file.name);
    Ok(read(txn, &key)
        .await?
        .filter(|row| row.job == job.id)
        .map(|row| (key, row)))
}

pub(crate) async fn update_file(txn: &mut Transaction, job: &Job, state: FileState) -> Result<()> {
    if let Some((key, row)) = row_of(txn, job).await? {
        txn.put(key, encode(&AppliedFile { state, ..row })?, Check::Unchanged)?;
    }
    Ok(())
}

pub(crate) async fn forget_file(txn: &mut Transaction, job: &Job) -> Result<()> {
    if let Some((key, _)) = row_of(txn, job).await? {
        txn.delete(key, Check::Unchanged)?;
    }
    Ok(())
}

impl Ddl {
    /// Returns the history's row for a file of this name and database.
    pub async fn applied_file(&self, file: &MigrationFile) -> Result<Option<AppliedFile>> {
        let key = file_key(schema_of(&self.worker.catalog.view(), file), &file.name);
        Ok(rows::read(&self.worker.store, key).await?.map(|row| row.value))
    }

    /// Returns the files of all databases, including dropped ones, in the order of submission.
    pub async fn applied_files(&self) -> Result<Vec<AppliedFile>> {
        let rows = rows::scan(
            &self.worker.store,
            KeyRange::prefix(FILE_PREFIX),
            ScanOptions::default(),
        )
        .await?;
        let mut files: Vec<AppliedFile> = rows.into_iter().map(|row| row.value).collect();
        files.sort_by_key(|file| file.job);
        Ok(files)
    }
}

impl Worker {
    /// Returns whether `job` has applied a file that is now partly reverted.
    pub(crate) async fn is_incomplete(&self, job: &Job) -> Result<bool> {
        let Some(file) = job.statement.file() else {
            return Ok(false);
        };
        let row = rows::read::<AppliedFile>(&self.store, file_key(job.schema_id, &file.name)).await?;
        Ok(row.is_some_and(|row| row.value.job == job.id && row.value.state == FileState::Incomplete))
    }
}
