//! Sends the entries of a read-index subtask to the nodes of a shuffle. The outbox fills one batch per key
//! range and sends each batch when it is full.

use std::ops::Range;
use std::time::Duration;

use ilmenite_catalog::IndexId;
use ilmenite_sort::ShuffleBatch;
use ilmenite_store::EntryDigest;
use ilmenite_task::{SubtaskContext, TaskError};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::ShuffleLayout;
use super::inbox::ShuffleBatchLabel;
use crate::Backfill;
use crate::meta::cancelled;
use crate::sizing::{SHUFFLE_BATCH_SPARE_BYTES, SHUFFLE_BATCHES_IN_FLIGHT, shuffle_batch_bytes};

/// The timeout for sending one batch. After a timeout, the subtask sends nothing more to that node.
const PUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// The current batch and the send state of one key range.
#[derive(Default)]
struct RangeSendBuffer {
    batch: ShuffleBatch,
    entries: u64,
    sent: usize,
    is_in_flight: bool,
    is_lost: bool,
}

/// The entries that a subtask has sent, including those that were not delivered.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct SentEntries {
    /// The digest of each index.
    pub digests: Vec<EntryDigest>,
    /// The number of entries and of batches for each range.
    pub entries: Vec<u64>,
    batches: Vec<usize>,
}

pub(crate) struct Outbox<'a> {
    engine: &'a Backfill,
    context: &'a SubtaskContext,
    layout: &'a ShuffleLayout,
    /// For each index, the positions of its ranges and the digest of all its entries.
    indexes: Vec<(Range<usize>, EntryDigest)>,
    ranges: Vec<RangeSendBuffer>,
    shuffle_batch_bytes: usize,
    in_flight: JoinSet<(usize, PushOutcome)>,
}

enum PushOutcome {
    Delivered,
    Failed(String),
    TimedOut,
}

impl<'a> Outbox<'a> {
    pub(crate) fn new(
        engine: &'a Backfill,
        context: &'a SubtaskContext,
        layout: &'a ShuffleLayout,
        ids: &[IndexId],
        earlier: &SentEntries,
    ) -> Self {
        let digest = |at: usize| earlier.digests.get(at).copied().unwrap_or_default();
        let indexes = ids
            .iter()
            .enumerate()
            .map(|(at, id)| (layout.index_ranges(*id), digest(at)));
        let buffer = |range: usize| RangeSendBuffer {
            entries: earlier.entries.get(range).copied().unwrap_or(0),
            sent: earlier.batches.get(range).copied().unwrap_or(0),
            ..RangeSendBuffer::default()
        };
        Outbox {
            engine,
            context,
            layout,
            indexes: indexes.collect(),
            ranges: (0..layout.ranges.len()).map(buffer).collect(),
            shuffle_batch_bytes: shuffle_batch_bytes(layout.ranges.len()),
            in_flight: JoinSet::new(),
        }
    }

    /// Appends entries to the outgoing batches of their key ranges, and sends the batches that become full. `at`
    /// is the position of the entries' index among the outbox's indexes.
    pub(crate) async fn add<'e>(
        &mut self,
        at: usize,
        mut entries: impl Iterator<Item = (&'e [u8], &'e [u8])>,
    ) -> Result<(), TaskError> {
        while let Some((range, key, value)) = self.fill(at, &mut entries) {
            self.send(range).await?;
            let batch = &mut self.ranges[range].batch;
            *batch = ShuffleBatch::with_capacity(self.shuffle_batch_bytes + SHUFFLE_BATCH_SPARE_BYTES);
            batch.push(key, value);
        }
        Ok(())
    }

    /// Appends entries until the batch for one of them is full or not started yet. That entry is only counted,
    /// and is returned with its range.
    fn fill<'e>(
        &mut self,
        at: usize,
        entries: impl Iterator<Item = (&'e [u8], &'e [u8])>,
    ) -> Option<(usize, &'e [u8], &'e [u8])> {
        let (index_ranges, digest) = &mut self.indexes[at];
        for (key, value) in entries {
            digest.add(key, value);
            let range = self.layout.find(index_ranges, key);
            let RangeSendBuffer { batch, entries, .. } = &mut self.ranges[range];
            *entries += 1;
            if batch.entries() == 0 || !batch.has_capacity_for(key, value, self.shuffle_batch_bytes) {
                return Some((range, key, value));
            }
            batch.push(key, value);
        }
        None
    }

    /// Sends the remaining batches.
    pub(crate) async fn flush(&mut self) -> Result<SentEntries, TaskError> {
        for range in 0..self.ranges.len() {
            self.send(range).await?;
        }
        while !self.in_flight.is_empty() {
            self.wait_for_one().await?;
        }
        let digests = self.indexes.iter().map(|(_, digest)| *digest);
        Ok(SentEntries {
            digests: digests.collect(),
            entries: self.ranges.iter().map(|buffer| buffer.entries).collect(),
            batches: self.ranges.iter().map(|buffer| buffer.sent).collect(),
        })
    }

    async fn send(&mut self, range: usize) -> Result<(), TaskError> {
        // Allow only one batch per range in flight, so that a range's batches arrive in order.
        while self.ranges[range].is_in_flight || self.in_flight.len() >= SHUFFLE_BATCHES_IN_FLIGHT {
            self.wait_for_one().await?;
        }
        let (buffer, owner) = (&mut self.ranges[range], self.layout.owner_of(range));
        let batch = std::mem::take(&mut buffer.batch);
        if batch.entries() == 0 || buffer.is_lost {
            return Ok(());
        }
        let label = ShuffleBatchLabel {
            node_id: owner.node_id.clone(),
            task_id: self.context.task.id,
            range,
            ordinal: self.context.subtask.ordinal,
            attempt: self.context.subtask.attempt,
            number: buffer.sent,
        };
        buffer.sent += 1;
        if owner.node_id == self.engine.catalog().node_id() {
            let added = self.engine.inboxes.add(&label, batch);
            self.record_outcome(
                range,
                added.map_or_else(PushOutcome::Failed, |()| PushOutcome::Delivered),
            );
            return Ok(());
        }
        buffer.is_in_flight = true;
        let (transport, address) = (self.engine.transport.get().cloned(), owner.status_address.clone());
        let pushed = async move {
            let transport =
                transport.ok_or("this node is not configured to send index entries to other nodes")?;
            transport.push(&address, label.encode_message(batch)?).await
        };
        self.in_flight.spawn(async move {
            match tokio::time::timeout(PUSH_TIMEOUT, pushed).await {
                Ok(Ok(())) => (range, PushOutcome::Delivered),
                Ok(Err(reason)) => (range, PushOutcome::Failed(reason)),
                Err(_) => (range, PushOutcome::TimedOut),
            }
        });
        Ok(())
    }

    async fn wait_for_one(&mut self) -> Result<(), TaskError> {
        let joined = self
            .context
            .cancel
            .run_until_cancelled(self.in_flight.join_next())
            .await;
        let ended = || {
            ilmenite_alter::DdlError::bug("the background task that sends a shuffle batch ended unexpectedly")
        };
        let (range, outcome) = joined
            .ok_or_else(cancelled)?
            .and_then(Result::ok)
            .ok_or_else(ended)?;
        self.ranges[range].is_in_flight = false;
        self.record_outcome(range, outcome);
        Ok(())
    }

    fn record_outcome(&mut self, range: usize, outcome: PushOutcome) {
        let owner = self.layout.owner_of(range);
        let reason = match outcome {
            PushOutcome::Delivered => return,
            PushOutcome::Failed(reason) => reason,
            PushOutcome::TimedOut => {
                let owner_ranges =
                    (0..self.ranges.len()).filter(|other| self.layout.owner_of(*other) == owner);
                owner_ranges.for_each(|other| self.ranges[other].is_lost = true);
                "the request timed out".into()
            }
        };
        self.ranges[range].is_lost = true;
        let (subtask, node) = (self.context.name(), &owner.status_address);
        tracing::warn!(
            subtask,
            range,
            node,
            why = reason,
            "cannot deliver index entries to the owner of a shuffle range; the range will be rebuilt from \
             the table"
        );
    }
}
