//! Runs the subtasks of the merge-sort and write&ingest steps of a backfill.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::clock;
use ilmenite_catalog::IndexId;
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_objstore::{ObjectStorage, Op, RetryEvent, RetryObserver};
use ilmenite_sort::{Merge, MergeOptions, SortedEntries, after_key};
use ilmenite_store::{EntryDigest, Ingest, KeyRange, KvBatch};
use ilmenite_task::{Bottleneck, Progress, RetryStatus, SubtaskContext, SubtaskHandle, TaskError};
use serde_json::Value;
use tokio::time::Instant;

use super::conflict::add_duplicates;
use super::distinct_counts::{DistinctCounts, KeyColumns};
use super::meta::{
    BuildMeta, COPIES, IngestMeta, IngestOutput, MergeMeta, MergeOutput, cancelled, parse, sort_error,
    store_error, value,
};
use super::sizing::{BATCH_BYTES, merge_budget_bytes};
use super::{Backfill, LiveSettings, statistics};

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

pub(super) fn observed(storage: ObjectStorage, context: &SubtaskContext) -> ObjectStorage {
    storage
        .handle()
        .with_observer(Arc::new(RetryReporter(context.report.clone())))
}

pub(super) async fn run_merge(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
) -> Result<Value, TaskError> {
    let part: MergeMeta = parse(&context.subtask.meta)?;
    let meta = &meta.clone().of_partition(part.partition);
    let storage = observed(engine.storage(meta).await?, context);
    let budget = engine.slot_budget_bytes();
    let _memory = engine.take_memory(budget, context).await?;
    let subtask = &context.subtask;
    let prefix = engine.run_prefix(context.task.id, subtask.step, subtask.ordinal, subtask.attempt);
    let expected = part.runs.iter().map(|r| r.entries()).sum();
    let duplicates = meta.duplicates(part.index_id);
    let merging = ilmenite_sort::merge_runs(
        &storage,
        &part.runs,
        prefix,
        budget as usize,
        duplicates,
        &context.cancel,
        |so_far| report(context, &storage, so_far, expected),
    );
    let merging = context.report.waiting_for(Bottleneck::ObjectStorage, merging);
    let merged = merging.await.map_err(sort_error)?;
    fail_on_duplicates(meta, part.index_id, &merged.duplicates)?;
    Ok(value(&MergeOutput {
        partition: part.partition,
        index_id: part.index_id,
        runs: merged.runs,
    })?)
}

pub(super) async fn run(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
) -> Result<Value, TaskError> {
    let part: IngestMeta = parse(&context.subtask.meta)?;
    let meta = &meta.clone().of_partition(part.partition);
    let storage = observed(engine.storage(meta).await?, context);
    if !part.gathered.is_empty() {
        return statistics::keep(engine, context, meta, &storage, &part.gathered).await;
    }
    let budget = engine.slot_budget_bytes();
    let _memory = engine.take_memory(budget, context).await?;
    let options = MergeOptions {
        budget_bytes: merge_budget_bytes(budget),
        batch_bytes: BATCH_BYTES,
        duplicates: meta.duplicates(part.index_id),
    };
    let sorted = part.range.range();
    let prefix = meta.key_prefix(part.index_id);
    let whole = |key: &[u8]| [&prefix[..], key].concat();
    let range = KeyRange::new(whole(&sorted.start), whole(&sorted.end));
    let merge = Merge::new(&storage, &part.runs, sorted, &options, &context.cancel).map_err(sort_error)?;
    let mut merge = merge.with_key_prefix(&prefix);
    let ingesting = IngestWriter::begin(engine, context, meta, range).await?;
    let mut ingesting = ingesting.counting(meta, part.index_id)?;
    let mut batch = KvBatch::new();
    loop {
        let next = context
            .report
            .waiting_for(Bottleneck::ObjectStorage, merge.next_batch(&mut batch));
        if !next.await.map_err(sort_error)? {
            break;
        }
        // Fail before the ingest is finished, so that none of it becomes visible if there is a duplicate.
        fail_on_duplicates(meta, part.index_id, merge.duplicates())?;
        ingesting.write(&batch).await?;
        report(context, &storage, merge.emitted(), part.range.entries);
    }
    fail_on_duplicates(meta, part.index_id, merge.duplicates())?;
    let distinct = ingesting.finish().await?;
    let ingested = merge.emitted();
    report(context, &storage, ingested, part.range.entries);
    Ok(value(&IngestOutput {
        index_id: part.index_id,
        lost: None,
        ingested,
        distinct,
    })?)
}

/// Ingests index entries that were sorted in memory. `entries` must not be empty and must yield keys that
/// include the index prefix. `report` receives the number of entries and bytes written so far.
pub(super) async fn of_memory(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
    index_id: IndexId,
    entries: &mut SortedEntries,
    mut report: impl FnMut(u64, u64) + Send,
) -> Result<(EntryDigest, DistinctCounts), TaskError> {
    let prefix = meta.key_prefix(index_id);
    let key = |at: usize| [&prefix[..], entries.get(at).0].concat();
    let range = KeyRange::new(key(0), after_key(&key(entries.len() - 1)));
    let ingesting = IngestWriter::begin(engine, context, meta, range).await?;
    let mut ingesting = ingesting.counting(meta, index_id)?;
    let (mut batch, mut bytes) = (KvBatch::new(), 0);
    entries.rewind();
    while entries.next_batch(&mut batch, BATCH_BYTES) {
        ingesting.write(&batch).await?;
        bytes += batch.bytes() as u64;
        report(entries.digest().entries, bytes);
    }
    let distinct = ingesting.finish().await?;
    Ok((entries.digest(), distinct))
}

pub(super) fn fail_on_duplicates(
    meta: &BuildMeta,
    index_id: i64,
    duplicates: &ilmenite_sort::Duplicates,
) -> Result<(), TaskError> {
    if duplicates.is_empty() {
        return Ok(());
    }
    let mut failure = None;
    add_duplicates(meta, index_id, duplicates, &mut failure)?;
    match failure {
        Some(failure) => Err(failure.into()),
        None => Ok(()),
    }
}

pub(super) fn report(context: &SubtaskContext, storage: &ObjectStorage, so_far: EntryDigest, expected: u64) {
    let stats = storage.stats();
    context.progress(Progress {
        rows: so_far.entries,
        bytes: so_far.bytes,
        rows_expected: expected,
        object_requests: stats.requests(),
        object_bytes: stats.bytes_in + stats.bytes_out,
        ..Progress::default()
    });
}

/// A writer that ingests entries at the build's snapshot timestamp, throttled to the job's maximum write
/// speed.
pub(crate) struct IngestWriter<'a> {
    context: &'a SubtaskContext,
    engine: &'a Backfill,
    meta: &'a BuildMeta,
    settings: Arc<LiveSettings>,
    ingest: Box<dyn Ingest>,
    entries: u64,
    /// Used when whole rows are copied: the key prefix of the table or index currently being ingested, and
    /// the number of entries ingested under earlier prefixes.
    prefix: Vec<u8>,
    ingested: u64,
    /// The index columns whose distinct values are counted, or `None` if nothing is counted.
    columns: Option<KeyColumns>,
    distinct: DistinctCounts,
    looked_at: Instant,
}

impl<'a> IngestWriter<'a> {
    pub(crate) async fn begin(
        engine: &'a Backfill,
        context: &'a SubtaskContext,
        meta: &'a BuildMeta,
        range: KeyRange,
    ) -> Result<Self, TaskError> {
        let (settings, _) = engine.settings(meta.job_id).await?;
        if meta.is_in_place() {
            let (pending, prefixes) = (engine.pending_ingests()?, meta.prefixes_filled());
            pending
                .open(meta.snapshot, &prefixes)
                .await
                .map_err(store_error)?;
        }
        let mut ingest = engine
            .store()
            .ingest(range, meta.snapshot)
            .await
            .map_err(store_error)?;
        let shown = context.report.clone();
        ingest.tell(Arc::new(move |hindrance| {
            let now_ms = clock::wall_ms();
            shown.retrying(hindrance.map(|error| RetryStatus {
                error: TaskError::new(error.class(), error.to_string()),
                attempts: 1,
                since_ms: now_ms,
                next_try_ms: now_ms,
            }));
        }));
        let looked_at = Instant::now();
        Ok(IngestWriter {
            context,
            engine,
            meta,
            settings,
            ingest,
            entries: 0,
            prefix: Vec::new(),
            ingested: 0,
            columns: None,
            distinct: DistinctCounts::default(),
            looked_at,
        })
    }

    /// Enables counting of distinct values for the index whose entries will be written.
    pub(crate) fn counting(self, meta: &BuildMeta, index: IndexId) -> Result<Self, TaskError> {
        let columns = match index {
            COPIES => None,
            index => KeyColumns::of(meta.index(index)?),
        };
        Ok(IngestWriter { columns, ..self })
    }

    pub(crate) async fn write(&mut self, batch: &KvBatch) -> Result<(), TaskError> {
        let context = self.context;
        if context.cancel.is_cancelled() {
            return Err(cancelled());
        }
        loop {
            if self.looked_at.elapsed() > Duration::from_secs(1) {
                self.settings = self.engine.settings(self.meta.job_id).await?.0;
                self.looked_at = Instant::now();
            }
            let Some(wait) = self.settings.limiter.take(batch.bytes() as u64) else {
                break;
            };
            let rest = context
                .report
                .waiting_for(Bottleneck::WriteSpeed, tokio::time::sleep(wait));
            context
                .cancel
                .run_until_cancelled(rest)
                .await
                .ok_or_else(cancelled)?;
        }
        let written = async {
            match self.meta.copies_rows() {
                true => self.write_by_prefix(batch).await,
                false => self.ingest.write(batch).await.map_err(store_error),
            }
        };
        context.report.waiting_for(Bottleneck::Store, written).await?;
        self.entries += batch.len() as u64;
        if let Some(columns) = &self.columns {
            self.distinct.add(columns, batch);
        }
        Ok(())
    }

    /// Writes a batch that may span several tables and indexes, starting a separate ingest for each key
    /// prefix.
    async fn write_by_prefix(&mut self, batch: &KvBatch) -> Result<(), TaskError> {
        let has_prefix = |at: usize| !self.prefix.is_empty() && batch.key(at).starts_with(&self.prefix);
        if batch.is_empty() || (has_prefix(0) && has_prefix(batch.len() - 1)) {
            return self.ingest.write(batch).await.map_err(store_error);
        }
        let prefix_of = |key: &[u8]| key[..partition_prefix_len(key).unwrap_or(key.len())].to_vec();
        let mut part = KvBatch::new();
        for (key, value) in batch.iter() {
            if !key.starts_with(&self.prefix) || self.prefix.is_empty() {
                if !part.is_empty() {
                    self.ingest.write(&part).await.map_err(store_error)?;
                    part.clear();
                }
                self.prefix = prefix_of(key);
                let next = self
                    .engine
                    .store()
                    .ingest(KeyRange::prefix(&self.prefix), self.meta.snapshot);
                let done = std::mem::replace(&mut self.ingest, next.await.map_err(store_error)?);
                self.ingested += done.finish().await.map_err(store_error)?.entries;
            }
            part.push(key, value);
        }
        self.ingest.write(&part).await.map_err(store_error)
    }

    /// Makes all written entries visible at the snapshot timestamp, and returns the distinct-value counts.
    pub(crate) async fn finish(self) -> Result<DistinctCounts, TaskError> {
        if self.context.cancel.is_cancelled() {
            return Err(cancelled());
        }
        let finished = self
            .context
            .report
            .waiting_for(Bottleneck::Store, self.ingest.finish());
        let ingested = self.ingested + finished.await.map_err(store_error)?.entries;
        if ingested != self.entries {
            let text = format!(
                "the store ingested {ingested} entries, but {} were written",
                self.entries
            );
            return Err(ilmenite_alter::DdlError::bug(text).into());
        }
        Ok(self.distinct)
    }
}
