//! Remembers when each table and index was last changed, so that a reader can keep rows that it has just read.

use std::sync::atomic::{AtomicU64, Ordering};

use ilmenite_store::Timestamp;

/// The number of timestamps. The tables and indexes that share one only seem to change more often.
const SLOTS: usize = 1024;

pub(crate) struct ChangeTimes {
    hasher: ahash::RandomState,
    slots: Box<[AtomicU64]>,
}

impl Default for ChangeTimes {
    fn default() -> Self {
        ChangeTimes {
            hasher: Default::default(),
            slots: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(),
        }
    }
}

impl ChangeTimes {
    fn slot(&self, prefix: &[u8]) -> &AtomicU64 {
        &self.slots[self.hasher.hash_one(prefix) as usize % SLOTS]
    }

    /// Records a change that reads at `ts` see. A commit must do so before it releases its locks.
    pub(crate) fn note(&self, prefix: &[u8], ts: Timestamp) {
        self.slot(prefix).fetch_max(ts.0, Ordering::SeqCst);
    }

    /// Returns a timestamp at or after the last change since the store was opened.
    pub(crate) fn last(&self, prefix: &[u8]) -> Timestamp {
        Timestamp(self.slot(prefix).load(Ordering::SeqCst))
    }
}
