//! Defines the stored form of tasks and subtasks. The terms and state names follow TiDB's.

use ilmenite_base::ErrorClass;
use serde::{Deserialize, Serialize};

use crate::Bottleneck;

pub type TaskId = u64;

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
    /// The current step, as an index into `TaskKind::steps`. It is `None` until the first step is planned.
    pub step: Option<usize>,
    /// The number of subtasks planned for the current step.
    pub subtasks: u32,
    /// The task's parameters, in a format that its kind defines. They never change after submission.
    pub meta: serde_json::Value,
    /// The maximum number of concurrent subtasks per node, or 0 to use all of a node's slots.
    pub concurrency: u32,
    /// The service scope of the nodes that may run the task, or empty for all nodes.
    pub service_scope: String,
    /// If set, only the node with this `local_id` may run the task, because the task's files are on that
    /// node's disk.
    #[serde(default)]
    pub only_at: Option<String>,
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
}

/// The progress counters that a subtask reports while it runs and when it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Progress {
    pub rows: u64,
    pub bytes: u64,
    /// The expected final value of `rows`, or 0 if unknown.
    pub rows_expected: u64,
    pub object_requests: u64,
    pub object_bytes: u64,
    /// The number of rows written by a subtask that both reads and writes data, instead of leaving the
    /// writing to a later step. Written data is not included in `rows` and `bytes`.
    #[serde(default)]
    pub rows_written: u64,
    #[serde(default)]
    pub bytes_written: u64,
    /// The expected final value of `rows_written`, if the subtask writes its data itself instead of leaving
    /// that to a later step.
    #[serde(default)]
    pub writes_expected: u64,
}

impl Progress {
    /// Returns the field-wise maximum, so that displayed progress does not decrease when work is repeated.
    pub(crate) fn at_least(self, other: Progress) -> Progress {
        Progress {
            rows: self.rows.max(other.rows),
            bytes: self.bytes.max(other.bytes),
            rows_expected: self.rows_expected.max(other.rows_expected),
            object_requests: self.object_requests.max(other.object_requests),
            object_bytes: self.object_bytes.max(other.object_bytes),
            rows_written: self.rows_written.max(other.rows_written),
            bytes_written: self.bytes_written.max(other.bytes_written),
            writes_expected: self.writes_expected.max(other.writes_expected),
        }
    }
}

impl std::ops::AddAssign for Progress {
    fn add_assign(&mut self, other: Progress) {
        self.rows += other.rows;
        self.bytes += other.bytes;
        self.rows_expected += other.rows_expected;
        self.object_requests += other.object_requests;
        self.object_bytes += other.object_bytes;
        self.rows_written += other.rows_written;
        self.bytes_written += other.bytes_written;
        self.writes_expected += other.writes_expected;
    }
}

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
}

impl Subtask {
    /// Returns whether this subtask is still running on the same node and in the same attempt as in `other`,
    /// an earlier copy of its row.
    pub(crate) fn is_claim_of(&self, other: &Subtask) -> bool {
        self.state == SubtaskState::Running && self.attempt == other.attempt && self.node == other.node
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
        }
    }
}

impl Task {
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
    pub fn takes(&self, service_scope: &str, local_id: &str) -> bool {
        (self.service_scope.is_empty() || self.service_scope == service_scope)
            && self.only_at.as_deref().is_none_or(|at| at == local_id)
    }
}
