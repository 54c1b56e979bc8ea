//! The stored state of a migration job.

mod switch;

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;

use ilmenite_base::{ErrorClass, json_codec};
use ilmenite_error::Error;
use ilmenite_replica::{Position, TableKey};
use ilmenite_store::Timestamp;
use serde::{Deserialize, Serialize};

use crate::source_server::Flavor;
use crate::sql_text::name;
pub(crate) use switch::*;

/// The options with which a job was created.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct MigrationRequest {
    /// The databases, sorted by name.
    pub databases: Vec<String>,
    pub follow: bool,
    pub accounts: bool,
    pub skip_privilege_check: bool,
    pub check_only: bool,
    /// The number of connections that read a table concurrently.
    pub threads: u32,
}

impl MigrationRequest {
    /// Returns whether the job migrates the database. As everywhere on this server, the name's case does not count.
    pub(crate) fn includes(&self, database: &str) -> bool {
        let database = database.to_lowercase();
        self.databases.iter().any(|name| name.to_lowercase() == database)
    }
}

/// The account that created a job. The job's statements on this server run with its privileges.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Submitter {
    pub user: String,
    pub host: String,
    pub roles: Vec<(String, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    Checking,
    Preparing,
    Copying,
    CatchingUp,
    Indexing,
    Following,
    Recopying,
    Verifying,
    CuttingOver,
    CutOver,
    FallingBack,
    Finished,
    Failed,
    Cancelled,
}

impl Phase {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Phase::Checking => "checking",
            Phase::Preparing => "preparing",
            Phase::Copying => "copying",
            Phase::CatchingUp => "catching up",
            Phase::Indexing => "indexing",
            Phase::Following => "following",
            Phase::Recopying => "recopying",
            Phase::Verifying => "verifying",
            Phase::CuttingOver => "cutting over",
            Phase::CutOver => "cut over",
            Phase::FallingBack => "falling back",
            Phase::Finished => "finished",
            Phase::Failed => "failed",
            Phase::Cancelled => "cancelled",
        }
    }

    pub(crate) fn is_final(self) -> bool {
        self >= Phase::Finished
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct MigrationJob {
    pub id: u64,
    pub request: MigrationRequest,
    /// The source as `host:port`. Its URL has a password, and is stored in a row that is never displayed.
    pub source: String,
    /// The address of the relay through which the job reaches the source, if it has one.
    pub relay: Option<SocketAddr>,
    pub flavor: Flavor,
    pub version: (u16, u16, u16),
    pub submitter: Submitter,
    pub created: Timestamp,
    /// A number that every statement about the job increases. It fences the runner that was started before.
    pub generation: u64,
    pub phase: Phase,
    /// A description of the current step, for display.
    pub activity: String,
    /// The error that is being retried, or that ended the last operation.
    pub error: Option<String>,
    /// Whether the job has given up in its current phase, and waits for the user to resume or cancel it.
    pub is_stopped: bool,
    pub is_cancelling: bool,
    pub findings: Vec<Finding>,
    /// The number of consecutive times that a copy had to be repeated.
    pub restarts: u32,
    /// The source's position before the first copy read any rows.
    #[serde(default)]
    pub copy_start: Option<Position>,
    /// The source's position after the copy. Once it has been applied, the tables are consistent.
    pub copy_end: Option<Position>,
    /// The number of verifications that have been requested.
    pub verifications: u64,
    pub switch: Switch,
    #[serde(default)]
    pub recopy: Recopy,
}

json_codec!(MigrationJob);

impl MigrationJob {
    /// Returns whether the replication channel belongs to this job.
    pub(crate) fn uses_replication(&self) -> bool {
        self.request.follow && !self.request.check_only && !self.phase.is_final()
    }

    pub(crate) fn needs_runner(&self) -> bool {
        !self.phase.is_final() && (self.is_cancelling || !self.is_stopped)
    }

    /// Returns the phase in which the job waits between operations.
    pub(crate) fn resting_phase(&self) -> Phase {
        match self.switch.is_reversed {
            true => Phase::CutOver,
            false => Phase::Following,
        }
    }

    pub(crate) fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.activity.clear();
        self.error = None;
    }

    pub(crate) fn state(&self) -> &'static str {
        match self.phase {
            phase if phase.is_final() => phase.as_str(),
            _ if self.is_stopped => "stopped",
            _ if self.is_cancelling => "cancelling",
            phase => phase.as_str(),
        }
    }
}

/// The durable steps in which some tables are copied again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RecopyStep {
    #[default]
    Preparing,
    Copying,
    CatchingUp,
    Indexing,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct Recopy {
    pub step: RecopyStep,
    /// The tables and views of the current round.
    pub tables: BTreeSet<TableKey>,
    /// The objects that the user has named, and that no round has taken yet.
    pub requested: BTreeSet<TableKey>,
    /// The names of the programs that the user has named, which are copied after the tables.
    pub programs: BTreeSet<TableKey>,
}

/// The name of a table or another object. An account has no database.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ObjectName {
    pub database: String,
    pub name: String,
}

impl ObjectName {
    pub(crate) fn new(database: impl Into<String>, name: impl Into<String>) -> ObjectName {
        ObjectName {
            database: database.into(),
            name: name.into(),
        }
    }

    pub(crate) fn key(&self) -> TableKey {
        TableKey::new(&self.database, &self.name)
    }

    pub(crate) fn quoted(&self) -> String {
        format!("{}.{}", name(&self.database), name(&self.name))
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.database.is_empty() {
            true => f.write_str(&self.name),
            false => write!(f, "{}.{}", self.database, self.name),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Severity {
    /// Nothing is copied.
    Error,
    /// The cut-over is refused.
    Obstacle,
    Warning,
}

impl Severity {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Severity::Error => "error",
            Severity::Obstacle => "obstacle",
            Severity::Warning => "warning",
        }
    }
}

/// A problem that a check has found.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Finding {
    pub severity: Severity,
    /// The object as `database.name`, or empty if the finding concerns the server.
    pub object: String,
    pub message: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.object.is_empty() {
            true => f.write_str(&self.message),
            false => write!(f, "{}: {}", self.object, self.message),
        }
    }
}

/// The result of comparing a table with the source's.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Comparison {
    pub rows: u64,
    pub hash: u128,
    pub difference: Option<String>,
}

/// Creates an error that a retry would not resolve.
pub(crate) fn refused(message: impl Into<String>) -> Error {
    Error::other(ErrorClass::User, message)
}

/// Creates an error after which the current phase is run again.
pub(crate) fn interrupted(message: impl Into<String>) -> Error {
    Error::other(ErrorClass::Transient, message)
}

/// Returns whether the error concerns one object, so that the job can report it and continue with the others.
pub(crate) fn is_about_object(error: &Error) -> bool {
    matches!(error.class(), ErrorClass::User | ErrorClass::Permanent)
}
