//! Checks that each row is stored in the partition that its values map to.

use bytes::Bytes;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_codec::key::{decode_record_handle, record_range};
use ilmenite_store::{KeyRange, KvBatch, StoreRef, Timestamp};

use crate::StoredRowPartitioner;
use crate::error::Result;

/// Returns whether any row stored in the table or partition `rows_of` does not belong in the partition
/// `place` of `table`. A row that fits no partition also counts.
///
/// Fails with `Cancelled` if `is_to_stop` returns true, and passes on store errors.
pub async fn has_misplaced_row(
    store: &StoreRef,
    table: &TableInfo,
    (rows_of, place): (TableId, TableId),
    ts: Timestamp,
    is_to_stop: impl Fn() -> bool,
) -> Result<bool> {
    let Some(mut places) = StoredRowPartitioner::of(table)? else {
        return Ok(false);
    };
    let (start, end) = record_range(rows_of);
    let mut scan = store.scan(KeyRange::new(start, end), ts, crate::scan::stored())?;
    let mut batch = KvBatch::new();
    while scan.next_batch(&mut batch).await? {
        if is_to_stop() {
            return Err(ilmenite_store::Error::Cancelled.into());
        }
        for (key, row) in batch.iter() {
            if places.place(&Bytes::copy_from_slice(row), decode_record_handle(key)?)? != Some(place) {
                return Ok(true);
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(false)
}
