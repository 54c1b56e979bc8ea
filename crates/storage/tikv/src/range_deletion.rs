//! Deletes key ranges permanently: directly on every store, and also through Raft if they may be written again.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use ilmenite_proto::kvrpcpb::{DeleteRangeRequest, LockInfo, UnsafeDestroyRangeRequest};
use ilmenite_proto::metapb::Store;
use ilmenite_store::{Error, KeyRange, Result};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Code, Request};

use crate::backoff::{Backoff, BackoffReason};
use crate::cluster::Cluster;
use crate::resolve::is_pessimistic;
use crate::store_connections::is_row_store;
use crate::store_message::readable;
use crate::{ingest_lock, key};

const WHAT: &str = "delete range";
/// The timeout for destroying a range on one store. It is long because deleting a large range is slow.
const DESTROY_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for which a failing store is retried. It is short, because the caller repeats a failed deletion later.
const STORE_RETRY_TIME: Duration = Duration::from_secs(2);
/// The time for which the lock sweep of a failed deletion is valid for its repetitions.
const SWEEP_LIFE: Duration = Duration::from_secs(3600);

/// The ranges that are being deleted, and whose deletions share lock sweeps.
#[derive(Default)]
pub(crate) struct RangeDeletions {
    /// The ranges that wait for the next sweep.
    waiting: Mutex<Vec<KeyRange>>,
    /// The ranges that have been swept and not deleted yet, with the time of their sweep. A sweep holds the lock.
    swept: tokio::sync::Mutex<Vec<(Instant, HashSet<KeyRange>)>>,
}

impl Cluster {
    /// Implements `Store::delete_ranges`. If a store fails, the others still delete all ranges.
    pub(crate) async fn delete_ranges(&self, mut ranges: Vec<KeyRange>) -> Result<()> {
        ranges.retain(|range| !range.is_empty());
        if ranges.is_empty() {
            return Ok(());
        }
        self.sweep_for(&ranges).await?;
        let mut done = HashSet::new();
        loop {
            // List the stores again after each pass, to include stores that joined in the meantime.
            let mut stores = self.pd.stores().await?;
            stores.retain(|store| is_row_store(store) && done.insert(store.id));
            if stores.is_empty() {
                break;
            }
            let outcomes = join_all(stores.iter().map(|store| self.destroy_all_on(store, &ranges))).await;
            outcomes.into_iter().collect::<Result<()>>()?;
        }
        for (_, swept) in self.deletions.swept.lock().await.iter_mut() {
            for range in &ranges {
                swept.remove(range);
            }
        }
        Ok(())
    }

    /// Deletes a range region by region. Every replica applies the deletion after the writes that precede it.
    pub(crate) async fn delete_through_raft(&self, range: KeyRange) -> Result<()> {
        let (mut start, end) = closed_bounds(&range);
        let mut backoff = self.backoff(WHAT);
        while start < end {
            let region = self.regions.locate(&start, &mut backoff).await?;
            let end_key = key::least_end(&end, &region.end);
            let request = DeleteRangeRequest {
                start_key: start.clone(),
                end_key: end_key.clone(),
                ..DeleteRangeRequest::default()
            };
            match self.send(&region, request, DESTROY_TIMEOUT).await {
                Ok(answer) if answer.error.is_empty() => (start, backoff) = (end_key, self.backoff(WHAT)),
                Ok(answer) => return Err(Error::Unavailable(readable(&answer.error))),
                Err(failure) => self.react(&region, &failure, &mut backoff).await?,
            }
        }
        Ok(())
    }

    /// Resolves the locks outside the ranges whose transaction has its primary key inside them, because deleting that
    /// key would lose the transaction's outcome. This scans every region, so it also covers the other waiting callers.
    async fn sweep_for(&self, own: &[KeyRange]) -> Result<()> {
        self.deletions.waiting.lock().extend_from_slice(own);
        let mut swept = self.deletions.swept.lock().await;
        swept.retain(|(at, ranges)| at.elapsed() < SWEEP_LIFE && !ranges.is_empty());
        let is_new = |range: &KeyRange| swept.iter().all(|(_, ranges)| !ranges.contains(range));
        if !own.iter().any(is_new) {
            self.deletions.waiting.lock().retain(is_new);
            return Ok(());
        }
        // An earlier sweep may have taken the caller's ranges, and failed.
        let ranges = [&std::mem::take(&mut *self.deletions.waiting.lock())[..], own].concat();
        let goes = |key: &[u8]| ranges.iter().any(|range| range.contains(key));
        let loses_its_primary =
            |lock: &LockInfo| !is_pessimistic(lock) && goes(&lock.primary_lock) && !goes(&lock.key);
        // A change feed does not notice the deletion of a lock, and would wait for it indefinitely.
        let is_deleted_ingest = |lock: &LockInfo| ingest_lock::commit_ts(lock).is_some() && goes(&lock.key);
        let wanted = |lock: &LockInfo| loses_its_primary(lock) || is_deleted_ingest(lock);
        self.resolve_left(&mut vec![KeyRange::default()], self.timestamp().await?, wanted)
            .await?;
        swept.push((Instant::now(), ranges.iter().cloned().collect()));
        Ok(())
    }

    async fn destroy_all_on(&self, store: &Store, ranges: &[KeyRange]) -> Result<()> {
        for range in ranges {
            let mut backoff = Backoff::new(WHAT, STORE_RETRY_TIME);
            while let Err(problem) = self.destroy_on(store.id, range).await {
                self.links.forget(store.id);
                let last = Error::Unavailable(format!("store {} at {}: {problem}", store.id, store.address));
                backoff.wait(BackoffReason::Network, "unreachable", last).await?;
                self.check_open()?;
            }
        }
        Ok(())
    }

    async fn destroy_on(&self, store_id: u64, range: &KeyRange) -> std::result::Result<(), String> {
        let link = self.links.get(store_id).await.map_err(|e| e.to_string())?;
        let (start_key, end_key) = closed_bounds(range);
        let mut request = Request::new(UnsafeDestroyRangeRequest {
            start_key,
            end_key,
            ..UnsafeDestroyRangeRequest::default()
        });
        request.set_timeout(DESTROY_TIMEOUT);
        let mut client = link.tikv();
        let asked = tokio::time::timeout(DESTROY_TIMEOUT, client.unsafe_destroy_range(request));
        let answer = match asked.await {
            Err(_) => return Err("the request to delete the range timed out".into()),
            Ok(Err(status)) if status.code() == Code::Ok => {
                return Err("the call failed without a gRPC error code".into());
            }
            Ok(Err(status)) => return Err(status.message().to_owned()),
            Ok(Ok(answer)) => answer.into_inner(),
        };
        match (answer.region_error, answer.error) {
            (None, error) if error.is_empty() => Ok(()),
            (None, error) => Err(readable(&error)),
            (Some(e), _) => Err(readable(&e.message)),
        }
    }
}

/// Returns non-empty bounds that cover the same keys, because TiKV panics on an empty bound. Keys are never empty.
fn closed_bounds(range: &KeyRange) -> (Bytes, Bytes) {
    let end = match range.end.is_empty() {
        true => Bytes::from_static(&key::BEYOND_ALL),
        false => range.end.clone(),
    };
    (range.start.clone().max(Bytes::from_static(&[0])), end)
}
