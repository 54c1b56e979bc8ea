//! Records the row locks that this node's transactions hold and wait for, for `data_locks`,
//! `data_lock_waits`, the deadlock report and the `Innodb_row_lock_…` status variables.
//!
//! The store decides which transaction gets a lock. This module only observes the requests, so it works on
//! every store, but it does not see the locks of other nodes.
//!
//! - `observer` passes each request to the store and updates the connection's `record`.
//! - `locked_keys` and `locked_ranges` store the granted locks in bounded memory.
//! - `listing` matches waiting requests with their blockers, and `deadlock` builds the deadlock report.
//! - `names` finds the table and index of a key, and `lock_data` formats its values.

mod deadlock;
mod listing;
mod lock_data;
mod locked_keys;
mod locked_ranges;
mod names;
mod observer;
mod record;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ahash::AHashMap;
use ilmenite_catalog::Catalog;
use ilmenite_vars::Globals;
use parking_lot::Mutex;

use crate::registry::Registry;
use deadlock::DeadlockReport;
use record::LockRecord;

pub use listing::{RowLock, RowLockListing};
pub use names::LockedIndex;
pub(crate) use observer::ConnectionLocks;

type SharedRecord = Arc<Mutex<LockRecord>>;

/// The locks of all transactions on this node.
pub struct RowLocks {
    catalog: Arc<Catalog>,
    registry: Arc<Registry>,
    globals: Arc<Globals>,
    /// The record of each connection, by its registration number.
    records: Mutex<AHashMap<u64, SharedRecord>>,
    registrations: AtomicU64,
    /// The id of each connection and its `ConnectionLocks::modified_rows`, by its registration number.
    modified_rows: Mutex<AHashMap<u64, (u64, Arc<AtomicU64>)>>,
    latest_deadlock: Mutex<Option<Arc<DeadlockReport>>>,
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
    pub(crate) fn new(catalog: Arc<Catalog>, registry: Arc<Registry>, globals: Arc<Globals>) -> Arc<Self> {
        Arc::new(RowLocks {
            catalog,
            registry,
            globals,
            records: Mutex::default(),
            registrations: AtomicU64::new(0),
            modified_rows: Mutex::default(),
            latest_deadlock: Mutex::default(),
            waits: AtomicU64::new(0),
            finished_waits: AtomicU64::new(0),
            wait_micros: AtomicU64::new(0),
            longest_wait_micros: AtomicU64::new(0),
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
        RowLockListing::of(self.copy_records(|record| record.is_open))
    }

    /// Returns the number of rows that each connection's open transaction has modified, if there are any.
    pub fn modified_rows(&self) -> std::collections::BTreeMap<u64, u64> {
        let counters = self.modified_rows.lock();
        let counts = counters.values().map(|(id, rows)| (*id, rows.load(Relaxed)));
        counts.filter(|(_, rows)| *rows > 0).collect()
    }

    fn all_records(&self) -> Vec<SharedRecord> {
        self.records.lock().values().cloned().collect()
    }

    fn copy_records(&self, is_wanted: impl Fn(&LockRecord) -> bool) -> Vec<LockRecord> {
        let copy = |record: &SharedRecord| {
            let record = record.lock();
            is_wanted(&record).then(|| record.clone())
        };
        self.all_records().iter().filter_map(copy).collect()
    }
}
