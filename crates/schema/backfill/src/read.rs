//! Runs a read-index subtask, which scans ranges of rows at the snapshot and generates the entries of every
//! new index.
//!
//! The entries are written to sorted runs or pushed to the nodes of a shuffle. Keys are sorted without the
//! prefix that all keys of an index share. A subtask that reads several partitions sorts full keys instead,
//! so that the partitions share one sorter and its runs.

mod import_rows;
mod row_copy;

use ilmenite_alter::{BuildFailure, DdlError};
use ilmenite_catalog::{IndexId, TableId};
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{RunSetBuilder, RunSorter, SortedEntries, SortedRun, SorterOptions};
use ilmenite_stats::{PartialStatistics, StatisticsDetail};
use ilmenite_store::{EntryDigest, KvBatch};
use ilmenite_table::{IndexEntries, Projection};
use ilmenite_task::{Bottleneck, Progress, SubtaskContext, TaskError};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::checkpoint::{Checkpoints, ScanPosition, restore};
use crate::conflict::{add_duplicates, fail_on_duplicates};
use crate::distinct_counts::DistinctCounts;
use crate::import::READING_BYTES;
use crate::ingest::MemoryIngest;
use crate::meta::{
    BackfillRowSource, BuildMeta, COPIES, ReadIndexOutput, ReadMeta, ReadOutput, SAVED_ROWS, cancelled,
    parse, sort_error, store_error, to_value,
};
use crate::range_merge::{report, with_retry_reporting};
use crate::shuffle::{Outbox, SentEntries, ShuffleLayout};
use crate::sizing::{SCAN_BYTES, outbox_bytes, sorters_per_scan};
use crate::validate::RangeValidator;
use crate::{Backfill, statistics};
use row_copy::RowCopyState;

/// A checkpoint spills every sorter. That is free if one is about to spill anyway, so it then happens after
/// only this many checkpoint intervals. Otherwise it adds a run, and happens after
/// `FORCED_CHECKPOINT_INTERVALS`.
const EARLY_CHECKPOINT_INTERVALS: f64 = 0.25;
const FORCED_CHECKPOINT_INTERVALS: f64 = 4.0;

/// The state of a subtask, which is also its checkpoint.
#[derive(Clone, Default, Serialize, Deserialize)]
struct ReadState {
    /// The results of the scans that are finished.
    output: ReadOutput,
    /// The position of the current scan, and the number of rows before it.
    position: ScanPosition,
    rows: u64,
    /// In a checkpoint, the entries and runs that the current scan has produced for each of its indexes.
    indexes: Vec<ReadIndexOutput>,
    /// In a checkpoint of a shuffle, the entries before the position.
    #[serde(default)]
    sent: SentEntries,
    /// The entries that were sorted in memory and ingested. After a pause, the subtask sorts them again.
    #[serde(default)]
    ingested: Vec<MemoryIngest>,
    progress: Progress,
}

pub(super) async fn run(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
) -> Result<Value, TaskError> {
    let part: ReadMeta = parse(&context.subtask.meta)?;
    let storage = with_retry_reporting(engine.storage(meta).await?, context);
    // Sort as many indexes per scan as memory allows. The remaining indexes need additional scans.
    let min_sorter_bytes = RunSorter::min_budget_bytes(&storage) as u64;
    let source_bytes = match &part.source {
        BackfillRowSource::Table => 0,
        _ => READING_BYTES.min(engine.slot_budget_bytes() / 4),
    };
    let slot_bytes = engine.slot_budget_bytes().saturating_sub(source_bytes);
    let statistics_bytes =
        statistics::memory_bytes(meta, slot_bytes.saturating_sub(SCAN_BYTES + min_sorter_bytes));
    let slot_bytes = slot_bytes - statistics_bytes;
    let shuffle_layout = meta.layout.as_ref().filter(|_| part.lost.is_empty());
    let (indexes_per_scan, per_index) = match meta.import {
        _ if shuffle_layout.is_some() => (meta.index_ids.len(), 0),
        // Import files are read only once, so all sorters share a single pass.
        Some(_) => (
            meta.index_ids.len(),
            sorters_per_scan(slot_bytes / meta.index_ids.len() as u64, 1, min_sorter_bytes).1,
        ),
        None => sorters_per_scan(slot_bytes, meta.index_ids.len(), min_sorter_bytes),
    };
    let needed = per_index * indexes_per_scan as u64 + SCAN_BYTES + source_bytes + statistics_bytes;
    let needed = needed + shuffle_layout.map_or(0, |layout| outbox_bytes(layout.ranges.len()));
    let _memory = engine.acquire_memory(needed, context).await?;

    let shared = ReadIndexContext {
        engine,
        context,
        meta,
        storage,
        index_budget_bytes: per_index as usize,
        part: &part,
        partition: meta.partition_of(&part.range).filter(|_| part.more.is_empty()),
        shuffle_layout,
    };
    let mut state: ReadState = restore(context)?;
    state.output.partition = shared.partition;
    state.progress.rows_expected = part.rows;
    // A subtask that reads the whole table also ingests the entries itself if they fit in memory.
    state.progress.writes_expected =
        u64::from(part.whole && !meta.always_writes_runs) * part.rows * meta.index_ids.len() as u64;
    if let Some(import) = &meta.import {
        // An import sorts whole rows and all their entries together, so it needs only one pass.
        let mut pass = ReadPass::open(&shared, &meta.index_ids, &mut state).await?;
        if statistics_bytes > 0 {
            let (detail, parts) = (
                StatisticsDetail::default(),
                context.task.planned(context.subtask.step),
            );
            let partial = PartialStatistics::new(&meta.table, None, detail, parts, statistics_bytes);
            pass.statistics = statistics::ok_or_warn(meta, partial);
        }
        pass.read_for_import(import, source_bytes as usize, &mut state)
            .await?;
        if let Some(partial) = pass.statistics.take() {
            state.output.gathered =
                statistics::write_partial(engine, context, meta, &shared.storage, partial).await?;
        }
        pass.finish(&mut state).await?;
    } else {
        shared.scan_table(indexes_per_scan, &mut state).await?;
    }
    Ok(to_value(&state.output)?)
}

/// The context shared by all scans of a subtask's ranges.
struct ReadIndexContext<'a> {
    engine: &'a Backfill,
    context: &'a SubtaskContext,
    meta: &'a BuildMeta,
    storage: ObjectStorage,
    /// The memory budget of each index's sorter, in bytes.
    index_budget_bytes: usize,
    part: &'a ReadMeta,
    /// The partition that is read, if there is exactly one.
    partition: Option<TableId>,
    shuffle_layout: Option<&'a ShuffleLayout>,
}

impl ReadIndexContext<'_> {
    fn report(&self, progress: Progress) -> Progress {
        report(self.context, &self.storage, progress)
    }

    /// Scans the rows once for every `indexes_per_scan` indexes, from the position in `state`.
    async fn scan_table(&self, indexes_per_scan: usize, state: &mut ReadState) -> Result<(), TaskError> {
        // An attempt that had more memory may have sorted more indexes together than this one can.
        if state.indexes.len() > indexes_per_scan {
            (state.position, state.rows, state.indexes) = Default::default();
        }
        while let ids @ [_, ..] = &self.meta.index_ids[state.output.indexes.len()..] {
            let is_first = state.output.indexes.is_empty();
            let count = if state.indexes.is_empty() {
                indexes_per_scan
            } else {
                state.indexes.len()
            };
            let mut scan = ReadPass::open(self, &ids[..count.min(ids.len())], state).await?;
            // Only the first scan of a range validates and rewrites its rows. Further scans, for more indexes
            // or for lost shuffle ranges, read the rows as already rewritten.
            let validator = match is_first && self.part.lost.is_empty() && state.ingested.is_empty() {
                true => RangeValidator::new(self.engine, self.context, self.meta)?,
                false => None,
            };
            scan.read(validator, state).await?;
            if !is_first && state.rows != state.output.rows {
                return Err(DdlError::bug(format!(
                    "a repeated scan of the snapshot returned {} rows, but the first scan returned {}",
                    state.rows, state.output.rows
                ))
                .into());
            }
            state.output.rows = std::mem::take(&mut state.rows);
            state.position = ScanPosition::default();
            scan.finish(state).await?;
        }
        Ok(())
    }
}

/// The runs of one index that are stored already.
struct StoredEntries {
    runs: RunSetBuilder,
    /// The path prefix of this attempt's runs.
    path: String,
    /// The digest of the entries that earlier attempts produced.
    resumed: EntryDigest,
}

/// The destination of a scan's rows.
enum PassSink<'a> {
    /// One sorter per index receives that index's entries.
    Sorters(Vec<RunSorter>),
    /// The entries are sent to the nodes that sort them in memory.
    Shuffle(Box<Outbox<'a>>),
    /// Whole rows are copied to another table. See `RowCopyState::add_batch` for the sorters.
    RowCopy(Box<RowCopyState<'a>>, Vec<RunSorter>),
}

impl PassSink<'_> {
    fn sorters(&mut self) -> &mut [RunSorter] {
        match self {
            PassSink::Sorters(sorters) | PassSink::RowCopy(_, sorters) => sorters,
            PassSink::Shuffle(_) => &mut [],
        }
    }
}

/// One scan of a subtask's ranges, which generates the entries of a subset of the indexes.
struct ReadPass<'a> {
    shared: &'a ReadIndexContext<'a>,
    ids: &'a [IndexId],
    /// For each index, the prefix that its keys are sorted without.
    prefixes: Vec<Vec<u8>>,
    entries: IndexEntries,
    sink: PassSink<'a>,
    /// For each sorter, the runs that it has stored.
    stored: Vec<StoredEntries>,
    /// The statistics collector of an import. It is dropped if collection fails.
    statistics: Option<PartialStatistics>,
}

impl<'a> ReadPass<'a> {
    /// Prepares the scan for `ids`, and takes over the runs of an earlier attempt from `state`.
    async fn open(
        shared: &'a ReadIndexContext<'a>,
        ids: &'a [IndexId],
        state: &mut ReadState,
    ) -> Result<Self, TaskError> {
        let (prefix, cancel) = (shared.engine.run_prefix(shared.context), &shared.context.cancel);
        let mut resumed = std::mem::take(&mut state.indexes).into_iter();
        let (mut sorters, mut stored) = (Vec::new(), Vec::new());
        let sorted_ids = if shared.shuffle_layout.is_none() { ids } else { &[] };
        for (&id, position) in sorted_ids.iter().zip(state.output.indexes.len()..) {
            let earlier = resumed.next().unwrap_or_default();
            let path = format!("{prefix}/{position}");
            let options = SorterOptions {
                budget_bytes: shared.index_budget_bytes,
                prefix: path.clone(),
                duplicates: shared.meta.duplicates(id),
                in_memory_allowed: !shared.meta.always_writes_runs
                    && earlier.runs.is_empty()
                    && match shared.meta.spans_all_partitions(id) {
                        true => shared.part.alone,
                        false => shared.part.whole,
                    },
            };
            sorters.push(RunSorter::new(&shared.storage, options, cancel).map_err(sort_error)?);
            let runs = RunSetBuilder::resume(&earlier.runs, &shared.storage, cancel).await;
            stored.push(StoredEntries {
                runs: runs.map_err(sort_error)?,
                path,
                resumed: earlier.entries,
            });
        }
        let copier = match ids {
            [COPIES] | [COPIES, SAVED_ROWS] => shared.meta.copier()?,
            _ => None,
        };
        let sink = if let Some(copier) = copier {
            let row_copy = RowCopyState::new(copier, &shared.meta.table, shared.context.subtask.ordinal);
            PassSink::RowCopy(Box::new(row_copy), sorters)
        } else if let Some(layout) = shared.shuffle_layout {
            PassSink::Shuffle(Box::new(Outbox::new(
                shared.engine,
                shared.context,
                layout,
                ids,
                &state.sent,
            )))
        } else {
            PassSink::Sorters(sorters)
        };
        Ok(ReadPass {
            shared,
            ids,
            prefixes: ids
                .iter()
                .map(|id| shared.meta.key_prefix(*id, shared.partition))
                .collect(),
            entries: shared.meta.index_entries(ids)?,
            sink,
            statistics: None,
            stored,
        })
    }

    /// Scans the subtask's ranges from the position in `state` to their end.
    async fn read(
        &mut self,
        mut validator: Option<RangeValidator<'_>>,
        state: &mut ReadState,
    ) -> Result<(), TaskError> {
        let ReadIndexContext {
            engine,
            context,
            meta,
            ..
        } = *self.shared;
        let (_, batch_rows) = engine.settings(meta.job_id).await?;
        let options = ilmenite_table::scan_options(batch_rows);
        // Validation, row copies and statistics read columns that the indexes do not have.
        let projection = match validator.is_none() && !meta.copies_rows() {
            true => Projection::for_indexes(&meta.table, self.ids).map_err(DdlError::from)?,
            false => None,
        };
        let bottleneck = match self.sink {
            PassSink::Shuffle(_) => Bottleneck::Network,
            PassSink::Sorters(_) | PassSink::RowCopy(..) => Bottleneck::ObjectStorage,
        };
        let (ranges, mut batch) = (self.shared.part.ranges(), KvBatch::new());
        let mut checkpoints = Checkpoints::new(engine, context);
        while let Some(range) = state.position.remaining_range(&ranges) {
            self.entries.set_table(meta.physical_id_of(&range));
            if let Some(validator) = &mut validator {
                validator.begin_range(range.clone()).await?;
            }
            let scan = match &projection {
                Some(projection) => projection.scan(engine.store(), range, meta.snapshot, options),
                None => engine.store().scan(range, meta.snapshot, options),
            };
            let (mut scan, mut is_due) = (scan.map_err(store_error)?, false);
            while !is_due {
                let next = context
                    .report
                    .waiting_for(Bottleneck::Store, scan.next_batch(&mut batch));
                if !next.await.map_err(store_error)? {
                    state.position.end_range();
                    break;
                }
                if context.cancel.is_cancelled() {
                    return Err(cancelled());
                }
                state.progress.bytes += batch.bytes() as u64;
                if let Some(validator) = &mut validator {
                    validator.validate_batch(&mut batch).await?;
                }
                context.report.waiting_for(bottleneck, self.sort(&batch)).await?;
                state.position.advance_past(&batch);
                state.rows += batch.len() as u64;
                state.progress.rows = state.progress.rows.max(state.rows);
                self.shared.report(state.progress);
                is_due = self.wants_checkpoint(&checkpoints, batch.len());
            }
            if let Some(validator) = &mut validator {
                validator.finish_range().await?;
            }
            if is_due {
                let checkpoint = context.report.waiting_for(bottleneck, self.checkpoint(state));
                checkpoints.record(&checkpoint.await?).await?;
            }
        }
        Ok(())
    }

    /// Returns whether to record a checkpoint after a batch of `rows` rows. While the entries are only in
    /// memory, only a pause causes one. An import has none, because it cannot resume its statistics and row
    /// numbering.
    fn wants_checkpoint(&mut self, checkpoints: &Checkpoints<'_>, rows: usize) -> bool {
        let mut spilling = self.sink.sorters().iter().filter(|sorter| !sorter.is_in_memory());
        let is_due = checkpoints.intervals_elapsed(EARLY_CHECKPOINT_INTERVALS)
            && spilling.any(|sorter| {
                sorter.is_nearly_full(rows) || checkpoints.intervals_elapsed(FORCED_CHECKPOINT_INTERVALS)
            });
        self.shared.meta.import.is_none() && (is_due || self.shared.context.pausing.is_cancelled())
    }

    /// Stores all entries so far, and returns the state from which another attempt can continue.
    async fn checkpoint(&mut self, state: &ReadState) -> Result<ReadState, TaskError> {
        let mut checkpoint = state.clone();
        if let PassSink::Shuffle(outbox) = &mut self.sink {
            checkpoint.sent = outbox.flush().await?;
        }
        for at in 0..self.stored.len() {
            let sorter = &mut self.sink.sorters()[at];
            let runs = sorter.flush_runs().await.map_err(sort_error)?;
            fail_on_duplicates(
                self.shared.meta,
                self.ids[at],
                &self.prefixes[at],
                sorter.duplicates_found(),
            )?;
            let pushed = sorter.pushed();
            self.stored[at].runs.add(runs);
            checkpoint.indexes.push(self.index_output(at, pushed).await?);
        }
        checkpoint.progress = self.shared.report(state.progress);
        Ok(checkpoint)
    }

    /// Returns the output for the index at position `at`, after storing the list of its runs.
    ///
    /// `pushed` counts every entry given to the sorter, including identical entries that the sorter
    /// collapsed. If a bug made the scan read a row twice, the digest would therefore differ from that of
    /// the ingested entries.
    async fn index_output(
        &mut self,
        at: usize,
        mut pushed: EntryDigest,
    ) -> Result<ReadIndexOutput, TaskError> {
        let (stored, context) = (&mut self.stored[at], self.shared.context);
        let seed = context.subtask.ordinal.into();
        let runs = stored
            .runs
            .store(&self.shared.storage, &stored.path, seed, &context.cancel)
            .await;
        pushed.merge(&stored.resumed);
        Ok(ReadIndexOutput {
            index_id: self.ids[at],
            entries: pushed,
            runs: runs.map_err(sort_error)?,
            ..ReadIndexOutput::default()
        })
    }

    /// Generates the index entries for a batch of rows, keyed by record key. The entries go to the local
    /// sorters or, in an in-memory shuffle, to the nodes that sort them.
    async fn sort(&mut self, rows: &KvBatch) -> Result<(), TaskError> {
        if let Some(partial) = &mut self.statistics
            && statistics::ok_or_warn(self.shared.meta, partial.add(rows)).is_none()
        {
            self.statistics = None;
        }
        if let PassSink::RowCopy(row_copy, sorters) = &mut self.sink {
            return row_copy.add_batch(rows, sorters).await;
        }
        let lost = &self.shared.part.lost;
        let layout = self.shared.meta.layout.as_ref().filter(|_| !lost.is_empty());
        let mut cursor = self.entries.for_batch(rows);
        while let Some((at, entries)) = cursor.next_entries().map_err(DdlError::from)? {
            let prefix_len = self.prefixes[at].len();
            let entries = entries.iter().map(|(key, value)| (&key[prefix_len..], value));
            match (&mut self.sink, layout) {
                (PassSink::Shuffle(outbox), _) => outbox.add(at, entries).await?,
                (sink, None) => sink.sorters()[at].add_all(entries).await.map_err(sort_error)?,
                (sink, Some(layout)) => {
                    let ranges = layout.index_ranges(self.ids[at]);
                    let is_lost = |key| lost.binary_search(&layout.find(&ranges, key)).is_ok();
                    let entries = entries.filter(|(key, _)| is_lost(key));
                    sink.sorters()[at].add_all(entries).await.map_err(sort_error)?;
                }
            }
        }
        Ok(())
    }

    /// Finishes sorting, ingests the indexes that fit in memory, and adds each index's result to the output.
    async fn finish(mut self, state: &mut ReadState) -> Result<(), TaskError> {
        let (sorters, ordered_ingest) = match std::mem::replace(&mut self.sink, PassSink::Sorters(Vec::new()))
        {
            PassSink::Sorters(sorters) => (sorters, None),
            PassSink::RowCopy(row_copy, sorters) => (sorters, row_copy.ordered_ingest),
            PassSink::Shuffle(mut outbox) => return self.finish_shuffle(&mut outbox, state).await,
        };
        let mut failure: Option<BuildFailure> = None;
        let mut all = Vec::with_capacity(self.ids.len());
        for (at, sorter) in sorters.into_iter().enumerate() {
            let sorted = self
                .shared
                .context
                .report
                .waiting_for(Bottleneck::ObjectStorage, sorter.finish());
            let sorted = sorted.await.map_err(sort_error)?;
            if !sorted.duplicates.is_empty() {
                add_duplicates(
                    self.shared.meta,
                    self.ids[at],
                    &self.prefixes[at],
                    &sorted.duplicates,
                    &mut failure,
                )?;
            }
            all.push(sorted);
        }
        // Report duplicates before ingesting anything, because ingestion can be slow and would delay the
        // error.
        if let Some(failure) = failure {
            return Err(failure.into());
        }
        let mut indexes = Vec::with_capacity(all.len());
        for (at, sorted) in all.into_iter().enumerate() {
            let mut ingested = Default::default();
            match sorted.run {
                SortedRun::InMemory(entries) => ingested = self.ingest(at, entries, state).await?,
                SortedRun::Stored(runs) => self.stored[at].runs.add(runs),
            }
            let mut index = self.index_output(at, sorted.pushed).await?;
            (index.ingested, index.distinct) = ingested;
            indexes.push(index);
        }
        // Commit the presorted rows that bypassed the sort last. An attempt that fails is then unlikely to
        // leave rows in the store before it is retried.
        if let (Some(ordered_ingest), [index]) = (ordered_ingest, &mut indexes[..]) {
            index.ingested = ordered_ingest.finish().await?;
            index.entries.merge(&index.ingested);
        }
        self.shared.report(state.progress);
        state.output.indexes.extend(indexes);
        Ok(())
    }

    /// Sends the remaining entries, and adds each index's result to the output.
    async fn finish_shuffle(
        &mut self,
        outbox: &mut Outbox<'_>,
        state: &mut ReadState,
    ) -> Result<(), TaskError> {
        let report = &self.shared.context.report;
        let sent = report.waiting_for(Bottleneck::Network, outbox.flush()).await?;
        state.output.pushed = sent.entries;
        let indexes = self.ids.iter().zip(sent.digests);
        state.output.indexes = indexes
            .map(|(&index_id, entries)| ReadIndexOutput {
                index_id,
                entries,
                ..ReadIndexOutput::default()
            })
            .collect();
        Ok(())
    }

    /// Ingests the index at position `at`, which fit entirely in memory, without using object storage.
    async fn ingest(
        &mut self,
        at: usize,
        entries: SortedEntries,
        state: &mut ReadState,
    ) -> Result<(EntryDigest, DistinctCounts), TaskError> {
        if entries.is_empty() {
            return Ok(Default::default());
        }
        let (index_id, prefix) = (self.ids[at], &self.prefixes[at]);
        let mut entries = entries.with_key_prefix(prefix);
        let earlier = state
            .ingested
            .iter()
            .position(|ingest| ingest.index_id == index_id);
        let mut ingest = earlier.map(|at| state.ingested.remove(at)).unwrap_or_default();
        ingest.index_id = index_id;
        let (shared, before, progress) = (self.shared, state.progress, &mut state.progress);
        let report = |rows, bytes| {
            (progress.rows_written, progress.bytes_written) =
                (before.rows_written + rows, before.bytes_written + bytes);
            shared.report(*progress);
        };
        let ingested = ingest
            .run(
                shared.engine,
                shared.context,
                shared.meta,
                prefix,
                &mut entries,
                report,
            )
            .await?;
        state.ingested.push(ingest);
        if ingested.is_none() {
            // The next attempt counts the rows and entries again.
            state.progress = Progress::default();
            shared.context.report.checkpoint(to_value(state)?).await?;
        }
        ingested.ok_or_else(cancelled)
    }
}
