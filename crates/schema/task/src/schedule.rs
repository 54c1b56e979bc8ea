//! Defines the scheduler's part of a task's row, and the entries of the task's queues.
//!
//! Only the DDL owner appends to a queue, under consecutive sequence numbers, and a claim deletes the entry.
//! No entry ever appears before one that a reader has seen. A reader can therefore continue at the first
//! entry of its previous scan, and passes each MVCC delete marker only once.

use ilmenite_base::json_codec;
use serde::{Deserialize, Serialize};

use crate::totals::TaskTotals;

/// One of a task's two queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Queue {
    /// Subtasks that were interrupted or are retried, and offers to duplicate stragglers.
    Requeued = 0,
    /// Subtasks that have never run.
    Planned = 1,
}

/// The queues, in the order in which nodes take from them.
pub(crate) const QUEUES: [Queue; 2] = [Queue::Requeued, Queue::Planned];

/// A sequence number in each queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct QueuePositions {
    requeued: u64,
    planned: u64,
}

impl QueuePositions {
    pub(crate) fn get(&self, queue: Queue) -> u64 {
        match queue {
            Queue::Requeued => self.requeued,
            Queue::Planned => self.planned,
        }
    }

    /// Moves the position in `queue` forward to `sequence`, unless it is already past it.
    pub(crate) fn advance(&mut self, queue: Queue, sequence: u64) {
        let position = match queue {
            Queue::Requeued => &mut self.requeued,
            Queue::Planned => &mut self.planned,
        };
        *position = sequence.max(*position);
    }

    pub(crate) fn advance_to(&mut self, other: QueuePositions) {
        for queue in QUEUES {
            self.advance(queue, other.get(queue));
        }
    }
}

/// A subtask that a node may claim.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct QueueEntry {
    pub step: usize,
    pub ordinal: u32,
    /// See `TaskKind::best_node`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub best_node: Option<String>,
    /// For an offer to duplicate a straggler, the number of the slow attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duplicate_of: Option<u32>,
}

json_codec!(QueueEntry);

/// Identifies one attempt of a subtask within a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct AttemptId {
    pub step: usize,
    pub ordinal: u32,
    pub number: u32,
}

impl AttemptId {
    /// Returns the step and the ordinal.
    pub(crate) fn subtask(&self) -> (usize, u32) {
        (self.step, self.ordinal)
    }
}

/// The latest pass of the last step that has subtasks. A pass ends with `NextPage::AfterSubtasks`.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct Pass {
    /// The number of earlier passes in the step.
    pub number: u32,
    pub first_ordinal: u32,
    /// Whether further subtasks of the step belong to a new pass.
    pub has_ended: bool,
}

/// The state of planning and queueing. The default value is that of a task of catalog format 3.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct Schedule {
    /// Whether the queues and totals cover all subtasks. See `upgrade`.
    pub is_indexed: bool,
    /// The step and ordinal of the next subtask to index, while `is_indexed` is false.
    pub indexed_to: (usize, u32),
    /// The number of planning transactions so far. It makes each of them change the task's row, so that at
    /// most one can commit for each version of the row.
    pub revision: u64,
    /// The step of the next page to plan. It is past the last step when planning is complete.
    pub next_step: usize,
    /// Whether the next page is planned without waiting for the subtasks so far.
    pub plans_ahead: bool,
    /// Whether the next page has a cursor, which has its own row.
    pub has_cursor: bool,
    pub pass: Pass,
    /// The planned counts, plus the shares of the nodes whose ledgers have been deleted.
    pub totals: TaskTotals,
    /// Positions before which the queues have no entries.
    pub queue_starts: QueuePositions,
    /// The sequence numbers for the next entries.
    pub queue_ends: QueuePositions,
    /// The attempts that were offered for duplication. Each stays listed while any attempt of its subtask
    /// runs.
    pub stragglers: Vec<AttemptId>,
}

impl Schedule {
    /// Returns whether several attempts of this attempt's subtask may be running.
    pub(crate) fn may_have_duplicates(&self, attempt: AttemptId) -> bool {
        self.stragglers.iter().any(|id| id.subtask() == attempt.subtask())
    }
}
