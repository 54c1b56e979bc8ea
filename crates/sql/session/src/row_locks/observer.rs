//! Passes a transaction's lock requests to the store, and records them and their waits.
//!
//! A store does not report that a request is queued. The embedded store answers in the first poll unless it
//! is. On a remote store, a request counts as waiting if it is unanswered after `CONFLICT_CHECK_DELAY` and
//! conflicts with another transaction of this node, or if it is unanswered after `CERTAIN_WAIT`.
//!
//! Every write passes through here, so a request that is answered in the first poll uses no clock and no
//! state of other connections.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::{
    Error, LockObserver, LockRequest, LockedKeys, RangeLockRequest, Result, Store, Timestamp, Transaction,
};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::record::LockRecord;
use super::{RowLocks, SharedRecord};

/// The time after which an unanswered request is compared with the locks of other transactions. The
/// comparison is too expensive to do for every request.
const CONFLICT_CHECK_DELAY: Duration = Duration::from_millis(10);
/// The time after which an unanswered request counts as waiting even if no blocking transaction is known. It
/// is allowed once more for every `KEYS_PER_CERTAIN_WAIT` keys.
const CERTAIN_WAIT: Duration = Duration::from_millis(500);
const KEYS_PER_CERTAIN_WAIT: usize = 1000;

/// A connection's record, which is registered with the node until this value is dropped.
pub(crate) struct ConnectionLocks {
    node: Arc<RowLocks>,
    registration: u64,
    record: SharedRecord,
    /// The time that the current statement has waited for row and table locks.
    waited_nanos: AtomicU64,
    /// The number of rows that the finished statements of the open transaction have modified.
    pub modified_rows: Arc<AtomicU64>,
}

impl ConnectionLocks {
    pub(crate) fn register(node: Arc<RowLocks>, connection_id: u64) -> Arc<Self> {
        let record = Arc::new(Mutex::new(LockRecord::new(connection_id)));
        let registration = node.registrations.fetch_add(1, Relaxed);
        node.records.lock().insert(registration, record.clone());
        let modified_rows = Arc::new(AtomicU64::new(0));
        node.modified_rows
            .lock()
            .insert(registration, (connection_id, modified_rows.clone()));
        Arc::new(ConnectionLocks {
            modified_rows,
            node,
            registration,
            record,
            waited_nanos: AtomicU64::new(0),
        })
    }

    pub(crate) fn count_wait(&self, since: Instant) {
        self.waited_nanos
            .fetch_add(since.elapsed().as_nanos() as u64, Relaxed);
    }

    #[inline]
    pub(crate) fn take_waited_nanos(&self) -> u64 {
        match self.waited_nanos.load(Relaxed) {
            0 => 0,
            _ => self.waited_nanos.swap(0, Relaxed),
        }
    }

    /// Records the locks of `txn`, which is about to run `statement`.
    pub(crate) fn observe(self: &Arc<Self>, txn: &mut Transaction, statement: &Arc<str>) {
        let start_ts = txn.start_ts();
        txn.observe_locks(|| {
            Box::new(TransactionObserver {
                connection: self.clone(),
                start_ts,
            })
        });
        let mut record = self.record.lock();
        if record.is_open && record.start_ts != start_ts {
            record.end_transaction();
        }
        (record.is_open, record.start_ts) = (true, start_ts);
        record.statement = Some(statement.clone());
    }
}

impl Drop for ConnectionLocks {
    fn drop(&mut self) {
        self.node.records.lock().remove(&self.registration);
        self.node.modified_rows.lock().remove(&self.registration);
    }
}

/// Records the locks of one transaction until it is dropped.
struct TransactionObserver {
    connection: Arc<ConnectionLocks>,
    start_ts: Timestamp,
}

impl TransactionObserver {
    /// Changes the record, unless the connection's next transaction already uses it.
    fn update(&self, change: impl FnOnce(&mut LockRecord)) {
        let mut record = self.connection.record.lock();
        if record.start_ts == self.start_ts {
            change(&mut record);
        }
    }
}

#[boxed_async]
impl LockObserver for TransactionObserver {
    async fn lock(&self, store: &dyn Store, request: LockRequest) -> Result<LockedKeys> {
        // The request is recorded before it is sent, because the store consumes its keys, and because it can
        // make another transaction a deadlock victim during the first poll.
        let slot = self
            .connection
            .record
            .lock()
            .begin_request(&request.keys, request.kind);
        let mut guard = RequestGuard {
            observer: self,
            slot,
            is_granted: false,
        };
        let (keeps_on_conflict, is_nowait) = (request.keep_on_conflict, request.wait.is_zero());
        let mut locking = store.lock(request);
        let result = match futures::poll!(&mut locking) {
            Poll::Ready(result) => result,
            Poll::Pending if is_nowait => locking.await,
            // The future is boxed so that its timers do not enlarge the future of every request.
            Poll::Pending => Box::pin(guard.wait(store, locking)).await,
        };
        match &result {
            Ok(_) => guard.is_granted = true,
            Err(Error::WriteConflict { .. }) => guard.is_granted = keeps_on_conflict,
            Err(Error::Deadlock {
                key,
                waiting_for,
                cycle,
            }) => {
                let node = &self.connection.node;
                node.record_deadlock(self.start_ts, key, *waiting_for, cycle);
            }
            Err(_) => {}
        }
        result
    }

    fn range_locked(&self, request: &RangeLockRequest<'_>) {
        self.update(|record| record.ranges.add(request.range, request.kind));
    }

    fn unlocked(&self, keys: &[Bytes]) {
        self.update(|record| keys.iter().for_each(|key| record.keys.release(key)));
    }
}

impl Drop for TransactionObserver {
    fn drop(&mut self) {
        self.update(LockRecord::end_transaction);
    }
}

/// Keeps a request in its connection's record until the request is answered or cancelled.
struct RequestGuard<'a> {
    observer: &'a TransactionObserver,
    slot: usize,
    is_granted: bool,
}

impl RequestGuard<'_> {
    async fn wait(
        &self,
        store: &dyn Store,
        mut locking: BoxFuture<'_, Result<LockedKeys>>,
    ) -> Result<LockedKeys> {
        let (connection, since) = (&*self.observer.connection, Instant::now());
        if !store.has_range_locks() {
            if let Ok(result) = timeout(CONFLICT_CHECK_DELAY, &mut locking).await {
                return result;
            }
            let keys = connection.record.lock().requests[self.slot].keys.len();
            let certain_wait = CERTAIN_WAIT * (1 + keys / KEYS_PER_CERTAIN_WAIT) as u32;
            if !self.has_local_conflict()
                && let Ok(result) = timeout(certain_wait, &mut locking).await
            {
                return result;
            }
        }
        connection.node.waits.fetch_add(1, Relaxed);
        connection.record.lock().requests[self.slot].waiting_since = Some(since);
        locking.await
    }

    fn has_local_conflict(&self) -> bool {
        let ConnectionLocks { node, record, .. } = &*self.observer.connection;
        let request = record.lock().requests[self.slot].clone();
        let keys = request.keys.into_iter().collect();
        let mut others = node
            .all_records()
            .into_iter()
            .filter(|other| !Arc::ptr_eq(other, record));
        others.any(|other| other.lock().may_block(&keys, request.kind))
    }
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        let ConnectionLocks { node, record, .. } = &*self.observer.connection;
        let mut record = record.lock();
        let is_held = self.is_granted && record.start_ts == self.observer.start_ts;
        if let Some(since) = record.end_request(self.slot, is_held) {
            self.observer.connection.count_wait(since);
            let micros = since.elapsed().as_micros() as u64;
            node.wait_micros.fetch_add(micros, Relaxed);
            node.longest_wait_micros.fetch_max(micros, Relaxed);
            node.finished_waits.fetch_add(1, Relaxed);
        }
    }
}
