//! Streams the committed changes of key ranges in commit order. See `Store::changes`.
//!
//! An engine implements [`ChangeSource`], which finds changed keys in any order and reports a *resolved
//! timestamp*: a timestamp up to which it has found all commits. [`OrderedFeed`] does the rest:
//!
//! 1. It collects the changes in a [`ChangeSorter`], which spills to disk and removes duplicates.
//! 2. It takes the changes up to the resolved timestamp, in the order of commit timestamp and key.
//! 3. It reads the values that the source did not supply, drops the changes that left a value as it was, and
//!    returns the others in batches.

mod ordered;
mod sorter;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use ilmenite_boxed_async::boxed_async;

use crate::{Error, KeyChange, KeyRange, Result, SpillDir, Timestamp};

pub use ordered::{ChangeSource, OrderedFeed};
pub use sorter::ChangeSorter;

/// The approximate maximum size of the keys and values in a [`ChangeBatch`].
pub const CHANGE_BATCH_BYTES: usize = 1 << 20;

#[derive(Clone)]
pub struct ChangeFeedRequest {
    /// The ranges to observe, which must be sorted, disjoint and not empty.
    pub ranges: Vec<KeyRange>,
    /// The feed reports the commits after this timestamp, which must not be in the future.
    pub after: Timestamp,
    /// Returns whether to skip all keys that start with the given bytes. It is called with whole keys, and
    /// with the prefixes of tables and indexes.
    pub excludes: fn(&[u8]) -> bool,
    /// The directory for changes that do not fit in memory.
    pub spill_dir: Arc<SpillDir>,
}

impl ChangeFeedRequest {
    /// Fails with `Invalid` unless the request is valid at the store's current time `now`.
    pub fn check(&self, now: Timestamp) -> Result<()> {
        let precedes = |a: &KeyRange, b: &KeyRange| !a.end.is_empty() && a.end <= b.start;
        if self.ranges.is_empty()
            || self.ranges.iter().any(KeyRange::is_empty)
            || !self.ranges.is_sorted_by(precedes)
        {
            return Err(Error::Invalid(
                "the key ranges of a change feed must be sorted, disjoint and not empty".into(),
            ));
        }
        if self.after > now {
            return Err(Error::Invalid(format!(
                "a change feed cannot start at {}, because the store's clock has only reached {now}",
                self.after
            )));
        }
        Ok(())
    }

    /// Returns whether the feed reports the changes of `key`.
    pub fn covers(&self, key: &[u8]) -> bool {
        let started = self.ranges.partition_point(|range| range.start[..] <= *key);
        self.ranges[..started]
            .last()
            .is_some_and(|range| range.contains(key))
            && !(self.excludes)(key)
    }
}

/// An open change feed.
#[boxed_async]
pub trait ChangeFeed: Send {
    /// Returns the next changes as soon as there are any, and otherwise `Resolved` after about `max_wait`.
    /// Cancelling the call loses nothing. After an error, the feed must be dropped.
    async fn next(&mut self, max_wait: Duration) -> Result<FeedEvent>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeedEvent {
    Changes(ChangeBatch),
    /// All commits up to this timestamp have been reported. It never decreases, and never comes between two
    /// batches of one commit.
    Resolved(Timestamp),
}

/// A part of the changes of one commit. The keys ascend across the commit's batches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeBatch {
    /// The commit timestamp, which identifies the commit. On TiKV, concurrent transactions can share a commit
    /// timestamp. They are then reported as one commit, because every snapshot contains all or none of them.
    pub commit_ts: Timestamp,
    /// The keys with their values just before and at `commit_ts`. Only a last batch that is not also the
    /// first can be empty.
    pub changes: Vec<KeyChange>,
    /// Whether the commit is complete, which also makes `commit_ts` a resolved timestamp.
    pub is_last: bool,
}
