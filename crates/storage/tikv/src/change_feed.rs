//! Implements `Store::changes` over TiKV's `ChangeData` service.
//!
//! Each requested range has a task (`range_feed`) with its own stream to each store, because a stream can
//! observe only one range of a region. The task keeps every part of the range registered with its region's
//! leader (`cover`), turns the stores' rows into changes (`rows`), and resolves abandoned locks that stop the
//! resolved timestamp (`locks`). This module collects the tasks' results.
//!
//! A consumer that does not read stops the tasks, and the stores eventually end their registrations as
//! congested. The tasks then register again, and the stores scan for the versions that were missed.

mod cover;
mod locks;
mod range_feed;
mod rows;

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::{
    CHANGE_BATCH_BYTES, ChangeFeed, ChangeFeedRequest, ChangeSorter, ChangeSource, Error, KeyChange,
    OrderedFeed, Result, Timestamp,
};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::cluster::Cluster;
use crate::gc::Gc;
use crate::resolve::ReadView;
use range_feed::{RangeFeed, RangeUpdate};

/// The number of updates that can wait for the consumer. Each holds one message of a store.
const QUEUED_UPDATES: usize = 8;
/// The maximum number of updates that one poll takes, so that it ends even under constant load.
const UPDATES_PER_POLL: usize = 256;
/// The maximum number of keys whose values are read together.
const READ_KEYS: usize = 256;

struct TikvChanges {
    cluster: Arc<Cluster>,
    gc: Arc<Gc>,
    updates: mpsc::Receiver<Result<RangeUpdate>>,
    /// The resolved timestamp of each requested range.
    resolved: Vec<Timestamp>,
    /// The number of keys to read next, which adapts to the size of their values.
    read_keys: usize,
    /// The ranges' tasks, which are aborted when the feed is dropped.
    _tasks: JoinSet<()>,
}

pub(crate) async fn open(
    cluster: &Arc<Cluster>,
    gc: &Arc<Gc>,
    request: ChangeFeedRequest,
) -> Result<Box<dyn ChangeFeed>> {
    request.check(cluster.timestamp().await?)?;
    gc.refresh().await?;
    gc.check_readable(request.after)?;
    let (sender, updates) = mpsc::channel(QUEUED_UPDATES);
    let mut tasks = JoinSet::new();
    for index in 0..request.ranges.len() {
        let feed = RangeFeed::new(cluster.clone(), gc.clone(), &request, index);
        tasks.spawn(feed.run(sender.clone()));
    }
    let source = TikvChanges {
        cluster: cluster.clone(),
        gc: gc.clone(),
        updates,
        resolved: vec![request.after; request.ranges.len()],
        read_keys: 1,
        _tasks: tasks,
    };
    Ok(Box::new(OrderedFeed::new(&request, source)))
}

#[boxed_async]
impl ChangeSource for TikvChanges {
    async fn poll(&mut self, sorter: &mut ChangeSorter, deadline: Instant) -> Result<Timestamp> {
        let stopped = || Error::Bug("the tasks of a change feed have stopped".into());
        let mut next = match timeout_at(deadline, self.updates.recv()).await {
            Ok(update) => Some(update.ok_or_else(stopped)?),
            Err(_) => None,
        };
        let mut count = 0;
        while let Some(update) = next {
            let update = update?;
            for change in &update.changes {
                change.add_to(sorter);
            }
            self.resolved[update.range_index] = update.resolved;
            sorter.spill_if_full().await?;
            count += 1;
            next = (count < UPDATES_PER_POLL)
                .then(|| self.updates.try_recv().ok())
                .flatten();
        }
        Ok(self.resolved.iter().copied().min().unwrap_or_default())
    }

    async fn read(&mut self, commit_ts: Timestamp, keys: &[Bytes]) -> Result<Vec<KeyChange>> {
        self.gc.check_readable(commit_ts.prev())?;
        let keys = &keys[..keys.len().min(self.read_keys)];
        let read = |ts| self.cluster.batch_get(keys, ts, ReadView::default());
        let (old, new) = futures::future::try_join(read(commit_ts.prev()), read(commit_ts)).await?;
        let largest = old.iter().chain(&new).flatten().map(Bytes::len).max();
        let fitting = CHANGE_BATCH_BYTES / (2 * largest.unwrap_or_default() + 1);
        self.read_keys = fitting.clamp(1, READ_KEYS);
        let change = |(key, (old, new)): (&Bytes, _)| KeyChange {
            key: key.clone(),
            old,
            new,
        };
        Ok(keys.iter().zip(old.into_iter().zip(new)).map(change).collect())
    }
}
