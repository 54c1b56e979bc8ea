//! Runs a read-index subtask, which scans one range of rows at the snapshot and generates the entries of
//! every new index.
//!
//! The entries are written to sorted runs or pushed to the nodes of a shuffle. Keys are sorted without the
//! prefix that all keys of an index share.

mod import_rows;
mod row_copy;

use ilmenite_alter::{BuildFailure, DdlError};
use ilmenite_base::background;
use ilmenite_codec::IndexEncoder;
use ilmenite_codec::key::{INDEX_PREFIX_LEN, decode_record_handle};
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{RunSorter, SortedEntries, SortedRun, SorterOptions, least_merge_bytes};
use ilmenite_stats::{PartialStatistics, StatisticsDetail};
use ilmenite_store::{EntryDigest, KeyRange, KvBatch};
use ilmenite_table::RowExtender;
use ilmenite_task::{Bottleneck, Progress, SubtaskContext, TaskError};
use serde_json::Value;

use super::conflict::add_duplicates;
use super::distinct_counts::DistinctCounts;
use super::ingest::{self, observed};
use super::meta::{
    AS_READ, BackfillRowSource, BuildMeta, COPIES, ReadIndexOutput, ReadMeta, ReadOutput, cancelled, parse,
    sort_error, store_error, value,
};
use super::shuffle::{Outbox, ShuffleLayout};
use super::sizing::{SCAN_BYTES, outbox_bytes, sorters};
use super::{Backfill, statistics};
use crate::import::READING_BYTES;
use crate::validate::RangeValidator;
use row_copy::RowCopyState;

pub(super) async fn run(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
) -> Result<Value, TaskError> {
    let part: ReadMeta = parse(&context.subtask.meta)?;
    let meta = &meta.clone().of_range(&part.range);
    let storage = engine.storage(meta).await?;
    let storage = observed(storage, context);
    // Sort as many indexes per scan as memory allows. The remaining indexes need additional scans.
    let least = RunSorter::min_budget_bytes(&storage) as u64;
    let source_bytes = match &part.source {
        BackfillRowSource::Table => 0,
        BackfillRowSource::Files(_) => READING_BYTES.min(engine.slot_budget_bytes() / 4),
        BackfillRowSource::AsRead(as_read) => READING_BYTES
            .min(engine.slot_budget_bytes() / 4)
            .max(least_merge_bytes(&as_read.runs) as u64),
    };
    let slot_bytes = engine.slot_budget_bytes().saturating_sub(source_bytes);
    let statistics_bytes = statistics::memory_bytes(meta, slot_bytes.saturating_sub(SCAN_BYTES + least));
    let slot_bytes = slot_bytes - statistics_bytes;
    let pushes_to = meta.layout.as_ref().filter(|_| part.lost.is_empty());
    let (at_once, per_index) = match meta.import {
        _ if pushes_to.is_some() => (meta.index_ids.len(), 0),
        // Import files are read only once, so all sorters share a single pass.
        Some(_) => (
            meta.index_ids.len(),
            sorters(slot_bytes / meta.index_ids.len() as u64, 1, least).1,
        ),
        None => sorters(slot_bytes, meta.index_ids.len(), least),
    };
    let needed = per_index * at_once as u64 + SCAN_BYTES + source_bytes + statistics_bytes;
    let needed = needed + pushes_to.map_or(0, |layout| outbox_bytes(layout.ranges.len()));
    let _memory = engine.take_memory(needed, context).await?;

    let reading = ReadIndexContext {
        engine,
        context,
        meta,
        storage,
        index_budget_bytes: per_index as usize,
        part: &part,
        pushes_to,
    };
    let mut output = ReadOutput {
        partition: meta.partition,
        ..ReadOutput::default()
    };
    let mut progress = Progress {
        rows_expected: part.rows,
        // A subtask that reads the whole table also ingests the entries itself if they fit in memory.
        writes_expected: u64::from(part.whole && !meta.always_writes_runs)
            * part.rows
            * meta.index_ids.len() as u64,
        ..Progress::default()
    };
    if let Some(import) = &meta.import {
        // An import sorts whole rows and all their entries together, so it needs only one pass.
        let mut pass = ReadPass::new(&reading, 0, &meta.index_ids)?;
        if statistics_bytes > 0 {
            let parts = context.task.subtasks;
            let piece = PartialStatistics::new(
                &meta.table,
                None,
                StatisticsDetail::default(),
                parts,
                statistics_bytes,
            );
            pass.statistics = statistics::or_none(meta, piece);
        }
        pass.read_for_import(import, source_bytes as usize, &mut output, &mut progress)
            .await?;
        if let Some(piece) = pass.statistics.take() {
            output.gathered = statistics::leave(engine, context, meta, &reading.storage, piece).await?;
        }
        pass.finish(&mut output, &mut progress).await?;
        return Ok(value(&output)?);
    }
    for (pass, ids) in meta.index_ids.chunks(at_once).enumerate() {
        let mut scan = ReadPass::new(&reading, pass, ids)?;
        // Only the first scan of a range validates and rewrites its rows. Further scans, for more indexes or
        // for lost shuffle ranges, read the rows as already rewritten.
        let look = match pass {
            0 if part.lost.is_empty() => {
                RangeValidator::begin(engine, context, meta, part.range.clone()).await?
            }
            _ => None,
        };
        let rows = scan.read(&part.range, look, &mut progress).await?;
        if pass == 0 {
            output.rows = rows;
        } else if rows != output.rows {
            return Err(DdlError::bug(format!(
                "a repeated scan of the snapshot returned {rows} rows, but the first scan returned {}",
                output.rows
            ))
            .into());
        }
        scan.finish(&mut output, &mut progress).await?;
    }
    Ok(value(&output)?)
}

/// The context shared by all scans of a subtask's range.
struct ReadIndexContext<'a> {
    engine: &'a Backfill,
    context: &'a SubtaskContext,
    meta: &'a BuildMeta,
    storage: ObjectStorage,
    /// The memory budget of each index's sorter, in bytes.
    index_budget_bytes: usize,
    part: &'a ReadMeta,
    pushes_to: Option<&'a ShuffleLayout>,
}

impl ReadIndexContext<'_> {
    fn report(&self, mut progress: Progress) {
        let stats = self.storage.stats();
        progress.object_requests = stats.requests();
        progress.object_bytes = stats.bytes_in + stats.bytes_out;
        self.context.progress(progress);
    }
}

/// One scan of a subtask's range, which generates the entries of a subset of the indexes.
struct ReadPass<'a> {
    of: &'a ReadIndexContext<'a>,
    ids: &'a [i64],
    extension: RowExtender,
    encoders: Vec<IndexEncoder>,
    /// One sorter per index. Empty in an in-memory shuffle, where `outbox` sends the entries to the nodes
    /// that sort them.
    sorters: Vec<RunSorter>,
    outbox: Option<Outbox<'a>>,
    /// The row copier, if this pass copies whole rows instead of generating index entries.
    copying: Option<RowCopyState<'a>>,
    /// The statistics collector of an import. It is dropped if collection fails.
    statistics: Option<PartialStatistics>,
    buffers: [Vec<u8>; 3],
}

impl<'a> ReadPass<'a> {
    fn new(of: &'a ReadIndexContext<'a>, pass: usize, ids: &'a [i64]) -> Result<Self, TaskError> {
        let (task, subtask) = (&of.context.task, &of.context.subtask);
        let prefix = of
            .engine
            .run_prefix(task.id, subtask.step, subtask.ordinal, subtask.attempt);
        let mut sorters = Vec::with_capacity(ids.len());
        for (&id, position) in ids.iter().zip(0..).filter(|_| of.pushes_to.is_none()) {
            let options = SorterOptions {
                budget_bytes: of.index_budget_bytes,
                prefix: format!("{prefix}/{pass}-{position}"),
                duplicates: of.meta.duplicates(id),
                in_memory_allowed: !of.meta.always_writes_runs
                    && match of.meta.is_of_all_rows(id) {
                        true => of.part.alone,
                        false => of.part.whole,
                    },
            };
            sorters.push(RunSorter::new(&of.storage, options, &of.context.cancel).map_err(sort_error)?);
        }
        Ok(ReadPass {
            of,
            ids,
            extension: of.meta.extension(ids)?,
            encoders: of.meta.encoders(ids)?,
            copying: match ids {
                [COPIES] | [COPIES, AS_READ] => of
                    .meta
                    .copier()?
                    .map(|copier| RowCopyState::new(copier, subtask.ordinal)),
                _ => None,
            },
            outbox: of
                .pushes_to
                .map(|layout| Outbox::new(of.engine, of.context, layout, ids)),
            statistics: None,
            buffers: Default::default(),
            sorters,
        })
    }

    async fn read(
        &mut self,
        range: &KeyRange,
        mut look: Option<RangeValidator<'_>>,
        progress: &mut Progress,
    ) -> Result<u64, TaskError> {
        let (_, batch_rows) = self.of.engine.settings(self.of.meta.job_id).await?;
        let options = ilmenite_table::scan_options(batch_rows);
        let mut scan = self
            .of
            .engine
            .store()
            .scan(range.clone(), self.of.meta.snapshot, options)
            .map_err(store_error)?;
        let mut rows = 0;
        let mut batch = KvBatch::new();
        let report = &self.of.context.report;
        loop {
            let next = report.waiting_for(Bottleneck::Store, scan.next_batch(&mut batch));
            if !next.await.map_err(store_error)? {
                break;
            }
            if self.of.context.cancel.is_cancelled() {
                return Err(cancelled());
            }
            progress.bytes += batch.bytes() as u64;
            if let Some(look) = &mut look {
                look.at(&mut batch).await?;
            }
            let waits_for = match self.outbox {
                Some(_) => Bottleneck::Network,
                None => Bottleneck::ObjectStorage,
            };
            report.waiting_for(waits_for, self.sort(&batch)).await?;
            rows += batch.len() as u64;
            progress.rows = progress.rows.max(rows);
            self.of.report(*progress);
        }
        if let Some(look) = look {
            look.finish().await?;
        }
        Ok(rows)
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
            background::at(index);
            let handle = decode_record_handle(key).map_err(DdlError::from)?;
            let row = self.extension.extend(row, handle, &mut extended);
            let row = row.map_err(DdlError::from)?;
            for (at, encoder) in self.encoders.iter_mut().enumerate() {
                if !self.extension.has(at) {
                    continue;
                }
                let mut entries = encoder.entries(row, handle).map_err(DdlError::from)?;
                let mut next = |key: &mut _, value: &mut _| entries.next(key, value).map_err(DdlError::from);
                while next(&mut key_buf, &mut value_buf)?.is_some() {
                    let key = &key_buf[INDEX_PREFIX_LEN..];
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

    /// Finishes sorting, ingests the indexes that fit in memory, and adds each index's result to `output`.
    async fn finish(mut self, output: &mut ReadOutput, progress: &mut Progress) -> Result<(), TaskError> {
        if let Some(outbox) = self.outbox.take() {
            let finished = self
                .of
                .context
                .report
                .waiting_for(Bottleneck::Network, outbox.finish());
            let digests;
            (digests, output.pushed) = finished.await?;
            let indexes = self.ids.iter().zip(digests);
            output.indexes = indexes
                .map(|(id, entries)| ReadIndexOutput::of(*id, entries))
                .collect();
            return Ok(());
        }
        let mut failure: Option<BuildFailure> = None;
        let mut all = Vec::with_capacity(self.ids.len());
        for (&index_id, sorter) in self.ids.iter().zip(std::mem::take(&mut self.sorters)) {
            let sorted = self
                .of
                .context
                .report
                .waiting_for(Bottleneck::ObjectStorage, sorter.finish());
            let sorted = sorted.await.map_err(sort_error)?;
            if !sorted.duplicates.is_empty() {
                add_duplicates(self.of.meta, index_id, &sorted.duplicates, &mut failure)?;
            }
            all.push((index_id, sorted));
        }
        // Report duplicates before ingesting anything, because ingestion can be slow and would delay the
        // error.
        if let Some(failure) = failure {
            return Err(failure.into());
        }
        let mut indexes = Vec::with_capacity(all.len());
        for (index_id, sorted) in all {
            // The digest counts every entry given to the sorter, including identical entries that the sorter
            // collapsed. If a bug made the scan read a row twice, this digest would therefore differ from
            // that of the ingested entries.
            let mut index = ReadIndexOutput::of(index_id, sorted.pushed);
            match sorted.run {
                SortedRun::InMemory(entries) => {
                    (index.ingested, index.distinct) = self.ingest(index_id, entries, progress).await?;
                }
                SortedRun::Stored(runs) => index.runs = runs,
            }
            indexes.push(index);
        }
        // Commit the presorted rows that bypassed the sort last. An attempt that fails is then unlikely to
        // leave rows in the store before it is retried.
        let in_order = self.copying.take().and_then(|copying| copying.in_order);
        if let (Some(in_order), [index]) = (in_order, &mut indexes[..]) {
            index.ingested = in_order.finish().await?;
            index.entries.merge(&index.ingested);
        }
        self.of.report(*progress);
        output.indexes.extend(indexes);
        Ok(())
    }

    /// Ingests an index that fit entirely in memory, without using object storage.
    async fn ingest(
        &mut self,
        index_id: i64,
        entries: SortedEntries,
        progress: &mut Progress,
    ) -> Result<(EntryDigest, DistinctCounts), TaskError> {
        if entries.is_empty() {
            return Ok(Default::default());
        }
        let mut entries = entries.with_key_prefix(&self.of.meta.key_prefix(index_id));
        let (of, before) = (self.of, *progress);
        let report = |rows, bytes| {
            (progress.rows_written, progress.bytes_written) =
                (before.rows_written + rows, before.bytes_written + bytes);
            of.report(*progress);
        };
        ingest::of_memory(of.engine, of.context, of.meta, index_id, &mut entries, report).await
    }
}
