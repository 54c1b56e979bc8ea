//! The record of a connection's locks and unanswered requests. Its transactions reuse the record's buffers.

use std::sync::Arc;

use ahash::AHashSet;
use bytes::Bytes;
use ilmenite_store::{LockKind, Timestamp};
use tokio::time::Instant;

use super::listing::{Extent, RowLock};
use super::locked_keys::LockedKeyLog;
use super::locked_ranges::LockedRanges;

/// The maximum size of each buffer that an idle connection retains.
pub(super) const RETAINED_BYTES: usize = 4 << 10;

#[derive(Clone, Default)]
pub(super) struct LockRecord {
    pub connection_id: u64,
    pub is_open: bool,
    /// The latest transaction and its latest statement. They outlive the transaction, because the survivor of
    /// a deadlock can commit before the victim has built the report.
    pub start_ts: Timestamp,
    pub statement: Option<Arc<str>>,
    pub keys: LockedKeyLog,
    pub ranges: LockedRanges,
    /// One slot for each concurrent request. A slot without keys is free.
    pub requests: Vec<PendingRequest>,
}

/// A lock request that the store has not answered yet.
#[derive(Clone, Default)]
pub(super) struct PendingRequest {
    pub keys: Vec<Bytes>,
    pub kind: LockKind,
    pub waiting_since: Option<Instant>,
}

pub(super) fn kinds_conflict(one: LockKind, other: LockKind) -> bool {
    !(one.is_shared() && other.is_shared())
}

impl LockRecord {
    pub(super) fn new(connection_id: u64) -> Self {
        LockRecord {
            connection_id,
            ..LockRecord::default()
        }
    }

    pub(super) fn end_transaction(&mut self) {
        self.is_open = false;
        self.keys.clear();
        self.ranges.clear();
        self.statement.take_if(|text| text.len() > RETAINED_BYTES);
    }

    /// Records a request for at least one key, and returns its slot.
    pub(super) fn begin_request(&mut self, keys: &[Bytes], kind: LockKind) -> usize {
        let free = self.requests.iter().position(|request| request.keys.is_empty());
        let slot = free.unwrap_or_else(|| {
            self.requests.push(PendingRequest::default());
            self.requests.len() - 1
        });
        self.requests[slot].keys.extend_from_slice(keys);
        self.requests[slot].kind = kind;
        slot
    }

    /// Frees a request's slot. Returns the start of its wait, if it has waited.
    pub(super) fn end_request(&mut self, slot: usize, is_granted: bool) -> Option<Instant> {
        let request = &mut self.requests[slot];
        if is_granted {
            request
                .keys
                .iter()
                .for_each(|key| self.keys.add(key, request.kind));
        }
        request.keys.clear();
        request.keys.shrink_to(RETAINED_BYTES / size_of::<Bytes>());
        request.waiting_since.take()
    }

    /// Returns each key of the unanswered requests.
    pub(super) fn requested(&self) -> impl Iterator<Item = (&Bytes, LockKind)> {
        let requests = self.requests.iter();
        requests.flat_map(|request| request.keys.iter().map(|key| (key, request.kind)))
    }

    /// Returns the granted locks: first the ranges, and then the keys in locking order.
    pub(super) fn granted(&mut self) -> Vec<RowLock> {
        let connection_id = self.connection_id;
        let lock = |(key, extent, kind): (&[u8], Extent, LockKind)| RowLock {
            extent,
            ..RowLock::on_key(connection_id, key, kind)
        };
        self.ranges.list().chain(self.keys.list()).map(lock).collect()
    }

    /// Returns whether the transaction may hold or request one of `keys` in a mode that conflicts with
    /// `kind`.
    pub(super) fn may_block(&self, keys: &AHashSet<Bytes>, kind: LockKind) -> bool {
        let mut requested = self.requested();
        requested.any(|(key, own)| kinds_conflict(own, kind) && keys.contains(key))
            || self.keys.may_block(keys, kind)
    }
}
