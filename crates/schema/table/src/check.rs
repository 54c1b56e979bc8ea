//! Implements ADMIN CHECK TABLE, ADMIN CHECK INDEX and ADMIN CHECKSUM TABLE. Each reads a single snapshot and
//! uses bounded memory.

mod digests;
mod domains;
mod mismatch_search;
mod partition_placement;
mod values;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use ilmenite_catalog::{IndexId, SchemaState, TableInfo};
use ilmenite_codec::key::{index_range, record_range};
use ilmenite_coprocessor::{Checksum, ChecksumStream};
use ilmenite_store::{KeyRange, KvBatch, StoreRef, Timestamp};
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::limiter::ByteRateLimiter;
use mismatch_search::MismatchSearch;
pub use partition_placement::has_misplaced_row;

pub use values::ValueCheck;

/// The settings and progress counters of a running consistency check.
#[derive(Debug)]
pub struct TableCheckContext {
    pub cancel: CancellationToken,
    /// The number of key ranges that are scanned concurrently.
    pub workers: usize,
    /// The maximum number of differences to find and report per index.
    pub max_differences: usize,
    /// The limit on the read rate, in bytes per second.
    pub limiter: ByteRateLimiter,
    /// The number of key-value pairs read so far, counting both rows and index entries.
    pub pairs: AtomicU64,
    pub bytes: AtomicU64,
}

impl TableCheckContext {
    pub fn new(cancel: CancellationToken) -> Self {
        TableCheckContext {
            cancel,
            workers: ilmenite_base::cpu::count(),
            max_differences: 1,
            limiter: ByteRateLimiter::default(),
            pairs: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        }
    }

    /// Adds a batch to the progress counters. Fails with `Cancelled` if the check was cancelled.
    fn record_batch(&self, batch: &KvBatch) -> Result<()> {
        if self.cancel.is_cancelled() {
            return Err(ilmenite_store::Error::Cancelled.into());
        }
        self.pairs.fetch_add(batch.len() as u64, Ordering::Relaxed);
        self.bytes.fetch_add(batch.bytes() as u64, Ordering::Relaxed);
        Ok(())
    }
}

/// The result of comparing one index with its table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexReport {
    pub index: String,
    /// The number of entries that the table's rows require. `actual_entries` is the number that the index
    /// contains.
    pub expected_entries: u64,
    pub actual_entries: u64,
    /// The first differences found: those found by scanning the rows, then those found by scanning the index,
    /// each in key order.
    pub differences: Vec<IndexMismatch>,
}

/// A mismatch between a row and an index entry. If either is missing, its text is empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexMismatch {
    /// The handle of the row, or the handle that the index entry points to.
    pub handle: String,
    pub entry: String,
    pub row: String,
}

/// Checks the consistency of a table at snapshot `ts`.
///
/// Verifies that each row is in the correct partition, and compares the rows in both directions with every
/// public index and every index retained for undo. Then validates the rows' values. The first problem is
/// returned as `Inconsistent` (error 8223). The result is a warning if a virtual column's value is clipped.
/// `table` must be the definition at `ts`.
pub fn check_table_at<'a>(
    store: &'a StoreRef,
    table: &'a TableInfo,
    ts: Timestamp,
    cancel: &'a CancellationToken,
) -> BoxFuture<'a, Result<Option<String>>> {
    Box::pin(async move {
        for definition in table
            .partition
            .iter()
            .flat_map(|partition| &partition.definitions)
        {
            if has_misplaced_row(store, table, (definition.id, definition.id), ts, || {
                cancel.is_cancelled()
            })
            .await?
            {
                return Err(Error::Inconsistent {
                    table: table.name.original.clone(),
                    index: String::new(),
                    detail: format!("partition {} has a row that belongs elsewhere", definition.name),
                });
            }
        }
        let mut ids = public_indexes(table);
        ids.extend(table.retained_indexes.iter().map(|retained| retained.index.id));
        check_at(store, table, ids, ts, cancel).await?;
        values::check_values_at(store, table, ts, cancel).await
    })
}

fn public_indexes(table: &TableInfo) -> Vec<IndexId> {
    let all = table.maintained_indexes();
    let public = all.filter(|index| index.state == SchemaState::Public);
    public.map(|index| index.id).collect()
}

/// Checks one index at snapshot `ts`: every row must have its entry, and every entry its row.
pub fn check_index_at<'a>(
    store: &'a StoreRef,
    table: &'a TableInfo,
    index_id: IndexId,
    ts: Timestamp,
    cancel: &'a CancellationToken,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move { check_at(store, table, vec![index_id], ts, cancel).await })
}

async fn check_at(
    store: &StoreRef,
    table: &TableInfo,
    ids: Vec<IndexId>,
    ts: Timestamp,
    cancel: &CancellationToken,
) -> Result<()> {
    let context = Arc::new(TableCheckContext::new(cancel.clone()));
    for report in compare_table_at(store, table, Some(ids), ts, &context).await? {
        if let Some(first) = report.differences.into_iter().next() {
            return Err(Error::Inconsistent {
                table: table.name.original.clone(),
                index: report.index,
                detail: format!(
                    "handle: {}, index-values:{:?} != record-values:{:?}",
                    first.handle, first.entry, first.row
                ),
            });
        }
    }
    Ok(())
}

/// Compares the indexes in `ids` (by default, all public indexes) with the table's rows in both directions,
/// at snapshot `ts`.
///
/// First compares digests, which takes one parallel sequential scan of the table and of each index. Only if
/// an index's digests differ are rows and entries looked up individually, to identify the mismatches.
pub fn compare_table_at<'a>(
    store: &'a StoreRef,
    table: &'a TableInfo,
    ids: Option<Vec<IndexId>>,
    ts: Timestamp,
    context: &'a Arc<TableCheckContext>,
) -> BoxFuture<'a, Result<Vec<IndexReport>>> {
    Box::pin(async move {
        let ids = ids.unwrap_or_else(|| public_indexes(table));
        let mut stored = Vec::new();
        for id in ids {
            let index = table.index_by_id(id).ok_or_else(|| Error::KeyMissing {
                key: id.to_string(),
                table: table.name.original.clone(),
            })?;
            // A clustered primary key has no index entries to check, because it is the row key.
            if !table.is_clustered(index) {
                stored.push(index);
            }
        }
        let ids: Vec<IndexId> = stored.iter().map(|index| index.id).collect();
        let (expected, actual) = digests::compare(store, table, ids, ts, context).await?;
        let mut reports = Vec::with_capacity(stored.len());
        for (at, index) in stored.into_iter().enumerate() {
            let differences = match expected[at] == actual[at] {
                true => Vec::new(),
                false => {
                    let search = MismatchSearch::new(store, table, index, ts, context)?;
                    search.run(expected[at], actual[at]).await?
                }
            };
            reports.push(IndexReport {
                index: index.name.original.clone(),
                expected_entries: expected[at].entries,
                actual_entries: actual[at].entries,
                differences,
            });
        }
        Ok(reports)
    })
}

/// Computes TiDB's ADMIN CHECKSUM TABLE: the XOR of the CRC-64 (ECMA) of the key and value of every row and
/// index entry.
pub fn checksum_table_at<'a>(
    store: &'a StoreRef,
    table: &'a TableInfo,
    ts: Timestamp,
    cancel: &'a CancellationToken,
) -> BoxFuture<'a, Result<Checksum>> {
    Box::pin(async move {
        let mut ranges: Vec<_> = table.physical_ids().map(record_range).collect();
        for index in table
            .maintained_indexes()
            .filter(|i| i.state == SchemaState::Public)
        {
            let tables = table.ids_of_index(index).into_iter();
            ranges.extend(tables.map(|id| index_range(id, index.id)));
        }
        ranges.sort_unstable();
        let ranges = ranges.into_iter().map(|(start, end)| KeyRange::new(start, end));
        let mut stream = ChecksumStream::new(store, ranges.collect(), ts);
        let mut sum = Checksum::default();
        loop {
            let step = cancel.run_until_cancelled(stream.add_next(&mut sum)).await;
            if !step.ok_or(ilmenite_store::Error::Cancelled)?? {
                return Ok(sum);
            }
        }
    })
}
