//! Retains the routines and events of a dropped database, and restores stored programs for FLASHBACK DATABASE
//! and RECOVER TABLE.
//!
//! The programs are retained for as long as any of the database's tables, because only its tables record a
//! dropped database. Triggers need no rows of their own, because they are part of a retained table's
//! definition.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_alter::{JobId, JobWarning, Result};
use ilmenite_catalog::{
    DatabaseProgram, EventSchedule, EventStatus, Name, SchemaInfo, TableInfo, ViewSecurity,
    take_last_execution,
};
use ilmenite_error::Error;
use ilmenite_job::queue::prefixed_key;
use ilmenite_store::rows::{self, StoredMetadataRow, encode};
use ilmenite_store::{Check, KeyRange, ScanOptions, StoreRef};

use super::object_recovery::DroppedObject;
use super::step::Step;
use crate::job::JobStore;

/// Returns the key prefix of the programs that a job has dropped. The program's id follows it.
fn prefix(job: JobId) -> Bytes {
    prefixed_key(b"i/ddl/dropped_program/", job)
}

/// Returns the routines and events that the DROP DATABASE job `job` has retained.
pub(super) async fn retained_programs(
    store: &StoreRef,
    job: JobId,
) -> Result<Vec<StoredMetadataRow<DatabaseProgram>>> {
    Ok(rows::scan(store, KeyRange::prefix(&prefix(job)), ScanOptions::default()).await?)
}

impl Step<'_> {
    /// Drops the routines and events of a database whose tables this step has already dropped.
    pub(super) async fn drop_programs(&mut self, schema: &SchemaInfo) -> Result<()> {
        let view = self.names.current_view(self.txn).await?;
        for program in view.programs(&schema.name.lower) {
            self.names.drop_program(self.txn, program.id())?;
            if !self.job.retained_tables.is_empty() {
                let key = prefixed_key(&prefix(self.job.id), program.id());
                let mut program = program.clone();
                // A one-time event that has started must not run again under the id that FLASHBACK gives it.
                if let DatabaseProgram::Event(event) = &mut program
                    && let EventSchedule::Once { at_seconds } = event.schedule
                    && take_last_execution(self.txn, event.id).await? >= Some(at_seconds)
                {
                    Arc::make_mut(event).status = EventStatus::Disabled;
                }
                self.txn.put(key, encode(&program)?, Check::None)?;
            }
        }
        Ok(())
    }

    /// Returns the routines and events that `job` has retained.
    pub(super) async fn dropped_programs(&self, job: JobId) -> Result<Vec<DatabaseProgram>> {
        let rows = JobStore::all_in(self.txn, &prefix(job)).await?;
        Ok(rows.into_iter().map(|row| row.value).collect())
    }

    pub(super) async fn forget_dropped_programs(&mut self, job: JobId) -> Result<()> {
        for row in JobStore::all_in::<DatabaseProgram>(self.txn, &prefix(job)).await? {
            self.txn.delete(row.key, Check::None)?;
        }
        Ok(())
    }

    /// Restores into `schema` the routines, events and objects without rows of the database `old_name`.
    pub(super) async fn recover_programs(
        &mut self,
        (programs, objects): (Vec<DatabaseProgram>, Vec<DroppedObject>),
        old_name: &Name,
        schema: &SchemaInfo,
    ) -> Result<()> {
        let may_move = self.may_move_programs(old_name, schema);
        for program in programs {
            match may_move {
                true => self.add_recovered_program(schema, program).await?,
                false => self.note_not_recovered(program.kind().as_str(), program.name(), OTHER_DATABASE),
            }
        }
        for object in objects {
            let view = object.definition.view.as_ref();
            match may_move || view.is_none_or(|view| view.security == ViewSecurity::Invoker) {
                true => self.recover_object(schema, object).await?,
                false => self.note_not_recovered("VIEW", &object.definition.name, OTHER_DATABASE),
            }
        }
        Ok(())
    }

    /// Prepares the triggers of a table that was dropped from the database `old_name` and is recovered into
    /// `schema`. A trigger that cannot be restored is removed with a note.
    pub(super) async fn recover_triggers(
        &mut self,
        old_name: &Name,
        schema: &SchemaInfo,
        table: &mut TableInfo,
    ) -> Result<()> {
        let (refused, reason) = match self.may_move_programs(old_name, schema) {
            true => (self.adopt_triggers(schema, table).await?, "its name is taken"),
            false => (std::mem::take(&mut table.triggers), OTHER_DATABASE),
        };
        for trigger in refused {
            self.note_not_recovered("TRIGGER", &trigger.name, reason);
        }
        Ok(())
    }

    /// Returns whether programs of the database `old_name` may be restored into `schema`. A program runs with
    /// its definer's privileges, so moving it to a database that the submitter controls could lend them.
    fn may_move_programs(&self, old_name: &Name, schema: &SchemaInfo) -> bool {
        old_name.lower == schema.name.lower || self.job.by_administrator
    }

    fn note_not_recovered(&mut self, kind: &str, name: &Name, reason: &str) {
        let note = Error::program_not_recovered(kind, name, reason);
        self.job.warnings.push(JobWarning::from_error(&note));
    }
}

const OTHER_DATABASE: &str = "only an administrator can recover it into another database";
