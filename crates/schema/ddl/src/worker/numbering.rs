//! The job steps around the two tasks that number a table's rows; see `ilmenite_backfill::numbering`.
//!
//! Numbering an existing column rewrites it, so a job first looks for a row that needs a number. If there is
//! none, the job only changes the definition, and looks again under the table lock of its publish step.

use ilmenite_alter::{AlterAction, DdlError, DdlStatement, Result};
use ilmenite_backfill::meta::BuildMeta;
use ilmenite_backfill::numbering::{NUMBER_KIND, last_number};
use ilmenite_catalog::{ColumnInfo, Meta, OwnerTerm, SchemaState, TableInfo};
use ilmenite_job::StepResult;
use ilmenite_store::Transaction;
use ilmenite_table::{NumberColumn, has_unnumbered_row};
use ilmenite_types::FieldFlags;
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::action::StepAction;
use super::build::job_error;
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
        job.row_copy.last_number = last_number(&self.tasks.reader(&task), &meta).await?;
        let column = NumberColumn::for_table(&meta.table).map_err(DdlError::from)?;
        if let Some(column) = column.filter(NumberColumn::fills_gaps) {
            // Writers raise this counter too, so a step's transaction could not commit a change to it.
            let raised = column.skip_past(&self.catalog, job.row_copy.last_number).await;
            raised.map_err(DdlError::from)?;
        }
        job.next_round();
        Ok(StepAction::after_task(job))
    }
}

impl Step<'_> {
    /// Returns `actions` without a request to number an existing column of `table` that the job need not or
    /// must not fulfil.
    pub(super) async fn without_needless_numbering(
        &mut self,
        table: &TableInfo,
        actions: &[AlterAction],
    ) -> Result<Vec<AlterAction>> {
        let mut planned = actions.to_vec();
        let Some((old, new)) = column_to_number(table, actions) else {
            return Ok(planned);
        };
        let (from, to) = (&old.field_type, &new.field_type);
        // A conversion can turn other values into 0.
        let found = match (from.is_integer() && to.is_integer()) || from.tp == to.tp {
            true => {
                let zeros = new.generated.pending_rules.numbers_zeros;
                has_unnumbered_row(self.txn.store(), (table, old), zeros, self.txn.start_ts()).await?
            }
            false => None,
        };
        let may_number = self.may_number(table, old, actions);
        if may_number && found != Some(false) {
            return Ok(planned);
        }
        if found != Some(false) && !self.job.origin.is_replicated() {
            return Err(DdlError::unsupported(format!(
                "AUTO_INCREMENT on column '{}', which a foreign key uses and which may have zeros or NULLs that would get \
                 new values: drop the foreign key first, or update those rows and index the column",
                old.name
            )));
        }
        planned.iter_mut().for_each(AlterAction::withdraw_numbering);
        Ok(planned)
    }

    /// Returns whether the job may change the values of `column`. A replica follows its source's numbers by
    /// copying the table, and new values in a foreign key could leave rows without their parents.
    fn may_number(&self, table: &TableInfo, column: &ColumnInfo, actions: &[AlterAction]) -> bool {
        let keys = &table.foreign_keys;
        let is_child = keys.own.iter().any(|key| {
            let drops = |action: &AlterAction| {
                matches!(action, AlterAction::DropForeignKey { name } | AlterAction::DropConstraint { name }
                    if name.lower == key.name.lower)
            };
            key.columns.iter().any(|name| name.lower == column.name.lower) && !actions.iter().any(drops)
        });
        let is_parent = keys
            .referred_by
            .iter()
            .any(|key| key.columns.contains(&column.id));
        !self.job.origin.is_replicated() && (self.job.loose_foreign_keys || !(is_child || is_parent))
    }

    /// Fails if a job that found no row to number would publish `table` with a zero that was written since.
    pub(super) async fn check_no_new_zero(&mut self, before: &TableInfo, table: &TableInfo) -> Result<()> {
        let DdlStatement::AlterTable { actions, .. } = &self.job.statement else {
            return Ok(());
        };
        if before.row_numbering.is_none()
            && let Some((old, new)) = column_to_number(before, actions)
            && new.generated.pending_rules.numbers_zeros
            && self.may_number(before, old, actions)
            && let Some(column) = table.column(&new.name.lower)
            && has_unnumbered_row(self.txn.store(), (table, column), true, self.txn.start_ts()).await?
                == Some(true)
        {
            return Err(DdlError::unsupported(format!(
                "AUTO_INCREMENT on column '{}', in which 0 was stored while the job ran; run the statement again to \
                 number that row",
                column.name
            )));
        }
        Ok(())
    }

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
        if NumberColumn::for_table(table)?.is_some_and(|column| column.is_shadow) {
            // As in MySQL, a column that takes AUTO_INCREMENT from another one continues its counter.
            let sets_counter = self
                .job
                .subjobs
                .iter()
                .any(|subjob| matches!(subjob.action, AlterAction::AutoIncrement(_)));
            if has_auto_increment(table) && !sets_counter {
                let reserved = Meta::new(self.txn).auto_id(self.job.schema_id, table.id).await?;
                numbering.first = self.job.next_auto_id.unwrap_or(reserved.saturating_add(1));
                table.row_numbering = Some(numbering);
            }
            self.names
                .reset_row_numbers(self.txn, self.job.schema_id, table.id)?;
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
        if !NumberColumn::for_table(&table)?.is_some_and(|column| column.is_shadow) {
            Meta::new(self.txn).set_row_number(schema.id, table.id, self.job.row_copy.last_number)?;
        }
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
    table
        .row_numbering
        .is_none_or(|numbering| table.kept_column(numbering.column).is_some() && !has_auto_increment(table))
}

fn has_auto_increment(table: &TableInfo) -> bool {
    table
        .public_columns()
        .any(|column| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT))
}

/// Returns the old and the new definition of the existing column that `actions` ask to number.
fn column_to_number<'a>(
    table: &'a TableInfo,
    actions: &'a [AlterAction],
) -> Option<(&'a ColumnInfo, &'a ColumnInfo)> {
    actions.iter().find_map(|action| match action {
        AlterAction::ModifyColumn { name, column, .. } if column.generated.pending_rules.numbers_nulls => {
            Some((table.column(&name.lower)?, &**column))
        }
        _ => None,
    })
}

fn move_indexes(table: &mut TableInfo, from: SchemaState, to: SchemaState) {
    for index in table.indexes.iter_mut().filter(|index| index.state == from) {
        index.state = to;
    }
}
