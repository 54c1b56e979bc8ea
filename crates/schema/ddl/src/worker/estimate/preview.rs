//! Performs a dry run of a schema change. The job's first step runs in a transaction that is never committed,
//! which finds the errors that would reject the statement without changing anything.

use ilmenite_alter::{DdlStatement, JobRequest, JobWarning, PartitionChange, Result};
use ilmenite_catalog::TableId;
use ilmenite_store::{Transaction, TxnMode};

use super::{BuildEstimate, COUNTED_ON_REQUEST};
use crate::job::{Job, JobStage, JobType};
use crate::worker::Worker;
use crate::worker::data_loss::DataLoss;
use crate::worker::step::Step;
use crate::worker::step_catalog::StepCatalog;

/// The kind of work that a schema change requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeWorkKind {
    /// Only metadata changes.
    Schema,
    /// All rows are scanned for validation.
    Check,
    /// A copy or index entries are written online for every row.
    Build,
    /// All rows are copied while writes are blocked.
    LockedCopy,
    /// The incoming rows of EXCHANGE PARTITION are validated while both tables are locked.
    LockedCheck,
}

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
    pub losses: Vec<DataLoss>,
    pub warnings: Vec<JobWarning>,
}

impl Worker {
    pub(crate) async fn preview(&self, request: &JobRequest) -> Result<DdlPreview> {
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let (statement, settings) = (request.statement.clone(), &request.settings);
        let mut job = Job::new(0, statement, String::new(), settings, txn.start_ts());
        job.involve_relatives(&self.catalog.view());
        let names = StepCatalog::new(&self.catalog, &job);
        let mut step = Step::new(&mut txn, names, &mut job);
        step.begin().await?;
        let work = match step.job.stage {
            _ if step.job.locked_copy.is_some() => ChangeWorkKind::LockedCopy,
            _ if validates_exchange(&request.statement) => ChangeWorkKind::LockedCheck,
            JobStage::DeleteOnly => ChangeWorkKind::Build,
            _ if step.job.replaces() => ChangeWorkKind::Build,
            JobStage::Validate => ChangeWorkKind::Check,
            _ => ChangeWorkKind::Schema,
        };
        let table = match work {
            ChangeWorkKind::Schema | ChangeWorkKind::LockedCopy | ChangeWorkKind::LockedCheck => None,
            _ => Some(step.own_table().await?.1),
        };
        let mut schema_versions = match step.job.stage {
            JobStage::Finish | JobStage::Dropping => 1,
            // Delete-only, write-only, write-reorganization and public.
            JobStage::DeleteOnly => 4,
            _ => 2,
        };
        schema_versions += u32::from(step.job.foreign_keys_wait);
        while step.job.stage == JobStage::Dropping {
            step.drop_further().await?;
            schema_versions += 1;
        }
        let view = self.catalog.view();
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
            losses: self.data_losses(&job).await?,
            warnings: job.warnings.clone(),
        };
        if let Some(table) = table {
            let uri = Some(&*settings.cloud_storage_uri).filter(|uri| !uri.is_empty());
            preview.build = Some(self.estimate(&job, &table, uri, COUNTED_ON_REQUEST).await?);
        }
        Ok(preview)
    }
}

fn validates_exchange(statement: &DdlStatement) -> bool {
    matches!(
        statement,
        DdlStatement::AlterPartitions {
            change: PartitionChange::Exchange { validates: true, .. },
            ..
        }
    )
}
