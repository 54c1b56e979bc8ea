//! Executes a statement that fires triggers or calls stored functions. The statement and its programs succeed,
//! fail and are retried as one unit (see `txn::nesting`).

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ilmenite_base::ErrorClass;
use ilmenite_catalog::{TableId, TableRef};
use ilmenite_error::{Error, Result, Warnings, code};
use ilmenite_executor::{
    AttemptResult, LoadDataSummary, ReadView, ResultSink, Retries, SentRowCounts, StatementOutcome,
    SubqueryRows, TxnHandle, attempt, insert_fires_triggers, load, scans_of, send,
};
use ilmenite_expr::{EvalContext, Expr, Op, StoredFunctions, UserVariable};
use ilmenite_parser::LoadData;
use ilmenite_plan::{LoadPlan, PlannedStatement, PlannedStatementKind, QueryPlan};
use ilmenite_store::Timestamp;
use ilmenite_vars::SessionVars;

use super::eval_context::{RunVariables, apply_side_effects};
use super::run::{finish, query_outcome, snapshot_of_locking_query, streams};
use super::tables::StatementTables;
use crate::context::SessionContext;
use crate::programs::calls::ProgramCalls;
use crate::txn::nesting::UnitTxn;
use crate::txn::{Access, StatementTxn};

/// A wait for a table lock that lasts longer than this does not use up the time for retries.
const LONG_WAIT: Duration = Duration::from_secs(1);

/// A planned statement with its evaluation state.
pub(super) struct ReadyStatement<'s> {
    pub planned: &'s PlannedStatement,
    pub eval: &'s EvalContext,
    pub rows: Arc<SubqueryRows>,
    pub variables: &'s RunVariables,
}

/// A running statement with its programs.
struct Unit {
    txn: UnitTxn,
    calls: Arc<ProgramCalls>,
}

impl Unit {
    async fn begin(
        ctx: &mut SessionContext,
        work: StatementTxn,
        eval: &EvalContext,
        tables: Arc<[TableId]>,
    ) -> Result<Unit> {
        if !ctx.is_nested() {
            let state = &mut ctx.program_state;
            state.is_called_by_select = work.access != Access::Write && !state.frame.is_in_expression;
        }
        let txn = ctx.txn.begin_unit(&ctx.vars, work).await?;
        let calls = ProgramCalls::new(ctx, txn.shared.clone(), tables);
        eval.functions
            .get_or_init(|| calls.clone() as Arc<dyn StoredFunctions>);
        Ok(Unit { txn, calls })
    }

    /// Commits a successful attempt if the unit has its own transaction, and undoes a failed one.
    async fn settle<T>(&mut self, ctx: &SessionContext, attempted: Result<T>) -> Result<T> {
        match attempted {
            Ok(done) => ctx.txn.commit_unit(&mut self.txn).await.map(|()| done),
            // As in MySQL, only the outermost statement is atomic, and it is undone unless a handler catches
            // the error.
            Err(error) if ctx.is_nested() && error.class() == ErrorClass::User => Err(error),
            Err(error) => self.txn.undo(&error).await.and(Err(error)),
        }
    }

    async fn end<T>(self, ctx: &mut SessionContext, result: Result<T>) -> Result<T> {
        ctx.txn.end_unit(self.txn)?;
        let result = match result {
            Err(error) if is_deadlock(&error) && !ctx.is_nested() => {
                if let Err(e) = ctx.txn.rollback().await {
                    tracing::warn!(error = %e, "cannot roll back the transaction of a deadlock victim");
                }
                Err(error)
            }
            Err(error) => Err(ctx.txn.confirmed(error).await),
            done => done,
        };
        ctx.purge_own().await;
        result
    }
}

fn is_deadlock(error: &Error) -> bool {
    error.code == code::deadlock && !error.is_signalled()
}

/// Returns the tables whose rows the statement changes.
pub(super) fn written_tables(planned: &PlannedStatement) -> Vec<&TableRef> {
    let targets = match &planned.kind {
        PlannedStatementKind::Query { .. } => return Vec::new(),
        PlannedStatementKind::Insert(plan) => return vec![&plan.table.info],
        PlannedStatementKind::Update(plan) => &plan.targets,
        PlannedStatementKind::Delete(plan) => &plan.targets,
    };
    targets.iter().map(|target| &target.table.info).collect()
}

fn used_tables(planned: &PlannedStatement) -> impl Iterator<Item = &TableRef> {
    let read = scans_of(planned).into_iter().map(|scan| &scan.table);
    written_tables(planned).into_iter().chain(read)
}

/// Fails with error 1442 if a statement of a trigger or stored function writes, or locks for update, a table
/// that one of the calling statements uses.
pub(super) fn check_nested(ctx: &SessionContext, planned: &PlannedStatement) -> Result<()> {
    let tables = match &planned.kind {
        PlannedStatementKind::Query { .. } if planned.has_locking_reads => {
            let is_for_update = |lock: ilmenite_plan::LockMode| lock.is_for_update && !lock.is_implicit;
            let locked = scans_of(planned)
                .into_iter()
                .filter(|scan| scan.lock.is_some_and(is_for_update));
            locked.map(|scan| &scan.table).collect()
        }
        _ => written_tables(planned),
    };
    let mut tables = tables.into_iter();
    tables.try_for_each(|table| ctx.txn.check_not_in_use(table))
}

pub(super) async fn run_with_programs(
    ctx: &mut SessionContext,
    statement: ReadyStatement<'_>,
    mut work: StatementTxn,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    let ReadyStatement {
        planned,
        eval,
        variables,
        ..
    } = statement;
    let query = match &planned.kind {
        PlannedStatementKind::Query { plan, .. }
            if streams(ctx, planned) || work.access == Access::Nothing =>
        {
            Some(plan)
        }
        _ => None,
    };
    let mut snapshot = None;
    match query {
        _ if work.is_own() => {}
        Some(_) => work.settle_read(&ctx.txn, &ctx.statement, false).await?,
        None => snapshot = snapshot_of_locking_query(ctx, planned, &mut work).await?,
    }
    let tables = used_tables(planned).map(|table| table.id).collect();
    let mut unit = Unit::begin(ctx, work, eval, tables).await?;
    if let Some(plan) = query {
        let sent = send_rows(ctx, &unit, plan, &statement, sink).await;
        let sent = unit.settle(ctx, sent).await;
        let sent = unit.end(ctx, sent).await;
        let set = apply_side_effects(ctx, eval, variables);
        return Ok(query_outcome(&sent?, set));
    }
    let done = Box::pin(attempt_until_done(ctx, &mut unit, &statement, snapshot)).await;
    match unit.end(ctx, done).await {
        Ok(done) => finish(ctx, eval, variables, done, sink).await,
        Err(error) => {
            apply_side_effects(ctx, eval, variables);
            Err(error)
        }
    }
}

/// Runs a plain query. It is never retried, because it sends its rows while it runs, and only its programs'
/// statements can meet a write conflict.
async fn send_rows(
    ctx: &mut SessionContext,
    unit: &Unit,
    plan: &QueryPlan,
    statement: &ReadyStatement<'_>,
    sink: &mut dyn ResultSink,
) -> Result<SentRowCounts> {
    let env = unit.calls.env();
    let view = ReadView {
        store: env.store,
        txn: None,
        shared: Some(&unit.txn.shared),
        ts: unit.txn.read_ts,
    };
    let (subqueries, rows) = (statement.planned.subqueries(), statement.rows.clone());
    let sending = env
        .statement
        .until_stopped(send(&env, plan, subqueries, rows, statement.eval, view, sink));
    let sent = unit
        .calls
        .drive(ctx, statement.eval, statement.variables, sending)
        .await?;
    ctx.txn.confirm_read(unit.txn.read_ts)?;
    Ok(sent)
}

async fn attempt_until_done(
    ctx: &mut SessionContext,
    unit: &mut Unit,
    statement: &ReadyStatement<'_>,
    snapshot: Option<Timestamp>,
) -> Result<AttemptResult> {
    let (before, mut retries) = (SessionCheckpoint::of(ctx), Retries::default());
    ctx.txn.yields_to_table_locks |= unit.txn.is_own;
    loop {
        let attempted = attempt_once(ctx, unit, statement, snapshot, retries.attempt()).await;
        let error = match unit.settle(ctx, attempted).await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        let is_victim = is_deadlock(&error);
        // A deadlock victim releases its locks before it waits for the next attempt.
        if is_victim && unit.txn.is_own {
            ctx.txn.restart_unit(&mut unit.txn, true).await?;
        }
        if error.is_signalled()
            || !retries
                .again(&error, unit.txn.mode, unit.txn.is_own, &ctx.statement)
                .await
        {
            return Err(error);
        }
        let blocked = ctx.txn.yield_to_table_lock();
        if let Some(blocked) = blocked {
            let began = Instant::now();
            if !pin_again(ctx, blocked, statement.planned).await? {
                return Err(error);
            }
            if began.elapsed() > LONG_WAIT {
                retries = Retries::default();
            }
        }
        // The transaction must be newer than any schema change for which the statement has waited.
        ctx.txn.restart_unit(&mut unit.txn, blocked.is_some()).await?;
        before.restore(ctx).await;
        statement.eval.start_over();
        statement.variables.start_over(ctx);
    }
}

async fn attempt_once(
    ctx: &mut SessionContext,
    unit: &Unit,
    statement: &ReadyStatement<'_>,
    snapshot: Option<Timestamp>,
    number: u32,
) -> Result<AttemptResult> {
    let newest = ctx.txn.current_read(&unit.txn, snapshot, number).await?;
    let (env, txn) = (unit.calls.env(), TxnHandle::Shared(&*unit.calls));
    let attempting = attempt(
        &env,
        statement.planned,
        statement.rows.clone(),
        statement.eval,
        txn,
        newest,
    );
    let done = unit
        .calls
        .drive(
            ctx,
            statement.eval,
            statement.variables,
            env.statement.until_stopped(attempting),
        )
        .await?;
    ctx.txn.confirm_read(newest.as_of)?;
    Ok(done)
}

/// Waits for the table that has blocked a program, and then takes the statement's own metadata locks again.
/// Returns `false` if one of the statement's tables has changed, so that its plan is no longer valid.
async fn pin_again(
    ctx: &SessionContext,
    blocked: (TableId, bool),
    planned: &PlannedStatement,
) -> Result<bool> {
    let written = written_tables(planned).len();
    let mut used: Vec<_> = used_tables(planned).enumerate().collect();
    used.retain(|(_, table)| !ctx.temp_tables.has(table.id));
    let mut wanted = vec![blocked];
    wanted.extend(used.iter().map(|(at, table)| (table.id, *at < written)));
    let mut pinned = StatementTables::default();
    for (id, writes) in wanted {
        let view = ctx.engine.catalog.view();
        if let Some((schema, table)) = view.schema_of(id).zip(view.table_by_id(id)) {
            pinned
                .add(ctx, &schema.name.original, &table.name.original, writes)
                .await?;
        }
    }
    let is_unchanged = |table: &TableRef| pinned.used().any(|named| named.found.info == *table);
    if !used.iter().all(|(_, table)| is_unchanged(table)) {
        return Ok(false);
    }
    if planned.writes() {
        ctx.check_writable()?;
    }
    Ok(true)
}

/// The session state that programs can change and that a rollback does not restore.
struct SessionCheckpoint {
    user_vars: HashMap<String, UserVariable>,
    vars: SessionVars,
    warnings: Warnings,
    temporary_tables: Vec<TableId>,
}

impl SessionCheckpoint {
    fn of(ctx: &SessionContext) -> Self {
        SessionCheckpoint {
            user_vars: ctx.user_vars.clone(),
            vars: ctx.vars.clone(),
            warnings: ctx.warnings.clone(),
            temporary_tables: ctx.temp_tables.tables.iter().map(|table| table.info.id).collect(),
        }
    }

    /// Discards the effects of a failed attempt, so that the next attempt does not repeat them.
    async fn restore(&self, ctx: &mut SessionContext) {
        ctx.user_vars.clone_from(&self.user_vars);
        ctx.vars.clone_from(&self.vars);
        ctx.warnings.clone_from(&self.warnings);
        let mut created = Vec::new();
        for table in &ctx.temp_tables.tables {
            if !self.temporary_tables.contains(&table.info.id) {
                created.push((table.database.clone(), table.name.clone()));
            }
        }
        for (database, name) in created {
            ctx.drop_own(&database, &name).await;
        }
    }
}

/// Returns whether a LOAD DATA statement fires triggers or calls stored functions.
pub fn load_runs_programs(plan: &LoadPlan) -> bool {
    fn calls_function(expr: &Expr) -> bool {
        matches!(expr.op, Op::StoredFunction(_)) || expr.args.iter().any(calls_function)
    }
    let mut values = plan.assignments.iter().map(|assignment| &assignment.value);
    insert_fires_triggers(&plan.table.info, plan.replace) || values.any(calls_function)
}

/// Runs a LOAD DATA statement for which `load_runs_programs` holds, and commits it if it has its own
/// transaction. `path` is the file's location on the server, or `None` if the client sends the file.
pub async fn load_with_programs(
    ctx: &mut SessionContext,
    (statement, path): (&LoadData, Option<&Path>),
    plan: &LoadPlan,
    (eval, variables): (&EvalContext, &RunVariables),
    work: StatementTxn,
    sink: &mut dyn ResultSink,
) -> Result<LoadDataSummary> {
    let mut unit = Unit::begin(ctx, work, eval, Arc::new([plan.table.info.id])).await?;
    let loaded = {
        let (env, txn) = (unit.calls.env(), TxnHandle::Shared(&*unit.calls));
        let loading = env
            .statement
            .until_stopped(load(&env, statement, path, plan, eval, txn, sink));
        unit.calls.drive(ctx, eval, variables, loading).await
    };
    let loaded = unit.settle(ctx, loaded).await;
    unit.end(ctx, loaded).await
}
