//! Defines what all stored programs have in common, and the programs that belong directly to a database.
//!
//! A program is stored as text, together with the settings under which that text must be parsed and run. Each
//! node compiles a program when it first uses it.

use std::sync::Arc;

use ilmenite_base::json_codec;
use ilmenite_types::identifier;
use serde::{Deserialize, Serialize};

use super::{Definer, EventInfo, Name, RoutineInfo, RoutineKind, stored_text};

/// The id of a stored program. It comes from the same sequence as table ids, and is never reused.
pub type ProgramId = i64;

/// The bit of `NO_BACKSLASH_ESCAPES` in MySQL's `sql_mode`.
const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;

/// The account and the session settings with which a program was created, and with which it runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramContext {
    pub definer: Definer,
    /// The bits of `sql_mode`, with MySQL's numbering.
    pub sql_mode: u64,
    /// Whether the body needs no migration from the syntax of earlier releases.
    #[serde(default)]
    pub has_current_syntax: bool,
    pub client_charset: String,
    pub connection_collation: String,
    pub database_collation: String,
    /// The value of `default_collation_for_utf8mb4`. Programs of earlier releases use the caller's value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub utf8mb4_collation: Option<String>,
    /// The time of creation, in microseconds since the Unix epoch.
    pub created_micros: i64,
    /// The time of the last ALTER, or else of creation, in microseconds since the Unix epoch.
    pub altered_micros: i64,
}

impl ProgramContext {
    /// Returns the start of the program's CREATE statement, up to and including its name.
    pub(super) fn statement_head(&self, kind: &str, name: &Name) -> String {
        let (user, host) = (identifier(&self.definer.user), identifier(&self.definer.host));
        format!(
            "CREATE DEFINER={user}@{host} {kind} {}",
            identifier(&name.original)
        )
    }

    /// Quotes `text` as a string literal that is valid in the program's `sql_mode`.
    pub(super) fn literal(&self, text: &str) -> String {
        let text = text.replace('\'', "''");
        if self.sql_mode & NO_BACKSLASH_ESCAPES != 0 {
            return format!("'{text}'");
        }
        let text = text.replace('\\', "\\\\").replace('\0', "\\0");
        format!("'{}'", text.replace('\n', "\\n").replace('\r', "\\r"))
    }
}

/// The kind of a [`DatabaseProgram`]. Each kind has its own namespace within a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProgramKind {
    Function,
    Procedure,
    Event,
}

impl ProgramKind {
    pub fn as_str(self) -> &'static str {
        match self {
            ProgramKind::Function => "FUNCTION",
            ProgramKind::Procedure => "PROCEDURE",
            ProgramKind::Event => "EVENT",
        }
    }
}

impl From<RoutineKind> for ProgramKind {
    fn from(kind: RoutineKind) -> Self {
        match kind {
            RoutineKind::Function => ProgramKind::Function,
            RoutineKind::Procedure => ProgramKind::Procedure,
        }
    }
}

/// A program that belongs to a database. Triggers are instead part of their table's definition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredProgram", into = "StoredProgram")]
pub enum DatabaseProgram {
    Routine(Arc<RoutineInfo>),
    Event(Arc<EventInfo>),
}

json_codec!(DatabaseProgram);

/// The serialized form of a [`DatabaseProgram`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredProgram {
    Routine(RoutineInfo),
    Event(EventInfo),
}

impl From<StoredProgram> for DatabaseProgram {
    fn from(stored: StoredProgram) -> Self {
        match stored {
            StoredProgram::Routine(mut routine) => {
                stored_text::upgrade_program(&mut routine.body, &mut routine.context);
                DatabaseProgram::Routine(Arc::new(routine))
            }
            StoredProgram::Event(mut event) => {
                stored_text::upgrade_program(&mut event.body, &mut event.context);
                DatabaseProgram::Event(Arc::new(event))
            }
        }
    }
}

impl From<DatabaseProgram> for StoredProgram {
    fn from(program: DatabaseProgram) -> Self {
        match program {
            DatabaseProgram::Routine(routine) => StoredProgram::Routine(Arc::unwrap_or_clone(routine)),
            DatabaseProgram::Event(event) => StoredProgram::Event(Arc::unwrap_or_clone(event)),
        }
    }
}

impl DatabaseProgram {
    pub fn id(&self) -> ProgramId {
        match self {
            DatabaseProgram::Routine(routine) => routine.id,
            DatabaseProgram::Event(event) => event.id,
        }
    }

    pub fn name(&self) -> &Name {
        match self {
            DatabaseProgram::Routine(routine) => &routine.name,
            DatabaseProgram::Event(event) => &event.name,
        }
    }

    pub fn kind(&self) -> ProgramKind {
        match self {
            DatabaseProgram::Routine(routine) => routine.kind.into(),
            DatabaseProgram::Event(_) => ProgramKind::Event,
        }
    }

    pub fn context(&self) -> &ProgramContext {
        match self {
            DatabaseProgram::Routine(routine) => &routine.context,
            DatabaseProgram::Event(event) => &event.context,
        }
    }

    /// Returns the statement that SHOW CREATE prints.
    pub fn create_statement(&self) -> String {
        match self {
            DatabaseProgram::Routine(routine) => routine.create_statement(),
            DatabaseProgram::Event(event) => event.create_statement(),
        }
    }

    pub fn as_routine(&self) -> Option<&Arc<RoutineInfo>> {
        match self {
            DatabaseProgram::Routine(routine) => Some(routine),
            DatabaseProgram::Event(_) => None,
        }
    }

    pub fn as_event(&self) -> Option<&Arc<EventInfo>> {
        match self {
            DatabaseProgram::Routine(_) => None,
            DatabaseProgram::Event(event) => Some(event),
        }
    }

    /// Returns the same definition as a new program with the given id.
    #[must_use]
    pub fn with_id(mut self, id: ProgramId) -> Self {
        match &mut self {
            DatabaseProgram::Routine(routine) => Arc::make_mut(routine).id = id,
            DatabaseProgram::Event(event) => {
                let event = Arc::make_mut(event);
                (event.id, event.revision) = (id, id);
            }
        }
        self
    }
}
