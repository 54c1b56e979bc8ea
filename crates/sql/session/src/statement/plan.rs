//! Invokes the planner for a session's statement and applies plan bindings.

use std::sync::atomic::Ordering;
use std::time::Instant;

use ilmenite_error::{Error, Result, code};
use ilmenite_executor::{LONG_BYTES, compute_blocking};
use ilmenite_expr::EvalContext;
use ilmenite_parser::sql::Statement;
use ilmenite_plan::{PlannedStatement, ProbedRange};
use ilmenite_planner::{PlanEnv, PlanMode};
use ilmenite_store::Timestamp;

use super::eval_context::build_options;
use super::index_probes;
use super::select_into::plan_assignments;
use super::tables::{PlanView, StatementTables};
use crate::context::SessionContext;
use crate::program_state::ResultUse;
use crate::txn::statement::Access;

/// Returns the kind of access that the statement needs from its transaction.
pub fn access(ctx: &SessionContext, statement: &Statement, tables: &StatementTables) -> Access {
    let Statement::Query(query) = statement else {
        return Access::Write;
    };
    if query.locks.is_empty() || tables.is_empty() {
        tables.to_read(ctx)
    } else if query.locks.iter().all(|lock| !lock.for_update) {
        Access::Share
    } else {
        Access::Lock
    }
}

pub fn is_dml(statement: &Statement) -> bool {
    !matches!(statement, Statement::Query(_))
}

/// Plans a statement that will read at `read_ts`, and plans it again if a probe refutes an estimate.
pub async fn plan(
    ctx: &SessionContext,
    statement: &Statement,
    tables: &StatementTables,
    eval: &EvalContext,
    read_ts: Timestamp,
    mode: PlanMode,
) -> Result<PlannedStatement> {
    let planned = plan_with(ctx, statement, tables, eval, (read_ts, mode), &[]).await?;
    let store = &ctx.engine.store;
    let probes = index_probes::due(store, &planned);
    if probes.is_empty() || mode.describing {
        return Ok(planned);
    }
    // The futures are boxed so that they do not enlarge the future of every short statement.
    let probed = Box::pin(index_probes::underestimated(store, probes, !mode.keep, eval)).await;
    if probed.is_empty() {
        return Ok(planned);
    }
    // The planning warnings have been raised already.
    let warnings = eval.warnings.mark();
    let planned = Box::pin(plan_with(ctx, statement, tables, eval, (read_ts, mode), &probed)).await;
    eval.warnings.back_to(&warnings);
    planned
}

/// Runs the planner. It checks for interruption but never yields, so a long statement is planned off the async
/// runtime.
async fn plan_with(
    ctx: &SessionContext,
    statement: &Statement,
    tables: &StatementTables,
    eval: &EvalContext,
    (read_ts, mode): (Timestamp, PlanMode),
    probed: &[ProbedRange],
) -> Result<PlannedStatement> {
    if tables.rows_since(ctx.txn.mode(&ctx.vars)) > read_ts.0 {
        return Err(Error::table_changed());
    }
    let mode = PlanMode {
        all_digits: ctx.program_state.result_use != ResultUse::Sent,
        ..mode
    };
    let plan_of = |statement: &Statement| {
        let (began, view) = (Instant::now(), PlanView::new(ctx, tables));
        let mut env = PlanEnv::new(&view, build_options(ctx), eval.clone(), read_ts, mode);
        env.probed = probed;
        let mut planned = ilmenite_planner::plan(env, statement);
        if let Ok(planned) = &planned {
            tables.check_targets_locked(ctx, planned)?;
        }
        if let Ok(planned) = &mut planned
            && !ctx.program_state.frame.into_targets.is_empty()
        {
            plan_assignments(ctx, planned)?;
        }
        let nanos = began.elapsed().as_nanos() as u64;
        ctx.planning_nanos.fetch_add(nanos, Ordering::Relaxed);
        planned
    };
    let plan = || {
        let bindings = ctx.engine.bindings.load();
        if let Some(hints) = bindings
            .hints(ctx.database.as_deref(), ctx.digest)
            .filter(|_| !mode.describing)
        {
            let mut hinted = statement.clone();
            hints.exchange(&mut hinted);
            match plan_of(&hinted) {
                // If the plan binding's hints name a dropped index, warn and plan without the binding. The
                // statement must not fail, because its own text does not refer to that index.
                Err(error) if error.code == code::key_does_not_exist => eval.warn(error),
                planned => return planned,
            }
        }
        plan_of(statement)
    };
    if ctx.statement.text.len() > LONG_BYTES {
        return compute_blocking(plan).await;
    }
    plan()
}
