//! Fetches the pages of a coprocessor request for ranges that were in one region when they were assigned.
//!
//! A page's ranges are removed only when its reply has arrived. A retry therefore repeats exactly the keys
//! that have no result yet, and no row is counted twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ilmenite_proto::coprocessor::{Request, Response};
use ilmenite_proto::kvrpcpb::Context;
use ilmenite_store::{CoprocessorReply, CoprocessorRequest, Error, KeyRange, Result};
use tokio::time::Instant;
use tonic::Code;

use super::ranges::ScanRanges;
use crate::backoff::{Backoff, BackoffReason};
use crate::cluster::Cluster;
use crate::metrics::METRICS;
use crate::region::Region;
use crate::resolve::ReadView;
use crate::retry_policy::RequestFailure;

const MAX_PAGE_ROWS: u64 = 64 << 10;
/// The maximum growth factor of the page size between requests, because later rows may be larger.
const GROWTH: u64 = 4;
/// The time that a store may spend on one request, as a multiple of the retry time.
const DEADLINE_FACTOR: u32 = 3;
/// The number of locks after which a page is scanned instead. Each lock restarts the whole page.
const MAX_LOCKS: usize = 32;

/// The state that all cursors of a request share.
pub(super) struct SharedRequest {
    pub cluster: Arc<Cluster>,
    pub is_supported: Arc<AtomicBool>,
    /// The request, without its ranges.
    pub request: CoprocessorRequest,
}

pub(super) struct Cursor {
    shared: Arc<SharedRequest>,
    ranges: ScanRanges,
    /// The page size in rows, or zero without paging.
    pub page_rows: u64,
    view: ReadView,
}

/// Returns the region in which a scan continues, and the ranges for one request to it. There is at least one.
pub(super) async fn first_region(
    cluster: &Cluster,
    ranges: &ScanRanges,
    backoff: &mut Backoff,
) -> Result<(Arc<Region>, Vec<KeyRange>)> {
    let first = ranges.first();
    let first = first.ok_or_else(|| Error::Bug("a coprocessor request has no ranges left".into()))?;
    loop {
        let region = match ranges.reverse {
            true => cluster.regions.locate_before(&first.end, backoff).await?,
            false => cluster.regions.locate(&first.start, backoff).await?,
        };
        let parts = ranges.within(&region.start, &region.end);
        if !parts.is_empty() {
            return Ok((region, parts));
        }
        cluster.regions.forget(&region);
        let error = Error::Unavailable(format!("region {} does not contain the requested key", region.id));
        backoff
            .wait(BackoffReason::Region, "key_not_in_region", error)
            .await?;
    }
}

impl Cursor {
    pub(super) fn new(shared: Arc<SharedRequest>, ranges: ScanRanges, page_rows: u64) -> Cursor {
        Cursor {
            shared,
            ranges,
            page_rows,
            view: ReadView::default(),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.ranges.is_empty()
    }

    pub(super) async fn fetch(mut self: Box<Self>) -> Result<(Box<Self>, CoprocessorReply)> {
        let reply = self.fetch_page().await?;
        Ok((self, reply))
    }

    async fn fetch_page(&mut self) -> Result<CoprocessorReply> {
        let shared = self.shared.clone();
        let (cluster, options) = (&shared.cluster, &shared.cluster.options);
        let mut backoff = cluster.backoff("coprocessor request");
        let deadline = options.retry_time * DEADLINE_FACTOR;
        let (mut wasted, mut locks) = (Duration::ZERO, 0);
        loop {
            cluster.check_open()?;
            let (region, parts) = first_region(cluster, &self.ranges, &mut backoff).await?;
            let began = Instant::now();
            let request = self.request(&parts, deadline);
            let answer = cluster
                .send(&region, request, deadline + options.call_timeout)
                .await;
            // A request can scan a whole region, so repeating it might never succeed. Plain scans advance in
            // small steps and have a retry budget of their own.
            wasted += began.elapsed();
            let is_slow = wasted >= options.retry_time / 2;
            let reason = match answer {
                Ok(Response {
                    locked: Some(lock), ..
                }) if !is_slow && locks < MAX_LOCKS => {
                    locks += 1;
                    let ts = shared.request.ts;
                    cluster
                        .meet_for_read(vec![lock], ts, &mut self.view, &mut backoff)
                        .await?;
                    continue;
                }
                Ok(response) if response.locked.is_some() => "locks",
                Ok(response) if response.other_error.is_empty() => return self.accept(response, &parts),
                Ok(response) => {
                    tracing::warn!(
                        region = region.id,
                        error = response.other_error,
                        "the store rejected a coprocessor request; scanning the rows instead"
                    );
                    "rejected"
                }
                Err(RequestFailure::Call(status)) if status.code() == Code::Unimplemented => {
                    shared.is_supported.store(false, Ordering::Relaxed);
                    "unsupported"
                }
                Err(failure) if failure.answer_too_large() => "too_large",
                Err(_) if is_slow => "too_slow",
                Err(failure) => {
                    cluster.react(&region, &failure, &mut backoff).await?;
                    continue;
                }
            };
            METRICS.coprocessor_fallbacks.with_label_values(&[reason]).inc();
            return Ok(CoprocessorReply {
                ranges: self.ranges.take_through(&parts).into_vec(),
                data: None,
            });
        }
    }

    fn request(&self, parts: &[KeyRange], deadline: Duration) -> Request {
        let request = &self.shared.request;
        let seen = self.view.context();
        let context = Context {
            not_fill_cache: request.bypass_cache,
            max_execution_duration_ms: deadline.as_millis() as u64,
            resolved_locks: seen.resolved_locks,
            committed_locks: seen.committed_locks,
            ..match request.bypass_cache {
                true => self.shared.cluster.of_build(),
                false => Context::default(),
            }
        };
        Request {
            context: Some(context),
            tp: request.kind as i64,
            data: request.data.clone(),
            ranges: self.ranges.for_request(parts),
            start_ts: request.ts.0,
            paging_size: self.page_rows,
        }
    }

    /// Moves past the keys that the store has scanned, and chooses the size of the next page.
    fn accept(&mut self, response: Response, parts: &[KeyRange]) -> Result<CoprocessorReply> {
        let bytes = response.data.len() as u64;
        METRICS
            .received_bytes
            .with_label_values(&["Coprocessor"])
            .inc_by(bytes);
        let data = Some(response.data);
        let (Some(scanned), Some(paging)) = (response.range, self.shared.request.paging) else {
            let ranges = self.ranges.take_through(parts).into_vec();
            return Ok(CoprocessorReply { ranges, data });
        };
        let fitting_rows = self.page_rows.saturating_mul(paging.bytes as u64) / bytes.max(1);
        self.page_rows = fitting_rows.clamp(1, self.page_rows.saturating_mul(GROWTH).min(MAX_PAGE_ROWS));
        let (bound, is_within) = match self.ranges.reverse {
            true => (
                &scanned.start,
                parts.last().is_some_and(|last| last.start <= scanned.start),
            ),
            false => (
                &scanned.end,
                parts.last().is_some_and(|last| scanned.end <= last.end),
            ),
        };
        let ranges = self.ranges.take_until(bound);
        if ranges.is_empty() || !is_within {
            return Err(Error::Io(format!(
                "the store returned a coprocessor page for keys that were not requested: {:?}",
                KeyRange::new(scanned.start, scanned.end)
            )));
        }
        Ok(CoprocessorReply { ranges, data })
    }
}
