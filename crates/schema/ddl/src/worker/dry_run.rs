//! Runs a job's steps in a transaction that is never committed. This finds the errors that would reject
//! the statement, and the work that the job would do.

use std::sync::Arc;

use ilmenite_alter::{JobRequest, Result};
use ilmenite_catalog::{Catalog, LockMode, Meta, SchemaView, TableId, TableInfo};
use ilmenite_store::{StoreRef, Timestamp, Transaction, TxnMode};

use super::action::StepAction;
use super::import::check_replacing;
use super::step::Step;
use super::step_catalog::StepCatalog;
use crate::job::{ChangeWorkKind, Job, JobStage};

/// The outcome of a schema change whose tasks all succeed.
pub(crate) struct DryRun {
    /// The job after its last step.
    pub job: Job,
    pub work: ChangeWorkKind,
    /// The definition of the table that the job scans or builds online, if any, after its first step.
    pub table: Option<TableInfo>,
    /// The minimum number of schema versions that the change creates.
    pub schema_versions: u32,
    /// The table locks that the job takes.
    pub locks: Vec<(TableId, LockMode)>,
    /// Whether the job stops for `ADMIN COMPLETE DDL JOBS`.
    pub is_postponed: bool,
}

/// The state of an import after its first step.
pub(crate) struct ImportDryRun {
    pub job: Job,
    pub table: TableInfo,
    /// The timestamp at which the table was found to have rows, or `None` if it is empty.
    pub snapshot: Option<Timestamp>,
}

/// Runs the job on the schema `view`, which must be the schema in `txn`, and leaves its result in `txn`.
pub(crate) async fn dry_run(
    txn: &mut Transaction,
    view: &Arc<SchemaView>,
    request: &JobRequest,
) -> Result<DryRun> {
    let id = Meta::new(txn).alloc_global_ids(1).await?;
    let (statement, settings) = (request.statement.clone(), &request.settings);
    let mut job = Job::new(id, statement, String::new(), settings, txn.start_ts());
    job.parent = settings.parent.map(|(run, _)| run.job);
    job.involve_related_tables(view);
    let mut step = Step::for_dry_run(txn, StepCatalog::with_view(view.clone(), &job), &mut job);
    let run = step.simulate().await?;
    step.finish().await?;
    Ok(run)
}

impl Step<'_> {
    /// Performs all steps of the job's plan in this step's transaction, without their tasks and waits.
    pub(super) async fn simulate(&mut self) -> Result<DryRun> {
        let (mut locks, mut table, mut schema_versions, mut is_postponed) = (Vec::new(), None, 0, false);
        while self.job.stage != JobStage::Finish {
            let (action, writes) = (StepAction::for_stage(self.job.stage), self.names.writes());
            if matches!(action, StepAction::JobOnly | StepAction::Postpone) {
                is_postponed |= action == StepAction::Postpone;
                self.job.advance();
                continue;
            }
            self.perform(action).await?;
            self.note_for_binary_log(action).await?;
            locks.extend(self.missing_locks(action));
            schema_versions += u32::from(action == StepAction::Begin || self.names.writes() > writes);
            if action == StepAction::Begin && self.job.plan.work() != ChangeWorkKind::Schema {
                table = Some(self.job_table().await?.1);
            }
        }
        Ok(DryRun {
            job: self.job.clone(),
            work: self.job.plan.work(),
            table,
            schema_versions,
            locks,
            is_postponed,
        })
    }
}

/// Performs the dry run of an import. `needs_shadow_table` rules out importing in place.
pub(crate) async fn dry_run_import(
    store: &StoreRef,
    catalog: &Catalog,
    request: &JobRequest,
    needs_shadow_table: bool,
) -> Result<ImportDryRun> {
    let mut txn = Transaction::begin(store, TxnMode::Optimistic).await?;
    let (settings, ts) = (&request.settings, txn.start_ts());
    let mut job = Job::new(0, request.statement.clone(), String::new(), settings, ts);
    job.involve_related_tables(&catalog.view());
    if let Some(import) = job.statement.import_mut() {
        import.state.needs_shadow_table = needs_shadow_table;
    }
    let names = StepCatalog::new(catalog, &job);
    let mut step = Step::for_dry_run(&mut txn, names, &mut job);
    step.begin().await?;
    let table = step.job_table().await?.1;
    let with_rows = step.nonempty_ids(&table).await?;
    let import = job.statement.as_import()?;
    check_replacing(import, &table, &with_rows)?;
    let snapshot = (!with_rows.is_empty()).then_some(ts);
    Ok(ImportDryRun { job, table, snapshot })
}
