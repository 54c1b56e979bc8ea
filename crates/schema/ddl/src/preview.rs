//! Predicts the work, cost and errors of a schema change for EXPLAIN, without changing anything.
//!
//! A [`Simulation`] applies statements one after another in a transaction that is never committed.
//! `worker::dry_run` finds the errors that would reject the statement, and `estimate` predicts the cost.
//!
//! - `data_loss` finds the data that the change would discard.
//! - `import` previews an import from the first rows of its files.

pub(crate) mod data_loss;
pub(crate) mod import;

use std::sync::Arc;

use futures::future::BoxFuture;
use ilmenite_alter::{AlterAction, DdlStatement, JobRequest, JobSettings, JobWarning, Result};
use ilmenite_backfill::preflight::{
    PlannedChange, PreflightRequests, ReadAuthorizer, RowValidation, ValidationOutcome,
};
use ilmenite_catalog::{LockMode, Meta, SchemaView, TableId, TableInfo};
use ilmenite_error::Error;
use ilmenite_store::cluster_version::SCRIPT_JOBS;
use ilmenite_store::{Transaction, TxnMode};
use ilmenite_table::{DmlSimulator, SimpleDml};

use crate::estimate::{BuildEstimate, MAX_ROWS_COUNTED_ON_REQUEST};
use crate::job::{ChangeWorkKind, JobType};
use crate::worker::Worker;
use crate::worker::dry_run::{DryRun, dry_run};
use data_loss::{DataLoss, data_losses};

/// The result of a schema change's dry run.
#[derive(Debug, Clone, PartialEq)]
pub struct DdlPreview {
    pub kind: JobType,
    pub work: ChangeWorkKind,
    /// The existing tables that the change involves.
    pub tables: Vec<TableId>,
    /// The minimum number of schema versions that the change creates. The job waits for all nodes after each
    /// version.
    pub schema_versions: u32,
    /// The estimated cost of the online scan or build, or `None` if the change has neither.
    pub build: Option<BuildEstimate>,
    /// The table locks that the job takes on tables of the schema before the change.
    pub locks: Vec<(TableId, LockMode)>,
    /// Whether the job stops for `ADMIN COMPLETE DDL JOBS`.
    pub is_postponed: bool,
    /// Whether `ADMIN UNDO DDL JOBS` can undo the job.
    pub can_be_undone: bool,
    /// The service scope of the job's tasks, if no live node has it. The job would wait for such a node.
    pub missing_scope: Option<String>,
    pub losses: Vec<DataLoss>,
    pub warnings: Vec<JobWarning>,
}

/// A private copy of the schema, to which changes are applied by the steps of their jobs.
pub struct Simulation {
    worker: Arc<Worker>,
    txn: Transaction,
    /// The stored schema at the transaction's snapshot.
    stored: Arc<SchemaView>,
    schema: Arc<SchemaView>,
    validation: Option<RowValidation>,
    validated: Option<Result<ValidationOutcome, Error>>,
}

impl Simulation {
    pub(crate) async fn begin(worker: Arc<Worker>) -> Result<Simulation> {
        // The cached view is taken first, so that it is not newer than the snapshot.
        let cached = worker.catalog.view();
        let txn = Transaction::begin(&worker.store, TxnMode::Optimistic).await?;
        let schema = Arc::new(cached.advanced_to(&worker.store, txn.start_ts()).await?);
        Ok(Simulation {
            worker,
            txn,
            stored: schema.clone(),
            schema,
            validation: None,
            validated: None,
        })
    }

    /// Makes `apply` also fail for a change that the existing rows would fail. Call this before the first change.
    pub fn validate_rows(&mut self, authorize: ReadAuthorizer) {
        let requests = PreflightRequests {
            engine: self.worker.backfill.clone(),
            tasks: self.worker.tasks.clone(),
        };
        self.validation = Some(RowValidation::new(
            requests,
            self.txn.start_ts(),
            self.stored.clone(),
            authorize,
        ));
    }

    /// Returns the outcome of validating the last change's rows, if `apply` got that far. An error means that
    /// the rows could not be read, and says nothing about the change.
    pub fn take_validation(&mut self) -> Result<Option<ValidationOutcome>, Error> {
        self.validated.take().transpose()
    }

    /// Returns the kind of work that a change needs, without applying the change.
    pub fn work_kind<'a>(&'a mut self, request: &'a JobRequest) -> BoxFuture<'a, Result<ChangeWorkKind>> {
        Box::pin(async move {
            let savepoint = self.txn.savepoint();
            let run = dry_run(&mut self.txn, &self.schema, request).await;
            self.txn.rollback_to(savepoint);
            self.txn.forget_savepoints();
            Ok(run?.work)
        })
    }

    /// Returns the schema after the changes so far.
    pub fn schema(&self) -> Arc<SchemaView> {
        self.schema.clone()
    }

    /// Applies a change and returns its expected work. If the change would be rejected, this fails with the same
    /// error and leaves the schema as it was.
    pub fn apply<'a>(&'a mut self, request: &'a JobRequest) -> BoxFuture<'a, Result<DdlPreview>> {
        Box::pin(async move {
            let savepoint = self.txn.savepoint();
            let result = self.try_apply(request).await;
            if result.is_err() {
                self.txn.rollback_to(savepoint);
            }
            self.txn.forget_savepoints();
            result
        })
    }

    /// Validates an UPDATE or DELETE, and makes later validations see its result. Returns `false` if rows are not
    /// validated, or if the statement cannot be simulated.
    pub async fn apply_dml(
        &mut self,
        table: &TableInfo,
        dml: SimpleDml,
        settings: &JobSettings,
    ) -> Result<bool> {
        let Some(validation) = &mut self.validation else {
            return Ok(false);
        };
        if DmlSimulator::new(table, &dml).is_err() {
            return Ok(false);
        }
        match self
            .worker
            .catalog
            .require_version(SCRIPT_JOBS, "validating DML")
            .await
        {
            Err(ilmenite_catalog::Error::UpgradePending { .. }) => return Ok(false),
            result => result?,
        }
        let outcome = validation.check_dml(&self.schema, table, dml, settings).await;
        first_problem(self.validated.insert(outcome))?;
        validation.accept();
        Ok(true)
    }

    async fn try_apply(&mut self, request: &JobRequest) -> Result<DdlPreview> {
        request
            .statement
            .for_cluster_version(&self.worker.catalog, request.settings.origin)
            .await?;
        let unreadable = self.validate_virtual_columns(request).await?;
        let (run, after) = self.run_and_validate(request).await?;
        self.validated.iter().try_for_each(first_problem)?;
        let mut preview = self.describe(request, &run).await?;
        if let Some(validation) = &mut self.validation {
            validation.accept();
        }
        if let Some(outcome) = unreadable {
            preview.warnings.push(JobWarning {
                code: outcome.problems[0].code,
                message: "The statement succeeds, but the virtual column cannot be read in these rows".into(),
            });
            self.validated = Some(Ok(outcome));
        }
        self.schema = Arc::new(after);
        Ok(preview)
    }

    /// Runs a change in the transaction, and returns the new schema. The outcome of a validation goes to `validated`.
    async fn run_and_validate(&mut self, request: &JobRequest) -> Result<(DryRun, SchemaView)> {
        self.validated = None;
        let run = dry_run(&mut self.txn, &self.schema, request).await?;
        let after = self.schema.advanced_by(Meta::new(&mut self.txn).read()).await?;
        if let Some(validation) = &mut self.validation {
            let change = PlannedChange {
                request,
                subjobs: &run.job.subjobs,
                table: run.table.as_ref(),
                before: &self.schema,
                after: &after,
            };
            self.validated = Some(validation.check(&change).await);
        }
        Ok((run, after))
    }

    /// Returns the problems that a change of virtual columns would have if it specified WITH VALIDATION.
    async fn validate_virtual_columns(&mut self, request: &JobRequest) -> Result<Option<ValidationOutcome>> {
        if self.validation.is_none() {
            return Ok(None);
        }
        let (mut strict, mut is_stricter) = (request.clone(), false);
        if let DdlStatement::AlterTable { actions, .. } = &mut strict.statement {
            for action in actions {
                if let AlterAction::AddColumn { column, .. } | AlterAction::ModifyColumn { column, .. } =
                    action
                    && column.is_virtual()
                {
                    is_stricter |= !std::mem::replace(&mut column.generated.pending_rules.validates, true);
                }
            }
        }
        if !is_stricter {
            return Ok(None);
        }
        let savepoint = self.txn.savepoint();
        self.run_and_validate(&strict).await?;
        self.txn.rollback_to(savepoint);
        Ok(self
            .take_validation()?
            .filter(|outcome| !outcome.problems.is_empty()))
    }

    async fn describe(&self, request: &JobRequest, run: &DryRun) -> Result<DdlPreview> {
        let (estimator, view, job) = (self.worker.estimator(), &self.schema, &run.job);
        let tables = job.involving.iter().flat_map(|involved| match &involved.table {
            Some(name) => Vec::from_iter(view.table(&involved.schema, name)),
            None => Vec::from_iter(view.tables(&involved.schema)),
        });
        let mut preview = DdlPreview {
            kind: job.kind,
            work: run.work,
            tables: tables.map(|table| table.id).collect(),
            schema_versions: run.schema_versions,
            build: None,
            locks: run.locks.clone(),
            is_postponed: run.is_postponed,
            can_be_undone: job.undo.is_some() && !job.statement.only_sorts_rows(),
            missing_scope: estimator.missing_scope(job).await?,
            losses: data_losses(&estimator, view, job).await?,
            warnings: job.warnings.clone(),
        };
        if let Some(table) = &run.table {
            let uri = Some(&*request.settings.cloud_storage_uri).filter(|uri| !uri.is_empty());
            preview.build = match estimator
                .estimate(job, table, uri, MAX_ROWS_COUNTED_ON_REQUEST)
                .await
            {
                // The sampled rows lack the values that earlier simulated changes would have written.
                Err(_) if view.table_by_id(table.id) != self.stored.table_by_id(table.id) => None,
                estimate => Some(estimate?),
            };
        }
        Ok(preview)
    }
}

/// Fails with the error that the validated statement would get.
fn first_problem(outcome: &Result<ValidationOutcome, Error>) -> Result<(), Error> {
    let first = outcome.as_ref().map_err(Error::clone)?.problems.first();
    first.map_or(Ok(()), |first| {
        Err(Error::kept(first.code, first.message.clone()))
    })
}
