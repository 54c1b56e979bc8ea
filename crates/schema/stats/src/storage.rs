//! Persists statistics under the key `i/stats/<table id>`, with the id in big-endian order. The value is a
//! format version byte followed by a protobuf message. A value that cannot be decoded is treated as missing.

use bytes::Bytes;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_store::rows::ConditionalWrite;
use ilmenite_store::{
    Check, CommitOptions, KeyRange, KvBatch, Result, ScanOptions, StoreRef, Transaction, run_txn,
};
use ilmenite_table::ExpiredValueFilter;
use prost::Message;

use crate::{IndexStatistics, TableStatistics};

const PREFIX: &[u8] = b"i/stats/";
/// The format version. An incompatible encoding must use a different number.
const FORM: u8 = 1;

fn key(table: TableId) -> Bytes {
    [PREFIX, &table.to_be_bytes()].concat().into()
}

fn encode(statistics: &TableStatistics) -> Bytes {
    let mut value = vec![FORM];
    value.extend(statistics.encode_to_vec());
    value.into()
}

fn decode(value: &[u8]) -> Option<TableStatistics> {
    let (form, rest) = value.split_first()?;
    (*form == FORM).then(|| TableStatistics::decode(rest).ok())?
}

/// Reads the statistics of several tables, in the order given. An entry is `None` if the statistics are
/// missing or unreadable.
pub async fn read(store: &StoreRef, tables: &[TableId]) -> Result<Vec<Option<TableStatistics>>> {
    let ts = store.timestamp().await?;
    let keys: Vec<Bytes> = tables.iter().map(|table| key(*table)).collect();
    let values = store.batch_get(&keys, ts).await?;
    let read = tables.iter().zip(values).map(|(table, value)| {
        let value = value?;
        let statistics = decode(&value);
        if statistics.is_none() {
            tracing::warn!(
                table,
                "table statistics are corrupt or in an unknown format; the planner will ignore them"
            );
        }
        statistics
    });
    Ok(read.collect())
}

pub async fn write(
    store: &StoreRef,
    table: TableId,
    statistics: &TableStatistics,
    options: CommitOptions,
) -> Result<()> {
    put(store, table, Some(encode(statistics)), options).await
}

/// Adds an index's statistics to those stored for its table. `rows` is the table's row count, used if the
/// table has no statistics yet.
pub async fn add_index(
    store: &StoreRef,
    table: TableId,
    rows: u64,
    index: &IndexStatistics,
    options: CommitOptions,
) -> Result<()> {
    run_txn(store, options, |txn| {
        let index = index.clone();
        Box::pin(async move {
            let known = read_in(txn, table).await?;
            let mut known = known.unwrap_or_else(|| TableStatistics {
                version: txn.start_ts().0,
                rows,
                ..TableStatistics::default()
            });
            known.add_index(index);
            txn.put(key(table), encode(&known), Check::Unchanged)
        })
    })
    .await
}

/// Removes the expired values of `table` from its histograms and sampled rows.
pub async fn erase_expired_values(txn: &mut Transaction, table: &TableInfo) -> Result<()> {
    let known = read_in(txn, table.id).await?;
    let (Some(mut known), Some(mut expired)) = (known, ExpiredValueFilter::for_table(table)) else {
        return Ok(());
    };
    let used = table.used_column_ids();
    // If the rows get new keys, the old keys are expired values too.
    let keeps_keys = table.new_row_ids().is_none();
    known.columns.retain(|column| {
        used.contains(&column.id) || (keeps_keys && column.id == ilmenite_catalog::EXTRA_HANDLE_ID)
    });
    known.kept.retain(|_| keeps_keys);
    for sampled in &mut known.kept {
        sampled.row = Bytes::copy_from_slice(expired.filter(&sampled.row));
    }
    txn.put(key(table.id), encode(&known), Check::Unchanged)
}

pub(crate) async fn read_in(txn: &mut Transaction, table: TableId) -> Result<Option<TableStatistics>> {
    Ok(txn.get(&key(table)).await?.and_then(|value| decode(&value)))
}

/// Copies the statistics of table `from` to table `to`. If `from` has none, deletes those of `to`.
pub(crate) async fn hand_on(txn: &mut Transaction, from: TableId, to: TableId) -> Result<()> {
    let value = txn.get(&key(from)).await?;
    match value {
        Some(value) => txn.put(key(to), value, Check::None),
        None => txn.delete(key(to), Check::None),
    }
}

pub async fn remove(store: &StoreRef, table: TableId, options: CommitOptions) -> Result<()> {
    put(store, table, None, options).await
}

async fn put(store: &StoreRef, table: TableId, value: Option<Bytes>, options: CommitOptions) -> Result<()> {
    let mut change = ConditionalWrite::default();
    match value {
        Some(value) => change.put(key(table), value),
        None => change.delete(key(table)),
    }
    // This is a blind write with no preconditions, so the result needs no check.
    let _written = change.commit(store, options).await?;
    Ok(())
}

/// Removes the statistics of tables that no longer exist.
pub async fn remove_orphans(store: &StoreRef, is_there: impl Fn(TableId) -> bool) -> Result<()> {
    let options = ScanOptions {
        key_only: true,
        ..ScanOptions::default()
    };
    let ts = store.timestamp().await?;
    let mut scan = store.scan(KeyRange::prefix(PREFIX), ts, options)?;
    let mut batch = KvBatch::new();
    while scan.next_batch(&mut batch).await? {
        for (key, _) in batch.iter() {
            let id = key
                .get(PREFIX.len()..)
                .and_then(|id| <[u8; 8]>::try_from(id).ok());
            let Some(id) = id.map(TableId::from_be_bytes) else {
                continue;
            };
            if !is_there(id) {
                remove(store, id, CommitOptions::default()).await?;
                tracing::info!(table = id, "removed the statistics of a dropped table");
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undecodable_statistics_are_treated_as_missing() {
        let statistics = TableStatistics {
            rows: 7,
            ..TableStatistics::default()
        };
        let value = encode(&statistics);
        assert_eq!(decode(&value), Some(statistics));
        assert_eq!(decode(&[]), None);
        let newer = [&[FORM + 1], &value[1..]].concat();
        assert_eq!(decode(&newer), None);
        let torn = [&value[..], &[0x2a, 0x7f]].concat();
        assert_eq!(decode(&torn), None);
    }
}
