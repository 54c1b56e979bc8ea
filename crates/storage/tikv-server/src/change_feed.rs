//! The `ChangeData` service, which streams the commits of registered regions as TiKV does.
//!
//! Each stream has one task. In every round, the task reads a part of one registration's initial scan, sends
//! the commits since the last round once no crash can take them back, and then sends resolved timestamps.
//!
//! The service differs from TiKV's in three ways. It sends a PREWRITE row only together with its COMMIT row,
//! and so sends no ROLLBACK. Its initial scan reports `commit_ts - 1` as the start timestamp, because
//! versions do not store theirs. It sends resolved timestamps after every commit, not once a second.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use ilmenite_embedded::{CommitWatch, CommittedKeys, StoredVersion, VersionScan};
use ilmenite_proto::cdcpb::change_data_server::ChangeData;
use ilmenite_proto::cdcpb::event::row::OpType;
use ilmenite_proto::cdcpb::event::{Entries, Event as EventBody, LogType, Row};
use ilmenite_proto::cdcpb::{self, ChangeDataEvent, ChangeDataRequest, Event, ExtraOp, ResolvedTs};
use ilmenite_proto::errorpb;
use ilmenite_proto::kvrpcpb::Context;
use ilmenite_store::{Error, KeyRange, Result, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::cluster::Cluster;
use crate::keys;

/// The bits of `txn_source` that mark a transaction as a backfill, which change feeds omit.
pub(crate) const BACKFILL_SOURCES: u64 = 0xff00;
/// The interval of resolved timestamps while nothing is committed.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum pause between two rounds, in which commits accumulate.
const ROUND_PAUSE: Duration = Duration::from_millis(2);
/// The size from which the collected rows are sent.
const MESSAGE_BYTES: usize = 1 << 20;
const ROW_OVERHEAD_BYTES: usize = 64;
const QUEUED_MESSAGES: usize = 2;

pub(crate) struct ChangeDataService {
    pub cluster: Arc<Cluster>,
    pub stopped: watch::Receiver<bool>,
}

#[tonic::async_trait]
impl ChangeData for ChangeDataService {
    type EventFeedStream = ReceiverStream<Result<ChangeDataEvent, Status>>;

    async fn event_feed(
        &self,
        request: Request<Streaming<ChangeDataRequest>>,
    ) -> Result<Response<Self::EventFeedStream>, Status> {
        let (messages, receiver) = mpsc::channel(QUEUED_MESSAGES);
        let mut stream = FeedStream {
            watch: self.cluster.store.watch_commits(),
            cluster: self.cluster.clone(),
            registrations: BTreeMap::new(),
            scans: VecDeque::new(),
            messages: messages.clone(),
            events: Vec::new(),
            event_bytes: 0,
        };
        let mut stopped = self.stopped.clone();
        tokio::spawn(async move {
            let stopping = stopped.wait_for(|stopped| *stopped).map(drop);
            tokio::select! {
                () = messages.closed() => {}
                () = stopping => {}
                Err(error) = stream.run(request.into_inner()) => {
                    // The client may have gone in the meantime.
                    let _ = messages.send(Err(Status::unavailable(error.to_string()))).await;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

/// The identity of a registration in its events.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RegistrationId {
    region_id: u64,
    request_id: u64,
}

struct Registration {
    id: RegistrationId,
    /// The region's epoch and leader at the time of the registration.
    context: Context,
    range: KeyRange,
    wants_old_values: bool,
    checkpoint: Timestamp,
    /// The last resolved timestamp that was sent, or `None` during the initial scan.
    resolved: Option<Timestamp>,
    scan: Option<VersionScan>,
}

struct FeedStream {
    cluster: Arc<Cluster>,
    watch: CommitWatch,
    /// The registrations, which do not overlap, by start key.
    registrations: BTreeMap<Bytes, Registration>,
    /// The start keys of the registrations that wait for their initial scans.
    scans: VecDeque<Bytes>,
    messages: mpsc::Sender<Result<ChangeDataEvent, Status>>,
    /// The events of the next message.
    events: Vec<Event>,
    event_bytes: usize,
}

fn region_error(error: errorpb::Error, region_id: u64) -> cdcpb::Error {
    let is_known = error.not_leader.is_some() || error.epoch_not_match.is_some();
    cdcpb::Error {
        region_not_found: (!is_known).then_some(errorpb::RegionNotFound { region_id }),
        not_leader: error.not_leader,
        epoch_not_match: error.epoch_not_match,
        ..Default::default()
    }
}

impl FeedStream {
    /// Serves the stream until it fails. A client that stops sending requests still receives events.
    async fn run(&mut self, mut requests: Streaming<ChangeDataRequest>) -> Result<()> {
        // Initial scans also find the commits from before the subscription.
        self.watch.flush().await?;
        self.watch.sync().await?;
        self.watch.shipped().await;
        let mut has_requests = true;
        loop {
            let is_scanning = !self.scans.is_empty();
            tokio::select! {
                biased;
                request = requests.message(), if has_requests => match request {
                    Ok(Some(request)) => self.register(&request)?,
                    Ok(None) => has_requests = false,
                    Err(_) => return Err(Error::Cancelled),
                },
                () = std::future::ready(()), if is_scanning => {}
                () = self.watch.changed() => {}
                () = tokio::time::sleep(IDLE_INTERVAL) => {}
            }
            let overhead = self.round().await?;
            if self.scans.is_empty() {
                // Finding the oldest locks visits all of them. Keep that to a small share of the CPU.
                tokio::time::sleep(ROUND_PAUSE.max(overhead * 10).min(IDLE_INTERVAL * 10)).await;
            }
        }
    }

    fn register(&mut self, request: &ChangeDataRequest) -> Result<()> {
        let bound = |key: &[u8]| {
            keys::decode(key)
                .ok_or_else(|| Error::Invalid("a bound of the range is not an encoded key".into()))
        };
        let range = KeyRange::new(bound(&request.start_key)?, bound(&request.end_key)?);
        if request.request.is_none() {
            return Err(Error::Invalid(
                "the change feed supports only registrations".into(),
            ));
        }
        let id = RegistrationId {
            region_id: request.region_id,
            request_id: request.request_id,
        };
        self.end_outdated();
        match self.admit(request, id, &range) {
            Ok(registration) => {
                let start = registration.range.start.clone();
                self.scans.push_back(start.clone());
                self.registrations.insert(start, registration);
            }
            Err(error) => self.push(id, EventBody::Error(*error)),
        }
        Ok(())
    }

    fn admit(
        &self,
        request: &ChangeDataRequest,
        id: RegistrationId,
        range: &KeyRange,
    ) -> Result<Registration, Box<cdcpb::Error>> {
        let (regions, region_id) = (&self.cluster.regions, id.region_id);
        let cluster_id = request.header.as_ref().map_or(0, |header| header.cluster_id);
        if cluster_id != self.cluster.cluster_id {
            return Err(Box::new(cdcpb::Error {
                cluster_id_mismatch: Some(cdcpb::ClusterIdMismatch {
                    current: self.cluster.cluster_id,
                    request: cluster_id,
                }),
                ..Default::default()
            }));
        }
        if self
            .registrations
            .values()
            .any(|other| other.id.region_id == region_id)
        {
            return Err(Box::new(cdcpb::Error {
                duplicate_request: Some(cdcpb::DuplicateRequest { region_id }),
                ..Default::default()
            }));
        }
        // All stores of this process have one address, so the request is taken to be for the leader.
        let context = Context {
            region_id,
            region_epoch: request.region_epoch,
            peer: regions.get(region_id).map(|region| region.leader),
            ..Default::default()
        };
        let region = regions.check(Some(&context), false);
        let region = region.map_err(|error| region_error(*error, region_id))?;
        let range = region.clip(range);
        if range.is_empty() || self.registrations.contains_key(&range.start) {
            return Err(Box::new(region_error(regions.epoch_error(region_id), region_id)));
        }
        Ok(Registration {
            id,
            context,
            range,
            wants_old_values: request.extra_op() == ExtraOp::ReadOldValue,
            checkpoint: Timestamp(request.checkpoint_ts),
            resolved: None,
            scan: None,
        })
    }

    /// Ends the registrations for which `error_of` returns an error.
    fn end_where(&mut self, error_of: impl Fn(&Registration) -> Option<cdcpb::Error>) {
        let ended = self.registrations.iter();
        let ended = ended.filter_map(|(start, of)| Some((start.clone(), of.id, error_of(of)?)));
        for (start, id, error) in ended.collect::<Vec<_>>() {
            self.registrations.remove(&start);
            self.scans.retain(|other| *other != start);
            self.push(id, EventBody::Error(error));
        }
    }

    /// Ends the registrations whose regions were split or merged, or have a new leader.
    fn end_outdated(&mut self) {
        let cluster = self.cluster.clone();
        self.end_where(|of| {
            let error = cluster.regions.check(Some(&of.context), false).err()?;
            Some(region_error(*error, of.id.region_id))
        });
    }

    /// Sends the news. Returns the time that the round spent on other things than rows.
    async fn round(&mut self) -> Result<Duration> {
        let began = Instant::now();
        self.end_outdated();
        let resolved = self
            .watch
            .resolved(self.registrations.values().map(|of| &of.range))?;
        let overhead = began.elapsed();
        let scanned = self.scan().await?;
        if scanned.as_ref().is_some_and(|versions| !versions.is_empty()) {
            self.watch.flush().await?;
        }
        let queued = self.watch.take();
        if queued.needs_sync {
            self.watch.sync().await?;
        }
        if queued.is_incomplete || !queued.commits.is_empty() {
            self.watch.shipped().await;
        }
        if queued.is_incomplete {
            self.end_where(|of| {
                let region_id = of.id.region_id;
                Some(cdcpb::Error {
                    congested: Some(cdcpb::Congested { region_id }),
                    ..Default::default()
                })
            });
        }
        for commit in &queued.commits {
            self.send_commit(commit).await?;
        }
        self.send_scanned(scanned).await?;
        self.send_events().await?;
        self.send_resolved(resolved).await?;
        Ok(overhead)
    }

    /// Returns the next versions of the first initial scan, or `None` if that scan has ended.
    async fn scan(&mut self) -> Result<Option<Vec<StoredVersion>>> {
        let Some(registration) = self
            .scans
            .front()
            .and_then(|start| self.registrations.get_mut(start))
        else {
            return Ok(None);
        };
        let scan = match &mut registration.scan {
            Some(scan) => scan,
            unopened => unopened.insert(self.watch.scan(&registration.range, registration.checkpoint)?),
        };
        scan.next_batch().await
    }

    async fn send_scanned(&mut self, scanned: Option<Vec<StoredVersion>>) -> Result<()> {
        let Some(registration) = self
            .scans
            .front()
            .and_then(|start| self.registrations.get_mut(start))
        else {
            return Ok(());
        };
        let (id, wants_old_values) = (registration.id, registration.wants_old_values);
        let Some(versions) = scanned else {
            (registration.scan, registration.resolved) = (None, Some(Timestamp::ZERO));
            self.scans.pop_front();
            let initialized = Row {
                r#type: LogType::Initialized.into(),
                ..Row::default()
            };
            return self.push_row(id, initialized).await;
        };
        for version in versions {
            if let Some(mut row) = self.committed_row(&version.key, version.commit_ts, wants_old_values)? {
                row.start_ts = row.commit_ts - u64::from(!version.is_ingested);
                self.push_row(id, row).await?;
            }
        }
        Ok(())
    }

    async fn send_commit(&mut self, commit: &CommittedKeys) -> Result<()> {
        if commit.is_two_phase && self.watch.is_ingested(commit.commit_ts)? {
            return Ok(());
        }
        for (key, _) in commit.keys.iter() {
            let key = keys::own(key);
            let before = self.registrations.range::<Bytes, _>(..=&key).next_back();
            let Some((_, registration)) = before.filter(|(_, of)| of.range.contains(&key)) else {
                continue;
            };
            let id = registration.id;
            let Some(mut row) = self.committed_row(&key, commit.commit_ts, registration.wants_old_values)?
            else {
                // TiKV sends an empty row for a key that was only locked.
                self.push_row(id, Row::default()).await?;
                continue;
            };
            row.start_ts = commit.start_ts.0;
            if commit.is_two_phase {
                let prewrite = Row {
                    r#type: LogType::Prewrite.into(),
                    commit_ts: 0,
                    key,
                    value: std::mem::take(&mut row.value),
                    old_value: std::mem::take(&mut row.old_value),
                    ..row
                };
                self.push_row(id, prewrite).await?;
                row.r#type = LogType::Commit.into();
            }
            self.push_row(id, row).await?;
        }
        Ok(())
    }

    /// Returns the row for a version, without its start timestamp, or `None` if the key was only locked.
    fn committed_row(&self, key: &Bytes, commit_ts: Timestamp, wants_old_value: bool) -> Result<Option<Row>> {
        Ok(self.watch.change(key, commit_ts)?.map(|change| Row {
            start_ts: 0,
            commit_ts: commit_ts.0,
            r#type: LogType::Committed.into(),
            op_type: change.new.as_ref().map_or(OpType::Delete, |_| OpType::Put).into(),
            key: change.key,
            value: change.new.unwrap_or_default(),
            old_value: change.old.filter(|_| wants_old_value).unwrap_or_default(),
        }))
    }

    /// Sends the resolved timestamps that have advanced. `resolved` has one for each registration.
    async fn send_resolved(&mut self, resolved: Vec<Timestamp>) -> Result<()> {
        let mut regions: BTreeMap<Timestamp, Vec<u64>> = BTreeMap::new();
        for (registration, ts) in self.registrations.values_mut().zip(resolved) {
            if registration.resolved.is_some_and(|sent| sent < ts) {
                registration.resolved = Some(ts);
                regions.entry(ts).or_default().push(registration.id.region_id);
            }
        }
        for (ts, regions) in regions {
            self.send(Vec::new(), Some(ResolvedTs { regions, ts: ts.0 }))
                .await?;
        }
        Ok(())
    }

    fn push(&mut self, id: RegistrationId, body: EventBody) {
        self.events.push(Event {
            region_id: id.region_id,
            request_id: id.request_id,
            event: Some(body),
        });
    }

    async fn push_row(&mut self, id: RegistrationId, row: Row) -> Result<()> {
        self.event_bytes += row.key.len() + row.value.len() + row.old_value.len() + ROW_OVERHEAD_BYTES;
        let last = self.events.last_mut();
        let last = last.filter(|event| (event.region_id, event.request_id) == (id.region_id, id.request_id));
        match last.and_then(|event| event.event.as_mut()) {
            Some(EventBody::Entries(rows)) => rows.entries.push(row),
            _ => self.push(id, EventBody::Entries(Entries { entries: vec![row] })),
        }
        if self.event_bytes >= MESSAGE_BYTES {
            self.send_events().await?;
        }
        Ok(())
    }

    async fn send_events(&mut self) -> Result<()> {
        self.event_bytes = 0;
        let events = std::mem::take(&mut self.events);
        if events.is_empty() {
            return Ok(());
        }
        self.send(events, None).await
    }

    async fn send(&mut self, events: Vec<Event>, resolved_ts: Option<ResolvedTs>) -> Result<()> {
        let sent = self
            .messages
            .send(Ok(ChangeDataEvent { events, resolved_ts }))
            .await;
        sent.map_err(|_| Error::Cancelled)
    }
}
