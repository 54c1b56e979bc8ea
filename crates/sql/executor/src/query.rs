//! Executes queries. A plain query streams its rows to the client, and a locking read locks its rows first.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_error::Result;
use ilmenite_expr::EvalContext;
use ilmenite_plan::{LockWait, QueryPlan, SubqueryPlan};
use ilmenite_store::{self as store, TxnMode};
use ilmenite_types::Datum;

use super::basic_operators::limit_values;
use super::runtime::{MemoryGuard, ReadView, Runtime, SubqueryRows, SubqueryRunner, collect, row_bytes};
use crate::attempt::AttemptContext;
use crate::build::build;
use crate::env::StatementEnv;
use crate::read_tracking::ReadTracker;
use crate::result::{ResultSink, Row};
use crate::row_locks::RowLocker;
use crate::shared_transaction::TxnHandle;
use crate::write::WriteContext;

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
}

/// Runs a query and streams its rows to `sink`.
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
        let reads = view
            .inspect(|txn| ReadTracker::serializable(txn, view.ts))
            .flatten();
        let rt = Runtime {
            env,
            view,
            eval: eval.clone(),
            subqueries: &runner,
            reads: reads.as_ref(),
            correlated_locks: None,
            is_plain_read: plan.lock.is_none() && view.shared.is_none(),
        };
        let mut executor = build(&plan.root)?;
        let mut window = ResultLimit::of(plan, env, eval)?;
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
            if !plan.lock_keys.is_empty() {
                batch.iter_mut().for_each(|row| row.truncate(plan.columns.len()));
            }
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

/// Reads and locks a query's rows, and returns them with the FOUND_ROWS() count. The rows are buffered,
/// because a conflict with another transaction can restart the statement.
pub(crate) async fn read_and_lock(
    plan: &QueryPlan,
    work: &AttemptContext<'_>,
    transaction: &mut TxnHandle<'_>,
) -> Result<(Vec<Row>, u64)> {
    let WriteContext {
        env,
        eval,
        for_update_ts,
        ..
    } = work.write;
    let locks = !plan.lock_keys.is_empty() && transaction.lock()?.mode() == TxnMode::Pessimistic;
    let mode = plan.lock.filter(|_| locks);
    let locker = mode.map(|mode| RowLocker::new(mode, env, for_update_ts));
    if let Some(locker) = locker {
        if mode.is_some_and(|mode| mode.wait == LockWait::SkipLocked) {
            return lock_free_rows(plan, work, locker, transaction).await;
        }
        work.lock_first(&plan.root, locker, &mut *transaction.lock()?)
            .await?;
    }
    let (mut rows, memory) = collect(&plan.root, &work.reading_through(transaction), usize::MAX).await?;
    let found = rows.len() as u64;
    let mut window = ResultLimit::of(plan, env, eval)?;
    window.cut(&mut rows);
    if let Some(locker) = locker {
        let mut keys: Vec<Bytes> = rows.iter().flat_map(|row| lock_keys(plan, row)).collect();
        keys.sort_unstable();
        keys.dedup();
        locker.lock(keys, &mut *transaction.lock()?).await?;
    }
    rows.iter_mut().for_each(|row| row.truncate(plan.columns.len()));
    drop(memory);
    Ok((rows, found))
}

/// Implements SKIP LOCKED. Locks and returns rows that no other transaction has locked, and stops reading
/// when LIMIT is reached. Its reads are not validated, because it asks for an inconsistent view.
async fn lock_free_rows(
    plan: &QueryPlan,
    work: &AttemptContext<'_>,
    locker: RowLocker,
    transaction: &mut TxnHandle<'_>,
) -> Result<(Vec<Row>, u64)> {
    let WriteContext { env, eval, .. } = work.write;
    let mut window = ResultLimit::of(plan, env, eval)?;
    let mut executor = build(&plan.root)?;
    let mut memory = MemoryGuard::of(env.statement);
    let mut kept = Vec::new();
    let mut found = 0;
    let mut batch = Vec::new();
    while !window.done() {
        let mut rt = work.reading_through(transaction);
        rt.reads = None;
        if !executor.next(&rt, &mut batch).await? {
            break;
        }
        drop(rt);
        for mut row in batch.drain(..) {
            env.statement.turn().await?;
            let keys = lock_keys(plan, &row).collect();
            match locker.lock(keys, &mut *transaction.lock()?).await {
                Ok(()) => {}
                Err(store::Error::LockNotAvailable { .. } | store::Error::LockTimeout { .. }) => continue,
                Err(e) => return Err(e.into()),
            }
            found += 1;
            row.truncate(plan.columns.len());
            let mut row = vec![row];
            window.cut(&mut row);
            memory.grow(row.iter().map(|row| row_bytes(row)).sum())?;
            kept.append(&mut row);
            if window.done() {
                break;
            }
        }
    }
    Ok((kept, found))
}

/// Returns the record keys to lock, which the row carries in extra columns.
fn lock_keys(plan: &QueryPlan, row: &Row) -> impl Iterator<Item = Bytes> {
    let keys = row.get(plan.lock_keys.clone()).unwrap_or_default().iter();
    keys.filter_map(|key| match key {
        Datum::Bytes(key) => Some(key.clone()),
        _ => None,
    })
}
