//! Per-operator execution statistics for EXPLAIN ANALYZE. Other statements do not collect them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ahash::AHashMap;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_plan::{ExplainRow, Node, NodeId};
use parking_lot::Mutex;

use crate::result::Row;
use crate::runtime::{Executor, Runtime};
use crate::spill::counting_spills;

tokio::task_local! {
    static PROFILE: Arc<Profile>;
}

/// The execution statistics of one statement.
#[derive(Default)]
pub struct Profile {
    plan: Mutex<Vec<ExplainRow>>,
    operators: Mutex<AHashMap<NodeId, Arc<OperatorCounters>>>,
}

/// The counters of one operator, summed over all its executions.
#[derive(Default)]
pub(crate) struct OperatorCounters {
    rows: AtomicU64,
    left_out: AtomicU64,
    spilled_bytes: AtomicU64,
    loops: AtomicU64,
    time_ns: AtomicU64,
    first_row_ns: AtomicU64,
    scanned: AtomicU64,
    in_columns: AtomicBool,
}

/// A snapshot of one operator's statistics.
#[derive(Debug, Clone, Copy)]
pub struct OperatorStatistics {
    pub rows: u64,
    /// The number of rows dropped by runtime filters.
    pub left_out: u64,
    /// The bytes that the operator itself wrote to spill files, excluding its inputs.
    pub spilled_bytes: u64,
    /// The number of times the operator was started or was run for another outer row.
    pub loops: u64,
    /// The execution time. For a row-based operator it includes the inputs. For a vectorized operator it
    /// excludes the inputs and is summed over all threads.
    pub time: Duration,
    /// The part of `time` until the first batch of rows was complete.
    pub first_row_time: Duration,
    /// For a table scan, the number of stored rows and index entries that it read, including those of its subqueries.
    pub scanned: u64,
    pub in_columns: bool,
}

impl Profile {
    /// Runs `work` and records its operators' statistics in this profile.
    pub async fn of<T>(self: Arc<Self>, work: impl Future<Output = T>) -> T {
        PROFILE.scope(self, work).await
    }

    /// Returns the profile of the current task's statement, if it is being profiled.
    pub fn current() -> Option<Arc<Profile>> {
        PROFILE.try_with(Arc::clone).ok()
    }

    /// Records the executed plan as EXPLAIN rows.
    pub fn set_plan(&self, plan: Vec<ExplainRow>) {
        *self.plan.lock() = plan;
    }

    pub fn take_plan(&self) -> Vec<ExplainRow> {
        std::mem::take(&mut *self.plan.lock())
    }

    /// Returns the statistics of `node`, or `None` if it never ran.
    pub fn measured(&self, node: NodeId) -> Option<OperatorStatistics> {
        let operators = self.operators.lock();
        let operator = operators.get(&node)?;
        let measured = OperatorStatistics {
            rows: operator.rows.load(Ordering::Relaxed),
            left_out: operator.left_out.load(Ordering::Relaxed),
            spilled_bytes: operator.spilled_bytes.load(Ordering::Relaxed),
            loops: operator.loops.load(Ordering::Relaxed),
            time: Duration::from_nanos(operator.time_ns.load(Ordering::Relaxed)),
            first_row_time: Duration::from_nanos(operator.first_row_ns.load(Ordering::Relaxed)),
            scanned: operator.scanned.load(Ordering::Relaxed),
            in_columns: operator.in_columns.load(Ordering::Relaxed),
        };
        (measured.loops > 0).then_some(measured)
    }
}

/// Returns the counters for `node`, or `None` if the statement is not being profiled.
pub(crate) fn operator_of(node: &Node) -> Option<Arc<OperatorCounters>> {
    let of = |profile: &Arc<Profile>| profile.operators.lock().entry(node.id()).or_default().clone();
    PROFILE.try_with(of).ok()
}

impl OperatorCounters {
    pub(crate) fn begin(&self, loops: usize) {
        self.loops.fetch_add(loops as u64, Ordering::Relaxed);
    }

    pub(crate) fn leave_out(&self, rows: usize) {
        self.left_out.fetch_add(rows as u64, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, rows: usize, began: Instant) {
        let nanos = began.elapsed().as_nanos() as u64;
        self.time_ns.fetch_add(nanos, Ordering::Relaxed);
        if self.rows.fetch_add(rows as u64, Ordering::Relaxed) == 0 {
            self.first_row_ns.fetch_add(nanos, Ordering::Relaxed);
        }
    }

    pub(crate) fn add_scanned(&self, rows: u64) {
        self.scanned.fetch_add(rows, Ordering::Relaxed);
    }

    /// Marks the operator as vectorized. Its counters are then updated by the worker tasks that run its
    /// pipeline.
    pub(crate) fn in_columns(self: Arc<Self>) -> Arc<Self> {
        self.in_columns.store(true, Ordering::Relaxed);
        self
    }
}

/// Attributes the output of `executor` to `node`, if the statement is being profiled.
pub(crate) fn profiled<'p>(executor: Box<dyn Executor + 'p>, node: &Node) -> Box<dyn Executor + 'p> {
    let Some(operator) = operator_of(node) else {
        return executor;
    };
    operator.begin(1);
    Box::new(ProfiledExecutor {
        inner: executor,
        operator,
    })
}

/// Wraps an executor and records its rows, time and spilled bytes.
struct ProfiledExecutor<'p> {
    inner: Box<dyn Executor + 'p>,
    operator: Arc<OperatorCounters>,
}

#[boxed_async]
impl Executor for ProfiledExecutor<'_> {
    fn want(&mut self, rows: usize) {
        self.inner.want(rows);
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        let (began, read_before) = (Instant::now(), rt.env.statement.rows_read());
        let (more, spilled) = counting_spills(self.inner.next(rt, out)).await;
        self.operator.spilled_bytes.fetch_add(spilled, Ordering::Relaxed);
        self.operator
            .add_scanned(rt.env.statement.rows_read().saturating_sub(read_before));
        self.operator.add(out.len(), began);
        more
    }
}
