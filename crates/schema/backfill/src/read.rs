//! Runs a read-index subtask, which scans ranges of rows at the snapshot and generates the entries of every
//! new index.
//!
//! The entries are written to sorted runs or pushed to the nodes of a shuffle. Keys are sorted without the
//! prefix that all keys of an index share. A subtask that reads several partitions sorts full keys instead,
//! so that the partitions share one sorter and its runs.

mod import_rows;
mod row_copy;

use ilmenite_alter::{BuildFailure, DdlError};
use ilmenite_base::background;
use ilmenite_catalog::{IndexId, TableId};
use ilmenite_codec::IndexEncoder;
use ilmenite_codec::key::decode_record_handle;
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{RunSetBuilder, RunSorter, SortedEntries, SortedRun, SorterOptions};
use ilmenite_stats::{PartialStatistics, StatisticsDetail};
use ilmenite_store::{EntryDigest, KvBatch};
use ilmenite_table::{Projection, RowExtender};
use ilmenite_task::{Bottleneck, Progress, SubtaskContext, TaskError};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::checkpoint::{Checkpoints, ScanPosition, restore};
use crate::conflict::{add_duplicates, fail_on_duplicates};
use crate::distinct_counts::DistinctCounts;
use crate::import::READING_BYTES;
use crate::ingest::MemoryIngest;
use crate::meta::{
    AS_READ, BackfillRowSource, BuildMeta, COPIES, ReadIndexOutput, ReadMeta, ReadOutput, cancelled, parse,
    sort_error, store_error, value,
};
use crate::range_merge::{observed, report};
use crate::shuffle::{Outbox, SentEntries, ShuffleLayout};
use crate::sizing::{SCAN_BYTES, outbox_bytes, sorters};
use crate::validate::RangeValidator;
use crate::{Backfill, statistics};
use row_copy::RowCopyState;

/// A checkpoint spills every sorter. That is free if one is about to spill anyway, so it then happens after
/// only this many checkpoint intervals. Otherwise it adds a run, and happens after `FORCED_INTERVALS`.
const FREE_INTERVALS: f64 = 0.25;
const FORCED_INTERVALS: f64 = 4.0;

/// Works like `map_err(DdlError::from)?`, which would copy each value through the memory of a large result.
macro_rules! try_row {
    ($result:expr) => {
        match $result {
            Ok(value) => value,
            Err(error) => return Err(DdlError::from(error).into()),
        }
    };
}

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
    let storage = observed(engine.storage(meta).await?, context);
    // Sort as many indexes per scan as memory allows. The remaining indexes need additional scans.
    let least = RunSorter::min_budget_bytes(&storage) as u64;
    let source_bytes = match &part.source {
        BackfillRowSource::Table => 0,
        _ => READING_BYTES.min(engine.slot_budget_bytes() / 4),
    };
    let slot_bytes = engine.slot_budget_bytes().saturating_sub(source_bytes);
    let statistics_bytes = statistics::memory_bytes(meta, slot_bytes.saturating_sub(SCAN_BYTES + least));
    let slot_bytes = slot_bytes - statistics_bytes;
    let pushes_to = meta.layout.as_ref().filter(|_| part.lost.is_empty());
    let (indexes_per_scan, per_index) = match meta.import {
        _ if pushes_to.is_some() => (meta.index_ids.len(), 0),
        // Import files are read only once, so all sorters share a single pass.
        Some(_) => (
            meta.index_ids.len(),
            sorters(slot_bytes / meta.index_ids.len() as u64, 1, least).1,
        ),
        None => sorters(slot_bytes, meta.index_ids.len(), least),
    };
    let needed = per_index * indexes_per_scan as u64 + SCAN_BYTES + source_bytes + statistics_bytes;
    let needed = needed + pushes_to.map_or(0, |layout| outbox_bytes(layout.ranges.len()));
    let _memory = engine.take_memory(needed, context).await?;

    let reading = ReadIndexContext {
        engine,
        context,
        meta,
        storage,
        index_budget_bytes: per_index as usize,
        part: &part,
        partition: meta.partition_of(&part.range).filter(|_| part.more.is_empty()),
        pushes_to,
    };
    let mut state: ReadState = restore(context)?;
    state.output.partition = reading.partition;
    state.progress.rows_expected = part.rows;
    // A subtask that reads the whole table also ingests the entries itself if they fit in memory.
    state.progress.writes_expected =
        u64::from(part.whole && !meta.always_writes_runs) * part.rows * meta.index_ids.len() as u64;
    if let Some(import) = &meta.import {
        // An import sorts whole rows and all their entries together, so it needs only one pass.
        let mut pass = ReadPass::open(&reading, &meta.index_ids, &mut state).await?;
        if statistics_bytes > 0 {
            let (detail, parts) = (
                StatisticsDetail::default(),
                context.task.planned(context.subtask.step),
            );
            let piece = PartialStatistics::new(&meta.table, None, detail, parts, statistics_bytes);
            pass.statistics = statistics::or_none(meta, piece);
        }
        pass.read_for_import(import, source_bytes as usize, &mut state)
            .await?;
        if let Some(piece) = pass.statistics.take() {
            state.output.gathered = statistics::leave(engine, context, meta, &reading.storage, piece).await?;
        }
        pass.finish(&mut state).await?;
    } else {
        reading.scan_table(indexes_per_scan, &mut state).await?;
    }
    Ok(value(&state.output)?)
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
    pushes_to: Option<&'a ShuffleLayout>,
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
            let look = match is_first && self.part.lost.is_empty() && state.ingested.is_empty() {
                true => RangeValidator::new(self.engine, self.context, self.meta)?,
                false => None,
            };
            scan.read(look, state).await?;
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

/// One scan of a subtask's ranges, which generates the entries of a subset of the indexes.
struct ReadPass<'a> {
    of: &'a ReadIndexContext<'a>,
    ids: &'a [IndexId],
    /// For each index, the prefix that its keys are sorted without.
    prefixes: Vec<Vec<u8>>,
    extension: RowExtender,
    encoders: Vec<IndexEncoder>,
    /// One sorter per index. Empty in an in-memory shuffle, where `outbox` sends the entries to the nodes
    /// that sort them.
    sorters: Vec<RunSorter>,
    stored: Vec<StoredEntries>,
    outbox: Option<Outbox<'a>>,
    /// The row copier, if this pass copies whole rows instead of generating index entries.
    copying: Option<RowCopyState<'a>>,
    /// The statistics collector of an import. It is dropped if collection fails.
    statistics: Option<PartialStatistics>,
    buffers: [Vec<u8>; 3],
}

impl<'a> ReadPass<'a> {
    /// Prepares the scan for `ids`, and takes over the runs of an earlier attempt from `state`.
    async fn open(
        of: &'a ReadIndexContext<'a>,
        ids: &'a [IndexId],
        state: &mut ReadState,
    ) -> Result<Self, TaskError> {
        let (prefix, cancel) = (of.engine.run_prefix(of.context), &of.context.cancel);
        let mut resumed = std::mem::take(&mut state.indexes).into_iter();
        let (mut sorters, mut stored) = (Vec::new(), Vec::new());
        let sorted_ids = if of.pushes_to.is_none() { ids } else { &[] };
        for (&id, position) in sorted_ids.iter().zip(state.output.indexes.len()..) {
            let earlier = resumed.next().unwrap_or_default();
            let path = format!("{prefix}/{position}");
            let options = SorterOptions {
                budget_bytes: of.index_budget_bytes,
                prefix: path.clone(),
                duplicates: of.meta.duplicates(id),
                in_memory_allowed: !of.meta.always_writes_runs
                    && earlier.runs.is_empty()
                    && match of.meta.is_of_all_rows(id) {
                        true => of.part.alone,
                        false => of.part.whole,
                    },
            };
            sorters.push(RunSorter::new(&of.storage, options, cancel).map_err(sort_error)?);
            let runs = RunSetBuilder::resume(&earlier.runs, &of.storage, cancel).await;
            stored.push(StoredEntries {
                runs: runs.map_err(sort_error)?,
                path,
                resumed: earlier.entries,
            });
        }
        Ok(ReadPass {
            of,
            ids,
            prefixes: ids
                .iter()
                .map(|id| of.meta.key_prefix(*id, of.partition))
                .collect(),
            extension: of.meta.extension(ids)?,
            encoders: of.meta.encoders(ids)?,
            copying: match ids {
                [COPIES] | [COPIES, AS_READ] => of
                    .meta
                    .copier()?
                    .map(|copier| RowCopyState::new(copier, &of.meta.table, of.context.subtask.ordinal)),
                _ => None,
            },
            outbox: of
                .pushes_to
                .map(|layout| Outbox::new(of.engine, of.context, layout, ids, &state.sent)),
            statistics: None,
            buffers: Default::default(),
            sorters,
            stored,
        })
    }

    /// Scans the subtask's ranges from the position in `state` to their end.
    async fn read(
        &mut self,
        mut look: Option<RangeValidator<'_>>,
        state: &mut ReadState,
    ) -> Result<(), TaskError> {
        let ReadIndexContext {
            engine,
            context,
            meta,
            ..
        } = *self.of;
        let (_, batch_rows) = engine.settings(meta.job_id).await?;
        let options = ilmenite_table::scan_options(batch_rows);
        // Validation, row copies and statistics read columns that the indexes do not have.
        let projection = match look.is_none() && !meta.copies_rows() {
            true => Projection::for_indexes(&meta.table, self.ids).map_err(DdlError::from)?,
            false => None,
        };
        let waits_for = match self.outbox {
            Some(_) => Bottleneck::Network,
            None => Bottleneck::ObjectStorage,
        };
        let (ranges, mut batch) = (self.of.part.ranges(), KvBatch::new());
        let mut checkpoints = Checkpoints::new(engine, context);
        while let Some(range) = state.position.rest_of(&ranges) {
            let table = meta.rows_id(&range);
            self.encoders
                .iter_mut()
                .for_each(|encoder| encoder.set_table(table));
            if let Some(look) = &mut look {
                look.enter(range.clone()).await?;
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
                if let Some(look) = &mut look {
                    look.at(&mut batch).await?;
                }
                context.report.waiting_for(waits_for, self.sort(&batch)).await?;
                state.position.pass(&batch);
                state.rows += batch.len() as u64;
                state.progress.rows = state.progress.rows.max(state.rows);
                self.of.report(state.progress);
                is_due = self.wants_checkpoint(&checkpoints, batch.len());
            }
            if let Some(look) = &mut look {
                look.leave().await?;
            }
            if is_due {
                let checkpoint = context.report.waiting_for(waits_for, self.checkpoint(state));
                checkpoints.record(&checkpoint.await?).await?;
            }
        }
        Ok(())
    }

    /// Returns whether to record a checkpoint after a batch of `rows` rows. While the entries are only in
    /// memory, only a pause causes one. An import has none, because it cannot resume its statistics and row
    /// numbering.
    fn wants_checkpoint(&self, checkpoints: &Checkpoints<'_>, rows: usize) -> bool {
        let mut spilling = self.sorters.iter().filter(|sorter| !sorter.is_in_memory());
        let is_due = checkpoints.has_waited(FREE_INTERVALS)
            && spilling.any(|sorter| sorter.is_nearly_full(rows) || checkpoints.has_waited(FORCED_INTERVALS));
        self.of.meta.import.is_none() && (is_due || self.of.context.pausing.is_cancelled())
    }

    /// Stores all entries so far, and returns the state from which another attempt can continue.
    async fn checkpoint(&mut self, state: &ReadState) -> Result<ReadState, TaskError> {
        let mut checkpoint = state.clone();
        if let Some(outbox) = &mut self.outbox {
            checkpoint.sent = outbox.flush().await?;
        }
        for at in 0..self.sorters.len() {
            let runs = self.sorters[at].flush_runs().await.map_err(sort_error)?;
            let sorter = &self.sorters[at];
            fail_on_duplicates(
                self.of.meta,
                self.ids[at],
                &self.prefixes[at],
                sorter.duplicates_found(),
            )?;
            let pushed = sorter.pushed();
            self.stored[at].runs.add(runs);
            checkpoint.indexes.push(self.index_output(at, pushed).await?);
        }
        checkpoint.progress = self.of.report(state.progress);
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
        let (stored, context) = (&mut self.stored[at], self.of.context);
        let seed = context.subtask.ordinal.into();
        let runs = stored
            .runs
            .store(&self.of.storage, &stored.path, seed, &context.cancel)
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
        if let Some(piece) = &mut self.statistics
            && statistics::or_none(self.of.meta, piece.add(rows)).is_none()
        {
            self.statistics = None;
        }
        if let Some(copying) = &mut self.copying {
            return copying.take(rows, &mut self.sorters).await;
        }
        let [mut key_buf, mut value_buf, mut extended] = std::mem::take(&mut self.buffers);
        let lost = &self.of.part.lost;
        let layout = self.of.meta.layout.as_ref().filter(|_| !lost.is_empty());
        let ranges = layout
            .iter()
            .flat_map(|layout| self.ids.iter().map(|id| layout.of_index(*id)));
        let ranges: Vec<_> = ranges.collect();
        for (index, (key, row)) in rows.iter().enumerate() {
            background::yield_periodically(index);
            let handle = try_row!(decode_record_handle(key));
            let row = try_row!(self.extension.extend(row, handle, &mut extended));
            for (at, encoder) in self.encoders.iter_mut().enumerate() {
                if !self.extension.index_includes_row(at) {
                    continue;
                }
                let prefix_len = self.prefixes[at].len();
                let mut entries = try_row!(encoder.entries(row, handle));
                while try_row!(entries.next(&mut key_buf, &mut value_buf)).is_some() {
                    let key = &key_buf[prefix_len..];
                    if let Some(outbox) = &mut self.outbox {
                        if let Some(range) = outbox.push(at, key, &value_buf) {
                            outbox.send_and_push(range, key, &value_buf).await?;
                        }
                        continue;
                    }
                    let is_lost =
                        |layout: &ShuffleLayout| lost.binary_search(&layout.find(&ranges[at], key)).is_ok();
                    let sorter = &mut self.sorters[at];
                    if layout.is_none_or(is_lost) && !sorter.push(key, &value_buf).map_err(sort_error)? {
                        sorter.spill_and_push(key, &value_buf).await.map_err(sort_error)?;
                    }
                }
            }
        }
        self.buffers = [key_buf, value_buf, extended];
        Ok(())
    }

    /// Finishes sorting, ingests the indexes that fit in memory, and adds each index's result to the output.
    async fn finish(mut self, state: &mut ReadState) -> Result<(), TaskError> {
        if let Some(mut outbox) = self.outbox.take() {
            let finished = self
                .of
                .context
                .report
                .waiting_for(Bottleneck::Network, outbox.flush());
            let sent = finished.await?;
            state.output.pushed = sent.entries;
            let indexes = self.ids.iter().zip(sent.digests);
            state.output.indexes = indexes
                .map(|(&index_id, entries)| ReadIndexOutput {
                    index_id,
                    entries,
                    ..ReadIndexOutput::default()
                })
                .collect();
            return Ok(());
        }
        let mut failure: Option<BuildFailure> = None;
        let mut all = Vec::with_capacity(self.ids.len());
        for (at, sorter) in std::mem::take(&mut self.sorters).into_iter().enumerate() {
            let sorted = self
                .of
                .context
                .report
                .waiting_for(Bottleneck::ObjectStorage, sorter.finish());
            let sorted = sorted.await.map_err(sort_error)?;
            if !sorted.duplicates.is_empty() {
                add_duplicates(
                    self.of.meta,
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
        let in_order = self.copying.take().and_then(|copying| copying.in_order);
        if let (Some(in_order), [index]) = (in_order, &mut indexes[..]) {
            index.ingested = in_order.finish().await?;
            index.entries.merge(&index.ingested);
        }
        self.of.report(state.progress);
        state.output.indexes.extend(indexes);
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
        let (of, before, progress) = (self.of, state.progress, &mut state.progress);
        let report = |rows, bytes| {
            (progress.rows_written, progress.bytes_written) =
                (before.rows_written + rows, before.bytes_written + bytes);
            of.report(*progress);
        };
        let ingested = ingest
            .run(of.engine, of.context, of.meta, prefix, &mut entries, report)
            .await?;
        state.ingested.push(ingest);
        if ingested.is_none() {
            // The next attempt counts the rows and entries again.
            state.progress = Progress::default();
            of.context.report.checkpoint(value(state)?).await?;
        }
        ingested.ok_or_else(cancelled)
    }
}
