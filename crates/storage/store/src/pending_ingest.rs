//! Transactional bulk ingestion into key ranges that other transactions read and write concurrently.
//!
//! Everything ingested at a *pending* timestamp forms one transaction, across any number of ingests and store
//! restarts. The data is invisible until a commit publishes it (`CommitRequest::publishes`), and then appears
//! as part of that commit. A transaction that wants to write one of its keys waits as it would for a lock.
//!
//! An ingest does not check for existing or recently written keys. After the last ingest, the caller reads
//! all data back (`PendingIngests::read_back`) and must abandon the pending timestamp if it finds a
//! [`IngestConflict`].

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;

use crate::{KeyRange, KvBatch, Result, Timestamp};

/// The engine interface for ingesting data that stays invisible until a commit publishes it. See the module
/// documentation and `Store::pending_ingests`.
#[boxed_async]
pub trait PendingIngests: Send + Sync {
    /// Returns a unique timestamp for a pending ingest, to be used instead of `Store::ingest_timestamp`.
    async fn timestamp(&self) -> Result<Timestamp>;

    /// Registers `ts` as pending for keys with these prefixes, each covering a table's rows or an index. Call
    /// this before every ingest at `ts`. Only the first call has an effect. Fails with `Aborted` if the
    /// pending ingest has already ended.
    async fn open(&self, ts: Timestamp, prefixes: &[Bytes]) -> Result<()>;

    /// Returns ranges that cover all data ingested at `ts`. Each range is within one prefix.
    fn ranges(&self, ts: Timestamp) -> Vec<KeyRange>;

    /// Opens a scan of the data ingested at `ts` in `range`, which also reports conflicts. No conflict that
    /// the scan misses can arise later.
    async fn read_back(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn PendingIngestScan>>;

    /// Permanently aborts the pending ingest, unless it was published or never opened. Its data is removed in
    /// the background. This is idempotent.
    async fn abandon(&self, ts: Timestamp) -> Result<()>;
}

#[boxed_async]
pub trait PendingIngestScan: Send {
    /// Replaces the contents of `batch` with the next pairs, possibly none, and of `clashes` with the
    /// conflicts among them. Returns `false` at the end.
    async fn next_batch(&mut self, batch: &mut KvBatch, clashes: &mut Vec<IngestConflict>) -> Result<bool>;
}

/// An ingested key that conflicts with existing data or with another transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IngestConflict {
    pub key: Bytes,
    pub ingested: Bytes,
    /// The key's committed value. `None` means that the key has no value, but was written after the pending
    /// ingest's timestamp or is locked by another transaction.
    pub committed: Option<Bytes>,
}
