//! Flushes a pipelined transaction's writes to TiKV.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_proto::kvrpcpb::{self, FlushRequest, Op};
use ilmenite_store::{Check, Error, Mutation, Result, Timestamp};

use super::{FlushState, primary_of};
use crate::backoff::Backoff;
use crate::commit::LockConflictWaiter;
use crate::key::check_mutation;
use crate::key_error::to_error;
use crate::lock::Engine;
use crate::region::Region;
use crate::registry::Txn;

/// The maximum size of one flush request.
const FLUSH_BYTES: usize = 256 << 10;

/// Converts a mutation to TiKV's form for a pipelined flush. Every key is checked for write conflicts, even a
/// key that the transaction had locked, because the first flush releases all pessimistic locks.
fn operation(m: Mutation) -> kvrpcpb::Mutation {
    let op = match (&m.value, m.check) {
        (Some(_), Check::MustNotExist) => Op::Insert,
        (Some(_), _) => Op::Put,
        // The transaction inserted the key and then deleted it.
        (None, Check::MustNotExist) => Op::CheckNotExists,
        (None, _) => Op::Del,
    };
    kvrpcpb::Mutation {
        op: op as i32,
        key: m.key,
        value: m.value.unwrap_or_default(),
        ..kvrpcpb::Mutation::default()
    }
}

fn size(m: &kvrpcpb::Mutation) -> usize {
    m.key.len() + m.value.len() + 32
}

impl Engine {
    /// Flushes the mutations to TiKV, overwriting the transaction's earlier flushes of the same keys. The
    /// caller must hold `txn.turn`, the mutex that serializes the transaction's requests.
    pub(crate) async fn flush(self: &Arc<Self>, txn: &Arc<Txn>, mutations: Vec<Mutation>) -> Result<()> {
        let mut bytes = 0;
        for m in &mutations {
            bytes += check_mutation(m)?;
        }
        let first = {
            let locks = txn.locks.lock();
            locks.check()?;
            locks.flushed.is_none()
        };
        if first {
            self.begin_flushing(txn).await?;
        }
        // Large flushes are slow, so allow one extra second per MiB.
        let limit = self.cluster.options.retry_time + Duration::from_secs(bytes as u64 >> 20);
        let mut backoff = Backoff::new("flush", limit);
        self.send_flush(txn, mutations.into_iter().map(operation).collect(), &mut backoff)
            .await
    }

    async fn begin_flushing(self: &Arc<Self>, txn: &Arc<Txn>) -> Result<()> {
        let mut backoff = self.cluster.backoff("first flush");
        let (keys, for_update_ts) = {
            let locks = txn.locks.lock();
            let keys: Vec<Bytes> = locks.keys.keys().cloned().collect();
            (keys, locks.greatest_for_update_ts())
        };
        if !keys.is_empty() {
            self.cluster
                .pessimistic_rollback(txn.start_ts.0, for_update_ts.0, keys.clone(), &mut backoff)
                .await?;
            self.registry.release(txn, &keys);
        }
        let primary = kvrpcpb::Mutation {
            op: Op::Lock as i32,
            key: primary_of(txn.start_ts),
            ..kvrpcpb::Mutation::default()
        };
        {
            let mut locks = txn.locks.lock();
            locks.primary = Some(primary.key.clone());
            locks.flushed = Some(FlushState::default());
        }
        // The primary lock must exist before any lock that points to it.
        self.send_flush(txn, vec![primary], &mut backoff).await?;
        self.start_heartbeat(txn);
        Ok(())
    }

    async fn send_flush(
        &self,
        txn: &Txn,
        mut left: Vec<kvrpcpb::Mutation>,
        backoff: &mut Backoff,
    ) -> Result<()> {
        let cluster = &self.cluster;
        let request = FlushRequest {
            primary_key: primary_of(txn.start_ts),
            start_ts: txn.start_ts.0,
            min_commit_ts: txn.start_ts.next().0,
            generation: self.begin_generation(txn, &left, backoff).await?,
            ..FlushRequest::default()
        };
        // Extend the lock wait by a full lock TTL, so that a lock left by a dead node can expire. Aborting a
        // large transaction because of such a lock would be too costly.
        let mut standoff = LockConflictWaiter::new(txn.start_ts, cluster.options.lock_ttl);
        while !left.is_empty() {
            let (mut again, mut locks, mut exists) = (Vec::new(), Vec::new(), None);
            let make = |mutations: &[kvrpcpb::Mutation]| FlushRequest {
                mutations: mutations.to_vec(),
                lock_ttl: self.ttl_ms(txn),
                ..request.clone()
            };
            let take = |mutations, answer: kvrpcpb::FlushResponse| {
                if !answer.errors.is_empty() {
                    again.extend::<Vec<_>>(mutations);
                }
                let mut failed = None;
                for e in answer.errors {
                    if let Some(lock) = e.locked {
                        locks.push(lock);
                    } else if e.already_exist.is_some() {
                        exists = Some(e);
                    } else {
                        failed = Some(to_error(e, txn.start_ts));
                    }
                }
                std::future::ready(failed.map_or(Ok(Vec::new()), Err))
            };
            let of = |m: &kvrpcpb::Mutation| (m.key.clone(), size(m));
            cluster
                .by_items(left, of, FLUSH_BYTES, backoff, make, take)
                .await?;
            if let Some(e) = exists
                && !self.write_over_deleted(txn.start_ts, &mut again).await?
            {
                return Err(to_error(e, txn.start_ts));
            }
            standoff.meet(cluster, &locks, true, backoff).await?;
            left = again;
        }
        Ok(())
    }

    /// Records the regions that the mutations will be written to, and returns the generation number for the
    /// flush.
    async fn begin_generation(
        &self,
        txn: &Txn,
        mutations: &[kvrpcpb::Mutation],
        backoff: &mut Backoff,
    ) -> Result<u64> {
        let mut regions: Vec<Arc<Region>> = Vec::new();
        for m in mutations {
            if !regions.last().is_some_and(|region| region.contains(&m.key)) {
                regions.push(self.cluster.regions.locate(&m.key, backoff).await?);
            }
        }
        let mut locks = txn.locks.lock();
        let Some(flushed) = &mut locks.flushed else {
            return Err(Error::LocksLost("the transaction has ended".into()));
        };
        for region in regions {
            let end = flushed
                .regions
                .entry(region.start.clone())
                .or_insert(region.end.clone());
            if region.end.is_empty() || (!end.is_empty() && region.end > *end) {
                end.clone_from(&region.end);
            }
        }
        flushed.generation += 1;
        Ok(flushed.generation)
    }

    /// Turns inserts of keys that this transaction has already deleted into puts, because TiKV rejects such
    /// inserts if an older committed version exists. Returns `false` if there are no such keys.
    async fn write_over_deleted(
        &self,
        start_ts: Timestamp,
        mutations: &mut [kvrpcpb::Mutation],
    ) -> Result<bool> {
        let is_insert = |m: &kvrpcpb::Mutation| matches!(m.op(), Op::Insert | Op::CheckNotExists);
        let inserted = mutations.iter().filter(|m| is_insert(m));
        let inserted = inserted.map(|m| m.key.clone()).collect();
        let own = self.cluster.flushed(start_ts, inserted).await?;
        let mut found = false;
        for m in mutations.iter_mut().filter(|m| is_insert(m)) {
            if own.get(&m.key).is_some_and(Bytes::is_empty) {
                found = true;
                m.set_op(if m.op() == Op::Insert { Op::Put } else { Op::Del });
            }
        }
        Ok(found)
    }
}
