//! Executes a planned statement, and retries it after conflicts with other transactions.

use std::sync::Arc;

use futures::TryFutureExt;
use ilmenite_base::ErrorClass;
use ilmenite_error::{Result, code};
use ilmenite_executor::{
    AttemptResult, CurrentReadOptions, Profile, ResultSink, Retries, SentRowCounts, StatementOutcome,
    SubqueryRows, TxnHandle, attempt, scans_of, send, shares_transaction,
};
use ilmenite_expr::{EvalContext, Subqueries};
use ilmenite_plan::{PlannedStatement, PlannedStatementKind};
use ilmenite_store::{Timestamp, TxnMode};
use ilmenite_vars::Isolation;

use super::eval_context::{RunVariables, apply_side_effects, begin_run_with};
use super::read_only::check_planned_targets;
use super::with_programs::{ReadyStatement, check_nested, run_with_programs};
use crate::context::SessionContext;
use crate::txn::statement::StatementTxn;

pub async fn run_planned(
    ctx: &mut SessionContext,
    planned: &PlannedStatement,
    eval: &EvalContext,
    mut work: StatementTxn,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    if ctx.simulated_schema.is_some() {
        crate::simulation::check_runnable(planned)?;
    }
    ctx.vars.guards.check(planned)?;
    check_planned_targets(ctx, planned, &work)?;
    if ctx.is_nested() {
        check_nested(ctx, planned)?;
    } else if let Some(profile) = Profile::current() {
        let env = ctx.statement_env();
        let txn = work.view(env.store).txn;
        profile.set_plan(ilmenite_plan::explain(planned, eval, &|table| {
            env.may_push_down(table, txn)
        }));
    }
    ctx.engine.summary.count_index_uses(planned, &ctx.engine.catalog);
    if planned.has_locking_reads {
        work.note_locking_reads(&mut ctx.txn);
    }
    let rows = SubqueryRows::new(planned.subqueries().len());
    let subqueries = rows.clone() as Arc<dyn Subqueries>;
    let variables = {
        let used = &planned.variables;
        let gtids = match used.system.is_empty() {
            true => Vec::new(),
            false => Box::pin(ctx.gtid_values(used)).await?,
        };
        begin_run_with(ctx, eval, used, planned.ignores(), Some(subqueries), &gtids)?
    };
    planned
        .warnings
        .iter()
        .for_each(|warning| eval.warn(warning.clone()));
    // If a handler catches the error of a nested statement, the rows before the error stay, as in MySQL.
    let may_end_partway = ctx.is_nested() && ctx.program_state.has_error_handler && planned.writes();
    if shares_transaction(planned) || may_end_partway {
        let statement = ReadyStatement {
            planned,
            eval,
            rows,
            variables: &variables,
        };
        return Box::pin(run_with_programs(ctx, statement, work, sink)).await;
    }
    work.choose_mode(&ctx.txn, planned).await?;
    match &planned.kind {
        PlannedStatementKind::Query { plan, .. } if streams(ctx, planned) => {
            work.settle_read(&ctx.txn, &ctx.statement, planned.reads_one_key())
                .await?;
            let read_ts = work.read_ts;
            let result = {
                let env = ctx.statement_env();
                let view = work.view(env.store);
                let sending = send(&env, plan, planned.subqueries(), rows, eval, view, sink);
                env.statement.until_stopped(sending).await
            };
            match &result {
                Err(error) if error.code == code::deadlock => Box::pin(work.abandon(&mut ctx.txn)).await,
                _ => drop(work),
            }
            let set = apply_side_effects(ctx, eval, &variables);
            let sent = result?;
            ctx.txn.confirm_read(read_ts)?;
            Ok(query_outcome(&sent, set))
        }
        _ => {
            Box::pin(run_transactional(
                ctx, planned, eval, rows, &variables, work, sink,
            ))
            .await
        }
    }
}

/// Returns whether a query sends its rows while it runs. A query that may be restarted must buffer them.
pub(super) fn streams(ctx: &SessionContext, planned: &PlannedStatement) -> bool {
    !(planned.has_locking_reads || (ctx.txn.locks_plain_reads() && has_fulltext_search(planned)))
}

fn has_fulltext_search(planned: &PlannedStatement) -> bool {
    scans_of(planned).iter().any(|scan| scan.fulltext.is_some())
}

/// Returns the transaction's snapshot, if it has one and a locking query also has tables that it reads from
/// there.
pub(super) async fn snapshot_of_locking_query(
    ctx: &SessionContext,
    planned: &PlannedStatement,
    work: &mut StatementTxn,
) -> Result<Option<Timestamp>> {
    let has_plain_scan = || scans_of(planned).iter().any(|scan| scan.lock.is_none());
    let snapshot = work
        .snapshot_ts()
        .filter(|_| !planned.writes() && has_plain_scan());
    if snapshot.is_some() {
        Box::pin(work.settle_read(&ctx.txn, &ctx.statement, false)).await?;
    }
    Ok(snapshot)
}

/// Returns the outcome of a query. `set` is the argument of LAST_INSERT_ID(n), if the query called it.
pub(super) fn query_outcome(sent: &SentRowCounts, set: Option<u64>) -> StatementOutcome {
    StatementOutcome {
        found_rows: (sent.found != sent.rows).then_some(sent.found),
        rows_sent: Some(sent.rows),
        last_insert_id: set.unwrap_or_default(),
        ..StatementOutcome::default()
    }
}

async fn run_transactional(
    ctx: &mut SessionContext,
    planned: &PlannedStatement,
    eval: &EvalContext,
    rows: Arc<SubqueryRows>,
    variables: &RunVariables,
    mut work: StatementTxn,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    let own = work.is_own();
    let mut retries = Retries::default();
    loop {
        let mode = work.transaction()?.mode();
        let attempted = try_once(ctx, planned, eval, rows.clone(), &mut work, retries.attempt()).await;
        let error = match attempted {
            Ok(done) => {
                drop(work);
                return finish(ctx, eval, variables, done, sink).await;
            }
            Err(error) => error,
        };
        if own && error.code == code::deadlock {
            // A deadlock victim releases its locks before it waits for the next attempt.
            work.discard();
        }
        if !retries.again(&error, mode, own, &ctx.statement).await {
            if error.code == code::deadlock {
                // After a deadlock or a serialization failure, the whole transaction is rolled back.
                work.abandon(&mut ctx.txn).await;
            } else {
                drop(work);
            }
            apply_side_effects(ctx, eval, variables);
            return Err(ctx.txn.confirmed(error).await);
        }
        if own && (mode == TxnMode::Optimistic || !work.start_over()) {
            // Retry in a pessimistic transaction, which queues for row locks. Locks are retained across
            // further attempts, so each attempt makes progress regardless of concurrent writers.
            work.begin_again(&ctx.txn).await?;
        }
        // Discard the warnings, counters and variable assignments of the failed attempt.
        eval.start_over();
        variables.start_over(ctx);
    }
}

/// Runs one attempt, and commits it if the statement has its own transaction. An error leaves an enclosing
/// transaction as it was before the attempt.
async fn try_once(
    ctx: &SessionContext,
    planned: &PlannedStatement,
    eval: &EvalContext,
    rows: Arc<SubqueryRows>,
    work: &mut StatementTxn,
    number: u32,
) -> Result<AttemptResult> {
    let env = ctx.statement_env();
    let (own, isolation, read_ts) = (work.is_own(), work.isolation, work.read_ts);
    let snapshot = snapshot_of_locking_query(ctx, planned, work).await?;
    let transaction = work.transaction()?;
    let optimistic = transaction.mode() == TxnMode::Optimistic;
    let is_repeatable = !matches!(isolation, Isolation::ReadCommitted | Isolation::ReadUncommitted);
    // An optimistic transaction reads at its start timestamp, and a pessimistic one reads the latest
    // committed data. A statement that reads only through lock requests does not need a fresh timestamp.
    let as_of = if optimistic || (own && number == 1) {
        transaction.start_ts()
    } else if number == 1 && isolation == Isolation::ReadCommitted {
        read_ts
    } else if number == 1 && planned.reads_what_it_locks() {
        ctx.statement
            .until_stopped(env.store.recent_timestamp().err_into())
            .await?
    } else {
        ctx.txn.timestamp().await?
    };
    let newest = CurrentReadOptions {
        as_of,
        snapshot,
        is_repeatable,
    };
    // An autocommit statement needs no savepoint, because a retry restarts its whole transaction.
    let savepoint = (!own).then(|| transaction.savepoint());
    let attempted = {
        let attempting = attempt(
            &env,
            planned,
            rows,
            eval,
            TxnHandle::Exclusive(transaction),
            newest,
        );
        env.statement.until_stopped(attempting).await
    };
    match attempted {
        Ok(done) => {
            ctx.txn.confirm_read(as_of.max(transaction.locker().read_ts()))?;
            work.commit(&ctx.txn).await?;
            Ok(done)
        }
        Err(error) => {
            let transaction = work.transaction()?;
            if let Some(savepoint) = savepoint {
                transaction.rollback_to(savepoint);
                transaction.unlock_undone(savepoint).await;
            }
            // A conflict or a lock timeout reveals nothing about the rows that the attempt read, and they
            // have probably changed. Other errors, such as a duplicate key, can depend on those rows.
            if error.class() != ErrorClass::User {
                transaction.discard_attempt_reads();
            }
            Err(error)
        }
    }
}

pub(super) async fn finish(
    ctx: &mut SessionContext,
    eval: &EvalContext,
    variables: &RunVariables,
    done: AttemptResult,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    let set = apply_side_effects(ctx, eval, variables);
    ctx.txn.count_modified_rows(match done.write() {
        // A row that replaces or updates another one counts twice as affected.
        AttemptResult::Insert(inserted) => inserted.affected.min(inserted.records),
        AttemptResult::Update { changed: rows, .. } | AttemptResult::Delete(rows) => *rows,
        AttemptResult::Locked { .. } | AttemptResult::Returned { .. } => 0,
    });
    if let AttemptResult::Insert(inserted) = done.write()
        && let Some(first) = inserted.first_generated
    {
        // A backfill sets the session's value when its statement ends.
        let is_batch = ctx.txn.batch().is_some();
        match ctx.txn.recorder.as_mut().filter(|_| is_batch) {
            Some(recorder) => recorder.generated_id = Some(first),
            None => ctx.last_insert_id = first,
        }
        if ctx.vars.insert_id.is_some() {
            // `insert_id` applies to a single statement.
            ctx.vars.set_by_name("insert_id", "0");
        }
    }
    let env = ctx.statement_env();
    done.outcome(&env, ctx.warnings.count(), set, sink).await
}
