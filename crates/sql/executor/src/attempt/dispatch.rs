//! Starts and ends an attempt, and passes it to the code for its kind of statement.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_error::{Error, Result};
use ilmenite_expr::EvalContext;
use ilmenite_plan::{PlannedStatement, PlannedStatementKind, QueryPlan};
use ilmenite_store::Timestamp;
use ilmenite_table::is_record_key;

use super::{AttemptContext, AttemptResult};
use crate::cte::MaterializedRows;
use crate::env::StatementEnv;
use crate::query;
use crate::read_tracking::ReadTracker;
use crate::row_by_row::RowByRow;
use crate::row_locks::{CorrelatedLocks, lock_modes};
use crate::runtime::{MemoryGuard, SubqueryRows, SubqueryRunner, row_bytes};
use crate::shared_transaction::{ProgramHost, TxnHandle};
use crate::write::WriteContext;

/// How an attempt reads the latest committed data, as opposed to the transaction's snapshot.
#[derive(Debug, Clone, Copy)]
pub struct CurrentReadOptions {
    pub as_of: Timestamp,
    /// Whether the isolation level is at least REPEATABLE READ. A statement that accesses a single row by key
    /// then locks the row before reading it, even if the row is not written, and other statements record the
    /// ranges that they read.
    pub locks_first: bool,
}

/// Runs a planned statement in `transaction`. After an error the transaction may contain partial writes, so
/// the caller must roll it back to its state before the attempt.
pub fn attempt<'a>(
    env: &'a StatementEnv<'a>,
    planned: &'a PlannedStatement,
    rows: Arc<SubqueryRows>,
    eval: &'a EvalContext,
    mut transaction: TxnHandle<'a>,
    newest: CurrentReadOptions,
) -> BoxFuture<'a, Result<AttemptResult>> {
    Box::pin(async move {
        let reads = {
            let mut txn = transaction.lock()?;
            txn.begin_attempt(matches!(planned.kind, PlannedStatementKind::Insert(_)));
            match ReadTracker::serializable(&txn, newest.as_of) {
                None if newest.locks_first => ReadTracker::repeatable_read(planned, &mut txn, newest.as_of),
                reads => reads,
            }
        };
        if !env.store.has_shared_locks()
            && lock_modes(planned).any(|mode| !mode.is_for_update && !mode.is_implicit)
        {
            eval.warn(Error::not_supported_yet(
                "shared row locks on a remote store (FOR SHARE takes exclusive locks)",
            ));
        }
        let correlated_locks = CorrelatedLocks::of(planned, env, newest.as_of)?;
        let runner = SubqueryRunner::new(planned.subqueries(), rows);
        let work = AttemptContext {
            runner: &runner,
            reads: reads.as_ref(),
            correlated_locks: correlated_locks.as_ref(),
            write: WriteContext {
                env,
                eval,
                for_update_ts: newest.as_of,
                locks_first: newest.locks_first,
                partitions: match &planned.kind {
                    PlannedStatementKind::Insert(plan) => plan.partitions.as_deref(),
                    _ => None,
                },
            },
        };
        let (result, mut found_none) = work.run(planned, &mut transaction).await?;
        // A scan records its range when it is dropped, and the subquery runner may still have open scans.
        drop(runner);
        let mut transaction = transaction.lock()?;
        if let Some(locks) = &correlated_locks {
            found_none |= locks.implicit_read_found_none();
            Box::pin(locks.lock(&mut transaction)).await?;
        }
        match (&reads, &result) {
            (Some(reads), AttemptResult::Insert(inserted)) if inserted.records == 1 => {
                reads.inserted_one_row()
            }
            (Some(reads), AttemptResult::Locked { .. }) => reads.locked_rows(planned, found_none),
            _ => {}
        }
        transaction.end_attempt(newest.as_of, is_record_key);
        Ok(result)
    })
}

impl AttemptContext<'_> {
    /// Runs the statement. Also returns whether one of its locking reads found no rows.
    async fn run(
        &self,
        planned: &PlannedStatement,
        transaction: &mut TxnHandle<'_>,
    ) -> Result<(AttemptResult, bool)> {
        use PlannedStatementKind as Kind;
        let mut found_none = false;
        for (id, subquery) in planned.subqueries().iter().enumerate() {
            if subquery.plan.lock.is_some() {
                // Box the future so that it does not enlarge the future of every statement. Few statements
                // have locking subqueries.
                found_none |= Box::pin(self.lock_within(id, &subquery.plan, transaction)).await? == 0;
            }
        }
        let result = match (&planned.kind, transaction) {
            (Kind::Query { plan, .. }, transaction) => {
                let (rows, found) = query::read_and_lock(plan, self, transaction).await?;
                found_none |= found == 0 && plan.lock.is_some();
                AttemptResult::Locked {
                    columns: plan.columns.clone(),
                    rows,
                    found,
                }
            }
            (Kind::Insert(plan), TxnHandle::Exclusive(txn)) => self.insert(plan, txn).await?,
            (Kind::Update(plan), TxnHandle::Exclusive(txn)) => self.update(plan, txn).await?,
            (Kind::Delete(plan), TxnHandle::Exclusive(txn)) => self.delete(plan, txn).await?,
            (Kind::Insert(plan), TxnHandle::Shared(host)) => self.by_row(*host).insert(plan).boxed().await?,
            (Kind::Update(plan), TxnHandle::Shared(host)) => self.by_row(*host).update(plan).boxed().await?,
            (Kind::Delete(plan), TxnHandle::Shared(host)) => self.by_row(*host).delete(plan).boxed().await?,
        };
        Ok((result, found_none))
    }

    fn by_row<'t>(&'t self, host: &'t dyn ProgramHost) -> RowByRow<'t> {
        RowByRow { work: self, host }
    }

    /// Reads and locks the rows of a locking subquery, and caches them for the operator that reads the
    /// subquery. Returns the number of rows that it found.
    async fn lock_within(&self, id: usize, plan: &QueryPlan, transaction: &mut TxnHandle<'_>) -> Result<u64> {
        let (rows, found) = query::read_and_lock(plan, self, transaction).await?;
        let mut memory = MemoryGuard::of(self.env().statement);
        memory.grow(rows.iter().map(|row| row_bytes(row)).sum())?;
        self.runner.keep(id, MaterializedRows::Memory(rows, memory))?;
        Ok(found)
    }
}
