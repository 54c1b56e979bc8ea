//! The job steps for CREATE TABLE and TRUNCATE TABLE, including the linking of foreign keys.

use ilmenite_alter::schema::{build_table, check_referential_actions, index_warnings, reset_row_keys};
use ilmenite_alter::{CreateTable, DdlError, Result, TableName};
use ilmenite_catalog::{SchemaInfo, SchemaState, TableInfo};

use super::schema_objects::unknown_table;
use super::step::Step;
use crate::job::JobPlan;

impl Step<'_> {
    pub(super) async fn create_table(&mut self, create: &CreateTable) -> Result<()> {
        let name = TableName {
            schema: create.schema.clone(),
            table: create.table.name.clone(),
        };
        let table = build_table(create)?;
        self.add_table(&name, table, create.if_not_exists).await
    }

    pub(super) async fn add_table(
        &mut self,
        name: &TableName,
        mut table: TableInfo,
        if_not_exists: bool,
    ) -> Result<()> {
        let schema = self.require_schema(&name.schema).await?;
        if let Some(existing) = self.names.table(self.txn, &schema, &name.table).await? {
            self.job.schema_id = schema.id;
            self.job.table_id = existing.id;
            let error = DdlError::TableExists {
                name: name.table.original.clone(),
            };
            return self.warn_or_fail(if_not_exists, error);
        }
        self.job
            .warnings
            .extend(index_warnings(&schema.name, &table, |_| true));
        if self.job.is_new_change() {
            check_referential_actions(&TableInfo::default(), &table)?;
        }
        self.names.assign_ids(self.txn, &mut table).await?;
        self.job.schema_id = schema.id;
        self.job.table_id = table.id;
        if self.has_parent_tables(&schema, &table).await? {
            // The table has foreign keys, so it starts as write-only. Before it can have rows, every node
            // must know that it references its parent tables.
            table.state = SchemaState::WriteOnly;
            self.link_new_table(&schema, &mut table).await?;
            self.names.create_table(self.txn, &schema, &table).await?;
            self.job.schema_state = SchemaState::WriteOnly;
            self.job.start_plan(JobPlan::Prepared);
            return Ok(());
        }
        self.link_new_table(&schema, &mut table).await?;
        self.names.create_table(self.txn, &schema, &table).await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    /// Truncates a table by replacing it with an empty table that has the same definition and new ids.
    pub(super) async fn truncate_table(&mut self, table: &TableName) -> Result<()> {
        let (schema, old) = self.require_table(table).await?;
        if old.kind() != "BASE TABLE" {
            return Err(unknown_table(table));
        }
        self.check_truncate(&old).await?;
        let mut new = old.clone();
        self.names.assign_ids(self.txn, &mut new).await?;
        new.auto_inc_id = 0;
        new.retained_indexes.clear();
        self.end_undo_windows(&mut new, "truncated");
        new.kept_columns.clear();
        reset_row_keys(&mut new);
        new.foreign_keys.referred_by.clear();
        for key in &mut new.foreign_keys.own {
            key.parent = None;
        }
        self.job.schema_id = schema.id;
        self.delete_table(&schema, &old).await?;
        self.names.locks.record_removed_table(old.id, Some(new.id));
        // The foreign key links can be switched to the new table in this step. Transactions that write to a
        // related table also use the truncated table, so the job has already waited for them.
        self.update_foreign_keys(&schema, &old, &mut new).await?;
        self.link_unresolved_children(&schema, &mut new).await?;
        self.names.create_table(self.txn, &schema, &new).await?;
        self.job.table_id = new.id;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    /// Rolls back the creation of a table that has not become public.
    pub(super) async fn roll_back_create_table(
        &mut self,
        schema: &SchemaInfo,
        table: &TableInfo,
    ) -> Result<()> {
        self.delete_table(schema, table).await?;
        self.end_rollback(table)
    }
}
