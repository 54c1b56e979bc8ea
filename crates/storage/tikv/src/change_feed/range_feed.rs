//! The task that follows one key range across its regions and stores.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use ilmenite_proto::cdcpb::event::{Event as EventBody, LogType};
use ilmenite_proto::cdcpb::{self, ChangeDataEvent, ChangeDataRequest, Event, ExtraOp, change_data_request};
use ilmenite_store::{ChangeFeedRequest, Error, KeyRange, Result, Timestamp};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_stream::StreamMap;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::cover::{Cover, Registration};
use super::rows::{CommittedChange, Prewrites};
use crate::channel::text;
use crate::cluster::Cluster;
use crate::gc::Gc;
use crate::key;
use crate::region::Region;

/// The TiCDC version whose protocol features this client expects.
const PROTOCOL_VERSION: &str = "8.5.0";
/// The maximum number of registrations whose initial scans are unfinished.
const MAX_SCANS: usize = 32;
/// The maximum size of the cached prewrites of one range.
const PREWRITE_BYTES: usize = 16 << 20;
/// The limits of the pause before gaps are registered again. It grows with the duration of the failure.
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// The time without progress after which a region's locks are examined. TiKV advances once a second.
const STALL_TIME: Duration = Duration::from_secs(2);
/// The maximum number of regions whose locks are examined concurrently.
const MAX_LOCK_CHECKS: usize = 32;

/// The changes that a range's task has received, and the range's resolved timestamp after them.
pub(super) struct RangeUpdate {
    pub range_index: usize,
    pub changes: Vec<CommittedChange>,
    pub resolved: Timestamp,
}

pub(super) struct RangeFeed {
    cluster: Arc<Cluster>,
    gc: Arc<Gc>,
    range_index: usize,
    range: KeyRange,
    excludes: fn(&[u8]) -> bool,
    cover: Cover,
    /// The two directions of the stream to each store, by store ID. A stream's last item is an error.
    requests: BTreeMap<u64, mpsc::Sender<ChangeDataRequest>>,
    events: StreamMap<u64, BoxStream<'static, Result<ChangeDataEvent, Status>>>,
    last_request_id: u64,
    /// The number of unfinished initial scans, and the size of all cached prewrites.
    scans: usize,
    prewrite_bytes: usize,
    /// The time at which to register the gaps.
    register_at: Option<Instant>,
    /// The time of the first failure since a registration last succeeded.
    failing_since: Option<Instant>,
    /// The resolved timestamp that was last reported.
    resolved: Timestamp,
    /// Whether an initial scan has finished since the GC safe point was last fetched.
    has_new_scan: bool,
    lock_checks: JoinSet<()>,
    check_locks_at: Instant,
}

/// Returns the longest prefix that all keys of the range have.
fn common_prefix(range: &KeyRange) -> &[u8] {
    let same = range.start.iter().zip(&range.end).take_while(|(a, b)| a == b);
    &range.start[..same.count()]
}

impl RangeFeed {
    pub(super) fn new(
        cluster: Arc<Cluster>,
        gc: Arc<Gc>,
        request: &ChangeFeedRequest,
        range_index: usize,
    ) -> Self {
        let range = request.ranges[range_index].clone();
        RangeFeed {
            cluster,
            gc,
            range_index,
            cover: Cover::new(&range, request.after),
            range,
            excludes: request.excludes,
            requests: BTreeMap::new(),
            events: StreamMap::new(),
            last_request_id: 0,
            scans: 0,
            prewrite_bytes: 0,
            register_at: Some(Instant::now()),
            failing_since: None,
            resolved: request.after,
            has_new_scan: false,
            lock_checks: JoinSet::new(),
            check_locks_at: Instant::now(),
        }
    }

    /// Sends updates until the receiver is dropped or the feed fails.
    pub(super) async fn run(mut self, updates: mpsc::Sender<Result<RangeUpdate>>) {
        loop {
            let update = self.next_update().await;
            let has_failed = update.is_err();
            if updates.send(update).await.is_err() || has_failed {
                return;
            }
        }
    }

    async fn next_update(&mut self) -> Result<RangeUpdate> {
        loop {
            self.cluster.check_open()?;
            if self.register_at.take_if(|at| *at <= Instant::now()).is_some() {
                self.register_gaps().await?;
            }
            if self.check_locks_at <= Instant::now() {
                self.check_locks();
            }
            let wake_at = self
                .check_locks_at
                .min(self.register_at.unwrap_or(self.check_locks_at));
            let (store_id, message) = tokio::select! {
                Some(next) = self.events.next() => next,
                () = sleep_until(wake_at) => continue,
            };
            let message = match message {
                Ok(message) => message,
                Err(status) => {
                    self.end_stream(store_id, &status)?;
                    continue;
                }
            };
            let mut changes = Vec::new();
            for event in message.events {
                self.apply(store_id, event, &mut changes)?;
            }
            let before = self.resolved;
            if let Some(resolved) = message.resolved_ts {
                self.advance(store_id, &resolved).await?;
            }
            if !changes.is_empty() || self.resolved > before {
                return Ok(RangeUpdate {
                    range_index: self.range_index,
                    changes,
                    resolved: self.resolved,
                });
            }
        }
    }

    async fn register_gaps(&mut self) -> Result<()> {
        let mut last = None;
        while self.scans < MAX_SCANS
            && let Some(start) = self.cover.gap_after(last.as_ref())
        {
            let mut backoff = self.cluster.backoff("opening a change feed");
            let region = self.cluster.regions.locate(&start, &mut backoff).await?;
            last = Some(start);
            let range = KeyRange {
                start: (&region.start).max(&self.range.start).clone(),
                end: key::least_end(&region.end, &self.range.end),
            };
            if self.cover.conflicts(region.id, &range) {
                self.cluster.regions.forget(&region);
                self.retry(format!("region {} overlaps an earlier region", region.id))?;
            } else if (self.excludes)(common_prefix(&range)) && self.cover.extends_beyond(&range) {
                self.cover.fill(&range);
            } else if let Err(error) = self.register(region.clone(), range).await {
                self.cluster.regions.forget(&region);
                self.retry(error.to_string())?;
            }
        }
        Ok(())
    }

    async fn register(&mut self, region: Arc<Region>, range: KeyRange) -> Result<()> {
        let store_id = region.leader.store_id;
        let requests = match self.requests.get(&store_id) {
            Some(requests) => requests.clone(),
            None => self.open_stream(store_id).await?,
        };
        let full = |_| Error::Unavailable(format!("store {store_id} does not accept registrations"));
        let slot = requests.try_reserve().map_err(full)?;
        let resolved = self.cover.fill(&range);
        self.last_request_id += 1;
        slot.send(ChangeDataRequest {
            header: Some(cdcpb::Header {
                cluster_id: self.cluster.pd.cluster_id(),
                ticdc_version: PROTOCOL_VERSION.into(),
            }),
            region_id: region.id,
            region_epoch: Some(region.epoch),
            checkpoint_ts: resolved.0,
            start_key: key::encode_start(&range.start),
            end_key: key::encode_end(&range.end),
            request_id: self.last_request_id,
            extra_op: ExtraOp::ReadOldValue.into(),
            request: Some(change_data_request::Request::Register(
                change_data_request::Register {},
            )),
        });
        self.scans += 1;
        self.cover.register(Registration {
            range,
            region,
            request_id: self.last_request_id,
            resolved,
            checked: Instant::now(),
            is_initialized: false,
            prewrites: Prewrites::default(),
        });
        Ok(())
    }

    /// Opens the stream to a store. The call starts when its events are first polled, because TiKV sends the
    /// response headers only with its first event.
    async fn open_stream(&mut self, store_id: u64) -> Result<mpsc::Sender<ChangeDataRequest>> {
        let mut client = self.cluster.links.change_feed(store_id).await?;
        let (requests, receiver) = mpsc::channel(MAX_SCANS);
        let call = async move {
            let response = client.event_feed(ReceiverStream::new(receiver)).await;
            response.map(tonic::Response::into_inner)
        };
        let ended = stream::iter([Err(Status::unavailable("the store ended the stream"))]);
        let events = stream::once(call).try_flatten().chain(ended);
        self.events.insert(store_id, events.boxed());
        self.requests.insert(store_id, requests.clone());
        Ok(requests)
    }

    fn end_stream(&mut self, store_id: u64, status: &Status) -> Result<()> {
        self.events.remove(&store_id);
        self.requests.remove(&store_id);
        let on_store = self
            .cover
            .registrations()
            .filter(|of| of.region.leader.store_id == store_id);
        let region_ids: Vec<u64> = on_store.map(|of| of.region.id).collect();
        if region_ids.is_empty() {
            return Ok(());
        }
        for region_id in region_ids {
            self.end_registration(region_id);
        }
        self.cluster.links.forget(store_id);
        self.retry(format!("store {store_id}: {}", text(status)))
    }

    fn end_registration(&mut self, region_id: u64) {
        if let Some(ended) = self.cover.end(region_id) {
            self.scans -= usize::from(!ended.is_initialized);
            self.prewrite_bytes -= ended.prewrites.bytes();
            self.cluster.regions.forget(&ended.region);
        }
    }

    /// Schedules the registration of the gaps, or fails if registrations have been failing for too long.
    fn retry(&mut self, reason: String) -> Result<()> {
        let failing = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        if failing > self.cluster.options.retry_time {
            return Err(Error::Unavailable(format!(
                "the change feed has been failing for {} s: {reason}",
                failing.as_secs()
            )));
        }
        tracing::debug!(reason, "a change feed registers again");
        let pause = (failing / 4).clamp(MIN_PAUSE, MAX_PAUSE);
        self.register_at.get_or_insert(Instant::now() + pause);
        Ok(())
    }

    fn apply(&mut self, store_id: u64, event: Event, changes: &mut Vec<CommittedChange>) -> Result<()> {
        let registration = self.cover.registration(store_id, event.region_id);
        let Some(registration) = registration.filter(|of| of.request_id == event.request_id) else {
            return Ok(());
        };
        let rows = match event.event {
            Some(EventBody::Entries(rows)) => rows.entries,
            Some(EventBody::Error(error)) => {
                let region = registration.region.clone();
                return self.react(&region, error);
            }
            None => return Ok(()),
        };
        for row in rows {
            if row.r#type() == LogType::Initialized && !registration.is_initialized {
                registration.is_initialized = true;
                registration.checked = Instant::now();
                self.scans -= 1;
                self.has_new_scan = true;
                self.failing_since = None;
                self.register_at.get_or_insert_with(Instant::now);
            } else if registration.range.contains(&row.key) && !(self.excludes)(&row.key) {
                // The initial scan can send a prewrite after its commit, which would stay cached for ever.
                let has_room = registration.is_initialized && self.prewrite_bytes < PREWRITE_BYTES;
                self.prewrite_bytes -= registration.prewrites.bytes();
                changes.extend(registration.prewrites.apply(row, has_room)?);
                self.prewrite_bytes += registration.prewrites.bytes();
            }
        }
        Ok(())
    }

    /// Handles the error with which a store has ended a registration.
    fn react(&mut self, region: &Region, error: cdcpb::Error) -> Result<()> {
        let store_id = region.leader.store_id;
        let reason = format!("region {} on store {store_id}: {}", region.id, describe(&error));
        if error.compatibility.is_some() || error.cluster_id_mismatch.is_some() {
            return Err(Error::Invalid(format!(
                "a store refuses the change feed: {reason}"
            )));
        }
        self.end_registration(region.id);
        if let Some(changed) = error.epoch_not_match {
            self.cluster
                .regions
                .learn_current(changed.current_regions, store_id);
        }
        self.retry(reason)
    }

    async fn advance(&mut self, store_id: u64, resolved: &cdcpb::ResolvedTs) -> Result<()> {
        let ts = Timestamp(resolved.ts);
        for region_id in &resolved.regions {
            let registration = self.cover.registration(store_id, *region_id);
            if let Some(registration) = registration.filter(|of| of.is_initialized && of.resolved < ts) {
                registration.resolved = ts;
                registration.checked = Instant::now();
            }
        }
        let resolved = self.cover.resolved();
        // A store scans below the GC safe point without an error, and sends whatever versions are left.
        if resolved > self.resolved && std::mem::take(&mut self.has_new_scan) {
            self.gc.refresh().await?;
            self.gc.check_readable(self.resolved)?;
        }
        self.resolved = self.resolved.max(resolved);
        Ok(())
    }

    /// Starts resolving the abandoned locks of the regions whose resolved timestamps have stopped.
    fn check_locks(&mut self) {
        while self.lock_checks.try_join_next().is_some() {}
        let now = Instant::now();
        self.check_locks_at = now + STALL_TIME / 2;
        let registrations = self.cover.registrations();
        let mut stalled: Vec<_> = registrations
            .filter(|of| of.is_initialized && of.checked + STALL_TIME <= now)
            .collect();
        stalled.sort_unstable_by_key(|of| of.checked);
        for registration in stalled.into_iter().take(MAX_LOCK_CHECKS - self.lock_checks.len()) {
            registration.checked = now;
            let (range, resolved) = (registration.range.clone(), registration.resolved);
            let cluster = self.cluster.clone();
            self.lock_checks.spawn(async move {
                if let Err(error) = cluster.resolve_abandoned(range, resolved).await {
                    tracing::warn!(%error, "cannot resolve the locks that stop a change feed");
                }
            });
        }
    }
}

fn describe(error: &cdcpb::Error) -> &'static str {
    if error.compatibility.is_some() {
        "the store requires a newer client"
    } else if error.cluster_id_mismatch.is_some() {
        "the store belongs to another cluster"
    } else if error.server_is_busy.is_some() || error.congested.is_some() {
        "the store is overloaded"
    } else if error.duplicate_request.is_some() {
        "the region is already registered"
    } else {
        "the region or its leader has changed"
    }
}
