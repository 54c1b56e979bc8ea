//! Runs a verify subtask. It computes a digest, either of the index entries that a range of rows should have
//! or of the entries actually stored in a range of an index. If the job changed a column's type, it also
//! checks that each rewritten value equals the conversion of the old value.

use ilmenite_alter::DdlError;
use ilmenite_sort::{Duplicate, Duplicates, MAX_DUPLICATE_SAMPLES};
use ilmenite_store::{EntryDigest, IngestConflict, KvBatch};
use ilmenite_table::{RangeDigest, ValueCheck};
use ilmenite_task::{Progress, SubtaskContext, TaskError};
use serde_json::Value;

use super::Backfill;
use super::conflict::add_duplicates;
use super::meta::{BuildMeta, COPIES, FinishOutput, VerifyPart, cancelled, parse, store_error, value};

pub(super) async fn run(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
) -> Result<Value, TaskError> {
    let part: VerifyPart = parse(&context.subtask.meta)?;
    if meta.is_in_place() {
        return Ok(value(&read_back(engine, context, meta, part).await?)?);
    }
    let meta = &meta.clone().of_range(&part.range);
    let (_, batch_rows) = engine.settings(meta.job_id).await?;
    let mut progress = Progress {
        rows_expected: part.rows,
        ..Progress::default()
    };
    let mut values = match part.index_id {
        None => Some(ValueCheck::of_rewritten_columns(&meta.table).map_err(DdlError::from)?),
        Some(_) => None,
    };
    let seen = |batch: &KvBatch| {
        if context.cancel.is_cancelled() {
            return Err(ilmenite_store::Error::Cancelled.into());
        }
        if let Some(values) = &mut values {
            values.check(batch)?;
        }
        progress.rows += batch.len() as u64;
        progress.bytes += batch.bytes() as u64;
        context.progress(progress);
        Ok(())
    };
    let range = RangeDigest {
        store: engine.store(),
        range: part.range,
        ts: part.ts,
        options: ilmenite_table::scan_options(batch_rows),
        limiter: None,
    };
    let all = |_: &[u8], _: &[u8]| Ok(true);
    let digests = match part.index_id {
        Some(id) => vec![(id, range.of_entries(all, seen).await.map_err(DdlError::from)?)],
        None if meta.copies_rows() => {
            let mut copier = meta
                .copier()?
                .ok_or_else(|| DdlError::bug("cannot verify copied rows: the task does not copy any"))?;
            let digest = range.of_copies(&mut copier, seen).await;
            vec![(COPIES, digest.map_err(DdlError::from)?)]
        }
        None => {
            let mut encoders = meta.encoders(&meta.index_ids)?;
            let mut extension = meta.extension(&meta.index_ids)?;
            let digests = range.of_rows(&mut extension, &mut encoders, seen).await;
            let digests = digests.map_err(DdlError::from)?;
            meta.index_ids.iter().copied().zip(digests).collect()
        }
    };
    Ok(value(&FinishOutput {
        of_index: part.index_id.is_some(),
        digests,
        met_writers: false,
    })?)
}

/// Reads back the unpublished rows that an import has ingested into a table in use, and checks whether other
/// transactions have written the same keys. Fails with error 1062 if an existing row has one of the keys and
/// the import does not resolve duplicates.
async fn read_back(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
    part: VerifyPart,
) -> Result<FinishOutput, TaskError> {
    let opened = engine.pending_ingests()?.read_back(part.range, meta.snapshot);
    let opened = context.cancel.run_until_cancelled(opened).await;
    let mut ingested = opened.ok_or_else(cancelled)?.map_err(store_error)?;
    let (mut batch, mut clashes, mut digest) = (KvBatch::new(), Vec::new(), EntryDigest::default());
    while clashes.is_empty()
        && ingested
            .next_batch(&mut batch, &mut clashes)
            .await
            .map_err(store_error)?
    {
        if context.cancel.is_cancelled() {
            return Err(cancelled());
        }
        batch.iter().for_each(|(key, value)| digest.add(key, value));
        context.progress(Progress {
            rows: digest.entries,
            bytes: digest.bytes,
            rows_expected: part.rows,
            ..Progress::default()
        });
        // Yield explicitly, because the store is in-process and its futures are always ready.
        tokio::task::yield_now().await;
    }
    let met_writers = !clashes.is_empty();
    let duplicate = |clash: IngestConflict| {
        Some(Duplicate {
            key: clash.key,
            first: clash.committed?,
            second: clash.ingested,
        })
    };
    let samples = clashes.into_iter().filter_map(duplicate);
    let duplicates = Duplicates {
        samples: samples.take(MAX_DUPLICATE_SAMPLES).collect(),
        ..Duplicates::default()
    };
    let resolves = meta.import.as_ref().is_some_and(|import| import.resolves());
    let mut failure = None;
    if !duplicates.samples.is_empty() && !resolves {
        add_duplicates(meta, COPIES, &duplicates, &mut failure)?;
    }
    match failure {
        Some(failure) => Err(failure.into()),
        None => Ok(FinishOutput {
            of_index: true,
            digests: vec![(COPIES, digest)],
            met_writers,
        }),
    }
}
