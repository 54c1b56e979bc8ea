//! Starts and ends an attempt, and passes it to the code for its kind of statement.

use std::sync::Arc;

use futures::future::BoxFuture;
use ilmenite_error::{Error, Result};
use ilmenite_expr::EvalContext;
use ilmenite_plan::{PlannedStatement, PlannedStatementKind, TableScan};
use ilmenite_store::{Timestamp, TxnMode};
use ilmenite_table::take_snapshot;

use super::{AttemptContext, AttemptResult};
use crate::backfill::BatchInput;
use crate::dml::context::DmlContext;
use crate::dml::returning::ReturnedRows;
use crate::dml::selection::select;
use crate::dml::visibility::{observes_writes, scans_of};
use crate::dml::write_context::WriteContext;
use crate::dml::{delete, insert_source, update};
use crate::env::StatementEnv;
use crate::query;
use crate::read_tracking::ReadTracker;
use crate::runtime::{Runtime, SubqueryRows, SubqueryRunner};
use crate::shared_transaction::TxnHandle;
use crate::statement_locks::{LockRules, StatementLocks};

/// How an attempt reads the latest committed data, as opposed to the transaction's snapshot.
#[derive(Debug, Clone, Copy)]
pub struct CurrentReadOptions {
    pub as_of: Timestamp,
    /// The transaction's snapshot, if the scans that take no locks must use it.
    pub snapshot: Option<Timestamp>,
    /// Whether the isolation level is above READ COMMITTED.
    pub is_repeatable: bool,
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
        let (reads, locks, is_pessimistic) = {
            let mut txn = transaction.lock()?;
            txn.begin_attempt();
            let mut rules = LockRules::of(planned, &txn, newest.is_repeatable);
            if env.batch_snapshot().is_some() {
                rules = rules.for_backfill();
            }
            // A batch that waits for no lock is short, so it may lock the gaps too, which is cheaper than each row.
            rules.locks_gaps |= env
                .batch
                .is_some_and(|batch| matches!(batch.input, BatchInput::Range(_)))
                && env.settings.lock_wait_timeout.is_zero();
            (
                ReadTracker::new(&txn, rules, newest.as_of),
                StatementLocks::new(&txn, rules, newest.as_of),
                txn.mode() == TxnMode::Pessimistic,
            )
        };
        if let Some((locks, ts)) = locks.as_ref().zip(newest.snapshot) {
            locks.snapshot.get_or_init(|| ts);
        }
        let is_for_share = |scan: &TableScan| {
            scan.lock
                .is_some_and(|lock| !lock.is_for_update && !lock.is_implicit)
        };
        if planned.has_locking_reads
            && !env.store.has_shared_locks()
            && scans_of(planned).into_iter().any(is_for_share)
        {
            eval.warn(Error::not_supported_yet(
                "shared row locks on this version of TiKV (FOR SHARE takes exclusive locks)",
            ));
        }
        let runner = match env.batch.filter(|batch| batch.snapshot.is_some()) {
            Some(batch) => SubqueryRunner::sharing(planned.subqueries(), rows, &batch.shared.lock()),
            None => SubqueryRunner::new(planned.subqueries(), rows),
        };
        let work = AttemptContext {
            runner: &runner,
            reads: reads.as_ref(),
            locks: locks.as_ref(),
            write: WriteContext {
                env,
                eval,
                for_update_ts: newest.as_of,
                is_pessimistic,
                is_repeatable: newest.is_repeatable,
                changes_duplicates: matches!(&planned.kind, PlannedStatementKind::Insert(plan) if plan.replace || plan.on_duplicate.is_some()),
                partitions: None,
            },
        };
        let result = work.run(planned, &mut transaction).await?;
        // The first plain read of a REPEATABLE READ transaction can be part of a locking query.
        if let Some(ts) = locks.as_ref().and_then(|locks| locks.snapshot.get())
            && newest.is_repeatable
            && !planned.writes()
        {
            let mut txn = transaction.lock()?;
            if !txn.is_serializable() && txn.snapshot_ts().is_none() {
                take_snapshot(&mut txn, *ts);
            }
        }
        Ok(result)
    })
}

impl AttemptContext<'_> {
    async fn run(
        &self,
        planned: &PlannedStatement,
        transaction: &mut TxnHandle<'_>,
    ) -> Result<AttemptResult> {
        use PlannedStatementKind as Kind;
        if let Some(BatchInput::Selection(items)) = self.write.env.batch.map(|batch| &batch.input) {
            let rt = Runtime {
                locks: None,
                ..self.reading_committed()
            };
            Box::pin(select(planned, &rt, items)).await?;
            return Ok(AttemptResult::Delete(0));
        }
        let cx = &mut DmlContext::new(self, transaction, observes_writes(planned));
        cx.returned = planned
            .returning()
            .map(|clause| ReturnedRows::new(clause, cx.env()));
        let result = match &planned.kind {
            Kind::Query { plan, .. } => {
                let (rows, found) = query::read_buffered(plan, &self.reading_through(&cx.txn)).await?;
                AttemptResult::Locked {
                    columns: plan.columns.clone(),
                    rows,
                    found,
                }
            }
            Kind::Insert(plan) => insert_source::run(cx, plan).await?,
            Kind::Update(plan) => update::run(cx, plan).await?,
            Kind::Delete(plan) => delete::run(cx, plan).await?,
        };
        Ok(match cx.returned.take() {
            Some(returned) => returned.finish(result),
            None => result,
        })
    }
}
