//! Keeps a transaction's index reads consistent when it writes a row that another transaction modified after
//! its snapshot was taken.
//!
//! Through every index, the transaction must see its own version of those rows and the snapshot's version of
//! all other rows.

use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_catalog::{IndexId, IndexInfo, SchemaState, TableId, TableInfo, TableRef};
use ilmenite_codec::IndexEncoder;
use ilmenite_codec::key::{TableKey, decode_record_handle, decode_table_id, decode_table_key};
use ilmenite_store::{ScanDiff, ScanOptions, Timestamp, Transaction};

use crate::encoding::IndexCodec;
use crate::error::Result;
use crate::generated_columns::RowExtender;

/// The number of rows that are read per batch.
const BATCH_ROWS: usize = 1024;

/// Sets the snapshot for the transaction's non-locking reads to `ts`, and starts tracking the rows that it
/// writes.
pub fn take_snapshot(txn: &mut Transaction, ts: Timestamp) {
    txn.set_snapshot(ts, is_record_key);
}

pub fn is_record_key(key: &[u8]) -> bool {
    matches!(decode_table_key(key), Ok(TableKey::Record { .. }))
}

/// Corrects the transaction's view of the indexes for the rows that it wrote since the previous call. Call
/// this before a snapshot read.
///
/// `table_of` maps a table or partition id to the table version that the transaction uses.
pub async fn correct_snapshot(
    txn: &mut Transaction,
    table_of: impl Fn(TableId) -> Option<TableRef>,
) -> Result<()> {
    let ((rows, ranges), Some(ts)) = (txn.uncorrected_rows(), txn.snapshot_ts()) else {
        return Ok(());
    };
    let mut corrected = Vec::new();
    let physical_id = |key: &Bytes| decode_table_id(key).unwrap_or_default();
    let indexes_of = |key: &Bytes| match table_of(physical_id(key)).filter(|table| table.rows_since <= ts.0) {
        Some(table) => SnapshotIndexEncoders::readable(&table, physical_id(key), ts),
        None => Ok(None),
    };
    for rows in rows.chunk_by(|a, b| physical_id(a) == physical_id(b)) {
        let Some(mut indexes) = indexes_of(&rows[0])? else {
            continue;
        };
        for rows in rows.chunks(BATCH_ROWS) {
            correct_rows(txn, ts, &mut indexes, rows, &mut corrected).await?;
        }
    }
    for range in ranges {
        let Some(mut indexes) = indexes_of(&range.start)? else {
            continue;
        };
        // The written rows of the range are those in which the transaction's view differs from the snapshot.
        let at_snapshot = txn.store().scan(range.clone(), ts, ScanOptions::default())?;
        let mut written = ScanDiff::new(at_snapshot, txn.scan_at(range, ts, ScanOptions::default())?);
        let mut rows = Vec::new();
        while let Some(change) = written.next_change().await? {
            rows.push(change.key);
            if rows.len() == BATCH_ROWS {
                correct_rows(txn, ts, &mut indexes, &rows, &mut corrected).await?;
                rows.clear();
            }
        }
        correct_rows(txn, ts, &mut indexes, &rows, &mut corrected).await?;
    }
    txn.correct(corrected);
    Ok(())
}

/// A row key, and the index entries to show or hide for that row.
type RowCorrections = (Bytes, Vec<(Bytes, Option<Bytes>)>);

/// Appends the corrections that a batch of written rows needs to `corrected`.
async fn correct_rows(
    txn: &Transaction,
    ts: Timestamp,
    indexes: &mut SnapshotIndexEncoders,
    rows: &[Bytes],
    corrected: &mut Vec<RowCorrections>,
) -> Result<()> {
    let at_snapshot = txn.store().batch_get(rows, ts).await?;
    let own = txn.batch_get_at(rows, ts).await?;
    // Collect the index entries that differ between the snapshot's version of each row and the
    // transaction's own version, each with its row's position in the batch.
    let mut wanted = Vec::new();
    for (at, row) in rows.iter().enumerate() {
        let mut at_snapshot = indexes.entries(row, at_snapshot[at].as_ref())?;
        for (key, value) in indexes.entries(row, own[at].as_ref())? {
            if at_snapshot.remove(&key).as_ref() != Some(&value) {
                wanted.push((at, (key, Some(value)), None));
            }
        }
        wanted.extend(
            at_snapshot
                .into_iter()
                .map(|(key, old)| (at, (key, None), Some(old))),
        );
    }
    // Skip the index entries that the transaction already reads correctly because of its own writes.
    // If no other transaction modified the row, that is all of them.
    let keys: Vec<Bytes> = wanted.iter().map(|(_, (key, _), _)| key.clone()).collect();
    let mut visible = txn.batch_get_at(&keys, ts).await?.into_iter();
    wanted.retain(|(_, (_, value), old)| {
        let visible = visible.next().flatten();
        // A large transaction spills writes to the store, and such a write may have assigned this
        // unique key to another row. Do not hide the snapshot's entry in that case, because the other
        // row's entry would be hidden too.
        let belongs_to_other_row = txn.has_pieces() && old.is_some() && visible != *old;
        visible != *value && !belongs_to_other_row
    });
    for row_corrections in wanted.chunk_by(|a, b| a.0 == b.0) {
        let entries = row_corrections.iter().map(|(_, entry, _)| entry.clone());
        corrected.push((rows[row_corrections[0].0].clone(), entries.collect()));
    }
    if rows.len() == BATCH_ROWS {
        // In-memory reads never wait, so yield to let other tasks run and to allow cancellation.
        tokio::task::yield_now().await;
    }
    Ok(())
}

struct SnapshotIndexEncoders {
    extender: RowExtender,
    encoders: Vec<IndexEncoder>,
}

impl SnapshotIndexEncoders {
    /// Returns encoders for the indexes that are readable at `ts`, for rows of the table or partition
    /// `physical_id`. Returns `None` if there are no such indexes.
    fn readable(
        table: &TableInfo,
        physical_id: TableId,
        ts: Timestamp,
    ) -> Result<Option<SnapshotIndexEncoders>> {
        let is_readable = |i: &&IndexInfo| i.state == SchemaState::Public && i.readable_since <= ts.0;
        let indexes: Vec<&IndexInfo> = table.maintained_indexes().filter(is_readable).collect();
        if indexes.is_empty() {
            return Ok(None);
        }
        let mut encoders = Vec::with_capacity(indexes.len());
        for index in &indexes {
            let mut encoder = IndexCodec::new(table, index)?.encoder()?;
            encoder.set_table(physical_id);
            encoders.push(encoder);
        }
        let ids: Vec<IndexId> = indexes.iter().map(|index| index.id).collect();
        let extender = RowExtender::for_indexes(table, &ids)?;
        Ok(Some(SnapshotIndexEncoders { extender, encoders }))
    }

    /// Returns all index entries for one version of the row whose record key is `row`.
    fn entries(&mut self, row: &[u8], stored: Option<&Bytes>) -> Result<BTreeMap<Bytes, Bytes>> {
        let mut all = BTreeMap::new();
        let Some(stored) = stored else {
            return Ok(all);
        };
        let (handle, mut extended) = (decode_record_handle(row)?, Vec::new());
        let stored = self.extender.extend(stored, handle, &mut extended)?;
        let (mut key, mut value) = (Vec::new(), Vec::new());
        for (at, encoder) in self.encoders.iter_mut().enumerate() {
            if !self.extender.index_includes_row(at) {
                continue;
            }
            let mut entries = encoder.entries(stored, handle)?;
            while entries.next(&mut key, &mut value)?.is_some() {
                all.insert(Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value));
            }
        }
        Ok(all)
    }
}
