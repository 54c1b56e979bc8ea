//! Defines schema change statements and computes their effect on table definitions.
//!
//! Nothing here performs I/O. `ilmenite_ddl` runs a statement as a durable job: it reads a definition, calls
//! these functions and writes the result.
//!
//! - `statement`: the schema changes that a session can request, and the settings of their jobs. `import`
//!   holds the parameters of IMPORT INTO.
//! - [`schema`]: validates a statement and computes the table definition for each schema state.
//! - `error`, `failure`: the errors of schema changes, and the form in which a subtask reports them. The
//!   crate depends on `task`, `sort` and `objstore` only for these error conversions.
//! - `ids`: job identifiers.

// Hash iteration order is random, and a simulation run must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod error;
mod failure;
mod ids;
mod import;
mod required_version;
pub mod schema;
mod settings;
mod statement;

pub use error::{CommentedObject, DdlError, Result};
pub use failure::{BuildFailure, Conflict};
pub use ids::JobId;
pub use import::{ImportInto, ImportJobState, OnDuplicate, SourceFile};
pub use required_version::check_version_for_tables;
pub use schema::ReversibleChange;
pub use settings::{ForcePolicy, JobOrigin, JobSettings, VerifyLevel};
pub use statement::program::{EventChange, ProgramAction, ProgramChange, TriggerPosition};
pub use statement::properties::InvolvedObject;
pub use statement::registered::{JobDescription, RegisteredJob};
pub use statement::script::{MigrationFile, Script, ScriptRun, ScriptSubject, StepRole};
pub use statement::undo::UndoTarget;
pub use statement::{
    AdoptTable, AdoptTables, AlterAction, ColumnPosition, CreateTable, CreateView, DdlStatement,
    ExpiryChange, ForeignKeySpec, IndexPart, IndexSpec, JobChange, JobOutcome, JobRequest, JobWarning,
    NewDatabase, NewPartitioning, PartitionChange, SequenceOptions, TableName,
};
