//! ADMIN CHECK TABLE and INDEX, and ADMIN CHECKSUM TABLE: at one snapshot, in bounded memory.

mod places;
mod search;
mod sums;
mod values;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ilmenite_catalog::{IndexId, SchemaState, TableInfo};
use ilmenite_codec::key::{index_range, record_range};
use ilmenite_store::{KeyRange, KvBatch, StoreRef, Timestamp};
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::limiter::Limiter;
pub use places::has_misplaced_row;
use search::Search;

pub use values::ValueCheck;

/// What ADMIN CHECKSUM TABLE shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TableChecksum {
    pub checksum_crc64_xor: u64,
    pub total_kvs: u64,
    pub total_bytes: u64,
}

/// What a check sees on its way, for whoever watches it, and how fast it may go.
#[derive(Debug)]
pub struct Checking {
    pub cancel: CancellationToken,
    /// Ranges that are read at the same time.
    pub workers: usize,
    /// Differences of one index that are looked up, at most.
    pub named: usize,
    /// Of what is read, in bytes.
    pub limiter: Limiter,
    /// Read so far, of rows and entries alike.
    pub pairs: AtomicU64,
    pub bytes: AtomicU64,
}

impl Checking {
    pub fn new(cancel: CancellationToken) -> Self {
        Checking {
            cancel,
            workers: ilmenite_base::processors::count(),
            named: 1,
            limiter: Limiter::default(),
            pairs: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        }
    }

    /// Errors: `Cancelled`.
    fn seen(&self, batch: &KvBatch) -> Result<()> {
        if self.cancel.is_cancelled() {
            return Err(ilmenite_store::Error::Cancelled.into());
        }
        self.pairs.fetch_add(batch.len() as u64, Ordering::Relaxed);
        self.bytes.fetch_add(batch.bytes() as u64, Ordering::Relaxed);
        Ok(())
    }
}

/// What an index was found to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexReport {
    pub index: String,
    /// Entries that the rows ought to have, and those that are there.
    pub due: u64,
    pub there: u64,
    /// The first ones, in the order of the rows' keys, then of the entries'.
    pub differences: Vec<Difference>,
}

/// A row and an entry that do not belong together. One of the two may be missing: its text is empty then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// Of the row, or of the one that the entry names.
    pub handle: String,
    pub entry: String,
    pub row: String,
}

/// Compares every public index, and those kept for an undo, with the rows, both ways, and rows with their partitions, at `ts`.
/// Then checks the rows' values. The first difference is `Inconsistent` (8223).
pub async fn check_table_at(
    store: &StoreRef,
    table: &TableInfo,
    ts: Timestamp,
    cancel: &CancellationToken,
) -> Result<()> {
    for one in table.partition.iter().flat_map(|of| &of.definitions) {
        if has_misplaced_row(store, table, (one.id, one.id), ts, || cancel.is_cancelled()).await? {
            return Err(Error::Inconsistent {
                table: table.name.original.clone(),
                index: String::new(),
                detail: format!("partition {} has a row that belongs elsewhere", one.name),
            });
        }
    }
    let mut ids = public_indexes(table);
    ids.extend(table.kept_indexes.iter().map(|kept| kept.index.id));
    check_at(store, table, ids, ts, cancel).await?;
    values::check_values_at(store, table, ts, cancel).await
}

fn public_indexes(table: &TableInfo) -> Vec<IndexId> {
    let all = table.maintained_indexes();
    let public = all.filter(|index| index.state == SchemaState::Public);
    public.map(|index| index.id).collect()
}

/// The same for one index: every row has its entry, and every entry its row.
pub async fn check_index_at(
    store: &StoreRef,
    table: &TableInfo,
    index_id: IndexId,
    ts: Timestamp,
    cancel: &CancellationToken,
) -> Result<()> {
    check_at(store, table, vec![index_id], ts, cancel).await
}

async fn check_at(
    store: &StoreRef,
    table: &TableInfo,
    ids: Vec<IndexId>,
    ts: Timestamp,
    cancel: &CancellationToken,
) -> Result<()> {
    let checking = Arc::new(Checking::new(cancel.clone()));
    for report in compare_table_at(store, table, Some(ids), ts, &checking).await? {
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

/// Compares indexes with the rows, both ways, at `ts`: these, or all that are public.
///
/// Sums first: table and indexes are read once each, on all cores, in the order they lie in. Only where they differ
/// are rows and entries looked up one by one, to name those that show it.
pub async fn compare_table_at(
    store: &StoreRef,
    table: &TableInfo,
    ids: Option<Vec<IndexId>>,
    ts: Timestamp,
    checking: &Arc<Checking>,
) -> Result<Vec<IndexReport>> {
    let ids = ids.unwrap_or_else(|| public_indexes(table));
    let mut stored = Vec::new();
    for id in ids {
        let index = table.index_by_id(id).ok_or_else(|| Error::KeyMissing {
            key: id.to_string(),
            table: table.name.original.clone(),
        })?;
        // A clustered key is the rows themselves.
        if !table.is_clustered(index) {
            stored.push(index);
        }
    }
    let ids: Vec<IndexId> = stored.iter().map(|index| index.id).collect();
    let (due, there) = sums::compare(store, table, ids, ts, checking).await?;
    let mut reports = Vec::with_capacity(stored.len());
    for (at, index) in stored.into_iter().enumerate() {
        let differences = match due[at] == there[at] {
            true => Vec::new(),
            false => {
                let search = Search::new(store, table, index, ts, checking)?;
                search.run(due[at], there[at]).await?
            }
        };
        reports.push(IndexReport {
            index: index.name.original.clone(),
            due: due[at].entries,
            there: there[at].entries,
            differences,
        });
    }
    Ok(reports)
}

/// XOR over all rows and entries of CRC-64 (ECMA) of key and value; TiDB's ADMIN CHECKSUM TABLE.
pub async fn checksum_table_at(
    store: &StoreRef,
    table: &TableInfo,
    ts: Timestamp,
    cancel: &CancellationToken,
) -> Result<TableChecksum> {
    let mut ranges: Vec<_> = table.physical_ids().map(record_range).collect();
    for index in table
        .maintained_indexes()
        .filter(|i| i.state == SchemaState::Public)
    {
        let tables = table.ids_of_index(index).into_iter();
        ranges.extend(tables.map(|id| index_range(id, index.id)));
    }
    let mut sum = TableChecksum::default();
    for (start, end) in ranges {
        let mut scan = store.scan(KeyRange::new(start, end), ts, crate::scan::stored())?;
        let mut batch = KvBatch::new();
        while scan.next_batch(&mut batch).await? {
            if cancel.is_cancelled() {
                return Err(ilmenite_store::Error::Cancelled.into());
            }
            for (key, value) in batch.iter() {
                sum.checksum_crc64_xor ^= !crc64(crc64(!0, key), value);
                sum.total_kvs += 1;
                sum.total_bytes += (key.len() + value.len()) as u64;
            }
        }
    }
    Ok(sum)
}

/// CRC-64 with the ECMA-182 polynomial, reflected.
fn crc64(state: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(state, |state, byte| {
        CRC64_TABLE[(state as u8 ^ byte) as usize] ^ (state >> 8)
    })
}

static CRC64_TABLE: [u64; 256] = crc64_table();

const fn crc64_table() -> [u64; 256] {
    let mut table = [0; 256];
    let mut n = 0;
    while n < 256 {
        let mut crc = n as u64;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 1 == 1 {
                (crc >> 1) ^ 0xC96C_5795_D787_0F42
            } else {
                crc >> 1
            };
            bit += 1;
        }
        table[n] = crc;
        n += 1;
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc64_of_the_usual_check_string() {
        // CRC-64/XZ: the same polynomial, initial value and final inversion.
        assert_eq!(!crc64(!0, b"123456789"), 0x995D_C9BB_DF19_39FA);
    }
}
