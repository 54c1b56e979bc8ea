//! Detects the requests on which a real TiKV panics, so that a client that sends one fails its tests here too.
//!
//! This server could handle all of them, and normally only logs an error. In testing mode, it refuses the
//! request and all later ones, and panics when it is dropped.

use std::slice::from_ref;

use bytes::Bytes;
use ilmenite_proto::errorpb;
use ilmenite_proto::kvrpcpb::{Mutation, Op};
use ilmenite_store::{KeyRange, Timestamp};

use crate::cluster::Cluster;
use crate::convert::RegionResult;

/// The maximum number of locks that are checked before a rollback in a whole region.
const CHECKED_LOCKS: usize = 4096;

impl Cluster {
    /// Checks one of TiKV's assertions. `violation` describes a request that fails it.
    pub(crate) fn tikv_asserts(&self, holds: bool, violation: &'static str) -> RegionResult<()> {
        if holds {
            return Ok(());
        }
        tracing::error!("a real TiKV would panic on {violation}");
        if !self.options.testing {
            return Ok(());
        }
        self.failed_assertion.get_or_init(|| violation);
        Err(Box::new(errorpb::Error {
            message: format!("a real TiKV would panic on {violation}"),
            ..Default::default()
        }))
    }

    pub(crate) fn assert_operations(
        &self,
        mutations: &[Mutation],
        is_lock_request: bool,
    ) -> RegionResult<()> {
        let is_valid = |m: &Mutation| match m.op() {
            Op::PessimisticLock | Op::SharedPessimisticLock => is_lock_request,
            Op::Rollback => false,
            _ => !is_lock_request,
        };
        self.tikv_asserts(mutations.iter().all(is_valid), "a mutation of the wrong type")
    }

    /// Checks a rollback of the transaction's locks on `keys`, or of only those that have expired at `now`.
    pub(crate) fn assert_may_roll_back(
        &self,
        start_ts: Timestamp,
        keys: &[Bytes],
        now: Option<Timestamp>,
    ) -> RegionResult<()> {
        let is_relocked = |key: &Bytes| {
            // The request itself reports the errors of the engine.
            let locks = self
                .txns
                .locks(&KeyRange::point(key.to_vec()), start_ts, 1)
                .unwrap_or_default();
            let is_rolled_back = locks.iter().map(|info| &info.lock).any(|lock| {
                let end_ms = start_ts.millis().saturating_add(lock.ttl_ms);
                lock.start_ts == start_ts
                    && lock.for_update_ts == Timestamp::ZERO
                    && now.is_none_or(|now| end_ms < now.millis())
            });
            // Versions do not record their start timestamp. But only an ingest can lock a key again, and it
            // commits directly after its start timestamp.
            is_rolled_back
                && self
                    .txns
                    .versions(key)
                    .is_ok_and(|(_, versions)| versions.iter().any(|version| version.0 == start_ts.next()))
        };
        self.tikv_asserts(
            !keys.iter().any(is_relocked),
            "the rollback of a lock on a key that the same transaction has committed",
        )
    }

    pub(crate) fn assert_may_roll_back_range(
        &self,
        start_ts: Timestamp,
        range: &KeyRange,
    ) -> RegionResult<()> {
        let locks = self
            .txns
            .locks(range, start_ts, CHECKED_LOCKS)
            .unwrap_or_default();
        locks
            .iter()
            .try_for_each(|lock| self.assert_may_roll_back(start_ts, from_ref(&lock.key), None))
    }
}
