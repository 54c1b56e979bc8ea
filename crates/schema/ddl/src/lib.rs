//! Runs schema changes as durable jobs of `ilmenite_job`: their order in the queue, their stages, online ADD INDEX
//! (built on the `backfill` crate), verification and rollback.
//!
//! - `ddl`, `view`: the public API, which submits, controls and lists jobs.
//! - `job`: the durable record of one schema change. `credentials` renews the credentials in its URIs.
//! - `worker`: advances each job step by step on the DDL owner.
//! - `estimate` predicts the cost of a build, and `preview` performs the dry runs for EXPLAIN.
//! - `window`, `throttle`: the time window in which builds may run, and their throttling.
//! - `undo` plans the undo of a finished job, and `purge` ends its undo window.
//! - `events`: job events for the webhook. `history` deletes old finished jobs.
//! - `progress`, `samples`: a build's progress and ETA, and its throughput history.
//! - `followed`, `receipt`, `skipped`: the rules and records for tables that follow a replication source.
//!
//! Statements, errors and the pure transformations of table definitions are in `ilmenite_alter`. The tasks that
//! build indexes, import rows and validate them are in `ilmenite_backfill`. This crate does not depend on
//! sessions or on the MySQL protocol.

// Hash iteration order is random, and a simulation run must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod credentials;
mod ddl;
mod estimate;
mod events;
mod followed;
mod history;
mod host;
mod job;
mod preview;
mod progress;
mod purge;
mod receipt;
mod row_values;
mod samples;
mod script;
mod skipped;
mod throttle;
mod undo;
mod view;
mod window;
mod worker;

pub use ddl::{Ddl, DdlConfig, task_kinds};
pub use estimate::sample::RowCountSource;
pub use estimate::{BuildEstimate, EstimatedIndex, ImportEstimate};
pub use events::DelayTracker;
pub use followed::FollowedTables;
pub use host::{JobHost, ScriptTask};
pub use ilmenite_backfill::preflight::ValidationOutcome;
pub use ilmenite_backfill::shuffle::ShuffleTransport;
pub use ilmenite_backfill::{
    Backfill, BackfillConfig, ImportDiagnostics, ImportPart, ImportRowSample, ImportRowSink, OpenStorage,
    READING_BYTES, RowSource, StorageLocation, sizing,
};
pub use job::{
    BuildCost, ChangeWorkKind, DeleteRange, EventKind, Job, JobEvent, JobPlan, JobStage, JobState, JobType,
    ReorgMeta, VerifiedIndex,
};
pub use preview::data_loss::{DataLoss, discarded_by_alter};
pub use preview::import::ImportPreview;
pub use preview::{DdlPreview, Simulation};
pub use progress::JobProgress;
pub use receipt::{JobReceipt, JobTicket};
pub use samples::{JobSample, JobSamples};
pub use script::{
    BranchState, ConflictKey, ConflictReason, JobStep, Journal, JournalEntry, JournalHead, JournalWrite,
    OpenBranches, Reversal, RowChanges, ScriptState, SkippedRow, TableVersion,
};
pub use skipped::SkippedObject;
pub use throttle::ThrottleLimits;
pub use view::{BlockerRow, ConflictRow, JobRow, SubtaskRow};
pub use window::BuildWindow;
pub use worker::binary_log::{exceeds_innodb_page, published_job};

/// Declares a failpoint. The action `return` injects a transient error, like that of an unreachable store,
/// and `return(permanent)` injects a permanent error.
pub(crate) fn failpoint(name: &'static str) -> ilmenite_alter::Result<()> {
    fail::fail_point!(name, |kind| Err(ilmenite_alter::DdlError::Internal {
        class: match kind.as_deref() {
            Some("permanent") => ilmenite_base::ErrorClass::Permanent,
            _ => ilmenite_base::ErrorClass::Transient,
        },
        message: format!("failpoint {name}"),
    }));
    let _ = name;
    Ok(())
}
