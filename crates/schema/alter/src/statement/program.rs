//! The schema changes that create, alter and drop stored programs.

use ilmenite_catalog::{
    DataAccess, EventInfo, EventSchedule, EventStatus, Name, ProgramContext, ProgramId, ProgramKind,
    RoutineInfo, RoutineKind, TriggerInfo, ViewSecurity,
};
use serde::{Deserialize, Serialize};

use super::TableName;

/// A change to one stored program of the database `schema`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProgramChange {
    pub schema: Name,
    pub action: ProgramAction,
}

/// The kind of change to a stored program. The job assigns the id of a new program.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProgramAction {
    CreateRoutine {
        routine: RoutineInfo,
        if_not_exists: bool,
    },
    /// Changes the characteristics that are not `None`.
    AlterRoutine {
        kind: RoutineKind,
        name: Name,
        comment: Option<String>,
        data_access: Option<DataAccess>,
        security: Option<ViewSecurity>,
    },
    /// Drops a procedure, function or event.
    Drop {
        kind: ProgramKind,
        name: Name,
        if_exists: bool,
    },
    /// Creates a trigger. Without a `position`, the trigger fires after the existing ones.
    CreateTrigger {
        table: Name,
        trigger: TriggerInfo,
        position: Option<TriggerPosition>,
        if_not_exists: bool,
    },
    /// Drops a trigger. `table` is the table that had the trigger when the privileges were checked, and is
    /// empty if there was none.
    DropTrigger {
        table: Name,
        name: Name,
        if_exists: bool,
    },
    CreateEvent {
        event: EventInfo,
        if_not_exists: bool,
    },
    AlterEvent {
        name: Name,
        change: EventChange,
    },
    /// Drops an event after its last execution, or disables it if it has ON COMPLETION PRESERVE. The job does
    /// nothing if the event no longer has this revision.
    CompleteEvent {
        name: Name,
        revision: ProgramId,
    },
}

/// The position of a new trigger relative to the named one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TriggerPosition {
    Follows(Name),
    Precedes(Name),
}

/// The clauses of ALTER EVENT. A field that is `None` leaves its part of the definition unchanged.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EventChange {
    pub rename: Option<TableName>,
    /// The new schedule and the name of its time zone.
    pub schedule: Option<(EventSchedule, String)>,
    pub preserve: Option<bool>,
    pub status: Option<EventStatus>,
    pub comment: Option<String>,
    pub body: Option<String>,
    /// The statement's context. Its definer always replaces the event's, and its other settings do so only
    /// together with a new body.
    pub context: ProgramContext,
}

impl ProgramChange {
    /// Returns the name of the program that the statement changes.
    pub fn name(&self) -> &Name {
        match &self.action {
            ProgramAction::CreateRoutine { routine, .. } => &routine.name,
            ProgramAction::CreateTrigger { trigger, .. } => &trigger.name,
            ProgramAction::CreateEvent { event, .. } => &event.name,
            ProgramAction::AlterRoutine { name, .. }
            | ProgramAction::Drop { name, .. }
            | ProgramAction::DropTrigger { name, .. }
            | ProgramAction::AlterEvent { name, .. }
            | ProgramAction::CompleteEvent { name, .. } => name,
        }
    }

    /// Returns the table whose triggers the statement changes, if any.
    pub fn table(&self) -> Option<&Name> {
        match &self.action {
            ProgramAction::CreateTrigger { table, .. } | ProgramAction::DropTrigger { table, .. } => {
                Some(table)
            }
            _ => None,
        }
    }

    /// Returns the databases that the statement changes. There are two if it moves an event.
    pub(super) fn schemas(&self) -> impl Iterator<Item = &Name> {
        let target = match &self.action {
            ProgramAction::AlterEvent { change, .. } => change.rename.as_ref().map(|to| &to.schema),
            _ => None,
        };
        std::iter::once(&self.schema).chain(target)
    }
}
