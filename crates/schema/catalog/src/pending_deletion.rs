//! Coordinates the deletion of dropped key ranges with backups, exports and the binary log.
//!
//! The key range of a dropped object is deleted with all its MVCC versions, even if a hold is blocking
//! garbage collection. Statements can no longer reach the range by then. Backups and exports can, because
//! they run for hours or read an old snapshot.
//!
//! The deleter therefore first records a pending deletion and then checks for GC holds. A backup or export
//! first sets its GC hold and then checks for pending deletions. At least one side sees the other, so either
//! the deletion waits or the snapshot is refused.
//!
//! The deletion also waits until the binary log and its archive have passed it, because they still have to
//! read the range.

use bytes::Bytes;
use ilmenite_base::json_codec;
use ilmenite_store::rows::{self, ConditionalWrite, RowError, StoredMetadataRow, encode};
use ilmenite_store::{CommitOptions, KeyRange, ScanOptions, StoreRef, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{BINARY_LOG_HOLD, LOG_ARCHIVE_HOLD};

const PREFIX: &[u8] = b"i/doomed/";
/// The id prefix of the garbage collection holds that backups and exports set. These holds also delay the
/// deletion of dropped key ranges.
pub const HOLD_PREFIX: &str = "backup/";
/// The maximum number of records deleted in one transaction.
const RECORDS_PER_BATCH: usize = 1000;

#[derive(Serialize, Deserialize)]
struct PendingDeletion {
    range: KeyRange,
    /// The time at which the deletion was recorded. In later snapshots, no table uses the range.
    since: Timestamp,
}

json_codec!(PendingDeletion);

/// Records in one transaction that the ranges, which no table uses any more, are pending deletion. Returns
/// for each range whether it may be deleted now. Each range comes with an id, which must be the same on every
/// retry.
pub async fn may_delete(store: &StoreRef, ranges: &[(&[u8], &KeyRange)]) -> Result<Vec<bool>, RowError> {
    let keys: Vec<Bytes> = ranges
        .iter()
        .map(|(id, _)| [PREFIX, *id].concat().into())
        .collect();
    let now = store.timestamp().await?;
    let recorded = store.batch_get(&keys, now).await?;
    let is_any_new = recorded.iter().any(Option::is_none);
    let (mut change, mut times) = (ConditionalWrite::default(), Vec::new());
    for ((key, (_, range)), raw) in keys.into_iter().zip(ranges).zip(recorded) {
        times.push(match raw {
            Some(raw) => rows::decode::<PendingDeletion>(&key, &raw)?.since,
            None => {
                let range = KeyRange::clone(range);
                change.put(key, encode(&PendingDeletion { range, since: now })?);
                now
            }
        });
    }
    if is_any_new {
        let _ = change.commit(store, CommitOptions::default()).await?;
    }
    let is_reader =
        |id: &str| id.starts_with(HOLD_PREFIX) || [BINARY_LOG_HOLD, LOG_ARCHIVE_HOLD].contains(&id);
    let oldest = oldest_hold(store, is_reader).await?;
    let is_unread = |since: Timestamp| oldest.is_none_or(|ts| ts > since);
    Ok(times.into_iter().map(is_unread).collect())
}

/// Returns whether a backup or an export delays the deletion that has this id in [`may_delete`].
pub async fn is_delayed_by_backup(store: &StoreRef, id: &[u8]) -> Result<bool, RowError> {
    let Some(oldest) = oldest_hold(store, |id| id.starts_with(HOLD_PREFIX)).await? else {
        return Ok(false);
    };
    let key = Bytes::from([PREFIX, id].concat());
    Ok(match store.get(&key, store.timestamp().await?).await? {
        Some(raw) => oldest <= rows::decode::<PendingDeletion>(&key, &raw)?.since,
        // The deletion will be recorded with a later time than that of every current hold.
        None => true,
    })
}

async fn oldest_hold(store: &StoreRef, has_id: fn(&str) -> bool) -> Result<Option<Timestamp>, RowError> {
    let holds = store.gc_holds().await?.into_iter();
    Ok(holds.filter(|hold| has_id(&hold.id)).map(|hold| hold.ts).min())
}

async fn all(store: &StoreRef) -> Result<Vec<StoredMetadataRow<PendingDeletion>>, RowError> {
    rows::scan(store, KeyRange::prefix(PREFIX), ScanOptions::default()).await
}

/// Returns the key ranges that tables may have used at `ts` and that may already be deleted. Call this
/// function after protecting `ts` from garbage collection.
pub async fn since(store: &StoreRef, ts: Timestamp) -> Result<Vec<KeyRange>, RowError> {
    let all = all(store).await?.into_iter().map(|stored| stored.value);
    Ok(all
        .filter(|doomed| doomed.since >= ts)
        .map(|doomed| doomed.range)
        .collect())
}

/// Deletes the records of deletions that are older than the GC safe point, since no snapshot can be that old.
pub async fn forget_old(store: &StoreRef) -> Result<(), RowError> {
    let mut old = all(store).await?;
    if old.is_empty() {
        return Ok(());
    }
    let safe_point = store.gc_safe_point().await?;
    old.retain(|stored| stored.value.since < safe_point);
    for some in old.chunks(RECORDS_PER_BATCH) {
        let mut change = ConditionalWrite::default();
        some.iter().for_each(|stored| change.remove(stored));
        let _ = change.commit(store, CommitOptions::default()).await?;
    }
    Ok(())
}
