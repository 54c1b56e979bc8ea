//! What runs of subqueries gave: for the row that is being evaluated, and kept for others like it.

use std::sync::Arc;

use ahash::AHashMap;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, Subqueries, SubqueryId, Withheld};
use ilmenite_types::Datum;
use parking_lot::Mutex;

use super::guard::MemoryGuard;
use crate::members::Members;
use crate::result::Row;

/// The rows of each subquery for the row that is being evaluated: run before the expression that asks for them, since
/// running them waits, and evaluating does not.
pub struct SubqueryRows {
    current: Mutex<Vec<Option<Run>>>,
    /// One whose rows were asked for, and are not there.
    missed: Mutex<Option<SubqueryId>>,
}

/// What a run of a subquery gave.
#[derive(Clone)]
pub(super) struct Run {
    pub rows: Result<Arc<Vec<Row>>>,
    /// Where they are wanted so.
    pub members: Option<Arc<Members>>,
    /// What the rows take, as long as anybody may ask for them.
    pub memory: Option<Arc<MemoryGuard>>,
    /// As its error, they count only if the rows are asked for.
    pub warnings: Option<Arc<Withheld>>,
}

impl Run {
    pub(super) fn of(rows: Result<Arc<Vec<Row>>>) -> Run {
        Run {
            rows,
            members: None,
            memory: None,
            warnings: None,
        }
    }

    fn asked_for(&self) -> &Run {
        if let Some(warnings) = &self.warnings {
            warnings.give();
        }
        self
    }
}

impl SubqueryRows {
    pub fn new(count: usize) -> Arc<Self> {
        Arc::new(SubqueryRows {
            current: Mutex::new(vec![None; count]),
            missed: Mutex::new(None),
        })
    }

    pub(super) fn members(&self, id: SubqueryId) -> Option<Arc<Members>> {
        self.current
            .lock()
            .get(id.0)?
            .as_ref()?
            .asked_for()
            .members
            .clone()
    }

    /// `None`: it has not run for this row.
    pub(super) fn set(&self, id: usize, run: Option<Run>) {
        if let Some(current) = self.current.lock().get_mut(id) {
            *current = run;
        }
    }

    pub(super) fn take_missed(&self) -> Option<SubqueryId> {
        self.missed.lock().take()
    }
}

impl Subqueries for SubqueryRows {
    fn contains(&self, id: SubqueryId, left: &[Datum], eval: &EvalContext) -> Option<Result<Option<bool>>> {
        Some(self.members(id)?.has(left, eval))
    }

    fn rows(&self, id: SubqueryId) -> Result<Arc<Vec<Row>>> {
        if let Some(Some(run)) = self.current.lock().get(id.0) {
            return run.asked_for().rows.clone();
        }
        *self.missed.lock() = Some(id);
        Err(Error::bug(format!("subquery {} was not run", id.0)))
    }
}

/// Runs of correlated subqueries kept, by the outer values they read.
const CACHED_RUNS: usize = 1024;
/// Runs with more rows are not kept.
pub(super) const CACHED_ROWS: usize = 1024;
/// What all that are kept of a subquery may take.
const CACHED_BYTES: u64 = 16 << 20;

#[derive(Default)]
pub(super) struct RunCache {
    pub runs: AHashMap<Vec<u8>, Run>,
    bytes: u64,
}

impl RunCache {
    pub(super) fn keep(&mut self, key: Vec<u8>, run: Run) {
        if self.runs.len() >= CACHED_RUNS || self.bytes >= CACHED_BYTES {
            *self = RunCache::default();
        }
        self.bytes += run.memory.as_ref().map_or(0, |memory| memory.bytes());
        self.bytes += run.warnings.as_ref().map_or(0, |warnings| warnings.bytes());
        self.runs.insert(key, run);
    }
}
