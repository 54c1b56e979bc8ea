//! Defines the rows that one scheduler decision has read, and the writes that all decisions share.

use std::time::Duration;

use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_catalog::NodeInfo;
use ilmenite_store::rows::ConditionalWrite;
use parking_lot::Mutex;

use crate::backlog::Backlog;
use crate::error::{Error, Result};
use crate::kind::TaskKinds;
use crate::ledger::{self, StoredLedger};
use crate::rows::{StoredTask, TaskRows};
use crate::timing::Timing;
use crate::totals::StepTotals;
use crate::{Task, TaskError, TaskKind, TaskState};

/// The timeout for `gather` and `clean_up`, which access external storage. A timeout counts as a transient
/// error.
const CALL_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct SchedulerContext {
    pub rows: TaskRows,
    pub kinds: TaskKinds,
    pub retry: RetryPolicy,
    pub timing: Timing,
    pub backlog: Mutex<Backlog>,
}

impl SchedulerContext {
    /// Starts a write that commits only during this node's term as the DDL owner.
    pub(super) fn begin_write(&self) -> Result<ConditionalWrite> {
        let term = self.rows.catalog.owner_term().ok_or(Error::NotOwner)?;
        Ok(ConditionalWrite::guarded(term.guard()))
    }
}

/// The time of a task's next decision.
pub(super) enum Verdict {
    Again,
    /// After this time, or after a wakeup.
    Wait(Duration),
}

/// The state of a task during one decision. The ledgers were read after the task's row, and the nodes after
/// the ledgers, so a node that has a ledger but is not listed has lost its lease.
pub(super) struct Review<'a> {
    pub context: &'a SchedulerContext,
    /// The task's row, as last read or written.
    pub task: StoredTask,
    pub ledgers: Vec<StoredLedger>,
    /// The live nodes, ordered by id.
    pub nodes: Vec<NodeInfo>,
    pub now_ms: u64,
}

impl<'a> Review<'a> {
    pub(super) fn kind(&self) -> Option<&'a dyn TaskKind> {
        self.context
            .kinds
            .get(self.task.value.kind.as_str())
            .map(|kind| &**kind)
    }

    pub(super) fn is_live(&self, ledger: &StoredLedger) -> bool {
        self.nodes.iter().any(|node| node.id == ledger.value.node)
    }

    /// Returns the live nodes that may run the task.
    pub(super) fn eligible_nodes(&self) -> impl Iterator<Item = &NodeInfo> {
        let task = &self.task.value;
        self.nodes
            .iter()
            .filter(|node| task.may_run_on(&node.service_scope, &node.local_id))
    }

    /// Returns the number of attempts that are running on live nodes.
    pub(super) fn running(&self) -> u32 {
        let live = self.ledgers.iter().filter(|ledger| self.is_live(ledger));
        live.map(|ledger| ledger.value.running().count() as u32).sum()
    }

    /// Returns the totals of the last step that has subtasks.
    pub(super) fn step_totals(&self) -> StepTotals {
        let task = &self.task.value;
        ledger::totals(task, &self.ledgers).step(task.step.unwrap_or(0))
    }

    /// Returns the number of planned subtasks that have not succeeded.
    pub(super) fn unfinished(&self) -> u32 {
        let totals = self.step_totals();
        totals.planned.saturating_sub(totals.succeeded)
    }

    /// Commits `change` together with `next` as the task's row.
    pub(super) async fn commit(&mut self, change: ConditionalWrite, next: Task) -> Result<()> {
        self.context.rows.commit_task(change, &mut self.task, next).await
    }

    /// Stores `next` as the task's row, and wakes all nodes.
    pub(super) async fn transition(&mut self, next: Task) -> Result<Verdict> {
        self.commit(self.context.begin_write()?, next).await?;
        self.context.rows.notify();
        Ok(Verdict::Again)
    }

    /// Pauses the task if an operator can fix `error`, and otherwise reverts it.
    pub(super) async fn stop_for(&mut self, error: TaskError) -> Result<Verdict> {
        let mut next = self.task.value.clone();
        next.state = match next.pauses_for(&error) {
            true => TaskState::Pausing,
            false => TaskState::Reverting,
        };
        (next.error, next.retry) = (Some(error), None);
        self.transition(next).await
    }
}

/// Runs a call of a task kind with a timeout. `what` describes the call in the error.
pub(super) async fn with_timeout<T>(
    what: &str,
    call: impl Future<Output = Result<T, TaskError>>,
) -> Result<T, TaskError> {
    tokio::time::timeout(CALL_TIMEOUT, call)
        .await
        .unwrap_or_else(|_| {
            let message = format!("{what} took longer than {} s", CALL_TIMEOUT.as_secs());
            Err(TaskError::new(ErrorClass::Transient, message))
        })
}
