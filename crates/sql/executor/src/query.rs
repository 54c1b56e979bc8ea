//! Executes queries. A plain query streams its rows to the client, and a locking read buffers them.

use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_expr::{EvalContext, Expr};
use ilmenite_plan::{EvalRequirements, Node, NodeKind, QueryPlan, SubqueryPlan};

use super::basic_operators::limit_values;
use super::runtime::{Executor, ReadView, Runtime, SubqueryRows, SubqueryRunner, collect_from};
use crate::build::build;
use crate::env::StatementEnv;
use crate::read_tracking::ReadTracker;
use crate::result::{ResultSink, Row};
use crate::statement_locks::{LockRules, StatementLocks};

pub struct SentRowCounts {
    pub rows: u64,
    /// The value for FOUND_ROWS().
    pub found: u64,
}

/// The OFFSET and LIMIT that are applied to a result as it is sent.
struct ResultLimit {
    skip: u64,
    count: u64,
    /// Whether to keep counting rows after the limit (SQL_CALC_FOUND_ROWS).
    count_on: bool,
}

impl ResultLimit {
    fn of(plan: &QueryPlan, env: &StatementEnv<'_>, eval: &EvalContext) -> Result<ResultLimit> {
        let (count, skip) = match &plan.calc_limit {
            Some(limit) => limit_values(limit, eval)?,
            None if plan.has_limit => (u64::MAX, 0),
            None => (env.settings.select_limit, 0),
        };
        Ok(ResultLimit {
            skip,
            count,
            count_on: plan.calc_found_rows,
        })
    }

    /// Removes the rows before the offset and after the limit from `batch`.
    fn cut(&mut self, batch: &mut Vec<Row>) {
        let skipped = self.skip.min(batch.len() as u64);
        batch.drain(..skipped as usize);
        self.skip -= skipped;
        batch.truncate(usize::try_from(self.count).unwrap_or(usize::MAX));
        self.count -= batch.len() as u64;
    }

    fn done(&self) -> bool {
        self.count == 0 && !self.count_on
    }

    /// Builds the executor whose rows this limit cuts.
    fn build<'p>(&self, root: &'p Node) -> Result<Box<dyn Executor + 'p>> {
        match &root.kind {
            NodeKind::Project { input, exprs } if self.count_on && exprs.iter().any(Expr::has_effect) => {
                Ok(Box::new(SentRowProjection {
                    input: build(input)?,
                    items: exprs
                        .iter()
                        .map(|expr| (expr, EvalRequirements::of([expr])))
                        .collect(),
                    sent: self.skip..self.skip.saturating_add(self.count),
                    position: 0,
                    batch: Vec::new().into_iter(),
                }))
            }
            _ => build(root),
        }
    }
}

/// Evaluates a select list with side effects only for the rows that are sent. The rows that SQL_CALC_FOUND_ROWS
/// merely counts are returned without values.
struct SentRowProjection<'p> {
    input: Box<dyn Executor + 'p>,
    items: Vec<(&'p Expr, EvalRequirements)>,
    sent: Range<u64>,
    position: u64,
    batch: std::vec::IntoIter<Row>,
}

#[boxed_async]
impl Executor for SentRowProjection<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        if self.batch.len() == 0 && self.input.next(rt, out).await? {
            self.batch = std::mem::take(out).into_iter();
        }
        out.clear();
        for row in &mut self.batch {
            let is_sent = self.sent.contains(&self.position);
            self.position += 1;
            if is_sent {
                let mut values = Vec::with_capacity(self.items.len());
                for (expr, needs) in &self.items {
                    values.push(rt.evaluate(needs, &row, || expr.eval(&row, &rt.eval)).await?);
                }
                out.push(values);
                break;
            }
            out.push(Row::new());
        }
        Ok(!out.is_empty())
    }
}

/// Runs a query and streams its rows to `sink`. It takes locks only in a SERIALIZABLE transaction.
pub fn send<'a>(
    env: &'a StatementEnv<'a>,
    plan: &'a QueryPlan,
    subqueries: &'a [SubqueryPlan],
    rows: Arc<SubqueryRows>,
    eval: &'a EvalContext,
    view: ReadView<'a>,
    sink: &'a mut dyn ResultSink,
) -> BoxFuture<'a, Result<SentRowCounts>> {
    Box::pin(async move {
        let runner = SubqueryRunner::new(subqueries, rows);
        let rules = LockRules::SERIALIZABLE;
        let protect = |txn: &ilmenite_store::Transaction| {
            txn.is_serializable().then(|| {
                (
                    ReadTracker::new(txn, rules, view.ts),
                    StatementLocks::new(txn, rules, view.ts),
                )
            })
        };
        let (reads, locks) = view.inspect(protect).flatten().unwrap_or_default();
        let rt = Runtime {
            widening: None,
            env,
            view,
            eval: eval.clone(),
            subqueries: &runner,
            reads: reads.as_ref(),
            locks: locks.as_ref(),
            is_plain_read: view.shared.is_none(),
        };
        let mut window = ResultLimit::of(plan, env, eval)?;
        let mut executor = window.build(&plan.root)?;
        let mut sent = SentRowCounts { rows: 0, found: 0 };
        let mut batch = Vec::new();
        // Fetch the first batch before sending the column definitions, so that an early failure is a plain
        // error and not an aborted result set.
        let mut more = executor.next(&rt, &mut batch).await?;
        sink.columns(&plan.columns).await?;
        // A query without tables sends its row even if it was interrupted, because SLEEP() reports the
        // interruption through its result.
        let one_row = plan.root.is_without_tables();
        while more {
            if !one_row {
                env.statement.turn().await?;
            }
            sent.found += batch.len() as u64;
            window.cut(&mut batch);
            if !batch.is_empty() {
                sent.rows += batch.len() as u64;
                sink.rows(&batch).await?;
            }
            if window.done() {
                break;
            }
            more = executor.next(&rt, &mut batch).await?;
        }
        if !plan.calc_found_rows {
            // As in MySQL, FOUND_ROWS() includes the rows before the statement's own OFFSET.
            sent.found = sent.rows
                + if plan.has_limit {
                    executor.skipped_rows()
                } else {
                    0
                };
        }
        Ok(sent)
    })
}

/// Reads a query's rows, and returns them with the FOUND_ROWS() count. The rows are buffered, because a
/// deadlock restarts an autocommit statement.
pub(crate) async fn read_buffered(plan: &QueryPlan, rt: &Runtime<'_>) -> Result<(Vec<Row>, u64)> {
    let mut window = ResultLimit::of(plan, rt.env, &rt.eval)?;
    let needed = if window.count_on {
        u64::MAX
    } else {
        window.count.saturating_add(window.skip)
    };
    let (mut rows, _memory) = collect_from(
        window.build(&plan.root)?,
        rt,
        usize::try_from(needed).unwrap_or(usize::MAX),
    )
    .await?;
    let found = rows.len() as u64;
    window.cut(&mut rows);
    Ok((rows, found))
}
