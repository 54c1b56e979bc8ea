//! Looks up routines, events and triggers in a schema snapshot.

use std::sync::Arc;

use super::{SchemaView, lower};
use crate::{
    DatabaseProgram, EventInfo, ProgramId, ProgramKind, RoutineInfo, RoutineKind, SchemaId, SchemaRef,
    TableId, TableRef, TriggerInfo,
};

impl SchemaView {
    /// Returns the routine or event with this name.
    pub fn program(&self, schema: &str, kind: ProgramKind, name: &str) -> Option<&DatabaseProgram> {
        let key = (kind, self.schema(schema)?.id, lower(name).into_owned());
        self.programs.by_name.get(&key)
    }

    pub fn routine(&self, schema: &str, kind: RoutineKind, name: &str) -> Option<&Arc<RoutineInfo>> {
        self.program(schema, kind.into(), name)?.as_routine()
    }

    pub fn event(&self, schema: &str, name: &str) -> Option<&Arc<EventInfo>> {
        self.program(schema, ProgramKind::Event, name)?.as_event()
    }

    /// Returns the routine or event with this id, and its database.
    pub fn program_by_id(&self, id: ProgramId) -> Option<(&SchemaRef, &DatabaseProgram)> {
        let key = self.programs.by_id.get(&id)?;
        self.schema_by_id(key.1).zip(self.programs.by_name.get(key))
    }

    /// Returns the functions, procedures and events of a database, in that order and then ordered by name.
    pub fn programs<'a>(&'a self, schema: &str) -> impl Iterator<Item = &'a DatabaseProgram> + use<'a> {
        let kinds = [ProgramKind::Function, ProgramKind::Procedure, ProgramKind::Event];
        let id = self.schema(schema).map(|schema| schema.id);
        let ranges = kinds
            .into_iter()
            .filter_map(move |kind| id.map(|id| (kind, id, String::new())..(kind, id + 1, String::new())));
        ranges
            .flat_map(move |range| self.programs.by_name.range(range))
            .map(|(_, program)| program)
    }

    pub fn routines<'a>(&'a self, schema: &str) -> impl Iterator<Item = &'a Arc<RoutineInfo>> + use<'a> {
        self.programs(schema).filter_map(DatabaseProgram::as_routine)
    }

    pub fn events<'a>(&'a self, schema: &str) -> impl Iterator<Item = &'a Arc<EventInfo>> + use<'a> {
        self.programs(schema).filter_map(DatabaseProgram::as_event)
    }

    /// Returns the events of all databases. The cost does not depend on the number of other objects.
    pub fn all_events(&self) -> impl Iterator<Item = (&SchemaRef, &Arc<EventInfo>)> {
        let first = (ProgramKind::Event, SchemaId::MIN, String::new());
        let events = self.programs.by_name.range(first..);
        events.filter_map(|(key, program)| self.schema_by_id(key.1).zip(program.as_event()))
    }

    /// Returns the trigger with this name, and its table.
    pub fn trigger(&self, schema: &str, name: &str) -> Option<(&TableRef, &TriggerInfo)> {
        let id = self.schema(schema)?.id;
        let bound = |table| (id, lower(name).into_owned(), table);
        let mut found = self
            .programs
            .triggers
            .range(bound(TableId::MIN)..=bound(TableId::MAX));
        let table = self.table_by_id(found.next()?.2)?;
        Some((table, table.trigger(name)?))
    }
}
