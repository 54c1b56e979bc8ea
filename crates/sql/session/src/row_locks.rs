//! Records the row locks that this node's transactions hold and wait for, for `data_locks`, `data_lock_waits`
//! and the `Innodb_row_lock_…` status variables.
//!
//! The store decides who gets a lock. This module only observes each transaction's requests, so it works in
//! the same way on every store, but it does not see the locks of other nodes. A store does not report that a
//! request is queued. A request counts as waiting if it is still unanswered after `CONFLICT_CHECK_DELAY` and
//! conflicts with another transaction of this node, or if it is unanswered after `CERTAIN_WAIT`.

mod listing;
mod locked_keys;

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ahash::{AHashMap, AHashSet};
use async_trait::async_trait;
use bytes::Bytes;
use ilmenite_store::{Error, LockObserver, LockRequest, Result, Store};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use locked_keys::{LockRecord, PendingRequest};

pub use listing::{RowLock, RowLockListing};

const SHARDS: usize = 16;
/// The time after which an unanswered request is compared with the locks of other transactions. The
/// comparison is too expensive to do for every request.
const CONFLICT_CHECK_DELAY: Duration = Duration::from_millis(10);
/// The time after which an unanswered request counts as waiting even if no blocking transaction is known. It
/// is allowed once more for every `KEYS_PER_CERTAIN_WAIT` keys.
const CERTAIN_WAIT: Duration = Duration::from_millis(500);
const KEYS_PER_CERTAIN_WAIT: usize = 1000;

type SharedRecord = Arc<Mutex<LockRecord>>;

/// The locks of all transactions on this node that have requested any.
#[derive(Default)]
pub struct RowLocks {
    /// The records by start timestamp, in shards that reduce contention.
    records: [Mutex<AHashMap<u64, SharedRecord>>; SHARDS],
    waits: AtomicU64,
    finished_waits: AtomicU64,
    wait_micros: AtomicU64,
    longest_wait_micros: AtomicU64,
}

/// The row lock waits since the node started. The times cover only finished waits.
pub struct LockWaitTotals {
    pub current: u64,
    pub finished: u64,
    pub time: Duration,
    pub longest: Duration,
}

impl RowLocks {
    /// Returns the observer for a new transaction of a connection.
    pub(crate) fn observer(self: &Arc<Self>, connection_id: u64) -> Box<dyn LockObserver> {
        Box::new(TransactionObserver {
            locks: self.clone(),
            connection_id,
            registered: OnceLock::new(),
        })
    }

    pub fn wait_totals(&self) -> LockWaitTotals {
        let finished = self.finished_waits.load(Relaxed);
        LockWaitTotals {
            current: self.waits.load(Relaxed).saturating_sub(finished),
            finished,
            time: Duration::from_micros(self.wait_micros.load(Relaxed)),
            longest: Duration::from_micros(self.longest_wait_micros.load(Relaxed)),
        }
    }

    /// Lists the locks and waits. The transactions are read one after another, not at a single instant.
    pub fn list(&self) -> RowLockListing {
        let mut records = Vec::new();
        for shard in &self.records {
            records.extend(shard.lock().values().cloned());
        }
        RowLockListing::of(records.iter().map(|record| record.lock().clone()).collect())
    }

    fn shard(&self, connection_id: u64) -> &Mutex<AHashMap<u64, SharedRecord>> {
        &self.records[connection_id as usize % SHARDS]
    }

    /// Returns whether the pending request in `own` conflicts with a lock or request of another transaction.
    fn has_conflict(&self, own: &SharedRecord) -> bool {
        let Some(request) = own.lock().pending.clone() else {
            return false;
        };
        let keys: AHashSet<&[u8]> = request.keys.iter().map(|key| &key[..]).collect();
        self.records.iter().any(|shard| {
            let shard = shard.lock();
            let mut others = shard.values().filter(|other| !Arc::ptr_eq(other, own));
            others.any(|other| other.lock().conflicts_with(&keys, request.shared))
        })
    }
}

/// Records the locks of one transaction until it is dropped.
struct TransactionObserver {
    locks: Arc<RowLocks>,
    connection_id: u64,
    /// The transaction's start timestamp and record, from its first request on.
    registered: OnceLock<(u64, SharedRecord)>,
}

#[async_trait]
impl LockObserver for TransactionObserver {
    async fn lock(&self, store: &dyn Store, request: LockRequest) -> Result<Vec<Option<Bytes>>> {
        let (_, record) = self.registered.get_or_init(|| {
            let record = Arc::new(Mutex::new(LockRecord::new(self.connection_id)));
            let shard = self.locks.shard(self.connection_id);
            shard.lock().insert(request.start_ts.0, record.clone());
            (request.start_ts.0, record)
        });
        let mut guard = RequestGuard::new(&self.locks, record, &request);
        let keeps_on_conflict = request.keep_on_conflict;
        let certain_wait = CERTAIN_WAIT * (1 + request.keys.len() / KEYS_PER_CERTAIN_WAIT) as u32;
        let mut locking = store.lock(request);
        let mut answer = timeout(CONFLICT_CHECK_DELAY, &mut locking).await;
        if answer.is_err() && !self.locks.has_conflict(record) {
            answer = timeout(certain_wait, &mut locking).await;
        }
        let result = match answer {
            Ok(result) => result,
            Err(_) => {
                guard.begin_wait();
                locking.await
            }
        };
        guard.is_granted = match &result {
            Ok(_) => true,
            Err(Error::WriteConflict { .. }) => keeps_on_conflict,
            Err(_) => false,
        };
        result
    }
}

impl Drop for TransactionObserver {
    fn drop(&mut self) {
        if let Some((start_ts, _)) = self.registered.get() {
            self.locks.shard(self.connection_id).lock().remove(start_ts);
        }
    }
}

/// Keeps a request in its transaction's record until the request is answered or cancelled.
struct RequestGuard<'a> {
    locks: &'a RowLocks,
    record: &'a SharedRecord,
    is_granted: bool,
}

impl<'a> RequestGuard<'a> {
    fn new(locks: &'a RowLocks, record: &'a SharedRecord, request: &LockRequest) -> Self {
        record.lock().pending = Some(PendingRequest {
            keys: request.keys.as_slice().into(),
            shared: request.shared,
            since: Instant::now(),
            is_waiting: false,
        });
        RequestGuard {
            locks,
            record,
            is_granted: false,
        }
    }

    fn begin_wait(&self) {
        if let Some(request) = &mut self.record.lock().pending {
            request.is_waiting = true;
            self.locks.waits.fetch_add(1, Relaxed);
        }
    }
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        let mut record = self.record.lock();
        let Some(request) = record.pending.take() else {
            return;
        };
        if self.is_granted {
            request
                .keys
                .iter()
                .for_each(|key| record.add(key, request.shared));
        }
        if request.is_waiting {
            let micros = request.since.elapsed().as_micros() as u64;
            self.locks.wait_micros.fetch_add(micros, Relaxed);
            self.locks.longest_wait_micros.fetch_max(micros, Relaxed);
            self.locks.finished_waits.fetch_add(1, Relaxed);
        }
    }
}
