//! Deletes and builds the indexes in which two definitions of a private table differ.

use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{Catalog, IndexInfo, TableId, TableInfo};
use ilmenite_codec::key::{decode_record_handle, index_prefix, record_prefix};
use ilmenite_error::Result;
use ilmenite_store::{Check, KeyRange, KvBatch, ScanOptions, StoreRef, Transaction, TxnMode};
use ilmenite_table::{IndexCodec, RowExtender, check_table_at};
use tokio_util::sync::CancellationToken;

use super::RETRY;

/// The size of the rows whose entries one transaction writes.
const PAGE_BYTES: usize = 512 << 10;

/// Changes the stored index entries from those of `old` to those of `new`, and returns whether it has built any.
/// Removed partitions need no work, because their ids stay private and are cleaned up after the restore.
pub(super) async fn adapt(catalog: &Catalog, old: &TableInfo, new: &TableInfo) -> Result<bool> {
    let removes_partitions = !old.ids_not_in(new).is_empty();
    let only_in = |table: &TableInfo, other: &TableInfo| -> Vec<IndexInfo> {
        let differs = |index: &&IndexInfo| {
            other.index_by_id(index.id).is_none() || (index.is_global() && removes_partitions)
        };
        table.maintained_indexes().filter(differs).cloned().collect()
    };
    let mut ranges = Vec::new();
    for index in only_in(old, new) {
        for id in old.ids_of_index(&index) {
            ranges.push(KeyRange::prefix(&index_prefix(id, index.id)));
        }
    }
    if !ranges.is_empty() {
        // A global index is rebuilt in the same range.
        catalog.store().clear_ranges(ranges).await?;
    }
    let added = only_in(new, old);
    for index in &added {
        for partition in new.physical_ids().collect::<Vec<_>>() {
            build(catalog, new, index, partition).await?;
        }
    }
    Ok(!added.is_empty())
}

async fn build(catalog: &Catalog, table: &TableInfo, index: &IndexInfo, partition: TableId) -> Result<()> {
    let (mut rest, mut attempts) = (KeyRange::prefix(&record_prefix(partition)), RETRY.begin());
    loop {
        match build_page(catalog, table, index, partition, rest.clone()).await {
            Ok(Some(next)) => (rest.start, attempts) = (next, RETRY.begin()),
            Ok(None) => return Ok(()),
            Err(error) if error.class() == ErrorClass::Transient && attempts.wait_for_retry().await => {}
            Err(error) => return Err(error),
        }
    }
}

/// Writes the entries of the first rows in `range`, which is safe to repeat. Returns the key after those rows,
/// or `None` if there are none.
async fn build_page(
    catalog: &Catalog,
    table: &TableInfo,
    index: &IndexInfo,
    partition: TableId,
    range: KeyRange,
) -> Result<Option<Bytes>> {
    let mut txn = Transaction::begin(catalog.store(), TxnMode::Optimistic).await?;
    let options = ScanOptions {
        batch_bytes: PAGE_BYTES,
        bypass_cache: true,
        ..ScanOptions::default()
    };
    let mut rows = KvBatch::new();
    if !txn.scan(range, options)?.next_batch(&mut rows).await? {
        txn.rollback().await?;
        return Ok(None);
    }
    let mut extender = RowExtender::for_indexes(table, &[index.id])?;
    let mut encoder = IndexCodec::new(table, index)?.encoder()?;
    encoder.set_table(partition);
    let (mut extended, mut key, mut value) = (Vec::new(), Vec::new(), Vec::new());
    for (record_key, row) in rows.iter() {
        let handle = decode_record_handle(record_key)?;
        let row = extender.extend(row, handle, &mut extended)?;
        if extender.index_includes_row(0) {
            let mut entries = encoder.entries(row, handle)?;
            while entries.next(&mut key, &mut value)?.is_some() {
                txn.put(key.clone(), value.clone(), Check::None)?;
            }
        }
    }
    txn.commit(catalog.commit_options()?).await?;
    Ok(Some([rows.key(rows.len() - 1), &[0]].concat().into()))
}

/// Compares a table with its indexes, as ADMIN CHECK TABLE does.
pub(super) async fn verify(store: &StoreRef, table: &TableInfo, cancel: &CancellationToken) -> Result<()> {
    // The open transaction protects the snapshot from garbage collection.
    let txn = Transaction::begin(store, TxnMode::Optimistic).await?;
    check_table_at(store, table, txn.start_ts(), cancel).await?;
    Ok(txn.rollback().await?)
}
