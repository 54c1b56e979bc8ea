//! Protects backfilled data from being hidden by TiKV's Lock records.
//!
//! A job ingests rewritten rows and index entries at a past timestamp. On TiKV, a key that a transaction
//! locks without writing it is committed as a Lock record, and that record hides the older, ingested version.
//! The damage can appear long after the job, so verification cannot rule it out. Instead, a transaction
//! writes such keys before it commits:
//!
//! - **A row** that is being rewritten is written with its new columns, which is the value that the job
//!   ingests. A row that is being numbered is treated like an updated one.
//! - **A key of a unique index** that is being built is written with its current entry. If it has no entry,
//!   the key is deleted and a note is recorded, so that reconciliation restores any ingested entry that the
//!   delete marker hides.
//!
//! No other ingested key gets a Lock record. Shared locks and locks for blind writes leave none, and the
//! entries of a non-unique index are locked only for blind writes until the index is public. Finally,
//! repartitioning, imports and restores fill ranges that statements cannot reach yet. A transaction pins the
//! schema version of every table whose keys it locks, and a job takes its snapshot only after all
//! transactions that pinned an earlier version have ended.

use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{Catalog, IndexInfo, TableInfo, TableRef};
use ilmenite_codec::HandleRef;
use ilmenite_codec::key::{decode_record_handle, decode_table_id, index_prefix, record_range};
use ilmenite_codec::row::RowWriter;
use ilmenite_store::{Check, Transaction};

use crate::error::Result;
use crate::expired_values::ExpiredValueFilter;
use crate::generated_columns::{RowExtender, needs_row_scan};
use crate::retained::{fit_row, is_saved_from_key};
use crate::row_numbers::NumberColumn;
use crate::unique_key_notes::append_note;

/// The number of locked keys that are read and written together.
const BATCH_KEYS: usize = 256;

/// Returns whether a job may be ingesting keys of this table that transactions can lock.
pub fn has_lockable_backfill(table: &TableInfo) -> bool {
    rewrites_rows(table) || table.row_numbering.is_some() || building_unique_indexes(table).next().is_some()
}

/// Returns whether a job is adding a stored column to the existing rows, or erasing their expired values.
pub fn rewrites_rows(table: &TableInfo) -> bool {
    let mut columns = table.columns.iter();
    table.lineage.erasing_columns.is_some()
        || columns.any(|column| {
            (column.generated.stored && needs_row_scan(table, column)) || is_saved_from_key(table, column)
        })
}

fn building_unique_indexes(table: &TableInfo) -> impl Iterator<Item = &IndexInfo> {
    let indexes = table.indexes.iter();
    indexes.filter(|index| index.unique && index.building_job.is_some() && index.state.writes())
}

/// Writes the keys that the transaction has locked but not written, if a job may ingest them. Call this just
/// before the commit, with the table versions that the transaction has pinned.
pub async fn write_locked_keys(txn: &mut Transaction, catalog: &Catalog, tables: &[TableRef]) -> Result<()> {
    let mut locked = txn.store().keys_leaving_lock_records(txn.start_ts())?;
    loop {
        let mut keys = Vec::with_capacity(BATCH_KEYS);
        for key in locked.by_ref().take(BATCH_KEYS) {
            keys.push(key?);
        }
        if keys.is_empty() {
            return Ok(());
        }
        for table in tables {
            if rewrites_rows(table) || table.row_numbering.is_some() {
                write_rows(txn, catalog, table, &keys).await?;
            }
            for index in building_unique_indexes(table) {
                write_entries(txn, table, index, &keys).await?;
            }
        }
        txn.spill_large().await?;
    }
}

fn matching(keys: &[Bytes], wanted: impl Fn(&[u8]) -> bool) -> Vec<Bytes> {
    keys.iter().filter(|key| wanted(&key[..])).cloned().collect()
}

async fn write_rows(
    txn: &mut Transaction,
    catalog: &Catalog,
    table: &TableInfo,
    keys: &[Bytes],
) -> Result<()> {
    let is_row = |key: &[u8]| {
        let id = decode_table_id(key).filter(|id| table.physical_ids().any(|own| own == *id));
        id.is_some_and(|id| key.starts_with(&record_range(id).0))
    };
    let locked = txn.unwritten_locks(matching(keys, is_row)).await?;
    if locked.is_empty() {
        return Ok(());
    }
    let numbers = NumberColumn::for_table(table)?.filter(|column| column.numbering.writers_allocate);
    let mut extender = RowExtender::for_new_columns(table)?;
    let mut expired = ExpiredValueFilter::for_rewrite(table);
    // An eviction would have to change the row's copy too.
    let max_row_bytes = txn
        .store()
        .max_row_bytes()
        .filter(|_| table.repartition_target.is_none());
    for (key, row) in locked {
        // Skip a locked key that has no row. The row was deleted or never existed, so there is no backfilled
        // version to protect.
        let Some(row) = row else { continue };
        let mut row = match extender.extended(&row, decode_record_handle(&key)?) {
            Ok(row) => row.into_owned(),
            // The new columns cannot be computed for this row. The backfill job fails on it too, so there is
            // no backfilled version to protect.
            Err(error) if error.class() == ErrorClass::User => continue,
            Err(error) => return Err(error),
        };
        if let Some(numbers) = &numbers
            && numbers.read(&row)?.is_none()
        {
            let (number, mut numbered) = (numbers.reserve(catalog, 1).await? + 1, Vec::new());
            numbers.write(&row, number, &mut RowWriter::new(), &mut numbered)?;
            row = numbered.into();
        }
        let mut row = expired
            .as_mut()
            .map_or(&row[..], |expired| expired.filter(&row))
            .to_vec();
        fit_row(table, max_row_bytes, key.len(), &mut row)?;
        txn.put(key, row, Check::None)?;
    }
    Ok(())
}

async fn write_entries(
    txn: &mut Transaction,
    table: &TableInfo,
    index: &IndexInfo,
    keys: &[Bytes],
) -> Result<()> {
    let ids = table.ids_of_index(index);
    let is_entry = |key: &[u8]| {
        let id = decode_table_id(key).filter(|id| ids.contains(id));
        id.is_some_and(|id| key.starts_with(&index_prefix(id, index.id)))
    };
    for (key, entry) in txn.unwritten_locks(matching(keys, is_entry)).await? {
        if let Some(entry) = entry {
            txn.put(key, entry, Check::None)?;
            continue;
        }
        // Record a concurrent write to this key (a note) with an empty handle, which matches no row. The
        // index build then sees a second row competing for the key and rechecks it, which restores any
        // backfilled entry that the delete marker hides.
        let (mut note, no_row) = (Vec::new(), HandleRef::Common(&[]));
        let partition = index.is_global().then_some(table.id);
        append_note((table.id, index.id), &key, partition, no_row, &mut note);
        txn.put(note, Bytes::new(), Check::None)?;
        txn.delete(key, Check::None)?;
    }
    Ok(())
}
