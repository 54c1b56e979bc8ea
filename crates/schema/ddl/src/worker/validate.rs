//! Submits and monitors the task that validates a table's existing rows.

use futures::TryStreamExt;
use ilmenite_catalog::{OwnerTerm, TableInfo};
use ilmenite_job::StepResult;
use ilmenite_store::Transaction;
use ilmenite_store::rows::StoredMetadataRow;
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::action::StepAction;
use crate::job::Job;
use ilmenite_backfill::meta::parse;
use ilmenite_backfill::validate::{VALIDATE_KIND, ValidateOutput};

impl Worker {
    pub(super) async fn submit_validation(
        &self,
        txn: &mut Transaction,
        job: &mut Job,
        table: TableInfo,
    ) -> StepResult<()> {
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
        let (mut subtasks, mut rows) = (self.tasks.reader(&task).stream(0), 0);
        while let Some(subtask) = subtasks.try_next().await? {
            rows += parse::<ValidateOutput>(&subtask.output.unwrap_or_default())?.rows;
        }
        next.row_count = rows;
        Ok(StepAction::after_task(next))
    }
}
