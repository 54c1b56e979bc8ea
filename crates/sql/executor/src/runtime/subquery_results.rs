//! Holds subquery results: the current results for the row being evaluated, and a cache for rows with the
//! same outer values.

use std::sync::Arc;

use ahash::AHashMap;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{DeferredWarnings, EvalContext, Subqueries, SubqueryId};
use ilmenite_types::Datum;
use parking_lot::Mutex;

use super::memory_guard::MemoryGuard;
use crate::result::Row;
use crate::statement::StatementContext;
use crate::value_set::SubqueryValueSet;

/// The result of each subquery for the row being evaluated. Subqueries run before the expression that uses
/// them, because running them is asynchronous and expression evaluation is not.
pub struct SubqueryRows {
    current: Mutex<Vec<Option<SubqueryResult>>>,
    /// The last subquery whose result an expression requested before the subquery had run. The evaluator runs
    /// that subquery and restarts the expression.
    missed: Mutex<Option<SubqueryId>>,
}

/// The result of one execution of a subquery.
#[derive(Clone)]
pub(super) struct SubqueryResult {
    pub rows: Result<Arc<Vec<Row>>>,
    /// The rows as a hash set, for an IN subquery.
    pub members: Option<Arc<SubqueryValueSet>>,
    /// The memory reservation for the rows, held as long as the result can be used.
    pub memory: Option<Arc<MemoryGuard>>,
    /// The warnings that the subquery raised. They are reported only if an expression uses the subquery's
    /// result, as is any error.
    pub warnings: Option<Arc<DeferredWarnings>>,
}

impl SubqueryResult {
    pub(super) fn of(rows: Result<Arc<Vec<Row>>>) -> SubqueryResult {
        SubqueryResult {
            rows,
            members: None,
            memory: None,
            warnings: None,
        }
    }

    fn asked_for(&self) -> &SubqueryResult {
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

    pub(super) fn members(&self, id: SubqueryId) -> Option<Arc<SubqueryValueSet>> {
        self.current
            .lock()
            .get(id.0)?
            .as_ref()?
            .asked_for()
            .members
            .clone()
    }

    /// Sets the subquery's result for the current row. `None` means that it has not run for this row.
    pub(super) fn set(&self, id: usize, run: Option<SubqueryResult>) {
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

/// The maximum number of cached results of a correlated subquery. The cache is keyed by the outer values.
const CACHED_RUNS: usize = 1024;
/// Results with more rows than this are not cached.
pub(super) const CACHED_ROWS: usize = 1024;
/// The size up to which a cache is retained even if half of the memory quota is in use.
const SMALL_CACHE_BYTES: u64 = 256 << 10;

#[derive(Default)]
pub(super) struct SubqueryResultCache {
    pub runs: AHashMap<Vec<u8>, SubqueryResult>,
    bytes: u64,
}

impl SubqueryResultCache {
    pub(super) fn keep(&mut self, key: Vec<u8>, run: SubqueryResult, statement: &StatementContext) {
        let max_bytes = match statement.memory.used_bytes() > statement.memory.quota_bytes() / 2 {
            true => SMALL_CACHE_BYTES,
            false => statement.batch_bytes(),
        };
        if self.runs.len() >= CACHED_RUNS || self.bytes >= max_bytes {
            *self = SubqueryResultCache::default();
        }
        self.bytes += key.capacity() as u64;
        self.bytes += run.memory.as_ref().map_or(0, |memory| memory.bytes());
        self.bytes += run.warnings.as_ref().map_or(0, |warnings| warnings.bytes());
        self.runs.insert(key, run);
    }
}
