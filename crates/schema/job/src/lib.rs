//! The life cycle of all durable jobs: schema changes, backfills, migration files, transfers and migrations.
//!
//! 1. A job's row has a [`JobRecord`], whose `state` the ADMIN statements change. [`queue`] reads and writes such rows,
//!    and `event` reports their changes to the webhook.
//! 2. On the DDL owner, a dispatcher decides which jobs may run, and starts a [`JobDriver`] for each in the
//!    [`JobEngine`]. The dispatchers are in `ilmenite_ddl` and `ilmenite_migrate`.
//! 3. `driver` then reads the job and runs its next step, until the job ends, pauses or must continue on another node.
//!    It retries a failed `step` within limits, and otherwise fails the job.
//!
//! Most new kinds of job need no driver of their own. They implement [`JobKind`], and `ilmenite_ddl` runs them.

// Hash iteration order is random, and a simulation run must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod driver;
mod engine;
mod event;
mod kind;
mod pauses;
pub mod queue;
mod record;
mod state;
mod step;

pub use driver::JobDriver;
pub use engine::{JobEngine, RunningJob};
pub use event::{EVENT_PREFIX, EventKind, JobEvent};
pub use kind::{JobContext, JobKind, RevertOutcome, StepOutcome, UntypedJobKind, registered_job};
pub use pauses::PauseHistory;
pub use record::JobRecord;
pub use state::JobState;
pub use step::{DriverControl, StepError, StepResult};
