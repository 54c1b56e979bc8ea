//! The infrastructure that all operators share: the `Executor` trait, the read snapshot, expression
//! evaluation and subquery execution.

mod batch_limit;
mod memory_guard;
mod subquery_results;
mod widening;

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::{ErrorClass, off_the_runtime};
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Comparer, EvalContext, Expr, RecordedCalls, Subqueries, SubqueryId};
use ilmenite_plan::{EvalRequirements, Node, SemiJoin, SubqueryPlan, SubqueryResultMode};
use ilmenite_store::{KeyRange, Scan, ScanOptions, StoreRef, Timestamp, Transaction};
use ilmenite_types::Datum;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::cte::MaterializedRows;
use super::decorrelation::{DecorrelatedSubquery, EmptyAggregateCache, LazyInSubquery, SubqueryLookup};
use crate::backfill::SharedResults;
use crate::build::build;
use crate::env::StatementEnv;
use crate::fulltext::SearchCache;
use crate::read_tracking::ReadTracker;
use crate::result::Row;
use crate::shared_transaction::SharedTransaction;
use crate::spill::SpillWriter;
use crate::statement::{LONG_BYTES, compute_blocking};
use crate::statement_locks::StatementLocks;
use crate::value_set::{SubqueryValueSet, extremes};
use subquery_results::{CACHED_ROWS, SubqueryResult, SubqueryResultCache};

pub(crate) use batch_limit::{BATCH_ROWS, BatchLimit, row_bytes};
pub(crate) use ilmenite_expr::detach;
pub(crate) use memory_guard::MemoryGuard;
pub use subquery_results::SubqueryRows;
pub(crate) use widening::Widening;

/// The data that a statement reads: an MVCC snapshot, overlaid with the transaction's own writes if there is
/// a transaction.
#[derive(Clone, Copy)]
pub struct ReadView<'a> {
    pub store: &'a StoreRef,
    pub txn: Option<&'a Transaction>,
    /// The transaction of a statement that runs stored programs, in place of `txn`. Such a statement uses
    /// neither push-down nor vectorized execution, because its programs can write at any time.
    pub shared: Option<&'a SharedTransaction>,
    pub ts: Timestamp,
}

impl ReadView<'_> {
    /// Calls `inspect` with the transaction, if there is one.
    pub(crate) fn inspect<T>(&self, inspect: impl FnOnce(&Transaction) -> T) -> Option<T> {
        let shared = self.shared.and_then(|shared| shared.read().ok());
        shared.as_deref().or(self.txn).map(inspect)
    }

    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let shared = self.shared.map(SharedTransaction::read).transpose()?;
        Ok(match shared.as_deref().or(self.txn) {
            Some(txn) => txn.get_at(key, self.ts).await?,
            None => self.store.get(key, self.ts).await?,
        })
    }

    pub(crate) async fn batch_get(&self, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>> {
        if let [key] = keys {
            return Ok(vec![self.get(key).await?]);
        }
        let shared = self.shared.map(SharedTransaction::read).transpose()?;
        Ok(match shared.as_deref().or(self.txn) {
            Some(txn) => txn.batch_get_at(keys, self.ts).await?,
            None => self.store.batch_get(keys, self.ts).await?,
        })
    }

    pub(crate) fn scan(&self, range: KeyRange, options: ScanOptions) -> Result<Box<dyn Scan>> {
        let shared = self.shared.map(SharedTransaction::read).transpose()?;
        Ok(match shared.as_deref().or(self.txn) {
            Some(txn) => txn.scan_at(range, self.ts, options)?,
            None => self.store.scan(range, self.ts, options)?,
        })
    }
}

/// The context that is passed to every executor call.
pub(crate) struct Runtime<'a> {
    pub env: &'a StatementEnv<'a>,
    pub view: ReadView<'a>,
    pub eval: EvalContext,
    pub subqueries: &'a SubqueryRunner<'a>,
    /// The tracker that every scan must report its reads to, if the transaction validates them.
    pub reads: Option<&'a ReadTracker>,
    /// The state of the scans that take locks, if the statement can have any.
    pub locks: Option<&'a StatementLocks>,
    /// Whether the statement is a query that takes no locks. Only such a statement is pushed down.
    pub is_plain_read: bool,
    /// The request to a vector search below a join.
    pub widening: Option<&'a Widening>,
}

impl Runtime<'_> {
    /// Evaluates expressions on a row by calling `eval`, after running the subqueries in `needs`. If the
    /// expressions call a blocking function, `eval` is run again after the wait, so it must be safe to
    /// repeat.
    pub(crate) async fn evaluate<T>(
        &self,
        needs: &EvalRequirements,
        row: &[Datum],
        eval: impl Fn() -> Result<T>,
    ) -> Result<T> {
        if !needs.if_reached.is_empty() {
            return Box::pin(self.evaluate_in_steps(needs, row, eval)).await;
        }
        if !needs.subqueries.is_empty() {
            self.subqueries.prepare(self, &needs.subqueries, row).await?;
        }
        if needs.waits {
            // Box this future so that it does not enlarge the future of every evaluation.
            let eval = || {
                if needs.long {
                    off_the_runtime(&eval)
                } else {
                    eval()
                }
            };
            return Box::pin(self.eval.waiting(eval)).await;
        }
        if needs.long {
            return self.evaluate_long(row, eval).await;
        }
        eval()
    }

    /// Evaluates expressions whose subqueries must run only if evaluation reaches them. Evaluation stops at
    /// such a subquery, runs it, and then restarts.
    async fn evaluate_in_steps<T>(
        &self,
        needs: &EvalRequirements,
        row: &[Datum],
        eval: impl Fn() -> Result<T>,
    ) -> Result<T> {
        let (runner, mut not_run) = (self.subqueries, needs.if_reached.clone());
        for id in &needs.subqueries {
            match not_run.contains(id) {
                true => runner.rows.set(id.0, None),
                false => runner.prepare(self, std::slice::from_ref(id), row).await?,
            }
        }
        let eval = || {
            if needs.long {
                off_the_runtime(&eval)
            } else {
                eval()
            }
        };
        let mut calls = RecordedCalls::default();
        loop {
            let warned = self.eval.warnings.mark();
            let at = {
                let result = self.eval.waiting_after(calls, eval).await;
                let missed = runner.rows.take_missed();
                let Some(at) = not_run.iter().position(|id| Some(*id) == missed) else {
                    return result;
                };
                at
            };
            // Discard the warnings of the interrupted evaluation, because the restarted evaluation raises
            // them again.
            self.eval.warnings.back_to(&warned);
            // Set aside the results of the blocking function calls made so far, which the restarted
            // evaluation reuses. The subquery records the results of its own calls in the same place.
            calls = self.eval.take_calls();
            let id = not_run.swap_remove(at);
            runner.prepare(self, &[id], row).await?;
        }
    }

    /// Evaluates expressions outside the async runtime if the row has large values, so that slow evaluation
    /// does not block other statements. An empty row (a query without tables) is treated the same way,
    /// because the size of its computed values is unknown.
    async fn evaluate_long<T>(&self, row: &[Datum], eval: impl Fn() -> Result<T>) -> Result<T> {
        let long = |datum: &Datum| match datum {
            Datum::Bytes(bytes) => bytes.len() > LONG_BYTES,
            Datum::Json(json) => json.as_slice().len() > LONG_BYTES,
            _ => false,
        };
        if row.is_empty() || row.iter().any(long) {
            compute_blocking(eval).await
        } else {
            eval()
        }
    }
}

/// A running row-based operator. Its parent pulls rows from it in batches.
#[boxed_async]
pub(crate) trait Executor: Send {
    /// Replaces the contents of `out` with the next non-empty batch. Returns `false` when no rows remain.
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool>;

    /// Announces that the consumer may stop after this many more rows, so that locking scans lock nothing beyond
    /// them. It is called only in statements that take locks, and a batch may still be larger.
    fn want(&mut self, _rows: usize) {}

    /// Returns the number of rows that an OFFSET has removed from this operator's output so far.
    fn skipped_rows(&self) -> u64 {
        0
    }
}

/// Runs `node` and collects up to `limit` rows, which count against the statement's memory quota.
pub(crate) async fn collect(node: &Node, rt: &Runtime<'_>, limit: usize) -> Result<(Vec<Row>, MemoryGuard)> {
    collect_from(build(node)?, rt, limit).await
}

pub(crate) async fn collect_from(
    mut executor: Box<dyn Executor + '_>,
    rt: &Runtime<'_>,
    limit: usize,
) -> Result<(Vec<Row>, MemoryGuard)> {
    let mut memory = MemoryGuard::new(rt);
    let mut rows = Vec::new();
    let mut batch = Vec::new();
    if rt.locks.is_some() && limit < usize::MAX {
        executor.want(limit);
    }
    while rows.len() < limit && executor.next(rt, &mut batch).await? {
        rt.env.statement.turn().await?;
        batch.truncate(limit - rows.len());
        rt.env.statement.detach_retained(&mut batch);
        memory.grow(batch.iter().map(|row| row_bytes(row)).sum())?;
        rows.append(&mut batch);
    }
    Ok((rows, memory))
}

impl MemoryGuard {
    pub(crate) fn new(rt: &Runtime<'_>) -> Self {
        MemoryGuard::of(rt.env.statement)
    }
}

/// Runs a statement's subqueries and caches their results.
pub(crate) struct SubqueryRunner<'a> {
    plans: &'a [SubqueryPlan],
    rows: Arc<SubqueryRows>,
    results: Arc<SubqueryResults>,
    pub searches: SearchCache,
    /// The working table (the previous iteration's rows) of each running recursive CTE.
    working: Mutex<Vec<(usize, Weak<MaterializedRows>)>>,
}

/// The results that each of a statement's subqueries retains for later rows.
struct SubqueryResults {
    caches: Mutex<Vec<SubqueryResultCache>>,
    /// The materialized rows of each subquery. A CTE is materialized on first read, and an IN subquery is
    /// stored here if it was spilled.
    kept: Vec<OnceCell<MaterializedRows>>,
    keyed: Vec<(DecorrelatedSubquery, EmptyAggregateCache)>,
    on_demand: Vec<LazyInSubquery>,
}

impl SubqueryResults {
    fn new(count: usize) -> Arc<Self> {
        fn defaults<T: Default>(count: usize) -> Vec<T> {
            std::iter::repeat_with(T::default).take(count).collect()
        }
        Arc::new(SubqueryResults {
            caches: Mutex::new(defaults(count)),
            kept: defaults(count),
            keyed: defaults(count),
            on_demand: defaults(count),
        })
    }
}

impl<'a> SubqueryRunner<'a> {
    pub(crate) fn new(plans: &'a [SubqueryPlan], rows: Arc<SubqueryRows>) -> Self {
        SubqueryRunner::with_results(plans, rows, SubqueryResults::new(plans.len()))
    }

    /// Creates a runner that uses the results of the earlier batches of a backfill.
    pub(crate) fn sharing(
        plans: &'a [SubqueryPlan],
        rows: Arc<SubqueryRows>,
        shared: &SharedResults,
    ) -> Self {
        let results = shared
            .get(plans)
            .unwrap_or_else(|| SubqueryResults::new(plans.len()));
        shared.insert(plans, results.clone());
        SubqueryRunner::with_results(plans, rows, results)
    }

    fn with_results(
        plans: &'a [SubqueryPlan],
        rows: Arc<SubqueryRows>,
        results: Arc<SubqueryResults>,
    ) -> Self {
        SubqueryRunner {
            plans,
            rows,
            results,
            searches: SearchCache::default(),
            working: Mutex::default(),
        }
    }

    /// Returns whether the statement has no subqueries and no materialized CTEs.
    pub(crate) fn is_empty(&self) -> bool {
        self.plans.is_empty()
    }

    /// Returns the subquery's rows from the last call to `prepare`.
    pub(crate) fn ready(&self, id: SubqueryId) -> Result<Arc<Vec<Row>>> {
        self.rows.rows(id)
    }

    /// Returns the value set of an uncorrelated IN subquery, running the subquery if necessary.
    pub(crate) async fn members(&self, rt: &Runtime<'_>, id: usize) -> Result<Arc<SubqueryValueSet>> {
        let id = SubqueryId(id);
        self.prepare(rt, &[id], &[]).await?;
        self.ready(id)?;
        self.rows
            .members(id)
            .ok_or_else(|| Error::bug("the subquery of a semi-join has no value set"))
    }

    /// Returns the hash set of an IN subquery's rows, or `None` if the set does not fit in memory. In that
    /// case the rows, possibly with duplicates, are spilled and can be read through [`kept`](Self::kept) like
    /// those of a CTE.
    pub(crate) async fn members_that_fit(
        &self,
        rt: &Runtime<'_>,
        join: &SemiJoin,
    ) -> Result<Option<Arc<SubqueryValueSet>>> {
        let (id, plan) = (join.subquery, self.plan(join.subquery)?);
        if self.results.kept[id].initialized() {
            return Ok(None);
        }
        // A multi-column NOT IN cannot be spilled to hash partitions, because a row that is partly NULL may
        // match rows in any partition.
        let may_be_parted = !plan.volatile && (!join.negated || join.left.len() == 1);
        let has_run = self.results.caches.lock()[id]
            .runs
            .values()
            .any(|run| run.rows.is_ok());
        if let (SubqueryResultMode::Members(comparers), true) = (&plan.wanted, may_be_parted && !has_run) {
            let (run, rest) = gather_members(&plan.plan.root, comparers, true, rt).await?;
            if let Some(mut file) = rest {
                let first = run.rows.clone()?;
                for (at, row) in first.iter().enumerate() {
                    rt.env.statement.turn_at(at).await?;
                    file.write(row)?;
                }
                self.keep(id, MaterializedRows::File(file.keep()?))?;
                return Ok(None);
            }
            self.results.caches.lock()[id].keep(Vec::new(), run, rt.env.statement);
        }
        self.members(rt, id).await.map(Some)
    }

    pub(crate) fn set_working(&self, id: usize, rows: &Arc<MaterializedRows>) {
        let mut working = self.working.lock();
        working.retain(|(other, _)| *other != id);
        working.push((id, Arc::downgrade(rows)));
    }

    pub(crate) fn working(&self, id: usize) -> Result<Arc<MaterializedRows>> {
        let working = self.working.lock();
        let found = working.iter().find(|(other, _)| *other == id);
        found.and_then(|(_, rows)| rows.upgrade()).ok_or_else(|| {
            Error::bug("the working table of a recursive CTE was read while the CTE was not running")
        })
    }

    /// Returns the rows of a CTE, materializing them on first use.
    pub(crate) async fn kept(&self, rt: &Runtime<'_>, id: usize) -> Result<&MaterializedRows> {
        let plan = self.plan(id)?;
        self.results.kept[id]
            .get_or_try_init(|| MaterializedRows::of(&plan.plan.root, rt))
            .await
    }

    /// Stores the spilled rows of an IN subquery for later readers.
    pub(crate) fn keep(&self, id: usize, rows: MaterializedRows) -> Result<()> {
        self.results.kept[id].set(rows).map_err(|_| {
            Error::bug("cannot store the result of a spilled subquery: it has already been materialized")
        })
    }

    pub(crate) fn plan(&self, id: usize) -> Result<&'a SubqueryPlan> {
        self.plans
            .get(id)
            .ok_or_else(|| Error::bug(format!("subquery {id} is not in the plan")))
    }

    /// Runs the subqueries `ids` for the outer row `row`, so that an expression can then be evaluated on that
    /// row.
    pub(crate) fn prepare<'f>(
        &'f self,
        rt: &'f Runtime<'_>,
        ids: &'f [SubqueryId],
        row: &'f [Datum],
    ) -> BoxFuture<'f, Result<()>> {
        Box::pin(async move {
            for id in ids {
                self.prepare_one(rt, id.0, row).await?;
            }
            Ok(())
        })
    }

    async fn prepare_one(&self, rt: &Runtime<'_>, id: usize, row: &[Datum]) -> Result<()> {
        let plan = self.plan(id)?;
        let needs = EvalRequirements::of(&plan.outer);
        let values = || {
            plan.outer
                .iter()
                .map(|expr| expr.eval(row, &rt.eval))
                .collect::<Result<Row>>()
        };
        let outer = match needs.nothing() {
            true => values()?,
            false => Box::pin(rt.evaluate(&needs, row, values)).await?,
        };
        let mut key = Vec::new();
        for (value, expr) in outer.iter().zip(&plan.outer) {
            // Build the subquery cache key from the exact outer values, because the subquery may return
            // different results for values that compare equal.
            append_exact(value, &mut key);
            debug_assert!(!matches!(expr.op, ilmenite_expr::Op::Aggregate { .. }));
        }
        let cached = self
            .results
            .caches
            .lock()
            .get(id)
            .and_then(|cache| cache.runs.get(&key).cloned());
        let run = match cached {
            Some(run) => run,
            None => {
                rt.env.statement.turn().await?;
                if let Some(rows) = self.by_key(rt, id, &outer).await? {
                    self.rows.set(id, Some(SubqueryResult::of(Ok(rows))));
                    return Ok(());
                }
                // Errors and warnings are deferred, and are reported only if the expression uses the
                // subquery's result.
                let warned = rt.eval.warnings.mark();
                let mut run = match self.run(rt, plan, &outer).await {
                    // A failed lock request ends the statement even if the result is not used.
                    Err(e) if e.class() == ErrorClass::Transient => return Err(e),
                    run => run.unwrap_or_else(|e| SubqueryResult::of(Err(e))),
                };
                run.warnings = rt.eval.warnings.withhold(&warned).map(Arc::new);
                if rt.env.statement.cancel.is_cancelled() {
                    return Err(rt.env.statement.stop_error());
                }
                let small = run.rows.as_ref().is_ok_and(|rows| rows.len() <= CACHED_ROWS);
                if let Some(cache) = self.results.caches.lock().get_mut(id)
                    && (small || outer.is_empty())
                    && !plan.volatile
                {
                    cache.keep(key, run.clone(), rt.env.statement);
                }
                run
            }
        };
        self.rows.set(id, Some(run));
        Ok(())
    }

    /// Looks up the result for an outer row in the decorrelated subquery. Returns `None` if the subquery must
    /// be run for this row instead.
    async fn by_key(&self, rt: &Runtime<'_>, id: usize, outer: &[Datum]) -> Result<Option<Arc<Vec<Row>>>> {
        let plan = self.plan(id)?;
        let Some(by_key) = &plan.keyed else {
            return Ok(None);
        };
        let (keyed, of_nothing) = &self.results.keyed[id];
        Ok(match keyed.answer(by_key, outer, plan.wanted.most(), rt).await? {
            SubqueryLookup::Unknown => None,
            SubqueryLookup::Rows(rows) => Some(Arc::new(rows)),
            SubqueryLookup::OfNothing => {
                let run = || async { self.run(rt, plan, outer).await?.rows };
                Some(of_nothing.get_or_try_init(run).await?.clone())
            }
        })
    }

    async fn run(&self, rt: &Runtime<'_>, plan: &SubqueryPlan, outer: &[Datum]) -> Result<SubqueryResult> {
        let inner = Runtime {
            widening: None,
            env: rt.env,
            view: rt.view,
            eval: rt.eval.with_outer(outer),
            subqueries: self,
            reads: rt.reads,
            locks: rt.locks,
            is_plain_read: rt.is_plain_read,
        };
        let root = &plan.plan.root;
        match &plan.wanted {
            SubqueryResultMode::Members(comparers) => {
                Ok(gather_members(root, comparers, false, &inner).await?.0)
            }
            SubqueryResultMode::Extremes(comparer) => {
                let (mut executor, mut batch, mut rows) = (build(root)?, Vec::new(), Vec::new());
                while executor.next(&inner, &mut batch).await? {
                    rt.env.statement.turn().await?;
                    rows = extremes(rows.into_iter().chain(batch.drain(..)), comparer, &rt.eval)?;
                }
                rows.iter_mut().for_each(|row| detach(row));
                Ok(SubqueryResult::of(Ok(Arc::new(rows))))
            }
            SubqueryResultMode::OnDemand { whole, key } => {
                let rows = Box::pin(self.results.on_demand[*whole].rows(*whole, key, outer, &inner)).await?;
                Ok(SubqueryResult::of(Ok(Arc::new(rows))))
            }
            SubqueryResultMode::All | SubqueryResultMode::First(_) => {
                let (rows, memory) = collect(root, &inner, plan.wanted.most()).await?;
                Ok(SubqueryResult {
                    memory: Some(Arc::new(memory)),
                    ..SubqueryResult::of(Ok(Arc::new(rows)))
                })
            }
        }
    }
}

/// Runs `node` to completion and collects its distinct rows in a hash set. If `may_spill` is set and memory
/// runs out, later rows that are not in the set go to the returned spill file.
async fn gather_members(
    node: &Node,
    comparers: &[Comparer],
    may_spill: bool,
    rt: &Runtime<'_>,
) -> Result<(SubqueryResult, Option<SpillWriter>)> {
    let (mut executor, mut batch, mut memory) = (build(node)?, Vec::new(), MemoryGuard::new(rt));
    let mut members = SubqueryValueSet::new(comparers);
    let mut rest: Option<SpillWriter> = None;
    while executor.next(rt, &mut batch).await? {
        rt.env.statement.turn().await?;
        for row in batch.drain(..) {
            if let Some(file) = &mut rest {
                if !members.keeps(&row, &rt.eval)? {
                    file.write(&row)?;
                }
            } else if let Some(kept) = members.add(row, &rt.eval)? {
                detach(kept);
                // Count the row twice, because the set also stores its encoded key, which is about the same
                // size.
                let bytes = 2 * row_bytes(kept);
                if !may_spill {
                    memory.grow(bytes)?;
                } else if !memory.take(bytes) {
                    rest = Some(SpillWriter::for_intermediate_result(rt.env)?);
                }
            }
        }
    }
    let run = SubqueryResult {
        rows: Ok(members.rows.clone()),
        members: Some(Arc::new(members)),
        memory: Some(Arc::new(memory)),
        warnings: None,
    };
    Ok((run, rest))
}

fn append_exact(value: &Datum, out: &mut Vec<u8>) {
    match value {
        Datum::Null => out.push(0),
        Datum::Int(n) => {
            out.push(1);
            out.extend_from_slice(&n.to_le_bytes());
        }
        Datum::Bytes(bytes) => {
            out.push(2);
            out.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
            out.extend_from_slice(bytes);
        }
        other => {
            let text = format!("{other:?}");
            out.push(3);
            out.extend_from_slice(&(text.len() as u64).to_le_bytes());
            out.extend_from_slice(text.as_bytes());
        }
    }
}

/// Returns whether all conditions are true for the row.
pub(crate) async fn holds(
    conditions: &[Expr],
    needs: &EvalRequirements,
    row: &[Datum],
    rt: &Runtime<'_>,
) -> Result<bool> {
    if needs.nothing() {
        return holds_now(conditions, row, &rt.eval);
    }
    if rt.locks.is_some() && conditions.len() > 1 && !needs.subqueries.is_empty() {
        return Box::pin(holds_one_by_one(conditions, row, rt)).await;
    }
    rt.evaluate(needs, row, || holds_now(conditions, row, &rt.eval))
        .await
}

/// Works like `holds`, but runs no subquery after a condition has failed, because it would lock rows.
async fn holds_one_by_one(conditions: &[Expr], row: &[Datum], rt: &Runtime<'_>) -> Result<bool> {
    for condition in conditions.chunks(1) {
        if !rt
            .evaluate(&EvalRequirements::of(condition), row, || {
                holds_now(condition, row, &rt.eval)
            })
            .await?
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A synchronous version of `holds`, for conditions that need no subqueries and do not wait.
pub(crate) fn holds_now(conditions: &[Expr], row: &[Datum], eval: &EvalContext) -> Result<bool> {
    for condition in conditions {
        if condition.eval_bool(row, eval)? != Some(true) {
            return Ok(false);
        }
    }
    Ok(true)
}
