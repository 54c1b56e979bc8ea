//! Prepares a schema change for the binary log, in the step that publishes the change.
//!
//! The step records its job under a fixed key, from which the log's producer later derives the MySQL
//! statements. It also refuses the definitions that MySQL cannot have. Turning the log on or off creates a
//! schema version and therefore conflicts with the step, so the step's view of the log is exact.
//!
//! - `row_size` and `table_limits` find the table definitions that a MySQL server rejects.
//! - `reverse_stream` refuses the changes that would prevent a migration's fall-back, and `references` checks
//!   the names in SQL text for it.

mod references;
mod reverse_stream;
mod row_size;
mod table_limits;

use bytes::Bytes;
use ilmenite_alter::{DdlError, JobId, JobWarning, Result};
use ilmenite_base::json_codec;
use ilmenite_catalog::{CheckInfo, Meta, SchemaId, SchemaState, SchemaVersion, TableInfo};
use ilmenite_store::rows::{self, encode};
use ilmenite_store::{Check, StoreRef, Timestamp};
use serde::{Deserialize, Serialize};

use super::action::StepAction;
use super::step::Step;
use super::step_catalog::StepCatalog;
use crate::job::{Job, JobStage, JobState, job_key};
pub use row_size::exceeds_innodb_page;
use row_size::row_bytes;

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
        if !publishes {
            return Ok(());
        }
        let Some(log) = Meta::new(self.txn).read().binary_log().await? else {
            return Ok(());
        };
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
        self.maintain_reverse_stream(log).await?;
        self.warn_about_replicas();
        let published = PublishedChange {
            version: Meta::new(self.txn).read().schema_version().await? + 1,
            job: self.job.id,
        };
        Ok(self.txn.put(PUBLISHED_KEY, encode(&published)?, Check::None)?)
    }

    /// Warns about the new definitions that stop some MySQL replicas. They are not refused, because other readers
    /// of the log accept them.
    fn warn_about_replicas(&mut self) {
        for (schema, table) in self.names.all_written().filter(|(_, table)| table.has_rows()) {
            let old = previous_definition(&self.names, *schema, table);
            if let Some(problem) = table_limits::new_mysql_problem(old, table) {
                self.job.warnings.push(JobWarning {
                    code: ilmenite_error::code::unsupported_ddl,
                    message: format!(
                        "Table '{}' can stop a MySQL 8 replica of this server, because it has {problem}",
                        table.name
                    ),
                });
            }
        }
    }
}

/// Returns the definition that `table` had before the step, which may have changed its name or its id.
fn previous_definition<'a>(
    names: &'a StepCatalog,
    schema: SchemaId,
    table: &TableInfo,
) -> Option<&'a TableInfo> {
    let view = names.view();
    let by_name = || view.table(&view.schema_by_id(schema)?.name.lower, &table.name.lower);
    let old = view.table_by_id(table.id).or_else(by_name)?;
    (old.state == SchemaState::Public).then_some(&**old)
}

/// Describes the property of `table` that MySQL would reject, unless the table already had it.
fn new_problem(names: &StepCatalog, schema: SchemaId, table: &TableInfo) -> Option<String> {
    let (name, view) = (&table.name, names.view());
    let old = view
        .schema_by_id(schema)
        .and_then(|schema| view.table(&schema.name.lower, &name.lower));
    if let Some(definition) = &table.view {
        let database = view.schema_by_id(schema).map_or("", |schema| &schema.name.lower);
        let is_stored = |name: &str| references::has_function(view, database, name);
        let function = ilmenite_parser::own_function_in(&definition.select, &is_stored)?;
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
