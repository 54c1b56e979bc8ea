//! Finds the rows that would fail a schema change, without making the change (`ilmenite explain --validate`).
//!
//! A [`RowValidation`] receives the statements of a script in order, each after its dry run:
//!
//! 1. `planning` turns the statement into *stages*, which check or transform rows with the code that its job
//!    would use. It puts the transformations of the earlier statements in front of them (`history`), so that
//!    the stages see the rows as those statements would leave them.
//! 2. `requests` submits a task and waits for it.
//! 3. The task's `scan` step reads the stored rows at the script's snapshot and passes them through the
//!    stages (`transform`, `checks`, `keys`). It sorts the keys that have to be compared between rows.
//! 4. The `compare` step merges the keys, and finds duplicates and references without a parent.
//! 5. `report` adds up the subtasks' `findings` and looks up the primary keys of the examples.
//!
//! The caller's open transaction protects the snapshot from garbage collection.

mod batch;
mod checks;
mod compare;
mod findings;
mod history;
mod keys;
mod meta;
mod planning;
mod report;
mod requests;
mod scan;
mod stage;
mod task;
mod transform;

use std::sync::Arc;

use futures::future::BoxFuture;
use ilmenite_alter::schema::SubJob;
use ilmenite_alter::{JobRequest, JobSettings};
use ilmenite_catalog::{SchemaView, TableId, TableInfo, pending_deletion};
use ilmenite_codec::record_range;
use ilmenite_error::{Error, Result};
use ilmenite_store::Timestamp;
use ilmenite_table::SimpleDml;

use history::RowHistory;
use meta::PreflightMeta;
use planning::ValidationPlan;
pub use report::{ProblemExample, RowProblem, ValidationOutcome};
pub use requests::PreflightRequests;
pub use task::PreflightKind;
use transform::RowStep;

/// A statement that has passed its dry run.
pub struct PlannedChange<'a> {
    pub request: &'a JobRequest,
    pub subjobs: &'a [SubJob],
    /// The job's table after its first step, with the shadow columns and the new indexes and constraints.
    /// It is `None` if the job reads no rows.
    pub table: Option<&'a TableInfo>,
    pub before: &'a SchemaView,
    pub after: &'a SchemaView,
}

/// A function that fails unless the client may read the table with this database name and table name.
pub type ReadAuthorizer = Box<dyn Fn(&str, &str) -> Result<()> + Send + Sync>;

/// The validation of one script against the rows of one snapshot.
pub struct RowValidation {
    requests: PreflightRequests,
    snapshot: Timestamp,
    authorize: ReadAuthorizer,
    history: RowHistory,
    /// The transformations of the change that was checked last.
    pending: Vec<RowStep>,
}

impl RowValidation {
    /// `schema` is the real schema at `snapshot`.
    pub fn new(
        requests: PreflightRequests,
        snapshot: Timestamp,
        schema: Arc<SchemaView>,
        authorize: ReadAuthorizer,
    ) -> Self {
        RowValidation {
            requests,
            snapshot,
            authorize,
            history: RowHistory::new(schema),
            pending: Vec::new(),
        }
    }

    /// Returns the problems that the rows would cause for `change`. Dropping the future ends the scan.
    pub fn check<'a>(
        &'a mut self,
        change: &'a PlannedChange<'a>,
    ) -> BoxFuture<'a, Result<ValidationOutcome>> {
        Box::pin(async move {
            let plan = planning::plan(&mut self.history, change)?;
            self.run(plan, &change.request.settings).await
        })
    }

    /// Works like `check`, for an UPDATE or DELETE of `table`, which is in `view`.
    pub fn check_dml<'a>(
        &'a mut self,
        view: &SchemaView,
        table: &TableInfo,
        dml: SimpleDml,
        settings: &'a JobSettings,
    ) -> BoxFuture<'a, Result<ValidationOutcome>> {
        let plan = planning::plan_dml(&mut self.history, view, table, dml);
        self.run(plan, settings)
    }

    fn run<'a>(
        &'a mut self,
        plan: ValidationPlan,
        settings: &'a JobSettings,
    ) -> BoxFuture<'a, Result<ValidationOutcome>> {
        Box::pin(async move {
            let ValidationPlan {
                pipelines,
                key_rules,
                steps,
                tables,
            } = plan;
            let meta = PreflightMeta {
                snapshot: self.snapshot,
                batch_rows: settings.batch_size,
                pipelines,
                key_rules,
            };
            for id in meta.sources() {
                let source = self.history.source(id)?;
                (self.authorize)(&source.schema, &source.table.name.original)?;
            }
            let mut outcome = ValidationOutcome::default();
            if let Some(changed) = meta.pipelines.first()
                && self.has_rows(&changed.sources).await?
            {
                let totals = self.requests.run(&meta, settings).await?;
                outcome = totals
                    .describe(self.requests.store(), self.snapshot, &self.history)
                    .await?;
            }
            self.check_not_deleted(&meta).await?;
            self.pending = steps;
            Ok(ValidationOutcome { tables, ..outcome })
        })
    }

    /// Makes later checks see the rows as the change that was checked last would leave them.
    pub fn accept(&mut self) {
        self.history.extend(std::mem::take(&mut self.pending));
    }

    async fn has_rows(&self, ids: &[TableId]) -> Result<bool> {
        for id in ids {
            if ilmenite_table::row_handles(self.requests.store(), *id, self.snapshot)
                .await?
                .is_some()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Fails if a concurrent job has dropped data that was read, because its deletion also affects old
    /// snapshots.
    async fn check_not_deleted(&self, meta: &PreflightMeta) -> ilmenite_alter::Result<()> {
        if meta.pipelines.is_empty() {
            return Ok(());
        }
        let deleted = pending_deletion::since(self.requests.store(), self.snapshot).await?;
        let parent_indexes = meta.looked_up_parents().filter_map(checks::parent_index_range);
        for (start, end) in meta.sources().map(record_range).chain(parent_indexes) {
            if deleted.iter().any(|range| range.start < end && start < range.end) {
                return Err(Error::table_changed().into());
            }
        }
        Ok(())
    }
}
