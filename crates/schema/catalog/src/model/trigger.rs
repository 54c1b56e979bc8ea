//! Defines the stored form of triggers. A trigger is part of its table's definition, so the table's metadata
//! lock also covers the trigger.

use ilmenite_types::identifier;
use serde::{Deserialize, Serialize};

use super::{Name, ProgramContext, ProgramId, TableInfo};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TriggerTiming {
    Before,
    After,
}

impl TriggerTiming {
    pub fn as_str(self) -> &'static str {
        match self {
            TriggerTiming::Before => "BEFORE",
            TriggerTiming::After => "AFTER",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TriggerEvent {
    Insert,
    Update,
    Delete,
}

impl TriggerEvent {
    pub fn as_str(self) -> &'static str {
        match self {
            TriggerEvent::Insert => "INSERT",
            TriggerEvent::Update => "UPDATE",
            TriggerEvent::Delete => "DELETE",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggerInfo {
    /// The id also identifies the body, because a trigger cannot be altered.
    pub id: ProgramId,
    /// The name, which is unique within the table's database.
    pub name: Name,
    pub timing: TriggerTiming,
    pub event: TriggerEvent,
    pub body: String,
    pub context: ProgramContext,
}

impl TriggerInfo {
    /// Returns the statement that SHOW CREATE TRIGGER prints. It must be parsed in the trigger's `sql_mode`.
    pub fn create_statement(&self, table: &Name) -> String {
        format!(
            "{} {} {} ON {} FOR EACH ROW {}",
            self.context.statement_head("TRIGGER", &self.name),
            self.timing.as_str(),
            self.event.as_str(),
            identifier(&table.original),
            self.body
        )
    }
}

impl TableInfo {
    /// Returns the triggers with this timing and event, in the order in which they fire.
    pub fn triggers_for(
        &self,
        timing: TriggerTiming,
        event: TriggerEvent,
    ) -> impl Iterator<Item = &TriggerInfo> {
        let all = self.triggers.iter();
        all.filter(move |trigger| trigger.timing == timing && trigger.event == event)
    }

    pub fn trigger(&self, name: &str) -> Option<&TriggerInfo> {
        let lower = name.to_lowercase();
        self.triggers.iter().find(|trigger| trigger.name.lower == lower)
    }
}
