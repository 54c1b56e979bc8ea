//! Routes requests to the leader of the region that contains a key, and retries them after retryable
//! failures.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use ilmenite_proto::kvrpcpb;
use ilmenite_store::{Error, Result, Timestamp};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;

use crate::backoff::Backoff;
use crate::channel::{Dialer, is_connect_error, text};
use crate::leader_change::SUSPECT_AFTER;
use crate::metrics::METRICS;
use crate::options::TikvOptions;
use crate::outcome::OutcomeCache;
use crate::pd::Pd;
use crate::range_deletion::RangeDeletions;
use crate::region::{Region, RegionBatch, RegionCache};
use crate::region_sizes::SizeCache;
use crate::request::{OF_BUILDS, RegionRequest};
use crate::retry_policy::{RegionCacheUpdate, RequestFailure, RetryDecision, plan};
use crate::store_connections::StoreConnections;

/// The maximum number of cleanups and secondary commits running in the background. Beyond this limit, the
/// caller runs the work inline.
const BACKGROUND_TASKS: usize = 256;

/// The state shared by all parts of the engine: the PD client, region cache, store connections and background
/// tasks.
pub(crate) struct Cluster {
    pub options: Arc<TikvOptions>,
    pub pd: Arc<Pd>,
    pub regions: RegionCache,
    pub links: StoreConnections,
    /// The cached outcomes of transactions whose locks this node encountered.
    pub outcomes: OutcomeCache,
    pub sizes: SizeCache,
    pub deletions: RangeDeletions,
    /// Cancelled when the store closes, to stop the background tasks.
    pub stop: CancellationToken,
    pub background: TaskTracker,
    background_room: Arc<Semaphore>,
}

impl Cluster {
    pub(crate) fn new(pd: Pd, dialer: Dialer, options: Arc<TikvOptions>) -> Self {
        let pd = Arc::new(pd);
        Cluster {
            regions: RegionCache::new(pd.clone()),
            links: StoreConnections::new(pd.clone(), dialer, options.clone()),
            outcomes: OutcomeCache::default(),
            sizes: SizeCache::default(),
            deletions: RangeDeletions::default(),
            stop: CancellationToken::new(),
            background: TaskTracker::new(),
            background_room: Arc::new(Semaphore::new(BACKGROUND_TASKS)),
            pd,
            options,
        }
    }

    pub(crate) fn check_open(&self) -> Result<()> {
        if self.stop.is_cancelled() {
            return Err(Error::Unavailable("the store is closed".into()));
        }
        Ok(())
    }

    /// Returns the request context that marks a request as part of an index build: its request source and
    /// optional resource group.
    pub(crate) fn of_build(&self) -> kvrpcpb::Context {
        let group = &self.options.build_resource_group;
        let named = || kvrpcpb::ResourceControlContext {
            resource_group_name: group.clone(),
        };
        kvrpcpb::Context {
            request_source: OF_BUILDS.into(),
            resource_control_context: (!group.is_empty()).then(named),
            ..kvrpcpb::Context::default()
        }
    }

    pub(crate) async fn timestamp(&self) -> Result<Timestamp> {
        self.pd.timestamp().await
    }

    /// Returns a new retry budget for one operation. `what` names the operation in error messages.
    pub(crate) fn backoff(&self, what: &'static str) -> Backoff {
        Backoff::new(what, self.options.retry_time)
    }

    /// Runs `work` in the background, or inline if the limit of background tasks is reached.
    pub(crate) async fn in_background(&self, work: impl Future<Output = ()> + Send + 'static) {
        match self.background_room.clone().try_acquire_owned() {
            Ok(permit) => {
                self.background.spawn(async move {
                    work.await;
                    drop(permit);
                });
            }
            Err(_) => work.await,
        }
    }

    /// Sends the request to the region's leader once, without retrying. `timeout` limits the wait for the
    /// response.
    pub(crate) async fn send<Q: RegionRequest>(
        &self,
        region: &Region,
        mut request: Q,
        timeout: Duration,
    ) -> std::result::Result<Q::Response, RequestFailure> {
        let link = self
            .links
            .get(region.leader.store_id)
            .await
            .map_err(RequestFailure::NotSent)?;
        let given = request.take_context();
        let is_of_build = given.request_source == OF_BUILDS && given.not_fill_cache;
        let own = region.context();
        request.set_context(kvrpcpb::Context {
            request_source: match given.request_source.is_empty() {
                true => own.request_source.clone(),
                false => given.request_source,
            },
            resource_control_context: given.resource_control_context,
            resolved_locks: given.resolved_locks,
            committed_locks: given.committed_locks,
            txn_source: given.txn_source,
            is_retry_request: given.is_retry_request,
            not_fill_cache: given.not_fill_cache,
            max_execution_duration_ms: given.max_execution_duration_ms,
            ..own
        });
        let class = request.class();
        let Ok(_slot) = tokio::time::timeout(timeout, link.slot(class)).await else {
            let full = format!(
                "region {}: store {} has too many requests in flight",
                region.id, link.id
            );
            return Err(RequestFailure::NotSent(Error::Unavailable(full)));
        };
        let began = Instant::now();
        let mut call = pin!(link.call(request, is_of_build, timeout));
        let answer = match tokio::time::timeout(timeout.min(SUSPECT_AFTER), &mut call).await {
            Ok(answer) => Some(answer),
            Err(_) => tokio::select! {
                biased;
                answer = tokio::time::timeout(timeout.saturating_sub(SUSPECT_AFTER), call) => answer.ok(),
                () = Box::pin(self.leader_changed(region)) => None,
            },
        };
        let count = |outcome: &str| METRICS.requests.with_label_values(&[Q::NAME, outcome]).inc();
        match answer {
            Some(Ok(mut answer)) => {
                let took = began.elapsed().as_secs_f64();
                METRICS
                    .request_seconds
                    .with_label_values(&[Q::NAME])
                    .observe(took);
                match Q::take_region_error(&mut answer) {
                    Some(e) => {
                        count("region_error");
                        Err(RequestFailure::Region(e))
                    }
                    None => {
                        count("ok");
                        Ok(answer)
                    }
                }
            }
            Some(Err(status)) => {
                count("failed");
                if is_connect_error(&status) {
                    let problem = format!(
                        "region {}: store {} at {} cannot be reached: {}",
                        region.id,
                        link.id,
                        link.address,
                        text(&status)
                    );
                    return Err(RequestFailure::NotSent(Error::Unavailable(problem)));
                }
                tracing::debug!(method = Q::NAME, address = link.address, %status, "a gRPC call to a store failed");
                Err(RequestFailure::Call(status))
            }
            None => {
                count("failed");
                let waited = began.elapsed().min(timeout).as_millis();
                let silence = format!("no response to {} within {waited} ms", Q::NAME);
                Err(RequestFailure::Call(Status::deadline_exceeded(silence)))
            }
        }
    }

    /// Handles a failed request by updating the caches and backing off. Returns an error if the request must
    /// not be retried.
    pub(crate) async fn react(
        &self,
        region: &Region,
        failure: &RequestFailure,
        backoff: &mut Backoff,
    ) -> Result<()> {
        self.check_open()?;
        let store_id = region.leader.store_id;
        let reaction = plan(failure, store_id);
        if reaction.forget_store {
            self.links.forget(failure.store(store_id));
        }
        match reaction.cached {
            RegionCacheUpdate::Keep => {}
            RegionCacheUpdate::Forget => self.regions.forget(region),
            RegionCacheUpdate::Leader(leader) => self.regions.set_leader(region, leader),
            RegionCacheUpdate::Current(regions) => {
                self.regions.forget(region);
                self.regions.learn_current(regions, store_id);
            }
        }
        match reaction.next {
            RetryDecision::Fail(Error::DiskFull(why)) => Err(Error::DiskFull(format!(
                "region {} on store {store_id}: {why}",
                region.id
            ))),
            RetryDecision::Fail(error) => Err(error),
            RetryDecision::Retry { pause, least } => {
                let error = failure.error(store_id, region.id);
                backoff.wait_at_least(pause, least, reaction.reason, error).await
            }
        }
    }

    /// Sends a request to the region that contains `key`, with retries. Sets `unknown` if a failed attempt
    /// may nevertheless have been executed.
    pub(crate) async fn by_key_noting<Q: RegionRequest>(
        &self,
        key: &[u8],
        request: &Q,
        backoff: &mut Backoff,
        unknown: &mut bool,
    ) -> Result<Q::Response> {
        loop {
            let region = self.regions.locate(key, backoff).await?;
            let mut request = request.clone();
            if *unknown {
                let mut context = request.take_context();
                context.is_retry_request = true;
                request.set_context(context);
            }
            match self.send(&region, request, self.options.call_timeout).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => {
                    *unknown |= failure.outcome_unknown();
                    self.react(&region, &failure, backoff).await?;
                }
            }
        }
    }

    pub(crate) async fn by_key<Q: RegionRequest>(
        &self,
        key: &[u8],
        request: &Q,
        backoff: &mut Backoff,
    ) -> Result<Q::Response> {
        self.by_key_noting(key, request, backoff, &mut false).await
    }

    /// Groups the keys into batches by region and sends one request per batch, several concurrently. `make`
    /// builds the request. `take` receives the batch and its response, backs off if necessary, and returns
    /// the keys to retry.
    pub(crate) async fn by_keys<Q, M, T, Fut>(
        &self,
        keys: Vec<Bytes>,
        batch_bytes: usize,
        backoff: &mut Backoff,
        make: M,
        take: T,
    ) -> Result<()>
    where
        Q: RegionRequest,
        M: Fn(&[Bytes]) -> Q,
        T: FnMut(Vec<Bytes>, Q::Response) -> Fut,
        Fut: Future<Output = Result<Vec<Bytes>>>,
    {
        let of = |key: &Bytes| (key.clone(), key.len() + 32);
        self.by_items(keys, of, batch_bytes, backoff, make, take).await
    }

    /// Like `by_keys`, but for arbitrary items. `of` returns an item's key and its size in bytes.
    pub(crate) async fn by_items<I, Q, M, T, Fut>(
        &self,
        items: Vec<I>,
        of: impl Fn(&I) -> (Bytes, usize),
        mut batch_bytes: usize,
        backoff: &mut Backoff,
        make: M,
        mut take: T,
    ) -> Result<()>
    where
        Q: RegionRequest,
        M: Fn(&[I]) -> Q,
        T: FnMut(Vec<I>, Q::Response) -> Fut,
        Fut: Future<Output = Result<Vec<I>>>,
    {
        let mut queue: VecDeque<RegionBatch<I>> =
            self.regions.group(items, &of, batch_bytes, backoff).await?.into();
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < self.options.concurrency.max(1)
                && let Some(batch) = queue.pop_front()
            {
                let request = make(&batch.items);
                running.push(async move {
                    let sent = self.send(&batch.region, request, self.options.call_timeout).await;
                    (batch, sent)
                });
            }
            let Some((batch, sent)) = running.next().await else {
                return Ok(());
            };
            let again = match sent {
                Ok(answer) => take(batch.items, answer).await?,
                Err(failure) => {
                    self.react(&batch.region, &failure, backoff).await?;
                    if failure.answer_too_large() {
                        batch_bytes = (batch_bytes / 2).max(1);
                    }
                    batch.items
                }
            };
            if !again.is_empty() {
                let batches = self.regions.group(again, &of, batch_bytes, backoff).await?;
                queue.extend(batches);
            }
        }
    }
}
