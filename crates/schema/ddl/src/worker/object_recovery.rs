//! Retains and recovers the objects of a dropped database that have no rows: views, sequences and global temporary
//! tables. Like stored programs, they are retained for as long as any of the database's tables.

use bytes::Bytes;
use ilmenite_alter::schema::default_sequences;
use ilmenite_alter::{JobId, JobWarning, Result};
use ilmenite_base::json_codec;
use ilmenite_catalog::{Meta, SchemaInfo, TableInfo};
use ilmenite_error::Error;
use ilmenite_job::queue::prefixed_key;
use ilmenite_store::rows::{self, StoredMetadataRow, encode};
use ilmenite_store::{Check, KeyRange, ScanOptions, StoreRef};
use serde::{Deserialize, Serialize};

use super::step::Step;
use crate::job::JobStore;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct DroppedObject {
    pub definition: TableInfo,
    /// The number of values that were reserved from a sequence.
    pub taken: u64,
}

json_codec!(DroppedObject);

/// Returns the key prefix of the objects that a job has dropped. The object's id follows it.
fn prefix(job: JobId) -> Bytes {
    prefixed_key(b"i/ddl/dropped_object/", job)
}

pub(super) async fn retained_objects(
    store: &StoreRef,
    job: JobId,
) -> Result<Vec<StoredMetadataRow<DroppedObject>>> {
    Ok(rows::scan(store, KeyRange::prefix(&prefix(job)), ScanOptions::default()).await?)
}

impl Step<'_> {
    /// Retains an object that the step is about to drop with its database, after that database's tables.
    pub(super) async fn retain_object(&mut self, definition: &TableInfo) -> Result<()> {
        if self.job.retained_tables.is_empty() {
            return Ok(());
        }
        let taken = match &definition.sequence {
            Some(sequence) => {
                Meta::new(self.txn)
                    .read()
                    .sequence_taken(sequence.counter)
                    .await?
            }
            None => 0,
        };
        let (key, definition) = (
            prefixed_key(&prefix(self.job.id), definition.id),
            definition.clone(),
        );
        Ok(self
            .txn
            .put(key, encode(&DroppedObject { definition, taken })?, Check::None)?)
    }

    pub(super) async fn dropped_objects(&self, job: JobId) -> Result<Vec<DroppedObject>> {
        let rows = JobStore::all_in(self.txn, &prefix(job)).await?;
        Ok(rows.into_iter().map(|row| row.value).collect())
    }

    pub(super) async fn forget_dropped_objects(&mut self, job: JobId) -> Result<()> {
        for row in JobStore::all_in::<DroppedObject>(self.txn, &prefix(job)).await? {
            self.txn.delete(row.key, Check::None)?;
        }
        Ok(())
    }

    pub(super) async fn recover_object(&mut self, schema: &SchemaInfo, object: DroppedObject) -> Result<()> {
        let mut definition = object.definition;
        (definition.id, definition.update_ts) = (self.names.new_id(self.txn).await?, self.txn.start_ts().0);
        if let Some(sequence) = &mut definition.sequence {
            sequence.counter = Meta::new(self.txn).begin_sequence(object.taken).await?;
        }
        self.names.create_table(self.txn, schema, &definition).await
    }

    /// Recovers the missing sequences of the table's defaults, if `job` has dropped them with the database
    /// `old_name`.
    pub(super) async fn recover_sequences(
        &mut self,
        (job, old_name): (JobId, &str),
        table: &TableInfo,
    ) -> Result<()> {
        for name in Vec::from_iter(table.columns.iter().flat_map(default_sequences)) {
            if self.find_table(&name).await?.is_some() {
                continue;
            }
            let retained = self.dropped_objects(job).await?.into_iter().find(|object| {
                let is_named =
                    name.schema.lower == old_name && object.definition.name.lower == name.table.lower;
                is_named && object.definition.sequence.is_some()
            });
            match self.names.schema(self.txn, &name.schema).await?.zip(retained) {
                Some((schema, sequence)) => self.recover_object(&schema, sequence).await?,
                None => {
                    let note = Error::program_not_recovered("SEQUENCE", &name, "it is not retained");
                    self.job.warnings.push(JobWarning::from_error(&note));
                }
            }
        }
        Ok(())
    }
}
