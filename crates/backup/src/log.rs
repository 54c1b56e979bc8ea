//! From a log to a backup: the store is made again in a directory, as it was at one moment, and what is wanted of it is copied.

use std::path::Path;
use std::sync::Arc;

use futures::FutureExt;
use ilmenite_base::off_the_runtime;
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_sort::{ObjectStorage, RunSetWriter, WriterOptions};
use ilmenite_store::{KeyRange, KvBatch, StoreRef, Timestamp};
use tokio_util::sync::CancellationToken;

use crate::copy::{finish_runs, write_batch};
use crate::error::{Error, Result};
use crate::manifest::Manifest;
use crate::scope::{Scope, key_ranges};
use crate::snapshot::Pairs;

/// Of the store that is made, and of the writer of runs.
const MEMORY_BYTES: u64 = 16 << 20;

/// The backup that one would have of `until`; `None`: of the log's end. Its runs are written to `directory`, which is the caller's to
/// remove, and takes the room of all the store meanwhile.
pub async fn back_up_log(
    log: &ObjectStorage,
    until: Option<Timestamp>,
    scope: &Scope,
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
    let restoring = cancel.run_until_cancelled(ilmenite_ship::restore(log, &path, &options, until).boxed());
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
    scope: &Scope,
    directory: &Path,
    cancel: &CancellationToken,
) -> Result<Manifest> {
    let manifest = Manifest::of(store, store.begin_timestamp().await?, scope, true, Vec::new()).await?;
    let storage = ObjectStorage::local(directory)?;
    let options = WriterOptions::for_budget(MEMORY_BYTES as usize, &storage);
    let mut writer = RunSetWriter::new(&storage, "data".into(), 0, options, cancel);
    let ranges = key_ranges(manifest.tables().map(|table| &table.info));
    let mut pairs = Pairs::new(store, manifest.snapshot, &ranges, &KeyRange::default());
    let mut batch = KvBatch::new();
    while pairs.next(&mut batch).await? {
        write_batch(&mut writer, &batch).await?;
        // A scan of this process's own store never waits.
        tokio::task::yield_now().await;
    }
    Ok(Manifest {
        runs: finish_runs(writer).await?,
        ..manifest
    })
}
