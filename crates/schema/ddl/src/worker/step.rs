//! Performs one step of a job: reads the schema, then changes the schema and the job, all in the caller's
//! transaction. The committed state contains everything that the next step needs, so any node can run that
//! step.

use ilmenite_alter::schema::{
    ObjectDefinition, check_database_name, check_table_name, copy_table, drop_step, rollback_alter,
    rollback_step,
};
use ilmenite_alter::{DdlError, DdlStatement, JobWarning, NewDatabase, Result, TableName};
use ilmenite_catalog::{Meta, Name, SchemaId, SchemaInfo, SchemaState, SchemaVersion, TableId, TableInfo};
use ilmenite_store::cluster_version::ClusterVersion;
use ilmenite_store::{Timestamp, Transaction};

use super::action::StepAction;
use super::programs::check_triggers_stay;
use super::schema_objects::{TEMPORARY, check_kind, unknown_table};
use super::step_catalog::StepCatalog;
use crate::job::{DeleteRange, Job, JobStage, JobState, StageJump, index_ranges};

/// A job step in progress, with its transaction.
pub(super) struct Step<'a> {
    pub txn: &'a mut Transaction,
    pub names: StepCatalog,
    pub job: &'a mut Job,
    /// Whether the transaction is never committed.
    pub is_dry_run: bool,
}

impl<'a> Step<'a> {
    pub(super) fn new(txn: &'a mut Transaction, names: StepCatalog, job: &'a mut Job) -> Self {
        Step {
            txn,
            names,
            job,
            is_dry_run: false,
        }
    }

    pub(super) fn for_dry_run(txn: &'a mut Transaction, names: StepCatalog, job: &'a mut Job) -> Self {
        Step {
            txn,
            names,
            job,
            is_dry_run: true,
        }
    }

    /// Makes the changes of `action`. Returns the table on which to start a task, if the action starts one.
    pub(super) async fn perform(&mut self, action: StepAction) -> Result<Option<TableInfo>> {
        let mut table = None;
        match action {
            StepAction::Begin => self.begin().await?,
            StepAction::Train => Box::pin(self.store_models()).await?,
            StepAction::MakeWriteOnly => drop(self.advance_indexes(SchemaState::WriteOnly).await?),
            StepAction::StartBuild if self.job.statement.imports() => {
                table = Some(self.begin_filling().await?)
            }
            StepAction::StartBuild => {
                table = Some(self.advance_indexes(SchemaState::WriteReorganization).await?)
            }
            StepAction::StartValidation | StepAction::StartNumbering | StepAction::StartFinish => {
                table = Some(self.task_table().await?)
            }
            StepAction::Barrier | StepAction::AwaitWriters => self.touch_table().await?,
            StepAction::Postpone => self.postpone().await?,
            StepAction::AddForeignKeys => self.add_deferred_foreign_keys().await?,
            StepAction::AllocateNumbers => self.allocate_numbers().await?,
            StepAction::EndNumbering => self.end_numbering().await?,
            StepAction::PrepareCopy => self.prepare_copy().await?,
            StepAction::SwitchTable => self.switch_table().await?,
            StepAction::Unlock => self.unlock().await?,
            StepAction::Publish => self.publish().await?,
            StepAction::Drop => self.advance_drop().await?,
            StepAction::BeginRollback => self.begin_rollback().await?,
            StepAction::RollBack => self.advance_rollback().await?,
            StepAction::RollBackImmediately => self.roll_back_immediately().await?,
            StepAction::FillDefaults | StepAction::JobOnly => {}
        }
        if action.ends_stage() {
            self.job.advance();
        }
        Ok(table)
    }

    /// Performs the job's first step, which resolves names to ids and makes the first schema change.
    pub(super) async fn begin(&mut self) -> Result<()> {
        self.job.state = JobState::Running;
        self.check_read_only()?;
        Box::pin(self.begin_undo()).await?;
        match self.job.statement.clone() {
            DdlStatement::CreateDatabase {
                name,
                charset,
                collate,
                if_not_exists,
            } => {
                check_database_name(&name.original)?;
                if self.names.schema(self.txn, &name).await?.is_some() {
                    let error = DdlError::DatabaseExists {
                        name: name.original.clone(),
                    };
                    return self.warn_or_fail(if_not_exists, error);
                }
                let new = NewDatabase {
                    name,
                    charset,
                    collate,
                };
                let history = self.history_of_parent(&new.name).await?;
                self.job.schema_id = self.create_schema(new, history).await?.id;
                self.mark_done(SchemaState::Public);
            }
            DdlStatement::AlterDatabase {
                name,
                charset,
                collate,
            } => self.alter_database(&name, charset, collate).await?,
            DdlStatement::DropDatabase { name, if_exists } => self.drop_database(&name, if_exists).await?,
            DdlStatement::CreateTable(create) => self.create_table(&create).await?,
            DdlStatement::CreateTableLike {
                table,
                like,
                if_not_exists,
            } => {
                let (_, like) = self.require_base_table(&like).await?;
                let copy = copy_table(&like, &table.table)?;
                self.add_table(&table, copy, if_not_exists).await?;
            }
            DdlStatement::ReplaceTable(copy) => self.replace_with_copy(*copy).await?,
            DdlStatement::CreateView(create) => self.create_view(*create).await?,
            DdlStatement::Program(change) => self.change_program(*change).await?,
            DdlStatement::DropTables {
                tables,
                if_exists,
                temporary,
            } => {
                let kind = if temporary { TEMPORARY } else { "BASE TABLE" };
                self.drop_tables(&tables, if_exists, kind).await?;
            }
            DdlStatement::DropViews { views, if_exists } => {
                self.drop_tables(&views, if_exists, "VIEW").await?
            }
            change @ (DdlStatement::CreateSequence { .. }
            | DdlStatement::AlterSequence { .. }
            | DdlStatement::DropSequences { .. }) => self.change_sequences(change).await?,
            DdlStatement::TruncateTable { table } => self.truncate_table(&table).await?,
            DdlStatement::ImportInto(import) => self.begin_import(&import).await?,
            DdlStatement::Script(_) => self.begin_script().await?,
            DdlStatement::Registered(_) => return Err(DdlError::bug("a registered kind has no first step")),
            DdlStatement::AdoptTables(_)
            | DdlStatement::RecoverTable { .. }
            | DdlStatement::RecoverDatabase { .. } => Box::pin(self.return_tables()).await?,
            DdlStatement::AlterPartitions {
                table,
                change,
                indexes,
            } => self.change_partitions(&table, &change, &indexes).await?,
            DdlStatement::RenameTables { renames } => {
                for (from, to) in &renames {
                    self.rename(from, to).await?;
                }
                let tables = ilmenite_alter::schema::net_renames(self.names.view(), &renames);
                self.record_undo(vec![ilmenite_alter::ReversibleChange::RenameTables(tables)]);
                self.mark_done(SchemaState::Public);
            }
            DdlStatement::AlterTable { table, actions } => self.begin_alter(&table, &actions).await?,
            DdlStatement::LockTables { .. }
            | DdlStatement::LockAllTables
            | DdlStatement::UnlockTables { .. }
            | DdlStatement::SetReadOnly { .. } => self.change_locks().await?,
        }
        Ok(())
    }

    async fn alter_database(&mut self, name: &Name, charset: String, collate: String) -> Result<()> {
        let old = self.require_schema(name).await?;
        let info = SchemaInfo {
            charset,
            collate,
            ..old.clone()
        };
        self.record_object([old, info.clone()].map(|version| ObjectDefinition::Database(Box::new(version))));
        self.job.schema_id = info.id;
        self.names.update_schema(self.txn, &info).await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    pub(super) async fn create_schema(
        &mut self,
        new: NewDatabase,
        continued_history: Option<SchemaId>,
    ) -> Result<SchemaInfo> {
        let info = SchemaInfo {
            continued_history,
            id: self.names.new_id(self.txn).await?,
            name: new.name,
            charset: new.charset,
            collate: new.collate,
            state: SchemaState::Public,
            unknown: Default::default(),
        };
        self.names.create_schema(self.txn, &info).await?;
        self.note_name_reused(&info.name).await?;
        Ok(info)
    }

    async fn drop_database(&mut self, name: &Name, if_exists: bool) -> Result<()> {
        let Some(info) = self.names.schema(self.txn, name).await? else {
            let error = DdlError::DropUnknownDatabase {
                name: name.original.clone(),
            };
            return self.warn_or_fail(if_exists, error);
        };
        self.job.schema_id = info.id;
        let tables = self.names.tables(self.txn, info.id).await?;
        let dropped: Vec<_> = tables.into_iter().map(|table| (info.clone(), table)).collect();
        self.check_unreferenced(&dropped).await?;
        for (_, table) in dropped.iter().filter(|(_, table)| table.has_rows()) {
            self.delete_table(&info, table).await?;
        }
        for (_, object) in dropped.iter().filter(|(_, table)| !table.has_rows()) {
            self.retain_object(object).await?;
            self.delete_table(&info, object).await?;
        }
        self.drop_programs(&info).await?;
        self.names.drop_schema(self.txn, info.id).await?;
        self.mark_done(SchemaState::None);
        Ok(())
    }

    /// Ends the step, and returns the new schema version and the changed tables if anything changed.
    pub(super) async fn finish(self) -> Result<Option<(SchemaVersion, Vec<TableId>)>> {
        self.names.finish(self.txn, self.job).await
    }

    pub(super) fn mark_done(&mut self, state: SchemaState) {
        self.job.schema_state = state;
        self.job.jump(StageJump::Finish(JobState::Done));
    }

    /// Returns `error`, unless `lenient` is set for `IF [NOT] EXISTS`. In that case the error becomes a note,
    /// and the job finishes without a change.
    pub(super) fn warn_or_fail(&mut self, lenient: bool, error: DdlError) -> Result<()> {
        if !lenient {
            return Err(error);
        }
        self.job.warnings.push(JobWarning {
            code: error.code(),
            message: error.to_string(),
        });
        self.mark_done(SchemaState::None);
        Ok(())
    }

    pub(super) async fn require_schema(&mut self, name: &ilmenite_catalog::Name) -> Result<SchemaInfo> {
        let unknown = || DdlError::UnknownDatabase {
            name: name.original.clone(),
        };
        self.names.schema(self.txn, name).await?.ok_or_else(unknown)
    }

    pub(super) async fn require_table(&mut self, name: &TableName) -> Result<(SchemaInfo, TableInfo)> {
        self.find_table(name).await?.ok_or_else(|| unknown_table(name))
    }

    /// Looks up a base table. Fails with error 1347 if the name refers to a view or a sequence.
    pub(super) async fn require_base_table(&mut self, name: &TableName) -> Result<(SchemaInfo, TableInfo)> {
        let (schema, table) = self.require_table(name).await?;
        check_kind(name, &table, "BASE TABLE")?;
        Ok((schema, table))
    }

    pub(super) async fn find_table(&mut self, name: &TableName) -> Result<Option<(SchemaInfo, TableInfo)>> {
        let Some(schema) = self.names.schema(self.txn, &name.schema).await? else {
            return Ok(None);
        };
        let table = self.names.table(self.txn, &schema, &name.table).await?;
        Ok(table.map(|table| (schema, table)))
    }

    /// Removes the table from the schema, and arranges for the eventual deletion of its data.
    pub(super) async fn delete_table(&mut self, schema: &SchemaInfo, table: &TableInfo) -> Result<()> {
        self.unlink_foreign_keys(table).await?;
        if let Some(sequence) = &table.sequence {
            Meta::new(self.txn).end_sequence(sequence.counter).await?;
        }
        self.delete_rows(schema, table).await?;
        self.names.drop_table(self.txn, schema, table).await
    }

    async fn rename(&mut self, from: &TableName, to: &TableName) -> Result<()> {
        check_table_name(&to.table.original)?;
        let (old_schema, mut table) = self.require_table(from).await?;
        let new_schema = self.require_schema(&to.schema).await?;
        if let Some(other) = self.names.table(self.txn, &new_schema, &to.table).await?
            && other.id != table.id
        {
            return Err(DdlError::TableExists {
                name: to.table.original.clone(),
            });
        }
        if table.view.is_some() && old_schema.id != new_schema.id {
            return Err(DdlError::ViewChangesSchema {
                from: old_schema.name.original,
                to: new_schema.name.original,
            });
        }
        check_triggers_stay(&table, old_schema.id != new_schema.id)?;
        table.name = to.table.clone();
        self.open_undo_window(&mut table);
        self.rename_in_foreign_keys(&from.table, &new_schema, &mut table)
            .await?;
        self.names
            .move_table(self.txn, &old_schema, &new_schema, &table)
            .await?;
        self.job.schema_id = new_schema.id;
        self.job.table_id = table.id;
        Ok(())
    }

    /// Fails if a table other than the job's `table` is already named `to`, or if the table cannot move there.
    pub(super) async fn check_rename(&mut self, table: &TableInfo, to: &TableName) -> Result<()> {
        let schema = self.require_schema(&to.schema).await?;
        check_triggers_stay(table, schema.id != self.job.schema_id)?;
        match self.names.table(self.txn, &schema, &to.table).await? {
            Some(other) if other.id != table.id => Err(DdlError::TableExists {
                name: to.table.original.clone(),
            }),
            _ => Ok(()),
        }
    }

    /// Reads the current definition of the job's table by id.
    pub(super) async fn job_table(&mut self) -> Result<(SchemaInfo, TableInfo)> {
        let (schema_id, table_id) = (self.job.schema_id, self.job.table_id);
        let missing = || {
            DdlError::bug(format!(
                "table {table_id} was not found while job {} is changing it",
                self.job.id
            ))
        };
        let schema = self
            .names
            .schema_by_id(self.txn, schema_id)
            .await?
            .ok_or_else(missing)?;
        let table = self
            .names
            .table_by_id(self.txn, schema_id, table_id)
            .await?
            .ok_or_else(missing)?;
        Ok((schema, table))
    }

    /// Moves the indexes being built, or the new partitioning, to `state`. Returns the updated table.
    async fn advance_indexes(&mut self, state: SchemaState) -> Result<TableInfo> {
        let (schema, mut table) = self.job_table().await?;
        for index in &mut table.indexes {
            if self.job.subjobs.iter().any(|s| s.added_index() == Some(index.id)) {
                index.state = state;
            }
        }
        if let Some(new) = &mut table.repartition_target {
            new.state = state;
        }
        self.names.update_table(self.txn, &schema, &table).await?;
        self.job.schema_state = state;
        Ok(table)
    }

    /// Writes a new version of the table with an unchanged definition, as a barrier. Once the job has waited
    /// for this version, every earlier transaction on the table has ended.
    async fn touch_table(&mut self) -> Result<()> {
        let (schema, table) = self.job_table().await?;
        self.names.update_table(self.txn, &schema, &table).await?;
        Ok(())
    }

    pub(super) async fn publish(&mut self) -> Result<()> {
        if let Some(filled) = self.job.shadow_table.take() {
            return self.publish_shadow_table(*filled).await;
        } else if self.job.imports_in_place() {
            return self.publish_in_place().await;
        } else if !self.job.hidden_children.is_empty() {
            return Box::pin(self.end_key_validation()).await;
        }
        if self.restart_with_copy().await? {
            return Ok(());
        } else if self.job.statement.is_exchange() {
            return self.exchange().await;
        }
        let (schema, mut table) = self.job_table().await?;
        if table.state != SchemaState::Public {
            // The table is not public, so this is a CREATE TABLE with foreign keys, and this step makes the
            // table public.
            let before = table.clone();
            table.state = SchemaState::Public;
            self.update_foreign_keys(&schema, &before, &mut table).await?;
            self.names.update_table(self.txn, &schema, &table).await?;
            self.mark_done(SchemaState::Public);
            return Ok(());
        }
        match table.has_pending_partitions() {
            true => self.publish_added_partitions(&schema, table).await,
            false => self.publish_to(schema, table).await,
        }
    }

    /// Sets the earliest snapshot at which each built index is readable. For unique indexes, it also
    /// schedules the deletion of the keys that DML recorded during the build.
    pub(super) fn set_readable_since(&mut self, table: &mut TableInfo) -> Result<()> {
        if self.job.snapshot == Timestamp::ZERO {
            // The job has no snapshot, so either it built no index, or it already finalized its indexes when
            // it began waiting for `ADMIN COMPLETE DDL JOBS`. An index that has just taken over a shadow's
            // entries still has the timestamp of its old entries.
            let shadows = self.job.subjobs.iter().filter(|s| s.shadow_of.is_some());
            let shadows: Vec<i64> = shadows.filter_map(|s| s.added_index()).collect();
            for index in table.indexes.iter_mut().filter(|i| shadows.contains(&i.id)) {
                index.readable_since = self.txn.start_ts().0;
            }
            return Ok(());
        }
        let built: Vec<i64> = self.job.subjobs.iter().filter_map(|s| s.added_index()).collect();
        let mut noted = Vec::new();
        for index in table.indexes.iter_mut().filter(|i| built.contains(&i.id)) {
            // Reconciliation corrects the entries of a unique index after the build's snapshot, so such an
            // index is readable only from this step on.
            let since = if index.unique {
                self.txn.start_ts()
            } else {
                self.job.snapshot
            };
            index.readable_since = since.0;
            if index.unique {
                noted.push(index.id);
            }
        }
        for id in noted {
            let what = format!("notes on index {id} of table {}", table.id);
            self.delete_later(what, ilmenite_table::note_range(table.id, id))?;
        }
        Ok(())
    }

    /// Moves the objects that the statement drops one schema state closer to removal. The last step schedules
    /// their data for deletion.
    pub(super) async fn advance_drop(&mut self) -> Result<()> {
        let (schema, mut table) = self.job_table().await?;
        let reached = drop_step(&mut table, &self.job.subjobs)?;
        let adds = self.job.adds_index_or_column();
        if let Some(state) = reached {
            self.names.update_table(self.txn, &schema, &table).await?;
            if !adds {
                self.job.schema_state = state;
            }
        }
        if matches!(reached, None | Some(SchemaState::None)) {
            let dropped: Vec<_> = self
                .job
                .subjobs
                .iter()
                .flat_map(|s| s.removed_indexes())
                .collect();
            self.delete_indexes(&table, &dropped)?;
            let state = self.job.schema_state;
            self.mark_done(if adds { SchemaState::Public } else { state });
        }
        Ok(())
    }

    /// Fails if the cluster's version is below the one that `feature` needs.
    pub(super) async fn require_version(&mut self, version: ClusterVersion, feature: &str) -> Result<()> {
        let (found, needed) = (
            Meta::new(self.txn).read().cluster_version().await?,
            version.number,
        );
        if found >= needed {
            return Ok(());
        }
        let feature = feature.into();
        Err(ilmenite_catalog::Error::UpgradePending {
            feature,
            needed,
            found,
        }
        .into())
    }

    pub(super) fn delete_indexes(&mut self, table: &TableInfo, ids: &[i64]) -> Result<()> {
        for DeleteRange { what, range } in ids.iter().flat_map(|id| index_ranges(table, *id)) {
            self.delete_later(what, range)?;
        }
        Ok(())
    }

    /// Starts a rollback by moving the indexes that the statement added to delete-only. Added columns remain
    /// until the last rollback step.
    pub(super) async fn begin_rollback(&mut self) -> Result<()> {
        if let Some(script) = self.job.statement.script() {
            // An undo or an expiry only stops, and a later one continues its work.
            let jump = match script.is_undo || self.job.statement.expires_rows() {
                true => StageJump::Finish(JobState::Cancelled),
                false => StageJump::RollBack,
            };
            self.job.jump(jump);
            return Ok(());
        } else if self.job.statement.registered().is_some() {
            self.job.jump(StageJump::RollBack);
            return Ok(());
        } else if self.job.statement.imports() {
            return self.roll_back_import().await;
        } else if self.job.statement.is_exchange() {
            return self.roll_back_exchange().await;
        } else if !self.job.hidden_children.is_empty() {
            self.remove_hidden_children().await?;
            return self.end_rollback(None);
        }
        let (schema, mut table) = self.job_table().await?;
        if table.state != SchemaState::Public {
            return self.roll_back_create_table(&schema, &table).await;
        }
        let before = table.clone();
        rollback_alter(&mut table, &self.job.subjobs);
        self.roll_back_repartitioning(&mut table)?;
        self.update_foreign_keys(&schema, &before, &mut table).await?;
        self.names.update_table(self.txn, &schema, &table).await?;
        self.job.jump(StageJump::RollBack);
        self.job.schema_state = SchemaState::DeleteOnly;
        Ok(())
    }

    /// Moves the added objects one schema state closer to removal. The last step schedules the entries
    /// already written for deletion.
    pub(super) async fn advance_rollback(&mut self) -> Result<()> {
        let (schema, mut table) = self.job_table().await?;
        let reached = rollback_step(&mut table, &self.job.subjobs)?;
        if reached.is_some() {
            self.names.update_table(self.txn, &schema, &table).await?;
        }
        self.job.jump(StageJump::RollBack);
        self.job.schema_state = reached.unwrap_or(SchemaState::None);
        if self.job.schema_state == SchemaState::None {
            self.end_rollback(&table)?;
        }
        Ok(())
    }

    /// Rolls back in a single step from the first schema state, in which no data has been written. The
    /// resulting schema equals the schema before the job, so the job need not wait for any node or
    /// transaction.
    pub(super) async fn roll_back_immediately(&mut self) -> Result<()> {
        if self.job.statement.imports() {
            return self.roll_back_import().await;
        }
        if self.job.stage == JobStage::Locked {
            // The job has only taken locks and has changed nothing.
            return self.end_rollback(None);
        } else if self.job.statement.is_exchange() {
            return self.roll_back_exchange().await;
        }
        let (schema, mut table) = self.job_table().await?;
        if table.state != SchemaState::Public {
            return self.roll_back_create_table(&schema, &table).await;
        }
        let before = table.clone();
        while !matches!(
            rollback_step(&mut table, &self.job.subjobs)?,
            None | Some(SchemaState::None)
        ) {}
        self.roll_back_repartitioning(&mut table)?;
        self.update_foreign_keys(&schema, &before, &mut table).await?;
        self.names.update_table(self.txn, &schema, &table).await?;
        self.end_rollback(&table)
    }

    /// Finishes a rollback and schedules the job's data for deletion. `table` is the table that the job
    /// modified, if any.
    pub(super) fn end_rollback<'t>(&mut self, table: impl Into<Option<&'t TableInfo>>) -> Result<()> {
        let added: Vec<_> = self.job.subjobs.iter().filter_map(|s| s.added_index()).collect();
        if let Some(table) = table.into() {
            self.delete_indexes(table, &added)?;
        }
        self.discard_abandoned_copy()?;
        self.job.schema_state = SchemaState::None;
        self.job.jump(StageJump::Finish(JobState::RollbackDone));
        Ok(())
    }
}
