//! Performs a dry run of an import. It estimates the cost and predicts failures from the first rows of the
//! files, without changing anything.

use std::collections::BTreeSet;

use bytes::Bytes;
use ilmenite_alter::{DdlError, ImportInto, JobRequest, Result};
use ilmenite_catalog::{IndexInfo, SchemaState, TableId, TableInfo};
use ilmenite_codec::key::{TableKey, decode_record_handle, decode_table_key};
use ilmenite_error::Error;
use ilmenite_store::{KvBatch, StoreRef, Timestamp};
use ilmenite_table::RepartitionCopier;
use ilmenite_types::FieldFlags;

use crate::estimate::sample::{SAMPLE_BYTES, SAMPLE_ROWS};
use crate::estimate::{Estimator, ImportEstimate};
use crate::worker::dry_run::{ImportDryRun, dry_run_import};
use ilmenite_backfill::{ImportRowSample, duplicate_key_error, file_groups};

/// The number of keys looked up in one request to the store.
const LOOKUP_BATCH_KEYS: usize = 256;
/// The memory overhead, in bytes, of a key-value pair whose key and value are allocated separately.
const PAIR_OVERHEAD_BYTES: usize = 96;

/// The result of an import's dry run.
#[derive(Debug, Clone, PartialEq)]
pub struct ImportPreview {
    pub table: TableId,
    /// Whether the rows would be ingested into the existing table without blocking writers.
    pub in_place: bool,
    pub estimate: ImportEstimate,
    /// The number of files excluded from the estimate because they are compressed and the sampled first file
    /// is not, or the reverse.
    pub unknown_files: usize,
    /// The number of sampled rows. `conflicts_with_table` counts the sampled rows that share a unique key
    /// with an existing row, and `conflicts_within_sample` counts the remaining rows that share one with an
    /// earlier sampled row.
    pub sampled: u64,
    pub conflicts_with_table: u64,
    pub conflicts_within_sample: u64,
    /// The free space on the store's disk, or `None` if the store is not embedded in this process.
    pub free_bytes: Option<u64>,
    /// The errors with which the import would fail.
    pub errors: Vec<DdlError>,
}

/// A primary or unique key of one sampled row.
struct UniqueKey {
    row: usize,
    key: Bytes,
    value: Bytes,
    /// Whether the key belongs to a global index, which can temporarily contain stale entries of dropped
    /// partitions.
    is_global: bool,
}

#[derive(Default)]
struct SampledConflicts {
    with_table: u64,
    within_sample: u64,
    first: Option<DdlError>,
}

pub(crate) async fn preview_import(
    estimator: &Estimator<'_>,
    request: &JobRequest,
    first: &ImportRowSample,
) -> Result<ImportPreview> {
    let ImportDryRun {
        job,
        mut table,
        snapshot,
    } = dry_run_import(
        estimator.store,
        estimator.catalog,
        request,
        first.has_unallocated_ids,
    )
    .await?;
    let (import, settings) = (job.statement.as_import()?, &request.settings);
    // Indexes that are not public may have been removed by the time the import runs.
    table.indexes.retain(|index| index.state == SchemaState::Public);
    table.retained_indexes.clear();

    let sample = truncated_sample(&table, &first.rows)?;
    let (keys, partition_error) = unique_keys(&table, &sample, first.needs_auto_ids)?;
    let conflicts = conflicts(estimator.store, &table, &keys, snapshot).await?;
    let (scale, unknown_files) = scale_factor(import, first.share);
    let scale = scale * first.rows.len() as f64 / sample.len().max(1) as f64;
    let uri = Some(&*settings.cloud_storage_uri).filter(|uri| !uri.is_empty());
    let readers = file_groups(import).len() as u64;
    let estimate = estimator
        .estimate_import(&job, &table, uri, &sample, scale, readers)
        .await?;
    let free_bytes = match estimator.store.disk_shortfall() == 0 {
        true => estimator.store.usage().map(|usage| usage.disk_free_bytes),
        false => Some(0),
    };
    let no_space = free_bytes
        .filter(|free| *free < estimate.min_free_bytes)
        .map(|free| {
            let (needed, free) = (estimate.min_free_bytes.div_ceil(1 << 20), free >> 20);
            let message = format!(
                "the import needs at least {needed} MiB of disk space, but the store has only {free} \
                 MiB free"
            );
            DdlError::from(Error::import_precheck_failed(message))
        });
    let duplicate = conflicts.first.filter(|_| !import.resolves_duplicates());
    Ok(ImportPreview {
        table: table.id,
        in_place: job.imports_in_place(),
        estimate,
        unknown_files,
        sampled: sample.len() as u64,
        conflicts_with_table: conflicts.with_table,
        conflicts_within_sample: conflicts.within_sample,
        free_bytes,
        errors: [partition_error, duplicate, no_space]
            .into_iter()
            .flatten()
            .collect(),
    })
}

/// Counts the sampled rows that have a duplicate key. `ts` is the snapshot at which the table is read, or
/// `None` if the table is empty.
async fn conflicts(
    store: &StoreRef,
    table: &TableInfo,
    keys: &[UniqueKey],
    ts: Option<Timestamp>,
) -> Result<SampledConflicts> {
    let mut conflicts = SampledConflicts::default();
    let mut seen: BTreeSet<&[u8]> = BTreeSet::new();
    let mut counted = None;
    for chunk in keys.chunks(LOOKUP_BATCH_KEYS) {
        let lookup_keys: Vec<Bytes> = chunk.iter().map(|unique| unique.key.clone()).collect();
        let found = match ts {
            Some(ts) => store.batch_get(&lookup_keys, ts).await?,
            None => vec![None; lookup_keys.len()],
        };
        for (unique, found) in chunk.iter().zip(found) {
            let is_repeated = !seen.insert(&unique.key[..]);
            let is_in_table = found.is_some() && !unique.is_global;
            if counted == Some(unique.row) || !(is_repeated || is_in_table) {
                continue;
            }
            counted = Some(unique.row);
            conflicts.with_table += u64::from(is_in_table);
            conflicts.within_sample += u64::from(!is_in_table);
            if conflicts.first.is_none() {
                conflicts.first = Some(duplicate_key_error(table, &unique.key, &unique.value)?);
            }
        }
        // Yields explicitly, because reads from the embedded store never yield.
        tokio::task::yield_now().await;
    }
    Ok(conflicts)
}

/// Truncates `rows` to the row and byte limits of a table sample. Index entries count toward the byte limit,
/// so a table with more indexes gets fewer rows.
fn truncated_sample(table: &TableInfo, rows: &KvBatch) -> Result<KvBatch> {
    let mut copier = RepartitionCopier::for_bulk_load(table)?;
    let (mut sample, mut pairs, mut bytes) = (KvBatch::new(), KvBatch::new(), 0_usize);
    for (key, row) in rows.iter().take(SAMPLE_ROWS as usize) {
        sample.push(key, row);
        pairs.clear();
        copier.copy(table.id, row, decode_record_handle(key)?, &mut pairs)?;
        // A row that fits no partition produces no pairs, so its own size is counted.
        bytes += pairs.bytes().max(row.len()) + pairs.len() * PAIR_OVERHEAD_BYTES;
        if bytes as u64 > SAMPLE_BYTES {
            break;
        }
    }
    Ok(sample)
}

/// Returns the factor that scales the sample up to the whole import, and the number of files that this factor
/// does not cover. The sample is the fraction `share` of the first file. A file is covered if it and the
/// first file are both compressed or both uncompressed.
fn scale_factor(import: &ImportInto, share: f64) -> (f64, usize) {
    let Some(first) = import.first_file() else {
        return (0.0, 0);
    };
    let (mut bytes, mut others) = (0_u64, 0_usize);
    for file in import.files.iter().filter(|file| file.bytes > 0) {
        match file.split_compression_extension().1.is_some()
            == first.split_compression_extension().1.is_some()
        {
            true => bytes += file.bytes,
            false => others += 1,
        }
    }
    (bytes as f64 / (first.bytes as f64 * share).max(1.0), others)
}

/// Returns the unique keys of the sampled rows in row order, and the error for the first row that fits no
/// partition. Keys that contain an AUTO_INCREMENT value still to be generated are omitted, because they will
/// change.
fn unique_keys(
    table: &TableInfo,
    rows: &KvBatch,
    are_numbered: bool,
) -> Result<(Vec<UniqueKey>, Option<DdlError>)> {
    let is_generated_later = |offset: usize| {
        are_numbered
            && table.columns[offset]
                .field_type
                .flags
                .has(FieldFlags::AUTO_INCREMENT)
    };
    let has_final_keys = |index: &IndexInfo| {
        !index
            .columns
            .iter()
            .any(|column| is_generated_later(column.offset))
    };
    let is_in_primary_key = |offset: usize| table.columns[offset].field_type.flags.has(FieldFlags::PRI_KEY);
    let handles_are_final = table.has_clustered_key()
        && !(0..table.columns.len()).any(|at| is_in_primary_key(at) && is_generated_later(at));
    let mut copier = RepartitionCopier::for_bulk_load(table)?.only_unique();
    let (mut keys, mut partition_error, mut pairs) = (Vec::new(), None, KvBatch::new());
    for (at, (record, row)) in rows.iter().enumerate() {
        let handle = decode_record_handle(record)?;
        pairs.clear();
        let has_partition = copier.copy(table.id, row, handle, &mut pairs)?;
        if !has_partition && !are_numbered && partition_error.is_none() {
            partition_error = Some(DdlError::from(copier.no_partition_error(table.id, row, handle)));
        }
        for (key, value) in pairs.iter() {
            let index = match decode_table_key(key)? {
                TableKey::Record { .. } => None,
                TableKey::Index { index_id, .. } => table.index_by_id(index_id),
            };
            if index.map_or(handles_are_final, has_final_keys) {
                keys.push(UniqueKey {
                    row: at,
                    key: Bytes::copy_from_slice(key),
                    value: Bytes::copy_from_slice(value),
                    is_global: index.is_some_and(IndexInfo::is_global),
                });
            }
        }
    }
    Ok((keys, partition_error))
}
