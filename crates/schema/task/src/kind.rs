//! Defines the trait that each type of task implements: its steps, how to plan them, and how to run a
//! subtask.
//!
//! A step is planned in pages. For each page the DDL owner calls `TaskKind::gather` and then
//! `TaskKind::plan`, and stores the page's subtasks atomically with the cursor for the next page. A small
//! step needs only one page (`Plan::last_page`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::{Progress, Subtask, SubtaskHandle, SubtaskReader, Task, TaskError, TaskId};

/// The input for reading the facts of one page.
#[derive(Clone, Copy)]
pub struct GatherInput<'a> {
    pub task: &'a Task,
    pub step: usize,
    /// The cursor that the step's previous page returned, or `None` for the first page.
    pub cursor: Option<&'a Value>,
    /// See `PlanInput::slots`.
    pub slots: u32,
    /// The reader of the task's subtasks and their outputs. All subtasks of earlier steps have succeeded, and
    /// so have those of this step that precede a `NextPage::AfterSubtasks`.
    pub subtasks: &'a SubtaskReader,
}

/// The complete input for planning one page. It comes from the store, partly through `TaskKind::gather`, so
/// any node can reconstruct it.
pub struct PlanInput<'a> {
    /// The task. `task.planned(step)` is the ordinal that the page's first subtask will have.
    pub task: &'a Task,
    pub step: usize,
    /// The cursor that the step's previous page returned, or `None` for the first page.
    pub cursor: Option<&'a Value>,
    /// The data that `gather` read for this page, such as regions, sizes and earlier outputs. It is passed as
    /// a value so that planning stays a pure function.
    pub facts: Value,
    /// The total number of subtasks that can run concurrently on the live nodes that may run the task. It
    /// can change between pages. If there is no such node, it is a nominal value, so that nodes that start
    /// later all find work.
    pub slots: u32,
}

/// One page of a step's plan. A page may be empty, and a step with no subtasks at all is skipped.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    /// The `meta` of each subtask, in order.
    pub subtasks: Vec<Value>,
    /// A human-readable explanation of the plan, such as why merge sort was skipped. It is written to the
    /// log.
    pub reason: String,
    pub next: NextPage,
}

impl Plan {
    /// Creates the only page of a step, or its last page.
    pub fn last_page(subtasks: Vec<Value>, reason: impl Into<String>) -> Plan {
        Plan {
            subtasks,
            reason: reason.into(),
            next: NextPage::None,
        }
    }
}

/// Whether and when the next page of a step is planned. The value is the cursor for that page. It is stored
/// in one row, so it should stay below 1 MiB. An empty page must change the cursor.
#[derive(Debug, Clone, PartialEq)]
pub enum NextPage {
    /// The step is completely planned.
    None,
    /// The next page is planned immediately, while the subtasks so far run.
    Now(Value),
    /// The next page is planned after all subtasks so far have succeeded. Ordinals continue.
    AfterSubtasks(Value),
}

/// Whether a call of `TaskKind::clean_up` has removed everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cleanup {
    Done,
    /// The call has removed a part of the leftovers. The next call follows immediately, and does not count as
    /// a retry.
    More,
}

#[boxed_async]
pub trait TaskKind: Send + Sync + 'static {
    fn name(&self) -> &'static str;

    /// Returns the names of the steps in order, as shown to users.
    fn steps(&self) -> &'static [&'static str];

    /// Returns whether a task fails when the only node that can run it (`Task::pinned_node`) is gone.
    /// Otherwise the task's submitter must detect that case.
    fn ends_with_its_node(&self) -> bool {
        false
    }

    /// Returns `Some` if the kind's tasks exist only while a client waits for them.
    fn awaited(&self) -> Option<&dyn AwaitedKind> {
        None
    }

    /// Returns whether tasks of this kind have low priority, so that the subtasks of other kinds start first
    /// even if they were submitted later. Running subtasks are not preempted.
    fn is_low_priority(&self) -> bool {
        false
    }

    /// Returns whether a periodic cleanup removes the leftovers that `clean_up` misses.
    fn has_periodic_cleanup(&self) -> bool {
        false
    }

    /// Returns the id of the preferred node for the subtask with this `meta`. Other nodes leave the subtask
    /// alone while that node is live and eligible, but every node must be able to run it.
    fn best_node<'m>(&self, _meta: &'m Value) -> Option<&'m str> {
        None
    }

    /// Returns whether an idle node may start a second attempt of a straggler in `step`, from its last
    /// checkpoint, while the first attempt is still running.
    ///
    /// The first result to be recorded wins, and the older attempt is stopped at its next checkpoint. The
    /// losing attempt can still be running during later steps, but it has stopped before the task pauses, is
    /// cleaned up or ends. Return `true` only if an attempt never deletes or overwrites with different
    /// content what another attempt writes, and if its late writes cannot harm a later step.
    fn may_overlap(&self, _task: &Task, _step: usize) -> bool {
        false
    }

    /// Reads the durable state that `plan` needs for one page. The result must not depend on this node's
    /// in-memory state.
    async fn gather(&self, _input: &GatherInput<'_>) -> Result<Value, TaskError> {
        Ok(Value::Null)
    }

    /// Plans one page. This must be a pure function, so that the same input gives the same plan on every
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
    async fn clean_up(&self, task: &Task) -> Result<Cleanup, TaskError>;
}

/// The part of a `TaskKind` whose tasks exist only while a client waits for them.
#[boxed_async]
pub trait AwaitedKind: Send + Sync {
    fn request_key(&self, task: TaskId) -> Bytes;

    /// Returns the id of the node that the request row names, or `None` if that node no longer waits.
    fn requester(&self, request: &[u8]) -> Option<String>;

    /// Deletes the results of a final task. The call must be idempotent.
    async fn delete_results(&self, task: &Task) -> Result<(), TaskError>;
}

/// The context passed to a running subtask.
pub struct SubtaskContext {
    /// The task when the subtask was claimed. Later pages of the step may not have been planned yet.
    pub task: Arc<Task>,
    pub subtask: Subtask,
    /// A token that fires on cancellation, pause, shutdown or loss of the claim.
    pub cancel: CancellationToken,
    /// A token that fires shortly before a pause fires `cancel`. A subtask that can record a checkpoint should
    /// do so, and then return an error.
    pub pausing: CancellationToken,
    /// The handle for reporting progress, checkpoints and retries.
    pub report: SubtaskHandle,
    /// The reader of the task's other subtasks and their outputs.
    pub subtasks: SubtaskReader,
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

/// The registered kinds, by name.
pub(crate) type TaskKinds = Arc<BTreeMap<&'static str, Arc<dyn TaskKind>>>;
