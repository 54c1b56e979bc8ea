//! The job steps around the two tasks that number a table's rows; see `ilmenite_backfill::numbering`.

use ilmenite_alter::Result;
use ilmenite_backfill::meta::BuildMeta;
use ilmenite_backfill::numbering::{NUMBER_KIND, NumberCounts};
use ilmenite_catalog::{Meta, OwnerTerm, SchemaState, TableInfo};
use ilmenite_store::Transaction;
use ilmenite_types::FieldFlags;
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::build::job_error;
use super::outcome::{StepAction, StepResult};
use super::step::Step;
use crate::job::Job;

impl Worker {
    pub(super) async fn submit_numbering(
        &self,
        txn: &mut Transaction,
        job: &Job,
        table: TableInfo,
    ) -> StepResult<()> {
        self.submit(txn, job, table, job.number_key(), NUMBER_KIND, None)
            .await
    }

    /// Waits for the numbering task and returns the job's next action.
    pub(super) async fn watch_numbering(
        &self,
        job: &mut Job,
        term: &OwnerTerm,
        interrupt: &CancellationToken,
    ) -> StepResult<StepAction> {
        let key = job.number_key();
        let Some(task) = self.watch_task(job, &key, term, interrupt).await? else {
            return Ok(StepAction::JobOnly);
        };
        let meta = task.meta.parsed::<BuildMeta>().map_err(job_error)?;
        let counts = NumberCounts::read(&self.tasks.reader(&task), &meta).await?;
        job.row_copy.last_number = counts.greatest.saturating_add(counts.unnumbered);
        job.next_round();
        Ok(StepAction::after_task(job))
    }
}

impl Step<'_> {
    /// Completes the first step of an ALTER TABLE that numbers rows.
    pub(super) async fn prepare_numbering(&mut self, table: &mut TableInfo) -> Result<()> {
        let Some(mut numbering) = table.row_numbering else {
            return Ok(());
        };
        if continues_counter(table) {
            // A restored column does not reuse the values of deleted rows.
            let used = Meta::new(self.txn).auto_id(self.job.schema_id, table.id).await?;
            numbering.first = numbering.first.max(used.saturating_add(1));
            table.row_numbering = Some(numbering);
        }
        // All rows without a number have the same key in a unique index. Writers would lock that key even while
        // the index is delete-only, and would wait for each other.
        move_indexes(table, SchemaState::DeleteOnly, SchemaState::None);
        Ok(())
    }

    pub(super) async fn allocate_numbers(&mut self) -> Result<()> {
        let (schema, mut table) = self.job_table().await?;
        if let Some(numbering) = &mut table.row_numbering {
            numbering.writers_allocate = true;
        }
        Meta::new(self.txn).set_row_number(schema.id, table.id, self.job.row_copy.last_number)?;
        self.names.update_table(self.txn, &schema, &table).await
    }

    pub(super) async fn end_numbering(&mut self) -> Result<()> {
        let (schema, mut table) = self.job_table().await?;
        move_indexes(&mut table, SchemaState::None, SchemaState::DeleteOnly);
        self.job.schema_state = SchemaState::DeleteOnly;
        self.names.update_table(self.txn, &schema, &table).await
    }
}

/// Returns whether the table's AUTO_INCREMENT counter still applies after the job. It does not if the job
/// numbers a new column, or restores a column in place of another AUTO_INCREMENT column.
pub(super) fn continues_counter(table: &TableInfo) -> bool {
    let has_other = table
        .public_columns()
        .any(|column| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT));
    table
        .row_numbering
        .is_none_or(|numbering| table.kept_column(numbering.column).is_some() && !has_other)
}

fn move_indexes(table: &mut TableInfo, from: SchemaState, to: SchemaState) {
    for index in table.indexes.iter_mut().filter(|index| index.state == from) {
        index.state = to;
    }
}
