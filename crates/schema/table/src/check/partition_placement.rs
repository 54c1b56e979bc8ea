//! Checks that each row is stored in the partition that its values map to.

use bytes::Bytes;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_codec::key::{decode_record_handle, record_range};
use ilmenite_store::{KeyRange, KvBatch, StoreRef, Timestamp};

use crate::StoredRowPartitioner;
use crate::error::Result;

/// Returns whether any row stored in the table or partition `source_id` does not belong in the partition
/// `partition_id` of `table`. A row that fits no partition also counts.
///
/// Fails with `Cancelled` if `is_cancelled` returns true, and passes on store errors.
pub async fn has_misplaced_row(
    store: &StoreRef,
    table: &TableInfo,
    (source_id, partition_id): (TableId, TableId),
    ts: Timestamp,
    is_cancelled: impl Fn() -> bool,
) -> Result<bool> {
    let Some(mut partitioner) = StoredRowPartitioner::for_table(table)? else {
        return Ok(false);
    };
    let (start, end) = record_range(source_id);
    let mut scan = store.scan(KeyRange::new(start, end), ts, crate::scan::stored())?;
    let mut batch = KvBatch::new();
    while scan.next_batch(&mut batch).await? {
        if is_cancelled() {
            return Err(ilmenite_store::Error::Cancelled.into());
        }
        for (key, row) in batch.iter() {
            if partitioner.locate(&Bytes::copy_from_slice(row), decode_record_handle(key)?)?
                != Some(partition_id)
            {
                return Ok(true);
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(false)
}
