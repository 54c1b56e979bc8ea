//! Defines the stored form of tasks and subtasks. The terms and state names follow TiDB's.

use ilmenite_base::{ErrorClass, json_codec};
use serde::{Deserialize, Serialize};

use crate::schedule::{AttemptId, Schedule};
use crate::{Bottleneck, Progress, TaskMeta};

pub type TaskId = u64;

/// The number of subtasks that a planner should aim for in one page, and the most that the framework reads or
/// writes in one request. A larger page of a plan works, but the DDL owner holds all of it in memory.
pub const PAGE_SUBTASKS: usize = 1024;
/// The approximate maximum size of the subtask rows that the framework reads or writes in one request.
pub(crate) const PAGE_BYTES: usize = 4 << 20;
/// The number of slots for which a page is planned if no live node may run the task.
pub const NOMINAL_SLOTS: u32 = 16;

/// The state of a task. The transitions are:
///
/// - Success: pending → running → succeed.
/// - Failure: running → reverting → reverted.
/// - Cancellation: any active state → cancelling → reverting.
/// - Pause: pending or running → pausing → paused → resuming → running.
///
/// `failed` is reserved for a task whose revert was abandoned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    Pending,
    Running,
    Succeed,
    Reverting,
    Reverted,
    Failed,
    Cancelling,
    Pausing,
    Paused,
    Resuming,
}

impl TaskState {
    pub fn as_str(self) -> &'static str {
        match self {
            TaskState::Pending => "pending",
            TaskState::Running => "running",
            TaskState::Succeed => "succeed",
            TaskState::Reverting => "reverting",
            TaskState::Reverted => "reverted",
            TaskState::Failed => "failed",
            TaskState::Cancelling => "cancelling",
            TaskState::Pausing => "pausing",
            TaskState::Paused => "paused",
            TaskState::Resuming => "resuming",
        }
    }

    /// Returns whether this is a terminal state.
    pub fn is_final(self) -> bool {
        matches!(self, TaskState::Succeed | TaskState::Reverted | TaskState::Failed)
    }
}

/// The state of a subtask. `Canceled` and `Paused` follow from the task's state, so that stopping a task need
/// not rewrite its subtasks. Only rows of catalog format 3 store them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SubtaskState {
    Pending,
    Running,
    Succeed,
    Failed,
    Canceled,
    Paused,
}

impl SubtaskState {
    pub fn as_str(self) -> &'static str {
        match self {
            SubtaskState::Pending => "pending",
            SubtaskState::Running => "running",
            SubtaskState::Succeed => "succeed",
            SubtaskState::Failed => "failed",
            SubtaskState::Canceled => "canceled",
            SubtaskState::Paused => "paused",
        }
    }
}

/// An error as stored in a task or subtask row. It has a message for users, a class for the framework, and
/// optional details for the task's submitter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskError {
    pub class: ErrorClass,
    pub message: String,
    /// The task kind's own error in serialized form, which the framework returns unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<serde_json::Value>,
}

impl TaskError {
    pub fn new(class: ErrorClass, message: impl Into<String>) -> Self {
        TaskError {
            class,
            message: message.into(),
            detail: None,
        }
    }
}

impl std::fmt::Display for TaskError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.message, self.class.as_str())
    }
}

/// The state of an operation that is being retried, as shown in the job's status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryStatus {
    pub error: TaskError,
    /// The number of attempts made so far.
    pub attempts: u32,
    /// The time of the first failure in this series, in milliseconds since the Unix epoch. The time limit on
    /// retries counts from here.
    pub since_ms: u64,
    /// The time of the next attempt, in milliseconds since the Unix epoch.
    pub next_try_ms: u64,
}

/// A long-running unit of work. It is a sequence of steps, each of which is a set of independent subtasks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    /// A unique key, such as `ddl/backfill/<job id>`, which makes submission idempotent.
    pub key: String,
    /// The name of the `TaskKind` that plans and runs the task.
    pub kind: String,
    pub state: TaskState,
    /// The last step that has subtasks, as an index into `TaskKind::steps`. It is `None` until the first
    /// subtask is planned.
    pub step: Option<usize>,
    /// The number of subtasks planned so far for `step`.
    pub subtasks: u32,
    /// The task's parameters, in a format that its kind defines. They never change after submission. They
    /// have their own row, except in catalog format 3.
    #[serde(default, skip_serializing)]
    pub meta: TaskMeta,
    /// The maximum number of concurrent subtasks per node, or 0 to use all of a node's slots.
    pub concurrency: u32,
    /// The service scope of the nodes that may run the task, or empty for all nodes.
    pub service_scope: String,
    /// If set, only the node with this `local_id` may run the task, in any service scope, because the
    /// task's files are on that node's disk.
    #[serde(rename = "only_at", default)]
    pub pinned_node: Option<String>,
    /// Whether the task pauses and keeps its progress, instead of reverting, after an unrecoverable external
    /// failure.
    #[serde(default)]
    pub manual_recovery: bool,
    /// The reason why the task is reverting or paused.
    pub error: Option<TaskError>,
    /// The retry state after a failure of planning or cleanup.
    pub retry: Option<RetryStatus>,
    pub create_time_ms: u64,
    pub start_time_ms: Option<u64>,
    pub end_time_ms: Option<u64>,
    #[serde(default)]
    pub(crate) schedule: Schedule,
}

json_codec!(Task);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Subtask {
    pub task_id: TaskId,
    pub step: usize,
    pub ordinal: u32,
    pub state: SubtaskState,
    /// The id of the node that has claimed the subtask.
    pub node: Option<String>,
    /// The number of times the subtask has been claimed. Outputs include this number, so that late writes by
    /// an earlier attempt are never mistaken for the current attempt's.
    pub attempt: u32,
    /// The subtask's parameters, as set by the planner. They never change.
    pub meta: serde_json::Value,
    /// The position from which the next attempt resumes, in a format that the task's kind defines.
    pub checkpoint: Option<serde_json::Value>,
    /// The subtask's result. It is set once, together with the state `Succeed`.
    pub output: Option<serde_json::Value>,
    pub progress: Progress,
    pub error: Option<TaskError>,
    /// The retry state for transient failures since the last checkpoint, including the time of the next
    /// attempt.
    pub retry: Option<RetryStatus>,
    /// The operation that the running attempt is retrying internally, such as an object storage request or an
    /// ingest.
    pub retrying: Option<RetryStatus>,
    /// The subtask's bottleneck as of its last heartbeat.
    #[serde(default)]
    pub bottleneck: Option<Bottleneck>,
    pub start_time_ms: Option<u64>,
    pub end_time_ms: Option<u64>,
    /// The number of attempts that were started while an earlier attempt was still running.
    #[serde(default)]
    pub duplicates: u32,
}

json_codec!(Subtask);

impl Subtask {
    /// Returns whether the attempt with this number holds the claim on the subtask.
    pub(crate) fn is_claimed_by(&self, attempt: u32) -> bool {
        self.state == SubtaskState::Running && self.attempt == attempt
    }

    /// Returns the id of the subtask's latest attempt.
    pub(crate) fn attempt_id(&self) -> AttemptId {
        AttemptId {
            step: self.step,
            ordinal: self.ordinal,
            number: self.attempt,
        }
    }

    /// Creates a newly planned subtask.
    pub(crate) fn pending(task_id: TaskId, step: usize, ordinal: u32, meta: serde_json::Value) -> Self {
        Subtask {
            task_id,
            step,
            ordinal,
            state: SubtaskState::Pending,
            node: None,
            attempt: 0,
            meta,
            checkpoint: None,
            output: None,
            progress: Progress::default(),
            error: None,
            retry: None,
            retrying: None,
            bottleneck: None,
            start_time_ms: None,
            end_time_ms: None,
            duplicates: 0,
        }
    }
}

impl Task {
    /// Returns the number of subtasks planned so far for `step`.
    pub fn planned(&self, step: usize) -> u32 {
        self.schedule.totals.step(step).planned
    }

    /// Records that `step` is the last step with subtasks, and that it has `count` of them.
    pub fn set_planned(&mut self, step: usize, count: u32) {
        (self.step, self.subtasks) = (Some(step), count);
        self.schedule.totals.step_mut(step).planned = count;
    }

    /// Returns whether the task is final or paused.
    pub(crate) fn is_final_or_paused(&self) -> bool {
        self.state.is_final() || self.state == TaskState::Paused
    }

    /// Returns whether nodes may claim the task's subtasks.
    pub(crate) fn is_claimable(&self) -> bool {
        self.state == TaskState::Running && self.schedule.is_indexed
    }

    /// Returns whether `error` pauses the task for an operator instead of reverting it. Errors caused by the
    /// data or by a bug never pause the task, because an operator cannot fix them during a pause.
    pub(crate) fn pauses_for(&self, error: &TaskError) -> bool {
        match error.class {
            ErrorClass::Resource => true,
            ErrorClass::Transient | ErrorClass::Permanent => self.manual_recovery,
            ErrorClass::User | ErrorClass::Cancelled | ErrorClass::Bug => false,
        }
    }

    /// Returns whether a node with this service scope and local id may run the task.
    pub fn may_run_on(&self, service_scope: &str, local_id: &str) -> bool {
        match &self.pinned_node {
            Some(pinned) => pinned == local_id,
            None => self.service_scope.is_empty() || self.service_scope == service_scope,
        }
    }
}
