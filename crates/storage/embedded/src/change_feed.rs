//! Implements `Store::changes`.
//!
//! The committer passes the keys of each commit to the `subscribers`, before the commit's timestamp becomes
//! visible. A feed works in rounds (`watch`):
//!
//! 1. It takes a read timestamp and then empties its queue, which by then has all commits up to that
//!    timestamp.
//! 2. If the queue is incomplete, it finds the missing keys in the stored versions (`history`). That happens
//!    when the feed opens, when it is too slow for the queue's size, and after a commit of staged writes.
//! 3. It waits until the commits are synced and shipped, and reports the timestamp as resolved.
//!
//! Old and new values are read from the stored versions when the consumer asks for them. `records` holds the
//! metadata that `history` needs.

pub(crate) mod history;
pub(crate) mod records;
pub(crate) mod subscribers;
pub(crate) mod watch;

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use tokio::time::{Instant, timeout_at};

use crate::core::Core;
use history::VersionScan;
use ilmenite_store::{
    CHANGE_BATCH_BYTES, ChangeFeed, ChangeFeedRequest, ChangeSorter, ChangeSource, KeyChange, OrderedFeed,
    Result, Timestamp,
};
use watch::CommitWatch;

struct EmbeddedChanges {
    core: Arc<Core>,
    request: ChangeFeedRequest,
    watch: CommitWatch,
    has_scanned: bool,
    round: Option<Round>,
}

/// The steps that remain before `resolved` can be reported. They outlast a cancelled or expired call.
struct Round {
    resolved: Timestamp,
    scan: Option<VersionScan>,
    needs_sync: bool,
    shipping: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

pub(crate) fn open(core: &Arc<Core>, request: ChangeFeedRequest) -> Result<Box<dyn ChangeFeed>> {
    core.check_open()?;
    request.check(core.oracle.timestamp()?)?;
    core.gc.check_readable(request.after)?;
    let source = EmbeddedChanges {
        core: core.clone(),
        watch: CommitWatch::new(core.clone(), Some(request.clone())),
        request: request.clone(),
        has_scanned: false,
        round: None,
    };
    Ok(Box::new(OrderedFeed::new(&request, source)))
}

impl EmbeddedChanges {
    fn begin_round(&mut self, sorter: &mut ChangeSorter) -> Result<Round> {
        let ChangeFeedRequest { ranges, excludes, .. } = &self.request;
        let resolved = self.watch.resolved(ranges)?.into_iter().min();
        let queued = self.watch.take();
        for commit in &queued.commits {
            for (key, _) in commit.keys.iter() {
                sorter.add_key(commit.commit_ts, key);
            }
        }
        let needs_scan = queued.is_incomplete || !self.has_scanned;
        self.has_scanned = true;
        let scan = || VersionScan::new(self.core.clone(), ranges, *excludes, sorter.resolved());
        let has_commits = needs_scan || !queued.commits.is_empty();
        Ok(Round {
            resolved: resolved.unwrap_or_default(),
            scan: needs_scan.then(scan).transpose()?,
            needs_sync: needs_scan || queued.needs_sync,
            shipping: match has_commits {
                true => Some(Box::pin(self.watch.shipped())),
                false => None,
            },
        })
    }
}

#[boxed_async]
impl ChangeSource for EmbeddedChanges {
    async fn poll(&mut self, sorter: &mut ChangeSorter, deadline: Instant) -> Result<Timestamp> {
        if self.round.is_none() && self.has_scanned && Instant::now() < deadline {
            // A round follows in either case, because an idle feed must also advance.
            let _ = timeout_at(deadline, self.watch.changed()).await;
        }
        self.core.check_open()?;
        let round = match self.round.take() {
            Some(round) => round,
            None => self.begin_round(sorter)?,
        };
        let round = self.round.insert(round);
        while let Some(scan) = &mut round.scan {
            sorter.spill_if_full().await?;
            let Some(versions) = scan.next_batch().await? else {
                round.scan = None;
                break;
            };
            for version in versions.iter().filter(|version| !version.is_ingested) {
                sorter.add_key(version.commit_ts, &version.key);
            }
        }
        if round.needs_sync {
            self.watch.sync().await?;
            round.needs_sync = false;
        }
        if let Some(shipping) = &mut round.shipping
            && timeout_at(deadline, shipping).await.is_err()
        {
            return Ok(sorter.resolved());
        }
        let resolved = round.resolved;
        self.round = None;
        // The store may have lost its log lease to a standby in the meantime.
        self.core.check_open()?;
        Ok(resolved)
    }

    async fn read(&mut self, commit_ts: Timestamp, keys: &[Bytes]) -> Result<Vec<KeyChange>> {
        let (mut changes, mut bytes) = (Vec::with_capacity(keys.len()), 0);
        for key in keys {
            let unchanged = || KeyChange {
                key: key.clone(),
                old: None,
                new: None,
            };
            let change = self.watch.change(key, commit_ts)?.unwrap_or_else(unchanged);
            bytes += change
                .old
                .iter()
                .chain(&change.new)
                .map(Bytes::len)
                .sum::<usize>();
            changes.push(change);
            if bytes >= CHANGE_BATCH_BYTES {
                break;
            }
        }
        Ok(changes)
    }
}
