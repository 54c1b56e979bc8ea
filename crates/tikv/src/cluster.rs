//! Requests to whichever store leads the region of a key, made again while that may help.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use ilmenite_proto::kvrpcpb;
use ilmenite_store::{Error, Result, Timestamp};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::{Request, Status};

use crate::backoff::Backoff;
use crate::channel::{Dialer, is_connect_error, text};
use crate::leader_change::SUSPECT_AFTER;
use crate::links::Links;
use crate::metrics::METRICS;
use crate::options::TikvOptions;
use crate::outcome::Outcomes;
use crate::pd::Pd;
use crate::reaction::{Cached, Failure, Next, plan};
use crate::region::{Batch, Region, RegionCache};
use crate::request::{OF_BUILDS, RegionRequest};

/// Clean-ups and second phases that run on by themselves; beyond these, whoever wants one more does it itself.
const BACKGROUND_TASKS: usize = 256;

/// What everything of the engine shares.
pub(crate) struct Cluster {
    pub options: Arc<TikvOptions>,
    pub pd: Arc<Pd>,
    pub regions: RegionCache,
    pub links: Links,
    /// Outcomes of transactions whose locks were met.
    pub outcomes: Outcomes,
    /// Fires when the store closes: the background ends.
    pub stop: CancellationToken,
    pub background: TaskTracker,
    background_room: Arc<Semaphore>,
}

impl Cluster {
    pub(crate) fn new(pd: Pd, dialer: Dialer, options: Arc<TikvOptions>) -> Self {
        let pd = Arc::new(pd);
        Cluster {
            regions: RegionCache::new(pd.clone()),
            links: Links::new(pd.clone(), dialer, options.clone()),
            outcomes: Outcomes::default(),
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

    /// By what a request says that it is of a build.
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

    /// A budget of tries for one operation.
    pub(crate) fn backoff(&self, what: &'static str) -> Backoff {
        Backoff::new(what, self.options.retry_time)
    }

    /// Runs `work` in the background, or at once when there is too much of it already.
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

    /// One try, without a retry. `timeout`: for the answer.
    pub(crate) async fn send<Q: RegionRequest>(
        &self,
        region: &Region,
        mut request: Q,
        timeout: Duration,
    ) -> std::result::Result<Q::Response, Failure> {
        let link = self
            .links
            .get(region.leader.store_id)
            .await
            .map_err(Failure::NotSent)?;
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
            is_retry_request: given.is_retry_request,
            not_fill_cache: given.not_fill_cache,
            ..own
        });
        let _room = match tokio::time::timeout(timeout, link.room.acquire()).await {
            Ok(Ok(room)) => room,
            _ => {
                let full = format!(
                    "region {}: store {} has too many requests under way",
                    region.id, link.id
                );
                return Err(Failure::NotSent(Error::Unavailable(full)));
            }
        };
        let mut call = Request::new(request);
        call.set_timeout(timeout);
        let began = Instant::now();
        let mut call = pin!(Q::call(link.tikv(is_of_build), call));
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
            Some(Ok(answer)) => {
                let took = began.elapsed().as_secs_f64();
                METRICS
                    .request_seconds
                    .with_label_values(&[Q::NAME])
                    .observe(took);
                let mut answer = answer.into_inner();
                match Q::take_region_error(&mut answer) {
                    Some(e) => {
                        count("region_error");
                        Err(Failure::Region(e))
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
                    return Err(Failure::NotSent(Error::Unavailable(problem)));
                }
                tracing::debug!(method = Q::NAME, address = link.address, %status, "a call failed");
                Err(Failure::Call(status))
            }
            None => {
                count("failed");
                let waited = began.elapsed().min(timeout).as_millis();
                let silence = format!("no answer to {} within {waited} ms", Q::NAME);
                Err(Failure::Call(Status::deadline_exceeded(silence)))
            }
        }
    }

    /// Corrects the caches and waits; an error when the request is not to be made again.
    pub(crate) async fn react(
        &self,
        region: &Region,
        failure: &Failure,
        backoff: &mut Backoff,
    ) -> Result<()> {
        self.check_open()?;
        let store_id = region.leader.store_id;
        let reaction = plan(failure, store_id);
        if reaction.forget_store {
            self.links.forget(failure.store(store_id));
        }
        match reaction.cached {
            Cached::Keep => {}
            Cached::Forget => self.regions.forget(region),
            Cached::Leader(leader) => self.regions.set_leader(region, leader),
            Cached::Current(regions) => {
                self.regions.forget(region);
                self.regions.learn_current(regions, store_id);
            }
        }
        match reaction.next {
            Next::Fail(Error::DiskFull(why)) => Err(Error::DiskFull(format!(
                "region {} on store {store_id}: {why}",
                region.id
            ))),
            Next::Fail(error) => Err(error),
            Next::Retry { pause, least } => {
                let error = failure.error(store_id, region.id);
                backoff.wait_at_least(pause, least, reaction.reason, error).await
            }
        }
    }

    /// A request about one key. `unknown` is set when a try may have been carried out without our knowing.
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

    /// One request to each batch of keys, several at a time; `make` builds it, `take` gets the batch back with its
    /// answer and returns what of it is to be done again (after having waited, if it must).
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

    /// `by_keys`, of items that have a key and a size.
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
        let mut queue: VecDeque<Batch<I>> =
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
