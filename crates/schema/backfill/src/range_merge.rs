//! Reads one key range from sorted runs on behalf of a subtask, from the start or from a checkpoint.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::clock;
use ilmenite_objstore::{ObjectStorage, Op, RetryEvent, RetryObserver};
use ilmenite_sort::{Cascade, MemoryGrant, Merge, MergeMemory, MergeOptions, RunShape, min_merge_bytes};
use ilmenite_store::{EntryDigest, KeyRange, KvBatch};
use ilmenite_task::{Bottleneck, Progress, RetryStatus, SubtaskContext, SubtaskHandle, TaskError};
use serde::{Deserialize, Serialize};

use crate::Backfill;
use crate::conflict::fail_on_duplicates;
use crate::inputs::{discard_runs, load_runs};
use crate::meta::{BuildMeta, MergeMeta, cancelled, sort_error};
use crate::sizing::BATCH_BYTES;

/// Reports retries of object storage requests in the subtask's status.
struct RetryReporter(SubtaskHandle);

impl RetryObserver for RetryReporter {
    fn on_retry(&self, event: &RetryEvent) {
        let now_ms = clock::wall_ms();
        self.0.retrying(Some(RetryStatus {
            error: TaskError::new(
                event.kind.class(),
                format!("{} of '{}': {}", event.op, event.path, event.error),
            ),
            attempts: event.attempt,
            since_ms: now_ms,
            next_try_ms: now_ms + event.next_try_in.as_millis() as u64,
        }));
    }

    fn on_recovered(&self, _: Op, _: &str) {
        self.0.retrying(None);
    }
}

pub(crate) fn with_retry_reporting(storage: ObjectStorage, context: &SubtaskContext) -> ObjectStorage {
    storage
        .handle()
        .with_observer(Arc::new(RetryReporter(context.report.clone())))
}

/// Reports `progress` after adding the requests that this attempt has made to `storage`, and returns the sum.
pub(crate) fn report(context: &SubtaskContext, storage: &ObjectStorage, mut progress: Progress) -> Progress {
    let stats = storage.stats();
    progress.object_requests += stats.requests();
    progress.object_bytes += stats.bytes_in + stats.bytes_out;
    context.progress(progress);
    progress
}

/// A position in a merge, between two different keys.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct MergePosition {
    /// The first key that has not been processed, without its prefix. It is empty at the start.
    next_key: Bytes,
    /// The digest of the entries before the position.
    merged: EntryDigest,
    progress: Progress,
}

/// The purpose of a merge, which determines its memory and its keys.
#[derive(Clone, Copy)]
pub(crate) enum MergePurpose {
    /// The entries are written to new runs, so their keys stay without the prefix.
    Runs,
    /// The entries are processed with their full keys. The merge has `read_bytes` of memory, and the
    /// subtask `total_bytes`.
    Entries { read_bytes: usize, total_bytes: u64 },
}

/// The merge of a subtask's key range. It holds the subtask's memory.
pub(crate) struct RangeMerge<'a> {
    context: &'a SubtaskContext,
    meta: &'a BuildMeta,
    part: &'a MergeMeta,
    storage: &'a ObjectStorage,
    pub memory: MergeMemory,
    _grant: MemoryGrant,
    merge: Merge,
    /// The prefix that the keys were sorted without, and its length in the keys of the batches.
    pub sort_prefix: Vec<u8>,
    batch_prefix_len: usize,
    start: MergePosition,
    /// The digest of the entries before the current batch, and the last key of those that this attempt read.
    before_batch: EntryDigest,
    last_key: Option<Vec<u8>>,
}

impl<'a> RangeMerge<'a> {
    pub(crate) async fn open(
        engine: &Backfill,
        context: &'a SubtaskContext,
        meta: &'a BuildMeta,
        storage: &'a ObjectStorage,
        part: &'a MergeMeta,
        purpose: MergePurpose,
        start: MergePosition,
    ) -> Result<Self, TaskError> {
        if let Some(consumed) = part.discard.as_ref().filter(|_| start.next_key.is_empty())
            && let Err(error) = discard_runs(context, storage, consumed, part.index_id).await
        {
            if context.cancel.is_cancelled() {
                return Err(cancelled());
            }
            tracing::warn!(%error, "cannot delete merged runs; they will be deleted when the task ends");
        }
        let mut range = part.range.range();
        range.start = range.start.max(start.next_key.clone());
        let runs = load_runs(
            context,
            storage,
            &part.runs,
            part.inputs.as_ref(),
            part.index_id,
            &range,
        );
        let runs = context
            .report
            .waiting_for(Bottleneck::ObjectStorage, runs)
            .await?;

        let slot_bytes = engine.slot_budget_bytes();
        let memory = MergeMemory::new(slot_bytes as usize, storage, RunShape::from_runs(&runs));
        let sort_prefix = meta.key_prefix(part.index_id, part.partition);
        let (budget_bytes, batch_bytes, total_bytes, prefix) = match purpose {
            MergePurpose::Runs => (
                memory.read_bytes,
                memory.batch_bytes,
                memory.total_bytes() as u64,
                &[][..],
            ),
            MergePurpose::Entries {
                read_bytes,
                total_bytes,
            } => {
                let writes_runs = min_merge_bytes(&runs) > read_bytes;
                let total_bytes = total_bytes.max(u64::from(writes_runs) * memory.total_bytes() as u64);
                (read_bytes, BATCH_BYTES, total_bytes, &sort_prefix[..])
            }
        };
        let grant = engine.acquire_memory(total_bytes, context).await?;
        let options = MergeOptions {
            budget_bytes,
            batch_bytes,
            duplicates: meta.duplicates(part.index_id),
        };
        let cascade = Cascade {
            storage,
            prefix: format!("{}/cascade", engine.run_prefix(context)),
            memory,
            range,
            cancel: &context.cancel,
        };
        let progress = start.progress;
        let merge = cascade.open(runs, &options, || {
            report(context, storage, progress);
        });
        let merge = context.report.waiting_for(Bottleneck::ObjectStorage, merge);
        Ok(RangeMerge {
            context,
            meta,
            part,
            storage,
            memory,
            _grant: grant,
            merge: merge.await.map_err(sort_error)?.with_key_prefix(prefix),
            batch_prefix_len: prefix.len(),
            sort_prefix,
            before_batch: start.merged,
            last_key: None,
            start,
        })
    }

    /// Returns the range of the full keys from `position` to the end.
    pub(crate) fn remaining_range(&self, position: &MergePosition) -> KeyRange {
        let full = |key: &[u8]| [&self.sort_prefix[..], key].concat();
        let start = (&self.part.range.start).max(&position.next_key);
        KeyRange::new(full(start), full(&self.part.range.end))
    }

    /// Replaces `batch`, which must hold the previous batch, with the next entries. Returns `false` at the
    /// end. Fails before returning a batch that follows or contains a duplicate key.
    pub(crate) async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool, TaskError> {
        if let Some(last) = batch.len().checked_sub(1) {
            batch.key(last).clone_into(self.last_key.get_or_insert_default());
        }
        self.before_batch = self.merged();
        self.report();
        let next = self.merge.next_batch(batch);
        let next = self.context.report.waiting_for(Bottleneck::ObjectStorage, next);
        let has_more = next.await.map_err(sort_error)?;
        fail_on_duplicates(
            self.meta,
            self.part.index_id,
            &self.sort_prefix,
            self.merge.duplicates(),
        )?;
        Ok(has_more)
    }

    /// Returns the position before `batch`, the current batch. Returns `None` before this attempt's first
    /// batch, and if the batch continues a key, because a merge cannot resume among equal keys.
    ///
    /// The merge has already compared the batch's first key with the key before it, so a duplicate cannot
    /// hide behind the position.
    pub(crate) fn position_before(&self, batch: &KvBatch) -> Option<MergePosition> {
        let first = batch.key(0);
        (self.last_key.as_deref()? < first).then(|| MergePosition {
            next_key: Bytes::copy_from_slice(&first[self.batch_prefix_len..]),
            merged: self.before_batch,
            progress: self.report(),
        })
    }

    /// Returns the digest of the entries returned so far, by all attempts.
    pub(crate) fn merged(&self) -> EntryDigest {
        let mut merged = self.start.merged;
        merged.merge(&self.merge.emitted());
        merged
    }

    /// Reports the entries before the current batch as the subtask's progress.
    pub(crate) fn report(&self) -> Progress {
        let progress = Progress {
            rows: self.before_batch.entries,
            bytes: self.before_batch.bytes,
            rows_expected: self.part.range.entries,
            ..self.start.progress
        };
        report(self.context, self.storage, progress)
    }
}
