//! The job steps that create, alter and drop stored programs.
//!
//! A trigger's job first locks the table and waits for its transactions, so that all writers switch to the new
//! definition together. Without the lock, a wait that outlasts `lock_wait_timeout` would end the statement
//! while an older transaction could still write without the trigger.
//!
//! A routine or event belongs to no table, so its job waits only until all nodes have loaded the new schema
//! version. A running call continues with the definition that it started with.

use std::sync::Arc;

use ilmenite_alter::schema::{ObjectDefinition, add_trigger, altered_event};
use ilmenite_alter::{
    DdlError, EventChange, ProgramAction, ProgramChange, Result, TableName, TriggerPosition,
};
use ilmenite_catalog::{
    DatabaseProgram, EventInfo, EventStatus, LockMode, Name, ProgramId, ProgramKind, RoutineInfo, SchemaInfo,
    SchemaState, SchemaView, TableInfo, TriggerInfo,
};
use ilmenite_error::Error;

use super::step::Step;

impl Step<'_> {
    pub(super) async fn change_program(&mut self, change: ProgramChange) -> Result<()> {
        let ProgramChange { schema, action } = change;
        let view = self.names.current_view(self.txn).await?;
        self.job.schema_id = view.schema(&schema.lower).map_or(0, |schema| schema.id);
        match action {
            ProgramAction::CreateRoutine {
                routine,
                if_not_exists,
            } => {
                let program = DatabaseProgram::Routine(Arc::new(routine));
                self.create_program(&view, &schema, program, if_not_exists).await
            }
            ProgramAction::CreateEvent { event, if_not_exists } => {
                let program = DatabaseProgram::Event(Arc::new(event));
                self.create_program(&view, &schema, program, if_not_exists).await
            }
            ProgramAction::AlterRoutine {
                kind,
                name,
                comment,
                data_access,
                security,
            } => {
                let old = view.routine(&schema.lower, kind, &name.lower);
                let old = old.ok_or_else(|| missing(kind.into(), &schema, &name))?;
                let mut new = RoutineInfo::clone(old);
                new.comment = comment.unwrap_or(new.comment);
                new.data_access = data_access.unwrap_or(new.data_access);
                new.security = security.unwrap_or(new.security);
                new.context.altered_micros = self.now_micros();
                self.record_object(
                    [old, &new]
                        .map(|version| ObjectDefinition::Routine(schema.clone(), Box::new(version.clone()))),
                );
                let program = DatabaseProgram::Routine(Arc::new(new));
                self.names.put_program(self.txn, self.job.schema_id, program)?;
                self.mark_done(SchemaState::Public);
                Ok(())
            }
            ProgramAction::Drop {
                kind,
                name,
                if_exists,
            } => {
                let Some(program) = view.program(&schema.lower, kind, &name.lower) else {
                    return self.warn_or_fail(if_exists, missing(kind, &schema, &name));
                };
                self.names.drop_program(self.txn, program.id())?;
                self.mark_done(SchemaState::None);
                Ok(())
            }
            ProgramAction::CreateTrigger {
                table,
                trigger,
                position,
                if_not_exists,
            } => {
                let table = TableName { schema, table };
                self.create_trigger(&view, &table, trigger, position, if_not_exists)
                    .await
            }
            ProgramAction::DropTrigger {
                table,
                name,
                if_exists,
            } => {
                let table = TableName { schema, table };
                self.drop_trigger(&view, &table, &name, if_exists).await
            }
            ProgramAction::AlterEvent { name, change } => {
                self.alter_event(&view, &schema, &name, change).await
            }
            ProgramAction::CompleteEvent { name, revision } => {
                self.complete_event(&view, &schema, &name, revision).await
            }
        }
    }

    fn now_micros(&self) -> i64 {
        self.txn.start_ts().millis() as i64 * 1000
    }

    async fn create_program(
        &mut self,
        view: &SchemaView,
        schema: &Name,
        program: DatabaseProgram,
        if_not_exists: bool,
    ) -> Result<()> {
        let schema = self.require_schema(schema).await?;
        if let Err(error) = check_name_is_free(view, &schema.name, &program) {
            return self.warn_or_fail(if_not_exists, error);
        }
        self.add_program(&schema, program).await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    /// Adds a routine or event under a new id. The caller must have checked that its name is free.
    async fn add_program(&mut self, schema: &SchemaInfo, program: DatabaseProgram) -> Result<()> {
        let mut program = program.with_id(self.names.new_id(self.txn).await?);
        if let DatabaseProgram::Event(event) = &mut program {
            self.disable_if_replicated(Arc::make_mut(event));
        }
        self.names.put_program(self.txn, schema.id, program)
    }

    /// Adds a routine or event that has existed before, under a new id.
    pub(super) async fn add_recovered_program(
        &mut self,
        schema: &SchemaInfo,
        mut program: DatabaseProgram,
    ) -> Result<()> {
        if let DatabaseProgram::Event(event) = &mut program {
            Arc::make_mut(event).recovered_seconds = Some(self.now_micros() / 1_000_000);
        }
        self.add_program(schema, program).await
    }

    /// Keeps a replicated event from running here, because the source replicates the rows that it changes.
    fn disable_if_replicated(&self, event: &mut EventInfo) {
        if self.job.origin.is_replicated() && event.status == EventStatus::Enabled {
            event.status = EventStatus::ReplicaSideDisabled;
        }
    }

    async fn alter_event(
        &mut self,
        view: &SchemaView,
        schema: &Name,
        name: &Name,
        change: EventChange,
    ) -> Result<()> {
        let old = view.event(&schema.lower, &name.lower);
        let old = old.ok_or_else(|| missing(ProgramKind::Event, schema, name))?;
        let target = change.rename.as_ref().map_or(schema, |to| &to.schema);
        let target = self.require_schema(target).await?;
        let mut new = altered_event(old, change);
        let same_name = view.event(&target.name.lower, &new.name.lower);
        if same_name.is_some_and(|other| other.id != new.id) {
            return Err(Error::event_exists(&new.name).into());
        }
        self.disable_if_replicated(&mut new);
        self.job.schema_id = target.id;
        if self.job.undoes().is_some() {
            new.context.altered_micros = self.now_micros();
        }
        let versions = [(schema, &**old), (&target.name, &new)];
        self.record_object(
            versions
                .map(|(schema, version)| ObjectDefinition::Event(schema.clone(), Box::new(version.clone()))),
        );
        self.revise_event(new).await
    }

    async fn complete_event(
        &mut self,
        view: &SchemaView,
        schema: &Name,
        name: &Name,
        revision: ProgramId,
    ) -> Result<()> {
        match view.event(&schema.lower, &name.lower) {
            Some(event) if event.revision == revision && event.preserve => {
                let mut event = EventInfo::clone(event);
                event.status = EventStatus::Disabled;
                return self.revise_event(event).await;
            }
            Some(event) if event.revision == revision => self.names.drop_program(self.txn, event.id)?,
            _ => {}
        }
        self.mark_done(SchemaState::None);
        Ok(())
    }

    /// Stores an event's new definition in the job's database, under a new revision.
    async fn revise_event(&mut self, mut event: EventInfo) -> Result<()> {
        event.revision = self.names.new_id(self.txn).await?;
        let program = DatabaseProgram::Event(Arc::new(event));
        self.names.put_program(self.txn, self.job.schema_id, program)?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    async fn create_trigger(
        &mut self,
        view: &SchemaView,
        name: &TableName,
        mut trigger: TriggerInfo,
        position: Option<TriggerPosition>,
        if_not_exists: bool,
    ) -> Result<()> {
        self.require_schema(&name.schema).await?;
        let (schema, mut table) = self.require_base_table(name).await?;
        self.job.table_id = table.id;
        if table.ends_with_transaction {
            return Err(Error::trigger_on_view_or_temporary(&name.table).into());
        }
        match view.trigger(&schema.name.lower, &trigger.name.lower) {
            Some(_) if !if_not_exists => return Err(Error::trigger_exists().into()),
            Some((other, _)) if other.id != table.id => {
                return Err(Error::trigger_exists_on_other_table(&name.schema, &trigger.name).into());
            }
            Some(_) => {
                let note = Error::trigger_exists_on_table(&trigger.name, &name.schema, &name.table);
                return self.warn_or_fail(true, note.into());
            }
            None => {}
        }
        trigger.id = self.names.new_id(self.txn).await?;
        add_trigger(&mut table, trigger, position.as_ref())?;
        self.names.locks.need(table.id, LockMode::Write);
        self.names.update_table(self.txn, &schema, &table).await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    async fn drop_trigger(
        &mut self,
        view: &SchemaView,
        table: &TableName,
        name: &Name,
        if_exists: bool,
    ) -> Result<()> {
        let Some((owner, _)) = view.trigger(&table.schema.lower, &name.lower) else {
            return self.warn_or_fail(if_exists, Error::no_such_trigger().into());
        };
        // The privileges were checked, and the job was scheduled, for the table that the statement names.
        if owner.name.lower != table.table.lower {
            return Err(Error::table_changed().into());
        }
        let (schema, mut table) = self.require_base_table(table).await?;
        self.job.table_id = table.id;
        table.triggers.retain(|trigger| trigger.name.lower != name.lower);
        self.names.locks.need(table.id, LockMode::Write);
        self.names.update_table(self.txn, &schema, &table).await?;
        self.mark_done(SchemaState::None);
        Ok(())
    }

    /// Adds the routines and events of a restored database. Fails if a name is taken.
    pub(super) async fn adopt_programs(
        &mut self,
        new_schemas: &[SchemaInfo],
        programs: Vec<(Name, DatabaseProgram)>,
    ) -> Result<()> {
        if programs.is_empty() {
            return Ok(());
        }
        let view = self.names.current_view(self.txn).await?;
        for (name, program) in programs {
            let schema = match new_schemas.iter().find(|new| new.name.lower == name.lower) {
                Some(new) => new.clone(),
                None => self.require_schema(&name).await?,
            };
            check_name_is_free(&view, &name, &program)?;
            self.add_recovered_program(&schema, program).await?;
        }
        Ok(())
    }

    /// Gives new ids to the triggers of a table that is about to enter `schema`. Removes and returns the
    /// triggers whose names are taken there.
    pub(super) async fn adopt_triggers(
        &mut self,
        schema: &SchemaInfo,
        table: &mut TableInfo,
    ) -> Result<Vec<TriggerInfo>> {
        if table.triggers.is_empty() {
            return Ok(Vec::new());
        }
        let view = self.names.current_view(self.txn).await?;
        let mut refused = Vec::new();
        for mut trigger in std::mem::take(&mut table.triggers) {
            let name = &trigger.name.lower;
            let is_taken = self
                .names
                .all_written()
                .any(|(schema_id, other)| *schema_id == schema.id && other.trigger(name).is_some());
            if is_taken || view.trigger(&schema.name.lower, name).is_some() {
                refused.push(trigger);
            } else {
                trigger.id = self.names.new_id(self.txn).await?;
                table.triggers.push(trigger);
            }
        }
        Ok(refused)
    }
}

/// Fails with error 1435 if a table with triggers would move to another database. The unqualified names in
/// the triggers would change their meaning.
pub(super) fn check_triggers_stay(table: &TableInfo, changes_database: bool) -> Result<()> {
    match changes_database && !table.triggers.is_empty() {
        true => Err(Error::trigger_in_wrong_schema().into()),
        false => Ok(()),
    }
}

fn check_name_is_free(view: &SchemaView, schema: &Name, program: &DatabaseProgram) -> Result<()> {
    let (kind, name) = (program.kind(), program.name());
    match view.program(&schema.lower, kind, &name.lower) {
        None => Ok(()),
        Some(_) if kind == ProgramKind::Event => Err(Error::event_exists(name).into()),
        Some(_) => Err(Error::routine_exists(kind.as_str(), name).into()),
    }
}

fn missing(kind: ProgramKind, schema: &Name, name: &Name) -> DdlError {
    match kind {
        ProgramKind::Event => Error::unknown_event(name).into(),
        _ => Error::does_not_exist(kind.as_str(), format!("{schema}.{name}")).into(),
    }
}
