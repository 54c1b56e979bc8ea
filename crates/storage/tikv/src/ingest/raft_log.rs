//! The fallback that ingests pairs through the Raft log when a store is unreachable.
//!
//! A peer crashes if its region ingests an SST file that the peer never received. A region with a peer on an
//! unreachable store therefore receives its pairs as ordinary transactional writes. The transaction starts
//! just before the ingest timestamp and commits exactly at it, so newer versions take precedence, as they do
//! over ingested files. The commit timestamp cannot be one higher, because a statement may have committed at
//! that timestamp and its version of a key would be overwritten. This path is slower, so it is used only for
//! the affected regions.
//!
//! Statements that write one of the keys must wait while it is locked. Each request is therefore a separate
//! transaction, which commits immediately after its prewrite and holds no locks while it waits.

use std::time::Duration;

use futures::stream::{self, TryStreamExt};
use ilmenite_proto::kvrpcpb::{
    CommitRequest, CommitResponse, Context, Mutation, Op, PrewriteRequest, PrewriteResponse,
};
use ilmenite_store::{Error, Result};
use tokio::sync::Mutex;

use super::job::{IngestJob, JOB_TIME, PairPosition};
use crate::backoff::{Backoff, BackoffReason};
use crate::key_error::to_error;

/// The maximum size of the pairs (`PAIRS_BYTES`) and of the keys (`KEYS_BYTES`) in one Raft log entry.
const PAIRS_BYTES: usize = 256 << 10;
const KEYS_BYTES: usize = 64 << 10;
/// The number of Raft log entries written concurrently. Further entries would only queue in the region while
/// holding locks.
const ENTRIES_PER_BATCH: usize = 4;
/// The TTL of an ingest's locks, counted from the current time. TiKV counts a TTL from the transaction's
/// start timestamp, which is old for an ingest, so the locks would otherwise look expired immediately.
const LOCKS_LAST: Duration = Duration::from_secs(60);
/// The `txn_source` with which TiDB marks the writes of a backfill. TiKV omits them from change feeds.
const BACKFILL_SOURCE: u64 = 1 << 8;

impl IngestJob {
    fn backfill_context(&self) -> Context {
        Context {
            txn_source: BACKFILL_SOURCE,
            ..self.cluster.of_build()
        }
    }

    /// Writes the pairs in `from..end` to their regions as transactions.
    pub(super) async fn write_to_log(&self, from: PairPosition, end: PairPosition) -> Result<()> {
        let mut at = from;
        let entries = std::iter::from_fn(|| {
            let (mut pairs, mut bytes) = (Vec::new(), 0);
            while at != end && (pairs.is_empty() || bytes + self.bytes(at) <= PAIRS_BYTES) {
                bytes += self.bytes(at);
                pairs.push(at);
                at = self.next(at);
            }
            (!pairs.is_empty()).then_some(Ok(pairs))
        });
        stream::iter(entries)
            .try_for_each_concurrent(ENTRIES_PER_BATCH, |pairs| self.write_entry(pairs))
            .await
    }

    async fn commit(&self, pairs: &[PairPosition]) -> Result<()> {
        let keys = pairs.iter().map(|at| self.key(*at)).collect();
        let mut backoff = Backoff::new("committing an ingest", JOB_TIME);
        let make = |keys: &[bytes::Bytes]| CommitRequest {
            context: Some(self.backfill_context()),
            start_version: self.ts.prev().0,
            commit_version: self.ts.0,
            keys: keys.to_vec(),
            ..CommitRequest::default()
        };
        let take = |_, answer: CommitResponse| {
            std::future::ready(match answer.error {
                // Report a retryable error, because writing the same pairs at the same timestamp again is
                // idempotent.
                Some(e) => Err(Error::Unavailable(to_error(*e, self.ts.prev()).to_string())),
                None => Ok(Vec::new()),
            })
        };
        self.cluster
            .by_keys(keys, KEYS_BYTES, &mut backoff, make, take)
            .await
    }

    async fn write_entry(&self, pairs: Vec<PairPosition>) -> Result<()> {
        let now = self.cluster.timestamp().await?;
        let age = Duration::from_millis(now.millis().saturating_sub(self.ts.prev().millis()));
        let lock_ttl = (age + LOCKS_LAST).as_millis() as u64;
        let mutation = |at: &PairPosition| Mutation {
            op: Op::Put as i32,
            key: self.key(*at),
            value: self.pair(*at).1.to_vec().into(),
            ..Mutation::default()
        };
        let make = |some: &[PairPosition]| PrewriteRequest {
            context: Some(self.backfill_context()),
            mutations: some.iter().map(mutation).collect(),
            primary_lock: some.first().map(|at| self.key(*at)).unwrap_or_default(),
            start_version: self.ts.prev().0,
            lock_ttl,
            txn_size: some.len() as u64,
            // Skip the write conflict check, because newer versions of a key are expected. They keep
            // precedence over the ingested version.
            skip_constraint_check: true,
            ..PrewriteRequest::default()
        };
        let waits = Mutex::new(Backoff::new("waiting for locks that block an ingest", JOB_TIME));
        let take = |some: Vec<PairPosition>, answer: PrewriteResponse| async {
            let mut errors = answer.errors.into_iter().peekable();
            if errors.peek().is_none() {
                return self.commit(&some).await.map(|()| Vec::new());
            }
            let mut waits = waits.lock().await;
            for e in errors {
                let locked = e.locked.clone();
                let error = to_error(e, self.ts.prev());
                let Some(lock) = locked else { return Err(error) };
                self.cluster.meet_for_write(&lock, &mut waits).await?;
                waits.wait(BackoffReason::Lock, "lock", error).await?;
            }
            Ok(some)
        };
        let of = |at: &PairPosition| (self.key(*at), self.bytes(*at));
        let mut backoff = Backoff::new("ingest", JOB_TIME);
        self.cluster
            .by_items(pairs, of, PAIRS_BYTES, &mut backoff, make, take)
            .await
    }
}
