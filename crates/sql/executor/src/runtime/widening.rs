//! The request that one run of a widening join makes of its vector search.

use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) struct Widening {
    /// The number of nearest rows that the search must return.
    pub rows: usize,
    has_more_rows: AtomicBool,
}

impl Widening {
    pub(crate) fn new(rows: usize) -> Self {
        Widening {
            rows,
            has_more_rows: AtomicBool::new(false),
        }
    }

    /// Records that the search may have left out rows.
    pub(crate) fn note_more_rows(&self) {
        self.has_more_rows.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_more_rows(&self) -> bool {
        self.has_more_rows.load(Ordering::Relaxed)
    }
}
