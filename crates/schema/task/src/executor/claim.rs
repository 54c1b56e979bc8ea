//! Takes a subtask from a task's queues.
//!
//! A node normally takes the first entry, so subtasks start in the order of the plan. After it has lost a
//! race, it chooses at random among the first entries. That range grows with each conflict and shrinks with
//! each success, so it adapts to the number of nodes that claim concurrently.

use std::ops::Range;

use ilmenite_base::rng;
use ilmenite_catalog::NodeInfo;
use ilmenite_store::rows::{ConditionalWrite, StoredMetadataRow, scan_at};
use ilmenite_store::{Durability, KeyRange, ScanOptions, Timestamp};

use super::participation::Participation;
use crate::error::{Error, Result};
use crate::ledger::{AttemptState, Ledger, LedgerEntry};
use crate::rows::claim_precondition;
use crate::schedule::{QUEUES, Queue, QueueEntry};
use crate::{PAGE_SUBTASKS, Progress, Subtask, SubtaskState, Task, keys, metrics};

const MAX_SPREAD: u64 = 4096;
/// The number of sequence numbers that are examined from a randomly chosen one. If all are claimed, the node
/// takes the first entry. A longer scan would pass the same delete markers repeatedly, and would lead all
/// nodes to the entry after them while the first entry stays in place.
const PROBED_ENTRIES: u64 = 4;
/// The number of entries per request after the first entry of a scan was left to another node.
const SKIPPED_ENTRIES: usize = 64;
/// The number of other nodes' ledgers from which a joining node learns where the queues start.
const SAMPLED_LEDGERS: usize = 4;

type StoredEntry = StoredMetadataRow<QueueEntry>;

pub(super) enum Claim {
    Claimed(Box<Subtask>),
    /// An entry was deleted because its subtask no longer needs to run.
    Discarded,
    Nothing,
}

/// Claims one subtask, and fills in the parameters of `task` if there is one. Fails with `Lost` if another
/// node was faster, and with `NotOwner` if the task no longer allows claims.
pub(super) async fn claim(participation: &Participation, task: &mut Task, slots: usize) -> Result<Claim> {
    let mut search = QueueSearch {
        participation,
        task: &*task,
        ts: None,
        nodes: None,
    };
    let Some(entry) = search.next_entry().await? else {
        return Ok(Claim::Nothing);
    };
    let now_ms = search.ts().await?.millis();
    if !participation.rows.load_meta(task).await? {
        return Ok(Claim::Nothing);
    }
    let claimed = claim_entry(participation, &entry, slots, now_ms).await;
    let mut scan = participation.scan.lock();
    scan.spread = match claimed {
        Err(Error::Conflict) => (scan.spread * 4 + 8).min(MAX_SPREAD),
        _ => scan.spread * 3 / 4,
    };
    claimed
}

async fn claim_entry(
    participation: &Participation,
    entry: &StoredEntry,
    slots: usize,
    now_ms: u64,
) -> Result<Claim> {
    let (rows, id) = (&participation.rows, participation.task_id);
    let mut cache = participation.ledger.lock().await;
    let mut ledger = participation.load(&mut cache).await?.value.clone();
    // After a failure the task is about to stop. The limit on returned subtasks bounds the ledger's size
    // while every attempt fails, for example during an outage.
    let returned = ledger.attempts.iter().filter_map(LedgerEntry::due_ms).count();
    if returned >= 2 * slots || ledger.attempts.iter().any(|entry| entry.error().is_some()) {
        return Ok(Claim::Nothing);
    }
    let mut change = ConditionalWrite::guarded(claim_precondition(id));
    change.remove(entry);
    let entry = &entry.value;
    let row = rows.subtask(id, (entry.step, entry.ordinal)).await?;
    let is_wanted = |subtask: &Subtask| match entry.duplicate_of {
        Some(attempt) => subtask.is_claimed_by(attempt),
        None => subtask.state == SubtaskState::Pending,
    };
    let Some(row) = row.filter(|row| is_wanted(&row.value)) else {
        rows.commit(change, Durability::Relaxed).await?;
        return Ok(Claim::Discarded);
    };
    let mut subtask = row.value.clone();
    subtask.state = SubtaskState::Running;
    subtask.node = Some(rows.catalog.node_id().to_owned());
    subtask.attempt += 1;
    subtask.duplicates += u32::from(entry.duplicate_of.is_some());
    subtask.start_time_ms.get_or_insert(now_ms);
    if let Some(retry) = subtask.retry.as_mut().filter(|_| entry.duplicate_of.is_none()) {
        // Time in the queue, which includes pauses, does not count towards the time limit on retries.
        retry.since_ms += now_ms.saturating_sub(retry.next_try_ms);
        retry.next_try_ms = retry.next_try_ms.max(now_ms);
    }
    change.replace(&row, &subtask)?;
    ledger.totals.step_mut(subtask.step).record_start(Some(now_ms));
    ledger.queue_starts = participation.scan.lock().starts;
    ledger.attempts.push(LedgerEntry {
        id: subtask.attempt_id(),
        state: AttemptState::Running,
        duplicates: subtask.duplicates,
        start_ms: now_ms,
        advanced_ms: now_ms,
        recorded: subtask.progress,
        progress: Progress::default(),
        checkpointed_percent: 0,
        retry: subtask.retry.clone(),
        retrying: None,
        bottleneck: None,
    });
    participation
        .commit(&mut cache, change, ledger, Durability::Sync)
        .await?;
    metrics::SUBTASK_DUPLICATES.inc_by(entry.duplicate_of.is_some().into());
    Ok(Claim::Claimed(Box::new(subtask)))
}

/// One search for an entry that this node may take. It reads nothing if the queues are known to be empty.
struct QueueSearch<'a> {
    participation: &'a Participation,
    task: &'a Task,
    ts: Option<Timestamp>,
    nodes: Option<Vec<NodeInfo>>,
}

impl QueueSearch<'_> {
    async fn ts(&mut self) -> Result<Timestamp> {
        match self.ts {
            Some(ts) => Ok(ts),
            None => Ok(*self.ts.insert(self.participation.rows.store.timestamp().await?)),
        }
    }

    async fn next_entry(&mut self) -> Result<Option<StoredEntry>> {
        self.skip_claimed().await?;
        for queue in QUEUES {
            let scan = *self.participation.scan.lock();
            let end = self.task.schedule.queue_ends.get(queue);
            let head = self.entries(queue, scan.starts.get(queue)..end, 1).await?.pop();
            let start = head
                .as_ref()
                .map_or(Ok(end), |head| keys::last_number(&head.key))?;
            self.participation.scan.lock().starts.advance(queue, start);
            let Some(head) = head else { continue };
            let offset = match scan.spread.min(end - start) {
                0 => 0,
                spread => (rng::fraction() * spread as f64) as u64,
            };
            let probed = start + offset..end.min(start + offset + PROBED_ENTRIES);
            if offset > 0
                && let Some(entry) = self.entries(queue, probed, 1).await?.pop()
                && self.should_claim(&entry.value).await?
            {
                return Ok(Some(entry));
            }
            let mut page = vec![head];
            while let Some(last) = page.last() {
                let next = keys::last_number(&last.key)? + 1;
                for entry in page {
                    if self.should_claim(&entry.value).await? {
                        return Ok(Some(entry));
                    }
                }
                page = self.entries(queue, next..end, SKIPPED_ENTRIES).await?;
            }
        }
        Ok(None)
    }

    /// Moves this node's positions past the entries that other nodes are known to have claimed, so that a
    /// node that joins late does not scan all their delete markers.
    async fn skip_claimed(&mut self) -> Result<()> {
        let (schedule, participation) = (&self.task.schedule, self.participation);
        let mut starts = participation.scan.lock().starts;
        let is_new = starts.get(Queue::Planned) == 0;
        starts.advance_to(schedule.queue_starts);
        if is_new && schedule.queue_ends.get(Queue::Planned) > PAGE_SUBTASKS as u64 {
            let options = ScanOptions {
                limit: SAMPLED_LEDGERS,
                ..ScanOptions::default()
            };
            let (range, ts) = (keys::task_range(keys::LEDGER, self.task.id), self.ts().await?);
            for ledger in scan_at::<Ledger>(&participation.rows.store, range, ts, options).await? {
                starts.advance_to(ledger.value.queue_starts);
            }
        }
        participation.scan.lock().starts = starts;
        Ok(())
    }

    async fn entries(
        &mut self,
        queue: Queue,
        sequences: Range<u64>,
        limit: usize,
    ) -> Result<Vec<StoredEntry>> {
        if sequences.is_empty() {
            return Ok(Vec::new());
        }
        let id = self.task.id;
        let range = KeyRange::new(
            keys::queue_entry(id, queue, sequences.start),
            keys::queue_entry(id, queue, sequences.end),
        );
        let options = ScanOptions {
            limit,
            ..ScanOptions::default()
        };
        let ts = self.ts().await?;
        Ok(scan_at(&self.participation.rows.store, range, ts, options).await?)
    }

    /// Returns whether this node should take `entry`.
    async fn should_claim(&mut self, entry: &QueueEntry) -> Result<bool> {
        let (rows, task) = (&self.participation.rows, self.task);
        if entry.duplicate_of.is_some() {
            // A node that runs a straggler is probably slow itself.
            let attempts = self.participation.attempts();
            return Ok(!attempts
                .iter()
                .any(|attempt| task.schedule.stragglers.contains(&attempt.id)));
        }
        let Some(best) = entry
            .best_node
            .as_ref()
            .filter(|best| *best != rows.catalog.node_id())
        else {
            return Ok(true);
        };
        if self.nodes.is_none() {
            self.nodes = Some(rows.live_nodes().await?);
        }
        let mut nodes = self.nodes.iter().flatten();
        Ok(!nodes.any(|node| node.id == *best && task.may_run_on(&node.service_scope, &node.local_id)))
    }
}
