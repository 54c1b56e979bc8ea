//! What is left of a change for an undo of it: what takes it back in the job's row, and dropped indexes that are kept.

use ilmenite_catalog::{IndexId, SchemaInfo, TableId, TableInfo};
use ilmenite_store::rows::encode;
use ilmenite_store::{Check, Transaction};

use super::Worker;
use super::step::Step;
use crate::error::Result;
use crate::job::{Job, JobState, Undoable, history_key};
use crate::schema::{keep_dropped, reversible};
use crate::statement::{AlterAction, DdlStatement, JobRequest, JobSettings, Reversible, TableName};

impl Step<'_> {
    /// The change has just been made to `table`.
    pub(super) fn keep_for_undo(
        &mut self,
        schema: &SchemaInfo,
        before: &TableInfo,
        table: &mut TableInfo,
    ) -> Result<()> {
        if let Some(undone) = self.job.statement.undoes() {
            table.undone.add(undone);
        }
        if self.job.undo_seconds > 0 {
            let name = TableName {
                schema: schema.name.clone(),
                table: before.name.clone(),
            };
            self.job.undo = reversible(before, table, &name, &self.job.subjobs)
                .map(|changes| Undoable::new(changes, self.job.undo_seconds, self.txn.start_ts()));
        }
        let until_ms = self.job.undo.as_ref().map(|undo| undo.until_ms);
        if let Some(until_ms) = until_ms.filter(|_| !self.job.replaces()) {
            keep_dropped(table, &mut self.job.subjobs, self.job.id, until_ms);
        }
        self.delete_forgotten(before, table)
    }

    pub(super) fn keep_rename(&mut self, renames: &[(TableName, TableName)]) {
        if let ([(from, to)], 1..) = (renames, self.job.undo_seconds) {
            let change = Reversible::RenameTable {
                from: from.clone(),
                to: to.clone(),
            };
            let now = self.txn.start_ts();
            self.job.undo = Some(Undoable::new(vec![change], self.job.undo_seconds, now));
        }
    }

    /// Whatever becomes of the job, these indexes do not come back.
    pub(super) fn forget_all_kept(&mut self, table: &mut TableInfo) -> Result<()> {
        let before = table.clone();
        table.kept_indexes.clear();
        self.delete_forgotten(&before, table)
    }

    /// Puts the keys of indexes down for deletion that were kept before, and are no more.
    pub(super) fn delete_forgotten(&mut self, before: &TableInfo, after: &TableInfo) -> Result<()> {
        let kept = before.kept_indexes.iter().map(|kept| kept.index.id);
        let gone: Vec<IndexId> = kept.filter(|id| after.index_by_id(*id).is_none()).collect();
        self.delete_indexes(before, &gone)
    }
}

impl Worker {
    /// `job` goes to the history: if it has undone another, that one's row is to say so.
    pub(super) async fn note_undone(&self, txn: &mut Transaction, job: &Job) -> Result<()> {
        if let (Some(id), JobState::Synced) = (job.statement.undoes(), job.state)
            && let Some(mut undone) = self.rows.history(id).await?
            && let Some(undo) = &mut undone.undo
        {
            undo.undone_by = Some(job.id);
            txn.put(history_key(id), encode(&undone)?, Check::None)?;
        }
        Ok(())
    }

    /// The time to come back is over: of tables, and of indexes, which a job drops for each table.
    pub(super) async fn forget_expired(&self) -> Result<()> {
        // Where room is short, nothing is kept.
        let until_ms = match self.store.has_room() {
            true => self.store.timestamp().await?.millis(),
            false => u64::MAX,
        };
        self.give_up_dropped(until_ms).await?;
        let view = self.catalog.view();
        let mut keeping: Vec<TableId> = view
            .all_tables()
            .filter(|table| !table.kept_indexes.is_empty())
            .map(|table| table.id)
            .collect();
        if keeping.is_empty() {
            return Ok(());
        }
        keeping.sort_unstable();
        let jobs = self.rows.jobs().await?;
        for id in keeping {
            let Some((schema, table)) = view.schema_of(id).zip(view.table_by_id(id)) else {
                continue;
            };
            let statement = DdlStatement::AlterTable {
                table: TableName {
                    schema: schema.name.clone(),
                    table: table.name.clone(),
                },
                actions: vec![AlterAction::ForgetKept { until_ms }],
            };
            let settings = JobSettings {
                by_administrator: true,
                ..JobSettings::default()
            };
            let is_over = table.kept_indexes.iter().any(|kept| kept.until_ms <= until_ms);
            // It may be under way already, or be in the way of another one.
            let probe = Job::new(0, statement.clone(), String::new(), &settings, Default::default());
            if !is_over || jobs.iter().any(|job| probe.conflicts_with(&job.value)) {
                continue;
            }
            let request = JobRequest {
                statement,
                query: "(dropped indexes that were kept for ADMIN UNDO DDL JOBS)".into(),
                settings,
            };
            self.submit_job(&request).await?;
        }
        Ok(())
    }
}
