//! Ends a pipelined transaction and resolves its flushed locks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use ilmenite_proto::kvrpcpb::ResolveLockRequest;
use ilmenite_store::{Result, Timestamp};

use super::primary_of;
use crate::backoff::Backoff;
use crate::cluster::Cluster;
use crate::key_error::to_error;
use crate::lock::Engine;
use crate::outcome::Outcome;
use crate::registry::Txn;

/// The timeout for resolving the locks of one region, which can number a million.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(60);
const RESOLVE_TIME: Duration = Duration::from_secs(600);

impl Engine {
    /// Rolls the transaction back. If it turns out to be committed, because an earlier commit had an unknown
    /// outcome, commits its remaining locks instead.
    pub(crate) async fn give_up_flushed(&self, txn: &Txn) -> Result<()> {
        let _turn = txn.turn.lock().await;
        txn.stop_heartbeat();
        let decided = self.cluster.decide(&primary_of(txn.start_ts), txn.start_ts).await;
        match decided {
            Ok(outcome) => self.end_flushed(txn, outcome).await,
            // The rollback failed, so stop tracking the transaction. Its primary lock will expire through its
            // TTL.
            Err(_) => self.registry.end(txn.start_ts),
        }
        decided.map(drop)
    }

    /// Ends a transaction whose outcome is decided, and resolves its locks in the background.
    pub(crate) async fn end_flushed(&self, txn: &Txn, outcome: Outcome) {
        let start_ts = txn.start_ts;
        let flushed = txn.locks.lock().flushed.take();
        self.registry.end(start_ts);
        self.cluster.outcomes.put(start_ts.0, outcome);
        let cluster = self.cluster.clone();
        let work = async move {
            let regions = flushed.unwrap_or_default().regions;
            let resolving = regions
                .into_iter()
                .map(|(start, end)| cluster.resolve_range(start_ts, outcome, start, end));
            let mut resolving =
                futures::stream::iter(resolving).buffer_unordered(cluster.options.concurrency);
            while let Some(resolved) = resolving.next().await {
                if let Err(e) = resolved {
                    tracing::warn!(error = %e, %start_ts, "resolving flushed locks failed; later readers and writers will resolve them");
                }
            }
        };
        self.cluster.in_background(work).await;
    }
}

impl Cluster {
    /// Resolves all of the transaction's locks in the regions that cover `start..end`.
    async fn resolve_range(
        self: &Arc<Self>,
        start_ts: Timestamp,
        outcome: Outcome,
        mut start: Bytes,
        end: Bytes,
    ) -> Result<()> {
        let request = ResolveLockRequest {
            start_version: start_ts.0,
            commit_version: match outcome {
                Outcome::Committed(ts) => ts.0,
                Outcome::RolledBack => 0,
            },
            ..ResolveLockRequest::default()
        };
        let mut backoff = Backoff::new("resolving flushed locks", RESOLVE_TIME);
        loop {
            let region = self.regions.locate(&start, &mut backoff).await?;
            match self.send(&region, request.clone(), RESOLVE_TIMEOUT).await {
                Ok(answer) => {
                    if let Some(e) = answer.error {
                        return Err(to_error(*e, start_ts));
                    }
                    if region.end.is_empty() || (!end.is_empty() && region.end >= end) {
                        return Ok(());
                    }
                    start = region.end.clone();
                }
                Err(failure) => self.react(&region, &failure, &mut backoff).await?,
            }
        }
    }
}
