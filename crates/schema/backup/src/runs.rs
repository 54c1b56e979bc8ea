//! Writes and reads the sorted runs at a backup destination.

use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{DuplicatePolicy, Merge, MergeOptions, RunMeta, RunSetWriter, min_merge_bytes};
use ilmenite_store::{KeyRange, KvBatch, StoreRef, Timestamp};
use tokio_util::sync::CancellationToken;

use crate::contents::BackupContents;
use crate::error::{Error, Result};
use crate::snapshot::MultiRangeScan;

const BATCH_BYTES: usize = 1 << 20;

/// Reads the entries of a run and verifies them against the run's digest.
pub(crate) struct RunEntries {
    run: RunMeta,
    pub merge: Merge,
}

impl RunEntries {
    pub(crate) fn new(
        storage: &ObjectStorage,
        run: &RunMeta,
        budget_bytes: u64,
        cancel: &CancellationToken,
    ) -> Result<Self> {
        let runs = std::slice::from_ref(run);
        let options = MergeOptions {
            // Exceed the memory budget if necessary, because a row is read whole and every row that was
            // backed up must be restorable.
            budget_bytes: (budget_bytes as usize / 2).max(min_merge_bytes(runs)),
            batch_bytes: BATCH_BYTES,
            duplicates: DuplicatePolicy::Allow,
        };
        let merge = Merge::new(storage, runs, KeyRange::default(), &options, cancel)?;
        Ok(RunEntries {
            run: run.clone(),
            merge,
        })
    }

    /// Replaces the contents of `batch` with the next entries. Returns `false` at the end of the run, after
    /// verifying the digest.
    pub(crate) async fn next(&mut self, batch: &mut KvBatch) -> Result<bool> {
        match self.merge.next_batch(batch).await? {
            false if self.merge.emitted() != self.run.digest => Err(Error::Damaged(format!(
                "the entries of '{}' do not match the checksum in the manifest",
                self.run.path
            ))),
            more => Ok(more),
        }
    }
}

/// Copies `contents` as of `ts` on this node, without a task, and returns the runs.
pub(crate) async fn copy_ranges(
    store: &StoreRef,
    ts: Timestamp,
    mut contents: BackupContents,
    mut writer: RunSetWriter,
) -> Result<Vec<RunMeta>> {
    let mut pairs = MultiRangeScan::new(store, ts, &contents.ranges, &KeyRange::default());
    let mut batch = KvBatch::new();
    while pairs.next(&mut batch).await? {
        contents.remove_dropped_values(&mut batch);
        writer.write(&batch).await?;
        // Yield explicitly, because a scan of an in-process store never suspends.
        tokio::task::yield_now().await;
    }
    finish_runs(writer).await
}

/// Finishes the writer and returns all runs that it wrote.
pub(crate) async fn finish_runs(writer: RunSetWriter) -> Result<Vec<RunMeta>> {
    let mut runs = writer.finish().await?;
    for run in &mut runs {
        // Drop the run's key histogram. It is only used to plan merges of sorted runs, and a backup's runs
        // are never merged.
        run.histogram.clear();
    }
    Ok(runs)
}
