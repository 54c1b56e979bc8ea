//! Ingests into ranges that others read and write meanwhile.
//!
//! All that is ingested at a *pending* timestamp is one transaction, however many ingests it takes and however often the store is
//! opened again: nobody sees it before a commit publishes it (`CommitRequest::publishes`), and then as committed with that. Whoever
//! wants to write one of its keys waits as for a lock. An ingest looks for no keys that are there already, or that somebody wrote just
//! before it: after the last one all of it is read back (`PendingIngests::read_back`), and whoever finds a [`Clash`] has to abandon it.

use async_trait::async_trait;
use bytes::Bytes;

use crate::{KeyRange, KvBatch, Result, Timestamp};

/// See the module, and `Store::pending_ingests`.
#[async_trait]
pub trait PendingIngests: Send + Sync {
    /// In place of `Store::ingest_timestamp`: one that nobody else has, or will have.
    async fn timestamp(&self) -> Result<Timestamp>;

    /// Before each ingest at `ts`: it is pending, for keys with these prefixes, each that of a table's rows or of an index. The
    /// first call counts. Errors: `Aborted` where it has ended.
    async fn open(&self, ts: Timestamp, prefixes: &[Bytes]) -> Result<()>;

    /// Ranges, each within one prefix, outside of which nothing was ingested at `ts`.
    fn ranges(&self, ts: Timestamp) -> Vec<KeyRange>;

    /// What was ingested at `ts` in `range`. No clash comes about later that it does not find.
    async fn read_back(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn ReadBack>>;

    /// For good, unless it was published, or never opened. What was ingested is removed by and by. Idempotent.
    async fn abandon(&self, ts: Timestamp) -> Result<()>;
}

#[async_trait]
pub trait ReadBack: Send {
    /// Replaces the content of both with the next pairs, which may be none, and the clashes among them; `false` means the end.
    async fn next_batch(&mut self, batch: &mut KvBatch, clashes: &mut Vec<Clash>) -> Result<bool>;
}

/// A key that was ingested, and is not free.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Clash {
    pub key: Bytes,
    pub ingested: Bytes,
    /// The value that it has. `None`: it has none, but was written since the pending timestamp, or is another transaction's.
    pub committed: Option<Bytes>,
}
