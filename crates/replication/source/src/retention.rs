//! Deletes old files of the binary log, and the remains of earlier logs.
//!
//! A file is purged by the transaction that deletes its record. Its bytes are deleted afterwards, and the
//! owner deletes those that a crash leaves behind.

use ilmenite_catalog::{BINARY_LOG_HOLD, Catalog};
use ilmenite_error::{Error, Result};
use ilmenite_store::{Check, StoreRef, Timestamp, run_txn};

use crate::error::failpoint;
use crate::layout::{FileRecord, LogKeys, first_keys, read_files, read_state};

/// The number of files that one transaction purges.
const FILES_PER_COMMIT: usize = 1024;

/// Purges the oldest files, up to the first one that is active or for which `is_old` is false.
pub(crate) async fn purge(catalog: &Catalog, is_old: impl Fn(&FileRecord) -> bool) -> Result<()> {
    let store = catalog.store();
    let mut has_purged = false;
    loop {
        let ts = store.timestamp().await?;
        let Some(state) = read_state(store, ts).await?.map(|row| row.value) else {
            return Ok(());
        };
        let files = read_files(store, &state, ts, FILES_PER_COMMIT).await?;
        let old = files
            .iter()
            .take_while(|file| file.number != state.file.number && is_old(file));
        let keys: Vec<_> = old.map(|file| LogKeys(state.since).file(file.number)).collect();
        if keys.is_empty() {
            break;
        }
        failpoint("source::purge")?;
        run_txn(store, catalog.commit_options()?, |txn| {
            let mut keys = keys.iter();
            let deleted = keys.try_for_each(|key| txn.delete(key.clone(), Check::None));
            Box::pin(async move { deleted.map_err(Error::from) })
        })
        .await?;
        has_purged = true;
    }
    if has_purged {
        failpoint("source::purged")?;
        delete_unreachable(store).await?;
    }
    Ok(())
}

/// Deletes the bytes of purged files and of earlier logs. If the log is off, also releases its GC hold.
pub(crate) async fn delete_unreachable(store: &StoreRef) -> Result<()> {
    let ts = store.timestamp().await?;
    let Some(state) = read_state(store, ts).await?.map(|row| row.value) else {
        return Ok(());
    };
    let keys = LogKeys(state.since);
    let mut unreachable = Vec::new();
    if state.ended {
        if (store.gc_holds().await?.iter()).any(|hold| hold.id == BINARY_LOG_HOLD) {
            store.release_gc_hold(BINARY_LOG_HOLD).await?;
        }
        unreachable.push(LogKeys(state.since.next()).earlier_logs());
    } else {
        unreachable.push(keys.earlier_logs());
        for first in read_files(store, &state, ts, 1).await? {
            unreachable.push(keys.chunks_before(first.number));
            unreachable.push(keys.index_rows(Timestamp::ZERO, first.since));
        }
    }
    // A range deletion is expensive on TiKV even if the range is empty.
    let mut used = Vec::new();
    for range in unreachable {
        if !first_keys(store, range.clone(), 1).await?.is_empty() {
            used.push(range);
        }
    }
    if !used.is_empty() {
        store.delete_ranges(used).await?;
    }
    Ok(())
}
