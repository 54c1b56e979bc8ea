//! Builds a backup from an archived log: restores the store to a point in time in a local directory, then
//! copies the requested tables.

use std::path::Path;
use std::sync::Arc;

use ilmenite_base::off_the_runtime;
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{RunSetWriter, WriterOptions};
use ilmenite_store::{StoreRef, Timestamp};
use tokio_util::sync::CancellationToken;

use crate::contents::BackupContents;
use crate::error::{Error, Result};
use crate::manifest::Manifest;
use crate::runs::copy_ranges;
use crate::scope::BackupScope;

/// The size of the temporary store's cache and memtable, and the run writer's memory budget.
const MEMORY_BYTES: u64 = 16 << 20;

/// Builds a backup of the state at `until`, or at the end of the log if `until` is `None`. The runs are
/// written to `directory`, which needs space for the whole store. The caller must remove the directory.
pub async fn back_up_log(
    log: &ObjectStorage,
    until: Option<Timestamp>,
    scope: &BackupScope,
    directory: &Path,
    cancel: &CancellationToken,
) -> Result<Manifest> {
    let options = EmbeddedOptions {
        sync: false,
        partition: partition_prefix_len,
        cache_bytes: MEMORY_BYTES,
        memtable_bytes: MEMORY_BYTES,
        ..Default::default()
    };
    let path = directory.join("store");
    let restoring = cancel.run_until_cancelled(ilmenite_ship::restore(log, &path, &options, until));
    let reached = restoring.await.ok_or(Error::Cancelled)??;
    let store: StoreRef = Arc::new(off_the_runtime(|| EmbeddedStore::open(path, options))?);
    let copied = cancel
        .run_until_cancelled(copy(&store, scope, directory, cancel))
        .await;
    store.close().await?;
    Ok(Manifest {
        snapshot: reached,
        ..copied.ok_or(Error::Cancelled)??
    })
}

async fn copy(
    store: &StoreRef,
    scope: &BackupScope,
    directory: &Path,
    cancel: &CancellationToken,
) -> Result<Manifest> {
    let manifest = Manifest::of(store, store.begin_timestamp().await?, scope, true, Vec::new()).await?;
    let storage = ObjectStorage::local(directory)?;
    let options = WriterOptions::for_budget(MEMORY_BYTES as usize, &storage);
    let writer = RunSetWriter::new(&storage, "data".into(), 0, options, cancel);
    let contents = BackupContents::new(manifest.tables().map(|table| &table.info));
    Ok(Manifest {
        runs: copy_ranges(store, manifest.snapshot, contents, writer).await?,
        ..manifest
    })
}
