//! The fallback that ingests pairs through the Raft log when a store is unreachable.
//!
//! A peer crashes if its region ingests an SST file that the peer never received. A region with a peer on an
//! unreachable store therefore receives its pairs as ordinary transactional writes. The transaction starts
//! just before the ingest timestamp and commits exactly at it, so newer versions take precedence, as they do
//! over ingested files. The commit timestamp cannot be one higher, because a statement may have committed at
//! that timestamp and its version of a key would be overwritten. This path is slower, so it is used only for
//! the affected regions.
//!
//! Each batch commits immediately after its prewrite, and holds no locks while it waits. Attempts may repeat,
//! overlap or stop at any point, because their locks are never rolled back (see `ingest_lock`).

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use futures::stream::{self, TryStreamExt};
use ilmenite_proto::kvrpcpb::{
    CommitRequest, CommitResponse, Context, LockInfo, Mutation, Op, PrewriteRequest, PrewriteResponse,
};
use ilmenite_store::{Error, Result};

use super::job::{IngestJob, JOB_TIME, PairPosition};
use crate::backoff::{Backoff, BackoffReason};
use crate::ingest_lock;
use crate::key_error::to_error;
use crate::lock_scan::holders;
use crate::resolve::has_same_owner;

/// The maximum size of the pairs (`PAIRS_BYTES`) and of the keys (`KEYS_BYTES`) in one Raft log entry.
const PAIRS_BYTES: usize = 256 << 10;
const KEYS_BYTES: usize = 64 << 10;
/// The number of Raft log entries written concurrently. Further entries would only queue in the region while
/// holding locks.
const ENTRIES_PER_BATCH: usize = 4;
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

    /// Prewrites and commits `pairs`. A batch that cannot be written as a whole is divided, because on a busy
    /// table one of its keys may be locked at all times.
    async fn write_entry(&self, pairs: Vec<PairPosition>) -> Result<()> {
        let mut waits = Backoff::new("waiting for locks that block an ingest", JOB_TIME);
        let mut queue = VecDeque::from([pairs]);
        while let Some(pairs) = queue.pop_front() {
            for (mut pairs, locks) in self.prewrite(pairs).await? {
                if locks.is_empty() && self.commit(&pairs).await? {
                    continue;
                }
                let first = if locks.is_empty() {
                    pairs.drain(..pairs.len() / 2).collect::<Vec<_>>()
                } else {
                    let locked: HashSet<&[u8]> = locks.iter().map(|lock| &lock.key[..]).collect();
                    pairs
                        .extract_if(.., |at| !locked.contains(self.pair(*at).0))
                        .collect()
                };
                match first.is_empty() || pairs.is_empty() {
                    true => {
                        self.wait_for(&locks, &mut waits).await?;
                        pairs.extend(first);
                    }
                    false => queue.push_front(first),
                }
                queue.push_back(pairs);
            }
        }
        Ok(())
    }

    async fn wait_for(&self, locks: &[LockInfo], waits: &mut Backoff) -> Result<()> {
        for locks in locks.chunk_by(has_same_owner) {
            self.cluster.meet_all_for_write(locks, waits).await?;
        }
        let why = Error::Unavailable("another transaction holds a lock on a key".into());
        waits.wait(BackoffReason::Lock, "lock", why).await
    }

    /// Sends one prewrite to each region of `pairs`. Returns each request's pairs and the locks that blocked it.
    /// The requests that succeeded come first.
    async fn prewrite(&self, pairs: Vec<PairPosition>) -> Result<Vec<(Vec<PairPosition>, Vec<LockInfo>)>> {
        self.cluster.check_may_ingest(self.ts).await?;
        let mutation = |at: &PairPosition| Mutation {
            op: Op::Put as i32,
            key: self.key(*at),
            value: self.pair(*at).1.to_vec().into(),
            ..Mutation::default()
        };
        let make = |some: &[PairPosition]| PrewriteRequest {
            context: Some(self.backfill_context()),
            mutations: some.iter().map(mutation).collect(),
            primary_lock: Bytes::from_static(ingest_lock::PRIMARY),
            start_version: self.ts.prev().0,
            lock_ttl: ingest_lock::TTL_MS,
            // A small size makes writers resolve only the keys that they need. Resolving a whole region can
            // take as long as the ingest keeps adding locks to it.
            txn_size: 1,
            // Skip the write conflict check, because newer versions of a key are expected. They keep
            // precedence over the ingested version.
            skip_constraint_check: true,
            ..PrewriteRequest::default()
        };
        let mut requests = Vec::new();
        let take = |some, answer: PrewriteResponse| {
            let mut locks = Vec::new();
            for e in answer.errors {
                match e.locked {
                    Some(lock) => locks.extend(holders(lock)),
                    None => return std::future::ready(Err(to_error(e, self.ts.prev()))),
                }
            }
            requests.push((some, locks));
            std::future::ready(Ok(Vec::new()))
        };
        let of = |at: &PairPosition| (self.key(*at), self.bytes(*at));
        let mut backoff = Backoff::new("ingest", JOB_TIME);
        self.cluster
            .by_items(pairs, of, PAIRS_BYTES, &mut backoff, make, take)
            .await?;
        requests.sort_by_key(|(_, locks)| locks.len());
        Ok(requests)
    }

    /// Commits prewritten pairs. Returns `false` if one of them turns out not to be locked.
    ///
    /// That happens when an earlier attempt has committed a key of the batch and another transaction has then
    /// locked that key. TiKV takes the whole prewrite for a duplicate, and reports success without writing it.
    async fn commit(&self, pairs: &[PairPosition]) -> Result<bool> {
        let keys = pairs.iter().map(|at| self.key(*at)).collect();
        let mut backoff = Backoff::new("committing an ingest", JOB_TIME);
        let make = |keys: &[Bytes]| CommitRequest {
            context: Some(self.backfill_context()),
            start_version: self.ts.prev().0,
            commit_version: self.ts.0,
            keys: keys.to_vec(),
            ..CommitRequest::default()
        };
        let take = |_, answer: CommitResponse| {
            std::future::ready(match answer.error {
                Some(e) => Err(to_error(*e, self.ts.prev())),
                None => Ok(Vec::new()),
            })
        };
        match self
            .cluster
            .by_keys(keys, KEYS_BYTES, &mut backoff, make, take)
            .await
        {
            Err(Error::LocksLost(_)) => Ok(false),
            committed => committed.map(|()| true),
        }
    }
}
