//! What executors share: the snapshot they read, the statement's context, its subqueries; and how they are driven.

mod guard;
mod runs;

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::off_the_runtime;
use ilmenite_store::{KeyRange, Scan, ScanOptions, StoreRef, Timestamp, Transaction};
use ilmenite_types::Datum;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::cte::KeptRows;
use super::keyed::{Answer, Keyed, OfNothing, OnDemand};
use crate::env::StatementEnv;
use crate::members::{Members, extremes};
use crate::profile::{Counted, operator_of};
use crate::result::Row;
use crate::spill::SpillWriter;
use crate::statement::{LONG_BYTES, compute_aside};
pub(crate) use guard::MemoryGuard;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Calls, Comparer, EvalContext, Expr, Subqueries, SubqueryId};
use ilmenite_planner::{Needs, Node, NodeKind, SemiJoin, SubqueryPlan, Wanted};
pub use runs::SubqueryRows;
use runs::{CACHED_ROWS, Run, RunCache};

/// Rows handed on at once, about.
pub(crate) const BATCH_ROWS: usize = 1024;

/// And of large values no more than so much.
pub(crate) const BATCH_BYTES: u64 = 16 << 20;

/// What a statement reads: a snapshot, with the writes of its transaction over it when there is one.
#[derive(Clone, Copy)]
pub struct ReadView<'a> {
    pub store: &'a StoreRef,
    pub txn: Option<&'a Transaction>,
    pub ts: Timestamp,
}

impl ReadView<'_> {
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(match self.txn {
            Some(txn) => txn.get_at(key, self.ts).await?,
            None => self.store.get(key, self.ts).await?,
        })
    }

    pub(crate) async fn batch_get(&self, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>> {
        if let [key] = keys {
            return Ok(vec![self.get(key).await?]);
        }
        Ok(match self.txn {
            Some(txn) => txn.batch_get_at(keys, self.ts).await?,
            None => self.store.batch_get(keys, self.ts).await?,
        })
    }

    pub(crate) fn scan(&self, range: KeyRange, options: ScanOptions) -> Result<Box<dyn Scan>> {
        Ok(match self.txn {
            Some(txn) => txn.scan_at(range, self.ts, options)?,
            None => self.store.scan(range, self.ts, options)?,
        })
    }
}

/// What executors are given at every call.
pub(crate) struct Runtime<'a> {
    pub env: &'a StatementEnv<'a>,
    pub view: ReadView<'a>,
    pub eval: EvalContext,
    pub subqueries: &'a SubqueryRunner<'a>,
}

impl Runtime<'_> {
    /// Evaluates expressions over a row. Where they wait, `eval` runs again afterwards, and must do the same each time.
    pub(crate) async fn evaluate<T>(
        &self,
        needs: &Needs,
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
            // On the heap: others do not have room for it.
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

    /// Where subqueries run only if they are reached: the evaluation ends at such a one, and begins again when that has run.
    async fn evaluate_in_steps<T>(
        &self,
        needs: &Needs,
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
        let mut calls = Calls::default();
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
            // They come again.
            self.eval.warnings.back_to(&warned);
            // The subquery makes calls of its own.
            calls = self.eval.take_calls();
            let id = not_run.swap_remove(at);
            runner.prepare(self, &[id], row).await?;
        }
    }

    /// Long values are computed with off the runtime, and without a table nobody knows how long they are to become.
    async fn evaluate_long<T>(&self, row: &[Datum], eval: impl Fn() -> Result<T>) -> Result<T> {
        let long = |datum: &Datum| match datum {
            Datum::Bytes(bytes) => bytes.len() > LONG_BYTES,
            Datum::Json(json) => json.as_slice().len() > LONG_BYTES,
            _ => false,
        };
        if row.is_empty() || row.iter().any(long) {
            compute_aside(eval).await
        } else {
            eval()
        }
    }
}

impl Runtime<'_> {
    /// A batch ends once the client holds so much: large values are handed on before there are too many of them.
    pub(crate) fn batch_end(&self) -> u64 {
        let memory = &self.env.statement.memory;
        memory.used_bytes() + BATCH_BYTES.min(memory.quota_bytes() / 8).max(1)
    }

    /// Whether a batch that ends at `end` takes another row. An empty one does, whatever is held: it would mean that there are no more.
    pub(crate) fn has_room(&self, batch: &[Row], end: u64) -> bool {
        batch.is_empty() || (batch.len() < BATCH_ROWS && self.env.statement.memory.used_bytes() < end)
    }
}

/// An operator at work. Rows are pulled in batches.
#[async_trait]
pub(crate) trait Executor: Send {
    /// Replaces the content of `out` by the next rows, at least one; `false` when there are no more.
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool>;
}

/// Makes the executor of a node.
pub(crate) fn build(node: &Node) -> Result<Box<dyn Executor + '_>> {
    build_as(node, true)
}

/// Makes the executor of a node that goes row by row.
pub(crate) fn build_rows(node: &Node) -> Result<Box<dyn Executor + '_>> {
    build_as(node, false)
}

fn build_as(node: &Node, in_columns: bool) -> Result<Box<dyn Executor + '_>> {
    use super::recursive::{RecursiveExecutor, Working};
    use super::{agg, columns, cte, join, once, scan, sets, simple, sort, window};
    if in_columns && let Some(executor) = columns::build(node) {
        return Ok(executor);
    }
    let executor: Box<dyn Executor + '_> = match &node.kind {
        NodeKind::Dual { width } => Box::new(simple::Dual::new(*width)),
        NodeKind::Empty => Box::new(simple::Empty),
        NodeKind::Table(table) => Box::new(scan::TableExecutor::new(table)),
        NodeKind::Virtual(table) => Box::new(simple::Virtual::new(table)),
        NodeKind::Derived(derived) => Box::new(simple::Derived::new(derived)?),
        NodeKind::Cte(scan) => Box::new(cte::CteExecutor::new(scan.subquery)),
        NodeKind::Recursive(node) => Box::new(RecursiveExecutor::new(node)?),
        NodeKind::JsonTable { document, table } => Box::new(simple::JsonRows::new(document, table)),
        NodeKind::Working { subquery } => Box::new(Working::new(*subquery)),
        NodeKind::Expand { input, keys } => Box::new(simple::Expand::new(build(input)?, *keys)),
        NodeKind::Values { rows } => Box::new(simple::Values::new(rows)),
        NodeKind::Filter { input, conditions } => Box::new(simple::Filter::new(build(input)?, conditions)),
        NodeKind::Join(node) => join::build(node)?,
        NodeKind::SemiJoin(node) => Box::new(join::SemiJoinExecutor::new(node)?),
        NodeKind::Aggregate(node) => Box::new(agg::AggregateExecutor::new(node)?),
        NodeKind::Window(node) => Box::new(window::WindowExecutor::new(node)?),
        NodeKind::Project { input, exprs } => Box::new(simple::Project::new(build(input)?, exprs)),
        NodeKind::Distinct { input, keys } => Box::new(once::Distinct::new(build(input)?, keys)),
        NodeKind::Sort { input, keys, limit } => {
            Box::new(sort::SortExecutor::new(build(input)?, keys, limit.as_ref()))
        }
        NodeKind::Limit { input, limit } => Box::new(simple::LimitExecutor::new(build(input)?, limit)),
        NodeKind::Leading {
            input,
            keys,
            limit,
            of_groups,
        } => Box::new(sort::Leading::new(build(input)?, keys, limit, *of_groups)),
        NodeKind::Cut { input, width } => Box::new(simple::Cut::new(build(input)?, *width)),
        NodeKind::SetOp(node) => Box::new(sets::SetOpExecutor::new(node)?),
        NodeKind::Union(node) | NodeKind::IndexMerge(node) => Box::new(sets::UnionExecutor::new(node)),
    };
    Ok(match operator_of(node) {
        None => executor,
        Some(operator) => Box::new(Counted::new(executor, operator)),
    })
}

/// Runs a node to its end, all rows kept. What they take is counted against the statement's memory.
pub(crate) async fn collect(node: &Node, rt: &Runtime<'_>, limit: usize) -> Result<(Vec<Row>, MemoryGuard)> {
    let mut executor = build(node)?;
    let mut memory = MemoryGuard::new(rt);
    let mut rows = Vec::new();
    let mut batch = Vec::new();
    while rows.len() < limit && executor.next(rt, &mut batch).await? {
        rt.env.statement.turn().await?;
        batch.truncate(limit - rows.len());
        memory.grow(batch.iter().map(|row| row_bytes(row)).sum())?;
        rows.append(&mut batch);
    }
    Ok((rows, memory))
}

/// Bytes of memory a row takes, about.
pub(crate) fn row_bytes(row: &[Datum]) -> u64 {
    (std::mem::size_of::<Row>() + row.iter().map(Datum::memory_bytes).sum::<usize>()) as u64
}

/// Gives strings memory of their own, where they are small parts of something large.
pub(crate) fn detach(row: &mut [Datum]) {
    for datum in row {
        if let Datum::Bytes(bytes) = datum {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    }
}

impl MemoryGuard {
    pub(crate) fn new(rt: &Runtime<'_>) -> Self {
        MemoryGuard::of(rt.env.statement)
    }
}

/// Runs subqueries.
pub(crate) struct SubqueryRunner<'a> {
    plans: &'a [SubqueryPlan],
    rows: Arc<SubqueryRows>,
    caches: Mutex<Vec<RunCache>>,
    /// Of each that is a CTE: its rows, once somebody reads them. Of one of IN: those that did not fit.
    kept: Vec<OnceCell<KeptRows>>,
    keyed: Vec<(Keyed, OfNothing)>,
    on_demand: Vec<OnDemand>,
    /// Of those that read themselves: what their last step gave, as long as they run.
    working: Mutex<Vec<(usize, Weak<KeptRows>)>>,
}

impl<'a> SubqueryRunner<'a> {
    pub(crate) fn new(plans: &'a [SubqueryPlan], rows: Arc<SubqueryRows>) -> Self {
        let caches = plans.iter().map(|_| RunCache::default()).collect();
        SubqueryRunner {
            plans,
            rows,
            caches: Mutex::new(caches),
            kept: plans.iter().map(|_| OnceCell::new()).collect(),
            keyed: plans.iter().map(|_| Default::default()).collect(),
            on_demand: plans.iter().map(|_| OnDemand::default()).collect(),
            working: Mutex::default(),
        }
    }

    /// Has the statement none, and no CTE that is kept?
    pub(crate) fn is_empty(&self) -> bool {
        self.plans.is_empty()
    }

    /// The rows that `prepare` has made ready.
    pub(crate) fn ready(&self, id: SubqueryId) -> Result<Arc<Vec<Row>>> {
        self.rows.rows(id)
    }

    /// Of a subquery of IN that reads nothing of the rows around it.
    pub(crate) async fn members(&self, rt: &Runtime<'_>, id: usize) -> Result<Arc<Members>> {
        let id = SubqueryId(id);
        self.prepare(rt, &[id], &[]).await?;
        self.ready(id)?;
        self.rows
            .members(id)
            .ok_or_else(|| Error::bug("a semi join without members"))
    }

    /// `members`, or `None`: they do not fit, and are [`kept`](Self::kept) like the rows of a CTE, some of them more than once.
    pub(crate) async fn members_that_fit(
        &self,
        rt: &Runtime<'_>,
        join: &SemiJoin,
    ) -> Result<Option<Arc<Members>>> {
        let (id, plan) = (join.subquery, self.plan(join.subquery)?);
        if self.kept[id].initialized() {
            return Ok(None);
        }
        // A row that is NULL in part may equal one of any part.
        let may_be_parted = !plan.volatile && (!join.negated || join.left.len() == 1);
        let has_run = self.caches.lock()[id].runs.values().any(|run| run.rows.is_ok());
        if let (Wanted::Members(comparers), true) = (&plan.wanted, may_be_parted && !has_run) {
            let (run, rest) = gather_members(&plan.plan.root, comparers, true, rt).await?;
            if let Some(mut file) = rest {
                let first = run.rows.clone()?;
                for (at, row) in first.iter().enumerate() {
                    rt.env.statement.turn_at(at).await?;
                    file.write(row)?;
                }
                self.keep(id, KeptRows::File(file.keep()?))?;
                return Ok(None);
            }
            self.caches.lock()[id].keep(Vec::new(), run);
        }
        self.members(rt, id).await.map(Some)
    }

    pub(crate) fn set_working(&self, id: usize, rows: &Arc<KeptRows>) {
        let mut working = self.working.lock();
        working.retain(|(other, _)| *other != id);
        working.push((id, Arc::downgrade(rows)));
    }

    pub(crate) fn working(&self, id: usize) -> Result<Arc<KeptRows>> {
        let working = self.working.lock();
        let found = working.iter().find(|(other, _)| *other == id);
        found
            .and_then(|(_, rows)| rows.upgrade())
            .ok_or_else(|| Error::bug("a recursive CTE read outside of itself"))
    }

    /// The rows of a CTE, made now if nobody has read them yet.
    pub(crate) async fn kept(&self, rt: &Runtime<'_>, id: usize) -> Result<&KeptRows> {
        let plan = self.plan(id)?;
        self.kept[id]
            .get_or_try_init(|| KeptRows::of(&plan.plan.root, rt))
            .await
    }

    /// The rows of one that was run before the statement.
    pub(crate) fn keep(&self, id: usize, rows: KeptRows) -> Result<()> {
        self.kept[id]
            .set(rows)
            .map_err(|_| Error::bug("rows were read before they were locked"))
    }

    pub(crate) fn plan(&self, id: usize) -> Result<&'a SubqueryPlan> {
        self.plans
            .get(id)
            .ok_or_else(|| Error::bug(format!("there is no subquery {id}")))
    }

    /// Has the rows of these subqueries ready for evaluating an expression over `row`.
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
        let nested = Needs::of(&plan.outer).subqueries;
        if !nested.is_empty() {
            self.prepare(rt, &nested, row).await?;
        }
        let mut outer = Vec::with_capacity(plan.outer.len());
        for expr in &plan.outer {
            outer.push(expr.eval(row, &rt.eval)?);
        }
        let mut key = Vec::new();
        for (value, expr) in outer.iter().zip(&plan.outer) {
            // Exact: values that compare equal may still be told apart inside.
            append_exact(value, &mut key);
            debug_assert!(!matches!(expr.op, ilmenite_expr::Op::Aggregate { .. }));
        }
        let cached = self
            .caches
            .lock()
            .get(id)
            .and_then(|cache| cache.runs.get(&key).cloned());
        let run = match cached {
            Some(run) => run,
            None => {
                rt.env.statement.turn().await?;
                if let Some(rows) = self.by_key(rt, id, &outer).await? {
                    self.rows.set(id, Some(Run::of(Ok(rows))));
                    return Ok(());
                }
                // An error counts only if the expression really asks for the rows.
                let warned = rt.eval.warnings.mark();
                let mut run = self
                    .run(rt, plan, &outer)
                    .await
                    .unwrap_or_else(|e| Run::of(Err(e)));
                run.warnings = rt.eval.warnings.withhold(&warned).map(Arc::new);
                if rt.env.statement.cancel.is_cancelled() {
                    return Err(rt.env.statement.stop_error());
                }
                let small = run.rows.as_ref().is_ok_and(|rows| rows.len() <= CACHED_ROWS);
                if let Some(cache) = self.caches.lock().get_mut(id)
                    && (small || outer.is_empty())
                    && !plan.volatile
                {
                    cache.keep(key, run.clone());
                }
                run
            }
        };
        self.rows.set(id, Some(run));
        Ok(())
    }

    /// The rows for an outer row, where those for all are there.
    async fn by_key(&self, rt: &Runtime<'_>, id: usize, outer: &[Datum]) -> Result<Option<Arc<Vec<Row>>>> {
        let plan = self.plan(id)?;
        let Some(by_key) = &plan.keyed else {
            return Ok(None);
        };
        let (keyed, of_nothing) = &self.keyed[id];
        Ok(match keyed.answer(by_key, outer, plan.wanted.most(), rt).await? {
            Answer::Unknown => None,
            Answer::Rows(rows) => Some(Arc::new(rows)),
            Answer::OfNothing => {
                let run = || async { self.run(rt, plan, outer).await?.rows };
                Some(of_nothing.get_or_try_init(run).await?.clone())
            }
        })
    }

    async fn run(&self, rt: &Runtime<'_>, plan: &SubqueryPlan, outer: &[Datum]) -> Result<Run> {
        let inner = Runtime {
            env: rt.env,
            view: rt.view,
            eval: rt.eval.with_outer(outer),
            subqueries: self,
        };
        let root = &plan.plan.root;
        match &plan.wanted {
            Wanted::Members(comparers) => Ok(gather_members(root, comparers, false, &inner).await?.0),
            Wanted::Extremes(comparer) => {
                let (mut executor, mut batch, mut rows) = (build(root)?, Vec::new(), Vec::new());
                while executor.next(&inner, &mut batch).await? {
                    rt.env.statement.turn().await?;
                    rows = extremes(rows.into_iter().chain(batch.drain(..)), comparer, &rt.eval)?;
                }
                rows.iter_mut().for_each(|row| detach(row));
                Ok(Run::of(Ok(Arc::new(rows))))
            }
            Wanted::OnDemand { whole, key } => {
                let rows = Box::pin(self.on_demand[*whole].rows(*whole, key, outer, &inner)).await?;
                Ok(Run::of(Ok(Arc::new(rows))))
            }
            Wanted::All | Wanted::First(_) => {
                let (rows, memory) = collect(root, &inner, plan.wanted.most()).await?;
                Ok(Run {
                    memory: Some(Arc::new(memory)),
                    ..Run::of(Ok(Arc::new(rows)))
                })
            }
        }
    }
}

/// Runs the node to its end. `may_spill`: once memory is refused, rows that are not among the members yet go to the file.
async fn gather_members(
    node: &Node,
    comparers: &[Comparer],
    may_spill: bool,
    rt: &Runtime<'_>,
) -> Result<(Run, Option<SpillWriter>)> {
    let (mut executor, mut batch, mut memory) = (build(node)?, Vec::new(), MemoryGuard::new(rt));
    let mut members = Members::new(comparers);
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
                // Its key takes as much again.
                let bytes = 2 * row_bytes(kept);
                if !may_spill {
                    memory.grow(bytes)?;
                } else if !memory.take(bytes) {
                    rest = Some(SpillWriter::new(rt.env.spill_dir)?);
                }
            }
        }
    }
    let run = Run {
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

/// Do all conditions hold for the row?
pub(crate) async fn holds(
    conditions: &[Expr],
    needs: &Needs,
    row: &[Datum],
    rt: &Runtime<'_>,
) -> Result<bool> {
    if needs.nothing() {
        return holds_now(conditions, row, &rt.eval);
    }
    rt.evaluate(needs, row, || holds_now(conditions, row, &rt.eval))
        .await
}

/// `holds` for conditions that need nothing but the row.
pub(crate) fn holds_now(conditions: &[Expr], row: &[Datum], eval: &EvalContext) -> Result<bool> {
    for condition in conditions {
        if condition.eval_bool(row, eval)? != Some(true) {
            return Ok(false);
        }
    }
    Ok(true)
}
