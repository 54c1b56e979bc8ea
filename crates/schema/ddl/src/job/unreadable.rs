//! Represents a job whose stored record cannot be decoded, because it is damaged or comes from a newer version.
//! Such a job never advances. It delays only the jobs on the tables that it may have left half changed.

use ilmenite_alter::{DdlStatement, InvolvedObject, JobId};
use ilmenite_base::JsonCodec;
use ilmenite_catalog::{SchemaState, SchemaView, TableInfo};
use ilmenite_store::Timestamp;
use ilmenite_store::rows::StoredMetadataRow;
use serde::de::{DeserializeOwned, Error};
use serde_json::Value;

use super::{Job, JobStage};

/// The value of a job's row. Decoding it never fails, so that one row cannot hide the others.
pub(crate) enum DecodedJob {
    Readable(Box<Job>),
    Unreadable(UnreadableJob),
}

/// The fields that can still be read from the record of a job. The others are empty.
pub(crate) struct UnreadableJob {
    pub error: String,
    pub schema_name: String,
    pub table_name: String,
    pub start_ts: Timestamp,
    pub end_ts: Timestamp,
    involving: Option<Vec<InvolvedObject>>,
}

impl JsonCodec for DecodedJob {
    fn to_json(&self) -> serde_json::Result<Vec<u8>> {
        match self {
            DecodedJob::Readable(job) => job.to_json(),
            DecodedJob::Unreadable(job) => Err(serde_json::Error::custom(&job.error)),
        }
    }

    fn from_json(text: &[u8]) -> serde_json::Result<Self> {
        fn field<T: DeserializeOwned + Default>(record: &Value, name: &str) -> T {
            T::deserialize(&record[name]).unwrap_or_default()
        }
        let error = match Job::from_json(text) {
            Ok(job) => return Ok(DecodedJob::Readable(Box::new(job))),
            Err(error) => error.to_string(),
        };
        let record = Value::from_json(text).unwrap_or_default();
        Ok(DecodedJob::Unreadable(UnreadableJob {
            error,
            schema_name: field(&record, "schema_name"),
            table_name: field(&record, "table_name"),
            start_ts: field(&record, "start_ts"),
            end_ts: field(&record, "finish_ts"),
            involving: field(&record, "involving_schema_info"),
        }))
    }
}

/// The rows of several jobs, each list in the order in which they were read.
#[derive(Default)]
pub(crate) struct JobList {
    pub jobs: Vec<StoredMetadataRow<Job>>,
    pub unreadable: Vec<(JobId, StoredMetadataRow<UnreadableJob>)>,
}

impl FromIterator<StoredMetadataRow<DecodedJob>> for JobList {
    fn from_iter<I: IntoIterator<Item = StoredMetadataRow<DecodedJob>>>(rows: I) -> Self {
        let mut list = JobList::default();
        for StoredMetadataRow { key, raw, value } in rows {
            match value {
                DecodedJob::Readable(job) => list.jobs.push(StoredMetadataRow {
                    key,
                    raw,
                    value: *job,
                }),
                DecodedJob::Unreadable(value) => {
                    let id = key.last_chunk().map_or(0, |id| JobId::from_be_bytes(*id));
                    list.unreadable.push((id, StoredMetadataRow { key, raw, value }));
                }
            }
        }
        list
    }
}

impl UnreadableJob {
    /// Returns whether `job` must not start. Dropping a table is allowed, because it is the way out.
    pub(crate) fn delays(&self, job: &Job, view: &SchemaView) -> bool {
        let drops = matches!(
            job.statement,
            DdlStatement::DropTables { .. } | DdlStatement::DropDatabase { .. }
        );
        if job.stage != JobStage::Begin || drops || job.statement.changes_only_locks() {
            return false;
        }
        job.involving.iter().any(|object| match &self.involving {
            Some(own) => own.iter().any(|own| own.conflicts_with(object)),
            None => half_changed_table(view, std::slice::from_ref(object)).is_some(),
        })
    }

    /// Returns the name of a table that the job may have left half changed.
    pub(crate) fn half_changed_table(&self, view: &SchemaView) -> Option<String> {
        let everything = [InvolvedObject::everything()];
        half_changed_table(view, self.involving.as_deref().unwrap_or(&everything))
    }
}

fn half_changed_table(view: &SchemaView, among: &[InvolvedObject]) -> Option<String> {
    let mut changing = view.all_tables().filter(|table| is_changing(table));
    let found = changing.find(|table| {
        let object = InvolvedObject {
            schema: view
                .schema_of(table.id)
                .map(|schema| schema.name.lower.clone())
                .unwrap_or_default(),
            table: Some(table.name.lower.clone()),
        };
        among.iter().any(|other| other.conflicts_with(&object))
    })?;
    view.qualified_name(found.id)
}

/// Returns whether the definition is that of a job's intermediate step.
fn is_changing(table: &TableInfo) -> bool {
    let mut states = (table.columns.iter().map(|column| column.state))
        .chain(table.indexes.iter().map(|index| index.state))
        .chain(table.checks.list.iter().map(|check| check.state))
        .chain(table.foreign_keys.own.iter().map(|key| key.state))
        .chain([table.state]);
    states.any(|state| state != SchemaState::Public)
        || (table.columns.iter()).any(|column| column.changing_type.is_some() || column.transition.is_some())
        || table.repartition_target.is_some()
        || table.row_numbering.is_some()
        || table.exchange_rule.is_some()
        || table.has_pending_partitions()
}
