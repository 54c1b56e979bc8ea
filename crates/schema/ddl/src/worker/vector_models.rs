//! Runs the `Train` stage, and deletes the models that no index uses any more.
//!
//! The model is added while the index is delete-only and empty. The job then waits for all nodes, so none writes
//! an entry before all can compute the entry to delete.

use std::time::Duration;

use ilmenite_alter::{DdlError, JobWarning, Result};
use ilmenite_catalog::{MetaReader, vector_models};
use ilmenite_job::{StepError, StepResult};
use ilmenite_store::{Transaction, TxnMode};
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::step::Step;
use crate::job::Job;

/// The age below which an unused model is retained. RESTORE saves its models just before it submits its job.
const MIN_AGE: Duration = Duration::from_secs(600);

impl Worker {
    pub(super) async fn train(&self, job: &mut Job, interrupt: &CancellationToken) -> StepResult<()> {
        let table = self.catalog.view().table_by_id(job.table_id).cloned();
        let table = table
            .ok_or_else(|| DdlError::bug(format!("table {} of a running job is missing", job.table_id)))?;
        for index in &table.indexes {
            if index.is_vector() && index.building_job == Some(job.id) {
                match self
                    .stop
                    .run_until_cancelled(self.backfill.train(&table, index, interrupt))
                    .await
                {
                    Some(trained) if !interrupt.is_cancelled() => job.trained.push((index.id, trained?)),
                    _ => return Err(StepError::Interrupted),
                }
            }
        }
        Ok(())
    }

    /// Does nothing unless the schema is stable, because a job can move a definition out of sight.
    pub(super) async fn delete_unused_models(&self) -> Result<()> {
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let view = self.catalog.view();
        let (jobs, dropped) = (self.rows.every_job().await?, self.rows.dropped_tables().await?);
        let version = MetaReader::at(&self.store, self.store.timestamp().await?)
            .schema_version()
            .await?;
        let tables = Vec::from_iter(
            view.all_tables()
                .map(|table| &**table)
                .chain(dropped.iter().map(|row| &row.value.table)),
        );
        if jobs.is_empty() && version == view.version() && !tables.iter().any(|table| table.is_unreadable()) {
            let saved_before_ms = txn.start_ts().millis().saturating_sub(MIN_AGE.as_millis() as u64);
            vector_models::delete_unused(&self.store, &mut txn, &tables, saved_before_ms).await?;
        }
        txn.commit(self.catalog.commit_options()?).await?;
        Ok(())
    }
}

impl Step<'_> {
    pub(super) async fn store_models(&mut self) -> Result<()> {
        let (schema, mut table) = self.job_table().await?;
        for index in &mut table.indexes {
            let Some((_, trained)) = self.job.trained.iter().find(|(id, _)| *id == index.id) else {
                continue;
            };
            if let Some(model) = &trained.model {
                model.save(self.txn)?;
            }
            index.kind = ilmenite_catalog::IndexKind::Vector(trained.clone());
            let message = format!("Index '{}': {}", index.name, index.search_status());
            self.job
                .warnings
                .push(JobWarning::from_error(&ilmenite_error::Error::unknown(message)));
        }
        self.names.update_table(self.txn, &schema, &table).await
    }
}
