//! Plans queries and DML, runs them in the session's transaction, and applies their side effects to the
//! session.
//!
//! - `tables` resolves the tables that a statement uses and pins their definitions with metadata locks.
//!   `lock_wait` waits for table locks on them, and `read_only` checks that they may be written.
//! - `eval_context` builds the context for evaluating expressions.
//! - `plan` invokes the planner, and `prepared` caches plans. `batch_plan` retains the plan of a backfill.
//! - `run` executes a plan and retries it on write conflicts.
//! - `with_programs` does the same for a plan that fires triggers or calls stored functions.
//! - `evaluate` evaluates standalone expressions, and `expression_plan` those of stored programs.
//!   `implicit_locks` decides which rows their subqueries lock.
//! - `views` resolves view definitions, and `result_columns` derives a table's columns from a query.
//! - `stored_result` runs SELECT … INTO and the queries of cursors, and `select_into` completes the plan of
//!   the former.
//! - `collecting_sink` and `discard` receive the other results that are not sent to the client.

mod batch_plan;
mod collecting_sink;
mod discard;
mod eval_context;
mod evaluate;
mod expression_plan;
mod implicit_locks;
mod index_probes;
mod lock_wait;
mod plan;
mod portable_view;
mod prepared;
mod read_only;
mod result_columns;
mod run;
mod select_into;
mod stored_functions;
mod stored_result;
mod tables;
mod views;
mod with_programs;

use futures::future::BoxFuture;
use ilmenite_error::Result;
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_parser::sql::Statement;
use ilmenite_planner::PlanMode;
use ilmenite_types::Datum;

use crate::context::SessionContext;
use crate::summary::recorder::DigestedPlan;

pub use collecting_sink::CollectingSink;
pub use discard::DiscardSink;
pub use eval_context::{RunVariables, apply_side_effects, begin_run, build_options, eval_context};
pub use evaluate::{evaluate, evaluate_variable};
pub use expression_plan::{ExpressionPlan, with_eval_context};
pub use index_probes::count_keys;
pub use plan::{access, is_dml, plan};
pub use prepared::{PreparedPlan, describe, describe_for_view, run_prepared};
pub use read_only::{check_read_only, check_targets_writable};
pub use result_columns::column_definitions;
pub use run::run_planned;
pub use stored_result::{StoredResult, run_query_into};
pub use tables::{PlanView, StatementTables};
pub use views::{TEXT_MODES, ViewSource, view_columns};
pub use with_programs::{load_runs_programs, load_with_programs};

/// Runs a SELECT, INSERT, REPLACE, UPDATE or DELETE and writes any rows to `sink`. The caller sends the final
/// OK packet.
pub fn run_query_or_dml<'a>(
    ctx: &'a mut SessionContext,
    statement: &'a Statement,
    params: &'a [Datum],
    sink: &'a mut dyn ResultSink,
) -> BoxFuture<'a, Result<StatementOutcome>> {
    Box::pin(async move {
        let result = run_fresh(ctx, statement, params, sink).await;
        ctx.txn.statement_done();
        result
    })
}

async fn run_fresh(
    ctx: &mut SessionContext,
    statement: &Statement,
    params: &[Datum],
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    ctx.txn.set_statement(ctx.statement.text.clone());
    // Resolve the tables before taking the snapshot, so that a statement that had to wait for a table sees
    // the changes made during the wait.
    let version = ctx.txn.batch().map(|_| ctx.engine.catalog.view().version());
    let tables = StatementTables::of(ctx, statement).await?;
    check_read_only(ctx, statement, &tables)?;
    let work = ctx
        .txn
        .statement(&ctx.vars, access(ctx, statement, &tables))
        .await?;
    let eval = eval_context(ctx, is_dml(statement), params);
    let plan = match ctx.txn.batch().and_then(|batch| batch.snapshot) {
        Some(snapshot) => {
            Box::pin(batch_plan::plan_batch(
                ctx,
                statement,
                (&tables, version),
                &eval,
                snapshot,
            ))
            .await?
        }
        None => {
            DigestedPlan::new(plan(ctx, statement, &tables, &eval, work.read_ts, PlanMode::default()).await?)
        }
    };
    let _shown = ctx.statement.show_plan(&plan, params);
    let result = run_planned(ctx, &plan.planned, &eval, work, sink).await;
    ctx.plan = Some(plan);
    result
}
