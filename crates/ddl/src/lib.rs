//! DDL jobs: queue, owner, state machine; ADD INDEX on top of `task` and `sort`; verification; rollback.
//!
//! - `statement`: what a session asks for; `job`: the durable row of it;
//! - `schema`: what a statement does to a table, as pure functions;
//! - `worker`: the owner takes each job from step to step;
//! - `backfill`: building an index, and why it is exact (what DML does to rows and indexes meanwhile is `ilmenite_table`);
//! - `import`: a table filled from files;
//! - `validate`: looking at all rows, where a rule is new to a table;
//! - `window`, `pacer`: when builds may be at work, and how much;
//! - `events`: what a webhook is told; `progress`: how far builds are; `samples`: how fast they were, over time;
//! - `ddl`, `view`: the face.
//!
//! Knows nothing of sessions or of the protocol.

// A seed of the simulation has to repeat itself.
#![deny(clippy::iter_over_hash_type)]

mod backfill;
mod ddl;
mod error;
mod events;
mod ids;
mod import;
mod job;
#[cfg(test)]
mod model;
mod pacer;
mod progress;
mod samples;
pub mod schema;
mod statement;
mod validate;
mod view;
mod window;
mod worker;

pub use backfill::shuffle::ShuffleTransport;
pub use backfill::{Backfill, BackfillConfig, OpenStorage, StorageAt, sizing};
pub use ddl::{Ddl, DdlConfig, task_kinds};
pub use error::{CommentedObject, DdlError, Result};
pub use events::Delays;
pub use ids::JobId;
pub use import::{
    FileText, FirstRows, Found, ImportInto, MakeRows, OnDuplicate, Remarks, SourceFile, TakeRows, find_files,
    local_path,
};
pub use job::{
    BuildCost, Conflict, DeleteRange, EventKind, Involved, Job, JobEvent, JobState, JobType, ReorgMeta,
    Stage, VerifiedIndex,
};
pub use pacer::Pace;
pub use progress::JobProgress;
pub use samples::{JobSample, JobSamples};
pub use statement::*;
pub use view::{BlockerRow, ConflictRow, JobRow, SubtaskRow};
pub use window::Window;
pub use worker::{
    BuildEstimate, DataLoss, EstimatedIndex, ImportEstimate, ImportPreview, Preview, RowsKnown, Work,
    discarded_by_alter,
};

/// Names a failpoint; `return` makes the step fail as a store that is out of reach would, `return(permanent)` for good.
pub(crate) fn failpoint(name: &'static str) -> Result<()> {
    fail::fail_point!(name, |kind| Err(DdlError::Internal {
        class: match kind.as_deref() {
            Some("permanent") => ilmenite_base::ErrorClass::Permanent,
            _ => ilmenite_base::ErrorClass::Transient,
        },
        message: format!("failpoint {name}"),
    }));
    let _ = name;
    Ok(())
}
