//! Defines a node's ledger: the row that lists the node's attempts for one task and holds its share of the
//! task's totals.
//!
//! A claim or a result changes the subtask's row and the ledger in one transaction. The ledgers together are
//! therefore an exact index of the running and failed subtasks, and nodes never write the same counter.

use ilmenite_base::json_codec;
use ilmenite_store::rows::StoredMetadataRow;
use serde::{Deserialize, Serialize};

use crate::schedule::{AttemptId, QueuePositions};
use crate::totals::TaskTotals;
use crate::{Bottleneck, Progress, RetryStatus, Task, TaskError};

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct Ledger {
    pub node: String,
    pub attempts: Vec<LedgerEntry>,
    /// The changes that this node's attempts have made to the totals. A running attempt is not included.
    pub totals: TaskTotals,
    /// Positions before which this node found the queues empty.
    pub queue_starts: QueuePositions,
}

json_codec!(Ledger);

pub(crate) type StoredLedger = StoredMetadataRow<Ledger>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AttemptState {
    Running,
    /// The subtask is pending again. The DDL owner requeues it when its retry, if any, is due.
    Returned,
    /// The subtask has failed. The DDL owner stops the task, and requeues the subtask if the task is resumed.
    Failed(TaskError),
}

/// An attempt that is running, or that has ended and needs the DDL owner's attention.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LedgerEntry {
    pub id: AttemptId,
    pub state: AttemptState,
    /// See `Subtask::duplicates`.
    pub duplicates: u32,
    pub start_ms: u64,
    /// The time of the last heartbeat at which `progress` had changed.
    pub advanced_ms: u64,
    /// The progress in the subtask's row, which the totals already include.
    #[serde(default, skip_serializing_if = "Progress::is_zero")]
    pub recorded: Progress,
    /// The progress that the attempt has reported.
    #[serde(default, skip_serializing_if = "Progress::is_zero")]
    pub progress: Progress,
    /// The completed percentage of the subtask at the attempt's last checkpoint.
    pub checkpointed_percent: u8,
    /// See `Subtask::retry`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryStatus>,
    /// See `Subtask::retrying`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retrying: Option<RetryStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bottleneck: Option<Bottleneck>,
}

impl LedgerEntry {
    pub(crate) fn is_running(&self) -> bool {
        self.state == AttemptState::Running
    }

    pub(crate) fn error(&self) -> Option<&TaskError> {
        match &self.state {
            AttemptState::Failed(error) => Some(error),
            _ => None,
        }
    }

    /// Returns the time from which a returned subtask may run again.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        let next_try_ms = self.retry.as_ref().map_or(0, |retry| retry.next_try_ms);
        (self.state == AttemptState::Returned).then_some(next_try_ms)
    }
}

impl Ledger {
    pub(crate) fn running(&self) -> impl Iterator<Item = &LedgerEntry> {
        self.attempts.iter().filter(|entry| entry.is_running())
    }

    /// Moves the ledger's counters into the task's row. The same transaction must delete the ledger.
    pub(crate) fn fold_into(&self, task: &mut Task) {
        task.schedule.totals.add(&self.totals);
        task.schedule.queue_starts.advance_to(self.queue_starts);
    }
}

/// Returns the task's totals without its running attempts. If the ledgers were read after the task's row, the
/// share of a ledger that was deleted in between is missing, so the result is never too high.
pub(crate) fn totals(task: &Task, ledgers: &[StoredLedger]) -> TaskTotals {
    let mut totals = task.schedule.totals.clone();
    for ledger in ledgers {
        totals.add(&ledger.value.totals);
    }
    totals
}

pub(crate) fn entries(ledgers: &[StoredLedger]) -> impl Iterator<Item = &LedgerEntry> {
    ledgers.iter().flat_map(|ledger| &ledger.value.attempts)
}
