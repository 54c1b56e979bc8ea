//! Tracks the metadata locks (pins) of all open transactions on a node, and finds the transactions that block
//! a schema change.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use ilmenite_base::clock;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::locks::is_blocker;
use crate::{SchemaVersion, SchemaView, TableId, TableRef};

/// The number of shards in the transaction map. Sharding reduces lock contention when transactions begin.
const SHARDS: usize = 32;

/// A transaction or node that blocks a schema change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocker {
    /// The node's id.
    pub node: String,
    /// The blocking connection, or 0 if the blocker is a node that has not reported yet.
    pub connection_id: u64,
    pub user: String,
    /// The transaction's current or most recent statement.
    pub statement: String,
    /// The milliseconds since the transaction took its first metadata lock. For a node, the duration of the
    /// wait so far.
    pub age_ms: u64,
    /// The Unix time in milliseconds at which `age_ms` was measured, or 0 if it is unknown. A blocker is
    /// reported again only when something other than its age changes.
    #[serde(default)]
    pub measured_ms: u64,
    /// The table on which the transaction holds a metadata lock.
    pub table_id: TableId,
    /// The table's name, as `schema.table`.
    pub table: String,
}

impl Blocker {
    /// Advances the age to the current time.
    pub fn update_age(&mut self) {
        if self.measured_ms > 0 {
            let now_ms = clock::wall_ms().max(self.measured_ms);
            self.age_ms += now_ms - self.measured_ms;
            self.measured_ms = now_ms;
        }
    }
}

#[derive(Debug)]
pub(crate) struct Pin {
    pub table: TableRef,
    pub version: SchemaVersion,
    /// The schema version at which the transaction first took a metadata lock on the table for writing.
    pub written: Option<SchemaVersion>,
}

/// A transaction's metadata locks, with the details that are reported when it blocks a schema change.
#[derive(Debug)]
pub(crate) struct HeldPins {
    pub user: Arc<str>,
    pub statement: Arc<str>,
    /// The time at which the first metadata lock was taken.
    pub since: Option<Instant>,
    pub pins: Vec<Pin>,
    /// The node's lease incarnation when the first metadata lock was taken. The incarnation increases
    /// whenever other nodes may have considered this node dead.
    pub incarnation: u64,
}

/// An open transaction's entry in the `PinTable`.
#[derive(Debug)]
pub(crate) struct TransactionEntry {
    id: u64,
    pub connection_id: u64,
    pub holding: Mutex<HeldPins>,
}

/// A transaction that holds a metadata lock on an old version of a table.
#[derive(Debug, Clone)]
pub(crate) struct PinHolder {
    pub connection_id: u64,
    pub user: Arc<str>,
    /// The transaction's current or most recent statement.
    pub statement: Arc<str>,
    /// The time since the transaction took its first metadata lock.
    pub age: Duration,
    pub table: TableRef,
}

/// A description of a local transaction that uses tables, for display.
#[derive(Debug, Clone)]
pub struct OpenTransaction {
    pub id: u64,
    pub connection_id: u64,
    pub user: Arc<str>,
    /// The time since the transaction first used a table.
    pub age: Duration,
    pub tables: Vec<UsedTable>,
}

#[derive(Debug, Clone)]
pub struct UsedTable {
    pub table: TableRef,
    /// Whether the transaction holds a metadata lock on the table for writing. It may not have written yet.
    pub written: bool,
}

/// The registry of all open transactions on the node and their metadata locks.
#[derive(Debug)]
pub(crate) struct PinTable {
    shards: Vec<Mutex<BTreeMap<u64, Arc<TransactionEntry>>>>,
    next_id: AtomicU64,
    /// The number of tasks that want a notification when metadata locks are released.
    waiters: AtomicUsize,
    gone: Notify,
}

impl PinTable {
    pub(crate) fn new() -> Self {
        PinTable {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            next_id: AtomicU64::new(0),
            waiters: AtomicUsize::new(0),
            gone: Notify::new(),
        }
    }

    fn shard(&self, id: u64) -> &Mutex<BTreeMap<u64, Arc<TransactionEntry>>> {
        &self.shards[id as usize % SHARDS]
    }

    /// Registers a new transaction that holds no metadata locks yet.
    pub(crate) fn begin(&self, connection_id: u64, user: Arc<str>) -> Arc<TransactionEntry> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let cell = Arc::new(TransactionEntry {
            id,
            connection_id,
            holding: Mutex::new(HeldPins {
                user,
                statement: "".into(),
                since: None,
                pins: Vec::new(),
                incarnation: 0,
            }),
        });
        self.shard(id).lock().insert(id, cell.clone());
        cell
    }

    /// Unregisters a transaction that has ended.
    pub(crate) fn end(&self, cell: &TransactionEntry) {
        let removed = self.shard(cell.id).lock().remove(&cell.id);
        drop(removed);
        self.notify_released();
    }

    /// Returns the transactions that use one of `tables` at a version older than `version`, longest-running
    /// first. `view` must be the newest schema snapshot, at `version` or later.
    pub(crate) fn holders_older_than(
        &self,
        view: &SchemaView,
        tables: &[TableId],
        version: SchemaVersion,
    ) -> Vec<PinHolder> {
        if tables.is_empty() {
            return Vec::new();
        }
        let mut holders = Vec::new();
        for shard in &self.shards {
            for cell in shard.lock().values() {
                let holding = cell.holding.lock();
                let old = holding
                    .pins
                    .iter()
                    .filter(|pin| is_blocker(pin, view, tables, version));
                holders.extend(old.map(|pin| PinHolder {
                    connection_id: cell.connection_id,
                    user: holding.user.clone(),
                    statement: holding.statement.clone(),
                    age: holding.since.map_or(Duration::ZERO, |s| s.elapsed()),
                    table: pin.table.clone(),
                }));
            }
        }
        holders.sort_by_key(|h| std::cmp::Reverse(h.age));
        holders
    }

    /// Returns the open transactions that use tables, oldest first.
    pub(crate) fn open(&self) -> Vec<OpenTransaction> {
        let mut found = Vec::new();
        for shard in &self.shards {
            for cell in shard.lock().values() {
                let holding = cell.holding.lock();
                if holding.pins.is_empty() {
                    continue;
                }
                let tables = holding.pins.iter().map(|pin| UsedTable {
                    table: pin.table.clone(),
                    written: pin.written.is_some(),
                });
                found.push(OpenTransaction {
                    id: cell.id,
                    connection_id: cell.connection_id,
                    user: holding.user.clone(),
                    age: holding.since.map_or(Duration::ZERO, |since| since.elapsed()),
                    tables: tables.collect(),
                });
            }
        }
        found.sort_by_key(|open| std::cmp::Reverse(open.age));
        found
    }

    /// Returns whether any open transaction holds a metadata lock.
    pub(crate) fn any(&self) -> bool {
        self.shards.iter().any(|shard| {
            shard
                .lock()
                .values()
                .any(|cell| !cell.holding.lock().pins.is_empty())
        })
    }

    /// Enables lock release notifications for as long as the returned guard lives.
    pub(crate) fn watch(&self) -> PinReleaseWatch<'_> {
        self.waiters.fetch_add(1, Ordering::SeqCst);
        PinReleaseWatch { table: self }
    }

    /// Returns a future that completes when any transaction releases its locks after this call. Call it while
    /// holding a `watch` guard and before checking the holders, so that no release in between is missed.
    pub(crate) fn gone(&self) -> impl Future<Output = ()> + '_ {
        // The future need not be polled first, because `notify_waiters` wakes every `Notified` future that
        // exists at the time of the call.
        self.gone.notified()
    }

    /// Notifies waiters that a transaction has released its metadata locks.
    pub(crate) fn notify_released(&self) {
        if self.waiters.load(Ordering::SeqCst) > 0 {
            self.gone.notify_waiters();
        }
    }
}

pub(crate) struct PinReleaseWatch<'a> {
    table: &'a PinTable,
}

impl Drop for PinReleaseWatch<'_> {
    fn drop(&mut self) {
        self.table.waiters.fetch_sub(1, Ordering::SeqCst);
    }
}
