//! Records the information needed to undo a change: the inverse changes in the job's row, and the retained
//! indexes and columns in the table.

use ilmenite_alter::schema::{keep_columns, keep_dropped, reversible};
use ilmenite_alter::{Result, ReversibleChange, TableName};
use ilmenite_catalog::{IndexId, SchemaInfo, TableInfo};
use ilmenite_store::rows::encode;
use ilmenite_store::{Check, Transaction};

use super::Worker;
use super::step::Step;
use crate::job::{Job, JobState, UndoRecord, history_key};

impl Step<'_> {
    /// Records how to undo the change that has just turned `before` into `table`, and retains the indexes and
    /// columns that it drops.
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
                .map(|changes| UndoRecord::new(changes, self.job.undo_seconds, self.txn.start_ts()));
        }
        let replaces = self.job.replaces();
        if let Some(undo) = &self.job.undo {
            let dropped_at = (&*self.job.time_zone, self.txn.start_ts().millis());
            keep_columns(table, &undo.changes, (self.job.id, undo.until_ms), dropped_at);
            if !replaces {
                keep_dropped(table, &mut self.job.subjobs, self.job.id, undo.until_ms);
            }
        }
        self.delete_forgotten(before, table)
    }

    pub(super) fn keep_rename(&mut self, renames: &[(TableName, TableName)]) {
        if let ([(from, to)], 1..) = (renames, self.job.undo_seconds) {
            let change = ReversibleChange::RenameTable {
                from: from.clone(),
                to: to.clone(),
            };
            let now = self.txn.start_ts();
            self.job.undo = Some(UndoRecord::new(vec![change], self.job.undo_seconds, now));
        }
    }

    /// Removes all of the table's dropped indexes that were retained for an undo. They cannot be restored
    /// afterwards, even if the job rolls back.
    pub(super) fn forget_all_kept(&mut self, table: &mut TableInfo) -> Result<()> {
        let before = table.clone();
        table.retained_indexes.clear();
        self.delete_forgotten(&before, table)
    }

    /// Schedules the deletion of the data of dropped indexes that `before` retains for an undo and `after` no
    /// longer does.
    pub(super) fn delete_forgotten(&mut self, before: &TableInfo, after: &TableInfo) -> Result<()> {
        let kept = before.retained_indexes.iter().map(|kept| kept.index.id);
        let gone: Vec<IndexId> = kept.filter(|id| after.index_by_id(*id).is_none()).collect();
        self.delete_indexes(before, &gone)
    }
}

impl Worker {
    /// Marks the original job as undone in the history if `job`, which is finishing, is a successful undo.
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
}
