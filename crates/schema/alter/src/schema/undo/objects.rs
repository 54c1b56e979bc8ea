//! Undoes an ALTER of a database, view, sequence, routine or event, by restoring its whole definition.

use ilmenite_catalog::{EventInfo, Name, ProgramContext, RoutineInfo, SchemaInfo, SchemaView, TableInfo};
use serde::{Deserialize, Serialize};

use super::plan::{UndoPlan, cannot_undo_error};
use crate::error::Result;
use crate::ids::JobId;
use crate::statement::program::{EventChange, ProgramAction, ProgramChange};
use crate::statement::{CreateView, DdlStatement, SequenceOptions, TableName};

/// The definition of an object without rows. The name is that of the object's database.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ObjectDefinition {
    Database(Box<SchemaInfo>),
    ViewOrSequence(Name, Box<TableInfo>),
    Routine(Name, Box<RoutineInfo>),
    Event(Name, Box<EventInfo>),
}

pub(super) fn plan(
    view: &SchemaView,
    job: JobId,
    before: &ObjectDefinition,
    after: &ObjectDefinition,
) -> Result<UndoPlan> {
    let now = after
        .current(view)
        .ok_or_else(|| cannot_undo_error(job, "the object has been dropped or renamed since the job ran"))?;
    match now.statement(&now) == after.statement(after) {
        true => Ok(before.statement(&now).into()),
        false => Err(cannot_undo_error(
            job,
            "the object has been changed since the job ran",
        )),
    }
}

impl ObjectDefinition {
    /// Returns the current definition of the same object, if it still has the same name.
    fn current(&self, view: &SchemaView) -> Option<ObjectDefinition> {
        Some(match self {
            Self::Database(known) => {
                Self::Database(Box::new(SchemaInfo::clone(view.schema_by_id(known.id)?)))
            }
            Self::ViewOrSequence(schema, known) => {
                let now = view
                    .table(&schema.lower, &known.name.lower)
                    .filter(|now| now.id == known.id)?;
                Self::ViewOrSequence(schema.clone(), Box::new(TableInfo::clone(now)))
            }
            Self::Routine(schema, known) => {
                let now = view
                    .routine(&schema.lower, known.kind, &known.name.lower)
                    .filter(|now| now.id == known.id)?;
                Self::Routine(schema.clone(), Box::new(RoutineInfo::clone(now)))
            }
            Self::Event(schema, known) => {
                let now = view
                    .event(&schema.lower, &known.name.lower)
                    .filter(|now| now.id == known.id)?;
                Self::Event(schema.clone(), Box::new(EventInfo::clone(now)))
            }
        })
    }

    /// Returns the statement that gives this definition to the object, whose current definition is `now`.
    fn statement(&self, now: &ObjectDefinition) -> DdlStatement {
        let program = |schema: &Name, action| {
            DdlStatement::Program(Box::new(ProgramChange {
                schema: schema.clone(),
                action,
            }))
        };
        match self.clone() {
            Self::Database(database) => DdlStatement::AlterDatabase {
                name: database.name,
                charset: database.charset,
                collate: database.collate,
            },
            Self::ViewOrSequence(schema, object) => match object.sequence {
                Some(sequence) => DdlStatement::AlterSequence {
                    sequence: TableName {
                        schema,
                        table: object.name,
                    },
                    options: SequenceOptions {
                        start: Some(sequence.start),
                        increment: Some(sequence.increment),
                        min: Some(sequence.min),
                        max: Some(sequence.max),
                        cache: Some(if sequence.cache { sequence.cache_size } else { 0 }),
                        cycle: Some(sequence.cycle),
                        comment: Some(sequence.comment),
                        ..SequenceOptions::default()
                    },
                    if_exists: false,
                },
                None => DdlStatement::CreateView(Box::new(CreateView {
                    schema,
                    view: TableInfo {
                        update_ts: 0,
                        lineage: Default::default(),
                        ..*object
                    },
                    replace: true,
                    alter: true,
                })),
            },
            Self::Routine(schema, routine) => {
                let action = ProgramAction::AlterRoutine {
                    kind: routine.kind,
                    name: routine.name,
                    comment: Some(routine.comment),
                    data_access: Some(routine.data_access),
                    security: Some(routine.security),
                };
                program(&schema, action)
            }
            Self::Event(schema, event) => {
                let (current_schema, name) = match now {
                    Self::Event(schema, now) => (schema.clone(), now.name.clone()),
                    _ => (schema.clone(), event.name.clone()),
                };
                let change = EventChange {
                    rename: Some(TableName {
                        schema,
                        table: event.name,
                    }),
                    schedule: Some((event.schedule, event.time_zone)),
                    preserve: Some(event.preserve),
                    status: Some(event.status),
                    comment: Some(event.comment),
                    body: Some(event.body), // The job sets the time of the change.
                    context: ProgramContext {
                        altered_micros: 0,
                        ..event.context
                    },
                };
                program(&current_schema, ProgramAction::AlterEvent { name, change })
            }
        }
    }
}
