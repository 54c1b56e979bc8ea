//! Writes the pieces of a large transaction, which are sets of writes stored before the commit. Each piece is
//! checked for conflicts like a commit, registered, and then ingested at a timestamp below all later writes.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_boxed_async::boxed_async;

use super::piece::{self, PartitionWrites};
use super::rows;
use super::wait::end_key;
use crate::commit;
use crate::core::Core;
use crate::disk_space::WritePurpose;
use crate::format;
use crate::key_gap::KeyGapCache;
use crate::lookup;
use crate::scan::EmbeddedScan;
use ilmenite_store::{
    KeyRange, LockKind, Mutation, Result, Scan, ScanOptions, StagedWrites, Timestamp, WriteRun,
};

/// The handle through which a large transaction stores writes before it commits, as returned by
/// `Store::stage`.
pub(crate) struct EmbeddedStage {
    core: Arc<Core>,
    start_ts: Timestamp,
    /// For each `write` call, the timestamp at which its versions are stored, or `None` if it stored no
    /// versions.
    pieces: Vec<Option<Timestamp>>,
    kept_locks: ahash::AHashSet<Bytes>,
    /// See `StagedWrites::include`.
    included: Option<&'static [u8]>,
}

impl EmbeddedStage {
    pub(crate) fn new(core: Arc<Core>, start_ts: Timestamp) -> Self {
        EmbeddedStage {
            core,
            start_ts,
            pieces: Vec::new(),
            kept_locks: Default::default(),
            included: None,
        }
    }

    /// Registers a new piece (a set of staged writes), and begins to write it. The transaction must already
    /// have locked the piece's keys.
    async fn begin_piece(&mut self, writes: Vec<PartitionWrites>) -> Result<BoxFuture<'static, Result<()>>> {
        let purpose = match writes.iter().all(PartitionWrites::only_deletes) {
            true => WritePurpose::Removal,
            false => WritePurpose::Data,
        };
        self.core.check_space(purpose)?;
        let locks = &self.core.transactions.locks;
        locks.try_lock(self.start_ts, &end_key(self.start_ts), LockKind::Exclusive)?;
        let _registering = self.core.keyspaces.staged.registering.read().await;
        let (ts, writing) = (self.core.oracle.piece_timestamp().await?, Arc::new(()));
        self.pieces.push(Some(ts));
        let partitions = Vec::from_iter(writes.iter().map(|writes| writes.prefix.clone()));
        rows::add(&self.core, ts, self.start_ts, &partitions, &writing).await?;
        piece::begin(&self.core, ts, purpose, writes, writing)
    }
}

#[boxed_async]
impl StagedWrites for EmbeddedStage {
    async fn write(&mut self, mutations: Vec<Mutation>) -> Result<Vec<Mutation>> {
        let core = self.core.clone();
        core.check_open()?;
        let keyspaces = &core.keyspaces;
        let is_included = |m: &Mutation| self.included.is_some_and(|prefix| m.key.starts_with(prefix));
        let is_small = |m: &Mutation| keyspaces.partition_of(&m.key).is_empty() && !is_included(m);
        // The other keys that belong to no table or index are few. They are returned to the caller, which keeps them
        // in memory until the commit.
        let (small, mutations): (Vec<_>, Vec<_>) = mutations.into_iter().partition(is_small);
        if mutations.is_empty() {
            self.pieces.push(None);
            return Ok(small);
        }
        // Locking every key also finds the range locks of other transactions that contain one.
        let locks = &core.transactions.locks;
        let (held, existed) = locks
            .take_for_commit(self.start_ts, mutations.iter().map(|m| &m.key))
            .await?;
        let view = keyspaces.view_of(self.start_ts);
        let mut gap = KeyGapCache::for_keys(mutations.len());
        for (mutation, existed) in mutations.iter().zip(existed) {
            format::check_key(&mutation.key)?;
            format::check_value(mutation.value.as_deref().unwrap_or_default())?;
            commit::check(&core, self.start_ts, mutation, existed, &view, &mut gap)?;
        }
        drop(view);

        let keys = mutations.iter().map(|m| &m.key);
        let keys = Vec::from_iter(keys.filter(|key| !self.kept_locks.contains(*key)).cloned());
        let writes = PartitionWrites::of_mutations(keyspaces, mutations);
        self.begin_piece(writes).await?.await?;
        // The locks can be released, because a competing writer now finds the uncommitted versions and waits
        // for this transaction to end.
        drop(held);
        locks.unlock(self.start_ts, Some(&keys));
        Ok(small)
    }

    fn include(&mut self, prefix: &'static [u8]) {
        self.included = Some(prefix);
    }

    async fn begin_runs(&mut self, runs: Vec<WriteRun>) -> Result<BoxFuture<'static, Result<()>>> {
        self.core.check_open()?;
        self.begin_piece(PartitionWrites::of_runs(&runs)).await
    }

    fn release_staged_keys(&self, runs: &[WriteRun]) {
        let locks = &self.core.transactions.locks;
        let is_staged =
            |key: &Bytes| runs.iter().any(|run| run.contains(key)) && !self.kept_locks.contains(key);
        let keys = Vec::from_iter(locks.keys_of(self.start_ts).into_iter().filter(is_staged));
        locks.unlock(self.start_ts, Some(&keys));
    }

    fn keep_locks(&mut self, keys: Option<Vec<Bytes>>) {
        let keys = keys.unwrap_or_else(|| self.core.transactions.locks.keys_of(self.start_ts));
        self.kept_locks = keys.into_iter().collect();
    }

    fn written(&self) -> usize {
        self.pieces.len()
    }

    fn undo_to(&mut self, written: usize) {
        let undone = self.pieces.drain(written..).flatten().collect();
        self.core.keyspaces.staged.undo(undone);
    }

    async fn batch_get(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>> {
        self.core.check_open()?;
        let view = self.core.keyspaces.view_of(self.start_ts);
        self.core.gc.check_readable(ts)?;
        let mut values = vec![None; keys.len()];
        lookup::for_each_version((&self.core.keyspaces, &view), keys, ts, |at, _, value| {
            values[at] = value.map(Bytes::copy_from_slice);
            true
        })?;
        Ok(values)
    }

    fn scan(&self, range: KeyRange, ts: Timestamp, options: ScanOptions) -> Result<Box<dyn Scan>> {
        self.core.check_open()?;
        let view = self.core.keyspaces.view_of(self.start_ts);
        self.core.gc.check_readable(ts)?;
        let options = ScanOptions {
            // The range cache contains only committed rows, not this transaction's staged writes.
            bypass_cache: true,
            ..options
        };
        let scan = EmbeddedScan::new(self.core.keyspaces.clone(), view, &range, ts, options);
        Ok(Box::new(scan))
    }
}
