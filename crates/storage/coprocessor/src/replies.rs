//! Reads the replies to a request, and scans every part that the store did not evaluate.

use std::collections::VecDeque;

use ilmenite_store::{
    CoprocessorRequest, CoprocessorStream, Error, KeyRange, KvBatch, Result, Scan, ScanOptions, StoreRef,
    Timestamp,
};
use prost::Message;

use crate::tipb;

/// The message in a reply.
pub(crate) trait Response: Message + Default {
    fn failure(&self) -> Option<&tipb::Error> {
        None
    }
}

impl Response for tipb::SelectResponse {
    fn failure(&self) -> Option<&tipb::Error> {
        self.error.as_ref()
    }
}

impl Response for tipb::ChecksumResponse {}

/// The next part of a request's result.
pub(crate) enum Part<M> {
    /// The store evaluated the part. `bytes` is the size of the reply.
    Evaluated { response: M, bytes: usize },
    /// The caller's batch holds the part's stored pairs.
    Scanned,
}

pub(crate) struct Replies {
    store: StoreRef,
    ts: Timestamp,
    scan_options: ScanOptions,
    /// The request, until the first call of `next` sends it.
    unsent: Option<CoprocessorRequest>,
    stream: Option<Box<dyn CoprocessorStream>>,
    /// The ranges that must be scanned before the next reply, in scan order.
    unevaluated: VecDeque<KeyRange>,
    scan: Option<Box<dyn Scan>>,
}

impl Replies {
    pub(crate) fn new(store: &StoreRef, request: CoprocessorRequest) -> Replies {
        Replies {
            store: store.clone(),
            ts: request.ts,
            scan_options: ScanOptions {
                reverse: request.reverse,
                bypass_cache: request.bypass_cache,
                ..ScanOptions::default()
            },
            unsent: Some(request),
            stream: None,
            unevaluated: VecDeque::new(),
            scan: None,
        }
    }

    pub(crate) async fn next<M: Response>(&mut self, batch: &mut KvBatch) -> Result<Option<Part<M>>> {
        if let Some(request) = self.unsent.take() {
            match self.store.coprocessor() {
                Some(coprocessor) => self.stream = Some(coprocessor.send(request)?),
                None if request.reverse => self.unevaluated.extend(request.ranges.into_iter().rev()),
                None => self.unevaluated.extend(request.ranges),
            }
        }
        loop {
            if let Some(scan) = &mut self.scan {
                if scan.next_batch(batch).await? {
                    // Yield to other tasks on this thread, because an in-process scan never waits.
                    tokio::task::yield_now().await;
                    return Ok(Some(Part::Scanned));
                }
                self.scan = None;
            }
            if let Some(range) = self.unevaluated.pop_front() {
                self.scan = Some(self.store.scan(range, self.ts, self.scan_options)?);
                continue;
            }
            let Some(stream) = &mut self.stream else {
                return Ok(None);
            };
            let Some(reply) = stream.next().await? else {
                return Ok(None);
            };
            if let Some(data) = reply.data {
                let bytes = data.len();
                let response = M::decode(data).map_err(malformed)?;
                let Some(failure) = response.failure() else {
                    return Ok(Some(Part::Evaluated { response, bytes }));
                };
                tracing::warn!(
                    code = failure.code,
                    error = failure.msg,
                    "the coprocessor failed to evaluate a request; scanning the rows instead"
                );
            }
            self.unevaluated = reply.ranges.into();
        }
    }
}

/// Returns the error for a reply that does not match its request.
pub(crate) fn malformed(error: impl std::fmt::Display) -> Error {
    Error::Io(format!(
        "cannot decode the result of a coprocessor request: {error}"
    ))
}
