//! Predicts the work, cost and errors of a schema change for EXPLAIN, without changing anything.
//!
//! `worker::dry_run` finds the errors that would reject the statement, and `estimate` predicts the cost.
//!
//! - `data_loss` finds the data that the change would discard.
//! - `import` previews an import from the first rows of its files.

pub(crate) mod data_loss;
pub(crate) mod import;

use ilmenite_alter::{JobRequest, JobWarning, Result};
use ilmenite_catalog::{LockMode, TableId};

use crate::estimate::{BuildEstimate, COUNTED_ON_REQUEST, Estimator};
use crate::job::{ChangeWorkKind, JobType};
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
    /// The table locks that the job takes, each with the table's qualified name.
    pub locks: Vec<(String, LockMode)>,
    /// Whether the job stops for `ADMIN COMPLETE DDL JOBS`.
    pub is_postponed: bool,
    /// Whether `ADMIN UNDO DDL JOBS` can undo the job.
    pub can_be_undone: bool,
    /// The service scope of the job's tasks, if no live node has it. The job would wait for such a node.
    pub missing_scope: Option<String>,
    pub losses: Vec<DataLoss>,
    pub warnings: Vec<JobWarning>,
}

pub(crate) async fn preview(estimator: &Estimator<'_>, request: &JobRequest) -> Result<DdlPreview> {
    let DryRun {
        job,
        work,
        table,
        schema_versions,
        locks,
        is_postponed,
    } = dry_run(estimator.store, estimator.catalog, request).await?;
    let view = estimator.catalog.view();
    let tables = job.involving.iter().flat_map(|involved| match &involved.table {
        Some(name) => Vec::from_iter(view.table(&involved.schema, name)),
        None => Vec::from_iter(view.tables(&involved.schema)),
    });
    let mut preview = DdlPreview {
        kind: job.kind,
        work,
        tables: tables.map(|table| table.id).collect(),
        schema_versions,
        build: None,
        locks: locks
            .into_iter()
            .filter_map(|(id, mode)| Some((view.qualified_name(id)?, mode)))
            .collect(),
        is_postponed,
        can_be_undone: job.undo.is_some(),
        missing_scope: estimator.missing_scope(&job).await?,
        losses: data_losses(estimator, &job).await?,
        warnings: job.warnings.clone(),
    };
    if let Some(table) = table {
        let uri = Some(&*request.settings.cloud_storage_uri).filter(|uri| !uri.is_empty());
        preview.build = Some(estimator.estimate(&job, &table, uri, COUNTED_ON_REQUEST).await?);
    }
    Ok(preview)
}
