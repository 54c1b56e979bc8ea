//! The parts of job steps that concern undo: planning an undo, recording a change for a later undo, and ending
//! the undo windows of earlier jobs.

use ilmenite_alter::schema::{
    ObjectDefinition, PartitioningChange, TableChange, abandon_retention, allow_eviction, retain_columns,
    retain_dropped_indexes, track_identities,
};
use ilmenite_alter::{
    AlterAction, DdlError, DdlStatement, JobId, JobRequest, JobWarning, Result, ReversibleChange, UndoTarget,
};
use ilmenite_catalog::{ColumnInfo, IndexId, NonUndoableJobs, SchemaInfo, TableInfo, TableLineage};
use ilmenite_error::code;
use ilmenite_store::rows::encode;
use ilmenite_store::{Check, Transaction, TxnMode};
use ilmenite_types::FieldFlags;

use super::Worker;
use super::action::StepAction;
use super::step::Step;
use super::step_catalog::StepCatalog;
use crate::job::{Job, JobState, JobStore, JobType, UndoRecord, history_key};
use crate::undo::discarded_by_undo;

impl Step<'_> {
    /// If the job is an undo, replaces its statement with the one that the current schema requires.
    pub(super) async fn begin_undo(&mut self) -> Result<()> {
        let Some(id) = self.job.undoes() else {
            return Ok(());
        };
        let undone = JobStore::new(self.txn.store().clone()).history(id).await?;
        let undone = undone.ok_or(DdlError::JobNotFound { id })?;
        let (view, job) = (self.names.view(), &mut *self.job);
        let target = job.undo_target.get_or_insert_with(|| UndoTarget::new(id));
        let mut plan = undone.plan_undo(view, target, job.record.start_ts)?;
        // The job was queued and authorized only for the tables that it named at submission.
        if !plan
            .statement
            .involved_objects()
            .iter()
            .all(|object| job.involving.contains(object))
        {
            let reason = "a table was renamed while the undo was queued; try again".into();
            return Err(DdlError::CannotUndo { id, reason });
        }
        target.identities = plan.identities;
        target.checks_foreign_keys = !job.loose_foreign_keys;
        job.warnings.extend(plan.warnings);
        for what in discarded_by_undo(view, &plan.statement)? {
            let message = match job.undo_seconds {
                0 => format!("The undo discards {what} permanently, because ilmenite_ddl_undo_hours is 0"),
                // The file's own writes have been reverted before this step.
                _ if job.parent.is_some() => format!(
                    "The undo discards {what}; ADMIN UNDO DDL JOBS {} restores it without the file's changes to rows",
                    job.id
                ),
                _ => format!(
                    "The undo discards {what}; ADMIN UNDO DDL JOBS {} reverts it",
                    job.id
                ),
            };
            let code = code::data_truncated;
            job.warnings.push(JobWarning { code, message });
        }
        if let DdlStatement::AlterTable { actions, .. } = &mut plan.statement {
            let is_too_small = |action: &AlterAction| {
                matches!(action, AlterAction::ModifyColumn { column, .. }
                    if column.field_type.flags.has(FieldFlags::AUTO_INCREMENT)
                        && job.next_auto_id.is_some_and(|next| next > column.field_type.integer_range().1))
            };
            // A counter beyond the restored type would fail every insert, so it continues after the remaining rows.
            if actions.iter().any(is_too_small)
                && !actions
                    .iter()
                    .any(|it| matches!(it, AlterAction::AutoIncrement(_)))
            {
                actions.push(AlterAction::AutoIncrement(1));
            }
            // Converting a foreign key's column back needs the setting that allowed its conversion. The
            // publish step then looks for orphans instead.
            let adds_key = actions
                .iter()
                .any(|action| matches!(action, AlterAction::AddForeignKey(_)));
            job.loose_foreign_keys |= undone.loose_foreign_keys && !adds_key;
        }
        // A conversion to or from TIMESTAMP is reverted in the time zone in which it was made.
        job.time_zone = undone.time_zone;
        (job.kind, job.statement) = (JobType::from_statement(&plan.statement), plan.statement);
        Ok(())
    }

    /// Records how to undo the change that has just turned `before` into `table`, and retains the indexes and
    /// columns that it drops.
    pub(super) fn retain_for_undo(
        &mut self,
        schema: &SchemaInfo,
        before: &TableInfo,
        table: &mut TableInfo,
    ) -> Result<()> {
        let job = &*self.job;
        let restored = job.undo_target.as_ref().map(|target| &target.identities);
        track_identities(before, table, (job.id, &job.subjobs), restored);
        if job.undo_seconds > 0 && matches!(job.statement, DdlStatement::AlterTable { .. }) {
            let next = job.next_auto_id.unwrap_or(before.auto_inc_id as u64);
            let change = TableChange::new(
                self.names.view(),
                &schema.name,
                (before, table),
                &job.subjobs,
                next,
            );
            let mut changes = vec![ReversibleChange::AlterTable(Box::new(change))];
            changes.extend(ReversibleChange::for_layout(before, table, &job.subjobs));
            self.record_undo(changes);
        }
        if matches!(self.job.statement, DdlStatement::AlterPartitions { .. }) {
            self.record_partitioning(before, table);
        }
        self.open_undo_window(table);
        let replaces = self.job.replaces_objects();
        if let Some(undo) = &self.job.undo {
            let dropped_at = (&*self.job.time_zone, self.txn.start_ts().millis());
            retain_columns(
                before,
                table,
                &self.job.subjobs,
                (self.job.id, undo.until_ms),
                dropped_at,
            );
            if self.txn.store().max_row_bytes().is_some() {
                allow_eviction(table, self.job.id);
            }
            if !replaces {
                retain_dropped_indexes(table, &mut self.job.subjobs, self.job.record.id, undo.until_ms);
            }
        }
        abandon_retention(table);
        self.delete_discarded_indexes(before, table)
    }

    /// Records how to undo a change of partitions that has turned `before` into `after`.
    pub(super) fn record_partitioning(&mut self, before: &TableInfo, after: &TableInfo) {
        self.record_undo(vec![ReversibleChange::Partitioning(PartitioningChange::new(
            before, after,
        ))]);
    }

    /// Records how to undo an ALTER of an object without rows, given its definitions before and after.
    pub(super) fn record_object(&mut self, [before, after]: [ObjectDefinition; 2]) {
        self.record_undo(vec![ReversibleChange::Object { before, after }]);
    }

    /// Stores the job's changes in its row, unless the job has no undo window.
    pub(super) fn record_undo(&mut self, changes: Vec<ReversibleChange>) {
        let seconds = self.job.undo_seconds;
        self.job.undo = (seconds > 0).then(|| UndoRecord::new(changes, seconds, self.txn.start_ts()));
    }

    /// Lists the job among those of the table that can be undone, in place of the job that it undoes.
    pub(super) fn open_undo_window(&self, table: &mut TableInfo) {
        let (job, now) = (&*self.job, self.txn.start_ts().millis());
        let windows = &mut table.lineage.undo_windows;
        windows.retain(|(id, until_ms)| *until_ms > now && *id != job.id && Some(*id) != job.undoes());
        windows.extend((job.undo_seconds > 0).then(|| (job.id, now + job.undo_seconds * 1000)));
        windows.drain(..windows.len().saturating_sub(TableLineage::MAX_WINDOWS));
    }

    /// Makes all earlier jobs of the table final, with a warning. `how` names the operation in that warning.
    pub(super) fn end_undo_windows(&mut self, table: &mut TableInfo, how: &str) {
        let windows = std::mem::take(&mut table.lineage).undo_windows;
        self.warn_of_ended_windows(table, windows, how);
    }

    /// Ends the undo windows that do not survive EXCHANGE PARTITION between `table` and the plain table `other`.
    pub(super) fn end_windows_by_exchange(&mut self, table: &mut TableInfo, other: &mut TableInfo) {
        // Each table receives rows that its own rebuilds have not seen.
        (table.lineage.erased_columns, other.lineage.erased_columns) = (0, 0);
        // A column loses its identity if the tables disagree about its first id.
        let mut pairs = table.columns.iter().zip(&other.columns);
        let loses_identity =
            pairs.any(|(own, other)| own.first_id.is_some() && own.first_id != other.first_id);
        // Without the retained values, the undo of a conversion would silently be inexact.
        let ends_all = loses_identity
            || table
                .kept_columns
                .iter()
                .any(|retained| retained.is_converted && retained.restored_as.is_none());
        if !ends_all {
            self.warn_of_ended_windows(table, Vec::new(), "exchanged");
        }
        for table in ends_all.then_some(table).into_iter().chain([other]) {
            self.end_undo_windows(table, "exchanged");
            // The plain table's new id may have belonged to another table, whose jobs must not be undone on it.
            table.undone = NonUndoableJobs::all_before(self.job.id);
        }
    }

    /// Warns that the jobs in `windows`, and those whose columns the table retains, lose their undo.
    fn warn_of_ended_windows(&mut self, table: &TableInfo, mut windows: Vec<(JobId, u64)>, how: &str) {
        let earlier = if windows.len() == TableLineage::MAX_WINDOWS {
            " and earlier ones"
        } else {
            ""
        };
        windows.extend(
            table
                .kept_columns
                .iter()
                .map(|retained| (retained.job, retained.until_ms)),
        );
        windows.retain(|(id, until_ms)| {
            *until_ms > self.txn.start_ts().millis() && Some(*id) != self.job.undoes()
        });
        windows.sort_unstable();
        windows.dedup_by_key(|(id, _)| *id);
        let ids = Vec::from_iter(windows.iter().map(|(id, _)| id.to_string()));
        let jobs = match ids.len() {
            0 => return,
            1 => "job",
            _ => "jobs",
        };
        self.job.warnings.push(JobWarning {
            code: code::cannot_undo_job,
            message: format!(
                "Table '{}' is {how}, which ends the undo window of {jobs} {}{earlier}",
                table.name,
                ids.join(", ")
            ),
        });
    }

    /// Removes all of the table's dropped indexes that were retained for an undo. They cannot be restored
    /// afterwards, even if the job rolls back.
    pub(super) fn discard_retained_indexes(&mut self, table: &mut TableInfo) -> Result<()> {
        let before = table.clone();
        table.retained_indexes.clear();
        self.delete_discarded_indexes(&before, table)
    }

    /// Schedules the deletion of the data of dropped indexes that `before` retains for an undo and `after` no
    /// longer does.
    pub(super) fn delete_discarded_indexes(&mut self, before: &TableInfo, after: &TableInfo) -> Result<()> {
        let retained = before.retained_indexes.iter().map(|retained| retained.index.id);
        let discarded: Vec<IndexId> = retained.filter(|id| after.index_by_id(*id).is_none()).collect();
        self.delete_indexes(before, &discarded)
    }
}

impl Worker {
    /// Returns the next AUTO_INCREMENT value of the table that `job` alters, if an undo may need it.
    pub(super) async fn next_auto_id(&self, job: &Job) -> Result<Option<u64>> {
        let DdlStatement::AlterTable { table, .. } = &job.statement else {
            return Ok(None);
        };
        let view = self.catalog.view();
        let is_auto_increment = |column: &ColumnInfo| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT);
        match view.table(&table.schema.lower, &table.table.lower) {
            Some(table) if job.undo_seconds > 0 && table.public_columns().any(is_auto_increment) => {
                match self.catalog.next_auto_id(table.id).await {
                    // The job's first step reports a table that has just been dropped.
                    Err(ilmenite_catalog::Error::NotFound(_)) => Ok(None),
                    next => Ok(Some(next?)),
                }
            }
            _ => Ok(None),
        }
    }

    /// Runs the first step of a job, which validates its statement, in a transaction that is never committed.
    pub(crate) async fn try_first_step(&self, request: &JobRequest) -> Result<()> {
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let mut job = Job::new(
            0,
            request.statement.clone(),
            String::new(),
            &request.settings,
            txn.start_ts(),
        );
        let names = StepCatalog::new(&self.catalog, &job);
        let mut step = Step::for_dry_run(&mut txn, names, &mut job);
        step.begin().await?;
        step.note_for_binary_log(StepAction::Begin).await
    }

    /// Marks the original job as undone in the history if `job`, which is finishing, is a successful undo.
    pub(super) async fn note_undone(&self, txn: &mut Transaction, job: &Job) -> Result<()> {
        if let (Some(id), JobState::Synced) = (job.undoes(), job.state)
            && let Some(mut undone) = self.rows.history(id).await?
            && let Some(undo) = &mut undone.undo
        {
            undo.undone_by = Some(job.id);
            txn.put(history_key(id), encode(&undone)?, Check::None)?;
        }
        Ok(())
    }
}
