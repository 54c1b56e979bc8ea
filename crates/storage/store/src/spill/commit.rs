//! The interface through which an engine commits a transaction that is too large for one request.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;

use super::directory::SpillDir;
use super::join::{FallibleIter, join_sorted};
use super::run_set::RunSet;
use super::write::Write;
use crate::{CommitRequest, Error, KeyRange, Mutation, Result, Timestamp};

/// The operations of an engine whose large transactions spill to the node's disk.
#[boxed_async]
pub trait SpillSupport: Send + Sync {
    /// Marks the transaction as large, and moves the engine's record of its locks into spill files. The locks
    /// stay in force, and `unlock` with a list of keys skips them. An error or a cancellation loses nothing.
    async fn spill_locks(&self, start_ts: Timestamp, dir: &Arc<SpillDir>) -> Result<()>;

    /// Commits like `Store::commit`, with `writes` in place of the request's mutations.
    async fn commit_spilled(&self, request: CommitRequest, writes: SpilledWrites) -> Result<Timestamp>;
}

/// All writes of a large transaction.
pub struct SpilledWrites {
    pub(crate) runs: RunSet,
    /// The writes since the last spill.
    pub(crate) buffer: BTreeMap<Bytes, Write>,
    /// The ranges whose writes must not reach the store.
    pub(crate) private: Vec<KeyRange>,
    pub(crate) is_cancelled: Option<Box<dyn Fn() -> bool + Send + Sync>>,
}

impl SpilledWrites {
    /// Returns the mutations in key order. Each call starts from the first key.
    pub fn scan(&self) -> Result<FallibleIter<'_, Mutation>> {
        let spilled = self.runs.scan(&KeyRange::default(), false)?;
        let buffered = self.buffer.iter();
        let buffered = buffered.map(|(key, write)| Ok((key.clone(), write.clone())));
        let writes = join_sorted(Box::new(spilled), Box::new(buffered));
        Ok(Box::new(writes.filter_map(|joined| {
            let (key, write) = match joined {
                Ok((key, Some(earlier), Some(later))) => (key, later.after(&earlier)),
                Ok((key, spilled, buffered)) => (key, spilled.or(buffered)?),
                Err(error) => return Some(Err(error)),
            };
            let is_private = self.private.iter().any(|range| range.contains(&key));
            (!is_private).then(|| Ok(write.into_mutation(key)))
        })))
    }

    /// Returns whether the transaction has written `key`.
    pub fn contains(&self, key: &[u8]) -> Result<bool> {
        Ok(self.buffer.contains_key(key) || self.runs.get(key)?.is_some())
    }

    /// Fails with `Cancelled` if the client has interrupted the commit.
    pub fn check_cancelled(&self) -> Result<()> {
        match self
            .is_cancelled
            .as_ref()
            .is_some_and(|is_cancelled| is_cancelled())
        {
            true => Err(Error::Cancelled),
            false => Ok(()),
        }
    }
}
