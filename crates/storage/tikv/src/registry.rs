//! Tracks this node's active transactions with their pessimistic locks and primary keys. The oldest active
//! transaction or ingest limits garbage collection.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use ahash::RandomState;
use bytes::Bytes;
use ilmenite_store::{Error, FallibleIter, HeldLock, Result, SpilledLocks, Timestamp, join_sorted};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The approximate memory used per lock in addition to its key.
const LOCK_OVERHEAD_BYTES: usize = 160;

/// The maximum age of a large transaction, as in TiDB.
const MAX_LARGE_AGE: Duration = Duration::from_secs(24 * 3600);

/// The reason reported when a transaction loses its locks because it exceeded the maximum age.
pub(crate) const TOO_OLD: &str = "the transaction exceeded the maximum transaction age";

#[derive(Default)]
pub(crate) struct Locks {
    /// The key to which the exclusive locks point. Other transactions check it to learn whether this
    /// transaction is alive.
    pub primary: Option<Bytes>,
    /// The transaction's anchor key, if it is locked. See `lock::shared`.
    pub anchor: Option<Bytes>,
    /// The primary key of the commit in progress, once it is prewritten.
    pub commit_primary: Option<Bytes>,
    /// The locks that are not in `spilled`. They always include the primary key and the anchor.
    pub keys: HashMap<Bytes, HeldLock, RandomState>,
    pub spilled: SpilledLocks,
    /// The greatest timestamp at which the transaction has locked a key.
    pub for_update_ts: Timestamp,
    /// The value of `for_update_ts` when locks were last released.
    pub released_ts: Timestamp,
    /// Whether the transaction has ever held a shared lock.
    pub has_shared: bool,
    /// Whether the next lock that blocks the transaction is likely to be a shared lock.
    pub expects_shared_blocker: bool,
    bytes: usize,
    /// The reason why the transaction's locks are no longer valid, if they were lost.
    pub lost: Option<String>,
    /// The token that stops the heartbeat task.
    pub heartbeat: Option<CancellationToken>,
    /// Whether the transaction has spilled writes or locks to the node's disk.
    pub is_large: bool,
}

impl Locks {
    /// Returns the keys to which other locks point, and which therefore need heartbeats.
    pub(crate) fn primaries(&self) -> Vec<Bytes> {
        let keys = [&self.primary, &self.anchor, &self.commit_primary];
        let mut keys: Vec<Bytes> = keys.into_iter().flatten().cloned().collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    pub(crate) fn check(&self) -> Result<()> {
        match &self.lost {
            Some(why) => Err(Error::LocksLost(why.clone())),
            None => Ok(()),
        }
    }
}

pub(crate) struct Txn {
    pub start_ts: Timestamp,
    pub began: Instant,
    pub locks: Mutex<Locks>,
    /// Serializes the transaction's lock requests, unlock requests and commit.
    pub turn: tokio::sync::Mutex<()>,
    /// Set when no caller is waiting for the commit any longer.
    abandoned: AtomicBool,
}

/// A guard held while a caller waits for a commit. Dropping it marks the commit as abandoned.
pub(crate) struct CommitWaitGuard(Arc<Txn>);

impl Drop for CommitWaitGuard {
    fn drop(&mut self) {
        self.0.abandoned.store(true, Ordering::Relaxed);
    }
}

impl Txn {
    pub(crate) fn waiting(self: &Arc<Self>) -> CommitWaitGuard {
        self.abandoned.store(false, Ordering::Relaxed);
        CommitWaitGuard(self.clone())
    }

    /// Fails if the caller has stopped waiting for the commit. An abandoned commit is not retried, so that it
    /// cannot take effect after a client has checked its outcome.
    pub(crate) fn check_not_abandoned(&self) -> Result<()> {
        match self.abandoned.load(Ordering::Relaxed) {
            true => Err(Error::Unavailable(
                "the commit was not retried because its caller was cancelled".into(),
            )),
            false => Ok(()),
        }
    }

    /// Forgets the primary keys that have no pessimistic lock, for example after the first lock request
    /// failed. Stops the heartbeat if the transaction has no locks.
    pub(crate) fn forget_primary_without_locks(&self) {
        let locks = &mut *self.locks.lock();
        locks.primary.take_if(|primary| !locks.keys.contains_key(primary));
        locks.commit_primary = None;
        if let Some(token) = locks.heartbeat.take_if(|_| locks.keys.is_empty()) {
            token.cancel();
        }
    }

    /// Marks the transaction's locks as lost, and returns the error that all its later requests get.
    pub(crate) fn lose_locks(&self, why: &str) -> Error {
        Error::LocksLost(self.locks.lock().lost.get_or_insert_with(|| why.into()).clone())
    }

    /// Returns whether the transaction is older than `age`. A large transaction is allowed at least
    /// `MAX_LARGE_AGE`.
    pub(crate) fn is_older_than(&self, age: Duration) -> bool {
        let large = self.locks.lock().is_large;
        self.began.elapsed() > if large { age.max(MAX_LARGE_AGE) } else { age }
    }

    /// Returns the transaction's lock on `key`.
    pub(crate) fn held(&self, key: &[u8]) -> Result<Option<HeldLock>> {
        let locks = self.locks.lock();
        if let Some(held) = locks.keys.get(key) {
            return Ok(Some(*held));
        }
        let spilled = locks.spilled.clone();
        drop(locks);
        spilled.get(key)
    }

    /// Returns the locks in key order.
    pub(crate) fn sorted_locks(&self) -> Result<FallibleIter<'static, (Bytes, HeldLock)>> {
        let locks = self.locks.lock();
        let in_memory = locks.keys.iter().map(|(key, held)| (key.clone(), *held));
        let (mut in_memory, spilled) = (Vec::from_iter(in_memory), locks.spilled.clone());
        drop(locks);
        in_memory.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let all = join_sorted(Box::new(in_memory.into_iter().map(Ok)), spilled.scan()?);
        Ok(Box::new(all.filter_map(|lock| {
            lock.map(|(key, newer, older)| Some((key, newer.or(older)?)))
                .transpose()
        })))
    }

    pub(crate) fn stop_heartbeat(&self) {
        if let Some(token) = self.locks.lock().heartbeat.take() {
            token.cancel();
        }
    }
}

/// All active transactions of this node, and the timestamps of running ingests.
pub(crate) struct Registry {
    txns: Mutex<BTreeMap<Timestamp, Arc<Txn>>>,
    /// The transactions whose commit has an unknown outcome and may still take effect, each with its primary
    /// key and the time it was recorded.
    undecided: Mutex<BTreeMap<Timestamp, (Bytes, Instant)>>,
    ingests: Mutex<BTreeMap<u64, Timestamp>>,
    /// The holders of the shared locks that have not been spilled. Lock this after `Txn::locks`.
    sharers: Mutex<HashMap<Bytes, Vec<Timestamp>, RandomState>>,
    bytes: AtomicUsize,
    bytes_per_txn: usize,
    bytes_in_all: usize,
}

impl Registry {
    pub(crate) fn new(bytes_per_txn: usize, bytes_in_all: usize) -> Self {
        Registry {
            txns: Mutex::default(),
            undecided: Mutex::default(),
            ingests: Mutex::default(),
            sharers: Mutex::default(),
            bytes: AtomicUsize::new(0),
            bytes_per_txn,
            bytes_in_all,
        }
    }

    pub(crate) fn get(&self, start_ts: Timestamp) -> Option<Arc<Txn>> {
        self.txns.lock().get(&start_ts).cloned()
    }

    /// Returns the transaction with this start timestamp, registering it first if necessary. The start
    /// timestamp need not have been obtained through this node.
    pub(crate) fn begin(&self, start_ts: Timestamp) -> Arc<Txn> {
        let mut txns = self.txns.lock();
        let txn = txns.entry(start_ts).or_insert_with(|| {
            Arc::new(Txn {
                start_ts,
                began: Instant::now(),
                locks: Mutex::default(),
                turn: tokio::sync::Mutex::new(()),
                abandoned: AtomicBool::new(false),
            })
        });
        txn.clone()
    }

    /// Removes the transaction from the registry. The caller must already have committed or released its
    /// locks.
    pub(crate) fn end(&self, start_ts: Timestamp) {
        let Some(txn) = self.txns.lock().remove(&start_ts) else {
            return;
        };
        txn.stop_heartbeat();
        let locks = std::mem::take(&mut *txn.locks.lock());
        self.bytes.fetch_sub(locks.bytes, Ordering::Relaxed);
        for (key, held) in &locks.keys {
            self.remove_sharer(start_ts, key, *held);
        }
    }

    fn remove_sharer(&self, start_ts: Timestamp, key: &Bytes, held: HeldLock) {
        if !held.kind.is_shared() {
            return;
        }
        let mut sharers = self.sharers.lock();
        if let Some(holders) = sharers.get_mut(key) {
            holders.retain(|holder| *holder != start_ts);
            if holders.is_empty() {
                sharers.remove(key);
            }
        }
    }

    /// Returns the lock on `key` of a live transaction on this node, unless the lock has been spilled.
    pub(crate) fn live_lock(&self, start_ts: Timestamp, key: &[u8]) -> Option<HeldLock> {
        let txn = self.get(start_ts)?;
        let locks = txn.locks.lock();
        locks.keys.get(key).copied().filter(|_| locks.lost.is_none())
    }

    /// Returns one of `keys` on which another transaction of this node has a shared lock, and that
    /// transaction.
    pub(crate) fn other_sharer(&self, own: Timestamp, keys: &[Bytes]) -> Option<(Bytes, Timestamp)> {
        let sharers = self.sharers.lock();
        let other = |key| sharers.get(key)?.iter().find(|holder| **holder != own);
        let (key, holder) = keys.iter().find_map(|key| Some((key, *other(key)?)))?;
        drop(sharers);
        self.live_lock(holder, key).map(|_| (key.clone(), holder))
    }

    /// Records that the outcome of the transaction's commit could not be determined. The record remains after
    /// `end` removes the transaction.
    pub(crate) fn leave_undecided(&self, start_ts: Timestamp, primary: Bytes) {
        self.undecided.lock().insert(start_ts, (primary, Instant::now()));
    }

    /// Returns the primary key of the transaction if the outcome of its commit is unknown.
    pub(crate) fn undecided(&self, start_ts: Timestamp) -> Option<Bytes> {
        let undecided = self.undecided.lock();
        undecided.get(&start_ts).map(|(primary, _)| primary.clone())
    }

    pub(crate) fn decided(&self, start_ts: Timestamp) {
        self.undecided.lock().remove(&start_ts);
    }

    /// Aborts the transactions that exceed the maximum age. They stay registered until their owners end them,
    /// because their locks and writes may be gone and they must not commit partially.
    pub(crate) fn abort_older_than(&self, age: Duration) {
        self.undecided
            .lock()
            .retain(|_, (_, since)| since.elapsed() <= age);
        for txn in self.txns.lock().values().filter(|t| t.is_older_than(age)) {
            txn.stop_heartbeat();
            if txn.locks.lock().lost.replace(TOO_OLD.into()).is_none() {
                tracing::warn!(start_ts = %txn.start_ts, "aborting a transaction that exceeded the maximum transaction age");
            }
        }
    }

    /// Returns the oldest timestamp that a transaction or ingest on this node may still read at. Transactions
    /// older than `age` are ignored; see `abort_older_than`.
    pub(crate) fn oldest(&self, age: Duration) -> Option<Timestamp> {
        let txns = self.txns.lock();
        let txn = txns.values().find(|t| !t.is_older_than(age)).map(|t| t.start_ts);
        drop(txns);
        let ingest = self.ingests.lock().values().min().copied();
        match (txn, ingest) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        }
    }

    pub(crate) fn begin_ingest(&self, ts: Timestamp) -> u64 {
        let mut ingests = self.ingests.lock();
        let id = ingests.last_key_value().map_or(0, |(id, _)| id + 1);
        ingests.insert(id, ts);
        id
    }

    pub(crate) fn end_ingest(&self, id: u64) {
        self.ingests.lock().remove(&id);
    }

    /// Checks that locking `keys` stays within the per-transaction and per-node lock memory limits.
    pub(crate) fn check_room<'k>(&self, txn: &Txn, keys: impl Iterator<Item = &'k Bytes>) -> Result<()> {
        let more: usize = keys.map(|k| k.len() + LOCK_OVERHEAD_BYTES).sum();
        let own = txn.locks.lock().bytes + more;
        let in_all = self.bytes.load(Ordering::Relaxed) + more;
        let (what, size, limit) = if own > self.bytes_per_txn {
            ("a transaction's locks", own, self.bytes_per_txn)
        } else if in_all > self.bytes_in_all {
            ("the lock table", in_all, self.bytes_in_all)
        } else {
            return Ok(());
        };
        Err(Error::TooLarge { what, size, limit })
    }

    /// Registers the locks as held by the transaction and accounts for their memory.
    pub(crate) fn hold(&self, txn: &Txn, for_update_ts: Timestamp, locked: Vec<(Bytes, HeldLock)>) {
        let mut locks = txn.locks.lock();
        locks.for_update_ts = locks.for_update_ts.max(for_update_ts);
        for (key, held) in locked {
            let bytes = key.len() + LOCK_OVERHEAD_BYTES;
            if let Some(earlier) = locks.keys.insert(key.clone(), held) {
                self.remove_sharer(txn.start_ts, &key, earlier);
            } else {
                locks.bytes += bytes;
                self.bytes.fetch_add(bytes, Ordering::Relaxed);
            }
            if held.kind.is_shared() {
                locks.has_shared = true;
                self.sharers.lock().entry(key).or_default().push(txn.start_ts);
            }
        }
    }

    pub(crate) fn release(&self, txn: &Txn, keys: &[Bytes]) {
        let mut locks = txn.locks.lock();
        for key in keys {
            if let Some(held) = locks.keys.remove(key) {
                self.remove_sharer(txn.start_ts, key, held);
                let bytes = key.len() + LOCK_OVERHEAD_BYTES;
                locks.bytes -= bytes;
                self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            }
        }
        drop(locks);
        txn.forget_primary_without_locks();
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held() -> HeldLock {
        HeldLock {
            exists: false,
            kind: ilmenite_store::LockKind::Exclusive,
        }
    }

    #[test]
    fn locks_are_counted_and_bounded() {
        let registry = Registry::new(3 * (LOCK_OVERHEAD_BYTES + 1), 4 * (LOCK_OVERHEAD_BYTES + 1));
        let keys: Vec<Bytes> = ["a", "b", "c", "d"].map(Bytes::from).into();
        let one = registry.begin(Timestamp(1));
        assert!(registry.check_room(&one, keys.iter()).is_err());
        registry.check_room(&one, keys[..3].iter()).unwrap();
        registry.hold(
            &one,
            Timestamp(5),
            keys[..3].iter().map(|k| (k.clone(), held())).collect(),
        );
        registry.hold(&one, Timestamp(5), vec![(keys[0].clone(), held())]);
        let two = registry.begin(Timestamp(2));
        registry.check_room(&two, keys[..1].iter()).unwrap();
        assert!(matches!(
            registry.check_room(&two, keys[..2].iter()),
            Err(Error::TooLarge {
                what: "the lock table",
                ..
            })
        ));
        registry.release(&one, &keys[..1]);
        registry.release(&one, &keys[..1]);
        registry.check_room(&two, keys[..2].iter()).unwrap();
        registry.end(Timestamp(1));
        assert_eq!(registry.bytes(), 0);
    }

    #[test]
    fn oldest_timestamp_covers_transactions_and_ingests() {
        let registry = Registry::new(1 << 20, 1 << 20);
        assert_eq!(registry.oldest(Duration::MAX), None);
        registry.begin(Timestamp(7));
        registry.begin(Timestamp(9));
        assert_eq!(registry.oldest(Duration::MAX), Some(Timestamp(7)));
        let ingest = registry.begin_ingest(Timestamp(3));
        let later = registry.begin_ingest(Timestamp(8));
        assert_eq!(registry.oldest(Duration::MAX), Some(Timestamp(3)));
        registry.end_ingest(ingest);
        registry.end(Timestamp(7));
        assert_eq!(registry.oldest(Duration::MAX), Some(Timestamp(8)));
        registry.end_ingest(later);
        assert_eq!(registry.oldest(Duration::ZERO), None);
        registry.abort_older_than(Duration::ZERO);
        assert!(registry.begin(Timestamp(9)).locks.lock().check().is_err());
    }
}
