//! Handles the existing rows' keys when an ALTER TABLE gives them another meaning, or copies the rows to
//! other keys or partitions.

use ilmenite_alter::schema::{
    SubJob, apply_new_layout, begin_rebuild, begin_renumbering, change_row_keys, copy_target, finished_table,
    first_number, layout_target, reset_row_keys,
};
use ilmenite_alter::{AlterAction, DdlError, JobOrigin, JobWarning, Result};
use ilmenite_catalog::{Meta, SchemaInfo, SchemaState, TableId, TableInfo, TargetLayout};
use ilmenite_codec::Handle;
use ilmenite_stats::write_counters;
use ilmenite_store::cluster_version::SAFE_DEFAULTS;
use ilmenite_table::row_handles;

use super::new_foreign_keys::validates_key_on;
use super::numbering::continues_counter;
use super::step::Step;
use crate::job::JobPlan;

impl Step<'_> {
    /// Starts the job's rebuild, if `actions` have one.
    pub(super) async fn begin_rebuild(
        &mut self,
        table: &mut TableInfo,
        actions: &[AlterAction],
    ) -> Result<()> {
        // A local change of a followed table leaves the rows alone.
        let may_rekey = actions.contains(&AlterAction::REBUILD) && self.job.origin != JobOrigin::Local;
        let is_allowed =
            may_rekey && Meta::new(self.txn).read().cluster_version().await? >= SAFE_DEFAULTS.number;
        begin_rebuild(table, actions, self.job.start_ts.millis(), is_allowed);
        if may_rekey && !is_allowed && table.may_have_expired_keys() {
            self.job.warnings.push(JobWarning {
                code: ilmenite_error::code::unsupported_ddl,
                message: format!(
                    "The row keys of table '{}' may still hold erased values; rebuild it again after ADMIN FINALIZE UPGRADE",
                    table.name
                ),
            });
        }
        Ok(())
    }

    /// Decides whether the job numbers or copies the rows of `table`, and returns whether it does either.
    /// `after` is the final table.
    pub(super) async fn plan_row_keys(&mut self, table: &mut TableInfo, after: &TableInfo) -> Result<bool> {
        if let Some(column) = self.job.subjobs.iter().find_map(SubJob::new_numbered_column) {
            let are_key_values =
                self.job.leaves_key || table.has_irregular_row_ids() || table.has_common_row_ids();
            // Writers can enforce a foreign key only on a column that the table has before it is published.
            if are_key_values
                || first_number(&self.job.subjobs) > 1
                || validates_key_on(self.job, after, column)
                || !self.row_ids_fit().await?
            {
                begin_renumbering(table, &mut self.job.subjobs, self.job.record.id)?;
            }
        }
        self.plan_rekeying(table).await
    }

    async fn plan_rekeying(&mut self, table: &mut TableInfo) -> Result<bool> {
        self.prepare_numbering(table).await?;
        self.job.row_copy.numbers[0] = table.row_numbering.is_some();
        let copies = self.copy_destination(table)?.is_some();
        // A global temporary table has no stored rows to copy.
        self.job.row_copy.copies = copies && table.has_rows();
        Ok(copies || table.row_numbering.is_some())
    }

    /// Returns the final definition of `table`, if the job copies the rows to it.
    fn copy_destination(&self, table: &TableInfo) -> Result<Option<TableInfo>> {
        let may_copy =
            |subjob: &SubJob| subjob.action.may_copy_rows() || subjob.action == AlterAction::REBUILD;
        if !self.job.subjobs.iter().any(may_copy) {
            return Ok(None);
        }
        let mut finished = finished_table(table, self.job.leaves_key, &self.job.subjobs)?;
        Ok(apply_new_layout(&mut finished, &self.job.subjobs)?.then_some(finished))
    }

    /// Returns `false` if the row ids are to become the values of a new column, but do not fit its type.
    async fn row_ids_fit(&mut self) -> Result<bool> {
        let Some(column) = self.job.subjobs.iter().find_map(SubJob::new_numbered_column) else {
            return Ok(true);
        };
        let (_, max_id) = column.field_type.integer_range();
        let fits = |handle| matches!(handle, Handle::Int(id) if id > 0 && id as u64 <= max_id);
        let handles = row_handles(self.txn.store(), self.job.table_id, self.txn.start_ts()).await?;
        Ok(handles.is_none_or(|(first, last)| fits(first) && fits(last)))
    }

    /// Starts a copy in place of the publish step, and returns whether it did. This happens if new row ids have
    /// outgrown the column that was to take them, or if an earlier version planned a copy under a table lock.
    pub(super) async fn restart_with_copy(&mut self) -> Result<bool> {
        if self.job.row_copy.abandoned.is_empty() && self.row_ids_fit().await? {
            return Ok(false);
        }
        self.discard_abandoned_copy()?;
        self.job.next_round();
        if self.job.statement.is_exchange() {
            return self.begin_exchange().await.map(|()| true);
        }
        let (schema, mut table) = self.job_table().await?;
        begin_renumbering(&mut table, &mut self.job.subjobs, self.job.record.id)?;
        self.plan_rekeying(&mut table).await?;
        self.names.update_table(self.txn, &schema, &table).await?;
        self.job.start_plan(JobPlan::Rekey);
        Ok(true)
    }

    pub(super) fn discard_abandoned_copy(&mut self) -> Result<()> {
        let abandoned = std::mem::take(&mut self.job.row_copy.abandoned);
        self.delete_tables(abandoned)
    }

    /// Adds the destination of the job's copy to its table. The stages of a repartitioning then fill it. Its
    /// unique keys need no reconciliation, because the table has a complete index for each of them by now.
    pub(super) async fn prepare_copy(&mut self) -> Result<()> {
        let (schema, mut table) = self.job_table().await?;
        table.repartition_target = Some(match self.copy_destination(&table)? {
            Some(mut finished) => {
                self.names.assign_ids(self.txn, &mut finished).await?;
                let keeps_row_ids = !finished.has_clustered_key()
                    && !finished.has_common_row_ids()
                    && table.new_row_ids().is_none();
                let mut target = copy_target(&table, finished, &self.job.subjobs)?;
                if keeps_row_ids {
                    let sources = Vec::from_iter(table.physical_ids());
                    target.row_ids = self
                        .names
                        .prepare_row_id_renumbering(self.txn, &schema, &table, &sources)
                        .await?;
                }
                target
            }
            None => {
                let (source, mut other) = self.exchange_destination().await?;
                other.id = self.names.new_id(self.txn).await?;
                layout_target(TargetLayout {
                    source,
                    table: other,
                    converts: true,
                    order: Vec::new(),
                })
            }
        });
        self.job.schema_state = SchemaState::DeleteOnly;
        self.job.next_round();
        self.names.update_table(self.txn, &schema, &table).await
    }

    /// Gives the finished table the id under which its rows were copied, and deletes the old rows.
    pub(super) async fn switch_to_copy(
        &mut self,
        schema: &SchemaInfo,
        (before, table): (&TableInfo, &mut TableInfo),
        copy: TableId,
    ) -> Result<()> {
        let mut old = TableInfo {
            partition: before.partition.clone(),
            ..table.clone()
        };
        let last_row_id = match before.new_row_ids() {
            Some(_) => Meta::new(self.txn).row_number(schema.id, old.id).await?,
            None => Meta::new(self.txn).row_id(schema.id, old.id).await?,
        };
        (table.id, table.rows_since) = (copy, self.txn.start_ts().0);
        let renumbers = before.new_row_ids().is_some()
            || before
                .repartition_target
                .as_ref()
                .is_some_and(|target| target.row_ids.is_some());
        if renumbers || before.has_clustered_key() || table.has_clustered_key() {
            // The copy inherits this lineage.
            old.lineage.handles_since = Some(table.rows_since);
        }
        self.replace_table(schema, &old, table).await?;
        if !table.has_clustered_key() {
            Meta::new(self.txn)
                .set_row_id(schema.id, copy, last_row_id)
                .await?;
        }
        Ok(write_counters::begin_with(self.txn, copy, self.job.row_count, Some(old.id)).await?)
    }

    /// Returns the AUTO_INCREMENT counter that must survive the job's numbering or copy. There is none if the
    /// statement sets the counter, or numbers a new column.
    pub(super) async fn continued_auto_id(&mut self, before: &TableInfo) -> Result<Option<u64>> {
        let sets_counter = |subjob: &SubJob| matches!(subjob.action, AlterAction::AutoIncrement(_));
        if self.job.plan != JobPlan::Rekey
            || !(continues_counter(before) || before.new_row_ids().is_some())
            || self.job.subjobs.iter().any(sets_counter)
        {
            return Ok(None);
        }
        Ok(Some(
            Meta::new(self.txn).auto_id(self.job.schema_id, before.id).await?,
        ))
    }

    /// Switches the table between a clustered primary key and row ids without rewriting row keys. The
    /// existing keys must be valid in their new role, and new row ids are allocated above them.
    pub(super) async fn change_row_keys(&mut self, schema: &SchemaInfo, table: &mut TableInfo) -> Result<()> {
        let numbered = self.job.subjobs.iter().find_map(SubJob::new_numbered_column);
        if table
            .target_layout()
            .is_some_and(|layout| layout.table.has_clustered_key())
        {
            change_row_keys(table, self.job.leaves_key, &self.job.subjobs);
            return Ok(());
        }
        if !self.job.leaves_key && numbered.is_none() {
            return Ok(());
        }
        let mut handles = Vec::new();
        for id in table.physical_ids().collect::<Vec<_>>() {
            handles.extend(row_handles(self.txn.store(), id, self.txn.start_ts()).await?);
        }
        let last = handles
            .iter()
            .map(|(_, last)| last)
            .max_by_key(|last| last.row_id());
        match (numbered, last) {
            (_, None) | (Some(_), _) => {}
            (None, Some(Handle::Int(max_id))) => {
                if *max_id == i64::MAX {
                    return Err(DdlError::unsupported(format!(
                        "drop of a clustered primary key that contains the value {max_id}: no row ids \
                         would remain for new rows"
                    )));
                }
                let last = u64::try_from(*max_id).unwrap_or(0);
                Meta::new(self.txn).set_row_id(schema.id, table.id, last).await?;
            }
            (None, Some(_)) => Meta::new(self.txn).set_row_id(schema.id, table.id, 0).await?,
        }
        change_row_keys(table, self.job.leaves_key, &self.job.subjobs);
        if handles.is_empty() {
            reset_row_keys(table);
        }
        Ok(())
    }
}
