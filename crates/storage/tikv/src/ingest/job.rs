//! One ingest job, which loads sorted pairs into the regions that contain them. For each region, the job
//! writes SST files on every store that has a peer (`Write`), and the leader then ingests the files with a
//! single Raft log entry (`MultiIngest`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use futures::stream;
use ilmenite_base::rng;
use ilmenite_proto::errorpb;
use ilmenite_proto::import_sstpb::{
    MultiIngestRequest, Pair, Range, SstMeta, WriteBatch, WriteRequest, write_request::Chunk,
};
use ilmenite_proto::kvrpcpb::Context;
use ilmenite_proto::metapb::Peer;
use ilmenite_proto::pairs::Pairs;
use ilmenite_store::{Error, KeyRange, Result, StallCallback, Timestamp, key_successor};
use tonic::{Request, Status};

use crate::backoff::{Backoff, BackoffReason};
use crate::cluster::Cluster;
use crate::key;
use crate::metrics::METRICS;
use crate::region::Region;
use crate::request::RequestClass;
use crate::retry_policy::RequestFailure;

/// The timeout for writing one SST file. A store that exceeds it is treated as unreachable.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);
const INGEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit for retrying the ingest of one buffer of pairs. It is long because stores can have write
/// stalls.
pub(super) const JOB_TIME: Duration = Duration::from_secs(180);
/// The maximum number of ingest attempts with the same SST files before the files are written again.
const MAX_INGEST_ATTEMPTS: u32 = 20;
/// The size from which the first pairs for a region are worth a region of their own.
const MIN_PLACED_BYTES: usize = 4 << 20;

/// The region that received the last pairs, and the number of bytes ingested into it since it was last split.
#[derive(Default, Clone, Copy)]
pub(crate) struct IngestPlacement {
    region_id: u64,
    bytes: usize,
}

/// The pairs of one write message. There is at least one pair, and every pair has only a key and a value.
pub(super) type PairChunk = Pairs<Pair>;

/// The position of a pair in an ingest job, as the index of its write message and its byte offset within that
/// message.
pub(super) type PairPosition = (usize, usize);

pub(super) struct IngestJob {
    pub cluster: Arc<Cluster>,
    pub pieces: Vec<PairChunk>,
    pub ts: Timestamp,
    pub stall_callback: Option<StallCallback>,
}

pub(super) async fn run(
    cluster: Arc<Cluster>,
    pieces: Vec<PairChunk>,
    ts: Timestamp,
    range_end: Bytes,
    mut placed: IngestPlacement,
    stall_callback: Option<StallCallback>,
) -> Result<IngestPlacement> {
    let job = IngestJob {
        cluster,
        pieces,
        ts,
        stall_callback,
    };
    let mut backoff = Backoff::new("ingest", JOB_TIME);
    let (mut at, mut placed_at) = ((0, 0), None);
    while at.0 < job.pieces.len() {
        job.cluster.check_open()?;
        job.cluster.check_may_ingest(ts).await?;
        let first = job.key(at);
        let mut region = job.cluster.regions.locate(&first, &mut backoff).await?;
        let is_full =
            placed.region_id == region.id && placed.bytes >= job.cluster.options.ingest_region_bytes;
        let starts_region = placed.region_id != region.id
            && placed_at != Some(at)
            && job.bytes_between(at, job.up_to(at, &region)) >= MIN_PLACED_BYTES;
        if is_full || starts_region {
            (placed, placed_at) = (IngestPlacement::default(), Some(at));
            let range = KeyRange::new(first.clone(), key::least_end(&region.end, &range_end));
            let pairs = job
                .between(at, job.up_to(at, &region))
                .iter()
                .map(PairChunk::len)
                .sum();
            job.cluster.place(&range, ts, pairs).await;
            region = job.cluster.regions.locate(&first, &mut backoff).await?;
        }
        let end = job.up_to(at, &region);
        if let Err(failure) = job.bring_in(&region, at, end, &mut backoff).await? {
            job.cluster.react(&region, &failure, &mut backoff).await?;
            continue;
        }
        if placed.region_id != region.id {
            placed = IngestPlacement {
                region_id: region.id,
                bytes: 0,
            };
        }
        placed.bytes += job.bytes_between(at, end);
        at = end;
        // Reset the retry budget after each region that succeeds.
        backoff = Backoff::new("ingest", JOB_TIME);
    }
    Ok(placed)
}

impl IngestJob {
    /// Makes one attempt to ingest the pairs in `from..end`, which all belong to `region`. Uses SST files, or
    /// the Raft log if a follower's store is unreachable. A [`RequestFailure`] is retryable, but an [`Error`]
    /// is not.
    async fn bring_in(
        &self,
        region: &Region,
        from: PairPosition,
        end: PairPosition,
        backoff: &mut Backoff,
    ) -> Result<std::result::Result<(), RequestFailure>> {
        let (links, leader) = (&self.cluster.links, region.leader.store_id);
        let store = match links.absent(region.followers()) {
            Some(store) => store,
            None => {
                let Err(failure) = self.ingest(region, from, end, backoff).await else {
                    self.report_stall(None);
                    return Ok(Ok(()));
                };
                self.report_stall(Some(&failure.error(leader, region.id)));
                // If a follower's store has been unreachable for long enough, write through the Raft log now
                // instead of in the next attempt. After a long backoff, the next attempt would try the
                // unreachable store again.
                match failure.unreachable_follower(leader) {
                    Some(store) if links.missed(store) => store,
                    _ => return Ok(Err(failure)),
                }
            }
        };
        let away = Error::Unavailable(format!(
            "store {store} is unreachable; ingesting into region {} through the Raft log, which is slower",
            region.id
        ));
        tracing::warn!("{away}");
        self.report_stall(Some(&away));
        self.write_to_log(from, end).await.map(Ok)
    }

    /// Reports the error that is delaying the ingest to the caller's callback. `None` means that the ingest
    /// is progressing again.
    fn report_stall(&self, hindrance: Option<&Error>) {
        if let Some(stall_callback) = &self.stall_callback {
            stall_callback(hindrance);
        }
    }

    pub(super) fn pair(&self, (piece, mut byte): PairPosition) -> (&[u8], &[u8]) {
        self.pieces[piece].next_plain(&mut byte).unwrap_or_default()
    }

    pub(super) fn key(&self, at: PairPosition) -> Bytes {
        Bytes::copy_from_slice(self.pair(at).0)
    }

    pub(super) fn bytes(&self, at: PairPosition) -> usize {
        let (key, value) = self.pair(at);
        key.len() + value.len()
    }

    pub(super) fn next(&self, (piece, mut byte): PairPosition) -> PairPosition {
        self.pieces[piece].next_plain(&mut byte);
        match byte < self.pieces[piece].plain_bytes() {
            true => (piece, byte),
            false => (piece + 1, 0),
        }
    }

    /// Returns the position after the last pair that belongs to `region`. The pair at `at` must belong to the
    /// region.
    fn up_to(&self, at: PairPosition, region: &Region) -> PairPosition {
        let ends_within = |piece: &PairChunk| piece.last_plain().is_some_and(|(key, _)| region.contains(key));
        let mut end = at.max((at.0 + self.pieces[at.0..].partition_point(ends_within), 0));
        while end.0 < self.pieces.len() && region.contains(self.pair(end).0) {
            end = self.next(end);
        }
        end
    }

    fn bytes_between(&self, from: PairPosition, end: PairPosition) -> usize {
        self.between(from, end).iter().map(PairChunk::plain_bytes).sum()
    }

    fn between(&self, from: PairPosition, end: PairPosition) -> Vec<PairChunk> {
        let part = |nth: usize| {
            let piece = &self.pieces[nth];
            piece.part(from.max((nth, 0)).1..end.min((nth, piece.plain_bytes())).1)
        };
        (from.0..end.0 + usize::from(end.1 > 0)).map(part).collect()
    }

    async fn ingest(
        &self,
        region: &Region,
        from: PairPosition,
        end: PairPosition,
        backoff: &mut Backoff,
    ) -> std::result::Result<(), RequestFailure> {
        let uuid = uuid::Builder::from_random_bytes(rng::bytes()).into_uuid();
        let uuid = Bytes::copy_from_slice(uuid.as_bytes());
        let pieces = self.between(from, end);
        let (last, _) = pieces.last().and_then(PairChunk::last_plain).unwrap_or_default();
        let meta = SstMeta {
            uuid,
            range: Some(Range {
                start: key::encode(&self.key(from)),
                end: key::encode(last),
            }),
            region_id: region.id,
            region_epoch: Some(region.epoch),
            ..SstMeta::default()
        };
        let peers = region.peers.iter().filter(|peer| !peer.is_witness);
        let writes = peers.map(|peer| async {
            let written = self.write(*peer, meta.clone(), pieces.clone()).await;
            if written.is_ok() {
                self.cluster.links.answered(peer.store_id);
            }
            let metas = written.map_err(|failure| RequestFailure::Peer {
                store_id: peer.store_id,
                failure: Box::new(failure),
            })?;
            Ok::<_, RequestFailure>((peer.store_id, metas))
        });
        let written = try_join_all(writes).await?;
        let leader = region.leader.store_id;
        let Some((_, metas)) = written.into_iter().find(|(store_id, _)| *store_id == leader) else {
            let text = format!(
                "region {} has no peer on store {leader}, which was cached as its leader",
                region.id
            );
            return Err(RequestFailure::NotSent(Error::Unavailable(text)));
        };
        let range = KeyRange::new(self.key(from), key_successor(last));
        self.cluster
            .resolve_under(range, self.ts)
            .await
            .map_err(RequestFailure::NotSent)?;
        // Writing the files can take minutes.
        self.cluster
            .check_may_ingest(self.ts)
            .await
            .map_err(RequestFailure::NotSent)?;
        self.take_in(region, metas, backoff).await
    }

    /// Writes the pairs into SST files on the peer's store.
    async fn write(
        &self,
        peer: Peer,
        meta: SstMeta,
        pieces: Vec<PairChunk>,
    ) -> std::result::Result<Vec<SstMeta>, RequestFailure> {
        let store_id = peer.store_id;
        let link = self
            .cluster
            .links
            .get(store_id)
            .await
            .map_err(RequestFailure::NotSent)?;
        let context = Context {
            peer: Some(peer),
            ..self.cluster.of_build()
        };
        let commit_ts = self.ts.0;
        let batches = pieces
            .into_iter()
            .map(move |pairs| Chunk::Batch(WriteBatch { commit_ts, pairs }));
        let chunks = std::iter::once(Chunk::Meta(meta)).chain(batches);
        let messages = stream::iter(chunks.map(move |chunk| WriteRequest {
            chunk: Some(chunk),
            context: Some(context.clone()),
        }));
        let mut client = link.import();
        let answer = tokio::time::timeout(WRITE_TIMEOUT, client.write(Request::new(messages))).await;
        let answer = match answer {
            Err(_) => Err(Status::deadline_exceeded(format!(
                "no response to Write within {} s",
                WRITE_TIMEOUT.as_secs()
            ))),
            Ok(answer) => answer,
        };
        count("Write", answer.is_ok());
        let answer = answer
            .map_err(|status| RequestFailure::of_import(status, store_id))?
            .into_inner();
        match answer.error {
            None if answer.metas.is_empty() => {
                let text = format!("store {store_id} did not write any SST file");
                Err(RequestFailure::Region(Box::new(errorpb::Error {
                    message: text,
                    ..errorpb::Error::default()
                })))
            }
            None => Ok(answer.metas),
            Some(e) => Err(RequestFailure::Region(e.store_error.unwrap_or_else(|| {
                Box::new(errorpb::Error {
                    message: e.message,
                    ..errorpb::Error::default()
                })
            }))),
        }
    }

    async fn take_in(
        &self,
        region: &Region,
        metas: Vec<SstMeta>,
        backoff: &mut Backoff,
    ) -> std::result::Result<(), RequestFailure> {
        let leader = region.leader.store_id;
        let link = self
            .cluster
            .links
            .get(leader)
            .await
            .map_err(RequestFailure::NotSent)?;
        // The slot is retained during a backoff, so that a busy store slows all of this node's ingests.
        let _slot = link.slot(RequestClass::Ingest).await;
        for _ in 0..MAX_INGEST_ATTEMPTS {
            let mut request = Request::new(MultiIngestRequest {
                context: Some(Context {
                    region_id: region.id,
                    region_epoch: Some(region.epoch),
                    peer: Some(region.leader),
                    ..self.cluster.of_build()
                }),
                ssts: metas.clone(),
            });
            request.set_timeout(INGEST_TIMEOUT);
            let mut client = link.import();
            let answer = tokio::time::timeout(INGEST_TIMEOUT, client.multi_ingest(request)).await;
            let answer = answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("MultiIngest timed out")));
            count("MultiIngest", answer.is_ok());
            let answer = answer.map_err(|status| RequestFailure::of_import(status, leader))?;
            let failure = match answer.into_inner().error {
                None => return Ok(()),
                Some(e) => RequestFailure::Region(e),
            };
            // After a busy or not-ready error, the SST files and the region are unchanged, so the same files
            // can be ingested again.
            let RequestFailure::Region(e) = &failure else {
                return Err(failure);
            };
            let least = match (&e.server_is_busy, &e.read_index_not_ready) {
                (Some(busy), _) => Duration::from_millis(busy.backoff_ms.min(5000)),
                (None, Some(_)) => Duration::ZERO,
                (None, None) => return Err(failure),
            };
            let last = failure.error(leader, region.id);
            self.report_stall(Some(&last));
            let waited = backoff
                .wait_at_least(BackoffReason::Busy, least, "server_is_busy", last)
                .await;
            if waited.is_err() {
                // The retry budget is exhausted. The caller uses the same budget, so it will not retry this
                // failure either.
                return Err(failure);
            }
        }
        Err(RequestFailure::Region(Box::new(errorpb::Error {
            message: "the region's leader is too busy to ingest SST files".into(),
            ..errorpb::Error::default()
        })))
    }
}

fn count(method: &str, ok: bool) {
    let outcome = if ok { "ok" } else { "failed" };
    METRICS.requests.with_label_values(&[method, outcome]).inc();
}
