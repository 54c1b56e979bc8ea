//! Submits and monitors the task that validates a table's existing rows.

use ilmenite_alter::VerifyLevel;
use ilmenite_catalog::{OwnerTerm, TableInfo};
use ilmenite_store::Transaction;
use ilmenite_store::rows::StoredMetadataRow;
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::outcome::{StepAction, StepResult};
use crate::backfill::meta::{BuildMeta, parse};
use crate::job::{Job, JobStage};
use crate::validate::{VALIDATE_KIND, ValidateOutput};

impl Worker {
    pub(super) async fn submit_validation(
        &self,
        txn: &mut Transaction,
        job: &mut Job,
        table: TableInfo,
    ) -> StepResult<()> {
        job.stage = JobStage::Validating;
        self.submit(txn, job, table, job.validate_key(), VALIDATE_KIND, None)
            .await
    }

    /// Waits for the validation task and returns the job's next action.
    pub(super) async fn watch_validation(
        &self,
        stored: &StoredMetadataRow<Job>,
        next: &mut Job,
        term: &OwnerTerm,
        interrupt: &CancellationToken,
    ) -> StepResult<StepAction> {
        let key = stored.value.validate_key();
        let Some(task) = self.watch_task(next, &key, term, interrupt).await? else {
            return Ok(StepAction::JobOnly);
        };
        let outputs: Vec<ValidateOutput> = self.outputs(&task, 0).await?;
        next.row_count = outputs.iter().map(|output| output.rows).sum();
        let meta: BuildMeta = parse(&task.meta)?;
        let has_rewritten = !meta.only_foreign_keys && ilmenite_table::rewrites_rows(&meta.table);
        Ok(match has_rewritten && meta.verify == VerifyLevel::Full {
            true => StepAction::StartFinish,
            false => StepAction::Publish,
        })
    }
}
