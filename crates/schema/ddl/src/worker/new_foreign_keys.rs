//! Starts enforcing the foreign keys that an ALTER TABLE adds, so that the existing rows can be validated.
//!
//! A foreign key needs its columns and an index on them. If the same job builds indexes, the foreign keys are
//! therefore added only after the build is verified. Writers of both tables then enforce them through the
//! still hidden columns and indexes, a second scan validates the rows, and the publish step makes everything
//! visible together.
//!
//! If one of the keys uses a new AUTO_INCREMENT column, the rows are copied under table locks instead (see
//! `locked_copy`), and all new keys are validated on the copy.

use std::collections::BTreeSet;

use bytes::Bytes;
use ilmenite_alter::schema::{SubJob, finished_table, tie};
use ilmenite_alter::{DdlError, Result};
use ilmenite_catalog::{ForeignKey, SchemaInfo, SchemaState, TableId, TableInfo};
use ilmenite_codec::key::{decode_record_handle, record_range};
use ilmenite_store::{KeyRange, KvBatch, Transaction, TxnMode};
use ilmenite_table::{OrphanRowFinder, stored_scan_options};
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::step::Step;
use crate::job::Job;

pub(super) fn is_new(job: &Job, key: &ForeignKey) -> bool {
    let mut added = job.subjobs.iter().filter_map(SubJob::added_foreign_key);
    added.any(|id| id == key.id)
}

/// Returns the other tables that the job's new foreign keys refer to, if one of these keys uses the job's new
/// AUTO_INCREMENT column and must be validated. `after` is the final table.
pub(super) fn parents_if_numbered(job: &Job, after: &TableInfo) -> Option<BTreeSet<TableId>> {
    let column = after.column_by_id(job.subjobs.iter().find_map(SubJob::numbered_column)?)?;
    let new_keys = || after.foreign_keys.own.iter().filter(|key| is_new(job, key));
    let uses_column = |key: &ForeignKey| {
        let is_own_parent = key.parent.is_some_and(|parent| parent.table == after.id);
        let referred = key.ref_columns.iter().filter(|_| is_own_parent);
        let mut names = key.columns.iter().chain(referred);
        names.any(|name| name.lower == column.name.lower)
    };
    let parents = new_keys().filter_map(|key| Some(key.parent?.table));
    (!job.loose_foreign_keys && new_keys().any(uses_column))
        .then(|| parents.filter(|parent| *parent != after.id).collect())
}

impl Worker {
    /// Fails if a row of `copy`, the job's final table under its new id, violates one of the job's new
    /// foreign keys.
    pub(super) async fn validate_foreign_keys(
        &self,
        job: &Job,
        mut copy: TableInfo,
        interrupt: &CancellationToken,
    ) -> Result<()> {
        let view = self.catalog.view();
        let mut keys = std::mem::take(&mut copy.foreign_keys).own;
        keys.retain(|key| is_new(job, key));
        for key in &mut keys {
            let parent = view.table(&key.ref_schema.lower, &key.ref_table.lower);
            let parent = parent.ok_or_else(|| {
                DdlError::bug(
                    "cannot validate a new foreign key: its parent table was not found although the job has \
                 locked it",
                )
            })?;
            let parent = if parent.id == job.table_id {
                &copy
            } else {
                &**parent
            };
            *key = tie(&copy, key, parent, false)?.0;
        }
        copy.foreign_keys.own = keys;
        let Some(mut orphans) = OrphanRowFinder::of(&copy, true)? else {
            return Ok(());
        };
        // The open transaction keeps garbage collection away from the snapshot.
        let snapshot = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let (ts, (start, end)) = (snapshot.start_ts(), record_range(copy.id));
        let mut scan = self
            .store
            .scan(KeyRange::new(start, end), ts, stored_scan_options())?;
        let mut batch = KvBatch::new();
        while scan.next_batch(&mut batch).await? {
            if interrupt.is_cancelled() {
                return Err(ilmenite_store::Error::Cancelled.into());
            }
            let mut rows = Vec::with_capacity(batch.len());
            for (key, row) in batch.iter() {
                rows.push((decode_record_handle(key)?, Bytes::copy_from_slice(row)));
            }
            if let Some(orphan) = orphans.first(&self.store, ts, &rows).await? {
                let schema = view
                    .schema_of(job.table_id)
                    .map_or("", |schema| &schema.name.original);
                let key = copy.foreign_keys.by_id(orphan.foreign_key);
                let key = key.ok_or_else(|| DdlError::bug("a row violates a new foreign key, but that key was not found in the table definition"))?;
                return Err(DdlError::no_referenced_row(schema, &copy.name, key));
            }
        }
        Ok(())
    }
}

impl Step<'_> {
    /// Adds the foreign keys that were deferred until the job's indexes were built.
    pub(super) async fn add_waiting_foreign_keys(&mut self) -> Result<()> {
        let (schema, mut table) = self.own_table().await?;
        self.add_foreign_keys(&schema, &mut table).await?;
        self.names.update_table(self.txn, &schema, &table).await?;
        Ok(())
    }

    /// Adds the job's foreign keys to `table` as write-only, and registers them with their parent tables.
    pub(super) async fn add_foreign_keys(
        &mut self,
        schema: &SchemaInfo,
        table: &mut TableInfo,
    ) -> Result<()> {
        // Names and indexes are resolved against the table's final definition. All ids in that definition
        // also exist in the current one.
        let finished = finished_table(table, self.job.leaves_key, &self.job.subjobs)?;
        let mut parents = Vec::new();
        for key in &finished.foreign_keys.own {
            if !is_new(self.job, key) {
                continue;
            }
            let mut key = key.clone();
            key.state = SchemaState::WriteOnly;
            let columns = key.columns_in(&finished);
            let columns = columns
                .ok_or_else(|| DdlError::bug("a column of a new foreign key was not found in the table"))?;
            key.column_ids = columns.iter().map(|column| column.id).collect();
            let parent_id = self.find_parent(schema, &key, table, table, &mut parents).await?;
            let other = parents
                .iter_mut()
                .find(|(_, parent)| Some(parent.id) == parent_id);
            let parent = other.as_ref().map_or(&finished, |(_, parent)| parent);
            let (key, referral) = tie(&finished, &key, parent, false)?;
            table.foreign_keys.own.push(key);
            let parent = other.map_or(&mut *table, |(_, parent)| parent);
            parent.foreign_keys.referred_by.push(referral);
        }
        for (schema, parent) in &parents {
            self.names.update_table(self.txn, schema, parent).await?;
        }
        Ok(())
    }
}
