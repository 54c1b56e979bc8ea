//! Indexes the routines, events and triggers of a schema snapshot by name and by id.

use rpds::{RedBlackTreeMapSync as PersistentMap, RedBlackTreeSetSync as PersistentSet};

use crate::{DatabaseProgram, ProgramId, ProgramKind, SchemaId, TableId, TableInfo};

/// A program's kind, database and lower-case name. The kind comes first, so that all events are adjacent.
type ProgramKey = (ProgramKind, SchemaId, String);

#[derive(Debug, Clone, PartialEq)]
pub(super) struct ProgramIndex {
    pub by_name: PersistentMap<ProgramKey, DatabaseProgram>,
    pub by_id: PersistentMap<ProgramId, ProgramKey>,
    /// The database, lower-case name and table of each trigger.
    pub triggers: PersistentSet<(SchemaId, String, TableId)>,
}

impl ProgramIndex {
    pub(super) fn new() -> Self {
        ProgramIndex {
            by_name: PersistentMap::new_sync(),
            by_id: PersistentMap::new_sync(),
            triggers: PersistentSet::new_sync(),
        }
    }

    pub(super) fn put(&mut self, schema: SchemaId, program: DatabaseProgram) {
        let key = (program.kind(), schema, program.name().lower.clone());
        self.by_id.insert_mut(program.id(), key.clone());
        self.by_name.insert_mut(key, program);
    }

    pub(super) fn remove(&mut self, id: ProgramId) {
        if let Some(key) = self.by_id.get(&id).cloned() {
            self.by_id.remove_mut(&id);
            self.by_name.remove_mut(&key);
        }
    }

    pub(super) fn put_triggers(&mut self, schema: SchemaId, table: &TableInfo) {
        for trigger in &table.triggers {
            self.triggers
                .insert_mut((schema, trigger.name.lower.clone(), table.id));
        }
    }

    pub(super) fn remove_triggers(&mut self, schema: SchemaId, table: &TableInfo) {
        for trigger in &table.triggers {
            self.triggers
                .remove_mut(&(schema, trigger.name.lower.clone(), table.id));
        }
    }
}
