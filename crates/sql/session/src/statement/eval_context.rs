//! Builds each statement's expression evaluation context from the session's state.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ilmenite_error::{Error, Result};
use ilmenite_expr::{BuildOptions, EvalContext, StatementFacts, Subqueries, UserVariable, Variables};
use ilmenite_plan::UsedVariables;
use ilmenite_types::Datum;
use ilmenite_vars::{Scope, find};
use parking_lot::Mutex;

use crate::context::SessionContext;
use crate::gtid_variables::GtidValues;
use crate::program_state::ResultUse;
use crate::statement_variables::{StatementVariables, variable_datum};
use crate::version::{SERVER_VERSION, SERVER_VERSION_DETAIL};

fn system_variable(ctx: &SessionContext, name: &str, global: bool, gtids: &GtidValues) -> Result<Datum> {
    let scope = if global { Scope::Global } else { Scope::Any };
    let (_, def) = find(name)?;
    let text = match gtids.iter().find(|(read, _)| read == name) {
        Some((_, text)) => text.clone(),
        None => ctx.variable(name, scope)?,
    };
    Ok(variable_datum(def.kind, &text))
}

/// Returns the session settings that affect how expressions are built.
pub fn build_options(ctx: &SessionContext) -> BuildOptions {
    BuildOptions {
        copied_bytes: Default::default(),
        sql_mode: ctx.vars.sql_mode,
        database: ctx.database.clone(),
        collation: ctx.vars.collation_connection,
        utf8mb4_collation: ctx.vars.utf8mb4_collation,
        div_precision_increment: ctx.vars.div_precision_increment,
        max_allowed_packet: ctx.vars.max_allowed_packet,
        memory: ctx.memory.clone(),
    }
}

/// Creates a statement's evaluation context. `begin_run` adds the variables and subqueries after planning.
/// `writes` is whether the statement modifies rows.
pub fn eval_context(ctx: &SessionContext, writes: bool, params: &[Datum]) -> EvalContext {
    let is_real = ctx.simulated_schema.is_none();
    let eval = EvalContext::new(StatementFacts {
        now_micros: ctx.now().as_microsecond(),
        time_zone: ctx.vars.time_zone.clone(),
        sql_mode: ctx.vars.sql_mode,
        writes: writes || ctx.program_state.result_use == ResultUse::StoredStrictly,
        connection_id: ctx.connection_id,
        users: ctx.users.clone(),
        database: ctx.database.clone(),
        version: SERVER_VERSION,
        version_detail: SERVER_VERSION_DETAIL,
        last_insert_id: AtomicU64::new(ctx.last_insert_id),
        row_count: ctx.row_count,
        found_rows: ctx.found_rows,
        max_allowed_packet: ctx.vars.max_allowed_packet,
        group_concat_max_len: ctx.vars.group_concat_max_len,
        div_precision_increment: ctx.vars.div_precision_increment,
        default_week_format: ctx.vars.default_week_format,
        cancel: ctx.statement.cancel.clone(),
        memory: ctx.memory.clone(),
        locks: is_real.then(|| ctx.engine.user_locks.clone() as _),
        sequences: is_real.then(|| ctx.sequences.clone() as _),
        gtids: ctx.engine.gtids.get().cloned(),
        // The fields are listed explicitly, because `..Default::default()` would allocate unused defaults for
        // the other fields on every statement.
        ignore: AtomicBool::new(false),
        sets_last_insert_id: AtomicBool::new(false),
        warnings: Default::default(),
        variables: Default::default(),
        subqueries: Default::default(),
        functions: Default::default(),
        row_number: AtomicU64::new(1),
        waits: Default::default(),
        random: Default::default(),
        prepared: Default::default(),
        of_tables: Default::default(),
    });
    let frame = &ctx.program_state.frame;
    match params {
        // The variables of a stored program are the parameters of its statements.
        [] if frame.scope.is_some() => eval.with_params(frame.values_in(&ctx.vars.time_zone)),
        [] => eval,
        params => eval.with_params(params.to_vec()),
    }
}

/// A running statement's copy of the user variables. The copy is made only if the statement references a
/// variable.
pub struct RunVariables {
    user: Option<Arc<Mutex<HashMap<String, UserVariable>>>>,
}

impl RunVariables {
    /// Exchanges the statement's copy with the session's variables, before and after a stored program runs.
    pub(crate) fn exchange(&self, ctx: &mut SessionContext) {
        if let Some(user) = &self.user {
            std::mem::swap(&mut *user.lock(), &mut ctx.user_vars);
        }
    }

    /// Restores the user variables from the session before the statement is retried.
    pub(super) fn start_over(&self, ctx: &SessionContext) {
        if let Some(user) = &self.user {
            user.lock().clone_from(&ctx.user_vars);
        }
    }
}

/// Prepares the evaluation context for execution after planning, and discards the warnings raised during
/// planning. `ignore` turns invalid-value errors into warnings.
pub fn begin_run(
    ctx: &SessionContext,
    eval: &EvalContext,
    used: &UsedVariables,
    ignore: bool,
    subqueries: Option<Arc<dyn Subqueries>>,
) -> Result<RunVariables> {
    begin_run_with(ctx, eval, used, ignore, subqueries, &GtidValues::new())
}

/// Works like `begin_run`, for a caller that has read the statement's GTID variables.
pub(super) fn begin_run_with(
    ctx: &SessionContext,
    eval: &EvalContext,
    used: &UsedVariables,
    ignore: bool,
    subqueries: Option<Arc<dyn Subqueries>>,
    gtids: &GtidValues,
) -> Result<RunVariables> {
    eval.start_over();
    eval.ignore.store(ignore, Ordering::Relaxed);
    let joined = || Error::bug("a statement's evaluation context was initialized twice");
    if let Some(subqueries) = subqueries {
        eval.subqueries.set(subqueries).map_err(|_| joined())?;
    }
    if !used.any() {
        return Ok(RunVariables { user: None });
    }
    let user = Arc::new(Mutex::new(ctx.user_vars.clone()));
    let mut system = HashMap::new();
    for (name, global) in &used.system {
        system.insert(
            (name.clone(), *global),
            system_variable(ctx, name, *global, gtids)?,
        );
    }
    let variables: Arc<dyn Variables> = Arc::new(StatementVariables {
        user: user.clone(),
        system,
    });
    eval.variables.set(variables).map_err(|_| joined())?;
    Ok(RunVariables { user: Some(user) })
}

/// Copies the side effects of evaluation back to the session: warnings, user variables and
/// `LAST_INSERT_ID(n)`. Returns that ID if the statement set one.
pub fn apply_side_effects(
    ctx: &mut SessionContext,
    eval: &EvalContext,
    variables: &RunVariables,
) -> Option<u64> {
    for warning in eval.warnings.list() {
        ctx.warnings.add(warning);
    }
    if let Some(user) = &variables.user {
        ctx.user_vars = user.lock().clone();
    }
    let set = eval.sets_last_insert_id.load(Ordering::Relaxed);
    let set = set.then(|| eval.last_insert_id.load(Ordering::Relaxed));
    if let Some(id) = set {
        ctx.last_insert_id = id;
    }
    set
}
