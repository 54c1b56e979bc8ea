//! Runs a job's first step in a transaction that is never committed. This finds the errors that would reject
//! the statement, and the work that the job would do.

use ilmenite_alter::{DdlStatement, JobRequest, PartitionChange, Result};
use ilmenite_catalog::{Catalog, TableInfo};
use ilmenite_store::{StoreRef, Timestamp, Transaction, TxnMode};

use super::import::check_replacing;
use super::outcome::StepAction;
use super::step::Step;
use super::step_catalog::StepCatalog;
use crate::job::{Job, JobStage};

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

/// The state of a schema change after its first step.
pub(crate) struct DryRun {
    pub job: Job,
    pub work: ChangeWorkKind,
    /// The definition of the table that the job scans or builds online, if any.
    pub table: Option<TableInfo>,
    /// The minimum number of schema versions that the change creates.
    pub schema_versions: u32,
}

/// The state of an import after its first step.
pub(crate) struct ImportDryRun {
    pub job: Job,
    pub table: TableInfo,
    /// The timestamp at which the table was found to have rows, or `None` if it is empty.
    pub snapshot: Option<Timestamp>,
}

pub(crate) async fn dry_run(store: &StoreRef, catalog: &Catalog, request: &JobRequest) -> Result<DryRun> {
    let mut txn = Transaction::begin(store, TxnMode::Optimistic).await?;
    let (statement, settings) = (request.statement.clone(), &request.settings);
    let mut job = Job::new(0, statement, String::new(), settings, txn.start_ts());
    job.involve_relatives(&catalog.view());
    let names = StepCatalog::new(catalog, &job);
    let mut step = Step::new(&mut txn, names, &mut job);
    step.begin().await?;
    step.note_for_binary_log(StepAction::Begin).await?;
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
    Ok(DryRun {
        job,
        work,
        table,
        schema_versions,
    })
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
    job.involve_relatives(&catalog.view());
    if let Some(import) = job.statement.import_mut() {
        import.state.needs_shadow_table = needs_shadow_table;
    }
    let names = StepCatalog::new(catalog, &job);
    let mut step = Step::new(&mut txn, names, &mut job);
    step.begin().await?;
    let table = step.own_table().await?.1;
    let with_rows = step.with_rows(&table).await?;
    let import = job.statement.as_import()?;
    check_replacing(import, &table, &with_rows)?;
    let snapshot = (!with_rows.is_empty()).then_some(ts);
    Ok(ImportDryRun { job, table, snapshot })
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
