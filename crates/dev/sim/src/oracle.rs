//! The expected state of rows and jobs, based on the commit results that clients received and the requests
//! that they made.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use ilmenite_alter::JobId;
use ilmenite_catalog::TableRef;
use parking_lot::Mutex;

use crate::table::Values;

/// A row's identity, as (table number, primary key).
pub type RowKey = (usize, i64);

/// Tracks the possible values of each row. A row has one possible value after an acknowledged write, and
/// several after a commit with an unknown outcome.
#[derive(Default)]
pub struct Oracle {
    rows: Mutex<BTreeMap<RowKey, Vec<Option<Values>>>>,
    /// The tables that have been populated by the simulated client that tests RECOVER TABLE.
    pub filled: Mutex<Vec<TableRef>>,
}

impl Oracle {
    pub fn acknowledged(&self, writes: &BTreeMap<RowKey, Option<Values>>) {
        let mut rows = self.rows.lock();
        for (key, value) in writes {
            rows.insert(*key, vec![value.clone()]);
        }
    }

    pub fn unknown(&self, writes: &BTreeMap<RowKey, Option<Values>>) {
        let mut rows = self.rows.lock();
        for (key, value) in writes {
            let possible = rows.entry(*key).or_insert_with(|| vec![None]);
            if !possible.contains(value) {
                possible.push(value.clone());
            }
        }
    }

    pub fn possible(&self, key: RowKey) -> Vec<Option<Values>> {
        self.rows.lock().get(&key).cloned().unwrap_or_else(|| vec![None])
    }

    pub fn keys(&self) -> Vec<RowKey> {
        self.rows.lock().keys().copied().collect()
    }
}

/// The record of the clients' DDL activity.
#[derive(Default)]
pub struct DdlClientActivity {
    /// The jobs that a client tried to cancel, each with the virtual time of the first request in
    /// milliseconds.
    cancelled: Mutex<BTreeMap<JobId, u64>>,
    pub next_index: AtomicU64,
    pub submitted: AtomicU64,
}

impl DdlClientActivity {
    pub fn was_cancelled(&self, id: JobId) -> bool {
        self.cancelled.lock().contains_key(&id)
    }

    pub fn cancel_asked(&self, id: JobId, now_ms: u64) {
        self.cancelled.lock().entry(id).or_insert(now_ms);
    }
}
