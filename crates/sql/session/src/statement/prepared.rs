//! The plan cache for prepared statements. A plan is reused as long as its tables, parameter types and
//! session settings are unchanged.

use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use ilmenite_catalog::PinOutcome;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_expr::{EvalContext, ParameterTypes, TextForm};
use ilmenite_parser::sql::Statement;
use ilmenite_plan::{PlannedStatement, PlannedStatementKind, ResultColumn};
use ilmenite_planner::OptimizerSwitches;
use ilmenite_planner::PlanMode;
use ilmenite_store::{Timestamp, TxnMode};
use ilmenite_types::{Collation, Datum, TimeKind};
use jiff::tz::TimeZone;

use super::eval_context::eval_context;
use super::implicit_locks::ImplicitLocks;
use super::plan::{access, is_dml, plan};
use super::read_only::check_read_only;
use super::run::run_planned;
use super::stored_functions::same_functions;
use super::tables::StatementTables;
use crate::context::SessionContext;
use crate::program_state::FrameLayout;
use crate::summary::recorder::DigestedPlan;

/// The cached plan of a prepared statement, together with everything that its validity depends on.
pub struct PreparedPlan {
    planned: Arc<DigestedPlan>,
    /// The table versions for which the plan was built.
    tables: StatementTables,
    params: Vec<ParamType>,
    /// The types of all user variables, if the statement references any.
    user_variables: Option<Vec<(String, ParamType, Collation)>>,
    implicit_locks: ImplicitLocks,
    settings: Settings,
    made: Instant,
    /// The earliest snapshot timestamp at which the plan's tables and indexes are readable.
    readable_since: u64,
    /// Whether the statement has parameters and may read so much data that planning it again for the actual
    /// parameter values could pay off.
    may_read_much: bool,
}

/// The properties of a parameter value that a plan depends on. Different types compare and convert
/// differently, but the length of a value does not matter.
#[derive(Clone, Copy, PartialEq)]
struct ParamType {
    kind: Discriminant<Datum>,
    text_form: TextForm,
    of_time: Option<TimeKind>,
    precision: u8,
    scale: u8,
}

impl ParamType {
    fn of(value: &Datum) -> Self {
        let (of_time, precision, scale) = match value {
            Datum::Decimal(decimal) => (None, decimal.precision(), decimal.scale()),
            Datum::Time(time) => (Some(time.kind()), 0, time.fsp()),
            Datum::Duration(duration) => (None, 0, duration.fsp()),
            _ => (None, 0, 0),
        };
        ParamType {
            kind: discriminant(value),
            text_form: TextForm::of(value),
            of_time,
            precision,
            scale,
        }
    }

    /// Returns whether a parameter of this type can hold a value of the `other` type without a conversion.
    fn includes(self, other: ParamType) -> bool {
        let precision = self.precision.max(other.precision);
        self == ParamType { precision, ..other }
    }
}

/// Compares two time zones by name if they have one, because `==` searches a table of aliases for each zone.
fn is_same_zone(left: &TimeZone, right: &TimeZone) -> bool {
    match (left.iana_name(), right.iana_name()) {
        (None, None) => left == right,
        (left, right) => left == right,
    }
}

/// The session settings that a cached plan depends on.
struct Settings {
    database: Option<String>,
    sql_mode: u64,
    bindings: u64,
    div_precision_increment: u8,
    switches: OptimizerSwitches,
    time_zone: TimeZone,
    collation: Collation,
    utf8mb4_collation: Collation,
    param_collations: Vec<(usize, Collation)>,
    /// The types of the variables, for a statement of a stored program.
    variables: Option<Arc<FrameLayout>>,
    /// The value of the node's account change counter. Any account change invalidates the plan, because views
    /// are read with their definers' privileges.
    accounts: u64,
    user: Arc<ilmenite_auth::UserPrivileges>,
}

impl Settings {
    fn of(ctx: &SessionContext) -> Self {
        Settings {
            database: ctx.database.clone(),
            sql_mode: ctx.vars.sql_mode.0,
            switches: ctx.vars.switches,
            time_zone: ctx.vars.time_zone.clone(),
            bindings: ctx.engine.bindings_generation.load(Ordering::Acquire),
            div_precision_increment: ctx.vars.div_precision_increment,
            collation: ctx.vars.collation_connection,
            utf8mb4_collation: ctx.vars.utf8mb4_collation,
            param_collations: ctx.param_collations.clone(),
            variables: ctx.program_state.frame.visible_layout().cloned(),
            accounts: ctx.engine.accounts_generation(),
            user: ctx.privileges.clone(),
        }
    }

    fn hold(&self, ctx: &SessionContext) -> bool {
        self.database == ctx.database
            && self.sql_mode == ctx.vars.sql_mode.0
            && self.switches == ctx.vars.switches
            && is_same_zone(&self.time_zone, &ctx.vars.time_zone)
            && self.bindings == ctx.engine.bindings_generation.load(Ordering::Acquire)
            && self.div_precision_increment == ctx.vars.div_precision_increment
            && self.collation == ctx.vars.collation_connection
            && self.utf8mb4_collation == ctx.vars.utf8mb4_collation
            && self.param_collations == ctx.param_collations
            && self.variables.as_ref().map(Arc::as_ptr)
                == ctx.program_state.frame.visible_layout().map(Arc::as_ptr)
            && self.accounts == ctx.engine.accounts_generation()
            && (Arc::ptr_eq(&self.user, &ctx.privileges) || self.user == ctx.privileges)
    }
}

/// The maximum age of a cached plan. Plans expire because a plan that suits a small table may be poor after
/// other nodes have added rows. Writes on this node expire the plan immediately.
const PLAN_AGE: Duration = Duration::from_secs(30);

/// Returns a statement's result columns and the types of its parameters, for `COM_STMT_PREPARE`. The statement is
/// validated as far as possible without parameter values.
pub fn describe<'a>(
    ctx: &'a mut SessionContext,
    statement: &'a Statement,
) -> BoxFuture<'a, Result<(Arc<[ResultColumn]>, ParameterTypes)>> {
    Box::pin(async move {
        let result = describe_inner(ctx, statement, &[]).await;
        ctx.txn.statement_done();
        let (planned, _) = result?;
        let columns = match &planned.kind {
            PlannedStatementKind::Query { plan, .. } => plan.columns.clone(),
            _ => planned
                .returning()
                .map(|clause| clause.columns.clone())
                .unwrap_or_default(),
        };
        Ok((columns, planned.parameter_types))
    })
}

/// Plans the query of a new view or table, and returns the plan and the tables that it reads.
pub fn describe_for_view<'a>(
    ctx: &'a mut SessionContext,
    statement: &'a Statement,
    params: &'a [Datum],
) -> BoxFuture<'a, Result<(PlannedStatement, StatementTables)>> {
    Box::pin(async move {
        let result = describe_inner(ctx, statement, params).await;
        ctx.txn.statement_done();
        result
    })
}

async fn describe_inner(
    ctx: &mut SessionContext,
    statement: &Statement,
    params: &[Datum],
) -> Result<(PlannedStatement, StatementTables)> {
    let tables = StatementTables::to_describe(ctx, statement).await?;
    let mode = PlanMode {
        describing: true,
        ..PlanMode::default()
    };
    let eval = eval_context(ctx, is_dml(statement), params);
    let planned = plan(ctx, statement, &tables, &eval, Timestamp::MAX, mode).await?;
    Ok((planned, tables))
}

/// Runs a prepared query or DML statement, as `run_query_or_dml` does. The cached plan in `kept` is used
/// while it is valid and replaced otherwise.
pub fn run_prepared<'a>(
    ctx: &'a mut SessionContext,
    statement: &'a Statement,
    kept: &'a mut Option<PreparedPlan>,
    params: &'a [Datum],
    sink: &'a mut dyn ResultSink,
) -> BoxFuture<'a, Result<StatementOutcome>> {
    Box::pin(async move {
        let result = {
            // Pin the future in place before awaiting it, to avoid copying its large state.
            let run = std::pin::pin!(run_inner(ctx, statement, kept, params, sink));
            run.await
        };
        ctx.txn.statement_done();
        result
    })
}

async fn run_inner(
    ctx: &mut SessionContext,
    statement: &Statement,
    kept: &mut Option<PreparedPlan>,
    params: &[Datum],
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    ctx.txn.set_statement(ctx.statement.text.clone());
    let eval = eval_context(ctx, is_dml(statement), params);
    // Resolve the tables before taking the snapshot, so that a statement that had to wait for a table sees
    // the changes made during the wait.
    let tables = match kept {
        Some(cached) if cached.holds(ctx, &eval)? => None,
        _ => Some(StatementTables::of(ctx, statement).await?),
    };
    let named = tables.as_ref().or(kept.as_ref().map(|cached| &cached.tables));
    let named = named
        .ok_or_else(|| Error::bug("a prepared statement has neither resolved tables nor a cached plan"))?;
    check_read_only(ctx, statement, named)?;
    let work = ctx
        .txn
        .statement(&ctx.vars, access(ctx, statement, named))
        .await?;
    let plan = plan_again(ctx, statement, kept, tables, &eval, work.read_ts).await?;
    let _shown = ctx.statement.show_plan(&plan, params);
    let result = run_planned(ctx, &plan.planned, &eval, work, sink).await;
    ctx.plan = Some(plan);
    result
}

impl PreparedPlan {
    /// Returns whether the plan is valid for these parameters, the session's settings and the current table
    /// definitions. If it is, this also takes the metadata locks on its tables.
    fn holds(&self, ctx: &SessionContext, eval: &EvalContext) -> Result<bool> {
        // Only a result's columns show a parameter's precision.
        let planned = &self.planned.planned;
        let has_result =
            matches!(planned.kind, PlannedStatementKind::Query { .. }) || planned.returning().is_some();
        let fits = |(planned, value): (&ParamType, &Datum)| match has_result {
            true => *planned == ParamType::of(value),
            false => planned.includes(ParamType::of(value)),
        };
        let params = eval.params();
        let have_same_types =
            || self.params.len() == params.len() && self.params.iter().zip(params).all(fits);
        // The variables of a stored program have declared types, whatever their values are.
        Ok((self.settings.variables.is_some() || have_same_types())
            && self.settings.hold(ctx)
            && self.implicit_locks == ImplicitLocks::of(ctx)
            && self.has_same_user_variables(ctx)
            && self.made.elapsed() < PLAN_AGE
            && !self.tables.estimates.iter().any(|expiry| expiry.has_passed())
            && same_functions(ctx, &self.planned.planned)
            && same_tables(ctx, &self.tables)?)
    }

    fn has_same_user_variables(&self, ctx: &SessionContext) -> bool {
        self.user_variables.as_ref().is_none_or(|known| {
            known.len() == ctx.user_vars.len()
                && known.iter().all(|(name, ty, collation)| {
                    let now = ctx.user_vars.get(name);
                    now.is_some_and(|now| ParamType::of(&now.value) == *ty && now.collation == *collation)
                })
        })
    }

    /// Returns the plan of a stored program's statement, if it uses no table and is still valid.
    pub(super) fn without_tables(&self, ctx: &SessionContext) -> Option<&PlannedStatement> {
        let is_valid = self.settings.variables.is_some()
            && self.tables.is_empty()
            && self.settings.hold(ctx)
            && same_functions(ctx, &self.planned.planned);
        is_valid.then(|| &self.planned.planned)
    }

    /// Returns the cached generic plan, or a custom plan for the parameter values in `eval` if the generic
    /// plan would read a lot of data.
    async fn for_run(
        &self,
        ctx: &SessionContext,
        statement: &Statement,
        eval: &EvalContext,
        read_ts: Timestamp,
    ) -> Result<Arc<DigestedPlan>> {
        if !self.may_read_much || !self.planned.planned.is_worth_planning_again(Some(eval)) {
            return Ok(self.planned.clone());
        }
        // The planning future is boxed so that it does not enlarge the future of every short statement.
        let planning = plan(ctx, statement, &self.tables, eval, read_ts, PlanMode::default());
        Ok(DigestedPlan::new(Box::pin(planning).await?))
    }
}

/// Returns the cached plan if it is still valid and its tables and indexes are readable at `read_ts`.
/// Otherwise builds and caches a new plan. The caller passes newly resolved `tables` if the cached plan is
/// invalid, and `None` if it is valid.
async fn plan_again(
    ctx: &SessionContext,
    statement: &Statement,
    kept: &mut Option<PreparedPlan>,
    tables: Option<StatementTables>,
    eval: &EvalContext,
    read_ts: Timestamp,
) -> Result<Arc<DigestedPlan>> {
    let is_readable = |cached: &PreparedPlan| cached.readable_since <= read_ts.0;
    let cached = match kept {
        Some(cached) if tables.is_none() && is_readable(cached) => cached,
        _ => {
            let tables = match tables {
                Some(tables) => tables,
                None => StatementTables::of(ctx, statement).await?,
            };
            let made = plan_to_keep(ctx, statement, tables, eval, read_ts).await?;
            // A plan that references variables is not cached, because a user variable's type can change
            // between executions. A stored program's loops are worth checking the types instead.
            if made.planned.planned.variables.any() && made.settings.variables.is_none() {
                *kept = None;
                return made.for_run(ctx, statement, eval, read_ts).await;
            }
            kept.insert(made)
        }
    };
    cached.for_run(ctx, statement, eval, read_ts).await
}

async fn plan_to_keep(
    ctx: &SessionContext,
    statement: &Statement,
    mut tables: StatementTables,
    eval: &EvalContext,
    read_ts: Timestamp,
) -> Result<PreparedPlan> {
    let params = eval.params();
    let readable_since = tables
        .used()
        .flat_map(|named| named.found.info.indexes.iter().map(|index| index.readable_since))
        .max()
        .unwrap_or_default()
        .max(tables.rows_since(TxnMode::Optimistic));
    let mode = PlanMode {
        keep: true,
        ..PlanMode::default()
    };
    let made = DigestedPlan::new(plan(ctx, statement, &tables, eval, read_ts, mode).await?);
    // A lookup by a unique key is the best plan for a table of any size.
    if made.planned.suits_any_values() {
        tables.estimates.clear();
    }
    let is_checked = made.planned.variables.user && ctx.program_state.frame.scope.is_some();
    let user_variables = is_checked.then(|| {
        let all = ctx.user_vars.iter();
        all.map(|(name, now)| (name.clone(), ParamType::of(&now.value), now.collation))
            .collect()
    });
    Ok(PreparedPlan {
        user_variables,
        implicit_locks: ImplicitLocks::of(ctx),
        may_read_much: !params.is_empty() && made.planned.is_worth_planning_again(None),
        planned: made,
        tables,
        params: params.iter().map(ParamType::of).collect(),
        settings: Settings::of(ctx),
        made: Instant::now(),
        readable_since,
    })
}

/// Returns whether each table name still resolves, for this transaction, to the table version for which the
/// plan was built.
fn same_tables(ctx: &SessionContext, tables: &StatementTables) -> Result<bool> {
    if tables.used().next().is_none() {
        return Ok(true);
    }
    let view = ctx.engine.catalog.view();
    for named in tables.used() {
        if !named.access.in_view
            && let Some(own) = ctx.temp_tables.find(&named.database, &named.name)
        {
            if Arc::ptr_eq(own, &named.found.info) && ctx.temp_tables.is_whole(own.id, &ctx.engine.catalog) {
                continue;
            }
            return Ok(false);
        }
        let Some(found) = view.table(&named.database, &named.name) else {
            return Ok(false);
        };
        // Resolving the tables again reports the error, unless the statement needs only a READ lock.
        if !named.access.by_foreign_key
            && ctx
                .check_own_locks(&view, &named.database, found, named.access.writes)
                .is_err()
        {
            return Ok(false);
        }
        match ctx.txn.pin(&view, found.id, named.access.writes)? {
            PinOutcome::As(pinned) if Arc::ptr_eq(&pinned, &named.found.info) => {}
            _ => return Ok(false),
        }
    }
    Ok(true)
}
