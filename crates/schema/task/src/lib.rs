//! Runs long tasks across the cluster, with planning, subtask claiming, fencing, retries, pause and
//! cancellation.
//!
//! A task is a sequence of steps, and a step is a set of independent subtasks. All state needed to continue a
//! task is in the store (`rows`), and every state transition is one conditional write.
//!
//! - `scheduler` runs on the DDL owner. It plans each step in pages from durable state only, requeues the
//!   subtasks of dead nodes, offers stragglers to idle nodes, and reverts, pauses or finishes tasks.
//! - `executor` runs on every node. It claims subtasks from a queue for its free slots, runs each on a
//!   dedicated thread, and records the result in the subtask's row and in the node's `ledger`.
//! - `tasks` is the public API, and `awaited` ties a task to a waiting client.
//! - `kind` defines the trait that each type of task implements.
//!
//! No decision reads all subtasks. The owner and the status calls read the task's row and one ledger per
//! node, so their cost does not depend on the task's size.
//!
//! Three rules ensure that a task always terminates:
//!
//! - A step with no subtasks is skipped in the same transition that plans it.
//! - Only transient errors are retried, within the attempt and time limits of a `RetryPolicy`.
//! - Planning receives all its input as a value, so it cannot depend on one node's memory.
//!
//! This crate knows nothing about SQL or indexes.

// Hash iteration order is random, and a simulation must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod awaited;
mod backlog;
mod bottleneck;
mod error;
mod executor;
mod handle;
mod hold_point;
mod keys;
mod kind;
mod ledger;
mod meta;
mod metrics;
mod model;
mod purge;
mod reader;
mod retry;
mod rows;
mod schedule;
mod scheduler;
mod status;
mod tasks;
mod timing;
mod totals;
mod upgrade;

pub use awaited::AwaitedTask;
pub use bottleneck::Bottleneck;
pub use error::{Error, Result, panic_text};
pub use executor::SubtaskPlacement;
pub use handle::SubtaskHandle;
pub use hold_point::hold_point;
pub use kind::{AwaitedKind, Cleanup, GatherInput, NextPage, Plan, PlanInput, SubtaskContext, TaskKind};
pub use meta::TaskMeta;
pub use model::*;
pub use reader::SubtaskReader;
pub use retry::{DEFAULT_RETRY, next_retry};
pub use status::{StepProgress, TaskStatus};
pub use tasks::{TaskSpec, Tasks, TasksConfig};
pub use totals::Progress;
