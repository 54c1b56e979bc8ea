//! Decides whether a finished job can be undone, and by which statement.
//!
//! `Job::plan_undo` runs when the undo is submitted, so that it is queued and authorized like the statement that
//! it amounts to. It runs again in the undo's first step, because earlier jobs may have changed the table by
//! then. The job listing performs a dry run of the same job.

use std::collections::BTreeMap;

use ilmenite_alter::schema::{UndoPlan, plan_undo};
use ilmenite_alter::{
    AlterAction, DdlError, DdlStatement, InvolvedObject, JobId, JobRequest, JobSettings, Result,
    ScriptSubject, UndoTarget,
};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{ReadOnly, SchemaVersion, SchemaView, TableId};
use ilmenite_store::Timestamp;
use parking_lot::Mutex;

use crate::ddl::Ddl;
use crate::job::{Job, JobState, JobType};
use crate::preview::data_loss::discarded_by_alter;

/// The maximum number of jobs whose dry run a node caches. The oldest job is evicted first.
const MAX_CACHED_CHECKS: usize = 16_384;

/// The results of `Ddl::check_undo` by job, each with the state of the schema for which it holds.
pub(crate) type UndoCheckCache = Mutex<BTreeMap<JobId, (CheckedSchema, Result<Vec<String>>)>>;

/// The parts of the schema on which the dry run of an undo depends.
#[derive(PartialEq)]
pub(crate) struct CheckedSchema {
    /// The id and the time of the last change of each table that the undo involves.
    tables: Vec<Option<(TableId, u64)>>,
    /// The schema version, if the undo depends on names outside those tables.
    version: Option<SchemaVersion>,
    read_only: ReadOnly,
    /// Whether the binary log and a migration's reverse stream are on, which restrict definitions.
    logs: (bool, bool),
}

impl CheckedSchema {
    fn new(view: &SchemaView, statement: &DdlStatement) -> Self {
        let find = |object: &InvolvedObject| view.table(&object.schema, object.table.as_ref()?);
        let named = Vec::from_iter(statement.involved_objects().iter().map(find));
        let relatives = named
            .iter()
            .flatten()
            .flat_map(|table| table.foreign_keys.relatives());
        let tables = named
            .iter()
            .copied()
            .chain(relatives.map(|id| view.table_by_id(id)));
        let takes_name = |action: &AlterAction| {
            matches!(
                action,
                AlterAction::AddForeignKey(_) | AlterAction::RenameTable(_)
            )
        };
        let is_local =
            matches!(statement, DdlStatement::AlterTable { actions, .. } if !actions.iter().any(takes_name));
        CheckedSchema {
            tables: tables
                .map(|table| table.map(|table| (table.id, table.update_ts)))
                .collect(),
            version: (!is_local).then(|| view.version()),
            read_only: view.read_only(),
            logs: (view.binary_log().is_some(), view.reverse_stream().is_some()),
        }
    }
}

impl Job {
    /// Returns whether the job neither repeats the change of a replication source nor restores an earlier definition.
    pub(crate) fn is_new_change(&self) -> bool {
        !self.origin.is_replicated() && self.undoes().is_none()
    }

    /// Returns the job that this job undoes, if any.
    pub fn undoes(&self) -> Option<JobId> {
        let target = self.undo_target.as_ref();
        target
            .map(|target| target.job)
            .or_else(|| self.statement.legacy_undo_target())
    }

    pub fn undone_by(&self) -> Option<JobId> {
        self.undo.as_ref()?.undone_by
    }

    /// Returns whether this is a finished script job that has left changes to undo.
    pub(crate) fn has_journal(&self) -> bool {
        self.undo.is_some() && self.statement.script().is_some()
    }

    pub(crate) fn is_purged(&self) -> bool {
        self.undo.as_ref().is_some_and(|undo| undo.is_purged)
    }

    /// Returns whether the job only releases retained objects or rebuilds a table, which leaves nothing to
    /// undo.
    pub(crate) fn only_erases(&self) -> bool {
        matches!(&self.statement, DdlStatement::AlterTable { actions, .. }
            if matches!(actions[..], [AlterAction::ForgetKept { .. }]))
    }

    /// Plans the undo of this finished job, for an undo that is requested at `now`.
    pub(crate) fn plan_undo(
        &self,
        view: &SchemaView,
        target: &UndoTarget,
        now: Timestamp,
    ) -> Result<UndoPlan> {
        // Earlier releases stored an empty record for a repartitioning, which they could not undo.
        let repartitions = matches!(self.statement, DdlStatement::AlterPartitions { .. });
        let record = self
            .undo
            .as_ref()
            .filter(|undo| !repartitions || !undo.changes.is_empty());
        let reason = match (record, self.state) {
            _ if self.is_purged() => "ADMIN PURGE DDL JOBS has ended its undo window".into(),
            (Some(undo), _) => match undo.undone_by {
                Some(by) => format!("it has already been undone by job {by}"),
                None if undo.has_expired(now) => {
                    "the undo window (ilmenite_ddl_undo_hours) has expired".into()
                }
                None => {
                    let Some(script) = self.statement.script() else {
                        return plan_undo(view, target, self.table_id, &undo.changes);
                    };
                    let mut undo = Box::new(script.clone());
                    undo.is_undo = true;
                    // The table may have been renamed.
                    if let ScriptSubject::Backfill { table: name, .. } = &mut undo.subject
                        && let Some((schema, table)) =
                            view.schema_of(self.table_id).zip(view.table_by_id(self.table_id))
                    {
                        (name.schema, name.table) = (schema.name.clone(), table.name.clone());
                    }
                    return Ok(DdlStatement::Script(undo).into());
                }
            },
            (None, JobState::Synced) if self.only_erases() => "erased data cannot be restored".into(),
            (None, JobState::Synced) if self.statement.expires_rows() => "expired rows are not kept".into(),
            (None, JobState::Synced) if self.statement.registered().is_some() => {
                format!("a '{}' job is not reversible", self.type_name())
            }
            (None, JobState::Synced) if self.kind == JobType::DropSchema => {
                "use FLASHBACK DATABASE to recover the dropped database".into()
            }
            (None, JobState::Synced) if !self.kind.drops_tables() && !self.retained_tables.is_empty() => {
                format!(
                    "use FLASHBACK TABLE with BY JOB {} to recover the removed rows as a new table",
                    self.id
                )
            }
            (None, JobState::Synced) if self.kind.drops_tables() => {
                "use RECOVER TABLE to recover the dropped or truncated table".into()
            }
            (None, JobState::Synced)
                if self.undo_seconds > 0 || self.statement.legacy_undo_target().is_some() =>
            {
                format!("this '{}' change is not reversible", self.kind.as_str())
            }
            (None, JobState::Synced) => {
                "the job has no undo window, because ilmenite_ddl_undo_hours was 0".into()
            }
            (None, _) => "the job failed or was cancelled, so it changed nothing".into(),
        };
        Err(DdlError::CannotUndo { id: self.id, reason })
    }
}

/// Describes the data that the statement of an undo discards.
pub(crate) fn discarded_by_undo(view: &SchemaView, statement: &DdlStatement) -> Result<Vec<String>> {
    let may_discard = |action: &AlterAction| {
        matches!(
            action,
            AlterAction::DropColumn { .. } | AlterAction::ModifyColumn { .. }
        )
    };
    if let DdlStatement::AlterTable { table, actions } = statement
        && actions.iter().any(may_discard)
        && let Some(table) = view.table(&table.schema.lower, &table.table.lower)
    {
        return discarded_by_alter(table, actions);
    }
    Ok(Vec::new())
}

impl Ddl {
    /// Returns the statement that undoes job `id`, and marks `settings` as those of its undo. The caller submits
    /// both like any other schema change.
    pub async fn prepare_undo(&self, id: JobId, settings: &mut JobSettings) -> Result<DdlStatement> {
        let job = self.finished_job(id).await?;
        self.worker.catalog.refresh().await?;
        self.undo_statement(&job, &self.worker.catalog.view(), settings)
            .await
    }

    /// Like `prepare_undo`, for the simulated schema `view`.
    pub async fn prepare_simulated_undo(
        &self,
        id: JobId,
        view: &SchemaView,
        settings: &mut JobSettings,
    ) -> Result<DdlStatement> {
        self.undo_statement(&self.finished_job(id).await?, view, settings)
            .await
    }

    async fn finished_job(&self, id: JobId) -> Result<Job> {
        let worker = &self.worker;
        if worker.rows.job(id).await?.is_some() {
            let reason = "the job has not finished; use ADMIN CANCEL DDL JOBS to cancel it".into();
            return Err(DdlError::CannotUndo { id, reason });
        }
        worker.rows.history(id).await?.ok_or(DdlError::JobNotFound { id })
    }

    async fn undo_statement(
        &self,
        job: &Job,
        view: &SchemaView,
        settings: &mut JobSettings,
    ) -> Result<DdlStatement> {
        let now = self.worker.store.timestamp().await?;
        let target = settings.undoes.get_or_insert_with(|| UndoTarget::new(job.id));
        Ok(job.plan_undo(view, target, now)?.statement)
    }

    /// Returns the data that an undo of the finished `job` would discard, or the error that the undo would get
    /// regardless of the rows.
    pub(crate) async fn check_undo(&self, job: &Job, now: Timestamp) -> Result<Vec<String>> {
        let (view, target) = (self.worker.catalog.view(), UndoTarget::new(job.id));
        let statement = job.plan_undo(&view, &target, now)?.statement;
        let origin = self.worker.origin_of(&statement)?;
        let schema = CheckedSchema::new(&view, &statement);
        if let Some((checked, result)) = self.undo_checks.lock().get(&job.id)
            && *checked == schema
        {
            return result.clone();
        }
        // A listing checks many jobs, and a dry run rarely waits for anything.
        tokio::task::yield_now().await;
        let request = JobRequest {
            statement,
            query: String::new(),
            settings: JobSettings {
                undoes: Some(target),
                by_administrator: true,
                origin,
                ..JobSettings::default()
            },
        };
        let simulated = Box::pin(self.worker.try_first_step(&request)).await;
        let result = simulated.and_then(|()| discarded_by_undo(&view, &request.statement));
        if result
            .as_ref()
            .err()
            .is_none_or(|error| error.class() == ErrorClass::User)
        {
            let mut cache = self.undo_checks.lock();
            cache.insert(job.id, (schema, result.clone()));
            if cache.len() > MAX_CACHED_CHECKS {
                cache.pop_first();
            }
        }
        result
    }
}
