//! Finds stragglers, and offers them to idle nodes through the queue.
//!
//! A node that takes an offer starts a second attempt from the subtask's last checkpoint. The first attempt
//! continues until its next checkpoint, so a subtask without checkpoints loses no work by a wrong guess.

use std::collections::BTreeMap;

use super::review::Review;
use crate::Bottleneck;
use crate::error::Result;
use crate::ledger::{self, LedgerEntry};
use crate::rows::enqueue;
use crate::schedule::{Queue, QueueEntry};
use crate::totals::StepTotals;

/// The number of times that a subtask may be duplicated. A subtask that is slow on every node then runs to
/// its end.
const MAX_DUPLICATES: u32 = 2;
/// The maximum length of the list of stragglers in the task's row.
const MAX_STRAGGLERS: usize = 256;
/// The multiple of `Timing::min_straggler_delay` after which an attempt without progress is a straggler, if
/// no subtask of its step has succeeded that it could be compared with.
const STALLED_WITHOUT_PEERS: u64 = 30;

/// Updates the task's list of stragglers, and queues an offer for each new one while slots are idle.
pub(super) async fn offer(review: &mut Review<'_>) -> Result<()> {
    let mut next = review.task.value.clone();
    let mut latest: BTreeMap<(usize, u32), &LedgerEntry> = BTreeMap::new();
    for entry in ledger::entries(&review.ledgers).filter(|entry| entry.is_running()) {
        let newest = latest.entry(entry.id.subtask()).or_insert(entry);
        if entry.id > newest.id {
            *newest = entry;
        }
    }
    next.schedule
        .stragglers
        .retain(|id| latest.contains_key(&id.subtask()));
    latest.retain(|(step, _), _| Some(*step) == next.step);
    let mut change = review.context.begin_write()?;
    let step = next.step.unwrap_or(0);
    let is_queue_empty = review.unfinished() as usize <= latest.len();
    if is_queue_empty && review.kind().is_some_and(|kind| kind.may_overlap(&next, step)) {
        let (totals, min_delay_ms) = (
            review.step_totals(),
            review.context.timing.min_straggler_delay().as_millis() as u64,
        );
        let is_offered = |entry: &&LedgerEntry| next.schedule.stragglers.contains(&entry.id);
        let (offered, mut slow): (Vec<&LedgerEntry>, Vec<&LedgerEntry>) =
            latest.into_values().partition(is_offered);
        slow.retain(|entry| is_straggler(entry, &totals, review.now_ms, min_delay_ms));
        slow.sort_by_key(|entry| (entry.start_ms, entry.id));
        let free = idle_slots(review, &slow, &offered).saturating_sub(offered.len());
        let free = free.min(MAX_STRAGGLERS.saturating_sub(next.schedule.stragglers.len()));
        for id in slow.into_iter().take(free).map(|entry| entry.id) {
            tracing::info!(
                task = next.id,
                step,
                ordinal = id.ordinal,
                "offering a slow subtask to idle nodes"
            );
            next.schedule.stragglers.push(id);
            let entry = QueueEntry {
                step,
                ordinal: id.ordinal,
                best_node: None,
                duplicate_of: Some(id.number),
            };
            enqueue(&mut change, &mut next, Queue::Requeued, &entry)?;
        }
    }
    if next.schedule != review.task.value.schedule {
        let has_offers = next.schedule.queue_ends != review.task.value.schedule.queue_ends;
        review.commit(change, next).await?;
        if has_offers {
            review.context.rows.notify();
        }
    }
    Ok(())
}

/// Returns the number of slots that the task does not use on the nodes that run none of the given stragglers.
fn idle_slots(review: &Review<'_>, slow: &[&LedgerEntry], offered: &[&LedgerEntry]) -> usize {
    if slow.is_empty() {
        return 0;
    }
    let is_slow = |entry: &LedgerEntry| slow.iter().chain(offered).any(|other| other.id == entry.id);
    let mut idle = 0;
    for node in review.eligible_nodes() {
        let slots = match review.task.value.concurrency {
            0 => node.slots.max(1),
            limit => node.slots.clamp(1, limit),
        };
        let ledger = review.ledgers.iter().find(|ledger| ledger.value.node == node.id);
        let running = || ledger.into_iter().flat_map(|ledger| ledger.value.running());
        if !running().any(is_slow) {
            idle += (slots as usize).saturating_sub(running().count());
        }
    }
    idle
}

/// Returns whether an attempt has stopped making progress, or would take much longer to finish than a new
/// attempt at the speed of its peers. `peers` are the totals of its step.
fn is_straggler(entry: &LedgerEntry, peers: &StepTotals, now_ms: u64, min_delay_ms: u64) -> bool {
    let elapsed_ms = now_ms.saturating_sub(entry.start_ms);
    let stalled_ms = now_ms.saturating_sub(entry.advanced_ms);
    // A throttled attempt is slow on purpose.
    let is_throttled = entry.bottleneck == Some(Bottleneck::WriteSpeed);
    if entry.duplicates >= MAX_DUPLICATES || elapsed_ms < min_delay_ms || is_throttled {
        return false;
    }
    let Some(mean_ms) = peers.mean_ms() else {
        return stalled_ms >= min_delay_ms * STALLED_WITHOUT_PEERS;
    };
    // A subtask with more rows than its peers is expected to take longer.
    let size = match (entry.progress.rows_expected, peers.progress.rows_expected) {
        (0, _) | (_, 0) => 1.0,
        (own, all) => own as f64 * f64::from(peers.succeeded) / all as f64,
    };
    let expected_ms = mean_ms as f64 * size;
    let done = entry.progress.done();
    let is_stalled = stalled_ms as f64 > expected_ms.max(min_delay_ms as f64);
    if done <= 0.0 || done >= 1.0 {
        // The counters do not show how much is left.
        return elapsed_ms as f64 > 3.0 * expected_ms.max(mean_ms as f64);
    }
    let remaining_ms = elapsed_ms as f64 * (1.0 - done) / done;
    let repeat_ms = expected_ms * (1.0 - f64::from(entry.checkpointed_percent) / 100.0);
    is_stalled || remaining_ms > (2.0 * repeat_ms).max(min_delay_ms as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Progress;
    use crate::ledger::AttemptState;
    use crate::schedule::AttemptId;

    /// Returns an attempt that started at time 0 and last advanced at `advanced_s` seconds.
    fn attempt(rows: u64, rows_expected: u64, advanced_s: u64) -> LedgerEntry {
        LedgerEntry {
            id: AttemptId {
                step: 0,
                ordinal: 0,
                number: 1,
            },
            state: AttemptState::Running,
            duplicates: 0,
            start_ms: 0,
            advanced_ms: advanced_s * 1000,
            recorded: Progress::default(),
            progress: Progress {
                rows,
                rows_expected,
                ..Progress::default()
            },
            checkpointed_percent: 0,
            retry: None,
            retrying: None,
            bottleneck: None,
        }
    }

    #[test]
    fn an_attempt_is_a_straggler_only_if_a_new_attempt_would_finish_much_sooner() {
        // Ten peers of 1,000 rows took 100 seconds each.
        let peers = StepTotals {
            succeeded: 10,
            busy_ms: 1_000_000,
            progress: Progress {
                rows_expected: 10_000,
                ..Progress::default()
            },
            ..StepTotals::default()
        };
        let is_slow = |entry: &LedgerEntry, now_s: u64| is_straggler(entry, &peers, now_s * 1000, 10_000);
        assert!(!is_slow(&attempt(500, 1000, 50), 50), "as fast as its peers");
        assert!(is_slow(&attempt(100, 1000, 50), 50), "five times slower");
        assert!(!is_slow(&attempt(1, 1000, 5), 5), "too young to judge");
        assert!(!is_slow(&attempt(5000, 10_000, 500), 500), "ten times larger");
        let mut late = attempt(800, 1000, 400);
        assert!(!is_slow(&late, 400), "slow, but nearly done");
        late.checkpointed_percent = 75;
        assert!(
            is_slow(&late, 400),
            "a new attempt would start from the checkpoint"
        );
        assert!(is_slow(&attempt(990, 1000, 99), 210), "stalled");
        assert!(
            !is_slow(&attempt(0, 0, 0), 250) && is_slow(&attempt(0, 0, 0), 350),
            "no counters"
        );

        let mut slow = attempt(100, 1000, 50);
        slow.bottleneck = Some(Bottleneck::WriteSpeed);
        assert!(!is_slow(&slow, 50), "throttled");
        (slow.bottleneck, slow.duplicates) = (None, MAX_DUPLICATES);
        assert!(!is_slow(&slow, 50), "slow on every node");

        let is_slow_alone =
            |entry, now_s: u64| is_straggler(&entry, &StepTotals::default(), now_s * 1000, 10_000);
        assert!(!is_slow_alone(attempt(1, 1000, 999), 1000) && is_slow_alone(attempt(1, 1000, 600), 1000));
    }
}
