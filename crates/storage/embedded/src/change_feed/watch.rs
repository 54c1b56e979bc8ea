//! A subscription to the commits of the store. The store's own change feed and the network server's are both
//! built on it.

use std::sync::Arc;

use bytes::Bytes;
use fjall::PersistMode;

use super::history::VersionScan;
use super::subscribers::{QueuedCommits, Subscriber};
use crate::commit;
use crate::commit::write::WriteRequest;
use crate::core::Core;
use crate::read;
use ilmenite_store::{ChangeFeedRequest, Error, KeyChange, KeyRange, Result, Timestamp};

/// A subscription to the commits that are applied after its creation. A `VersionScan` that is opened later
/// finds all others.
pub struct CommitWatch {
    core: Arc<Core>,
    subscriber: Arc<Subscriber>,
}

impl Drop for CommitWatch {
    fn drop(&mut self) {
        self.core.subscribers.remove(&self.subscriber);
    }
}

impl CommitWatch {
    pub(crate) fn new(core: Arc<Core>, filter: Option<ChangeFeedRequest>) -> CommitWatch {
        let subscriber = core.subscribers.add(filter);
        CommitWatch { core, subscriber }
    }

    /// Waits until `take` or `resolved` may have news, or the store is closed.
    pub async fn changed(&self) {
        self.subscriber.changed.notified().await;
    }

    /// Returns for each range a timestamp up to which all its commits have been queued. Call it before
    /// `take`.
    pub fn resolved<'r>(&self, ranges: impl IntoIterator<Item = &'r KeyRange>) -> Result<Vec<Timestamp>> {
        self.core.check_open()?;
        // A two-phase transaction that commits at or before `now` was prewritten before `now` was allocated.
        // So its lock is still there below, or its commit is queued.
        let now = self.core.oracle.timestamp()?;
        let locks = &self.core.transactions.index;
        let resolved = |range| locks.oldest_in(range).map_or(now, |oldest| oldest.min(now));
        Ok(ranges.into_iter().map(resolved).collect())
    }

    /// Empties the queue.
    pub fn take(&self) -> QueuedCommits {
        std::mem::take(&mut *self.subscriber.queue.lock())
    }

    /// Waits until the batch that is being written has been queued. A scan can see its versions earlier.
    pub async fn flush(&self) -> Result<()> {
        let mut request = WriteRequest::of_rows(Vec::new(), false, Box::new(|_| ()));
        request.urgent = true;
        commit::submit(&self.core, request).await.map(drop)
    }

    /// Syncs the journal, so that all applied commits survive a crash of the machine.
    pub async fn sync(&self) -> Result<()> {
        let keyspaces = self.core.keyspaces.clone();
        let sync = move || {
            let synced = keyspaces.db.persist(PersistMode::SyncData);
            synced.map_err(|e| keyspaces.map_error(e))
        };
        let synced = tokio::task::spawn_blocking(sync).await;
        synced.unwrap_or_else(|e| Err(Error::Bug(format!("syncing the journal: {e}"))))
    }

    /// Waits until a standby could recover all applied commits, if the store ships its log.
    pub fn shipped(&self) -> impl Future<Output = ()> + Send + use<> {
        let log = self.core.log.clone();
        async move {
            if let Some(log) = log {
                log.shipped_on_schedule().await;
            }
        }
    }

    /// Returns what the commit at `commit_ts` did to `key`, or `None` if it only locked the key.
    pub fn change(&self, key: &Bytes, commit_ts: Timestamp) -> Result<Option<KeyChange>> {
        let view = self.core.keyspaces.view();
        self.core.gc.check_readable(commit_ts.prev())?;
        read::change(&self.core.keyspaces, &view, key, commit_ts)
    }

    /// Returns whether the versions at `ts` belong to an ingest.
    pub fn is_ingested(&self, ts: Timestamp) -> Result<bool> {
        self.core.keyspaces.is_ingested(ts)
    }

    /// Opens a scan of the versions in `range` that are newer than `after`.
    pub fn scan(&self, range: &KeyRange, after: Timestamp) -> Result<VersionScan> {
        VersionScan::new(self.core.clone(), std::slice::from_ref(range), |_| false, after)
    }
}
