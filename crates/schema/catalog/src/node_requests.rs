//! Sends requests to other nodes through mailboxes in the store.
//!
//! The caller writes a request row for each target node and sends a wakeup. The target writes its response
//! into the same row. A wakeup carries no payload, because anyone who can reach a node's status port can send
//! one, whereas only nodes can write to the store.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_base::{json_codec, rng};
use ilmenite_store::ScanOptions;
use ilmenite_store::rows::{self, ConditionalWrite, StoredMetadataRow, encode};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::catalog::Pause;
use crate::error::Result;
use crate::node::nodes_at;
use crate::wake::Topic;
use crate::{Catalog, NodeInfo, keys};

/// The initial and maximum intervals between polls for responses.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which a node polls its mailbox when no wakeup arrives.
const MAILBOX_POLL: Duration = Duration::from_secs(1);
/// The age in milliseconds after which a request counts as abandoned by its caller.
const FORGOTTEN_MS: u64 = 60_000;

/// A handler for requests from other nodes. It must return quickly, because requests are handled one at a
/// time.
pub type CallHandler = Arc<dyn Fn(String) -> CallResponse + Send + Sync>;
pub type CallResponse = Pin<Box<dyn Future<Output = String> + Send>>;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct CallRow {
    /// The time of the request, in milliseconds since the Unix epoch according to the store's clock.
    asked_ms: u64,
    question: String,
    #[serde(default)]
    answer: Option<String>,
}

json_codec!(CallRow);

impl Catalog {
    /// Starts a background task that answers other nodes' requests with `answerer`. Call this method only
    /// once.
    pub fn answer_calls(self: &Arc<Self>, answerer: CallHandler) {
        let mailbox = self.waking.look_at_mailbox_now.clone();
        self.spawn(mailbox, Duration::ZERO, move |catalog| {
            let answerer = answerer.clone();
            Box::pin(async move {
                if let Err(e) = catalog.empty_mailbox(&answerer).await {
                    tracing::warn!(error = %e, "failed to process requests from other nodes; retrying");
                }
                Pause::of(MAILBOX_POLL)
            })
        });
    }

    /// Sends `question` to `nodes` and returns their responses by node id. Nodes that do not respond within
    /// `patience` are omitted.
    ///
    /// A crashed node counts as live until its lease expires. The wait for a node that is late in renewing
    /// its lease is therefore limited to `if_overdue`.
    pub fn call<'a>(
        &'a self,
        nodes: &'a [NodeInfo],
        question: &'a str,
        patience: Duration,
        if_overdue: Duration,
    ) -> BoxFuture<'a, Result<BTreeMap<String, String>>> {
        Box::pin(async move {
            let call = rng::hex_id();
            let key = |node: &NodeInfo| (node.id.clone(), keys::call(&node.id, &call));
            let asked: BTreeMap<_, _> = nodes.iter().map(key).collect();
            let row = CallRow {
                asked_ms: self.store.timestamp().await?.millis(),
                question: question.into(),
                answer: None,
            };
            let mut change = ConditionalWrite::default();
            for key in asked.values() {
                change.put(key.clone(), encode(&row)?);
            }
            // Ignore the commit's outcome, because a write without preconditions cannot conflict.
            let _ = self.commit_relaxed(change).await?;
            self.wake_others(Topic::Calls);

            let mut open = asked.clone();
            let mut answers = BTreeMap::new();
            let began = Instant::now();
            let mut pause = POLL_INTERVAL;
            while !open.is_empty() && began.elapsed() < patience {
                tokio::time::sleep(pause).await;
                // Sleep for a quarter of the time elapsed so far, so that polling adds at most 25 % to the
                // response time.
                pause = (began.elapsed() / 4).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL);
                let ts = self.store.timestamp().await?;
                for (node, key) in open.clone() {
                    let row: Option<StoredMetadataRow<CallRow>> = rows::read_at(&self.store, key, ts).await?;
                    if let Some(answer) = row.and_then(|row| row.value.answer) {
                        open.remove(&node);
                        answers.insert(node, answer);
                    }
                }
                if !open.is_empty() && began.elapsed() >= if_overdue {
                    // Stop waiting for nodes that are late in renewing their lease. A node is late after one and
                    // a half renewal intervals.
                    let ahead = ts.plus(self.config.lease - self.config.renewal_interval() * 3 / 2);
                    let known = nodes_at(&self.store, ts).await?;
                    open.retain(|id, _| known.iter().any(|node| node.id == *id && node.is_live_at(ahead)));
                }
            }
            let mut change = ConditionalWrite::default();
            asked.into_values().for_each(|key| change.delete(key));
            let _ = self.commit_relaxed(change).await?;
            Ok(answers)
        })
    }

    async fn empty_mailbox(&self, answerer: &CallHandler) -> Result<()> {
        let ts = self.store.timestamp().await?;
        let calls = keys::calls_of(&self.local.node_id);
        let calls: Vec<StoredMetadataRow<CallRow>> =
            rows::scan_at(&self.store, calls, ts, ScanOptions::default()).await?;
        for call in calls {
            if call.value.answer.is_some() || call.value.asked_ms + FORGOTTEN_MS < ts.millis() {
                continue;
            }
            let answer = answerer(call.value.question.clone()).await;
            let answered = CallRow {
                answer: Some(answer),
                ..call.value.clone()
            };
            let mut change = ConditionalWrite::default();
            change.replace(&call, &answered)?;
            // Ignore a refused write of the response, which means that the caller has timed out and deleted
            // its request.
            let _ = self.commit_relaxed(change).await?;
        }
        Ok(())
    }

    /// Deletes requests that their callers abandoned. The DDL owner runs this periodically.
    pub(crate) async fn remove_forgotten_calls(&self) -> Result<()> {
        let ts = self.store.timestamp().await?;
        let calls: Vec<StoredMetadataRow<CallRow>> =
            rows::scan_at(&self.store, keys::calls(), ts, ScanOptions::default()).await?;
        let mut change = ConditionalWrite::default();
        let forgotten = |call: &&StoredMetadataRow<CallRow>| call.value.asked_ms + FORGOTTEN_MS < ts.millis();
        let forgotten: Vec<_> = calls.iter().filter(forgotten).collect();
        if forgotten.is_empty() {
            return Ok(());
        }
        forgotten.into_iter().for_each(|call| change.remove(call));
        let _ = self.commit_relaxed(change).await?;
        Ok(())
    }
}
