//! Past a store that is away. A peer that missed a file which its region has taken in would not survive to find out, so a region
//! with a peer on a store that cannot be reached gets its pairs through its log instead: as writes of a transaction that began
//! just before the ingest's timestamp and commits at it, so that they lie under whatever is newer, as ingested ones do. That is
//! slower, and done for such regions only. Not one later: that may be the commit timestamp of a statement, whose version of a key would be
//! written over.
//!
//! Statements that write one of the keys wait while it is locked. So each request's pairs are a transaction by themselves, which is
//! committed as soon as it is prewritten, and holds nothing while it waits.

use std::time::Duration;

use futures::stream::{self, TryStreamExt};
use ilmenite_proto::kvrpcpb::{
    CommitRequest, CommitResponse, Mutation, Op, PrewriteRequest, PrewriteResponse,
};
use ilmenite_store::{Error, Result};
use tokio::sync::Mutex;

use super::job::{At, JOB_TIME, Job};
use crate::backoff::{Backoff, Pause};
use crate::key_error::to_error;

/// Bytes of pairs, and of keys, in one entry of a region's log.
const PAIRS_BYTES: usize = 256 << 10;
const KEYS_BYTES: usize = 64 << 10;
/// More would wait in the region's queue, locked.
const ENTRIES_AT_ONCE: usize = 4;
/// Locks of so old a transaction would be taken for left ones at once: they count as young for this long.
const LOCKS_LAST: Duration = Duration::from_secs(60);

impl Job {
    /// Brings the pairs from `from` to `end` into whichever regions they lie in.
    pub(super) async fn write_to_log(&self, from: At, end: At) -> Result<()> {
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
            .try_for_each_concurrent(ENTRIES_AT_ONCE, |pairs| self.write_entry(pairs))
            .await
    }

    async fn commit(&self, pairs: &[At]) -> Result<()> {
        let keys = pairs.iter().map(|at| self.key(*at)).collect();
        let mut backoff = Backoff::new("committing an ingest", JOB_TIME);
        let make = |keys: &[bytes::Bytes]| CommitRequest {
            context: Some(self.cluster.of_build()),
            start_version: self.ts.prev().0,
            commit_version: self.ts.0,
            keys: keys.to_vec(),
            ..CommitRequest::default()
        };
        let take = |_, answer: CommitResponse| {
            std::future::ready(match answer.error {
                // The same pairs at the same time again do no harm.
                Some(e) => Err(Error::Unavailable(to_error(*e, self.ts.prev()).to_string())),
                None => Ok(Vec::new()),
            })
        };
        self.cluster
            .by_keys(keys, KEYS_BYTES, &mut backoff, make, take)
            .await
    }

    async fn write_entry(&self, pairs: Vec<At>) -> Result<()> {
        let now = self.cluster.timestamp().await?;
        let age = Duration::from_millis(now.millis().saturating_sub(self.ts.prev().millis()));
        let lock_ttl = (age + LOCKS_LAST).as_millis() as u64;
        let mutation = |at: &At| Mutation {
            op: Op::Put as i32,
            key: self.key(*at),
            value: self.pair(*at).1.to_vec().into(),
            ..Mutation::default()
        };
        let make = |some: &[At]| PrewriteRequest {
            context: Some(self.cluster.of_build()),
            mutations: some.iter().map(mutation).collect(),
            primary_lock: some.first().map(|at| self.key(*at)).unwrap_or_default(),
            start_version: self.ts.prev().0,
            lock_ttl,
            txn_size: some.len() as u64,
            // What is newer stays in front.
            skip_constraint_check: true,
            ..PrewriteRequest::default()
        };
        let waits = Mutex::new(Backoff::new("locks in the way of an ingest", JOB_TIME));
        let take = |some: Vec<At>, answer: PrewriteResponse| async {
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
                waits.wait(Pause::Lock, "lock", error).await?;
            }
            Ok(some)
        };
        let of = |at: &At| (self.key(*at), self.bytes(*at));
        let mut backoff = Backoff::new("ingest", JOB_TIME);
        self.cluster
            .by_items(pairs, of, PAIRS_BYTES, &mut backoff, make, take)
            .await
    }
}
