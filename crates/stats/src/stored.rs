//! Where statistics lie: `i/stats/<table id>` (big-endian), a byte that says how to read the rest, and that. Who cannot read it has
//! none.

use bytes::Bytes;
use ilmenite_catalog::TableId;
use ilmenite_store::rows::Change;
use ilmenite_store::{
    Check, CommitOptions, KeyRange, KvBatch, Result, ScanOptions, StoreRef, Transaction, run_txn,
};
use prost::Message;

use crate::{IndexStatistics, TableStatistics};

const PREFIX: &[u8] = b"i/stats/";
/// Another one means another form.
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

/// Those of a few tables, in their order. `None`: there are none that can be read.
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
                "statistics of another version, or damaged: the planner does without"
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

/// Adds what is known of an index to what is known of its table, which has so many rows.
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

pub(crate) async fn read_in(txn: &mut Transaction, table: TableId) -> Result<Option<TableStatistics>> {
    Ok(txn.get(&key(table)).await?.and_then(|value| decode(&value)))
}

/// `to` has those of `from`, or none as that has none.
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
    let mut change = Change::default();
    match value {
        Some(value) => change.put(key(table), value),
        None => change.delete(key(table)),
    }
    // It expects nothing of what is there.
    let _written = change.commit(store, options).await?;
    Ok(())
}

/// Removes those of tables that are no more.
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
                tracing::info!(table = id, "statistics of a table that is no more removed");
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_read_counts_as_not_there() {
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
