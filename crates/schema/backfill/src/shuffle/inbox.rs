//! Buffers the shuffled index entries that were pushed to this node, with one inbox per task and key range.
//!
//! ```text
//! message := parcel, label (JSON), its length (u32, little-endian)
//! ```
//!
//! Inboxes hold budgeted memory between subtasks. This could deadlock: an inbox waits for a free slot while
//! the subtask in that slot waits for the inbox's memory. Inboxes therefore never wait for memory, and they
//! are discarded as soon as they alone block a request for memory.

use std::collections::BTreeMap;
use std::time::Duration;

use ilmenite_sort::{Duplicates, MemoryBudget, MemoryGrant, ShuffleBatch, SortedEntries};
use ilmenite_task::{Task, TaskId, TaskState, Tasks};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::meta::INGEST_STEP;

/// The interval between checks for buffered shuffle entries that are no longer needed or whose memory a
/// subtask is waiting for. It is also the timeout for listing tasks in the store.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The metadata sent with a shuffle batch, which identifies the batch's destination and sender.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ShuffleBatchLabel {
    pub node_id: String,
    pub task_id: TaskId,
    pub range: usize,
    /// The ordinal and attempt number of the sending subtask.
    pub ordinal: u32,
    pub attempt: u32,
    /// The batch's sequence number: how many batches the sending subtask has sent to the key range, in this
    /// attempt or before its checkpoint.
    pub number: usize,
}

impl ShuffleBatchLabel {
    pub(super) fn encode_message(&self, batch: ShuffleBatch) -> Result<Vec<u8>, String> {
        let label = serde_json::to_vec(self).map_err(|error| error.to_string())?;
        let mut message = batch.into_bytes();
        message.extend_from_slice(&label);
        message.extend_from_slice(&(label.len() as u32).to_le_bytes());
        Ok(message)
    }

    fn decode_message(mut message: Vec<u8>) -> Option<(ShuffleBatchLabel, ShuffleBatch)> {
        let (rest, length) = message.split_last_chunk()?;
        let at = rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?;
        let label = serde_json::from_slice(&rest[at..]).ok()?;
        message.truncate(at);
        Some((label, ShuffleBatch::from_bytes(message)?))
    }
}

/// The batches that the latest attempt of one subtask has sent to a range.
#[derive(Default)]
struct SenderBatches {
    attempt: u32,
    batches: Vec<(ShuffleBatch, MemoryGrant)>,
}

/// The sorted entries of a range, with the memory reserved for them.
pub(super) struct SortedShuffleRange {
    pub entries: SortedEntries,
    pub duplicates: Duplicates,
    pub memory: Vec<MemoryGrant>,
}

pub(super) enum InboxContents {
    Batches(Vec<(ShuffleBatch, MemoryGrant)>),
    Sorted(Box<SortedShuffleRange>),
}

enum Inbox {
    /// The inbox accepts batches, which are grouped by the ordinal of the sending subtask.
    Open(BTreeMap<u32, SenderBatches>),
    /// The entries are already sorted, because an ingest attempt failed and left them for the next attempt.
    Sorted(Box<SortedShuffleRange>),
    /// The entries were consumed or discarded, and the inbox rejects further batches.
    Closed,
}

impl Inbox {
    fn held_bytes(&self) -> u64 {
        match self {
            Inbox::Open(senders) => {
                let batches = senders.values().flat_map(|sent| &sent.batches);
                batches.map(|(_, memory)| memory.bytes()).sum()
            }
            Inbox::Sorted(sorted) => sorted.memory.iter().map(MemoryGrant::bytes).sum(),
            Inbox::Closed => 0,
        }
    }
}

pub struct Inboxes {
    memory: MemoryBudget,
    by_range: Mutex<BTreeMap<(TaskId, usize), Inbox>>,
    changed: Notify,
}

impl Inboxes {
    pub(crate) fn new(memory: MemoryBudget) -> Self {
        Inboxes {
            memory,
            by_range: Mutex::default(),
            changed: Notify::new(),
        }
    }

    pub fn held_bytes(&self) -> u64 {
        self.by_range.lock().values().map(Inbox::held_bytes).sum()
    }

    /// Buffers a message from another node. `node_id` is this node's id. An error gives the reason why the
    /// message was rejected.
    pub fn receive(&self, node_id: &str, message: Vec<u8>) -> Result<(), String> {
        let (label, batch) =
            ShuffleBatchLabel::decode_message(message).ok_or("the shuffle message is corrupt")?;
        if label.node_id != node_id {
            return Err(
                "the index entries were sent to an address that now belongs to a different node".into(),
            );
        }
        self.add(&label, batch)
    }

    pub(super) fn add(&self, label: &ShuffleBatchLabel, mut batch: ShuffleBatch) -> Result<(), String> {
        let memory = self.memory.try_acquire(batch.shrink() as u64);
        self.changed.notify_one();
        let mut inboxes = self.by_range.lock();
        let inbox = inboxes.entry((label.task_id, label.range));
        let inbox = inbox.or_insert(Inbox::Open(BTreeMap::new()));
        let Inbox::Open(senders) = inbox else {
            return Err(
                "the receiving node has already ingested or discarded this key range and accepts no more \
                 index entries for it"
                    .into(),
            );
        };
        let Some(memory) = memory else {
            *inbox = Inbox::Closed;
            return Err("the receiving node has exhausted its ilmenite_ddl_memory_budget".into());
        };
        let sent = senders.entry(label.ordinal).or_default();
        if label.attempt > sent.attempt {
            // A new attempt continues from its checkpoint, if it has one.
            sent.attempt = label.attempt;
            sent.batches.truncate(label.number);
        }
        // Accept a sender's batches only in sequence, so that no entry is buffered twice. Comparing the
        // number of entries buffered with the number sent then shows whether the range is complete.
        if (label.attempt, label.number) != (sent.attempt, sent.batches.len()) {
            return Err("the shuffle batch is out of sequence or comes from an earlier attempt".into());
        }
        sent.batches.push((batch, memory));
        Ok(())
    }

    /// Removes and returns the entries buffered for a shuffle range, and rejects further batches for it.
    /// Returns `None` if the number of buffered entries is not exactly `entries`.
    pub(super) fn take(&self, task_id: TaskId, range: usize, entries: u64) -> Option<InboxContents> {
        let inbox = self.by_range.lock().insert((task_id, range), Inbox::Closed);
        self.changed.notify_one();
        match inbox? {
            Inbox::Open(senders) => {
                let batches: Vec<_> = senders.into_values().flat_map(|sent| sent.batches).collect();
                let arrived: usize = batches.iter().map(|(batch, _)| batch.entries()).sum();
                (arrived as u64 == entries).then_some(InboxContents::Batches(batches))
            }
            Inbox::Sorted(sorted) => Some(InboxContents::Sorted(sorted)),
            Inbox::Closed => None,
        }
    }

    /// Returns sorted entries to their inbox so that the next ingest attempt can use them.
    pub(super) fn put_back(&self, task_id: TaskId, range: usize, sorted: Box<SortedShuffleRange>) {
        self.by_range
            .lock()
            .insert((task_id, range), Inbox::Sorted(sorted));
        self.changed.notify_one();
    }

    /// Runs the maintenance loop, which drops the buffered shuffle entries of tasks that no longer need them
    /// and frees memory for waiting subtasks. Never returns.
    pub async fn run_maintenance(&self, tasks: &Tasks) {
        loop {
            if self.by_range.lock().is_empty() {
                self.changed.notified().await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            // Collect the ids of the tasks that have buffered entries before listing the tasks in the store.
            // Each of these tasks existed before the listing, so if it is missing from the list, it has been
            // deleted.
            let known: Vec<TaskId> = self.by_range.lock().keys().map(|(id, _)| *id).collect();
            let listed = tokio::time::timeout(POLL_INTERVAL, tasks.list()).await;
            let listed = listed.ok().and_then(Result::ok);
            if let Some(listed) = &listed {
                let needs = |task: &Task| !task.state.is_final() && task.step <= Some(INGEST_STEP);
                let is_needed = |id| listed.iter().any(|task| task.id == id && needs(task));
                let mut inboxes = self.by_range.lock();
                inboxes.retain(|(id, _), _| !known.contains(id) || is_needed(*id));
            }
            let paused = listed
                .iter()
                .flatten()
                .filter(|task| task.state == TaskState::Paused);
            self.evict_under_pressure(&paused.map(|task| task.id).collect::<Vec<_>>());
        }
    }

    /// Discards buffered shuffle entries while a subtask is waiting for memory. The entries of paused tasks
    /// are discarded immediately. Other entries are discarded only if the buffers hold all of the reserved
    /// memory, because then no running subtask will release any.
    fn evict_under_pressure(&self, paused: &[TaskId]) {
        let mut inboxes = self.by_range.lock();
        loop {
            let budget = self.memory.status();
            let is_stuck = budget.held_bytes <= inboxes.values().map(Inbox::held_bytes).sum();
            let mut holding = inboxes
                .iter_mut()
                .rev()
                .filter(|(_, inbox)| inbox.held_bytes() > 0);
            let victim = holding.find(|((id, _), _)| is_stuck || paused.contains(id));
            let Some(((task, range), inbox)) = victim.filter(|_| budget.waiting > 0) else {
                return;
            };
            tracing::warn!(
                task,
                range,
                "discarded buffered index entries to free memory for other subtasks; they will be rebuilt \
                 from the table"
            );
            *inbox = Inbox::Closed;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio_util::sync::CancellationToken;

    use super::*;

    /// Builds a message with one entry, which uses 101 bytes of the memory budget.
    fn message(range: usize, attempt: u32, number: usize) -> Vec<u8> {
        let mut parcel = ShuffleBatch::default();
        parcel.push(b"key", &[0; 69]);
        let label = ShuffleBatchLabel {
            node_id: "here".into(),
            task_id: 1,
            range,
            ordinal: 0,
            attempt,
            number,
        };
        label.encode_message(parcel).unwrap()
    }

    #[test]
    fn inbox_accepts_only_in_sequence_batches_of_the_latest_attempt() {
        let inboxes = Inboxes::new(MemoryBudget::new(1000));
        let is_kept = |attempt, number| inboxes.receive("here", message(0, attempt, number)).is_ok();
        let sent = [(1, 0), (1, 1), (1, 2), (2, 0), (1, 3), (2, 0), (2, 2), (2, 1)];
        let kept = sent.map(|(attempt, number)| is_kept(attempt, number));
        assert_eq!(kept, [true, true, true, true, false, false, false, true]);
        assert!(inboxes.take(1, 0, 2).is_some());
        assert!(!is_kept(3, 0) && inboxes.take(1, 0, 2).is_none());
        assert_eq!(inboxes.memory.status().held_bytes, 0);
    }

    #[test]
    fn inbox_rejects_truncated_misaddressed_and_over_budget_messages() {
        let inboxes = Inboxes::new(MemoryBudget::new(150));
        let whole = message(0, 1, 0);
        for at in 0..whole.len() {
            assert!(inboxes.receive("here", whole[..at].to_vec()).is_err());
        }
        assert!(inboxes.receive("here", whole[1..].to_vec()).is_err());
        assert!(inboxes.receive("there", whole.clone()).is_err());
        inboxes.receive("here", whole).unwrap();
        assert!(inboxes.take(1, 0, 2).is_none());
        inboxes.receive("here", message(1, 1, 0)).unwrap();
        assert!(inboxes.receive("here", message(1, 1, 1)).is_err());
        assert_eq!(inboxes.memory.status().held_bytes, 0);
    }

    #[test]
    fn inboxes_release_memory_to_avoid_deadlock_or_when_paused() {
        for (others_bytes, paused, left) in [(0, 0, 2), (10, 0, 3), (10, 1, 2)] {
            let inboxes = Inboxes::new(MemoryBudget::new(400));
            for range in 0..3 {
                inboxes.receive("here", message(range, 1, 0)).unwrap();
            }
            let _others = inboxes.memory.try_acquire(others_bytes);
            inboxes.evict_under_pressure(&[paused]);
            assert_eq!(inboxes.memory.status().held_bytes, 303 + others_bytes);
            let cancel = CancellationToken::new();
            let mut waiting = Box::pin(inboxes.memory.acquire(150, &cancel));
            assert!((&mut waiting).now_or_never().is_none());
            inboxes.evict_under_pressure(&[paused]);
            let whole = (0..3).filter(|range| inboxes.take(1, *range, 1).is_some());
            assert_eq!(whole.count(), left);
        }
    }
}
