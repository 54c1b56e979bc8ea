//! Defines the trait that each type of task implements: its steps, how to plan them, and how to run a
//! subtask.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::{Progress, Subtask, SubtaskHandle, Task, TaskError};

/// The complete input for planning one step. It comes from the store, partly through `TaskKind::gather`, so
/// any node can reconstruct it.
pub struct PlanInput<'a> {
    pub task: &'a Task,
    pub step: usize,
    /// The succeeded subtasks of each earlier step, ordered by ordinal.
    pub earlier: &'a [Vec<Subtask>],
    /// The data that `gather` read for this step, such as regions and sizes. It is passed as a value so that
    /// planning stays a pure function.
    pub facts: Value,
    /// The total number of subtasks that can run concurrently on the live nodes that may run the task.
    pub slots: u32,
}

/// The plan for one step: the `meta` of each subtask, in order. An empty plan is valid and skips the step.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub subtasks: Vec<Value>,
    /// A human-readable explanation of the plan, such as why merge sort was skipped. It is written to the
    /// log.
    pub reason: String,
}

#[async_trait]
pub trait TaskKind: Send + Sync + 'static {
    fn name(&self) -> &'static str;

    /// Returns the names of the steps in order, as shown to users.
    fn steps(&self) -> &'static [&'static str];

    /// Returns whether a task fails when the only node that can run it (`Task::only_at`) is gone. Otherwise
    /// the task's submitter must detect that case.
    fn ends_with_its_node(&self) -> bool {
        false
    }

    /// Returns whether tasks of this kind have low priority, so that the subtasks of other kinds start first
    /// even if they were submitted later. Running subtasks are not preempted.
    fn gives_way(&self) -> bool {
        false
    }

    /// Returns the id of the preferred node for the subtask with this `meta`. Other nodes leave the subtask
    /// alone while that node is live and eligible, but every node must be able to run it.
    fn best_node<'m>(&self, _meta: &'m Value) -> Option<&'m str> {
        None
    }

    /// Reads the durable state that `plan` needs for `step`. The result must not depend on this node's
    /// in-memory state.
    async fn gather(&self, task: &Task, step: usize) -> Result<Value, TaskError>;

    /// Plans one step. This must be a pure function, so that the same input gives the same plan on every
    /// node.
    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError>;

    /// Runs one subtask and returns its output. The subtask has a dedicated thread, so it may compute for
    /// long periods without awaiting. On failure, the error's class determines whether the framework retries.
    ///
    /// The subtask must stop soon after `context.cancel` fires, and must be safe to rerun from its last
    /// checkpoint.
    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError>;

    /// Removes the task's leftovers, such as objects, bookkeeping rows and GC holds. The DDL owner calls this
    /// just before it marks the task final, and retries a limited number of times on failure. The method must
    /// be idempotent.
    async fn clean_up(&self, task: &Task) -> Result<(), TaskError>;
}

/// The context passed to a running subtask.
pub struct SubtaskContext {
    pub task: Arc<Task>,
    pub subtask: Subtask,
    /// A token that fires on cancellation, pause, shutdown or loss of the claim.
    pub cancel: CancellationToken,
    /// The handle for reporting progress, checkpoints and retries.
    pub report: SubtaskHandle,
}

impl SubtaskContext {
    pub fn name(&self) -> String {
        format!(
            "{}/{}/{}#{}",
            self.task.id, self.subtask.step, self.subtask.ordinal, self.subtask.attempt
        )
    }

    pub fn progress(&self, progress: Progress) {
        self.report.progress(progress)
    }
}
