//! Range scans, region by region. The next response is prefetched while the current response is returned in
//! batches. A throttled index build does not prefetch, because reading is most of its work.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::background;
use ilmenite_boxed_async::boxed_async;
use ilmenite_proto::kvrpcpb::{self, KvPair, LockInfo, ScanRequest};
use ilmenite_proto::pairs::Pairs;
use ilmenite_store::{Error, KeyRange, KvBatch, Result, Scan, ScanOptions, Timestamp, key_successor};
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::Cluster;
use crate::key;
use crate::key_error::to_error;
use crate::metrics::METRICS;
use crate::resolve::ReadView;

const MAX_PAIRS: usize = 64 << 10;
/// The maximum growth factor of the pair limit between requests. Growth is limited because later pairs may be
/// larger.
const GROWTH: usize = 4;
/// The maximum requested size of a batch.
const MAX_BATCH_BYTES: usize = 8 << 20;
/// An unthrottled index build fetches `BUILD_BATCHES` batches per request, up to `BUILD_ANSWER_BYTES`. Each
/// request wakes several threads on both ends, which costs about as much as transferring one batch.
const BUILD_BATCHES: usize = 8;
const BUILD_ANSWER_BYTES: usize = 1 << 20;

/// Returns the size of the responses to request for a reader of batches of `batch_bytes`.
pub(crate) fn answer_bytes(batch_bytes: usize, bypasses_cache: bool) -> usize {
    match bypasses_cache && background::is_background_thread() && !background::is_throttled() {
        true => batch_bytes.max(BUILD_ANSWER_BYTES.min(batch_bytes.saturating_mul(BUILD_BATCHES))),
        false => batch_bytes,
    }
}

/// The position and state of a scan between two requests.
struct Cursor {
    cluster: Arc<Cluster>,
    ts: Timestamp,
    options: ScanOptions,
    /// The part of the range that has not been read yet.
    range: KeyRange,
    remaining: usize,
    /// The estimated size of a pair in bytes, or 0 before any pair has been read.
    pair_bytes: usize,
    /// The number of pairs asked for in the previous request.
    last_pairs: usize,
    view: ReadView,
    ended: bool,
}

pub(crate) struct TikvScan {
    state: State,
    /// The number of responses received so far. Prefetching starts after the second response.
    answers: usize,
    /// The latest response. `given_bytes` is the offset up to which it has been returned to the caller.
    answer: Pairs<KvPair>,
    given_bytes: usize,
    batch_bytes: usize,
}

enum State {
    Idle(Box<Cursor>),
    Ahead(AbortOnDropHandle<Result<(Box<Cursor>, Pairs<KvPair>)>>),
    Failed(Error),
}

impl TikvScan {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        range: KeyRange,
        ts: Timestamp,
        options: ScanOptions,
        view: ReadView,
    ) -> Self {
        TikvScan {
            state: State::Idle(Box::new(Cursor {
                cluster,
                ts,
                options,
                ended: range.is_empty() || options.limit == 0,
                range,
                remaining: options.limit,
                pair_bytes: 0,
                last_pairs: options.first_pairs.max(1),
                view,
            })),
            answers: 0,
            answer: Pairs::default(),
            given_bytes: 0,
            // Only scans that bypass the block cache (index builds and consistency checks) return a response
            // in several batches. Other callers may stop after one batch and would then have to fetch the
            // rest of the response again.
            batch_bytes: match options.bypass_cache {
                true => options.batch_bytes.max(1),
                false => usize::MAX,
            },
        }
    }

    /// Returns the pairs of the next response, or no pairs at the end of the scan.
    async fn next_answer(&mut self) -> Result<Pairs<KvPair>> {
        let gone = || State::Failed(Error::Cancelled);
        let fetched = match std::mem::replace(&mut self.state, gone()) {
            State::Failed(error) => {
                self.state = State::Failed(error.clone());
                return Err(error);
            }
            State::Idle(cursor) => cursor.fetch().await,
            State::Ahead(mut task) => (&mut task).await.unwrap_or_else(|e| {
                Err(Error::Bug(format!(
                    "the scan prefetch task ended unexpectedly: {e}"
                )))
            }),
        };
        let (cursor, pairs) = match fetched {
            Ok(fetched) => fetched,
            Err(error) => {
                self.state = State::Failed(error.clone());
                return Err(error);
            }
        };
        self.answers += 1;
        self.state = if cursor.ended || self.answers < 2 || background::is_throttled() {
            State::Idle(cursor)
        } else {
            State::Ahead(AbortOnDropHandle::new(tokio::spawn(cursor.fetch())))
        };
        Ok(pairs)
    }
}

#[boxed_async]
impl Scan for TikvScan {
    async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool> {
        batch.clear();
        if self.answer.is_empty() {
            self.answer = self.next_answer().await?;
        }
        while batch.bytes() < self.batch_bytes
            && let Some((key, value)) = self.answer.next_plain(&mut self.given_bytes)
        {
            batch.push(key, value);
        }
        if self.given_bytes == self.answer.plain_bytes() {
            (self.answer, self.given_bytes) = Default::default();
        }
        Ok(!batch.is_empty())
    }
}

impl Cursor {
    /// Returns the next pairs in scan order, or no pairs at the end of the scan.
    async fn fetch(mut self: Box<Self>) -> Result<(Box<Self>, Pairs<KvPair>)> {
        let mut pairs = Pairs::default();
        while pairs.is_empty() && !self.ended {
            pairs = self.fetch_some().await?;
        }
        Ok((self, pairs))
    }

    fn wanted_bytes(&self) -> usize {
        answer_bytes(
            self.options.batch_bytes.min(MAX_BATCH_BYTES),
            self.options.bypass_cache,
        )
    }

    fn wanted_pairs(&self) -> usize {
        let wanted = match self.pair_bytes {
            0 => self.options.first_pairs,
            bytes => self.wanted_bytes() / bytes,
        };
        let most = self.last_pairs.saturating_mul(GROWTH).clamp(1, MAX_PAIRS);
        wanted.clamp(1, most).min(self.remaining)
    }

    /// Fetches pairs from one region. An empty result does not mean that the scan has ended.
    async fn fetch_some(&mut self) -> Result<Pairs<KvPair>> {
        let cluster = self.cluster.clone();
        let mut backoff = cluster.backoff("scan");
        let reverse = self.options.reverse;
        loop {
            let region = if reverse {
                cluster
                    .regions
                    .locate_before(&self.range.end, &mut backoff)
                    .await?
            } else {
                cluster.regions.locate(&self.range.start, &mut backoff).await?
            };
            let (from, to) = if reverse {
                let from = key::least_end(&self.range.end, &region.end);
                // In a reverse scan, TiKV interprets an empty upper bound as the smallest key, so send an
                // explicit maximum.
                let from = if from.is_empty() {
                    Bytes::from_static(&key::BEYOND_ALL)
                } else {
                    from
                };
                (from, self.range.start.clone().max(region.start.clone()))
            } else {
                (
                    self.range.start.clone(),
                    key::least_end(&self.range.end, &region.end),
                )
            };
            let limit = self.wanted_pairs();
            let seen = self.view.context();
            let context = match self.options.bypass_cache {
                // Only index builds and consistency checks bypass the store's block cache, so mark such a
                // scan as background work.
                true => kvrpcpb::Context {
                    not_fill_cache: true,
                    resolved_locks: seen.resolved_locks,
                    committed_locks: seen.committed_locks,
                    ..cluster.of_build()
                },
                false => seen,
            };
            let request = ScanRequest {
                context: Some(context),
                start_key: from,
                end_key: to.clone(),
                limit: limit as u32,
                version: self.ts.0,
                key_only: self.options.key_only,
                reverse,
            };
            let answer = match cluster.send(&region, request, cluster.options.call_timeout).await {
                Ok(answer) => answer,
                Err(failure) => {
                    if failure.answer_too_large() && limit > 1 {
                        self.last_pairs = limit / GROWTH / 4;
                    }
                    cluster.react(&region, &failure, &mut backoff).await?;
                    continue;
                }
            };
            if let Some(e) = answer.error {
                let Some(lock) = e.locked else {
                    return Err(to_error(*e, self.ts));
                };
                cluster
                    .meet_for_read(vec![lock], self.ts, &mut self.view, &mut backoff)
                    .await?;
                continue;
            }
            let bytes = answer.pairs.plain_bytes() as u64;
            METRICS
                .received_bytes
                .with_label_values(&["KvScan"])
                .inc_by(bytes);
            self.last_pairs = limit;
            let full = answer.pairs.len() >= limit;
            let mut pairs = answer.pairs;
            let locks = cut_at_lock(&mut pairs, self.ts)?;
            if pairs.is_empty() && !locks.is_empty() {
                cluster
                    .meet_for_read(locks, self.ts, &mut self.view, &mut backoff)
                    .await?;
                continue;
            }
            self.advance(&pairs, full || !locks.is_empty(), to);
            return Ok(pairs);
        }
    }

    /// Moves the cursor past `pairs`. `more` means that the region may hold further pairs; otherwise the
    /// region has been read up to `to`.
    fn advance(&mut self, pairs: &Pairs<KvPair>, more: bool, to: Bytes) {
        let reverse = self.options.reverse;
        if let Some((last, _)) = pairs.last_plain() {
            self.pair_bytes = pairs.plain_bytes() / pairs.len();
            self.remaining -= pairs.len().min(self.remaining);
            if more {
                if reverse {
                    self.range.end = Bytes::copy_from_slice(last);
                } else {
                    self.range.start = key_successor(last);
                }
            }
        }
        if !more {
            // An empty `to` is the end of the key space, or its start in a reverse scan.
            let all_read = if reverse {
                to <= self.range.start
            } else {
                to.is_empty() || (!self.range.end.is_empty() && to >= self.range.end)
            };
            self.ended |= all_read;
            if reverse {
                self.range.end = to;
            } else {
                self.range.start = to;
            }
        }
        self.ended |= self.remaining == 0 || self.range.is_empty();
    }
}

/// Truncates `pairs` at the first locked key and returns the locks found from there on.
fn cut_at_lock(pairs: &mut Pairs<KvPair>, ts: Timestamp) -> Result<Vec<LockInfo>> {
    let mut locks = Vec::new();
    for pair in pairs.take_rest() {
        if let Some(e) = pair.error {
            match e.locked {
                Some(lock) => locks.push(lock),
                None => return Err(to_error(*e, ts)),
            }
        }
    }
    Ok(locks)
}
