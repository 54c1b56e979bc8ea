//! Runs a verify subtask. It computes a digest, either of the index entries that a range of rows should have
//! or of the entries actually stored in a range of an index. If the job changed a column's type, it also
//! checks that each rewritten value equals the conversion of the old value.

use ilmenite_alter::DdlError;
use ilmenite_sort::{Duplicate, Duplicates, MAX_DUPLICATE_SAMPLES};
use ilmenite_store::{EntryDigest, IngestConflict, KeyRange, KvBatch, ScanOptions};
use ilmenite_table::{
    ExpiredValueFilter, IndexEntries, Projection, RangeDigest, RepartitionCopier, ValueCheck, rewrites_rows,
};
use ilmenite_task::{Progress, SubtaskContext, TaskError};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Backfill;
use crate::checkpoint::{Checkpoints, ScanPosition, restore};
use crate::conflict::add_duplicates;
use crate::meta::{BuildMeta, COPIES, FinishOutput, VerifyPart, cancelled, parse, store_error, to_value};

/// The number of rows or entries that one scan reads. A checkpoint is possible only between two scans.
const SCAN_KEYS: usize = 2 << 20;

#[derive(Default, Serialize, Deserialize)]
struct VerifyCheckpoint {
    position: ScanPosition,
    /// The digests of the keys before the position, one for each index of the subtask's output.
    digests: Vec<EntryDigest>,
    progress: Progress,
}

/// The entries that a subtask computes its digests from.
enum DigestSource {
    /// The stored entries.
    Entries,
    /// The stored copies of rows that may have expired values.
    StoredCopies(Box<ExpiredValueFilter>),
    /// The copies that the rows should have.
    Copies(Box<RepartitionCopier>),
    /// The index entries that the rows should have.
    Rows(Box<IndexEntries>, Option<Projection>),
}

impl DigestSource {
    fn new(meta: &BuildMeta, part: &VerifyPart) -> Result<DigestSource, DdlError> {
        let ids = &meta.index_ids;
        if part.index_id.is_some() {
            let expired = ExpiredValueFilter::for_copy(&meta.table).filter(|_| meta.copies_rows());
            return Ok(expired.map_or(DigestSource::Entries, |expired| {
                DigestSource::StoredCopies(Box::new(expired))
            }));
        } else if meta.copies_rows() {
            let missing = || DdlError::bug("cannot verify copied rows: the task does not copy any");
            return Ok(DigestSource::Copies(Box::new(
                meta.copier()?.ok_or_else(missing)?,
            )));
        }
        // The check of rewritten values reads columns that the indexes do not have.
        let projection = match rewrites_rows(&meta.table) {
            true => None,
            false => Projection::for_indexes(&meta.table, ids)?,
        };
        Ok(DigestSource::Rows(Box::new(meta.index_entries(ids)?), projection))
    }

    async fn digests(
        &mut self,
        meta: &BuildMeta,
        scan: RangeDigest<'_>,
        on_batch: impl FnMut(&KvBatch) -> ilmenite_table::Result<()>,
    ) -> ilmenite_table::Result<Vec<EntryDigest>> {
        match self {
            DigestSource::Entries => Ok(vec![scan.digest_entries(|_, _| Ok(true), on_batch).await?]),
            DigestSource::StoredCopies(expired) => {
                Ok(vec![scan.digest_stored_copies(expired, on_batch).await?])
            }
            DigestSource::Copies(copier) => Ok(vec![scan.digest_copies(copier, on_batch).await?]),
            DigestSource::Rows(entries, projection) => {
                entries.set_table(meta.physical_id_of(&scan.range));
                scan.digest_expected_entries(projection.as_ref(), entries, on_batch)
                    .await
            }
        }
    }
}

pub(super) async fn run(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
) -> Result<Value, TaskError> {
    let part: VerifyPart = parse(&context.subtask.meta)?;
    let ranges: Vec<KeyRange> = std::iter::once(&part.range).chain(&part.more).cloned().collect();
    if meta.is_in_place() {
        return Ok(to_value(
            &read_back(engine, context, meta, ranges, part.rows).await?,
        )?);
    }
    let (_, batch_rows) = engine.settings(meta.job_id).await?;
    let mut source = DigestSource::new(meta, &part)?;
    let (ids, mut values) = match part.index_id {
        Some(id) => (vec![id], None),
        None => {
            let values = ValueCheck::for_rewritten_columns(&meta.table).map_err(DdlError::from)?;
            let ids = if meta.copies_rows() {
                vec![COPIES]
            } else {
                meta.index_ids.clone()
            };
            (ids, Some(values))
        }
    };
    let mut state: VerifyCheckpoint = restore(context)?;
    state.digests.resize(ids.len(), EntryDigest::default());
    state.progress.rows_expected = part.rows;
    let mut checkpoints = Checkpoints::new(engine, context);
    while let Some(range) = state.position.remaining_range(&ranges) {
        let rows_before = state.progress.rows;
        let on_batch = |batch: &KvBatch| {
            if context.cancel.is_cancelled() {
                return Err(ilmenite_store::Error::Cancelled.into());
            }
            if let Some(values) = &mut values {
                values.check(batch)?;
            }
            state.position.advance_past(batch);
            state.progress.rows += batch.len() as u64;
            state.progress.bytes += batch.bytes() as u64;
            context.progress(state.progress);
            Ok(())
        };
        let scan = RangeDigest {
            store: engine.store(),
            range,
            ts: part.ts,
            options: ScanOptions {
                limit: SCAN_KEYS,
                is_last_pass: true,
                ..ilmenite_table::scan_options(batch_rows)
            },
            limiter: None,
        };
        let digests = source
            .digests(meta, scan, on_batch)
            .await
            .map_err(DdlError::from)?;
        for (sum, digest) in state.digests.iter_mut().zip(digests) {
            sum.merge(&digest);
        }
        if state.progress.rows - rows_before < SCAN_KEYS as u64 {
            state.position.end_range();
        }
        if checkpoints.is_due() {
            checkpoints.record(&state).await?;
        }
    }
    Ok(to_value(&FinishOutput {
        of_index: part.index_id.is_some(),
        digests: ids.into_iter().zip(state.digests).collect(),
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
    ranges: Vec<KeyRange>,
    rows_expected: u64,
) -> Result<FinishOutput, TaskError> {
    let (mut batch, mut conflicts, mut digest) = (KvBatch::new(), Vec::new(), EntryDigest::default());
    for range in ranges {
        let opened = engine.pending_ingests()?.read_back(range, meta.snapshot);
        let opened = context.cancel.run_until_cancelled(opened).await;
        let mut ingested = opened.ok_or_else(cancelled)?.map_err(store_error)?;
        while conflicts.is_empty()
            && ingested
                .next_batch(&mut batch, &mut conflicts)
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
                rows_expected,
                ..Progress::default()
            });
            // Yield explicitly, because the store is in-process and its futures are always ready.
            tokio::task::yield_now().await;
        }
    }
    let met_writers = !conflicts.is_empty();
    let duplicate = |conflict: IngestConflict| {
        Some(Duplicate {
            key: conflict.key,
            first: conflict.committed?,
            second: conflict.ingested,
        })
    };
    let samples = conflicts.into_iter().filter_map(duplicate);
    let duplicates = Duplicates {
        samples: samples.take(MAX_DUPLICATE_SAMPLES).collect(),
        ..Duplicates::default()
    };
    let resolves = meta
        .import
        .as_ref()
        .is_some_and(|import| import.resolves_duplicates());
    let mut failure = None;
    if !duplicates.samples.is_empty() && !resolves {
        add_duplicates(meta, COPIES, &[], &duplicates, &mut failure)?;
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
