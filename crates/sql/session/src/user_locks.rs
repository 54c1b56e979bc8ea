//! Named user locks: GET_LOCK and related functions. A lock belongs to a connection and applies across all
//! nodes. A connection first claims the lock within its node. If the store is shared with other nodes, it
//! then acquires the lock's row in the store.
//!
//! Other nodes may take over the locks of a node whose lease has expired. A connection that holds a lock from
//! an earlier lease therefore runs no more statements and commits nothing, and is closed soon afterwards.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use ilmenite_base::Notifier;
use ilmenite_catalog::{Catalog, SessionId, UserLock};
use ilmenite_error::Result;
use ilmenite_expr::{LockWait, UserLocks};

/// The initial interval for polling a lock that another node holds. The interval doubles up to
/// `MAX_POLL_INTERVAL`.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(200);

struct HeldUserLock {
    lock: UserLock,
    /// The re-entrancy count: the lock is free after it has been released as often as it was acquired. 0
    /// means that the connection is still waiting for another node.
    times: u32,
    /// The incarnation of the node's lease before the lock was acquired.
    incarnation: Option<u64>,
}

pub struct UserLockTable {
    /// The catalog through which locks are shared with other nodes. `None` if this node has exclusive access
    /// to the store.
    shared: Option<Arc<Catalog>>,
    held: Mutex<HashMap<String, HeldUserLock>>,
    released: Notifier,
    tickets: AtomicU64,
    /// A lease incarnation in which no lock from an earlier lease is held.
    confirmed: AtomicU64,
}

/// A connection's node-local claim on a lock. Dropping the claim withdraws it unless the lock was acquired.
struct Claim<'t>(&'t UserLockTable, &'t UserLock);

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.0.remove(|held| held.lock == *self.1 && held.times == 0);
    }
}

impl UserLockTable {
    pub(crate) fn new(catalog: &Arc<Catalog>) -> UserLockTable {
        UserLockTable {
            shared: Some(catalog.clone()).filter(|catalog| !catalog.store().exclusive()),
            held: Mutex::default(),
            released: Notifier::default(),
            tickets: AtomicU64::new(0),
            confirmed: AtomicU64::new(u64::MAX),
        }
    }

    /// Releases all locks of a connection, and returns the sum of their re-entrancy counts.
    pub(crate) async fn release_all(&self, connection: u64) -> u64 {
        let gone = self.remove(|held| held.lock.session.connection_id == connection);
        self.release_in_store(&gone).await;
        gone.iter().map(|held| u64::from(held.times)).sum()
    }

    /// Releases all named locks of a connection in this node's memory only. Other nodes can acquire them
    /// after the next call of `settle` deletes their rows from the store.
    pub fn abandon_all(&self, connection: u64) {
        self.remove(|held| held.lock.session.connection_id == connection);
    }

    /// Returns whether the connection holds a lock that another node may have taken over.
    pub(crate) fn may_have_lost(&self, connection: u64) -> bool {
        let Some(catalog) = &self.shared else {
            return false;
        };
        let current = catalog.incarnation();
        current != Some(self.confirmed.load(Ordering::SeqCst)) && self.outlived(current).contains(&connection)
    }

    /// Returns the connections that hold a lock from a lease other than `current`, which is `None` while the
    /// node has no lease.
    fn outlived(&self, current: Option<u64>) -> Vec<u64> {
        let all = self.held.lock();
        let is_outlived =
            |held: &&HeldUserLock| held.times > 0 && (current.is_none() || held.incarnation != current);
        let outlived = all.values().filter(is_outlived);
        let outlived: Vec<u64> = outlived.map(|held| held.lock.session.connection_id).collect();
        if let Some(current) = current.filter(|_| outlived.is_empty()) {
            self.confirmed.store(current, Ordering::SeqCst);
        }
        outlived
    }

    /// Deletes the stored rows of locks that are no longer held. Returns the connections that have lost a
    /// lock because this node was considered dead.
    pub(crate) async fn settle(&self) -> Result<Vec<u64>> {
        let has_taken_any = self.tickets.load(Ordering::Relaxed) > 0;
        let Some(catalog) = self.shared.as_ref().filter(|_| has_taken_any) else {
            return Ok(Vec::new());
        };
        let taken = |held: &HeldUserLock| (held.times > 0).then(|| held.lock.clone());
        let own: Vec<UserLock> = self.held.lock().values().filter_map(taken).collect();
        let (stored, live) = (catalog.user_locks().await?, catalog.live_nodes().await?);
        for lock in &stored {
            let is_held = match lock.session.node == catalog.node_id() {
                true => self.has(lock),
                false => live.iter().any(|node| node.id == lock.session.node),
            };
            if !is_held {
                catalog.release_user_lock(lock).await?;
            }
        }
        let stored: HashMap<&str, &UserLock> = stored.iter().map(|lock| (&*lock.name, lock)).collect();
        let lost = own
            .iter()
            .filter(|lock| stored.get(&*lock.name) != Some(lock) && self.has(lock));
        let mut lost: Vec<u64> = lost.map(|lock| lock.session.connection_id).collect();
        if let Some(current) = catalog.incarnation() {
            lost.extend(self.outlived(Some(current)));
        }
        Ok(lost)
    }

    fn has(&self, lock: &UserLock) -> bool {
        self.held
            .lock()
            .get(&lock.name)
            .is_some_and(|held| held.lock == *lock)
    }

    fn remove(&self, which: impl Fn(&HeldUserLock) -> bool) -> Vec<HeldUserLock> {
        let mut held = self.held.lock();
        let gone: Vec<HeldUserLock> = held
            .extract_if(|_, held| which(held))
            .map(|(_, held)| held)
            .collect();
        drop(held);
        if !gone.is_empty() {
            self.released.notify();
        }
        gone
    }

    async fn release_in_store(&self, gone: &[HeldUserLock]) {
        let Some(catalog) = &self.shared else { return };
        for held in gone {
            if let Err(error) = catalog.release_user_lock(&held.lock).await {
                return tracing::warn!(%error, "cannot remove a named lock from the store; other nodes cannot acquire it until a \
                     retry succeeds");
            }
        }
    }

    /// Claims the lock for a connection within this node. Returns the lock and whether the connection already
    /// holds it, or `None` if another local connection has claimed it.
    fn claim(&self, name: &str, connection_id: u64) -> Option<(UserLock, bool)> {
        let mut all = self.held.lock();
        let held = all.entry(name.to_owned()).or_insert_with(|| {
            let node = self
                .shared
                .as_ref()
                .map_or("", |catalog| catalog.node_id())
                .to_owned();
            let lock = UserLock {
                name: name.to_owned(),
                session: SessionId { node, connection_id },
                ticket: self.tickets.fetch_add(1, Ordering::Relaxed),
            };
            HeldUserLock {
                lock,
                times: 0,
                incarnation: None,
            }
        });
        let is_own = held.lock.session.connection_id == connection_id;
        is_own.then(|| (held.lock.clone(), held.times > 0 || self.shared.is_none()))
    }

    async fn take(&self, name: &str, connection: u64, deadline: Instant) -> Result<bool> {
        let mut released = self.released.subscribe();
        let (lock, is_had) = loop {
            if let Some(claimed) = self.claim(name, connection) {
                break claimed;
            }
            if tokio::time::timeout_at(deadline, released.notified())
                .await
                .is_err()
            {
                return Ok(false);
            }
        };
        let (claim, mut pause) = (Claim(self, &lock), POLL_INTERVAL);
        let mut incarnation = None;
        while let Some(catalog) = self.shared.as_ref().filter(|_| !is_had) {
            incarnation = catalog.incarnation();
            if catalog.take_user_lock(&lock).await? {
                break;
            }
            if Instant::now() >= deadline {
                return Ok(false);
            }
            tokio::time::sleep_until(deadline.min(Instant::now() + pause)).await;
            pause = (pause * 2).min(MAX_POLL_INTERVAL);
        }
        if let Some(held) = self.held.lock().get_mut(name) {
            held.times += 1;
            if !is_had {
                held.incarnation = incarnation;
                // The lease may have changed while the lock was being acquired.
                self.confirmed.store(u64::MAX, Ordering::SeqCst);
            }
        }
        std::mem::forget(claim);
        Ok(true)
    }

    async fn holder_of(&self, name: &str) -> Result<Option<u64>> {
        let taken = |held: &HeldUserLock| (held.times > 0).then_some(held.lock.session.connection_id);
        let here = self.held.lock().get(name).and_then(taken);
        match (here, &self.shared) {
            (None, Some(catalog)) => {
                let elsewhere = catalog.user_lock_elsewhere(name).await?;
                Ok(elsewhere.map(|lock| lock.session.connection_id))
            }
            _ => Ok(here),
        }
    }

    /// Decrements the lock's re-entrancy count. Returns `None` if the connection does not hold the lock,
    /// `Some(None)` if it still holds the lock afterwards, and `Some(Some(lock))` if the lock has become
    /// free.
    fn let_go(&self, name: &str, connection: u64) -> Option<Option<HeldUserLock>> {
        let mut all = self.held.lock();
        let held = all
            .get_mut(name)
            .filter(|held| held.lock.session.connection_id == connection)?;
        held.times = held.times.saturating_sub(1);
        Some((held.times == 0).then(|| all.remove(name)).flatten())
    }
}

impl UserLocks for UserLockTable {
    fn get(self: Arc<Self>, name: String, timeout: Duration, connection: u64) -> LockWait<bool> {
        Box::pin(async move { self.take(&name, connection, Instant::now() + timeout).await })
    }

    fn release(self: Arc<Self>, name: String, connection: u64) -> LockWait<Option<bool>> {
        Box::pin(async move {
            let Some(freed) = self.let_go(&name, connection) else {
                return Ok(self.holder_of(&name).await?.map(|_| false));
            };
            self.released.notify();
            self.release_in_store(freed.as_slice()).await;
            Ok(Some(true))
        })
    }

    fn release_all(self: Arc<Self>, connection: u64) -> LockWait<u64> {
        Box::pin(async move { Ok(UserLockTable::release_all(&self, connection).await) })
    }

    fn holder(self: Arc<Self>, name: String) -> LockWait<Option<u64>> {
        Box::pin(async move { self.holder_of(&name).await })
    }
}
