//! Ranges of what was dropped are deleted with all their versions, whatever holds back garbage collection. Statements cannot reach them
//! by then; backups and exports, which read for hours, or in the past, can.
//!
//! So who deletes a range says so first, and then looks for their holds; and they set their hold first, and then look for what was
//! said. One of the two sees the other: the range waits, or the snapshot is refused.

use bytes::Bytes;
use ilmenite_store::rows::{self, Change, RowError, Stored, encode};
use ilmenite_store::{CommitOptions, KeyRange, ScanOptions, StoreRef, Timestamp};
use serde::{Deserialize, Serialize};

const PREFIX: &[u8] = b"i/doomed/";
/// What the ids of holds begin with that ranges wait for.
pub const HOLD_PREFIX: &str = "backup/";
/// Rows that are removed in one transaction.
const AT_ONCE: usize = 1000;

#[derive(Serialize, Deserialize)]
struct Doomed {
    range: KeyRange,
    /// No later snapshot has a table with what is in it.
    since: Timestamp,
}

/// Says that a range is to go, which no table has any more: whether it may now. `id` is of this deletion, however often it is asked.
pub async fn may_delete(store: &StoreRef, id: &[u8], range: &KeyRange) -> Result<bool, RowError> {
    let key = Bytes::from([PREFIX, id].concat());
    let since = match rows::read::<Doomed>(store, key.clone()).await? {
        Some(said) => said.value.since,
        None => {
            let (range, since) = (range.clone(), store.timestamp().await?);
            let mut change = Change::default();
            change.put(key, encode(&Doomed { range, since })?);
            let _ = change.commit(store, CommitOptions::default()).await?;
            since
        }
    };
    Ok(oldest_reader(store).await?.is_none_or(|ts| ts > since))
}

/// The earliest snapshot that a backup or an export holds.
pub async fn oldest_reader(store: &StoreRef) -> Result<Option<Timestamp>, RowError> {
    let holds = store.gc_holds().await?.into_iter();
    Ok(holds
        .filter(|hold| hold.id.starts_with(HOLD_PREFIX))
        .map(|hold| hold.ts)
        .min())
}

async fn all(store: &StoreRef) -> Result<Vec<Stored<Doomed>>, RowError> {
    rows::scan(store, KeyRange::prefix(PREFIX), ScanOptions::default()).await
}

/// The ranges that tables had at `ts` and that may be gone, to be asked for once `ts` is held.
pub async fn since(store: &StoreRef, ts: Timestamp) -> Result<Vec<KeyRange>, RowError> {
    let all = all(store).await?.into_iter().map(|stored| stored.value);
    Ok(all
        .filter(|doomed| doomed.since >= ts)
        .map(|doomed| doomed.range)
        .collect())
}

/// Forgets what is older than any snapshot can be.
pub async fn forget_old(store: &StoreRef) -> Result<(), RowError> {
    let mut old = all(store).await?;
    if old.is_empty() {
        return Ok(());
    }
    let safe_point = store.gc_safe_point().await?;
    old.retain(|stored| stored.value.since < safe_point);
    for some in old.chunks(AT_ONCE) {
        let mut change = Change::default();
        some.iter().for_each(|stored| change.remove(stored));
        let _ = change.commit(store, CommitOptions::default()).await?;
    }
    Ok(())
}
