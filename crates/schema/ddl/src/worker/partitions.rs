//! The job steps that add, drop, truncate, exchange and reorganize partitions. Like a table, a partition is
//! switched under an exclusive table lock, so two nodes never disagree about which partition holds a row. A new
//! RANGE or LIST partition needs no lock, because it receives no row until every transaction knows it.

use ilmenite_alter::schema::{PartitionExchange, change_partitions, end_exchange, repartitioned_table};
use ilmenite_alter::{DdlError, PartitionChange, Result, ReversibleChange, TableName};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{
    IndexInfo, LockMode, Meta, Name, RepartitionTarget, SchemaInfo, SchemaState, TableInfo, pending_deletion,
};
use ilmenite_store::KeyRange;
use ilmenite_table::{max_auto_id, ranges_only_in};

use super::step::Step;
use crate::job::{JobPlan, JobStore, StageJump};

impl Step<'_> {
    pub(super) async fn change_partitions(
        &mut self,
        name: &TableName,
        change: &PartitionChange,
        indexes: &[(Name, bool)],
    ) -> Result<()> {
        if self.job.statement.is_exchange() {
            return self.begin_exchange().await;
        }
        if change.copies_rows() {
            return self.begin_repartitioning(name, change, indexes).await;
        }
        let (schema, mut table) = self.require_base_table(name).await?;
        self.job.schema_id = schema.id;
        self.job.table_id = table.id;
        let before = table.clone();
        let removed_ids = change_partitions(&mut table, change)?;
        self.names.assign_partition_ids(self.txn, &mut table).await?;
        if let PartitionChange::Add(added) = change {
            let definitions = table.partition.iter_mut().flat_map(|of| &mut of.definitions);
            for definition in definitions.rev().take(added.len()) {
                definition.is_pending = true;
            }
            self.names.update_table(self.txn, &schema, &table).await?;
            self.job.schema_state = SchemaState::WriteOnly;
            self.job.start_plan(JobPlan::Prepared);
            return Ok(());
        }
        // An older snapshot must not read the table, because the rows of the removed partitions would be missing.
        table.rows_since = self.txn.start_ts().0;
        self.names.locks.need(table.id, LockMode::Write);
        self.delete_partitions(&schema, before, &removed_ids).await?;
        self.names.update_table(self.txn, &schema, &table).await?;
        self.mark_done(SchemaState::Public);
        if table.maintained_indexes().any(IndexInfo::is_global) {
            // The removed partitions' global index entries are deleted online, after the table is unlocked.
            self.job.removed_partitions = removed_ids;
            self.job.jump(StageJump::Drop);
        }
        Ok(())
    }

    pub(super) async fn publish_added_partitions(
        &mut self,
        schema: &SchemaInfo,
        mut table: TableInfo,
    ) -> Result<()> {
        let mut before = table.clone();
        before.remove_pending_partitions();
        for definition in table.partition.iter_mut().flat_map(|of| &mut of.definitions) {
            definition.is_pending = false;
        }
        self.record_partitioning(&before, &table);
        self.open_undo_window(&mut table);
        self.names.update_table(self.txn, schema, &table).await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    /// Swaps the ids of the table and the partition, so that no data moves. If their layouts differ, both
    /// switch to the copies that the job has made.
    pub(super) async fn exchange(&mut self) -> Result<()> {
        let tables = self.exchanged_tables().await?;
        let ((schema, mut table), (other_schema, mut other), at) =
            (tables.partitioned, tables.other, tables.at);
        (self.job.schema_id, self.job.table_id) = (schema.id, table.id);
        let copy_of = |table: &TableInfo| Some(table.target_layout()?.table.id);
        let copy = copy_of(&other).zip(copy_of(&table));
        end_exchange(&mut table)?;
        end_exchange(&mut other)?;
        // The data of dropped indexes may still await deletion, so neither table may reuse the other's index
        // ids.
        let last_index = table.max_idx_id.max(other.max_idx_id);
        // Column ids must not be reused either, because rows still contain the values of dropped columns.
        let last_column = table.max_col_id.max(other.max_col_id);
        self.end_windows_by_exchange(&mut table, &mut other);
        let keyed_row_ids = table.has_irregular_row_ids() || other.has_irregular_row_ids();
        for (one, other) in table.columns.iter_mut().zip(&mut other.columns) {
            // `first_id` is the id that a column had originally. If it differs between the tables, an
            // exchanged row may hold a dropped column's value under that id, so both tables forget it.
            if one.first_id != other.first_id {
                (one.first_id, other.first_id) = (None, None);
            }
        }
        for table in [&mut table, &mut other] {
            self.discard_retained_indexes(table)?;
            table.kept_columns.clear();
            table.keyed_row_ids = keyed_row_ids;
            (table.max_idx_id, table.max_col_id) = (last_index, last_column);
        }
        let (store, now) = (self.txn.store(), self.txn.start_ts());
        let mut max_id = 0;
        for table in [&table, &other] {
            max_id = max_id.max(max_auto_id(store, table, now).await?);
        }
        // Also consider the table's AUTO_INCREMENT counter. It can exceed the largest existing value, because
        // rows with larger values may have been deleted or exchanged earlier.
        max_id = max_id.max(Meta::new(self.txn).auto_id(schema.id, table.id).await?);
        self.names.locks.need(table.id, LockMode::Write);
        let Some(partitioning) = &mut table.partition else {
            return Err(DdlError::bug("the table of EXCHANGE PARTITION has no partitions"));
        };
        partitioning.exchanged = true;
        let (incoming_id, outgoing_id) = match copy {
            Some(copy) => {
                self.delete_tables(vec![partitioning.definitions[at].id, other.id])?;
                copy
            }
            None => (other.id, partitioning.definitions[at].id),
        };
        partitioning.definitions[at].id = incoming_id;
        let partition = partitioning.definitions[at].name.clone();
        self.names.drop_table(self.txn, &other_schema, &other).await?;
        self.names.locks.record_removed_table(other.id, Some(outgoing_id));
        other.id = outgoing_id;
        other.auto_inc_id = 0;
        // Older snapshots must not read either table, because each would show the other's rows.
        let now = now.0;
        (table.rows_since, other.rows_since) = (now, now);
        for index in table.indexes.iter_mut().chain(&mut other.indexes) {
            index.readable_since = now;
        }
        other.update_ts = now;
        self.record_undo(vec![ReversibleChange::Exchange(PartitionExchange {
            table: table.first_id(),
            partition,
            with: other.first_id(),
        })]);
        self.open_undo_window(&mut table);
        self.open_undo_window(&mut other);
        self.names.create_table(self.txn, &other_schema, &other).await?;
        self.names.update_table(self.txn, &schema, &table).await?;
        // Both tables continue their AUTO_INCREMENT values after the largest value that either has used.
        let allocated = (max_id > 0).then_some(max_id);
        for (schema, table, id) in [
            (&schema, &table, incoming_id),
            (&other_schema, &other, outgoing_id),
        ] {
            self.names.set_auto_id(self.txn, schema, table, allocated).await?;
            self.names
                .raise_row_id_counter(self.txn, schema, table, id)
                .await?;
        }
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    /// Starts an online repartitioning, which follows the states of an index build. In delete-only, deleting
    /// a row also deletes its copy. In write-only, every write goes to both layouts. The existing rows are
    /// then copied by a backfill.
    async fn begin_repartitioning(
        &mut self,
        name: &TableName,
        change: &PartitionChange,
        indexes: &[(Name, bool)],
    ) -> Result<()> {
        let (schema, mut table) = self.require_base_table(name).await?;
        self.job.schema_id = schema.id;
        self.job.table_id = table.id;
        self.discard_retained_indexes(&mut table)?;
        let mut new = repartitioned_table(&table, change, indexes)?;
        self.names.assign_partition_ids(self.txn, &mut new).await?;
        self.check_cleared(&ranges_only_in(&new, &table)).await?;
        let copied = table.ids_not_in(&new);
        let row_ids = self
            .names
            .prepare_row_id_renumbering(self.txn, &schema, &table, &copied)
            .await?;
        new.indexes.retain(|index| index.id > table.max_idx_id);
        table.max_idx_id = new.max_idx_id;
        table.repartition_target = Some(Box::new(RepartitionTarget {
            state: SchemaState::DeleteOnly,
            partition: new.partition,
            indexes: new.indexes,
            row_ids,
            layout: None,
        }));
        self.names.update_table(self.txn, &schema, &table).await?;
        self.job.schema_state = SchemaState::DeleteOnly;
        self.job.start_plan(JobPlan::Copy);
        Ok(())
    }

    /// Fails if any of `ranges` still awaits deletion. Removing partitioning reuses the table's original key
    /// range, whose old rows must be deleted before new rows are copied there.
    async fn check_cleared(&self, ranges: &[KeyRange]) -> Result<()> {
        let rows = JobStore::new(self.txn.store().clone());
        for stored in rows.delete_ranges().await? {
            let deleted = &stored.value.range;
            let overlaps = |range: &KeyRange| deleted.start < range.end && range.start < deleted.end;
            if ranges.iter().any(overlaps) {
                if pending_deletion::is_delayed_by_backup(self.txn.store(), &stored.key).await? {
                    return Err(DdlError::unsupported(
                        "return to the table's earlier partitioning while a running BACKUP or EXPORT \
                         retains the rows of that layout; try again after it finishes",
                    ));
                }
                // The job would only wait for the deletion, so its preview and the offer of an undo do not fail.
                if self.is_dry_run {
                    break;
                }
                let message = format!("the old data of {} has not been deleted yet", stored.value.what);
                let class = ErrorClass::Transient;
                return Err(DdlError::Internal { class, message });
            }
        }
        Ok(())
    }

    /// Switches the table to its new partitioning and schedules the old data for deletion. The job must hold
    /// an exclusive lock on the table.
    pub(super) fn finish_repartitioning(&mut self, table: &mut TableInfo) -> Result<()> {
        let Some(new) = table.after_repartitioning() else {
            return Ok(());
        };
        self.delete_ranges(ranges_only_in(table, &new))?;
        let renumbers = table
            .repartition_target
            .as_ref()
            .is_some_and(|target| target.row_ids.is_some());
        *table = new;
        table.rows_since = self.txn.start_ts().0;
        if renumbers {
            table.lineage.handles_since = Some(table.rows_since);
        }
        Ok(())
    }

    /// Rolls back a repartitioning, and schedules the copied rows for deletion.
    pub(super) fn roll_back_repartitioning(&mut self, table: &mut TableInfo) -> Result<()> {
        let Some(new) = table.after_repartitioning() else {
            return Ok(());
        };
        table.repartition_target = None;
        self.delete_ranges(ranges_only_in(&new, table))
    }
}
