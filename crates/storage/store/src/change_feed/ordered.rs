//! Turns an engine's unordered changes into a `ChangeFeed`.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use tokio::time::Instant;

use super::sorter::{ChangeSorter, SortedChange};
use super::{CHANGE_BATCH_BYTES, ChangeBatch, ChangeFeed, ChangeFeedRequest, FeedEvent};
use crate::{Error, KeyChange, Result, Timestamp};

/// The maximum number of changes in a batch.
const BATCH_CHANGES: usize = 1024;
/// The longest wait that `next` honours, so that its deadline cannot overflow.
const LONGEST_WAIT: Duration = Duration::from_secs(24 * 3600);

/// The engine's part of a change feed. Cancelling either method must lose nothing.
#[boxed_async]
pub trait ChangeSource: Send {
    /// Adds changes to `sorter`, in any order and possibly repeatedly, and returns a timestamp up to which it
    /// has added all commits. No crash may take back a commit up to that timestamp. The call waits for news
    /// until `deadline`, and may return earlier.
    async fn poll(&mut self, sorter: &mut ChangeSorter, deadline: Instant) -> Result<Timestamp>;

    /// Returns the values just before and at `commit_ts` for the first of `keys`. It reads at least one key,
    /// and may stop early to limit memory.
    async fn read(&mut self, commit_ts: Timestamp, keys: &[Bytes]) -> Result<Vec<KeyChange>>;
}

/// The commit that is being reported.
struct CurrentCommit {
    commit_ts: Timestamp,
    /// The changes that were taken from the sorter, but not reported yet.
    changes: VecDeque<SortedChange>,
    bytes: usize,
    is_started: bool,
}

/// The implementation of `ChangeFeed` that all engines share.
pub struct OrderedFeed<S> {
    source: S,
    pub(super) sorter: ChangeSorter,
    current: Option<CurrentCommit>,
}

fn bytes_of(change: &SortedChange) -> usize {
    match change {
        SortedChange::Key(key) => key.len(),
        SortedChange::Complete(KeyChange { key, old, new }) => {
            key.len() + old.as_ref().map_or(0, Bytes::len) + new.as_ref().map_or(0, Bytes::len)
        }
    }
}

impl CurrentCommit {
    fn fill(&mut self, sorter: &mut ChangeSorter) -> Result<()> {
        while self.changes.len() < BATCH_CHANGES
            && self.bytes < CHANGE_BATCH_BYTES
            && let Some(change) = sorter.take(self.commit_ts)?
        {
            self.bytes += bytes_of(&change);
            self.changes.push_back(change);
        }
        Ok(())
    }

    /// Removes and returns the first changes, with their values.
    async fn take_first(&mut self, source: &mut impl ChangeSource) -> Result<Vec<KeyChange>> {
        let keys = self.changes.iter().map_while(|change| match change {
            SortedChange::Key(key) => Some(key.clone()),
            SortedChange::Complete(_) => None,
        });
        let keys: Vec<Bytes> = keys.collect();
        let complete: Vec<KeyChange> = if keys.is_empty() {
            let complete = self.changes.iter().map_while(|change| match change {
                SortedChange::Key(_) => None,
                SortedChange::Complete(change) => Some(change.clone()),
            });
            complete.collect()
        } else {
            let read = source.read(self.commit_ts, &keys).await?;
            if !(1..=keys.len()).contains(&read.len()) {
                let (found, wanted) = (read.len(), keys.len());
                return Err(Error::Bug(format!("a change feed read {found} of {wanted} keys")));
            }
            read
        };
        for change in self.changes.drain(..complete.len()) {
            self.bytes -= bytes_of(&change);
        }
        Ok(complete)
    }
}

impl<S: ChangeSource> OrderedFeed<S> {
    pub fn new(request: &ChangeFeedRequest, source: S) -> Self {
        OrderedFeed {
            source,
            sorter: ChangeSorter::new(request.spill_dir.clone(), request.after),
            current: None,
        }
    }

    /// Returns the next batch, or `None` if all resolved changes have been reported.
    async fn next_batch(&mut self) -> Result<Option<ChangeBatch>> {
        loop {
            // An engine in this process never waits, so a long backlog would otherwise starve other tasks.
            tokio::task::coop::consume_budget().await;
            if self.current.is_none() {
                self.current = self.sorter.next_commit().map(|commit_ts| CurrentCommit {
                    commit_ts,
                    changes: VecDeque::new(),
                    bytes: 0,
                    is_started: false,
                });
            }
            let Some(current) = &mut self.current else {
                return Ok(None);
            };
            current.fill(&mut self.sorter)?;
            let mut changes = current.take_first(&mut self.source).await?;
            changes.retain(|change| change.old != change.new);
            let commit_ts = current.commit_ts;
            let is_last = current.changes.is_empty() && self.sorter.next_commit() != Some(commit_ts);
            let is_reported = !changes.is_empty() || (is_last && current.is_started);
            current.is_started |= is_reported;
            if is_last {
                self.current = None;
            }
            if is_reported {
                return Ok(Some(ChangeBatch {
                    commit_ts,
                    changes,
                    is_last,
                }));
            }
        }
    }
}

#[boxed_async]
impl<S: ChangeSource> ChangeFeed for OrderedFeed<S> {
    async fn next(&mut self, max_wait: Duration) -> Result<FeedEvent> {
        let deadline = Instant::now() + max_wait.min(LONGEST_WAIT);
        let mut is_due = false;
        loop {
            if let Some(batch) = self.next_batch().await? {
                return Ok(FeedEvent::Changes(batch));
            }
            if is_due {
                return Ok(FeedEvent::Resolved(self.sorter.resolved()));
            }
            self.sorter.spill_if_full().await?;
            let resolved = self.source.poll(&mut self.sorter, deadline).await?;
            self.sorter.resolve(resolved)?;
            is_due = Instant::now() >= deadline;
        }
    }
}
