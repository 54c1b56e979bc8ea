//! The optional interface through which a remote engine evaluates requests next to the data.
//!
//! Requests and results are opaque here. The `coprocessor` crate encodes and decodes them, and the engine
//! only routes them, splits them by region, and retries them.

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;

use crate::{KeyRange, Result, Timestamp};

/// The type of a request's message. The numbers are those of TiKV's protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CoprocessorKind {
    /// A scan, with optional operators on top of it.
    Dag = 103,
    Checksum = 105,
}

#[derive(Debug, Clone)]
pub struct CoprocessorRequest {
    pub kind: CoprocessorKind,
    pub data: Bytes,
    /// The ranges to read. They must be ascending, disjoint and bounded.
    pub ranges: Vec<KeyRange>,
    pub ts: Timestamp,
    /// Whether `data` describes a reverse scan. The replies then come in descending key order.
    pub reverse: bool,
    /// The size of the replies, or `None` for one reply per region.
    pub paging: Option<Paging>,
    /// The maximum number of requests that run ahead of the caller. With zero, a request is sent only when
    /// the caller waits for its reply.
    pub prefetch: usize,
    /// Whether this is background work that should not fill the store's cache.
    pub bypass_cache: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct Paging {
    /// The number of rows in the first reply, when their size is still unknown.
    pub first_rows: u64,
    /// The approximate size of later replies.
    pub bytes: usize,
}

/// The result for a part of a request. Every key of the request belongs to exactly one reply.
#[derive(Debug, Clone)]
pub struct CoprocessorReply {
    /// The ranges that the reply covers, in scan order.
    pub ranges: Vec<KeyRange>,
    /// The encoded result, or `None` if the store could not produce one. The caller must then scan `ranges`.
    pub data: Option<Bytes>,
}

/// The replies to a request, in scan order. Dropping the stream cancels the requests in flight.
#[boxed_async]
pub trait CoprocessorStream: Send {
    async fn next(&mut self) -> Result<Option<CoprocessorReply>>;
}

impl KeyRange {
    /// Returns whether `end` is `start` plus one, as a big-endian number of the same length. TiKV's
    /// coprocessor reads such a range as the single key `start`, and misses the longer keys in it.
    pub fn ends_at_successor(&self) -> bool {
        let Some(at) = self.start.iter().rposition(|byte| *byte != 0xff) else {
            return false;
        };
        self.start.len() == self.end.len()
            && self.start[..at] == self.end[..at]
            && self.start[at] + 1 == self.end[at]
            && self.end[at + 1..].iter().all(|byte| *byte == 0)
    }
}

pub trait Coprocessor: Send + Sync {
    /// Starts a request. It reads the same versions as `Store::scan` at the request's timestamp.
    fn send(&self, request: CoprocessorRequest) -> Result<Box<dyn CoprocessorStream>>;
}
