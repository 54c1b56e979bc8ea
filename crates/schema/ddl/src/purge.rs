//! Ends a finished job's undo window early, for ADMIN PURGE DDL JOBS.
//!
//! 1. `prepare_purge` checks that the job has something to purge.
//! 2. `end_undo_window` marks the job in the history, which refuses every later undo, and releases its
//!    dropped tables and partitions, and what tables that were dropped later retain for it. It also erases the row
//!    values that the history has of the job's tables.
//! 3. The caller runs `release_statements` as ordinary jobs, because retained indexes and columns are part of
//!    a table's definition.
//!
//! An interrupted purge can be repeated. Otherwise its objects are released when the window would have ended.

use ilmenite_alter::{AlterAction, DdlStatement, JobId, Result, TableName, UndoTarget};
use ilmenite_catalog::TableInfo;
use ilmenite_error::Error;
use ilmenite_store::Timestamp;
use ilmenite_store::rows::{self, ConditionalWrite, ConditionalWriteOutcome, StoredMetadataRow};

use crate::ddl::Ddl;
use crate::job::{DroppedTable, Job, JobState, UndoRecord, delete_range_key, history_key, index_ranges};

fn cannot_purge<T>(id: JobId, reason: impl std::fmt::Display) -> Result<T> {
    Err(Error::cannot_purge_job(id, reason).into())
}

/// Returns why a finished job has no open undo window, or `None` if it has one.
fn closed_window_reason(job: &Job, now: Timestamp) -> Option<String> {
    Some(match &job.undo {
        _ if job.state != JobState::Synced && !job.has_journal() => {
            "it failed or was cancelled, so it retains nothing".into()
        }
        Some(undo) if undo.is_purged => "it has already been purged".into(),
        Some(UndoRecord {
            undone_by: Some(by), ..
        }) => format!("it has been undone by job {by}, which has an undo window of its own"),
        Some(undo) if !undo.has_expired(now) => return None,
        None if job.retained_tables.is_empty() => "it has no undo window".into(),
        None => "its tables have already been recovered or deleted".into(),
        Some(_) => "its undo window has already ended".into(),
    })
}

fn retains_objects(table: &TableInfo, id: JobId) -> bool {
    table.retained_indexes.iter().any(|retained| retained.job == id)
        || table.kept_columns.iter().any(|retained| retained.job == id)
}

/// Makes a dropped table forget what it retains for `job`, and schedules the entries of those indexes for deletion.
fn release_from_dropped(
    stored: &StoredMetadataRow<DroppedTable>,
    job: &mut Job,
    change: &mut ConditionalWrite,
) -> Result<()> {
    let (mut dropped, id) = (stored.value.clone(), job.id);
    let table = &mut dropped.table;
    for retained in table
        .retained_indexes
        .iter()
        .filter(|retained| retained.job == id)
    {
        for range in index_ranges(table, retained.index.id) {
            change.put(delete_range_key(id, job.delete_ranges), rows::encode(&range)?);
            job.delete_ranges += 1;
        }
    }
    table.retained_indexes.retain(|retained| retained.job != id);
    table.kept_columns.retain(|retained| retained.job != id);
    table.lineage.undo_windows.retain(|(job, _)| *job != id);
    change.replace(stored, &dropped)?;
    Ok(())
}

impl Ddl {
    /// Returns the statements that would undo job `id` or recover its tables, whose privileges a purge
    /// requires, or the statement of a failed job. There are none if the job cannot be reversed now. Fails if the job
    /// has nothing to purge.
    pub async fn prepare_purge(&self, id: JobId) -> Result<Vec<DdlStatement>> {
        for queued in self.worker.rows.jobs().await? {
            if queued.value.id == id {
                return cannot_purge(
                    id,
                    "it has not finished; wait for it, or use ADMIN CANCEL DDL JOBS",
                );
            } else if queued.value.undoes() == Some(id) {
                return cannot_purge(id, format!("job {} is undoing it", queued.value.id));
            }
        }
        let job = self.history_row(id).await?.value;
        let mut dropped = self.tables_dropped_by(id).await?;
        dropped.extend(
            self.dropped_tables_retaining(id)
                .await?
                .into_iter()
                .map(|row| row.value),
        );
        let (is_released, now) = (
            self.release_statements(id).await?.is_empty(),
            self.worker.store.timestamp().await?,
        );
        let is_released = is_released && dropped.is_empty() && !self.worker.is_incomplete(&job).await?;
        if let Some(reason) = closed_window_reason(&job, now).filter(|_| is_released)
            && self.worker.related_jobs_with_values(&job).await?.is_empty()
        {
            return cannot_purge(id, reason);
        }
        let undo = job.plan_undo(&self.worker.catalog.view(), &UndoTarget::new(id), now);
        let recoveries = dropped.into_iter().map(|dropped| DdlStatement::RecoverTable {
            table: Some(TableName {
                schema: dropped.schema,
                table: dropped.table.name,
            }),
            job: Some(dropped.job),
            to: None,
            with_outside_keys: true,
        });
        let failed = (job.state != JobState::Synced).then_some(job.statement);
        Ok(recoveries
            .chain(undo.ok().map(|plan| plan.statement).or(failed))
            .collect())
    }

    /// Makes job `id` final, and schedules the tables and partitions that it has dropped for deletion.
    pub async fn end_undo_window(&self, id: JobId) -> Result<()> {
        let (worker, stored) = (&self.worker, self.history_row(id).await?);
        let (mut job, now) = (stored.value.clone(), worker.store.timestamp().await?);
        let undo = job
            .undo
            .get_or_insert_with(|| UndoRecord::new(Vec::new(), 0, now));
        (undo.is_purged, undo.until_ms) = (true, undo.until_ms.min(now.millis()));
        undo.is_incomplete = false;
        let mut change = ConditionalWrite::default();
        for dropped in self.dropped_tables_retaining(id).await? {
            release_from_dropped(&dropped, &mut job, &mut change)?;
        }
        change.replace(&stored, &job)?;
        if change
            .commit(&worker.store, worker.catalog.commit_options()?)
            .await?
            == ConditionalWriteOutcome::Written
        {
            worker.reap_soon(id);
            Box::pin(worker.erase_related_values(&job)).await?;
            if job.statement.script().is_some() {
                worker.purge_script(&job).await?;
            }
            worker.purge_dropped(|dropped| dropped.job == id).await?;
            if self.tables_dropped_by(id).await?.is_empty() {
                return Ok(());
            }
        }
        cannot_purge(
            id,
            "another statement has changed it meanwhile; run the statement again",
        )
    }

    /// Returns a statement for each table that still retains something for the undo of job `id`.
    pub async fn release_statements(&self, id: JobId) -> Result<Vec<DdlStatement>> {
        self.worker.catalog.refresh().await?;
        let (now, view) = (self.worker.store.timestamp().await?, self.worker.catalog.view());
        let retains = |table: &TableInfo| {
            let mut windows = table.lineage.undo_windows.iter();
            retains_objects(table, id)
                || (table.has_rows() && windows.any(|(job, until_ms)| *job == id && *until_ms > now.millis()))
        };
        let tables = view.all_tables().filter(|table| retains(table));
        let statements = tables.filter_map(|table| {
            Some(DdlStatement::AlterTable {
                table: TableName {
                    schema: view.schema_of(table.id)?.name.clone(),
                    table: table.name.clone(),
                },
                actions: vec![AlterAction::ForgetKept {
                    until_ms: 0,
                    columns_until_ms: 0,
                    job: Some(id),
                    rebuilds: false,
                }],
            })
        });
        Ok(statements.collect())
    }

    async fn history_row(&self, id: JobId) -> Result<StoredMetadataRow<Job>> {
        let row = rows::read(&self.worker.store, history_key(id)).await?;
        row.ok_or(ilmenite_alter::DdlError::JobNotFound { id })
    }

    /// Returns the dropped tables that retain columns or indexes for the undo of job `id`.
    async fn dropped_tables_retaining(&self, id: JobId) -> Result<Vec<StoredMetadataRow<DroppedTable>>> {
        let mut all = self.worker.rows.dropped_tables().await?;
        all.retain(|dropped| retains_objects(&dropped.value.table, id));
        Ok(all)
    }

    async fn tables_dropped_by(&self, id: JobId) -> Result<Vec<DroppedTable>> {
        let all = self.worker.rows.dropped_tables().await?.into_iter();
        Ok(all
            .map(|row| row.value)
            .filter(|dropped| dropped.job == id)
            .collect())
    }
}

impl Ddl {
    /// Returns the job that has dropped the table with this first id, if the table can still be recovered.
    pub async fn dropping_job(&self, first_id: ilmenite_catalog::TableId) -> Result<Option<JobId>> {
        let (mut dropped, now) = (
            self.worker.rows.dropped_tables().await?,
            self.worker.store.timestamp().await?,
        );
        dropped.retain(|row| row.value.table.first_id() == first_id && row.value.until_ms > now.millis());
        Ok(dropped.iter().map(|row| row.value.job).max())
    }

    /// Returns whether a dropped table is retained for recovery.
    pub async fn retains(&self, table: ilmenite_catalog::TableId) -> Result<bool> {
        let (dropped, now) = (
            self.worker.rows.dropped_table(table).await?,
            self.worker.store.timestamp().await?,
        );
        Ok(dropped.is_some_and(|dropped| dropped.until_ms > now.millis()))
    }

    /// Returns whether a dropped table is retained for recovery and has a row.
    pub async fn retains_rows(&self, table: ilmenite_catalog::TableId) -> Result<bool> {
        let (store, dropped) = (&self.worker.store, self.worker.rows.dropped_table(table).await?);
        let options = ilmenite_store::ScanOptions {
            limit: 1,
            key_only: true,
            ..Default::default()
        };
        let ts = store.timestamp().await?;
        for id in Vec::from_iter(dropped.iter().flat_map(|dropped| dropped.table.physical_ids())) {
            let (start, end) = ilmenite_codec::key::record_range(id);
            if !rows::pairs_at(store, ilmenite_store::KeyRange::new(start, end), ts, options)
                .await?
                .is_empty()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
