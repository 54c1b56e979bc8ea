//! Upgrades format 2 to 3 by merging the per-table lock rows into one list. The locks must be preserved,
//! because a job that resumes relies on the table locks that it took earlier.

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_codec::key::meta::hash_prefix;
use ilmenite_store::rows::{self, StoredMetadataRow};
use ilmenite_store::{Check, CommitOptions, KeyRange, ScanOptions, StoreRef, Transaction, run_txn};

use crate::TableLock;
use crate::error::Result;
use crate::meta::Meta;

pub(super) fn gather(store: &StoreRef) -> BoxFuture<'_, Result<()>> {
    async move { run_txn(store, CommitOptions::default(), |txn| gather_in(txn).boxed()).await }.boxed()
}

async fn gather_in(txn: &mut Transaction) -> Result<()> {
    let (store, ts) = (txn.store().clone(), txn.start_ts());
    let range = KeyRange::prefix(&hash_prefix(b"IlmeniteLocks"));
    let old: Vec<StoredMetadataRow<TableLock>> =
        rows::scan_at(&store, range, ts, ScanOptions::default()).await?;
    if old.is_empty() {
        return Ok(());
    }
    let mut locks = Meta::new(txn).read().locks().await?;
    for row in old {
        // If two nodes run this upgrade concurrently, one gets a write conflict on this deletion, and finds
        // no per-table lock rows left when it retries.
        txn.delete(row.key, Check::Unchanged)?;
        locks.insert(row.value.table_id, row.value);
    }
    Meta::new(txn).set_locks(&locks).await
}
