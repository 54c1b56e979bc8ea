//! Writes the pieces of a large transaction, which are sets of writes stored before the commit. Each piece is
//! checked for conflicts like a commit, registered, and then ingested at a timestamp below all later writes.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;

use super::rows;
use super::wait::end_key;
use crate::commit;
use crate::core::Core;
use crate::disk_space::WritePurpose;
use crate::format;
use crate::ingest::EmbeddedIngest;
use crate::key_gap::KeyGapCache;
use crate::read;
use crate::scan::EmbeddedScan;
use ilmenite_store::{
    Check, Ingest, KeyRange, KvBatch, LockKind, Mutation, Result, Scan, ScanOptions, StagedWrites, Timestamp,
};

/// The approximate size of each batch passed to the ingest.
const BATCH_BYTES: usize = 1 << 20;

/// The handle through which a large transaction stores writes before it commits, as returned by
/// `Store::stage`.
pub(crate) struct EmbeddedStage {
    core: Arc<Core>,
    start_ts: Timestamp,
    /// For each `write` call, the timestamp at which its versions are stored, or `None` if it stored no
    /// versions.
    pieces: Vec<Option<Timestamp>>,
    kept_locks: ahash::AHashSet<Bytes>,
}

impl EmbeddedStage {
    pub(crate) fn new(core: Arc<Core>, start_ts: Timestamp) -> Self {
        EmbeddedStage {
            core,
            start_ts,
            pieces: Vec::new(),
            kept_locks: Default::default(),
        }
    }

    /// Registers a new piece (a set of staged writes) and returns its timestamp. The transaction must already
    /// have locked the piece's keys.
    async fn begin_piece(&mut self, partitions: &[Bytes], writing: &Arc<()>) -> Result<Timestamp> {
        let locks = &self.core.transactions.locks;
        locks.try_lock(self.start_ts, &end_key(self.start_ts), LockKind::Exclusive)?;
        let ts = self.core.oracle.piece_timestamp().await?;
        self.pieces.push(Some(ts));
        rows::add(&self.core, ts, self.start_ts, partitions, writing).await?;
        Ok(ts)
    }

    /// Ingests the mutations that a large transaction stages for one table or index.
    async fn ingest(
        &self,
        ts: Timestamp,
        prefix: &Bytes,
        of: &[Mutation],
        purpose: WritePurpose,
        writing: &Arc<()>,
    ) -> Result<()> {
        let keyspaces = &self.core.keyspaces;
        let range = KeyRange::prefix(prefix);
        let ingest = EmbeddedIngest::of_piece(self.core.clone(), range, ts, purpose, writing.clone())?;
        let mut ingest = Box::new(ingest);
        let mut batch = KvBatch::new();
        let mut garbage = 0;
        for mutation in of {
            batch.push(&mutation.key, &format::encode_value(mutation.value.as_deref()));
            // Any write but a checked insert may supersede a version.
            garbage += u64::from(mutation.value.is_none() || mutation.check != Check::MustNotExist);
            if batch.bytes() >= BATCH_BYTES {
                ingest.write(&batch).await?;
                batch.clear();
            }
        }
        ingest.write(&batch).await?;
        ingest.finish().await?;
        if let Some(keyspace) = keyspaces.lookup(prefix) {
            keyspace.garbage.add(garbage, ts);
        }
        Ok(())
    }
}

#[boxed_async]
impl StagedWrites for EmbeddedStage {
    async fn write(&mut self, mutations: Vec<Mutation>) -> Result<Vec<Mutation>> {
        let core = self.core.clone();
        core.check_open()?;
        let removes = mutations.iter().all(|m| m.value.is_none());
        let purpose = if removes {
            WritePurpose::Removal
        } else {
            WritePurpose::Data
        };
        core.check_space(purpose)?;
        let keyspaces = &core.keyspaces;
        let is_small = |m: &Mutation| keyspaces.partition_of(&m.key).is_empty();
        // Keys that belong to no table or index are few. They are returned to the caller, which keeps them in
        // memory until the commit.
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
            commit::check(&core, self.start_ts, mutation, existed, &view, &mut gap)?;
        }
        drop(view);

        let of_one =
            |a: &Mutation, b: &Mutation| keyspaces.partition_of(&a.key) == keyspaces.partition_of(&b.key);
        // Copy the prefixes. They stay in the registry of staged writes long after the commit, and a slice of
        // a key would keep the key's whole shared buffer alive.
        let partitions: Vec<Bytes> = mutations
            .chunk_by(of_one)
            .map(|of| Bytes::copy_from_slice(keyspaces.partition_of(&of[0].key)))
            .collect();
        let writing = Arc::new(());
        let ts = self.begin_piece(&partitions, &writing).await?;
        for (prefix, of) in partitions.iter().zip(mutations.chunk_by(of_one)) {
            self.ingest(ts, prefix, of, purpose, &writing).await?;
        }
        // The locks can be released, because a competing writer now finds the uncommitted versions and waits
        // for this transaction to end.
        drop(held);
        let keys = mutations.into_iter().map(|m| m.key);
        let keys: Vec<Bytes> = keys.filter(|key| !self.kept_locks.contains(key)).collect();
        locks.unlock(self.start_ts, Some(&keys));
        Ok(small)
    }

    fn keep_locks(&mut self, keys: &[Bytes]) {
        self.kept_locks = keys.iter().cloned().collect();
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
        let value = |key: &Bytes| {
            let newest = read::newest(&self.core.keyspaces, &view, key, ts)?;
            Ok(newest.and_then(|v| v.value))
        };
        keys.iter().map(value).collect()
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
