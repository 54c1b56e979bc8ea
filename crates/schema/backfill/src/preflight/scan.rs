//! Runs a scan subtask, which passes ranges of stored rows through the stages of a pipeline.

use bytes::Bytes;
use ilmenite_alter::DdlError;
use ilmenite_codec::key::decode_table_id;
use ilmenite_sort::{DuplicatePolicy, RunSetBuilder, RunSorter, SortedRun, SorterOptions};
use ilmenite_store::{KeyRange, KvBatch};
use ilmenite_task::{Bottleneck, Progress, SubtaskContext, TaskError};
use serde::{Deserialize, Serialize};

use super::batch::StagedBatch;
use super::findings::{Finding, Findings, Phase};
use super::meta::PreflightMeta;
use super::requests::sort_storage;
use super::task::PreflightOutput;
use crate::Backfill;
use crate::meta::{cancelled, parse, sort_error, store_error};
use crate::sizing::{SCAN_BYTES, sorters_per_scan};

#[derive(Serialize, Deserialize)]
pub(super) struct ScanMeta {
    /// The position in `PreflightMeta::pipelines`.
    pub pipeline: usize,
    pub ranges: Vec<KeyRange>,
}

pub(super) async fn run(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &PreflightMeta,
) -> Result<PreflightOutput, TaskError> {
    if meta.key_rules.is_empty() {
        let _memory = engine.acquire_memory(SCAN_BYTES, context).await?;
        return scan(engine, context, meta, None).await;
    }
    let (storage, prefix) = (sort_storage(engine, context).await?, engine.run_prefix(context));
    let min_bytes = RunSorter::min_budget_bytes(&storage) as u64;
    let (_, sort_bytes) = sorters_per_scan(engine.slot_budget_bytes(), 1, min_bytes);
    let _memory = engine.acquire_memory(SCAN_BYTES + sort_bytes, context).await?;
    let options = SorterOptions {
        budget_bytes: sort_bytes as usize,
        prefix: prefix.clone(),
        duplicates: DuplicatePolicy::Allow,
        in_memory_allowed: false,
    };
    let mut sorter = RunSorter::new(&storage, options, &context.cancel).map_err(sort_error)?;
    let mut output = scan(engine, context, meta, Some(&mut sorter)).await?;
    let SortedRun::Stored(runs) = sorter.finish().await.map_err(sort_error)?.run else {
        return Err(DdlError::bug("a sort that must write runs kept its entries in memory").into());
    };
    let mut set = RunSetBuilder::default();
    set.add(runs);
    let stored = set.store(&storage, &prefix, context.subtask.ordinal.into(), &context.cancel);
    output.runs = stored.await.map_err(sort_error)?;
    Ok(output)
}

async fn scan(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &PreflightMeta,
    mut sorter: Option<&mut RunSorter>,
) -> Result<PreflightOutput, TaskError> {
    let part: ScanMeta = parse(&context.subtask.meta)?;
    let mut stages = Vec::new();
    for stage in &meta.pipeline(part.pipeline)?.stages {
        stages.push(stage.open(engine.store(), meta)?);
    }
    let options = ilmenite_table::scan_options(meta.batch_rows);
    let (mut output, mut progress) = (PreflightOutput::default(), Progress::default());
    for range in part.ranges {
        let (table, mut rows) = (decode_table_id(&range.start).unwrap_or_default(), 0);
        let mut scan = engine
            .store()
            .scan(range, meta.snapshot, options)
            .map_err(store_error)?;
        loop {
            let mut stored = KvBatch::new();
            let next = context
                .report
                .waiting_for(Bottleneck::Store, scan.next_batch(&mut stored));
            let next = context
                .cancel
                .run_until_cancelled(next)
                .await
                .ok_or_else(cancelled)?;
            if !next.map_err(store_error)? {
                break;
            }
            let count = stored.len() as u64;
            (progress.rows, progress.bytes) = (progress.rows + count, progress.bytes + stored.bytes() as u64);
            let mut batch = StagedBatch::new(stored);
            for stage in &mut stages {
                stage.apply(&mut batch).await?;
            }
            if let Some(sorter) = &mut sorter {
                for (key, value) in batch.sort_entries.iter() {
                    sorter.add(key, value).await.map_err(sort_error)?;
                }
            }
            collect(batch, rows, &mut output.findings);
            rows += count;
            context.progress(progress);
        }
        output.rows.push((table, rows));
    }
    Ok(output)
}

/// Adds the batch's violations to `findings`. Only a row's first violation counts, because the others may be
/// consequences of it.
fn collect(mut batch: StagedBatch, rows_before: u64, findings: &mut Findings) {
    batch.violations.sort_by_key(|(_, violation)| violation.at);
    batch.violations.dedup_by_key(|(_, violation)| violation.at);
    for (phase, violation) in batch.violations {
        let key = Bytes::copy_from_slice(batch.stored.key(violation.at));
        findings.add(Finding {
            row_number: (phase != Phase::Numbering).then_some(rows_before + violation.at as u64 + 1),
            ..Finding::new(phase, violation, vec![key], 1)
        });
    }
}
