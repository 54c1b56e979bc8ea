//! Supports transactions too large to buffer in memory through TiKV's pipelined DML. Their writes are
//! *flushed*, that is prewritten, long before the commit.
//!
//! **Generations** order the flushes. A later flush overwrites an earlier flush of the same key, and a
//! delayed earlier flush has no effect.
//!
//! **The primary key** is a dedicated key that is flushed first, as a lock without a value, and is never
//! read. All other locks point to it. A transaction that encounters one of those locks checks the primary key
//! to learn whether the owner is alive, and may roll the owner back if its node is gone. Heartbeats keep the
//! primary lock alive, as for pessimistic locks.
//!
//! **Commit and rollback** change only the primary key, regardless of the transaction's size. The locks in
//! the written regions are resolved afterwards, either by this node or, one region at a time, by any
//! transaction that encounters them first.
//!
//! **Pessimistic locks** cannot be combined with flushes. TiKV supports flushes only for optimistic
//! transactions, and it even aborts when asked for the flushed value of a pessimistically locked key. The
//! first flush therefore releases all pessimistic locks. The keys that they protected are then checked, like
//! all other keys, to be unchanged since the transaction started.

mod end;
mod read;
mod scan;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use ilmenite_store::{Error, KeyRange, Mutation, Result, Scan, ScanOptions, StagedWrites, Timestamp};

use crate::gc::Gc;
use crate::lock::Engine;
use crate::registry::Txn;
use crate::resolve::ReadView;
use crate::scan::TikvScan;
use scan::FlushedScan;

const PRIMARY_PREFIX: &[u8] = b"i/txn/";

pub(crate) fn primary_of(start_ts: Timestamp) -> Bytes {
    [PRIMARY_PREFIX, &start_ts.0.to_be_bytes()].concat().into()
}

/// The flush state of a pipelined transaction.
#[derive(Default)]
pub(crate) struct FlushState {
    /// The generation number of the last flush. TiKV uses it to order flushes of the same key.
    generation: u64,
    /// The key ranges of the regions that were flushed to, as a map from start key to end key. The bounds
    /// date from the time of each flush, so ranges may overlap.
    regions: BTreeMap<Bytes, Bytes>,
}

impl FlushState {
    fn meets(&self, range: &KeyRange) -> bool {
        let ends_before = |end: &Bytes, start: &Bytes| !end.is_empty() && end <= start;
        let meets = |(start, end)| !ends_before(end, &range.start) && !ends_before(&range.end, start);
        self.regions.iter().any(meets)
    }
}

/// The implementation of `Store::stage`, which stages a large transaction's writes by flushing them to TiKV.
pub(crate) struct TikvStage {
    engine: Arc<Engine>,
    gc: Arc<Gc>,
    txn: Arc<Txn>,
    written: usize,
}

impl TikvStage {
    pub(crate) fn new(engine: Arc<Engine>, gc: Arc<Gc>, start_ts: Timestamp) -> Self {
        TikvStage {
            txn: engine.registry.begin(start_ts),
            engine,
            gc,
            written: 0,
        }
    }

    /// Returns a view that reads only committed data and ignores the transaction's own locks.
    fn view(&self) -> ReadView {
        ReadView {
            resolved: vec![self.txn.start_ts.0],
            ..ReadView::default()
        }
    }
}

#[async_trait]
impl StagedWrites for TikvStage {
    async fn write(&mut self, mutations: Vec<Mutation>) -> Result<Vec<Mutation>> {
        self.engine.cluster.check_open()?;
        self.written += 1;
        // Mutations with empty values are not flushed, because TiKV would report them as deleted keys when
        // they are read back. They are returned to the caller, which keeps them in memory.
        let is_empty = |m: &Mutation| m.value.as_ref().is_some_and(Bytes::is_empty);
        let (empty, mutations): (Vec<_>, Vec<_>) = mutations.into_iter().partition(is_empty);
        let _turn = self.txn.turn.lock().await;
        self.engine.flush(&self.txn, mutations).await?;
        Ok(empty)
    }

    fn allows_locks(&self) -> bool {
        false
    }

    fn written(&self) -> usize {
        self.written
    }

    /// Marks the transaction as failed, because writes flushed to TiKV cannot be partially undone. This
    /// method should never be called, because `Store::stage` lets a transaction flush only if it promises not
    /// to roll back partially.
    fn undo_to(&mut self, _written: usize) {
        self.txn.locks.lock().lost =
            Some("writes that were already flushed to TiKV cannot be partially rolled back".into());
    }

    async fn batch_get(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>> {
        let cluster = &self.engine.cluster;
        cluster.check_open()?;
        self.gc.check_readable(ts)?;
        let own = cluster.flushed(self.txn.start_ts, keys.to_vec());
        let committed = cluster.batch_get(keys, ts, self.view());
        let (own, mut values) = tokio::try_join!(own, committed)?;
        for (key, value) in keys.iter().zip(&mut values) {
            if let Some(own) = own.get(key) {
                *value = (!own.is_empty()).then(|| own.clone());
            }
        }
        Ok(values)
    }

    fn scan(&self, range: KeyRange, ts: Timestamp, options: ScanOptions) -> Result<Box<dyn Scan>> {
        let cluster = &self.engine.cluster;
        cluster.check_open()?;
        self.gc.check_readable(ts)?;
        let writes_there = match &self.txn.locks.lock().flushed {
            Some(flushed) => flushed.meets(&range),
            None => return Err(Error::LocksLost("the transaction has ended".into())),
        };
        let cluster = cluster.clone();
        if !writes_there {
            return Ok(Box::new(TikvScan::new(cluster, range, ts, options, self.view())));
        }
        let start_ts = self.txn.start_ts;
        Ok(Box::new(FlushedScan::new(
            cluster,
            start_ts,
            range,
            ts,
            options,
            self.view(),
        )))
    }
}
