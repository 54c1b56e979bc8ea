//! Finds a table's first and last row, its largest AUTO_INCREMENT value, and the rows that lack such a value.
//!
//! No full scan is needed, because the largest value is at one end of any index that starts with the
//! AUTO_INCREMENT column, or at the end of a shard.

use bytes::Bytes;
use futures::future::try_join_all;
use ilmenite_catalog::{ColumnInfo, IdLayout, SchemaState, TableId, TableInfo};
use ilmenite_codec::key::{
    decode_record_handle, index_prefix, index_range, record_key, record_prefix, record_range,
};
use ilmenite_codec::memcomparable::{INT_FLAG, UINT_FLAG, i64_bytes};
use ilmenite_codec::{ColumnCodec, Handle, HandleRef, RowDecoder, prefix_next};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, StoreRef, Timestamp};
use ilmenite_types::{Datum, FieldFlags};

use crate::encoding::{IndexCodec, handle_layout, row_column};
use crate::error::Result;

/// The number of rows that `has_unnumbered_row` reads if no key starts with the column.
const MAX_SEARCHED_ROWS: usize = 10_000;
/// The number of shards whose last rows are read concurrently.
const CONCURRENT_SEEKS: usize = 64;

/// Returns whether a row has NULL in the numeric `column` at `ts`, or 0 if `counts_zeros` is set. Returns
/// `None` if the answer requires a long scan.
pub async fn has_unnumbered_row(
    store: &StoreRef,
    (table, column): (&TableInfo, &ColumnInfo),
    counts_zeros: bool,
    ts: Timestamp,
) -> Result<Option<bool>> {
    let ty = &column.field_type;
    let mut wanted = Vec::from_iter(counts_zeros.then(|| Datum::implicit_default(ty)));
    wanted.extend((!ty.is_not_null()).then_some(Datum::Null));
    let index = table.indexes.iter().find(|index| {
        let first = index.columns.first().filter(|part| !part.descending);
        index.state == SchemaState::Public
            && index.has_each_row()
            && first.is_some_and(|part| part.offset == column.offset)
    });
    let is_handle = table.handle_column().is_some_and(|key| key.id == column.id);
    let ids = match index {
        _ if wanted.is_empty() => Vec::new(),
        _ if is_handle => table.physical_ids().collect(),
        Some(index) => table.ids_of_index(index),
        None => return search_rows(store, (table, column), &wanted, ts).await,
    };
    let codec = ColumnCodec::new(ty)?;
    for id in ids {
        for value in &wanted {
            let mut start = match index.filter(|_| !is_handle) {
                None => record_key(id, HandleRef::Int(0)),
                Some(index) if table.is_clustered(index) => record_prefix(id).to_vec(),
                Some(index) => index_prefix(id, index.id).to_vec(),
            };
            if !is_handle {
                codec.encode_key(value, None, &mut start)?;
            }
            let end = prefix_next(&start);
            if boundary_pair(store, KeyRange::new(start, end), ts, false)
                .await?
                .is_some()
            {
                return Ok(Some(true));
            }
        }
    }
    Ok(Some(false))
}

/// Returns whether a row has one of the `wanted` values, or `None` if the first `MAX_SEARCHED_ROWS` have
/// none.
async fn search_rows(
    store: &StoreRef,
    (table, column): (&TableInfo, &ColumnInfo),
    wanted: &[Datum],
    ts: Timestamp,
) -> Result<Option<bool>> {
    let decoder = RowDecoder::new(&[row_column(column)?], &handle_layout(table)?)?;
    let (mut batch, mut values, mut searched) = (KvBatch::new(), Vec::new(), 0);
    for id in table.physical_ids().collect::<Vec<_>>() {
        let (start, end) = record_range(id);
        let mut scan = store.scan(KeyRange::new(start, end), ts, crate::scan::stored())?;
        while scan.next_batch(&mut batch).await? {
            for (key, row) in batch.iter() {
                values.clear();
                decoder.decode(
                    &Bytes::copy_from_slice(row),
                    decode_record_handle(key)?,
                    None,
                    &mut values,
                )?;
                if wanted.contains(&values[0]) {
                    return Ok(Some(true));
                }
            }
            searched += batch.len();
            if searched > MAX_SEARCHED_ROWS {
                return Ok(None);
            }
        }
    }
    Ok(Some(false))
}

/// Returns the largest value of the table's AUTO_INCREMENT column at `ts`, or the largest counter value of its
/// AUTO_RANDOM column. Returns 0 if there is no such column or no positive value.
pub async fn max_auto_id(store: &StoreRef, table: &TableInfo, ts: Timestamp) -> Result<u64> {
    let is_auto = |c: &&ColumnInfo| c.field_type.flags.has(FieldFlags::AUTO_INCREMENT);
    let Some(column) = table.public_columns().find(is_auto) else {
        return Ok(0);
    };
    if let Some(layout) = table.auto_random_layout() {
        let leading = match (table.pk_is_handle, column.field_type.is_unsigned()) {
            (true, _) => LeadingId::Handle,
            (false, false) => LeadingId::Signed,
            (false, true) => LeadingId::Unsigned,
        };
        let mut counter = 0;
        for id in table.physical_ids() {
            counter = counter.max(max_counter_value(store, (id, leading), layout, ts).await?);
        }
        return Ok(counter);
    }
    let starts_with_column = |first: Option<usize>| first == Some(column.offset);
    let clustered = match table.primary_index().filter(|_| table.is_common_handle) {
        Some(primary) => starts_with_column(primary.columns.first().map(|part| part.offset)),
        None => table.handle_column().is_some_and(|c| c.id == column.id),
    };
    let mut max_id = 0;
    if clustered {
        for id in table.physical_ids() {
            max_id = max_id.max(max_key_value(store, (table, id), column, ts).await?);
        }
        return Ok(max_id);
    }
    let index = table.indexes.iter().find(|index| {
        index.state == SchemaState::Public
            && index.has_each_row()
            && !table.is_clustered(index)
            && starts_with_column(index.columns.first().map(|part| part.offset))
    });
    let Some(index) = index else { return Ok(0) };
    let codec = IndexCodec::new(table, index)?;
    for id in table.ids_of_index(index) {
        let (start, end) = index_range(id, index.id);
        let reverse = !index.columns[0].descending;
        if let Some((key, value)) = boundary_pair(store, KeyRange::new(start, end), ts, reverse).await? {
            let values = codec.values(&key, &value, None)?;
            max_id = max_id.max(values.first().map_or(0, to_auto_id));
        }
    }
    Ok(max_id)
}

/// Returns the value that the row id counter must reach because of the rows of the table or partition `id` at `ts`.
pub async fn max_row_id(store: &StoreRef, table: &TableInfo, id: TableId, ts: Timestamp) -> Result<u64> {
    if table.has_clustered_key() {
        return Ok(0);
    }
    if let Some(layout) = table.row_id_layout() {
        return max_counter_value(store, (id, LeadingId::Handle), layout, ts).await;
    }
    let last = row_handles(store, id, ts)
        .await?
        .and_then(|(_, last)| last.row_id());
    Ok(last.map_or(0, |last| u64::try_from(last).unwrap_or(0)))
}

/// The encoding of a sharded id at the start of a row's handle.
#[derive(Clone, Copy)]
enum LeadingId {
    /// The id is the handle, whether it is signed or not.
    Handle,
    /// The id is the first column of a common handle.
    Signed,
    Unsigned,
}

impl LeadingId {
    /// Returns the common prefix of the keys of all rows with this id. Its last 8 bytes increase with the id.
    fn key(self, table: TableId, id: u64) -> Vec<u8> {
        let (flag, bytes) = match self {
            LeadingId::Handle => return record_key(table, HandleRef::Int(id as i64)),
            LeadingId::Signed => (INT_FLAG, i64_bytes(id as i64)),
            LeadingId::Unsigned => (UINT_FLAG, id.to_be_bytes()),
        };
        [&record_prefix(table)[..], &[flag], &bytes].concat()
    }
}

/// Returns the largest counter value among the sharded ids of a table or partition, from the last row of each shard.
async fn max_counter_value(
    store: &StoreRef,
    (table, leading): (TableId, LeadingId),
    layout: IdLayout,
    ts: Timestamp,
) -> Result<u64> {
    let key = |shard, counter| leading.key(table, layout.id(shard, counter));
    let last_in = |first_shard, last_shard| {
        let end = prefix_next(&key(last_shard, layout.max_counter()));
        last_pair(store, KeyRange::new(key(first_shard, 0), end), ts)
    };
    let (mut greatest, id_end) = (0, key(0, 0).len());
    // Each half has contiguous keys, although the upper half of an unsigned handle sorts first.
    let half = layout.shards() / 2;
    let mut pending = vec![(0, half - 1), (half, 2 * half - 1)];
    while !pending.is_empty() {
        let ranges = pending.split_off(pending.len().saturating_sub(CONCURRENT_SEEKS));
        let found = try_join_all(ranges.iter().map(|(first, last)| last_in(*first, *last))).await?;
        for ((first, last), found) in ranges.into_iter().zip(found) {
            let Some((key, _)) = found else { continue };
            let id = key.get(..id_end).and_then(<[u8]>::last_chunk);
            greatest = greatest.max(id.map_or(0, |id| u64::from_be_bytes(*id) & layout.max_counter()));
            // Bisect the range, so that empty shards cost nothing.
            if first < last {
                let middle = first.midpoint(last);
                pending.extend([(first, middle), (middle + 1, last)]);
            }
        }
    }
    Ok(greatest)
}

/// Returns the handles of the first and last row of a table or partition at `ts`, or `None` if it is empty.
pub async fn row_handles(
    store: &StoreRef,
    table: TableId,
    ts: Timestamp,
) -> Result<Option<(Handle, Handle)>> {
    let (start, end) = record_range(table);
    let mut ends = Vec::with_capacity(2);
    for reverse in [false, true] {
        if let Some((key, _)) =
            boundary_pair(store, KeyRange::new(start.clone(), end.clone()), ts, reverse).await?
        {
            ends.push(decode_record_handle(&key)?.to_owned());
        }
    }
    Ok(ends.pop().and_then(|last| Some((ends.pop()?, last))))
}

/// Returns the largest value of `column`, the first column of the clustered key, in the table or partition
/// `id`.
async fn max_key_value(
    store: &StoreRef,
    (table, id): (&TableInfo, TableId),
    column: &ColumnInfo,
    ts: Timestamp,
) -> Result<u64> {
    let (start, end) = record_range(id);
    let mut range = KeyRange::new(start, end);
    let mut found = None;
    if table.pk_is_handle && column.field_type.is_unsigned() {
        // Handles sort as signed integers, so the upper half of the unsigned range is stored before the lower
        // half.
        let middle = record_key(id, HandleRef::Int(0));
        let upper = KeyRange::new(range.start.clone(), middle.clone());
        found = last_pair(store, upper, ts).await?;
        range = KeyRange::new(middle, range.end);
    }
    if found.is_none() {
        found = last_pair(store, range, ts).await?;
    }
    let Some((key, row)) = found else { return Ok(0) };
    let decoder = RowDecoder::new(&[row_column(column)?], &handle_layout(table)?)?;
    let mut values = Vec::with_capacity(1);
    decoder.decode(&row, decode_record_handle(&key)?, None, &mut values)?;
    Ok(values.first().map_or(0, to_auto_id))
}

async fn last_pair(store: &StoreRef, range: KeyRange, ts: Timestamp) -> Result<Option<(Bytes, Bytes)>> {
    boundary_pair(store, range, ts, true).await
}

async fn boundary_pair(
    store: &StoreRef,
    range: KeyRange,
    ts: Timestamp,
    reverse: bool,
) -> Result<Option<(Bytes, Bytes)>> {
    let options = ScanOptions {
        reverse,
        limit: 1,
        ..ScanOptions::default()
    };
    let mut scan = store.scan(range, ts, options)?;
    let mut batch = KvBatch::new();
    let any = scan.next_batch(&mut batch).await? && !batch.is_empty();
    let copied = |part: &[u8]| Bytes::copy_from_slice(part);
    Ok(any.then(|| (copied(batch.key(0)), copied(batch.value(0)))))
}

fn to_auto_id(value: &Datum) -> u64 {
    match value {
        Datum::Int(n) => u64::try_from(*n).unwrap_or(0),
        Datum::UInt(n) => *n,
        Datum::Float(n) => *n as u64,
        Datum::Double(n) => *n as u64,
        _ => 0,
    }
}
