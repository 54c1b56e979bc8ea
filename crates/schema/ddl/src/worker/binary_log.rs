//! Prepares a schema change for the binary log, in the step that publishes the change.
//!
//! The step records its job under a fixed key, from which the log's producer later derives the MySQL
//! statements. It also refuses the definitions that MySQL cannot have. Turning the log on or off creates a
//! schema version and therefore conflicts with the step, so the step's view of the log is exact.

use bytes::Bytes;
use ilmenite_alter::{DdlError, JobId, Result};
use ilmenite_base::json_codec;
use ilmenite_catalog::{CheckInfo, ColumnInfo, Meta, SchemaId, SchemaVersion, TableInfo};
use ilmenite_store::rows::{self, encode};
use ilmenite_store::{Check, StoreRef, Timestamp};
use ilmenite_types::TypeCode;
use serde::{Deserialize, Serialize};

use super::outcome::StepAction;
use super::step::Step;
use super::step_catalog::StepCatalog;
use crate::job::{Job, JobStage, JobState, job_key};

const PUBLISHED_KEY: &[u8] = b"i/ddl/published";
/// MySQL's limit on the total size of a row's columns, in which a BLOB, TEXT or JSON counts as a pointer.
const MAX_ROW_BYTES: u64 = 65_535;

/// The schema version that most recently published a change, and its job.
#[derive(Serialize, Deserialize)]
struct PublishedChange {
    version: SchemaVersion,
    job: JobId,
}

json_codec!(PublishedChange);

/// Returns the job whose change became visible with `version`, which committed at `commit_ts`. Returns `None`
/// for a version that only prepares, cleans up or rolls back a change. The binary log must have been on.
pub async fn published_job(
    store: &StoreRef,
    commit_ts: Timestamp,
    version: SchemaVersion,
) -> Result<Option<Job>> {
    let key = Bytes::from_static(PUBLISHED_KEY);
    let published = rows::read_at::<PublishedChange>(store, key, commit_ts).await?;
    let Some(published) = published.filter(|row| row.value.version == version) else {
        return Ok(None);
    };
    let id = published.value.job;
    let job = rows::read_at::<Job>(store, job_key(id), commit_ts).await?;
    let missing = || {
        DdlError::bug(format!(
            "job {id}, which published schema version {version}, was not found"
        ))
    };
    Ok(Some(job.ok_or_else(missing)?.value))
}

impl Step<'_> {
    pub(super) async fn has_binary_log(&mut self) -> Result<bool> {
        Ok(Meta::new(self.txn).read().binary_log().await?.is_some())
    }

    /// Records the job for the binary log if this step has published its change.
    pub(super) async fn note_for_binary_log(&mut self, action: StepAction) -> Result<()> {
        let publishes = matches!(action, StepAction::Begin | StepAction::Publish)
            && (self.job.state == JobState::Done || self.job.stage == JobStage::Dropping)
            && self.names.has_changes();
        if !publishes || !self.has_binary_log().await? {
            return Ok(());
        }
        // A replicated statement has already taken effect on its source, so refusing it would only stop the
        // replica.
        if !self.job.origin.is_replicated()
            && let Some(problem) = self
                .names
                .all_written()
                .find_map(|(schema, table)| new_problem(&self.names, *schema, table))
        {
            return Err(DdlError::unsupported(format!(
                "{problem} while the binary log is on, because a MySQL replica could not repeat the change"
            )));
        }
        let published = PublishedChange {
            version: Meta::new(self.txn).read().schema_version().await? + 1,
            job: self.job.id,
        };
        Ok(self.txn.put(PUBLISHED_KEY, encode(&published)?, Check::None)?)
    }
}

/// Describes the property of `table` that MySQL would reject, unless the table already had it.
fn new_problem(names: &StepCatalog, schema: SchemaId, table: &TableInfo) -> Option<String> {
    let (name, view) = (&table.name, names.view());
    let old = view
        .schema_by_id(schema)
        .and_then(|schema| view.table(&schema.name.lower, &name.lower));
    if let Some(definition) = &table.view {
        let function = ilmenite_parser::own_function_in(&definition.select)?;
        return Some(format!("call of {function} in view '{name}'"));
    }
    if row_bytes(table) > MAX_ROW_BYTES.max(old.map_or(0, |old| row_bytes(old))) {
        return Some(format!(
            "row size of more than {MAX_ROW_BYTES} bytes in table '{name}'"
        ));
    }
    let is_new =
        |check: &str| old.is_none_or(|old| !old.checks.find(check).is_some_and(CheckInfo::is_defined));
    let unchanged = || {
        view.tables_of(schema)
            .filter(|other| !names.has_changed(other.id))
    };
    let is_taken = |check: &str| unchanged().any(|other| other.checks.find(check).is_some());
    let mut checks = table.checks.list.iter().map(|check| &check.name);
    let check = checks.find(|check| is_new(&check.lower) && is_taken(&check.lower))?;
    Some(format!("second CHECK constraint named '{check}' in one database"))
}

/// Returns a lower bound on the size of a row as MySQL counts it.
fn row_bytes(table: &TableInfo) -> u64 {
    let bytes = |column: &ColumnInfo| {
        let ty = &column.field_type;
        let data = u64::try_from(ty.flen).unwrap_or(0) * u64::from(ty.charset().max_len);
        match ty.tp {
            TypeCode::Varchar | TypeCode::VarString => data + if data > 255 { 2 } else { 1 },
            TypeCode::String => data,
            TypeCode::LongLong | TypeCode::Double => 8,
            TypeCode::Long | TypeCode::Float | TypeCode::Timestamp => 4,
            _ if ty.is_blob() || ty.tp == TypeCode::Json => 9,
            _ => 1,
        }
    };
    let nullable = table
        .public_columns()
        .filter(|column| !column.field_type.is_not_null());
    table.public_columns().map(bytes).sum::<u64>() + (nullable.count() as u64).div_ceil(8)
}
