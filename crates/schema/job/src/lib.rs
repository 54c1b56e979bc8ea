//! Defines the types that all durable jobs share, and the interface through which a crate adds a kind of job.
//!
//! - `kind`: [`JobKind`], which steps and reverts a job from its typed state.
//! - `state` and `pauses`: the states of a job, and the record of its pauses.
//!
//! The queue, and the driver that calls a kind on the DDL owner, are in `ilmenite_ddl`.

mod kind;
mod pauses;
mod state;

pub use kind::{JobContext, JobKind, RevertOutcome, StepOutcome, UntypedJobKind, encode_state};
pub use pauses::PauseHistory;
pub use state::JobState;
