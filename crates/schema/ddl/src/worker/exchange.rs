//! The online steps that precede the switch of an EXCHANGE PARTITION, and their rollback.
//!
//! 1. Writers of the incoming table enforce the partition's rule, and a scan validates its existing rows.
//! 2. If the storage layouts differ, the job copies the incoming rows to the partitioned table's layout, and
//!    then the partition's rows to the other table's layout. `Job::table_id` is the table being read.
//! 3. `Step::exchange` swaps the ids under a lock on both tables.

use ilmenite_alter::schema::{begin_row_ids, check_exchange, end_exchange, have_same_layout};
use ilmenite_alter::{DdlError, DdlStatement, PartitionChange, Result};
use ilmenite_catalog::{ExchangeRule, SchemaInfo, SchemaState, TableId, TableInfo};
use ilmenite_error::Error;

use super::step::Step;
use crate::job::JobPlan;

/// The two tables of an exchange, each with its database.
pub(super) struct ExchangedTables {
    pub partitioned: (SchemaInfo, TableInfo),
    pub other: (SchemaInfo, TableInfo),
    /// The partition's position and id.
    pub at: usize,
    pub partition: TableId,
}

impl Step<'_> {
    /// Reads the tables of the job's exchange, and fails if they cannot be exchanged.
    pub(super) async fn exchanged_tables(&mut self) -> Result<ExchangedTables> {
        let DdlStatement::AlterPartitions {
            table,
            change: PartitionChange::Exchange { partition, with, .. },
            ..
        } = self.job.statement.clone()
        else {
            return Err(DdlError::bug("expected an EXCHANGE PARTITION statement"));
        };
        let partitioned = self.require_base_table(&table).await?;
        let partitioning = partitioned
            .1
            .partition
            .as_ref()
            .ok_or_else(Error::not_partitioned)?;
        let other = self.require_base_table(&with).await?;
        if partitioned.1.id == other.1.id {
            return Err(Error::not_unique_table(&with.table).into());
        }
        let at = check_exchange(&partitioned.1, &partition, &other.1)?;
        Ok(ExchangedTables {
            partition: partitioning.definitions[at].id,
            partitioned,
            other,
            at,
        })
    }

    pub(super) async fn begin_exchange(&mut self) -> Result<()> {
        let tables = self.exchanged_tables().await?;
        let ((schema, mut table), (other_schema, mut other)) = (tables.partitioned, tables.other);
        let validates = self.job.statement.validates_exchange();
        let plan = match have_same_layout(&table, &other) {
            true if !validates => return self.exchange().await,
            true => JobPlan::Scan,
            false => JobPlan::ExchangeCopy,
        };
        if let Some(partitioning) = table.partition.clone().filter(|_| validates) {
            other.exchange_rule = Some(Box::new(ExchangeRule {
                partitioning,
                partition: tables.partition,
                types: table
                    .public_columns()
                    .map(|column| column.field_type.clone())
                    .collect(),
            }));
        }
        (self.job.schema_id, self.job.table_id) = (other_schema.id, other.id);
        if plan == JobPlan::ExchangeCopy {
            begin_row_ids(&mut other, self.job.table_id, &table);
            begin_row_ids(&mut table, tables.partition, &other);
            self.job.row_copy.numbers = [&other, &table].map(|table| table.row_numbering.is_some());
            self.names.update_table(self.txn, &schema, &table).await?;
        }
        self.job.schema_state = SchemaState::WriteOnly;
        self.job.start_plan(plan);
        self.names.update_table(self.txn, &other_schema, &other).await
    }

    /// Returns the id of the rows that leave the job's current table, and the definition to copy them to.
    pub(super) async fn exchange_destination(&mut self) -> Result<(TableId, TableInfo)> {
        let tables = self.exchanged_tables().await?;
        let (source, (_, mut target)) = match tables.other.1.id == self.job.table_id {
            true => (self.job.table_id, tables.partitioned),
            false => (tables.partition, tables.other),
        };
        // A partition is stored like an unpartitioned table with the same definition.
        target.partition = None;
        Ok((source, target.without_pending_changes()))
    }

    pub(super) async fn switch_table(&mut self) -> Result<()> {
        let ExchangedTables {
            partitioned, other, ..
        } = self.exchanged_tables().await?;
        let (schema, table) = if other.1.id == self.job.table_id {
            partitioned
        } else {
            other
        };
        (self.job.schema_id, self.job.table_id) = (schema.id, table.id);
        self.job.next_round();
        Ok(())
    }

    pub(super) async fn roll_back_exchange(&mut self) -> Result<()> {
        let ExchangedTables {
            partitioned, other, ..
        } = self.exchanged_tables().await?;
        (self.job.schema_id, self.job.table_id) = (partitioned.0.id, partitioned.1.id);
        for (schema, before) in [partitioned, other] {
            let mut table = before.clone();
            self.roll_back_repartitioning(&mut table)?;
            end_exchange(&mut table)?;
            if table != before {
                self.names.update_table(self.txn, &schema, &table).await?;
            }
        }
        self.end_rollback(None)
    }
}
