//! Spills a large transaction's writes and locks to the node's disk, if the engine has `SpillSupport`.
//!
//! A spill changes only where the writes are kept. The store sees none of them before the commit, the
//! transaction keeps its locks, and every savepoint stays valid. The buffer is emptied only after its run is
//! complete, so a spill that fails or is cancelled fails just the statement.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::Transaction;
use super::staging::STAGE_AT;
use crate::spill::{RunSet, Write};
use crate::{CommitRequest, Error, Result, SpillDir, SpillSupport, SpilledWrites, StoreRef, Timestamp};

/// The buffer is spilled when it takes 1/`QUOTA_SHARE` of the session's memory quota, because operators leave
/// only a quarter of the quota free.
const QUOTA_SHARE: u64 = 8;
const MIN_THRESHOLD_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(super) struct SpillState {
    /// The spill directory, or `None` if the transaction does not spill.
    dir: Option<Arc<SpillDir>>,
    /// The buffer size at which the writes are spilled. Locks are spilled at half of that size.
    threshold_bytes: usize,
    pub runs: RunSet,
    is_cancelled: Option<Box<dyn Fn() -> bool + Send + Sync>>,
}

impl SpillState {
    pub(super) fn is_enabled(&self) -> bool {
        self.dir.is_some()
    }
}

pub(super) fn support(store: &StoreRef) -> Result<&dyn SpillSupport> {
    let missing = || Error::Bug("a transaction spilled on an engine that does not support it".into());
    store.spill_support().ok_or_else(missing)
}

impl Transaction {
    /// Lets the transaction spill to `dir` if the engine supports that. `quota_bytes` is the session's memory
    /// quota.
    pub fn allow_spilling(&mut self, dir: &Arc<SpillDir>, quota_bytes: u64) {
        if self.store.spill_support().is_some() {
            let share = (quota_bytes / QUOTA_SHARE).min(*STAGE_AT as u64) as usize;
            self.spill.threshold_bytes = share.max(MIN_THRESHOLD_BYTES);
            self.spill.dir.get_or_insert_with(|| dir.clone());
            self.locker.state.lock().spill = Some((dir.clone(), self.spill.threshold_bytes / 2));
        }
    }

    /// Returns whether the commit streams the writes to the store, which can take long.
    pub fn commits_from_spill(&self) -> bool {
        self.locker.state.lock().has_spilled || self.is_buffer_full()
    }

    /// Makes a commit that streams its writes fail with `Cancelled` once `is_cancelled` returns `true`,
    /// unless it has sent all of them.
    pub fn cancel_commit_if(&mut self, is_cancelled: impl Fn() -> bool + Send + Sync + 'static) {
        self.spill.is_cancelled = Some(Box::new(is_cancelled));
    }

    fn is_buffer_full(&self) -> bool {
        self.spill.is_enabled() && self.bytes >= self.spill.threshold_bytes
    }

    /// Spills the buffer to the node's disk if it is large. Unlike `stage_large`, this keeps all savepoints.
    pub async fn spill_large(&mut self) -> Result<()> {
        match self.is_buffer_full() {
            true => self.spill_buffer().await,
            false => Ok(()),
        }
    }

    fn spill_buffer(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let Some(dir) = self.spill.dir.clone() else {
                return Ok(());
            };
            self.locker.spill().await?;
            let oldest_savepoint = self.oldest_savepoint.unwrap_or(u64::MAX);
            let runs = self
                .spill
                .runs
                .with(&dir, self.buffered_versions(), oldest_savepoint);
            self.spill.runs = runs.await?;
            for key in std::mem::take(&mut self.writes).into_keys() {
                self.large.count_writes(&key, 1);
                if let Some(snapshot) = &mut self.snapshot {
                    snapshot.note_spilled(&key);
                }
            }
            self.epoch += 1;
            self.begin_new_buffer();
            self.release_buffer_memory();
            Ok(())
        })
    }

    /// Returns the buffered writes, and the earlier versions that a rollback could restore.
    fn buffered_versions(&self) -> Vec<(Bytes, Write)> {
        let mut versions = Vec::with_capacity(self.writes.len());
        versions.extend(
            self.writes
                .iter()
                .map(|(key, write)| (key.clone(), write.clone())),
        );
        for undo in &self.undo {
            versions.extend(undo.before.clone().map(|before| (undo.key.clone(), before)));
        }
        versions
    }

    /// Rolls back to the savepoint that began `epoch`, which precedes the last spill. The whole buffer was
    /// written after that savepoint.
    pub(super) fn undo_spilled(&mut self, epoch: u64) {
        let undone = std::mem::take(&mut self.writes);
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.note_undone(undone.keys(), epoch);
        }
        self.spill.runs.roll_back(epoch);
        self.undo.clear();
        self.bytes = 0;
    }

    pub(super) async fn commit_spilled(
        &mut self,
        request: CommitRequest,
        buffer: BTreeMap<Bytes, Write>,
    ) -> Result<Timestamp> {
        let writes = SpilledWrites {
            runs: std::mem::take(&mut self.spill.runs),
            buffer,
            private: std::mem::take(&mut self.private),
            is_cancelled: self.spill.is_cancelled.take(),
        };
        support(&self.store)?.commit_spilled(request, writes).await
    }
}
