//! Builds each statement's expression evaluation context from the session's state.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ilmenite_error::{Error, Result};
use ilmenite_expr::{BuildOptions, EvalContext, StatementFacts, Subqueries, UserVariable, Variables};
use ilmenite_planner::UsedVariables;
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};
use ilmenite_vars::{Scope, VariableKind, find};
use parking_lot::Mutex;

use crate::context::SessionContext;
use crate::node_services::{SERVER_VERSION, SERVER_VERSION_DETAIL};

/// The user variables (`@x`) and system variables (`@@x`) visible during one statement.
struct StatementVariables {
    user: Arc<Mutex<HashMap<String, UserVariable>>>,
    /// The values of the system variables that the statement references, which are fixed while it runs.
    system: HashMap<(String, bool), Datum>,
}

impl Variables for StatementVariables {
    fn user_variable(&self, name: &str) -> Datum {
        let variables = self.user.lock();
        variables
            .get(name)
            .map_or(Datum::Null, |variable| variable.value.clone())
    }

    fn set_user_variable(&self, name: &str, variable: UserVariable) -> Result<()> {
        self.user.lock().insert(name.to_owned(), variable);
        Ok(())
    }

    fn system_variable(&self, name: &str, global: bool) -> Result<Datum> {
        self.system
            .get(&(name.to_owned(), global))
            .cloned()
            .ok_or_else(|| {
                Error::bug(format!(
                    "system variable {name} was not loaded before the statement started"
                ))
            })
    }
}

fn system_variable(ctx: &SessionContext, name: &str, global: bool) -> Result<Datum> {
    let scope = if global { Scope::Global } else { Scope::Any };
    let (_, def) = find(name)?;
    Ok(variable_datum(def.kind, &ctx.variable(name, scope)?))
}

/// Converts a system variable's text to the value that `SELECT @@x` returns.
fn variable_datum(kind: VariableKind, text: &str) -> Datum {
    let bytes = || Datum::Bytes(text.to_owned().into_bytes().into());
    match kind {
        VariableKind::Bool => match text {
            "ON" => Datum::Int(1),
            "OFF" => Datum::Int(0),
            _ => bytes(),
        },
        VariableKind::Int { .. } => text.parse().map_or_else(|_| bytes(), Datum::Int),
        VariableKind::UInt { .. } | VariableKind::UIntOrMinusOne { .. } | VariableKind::Bytes { .. } => {
            text.parse().map_or_else(|_| bytes(), Datum::UInt)
        }
        VariableKind::Double { .. } => text.parse().map_or_else(|_| bytes(), Datum::Double),
        VariableKind::Charset { nullable: true } if text.is_empty() => Datum::Null,
        _ => bytes(),
    }
}

/// Returns the type of a system variable in expressions, or error 1193 if the variable does not exist.
pub(crate) fn variable_type(name: &str) -> Result<FieldType> {
    let (_, def) = find(name)?;
    let mut ty = match def.kind {
        VariableKind::Bool | VariableKind::Int { .. } => FieldType::new(TypeCode::LongLong),
        VariableKind::UInt { .. } | VariableKind::UIntOrMinusOne { .. } | VariableKind::Bytes { .. } => {
            let mut ty = FieldType::new(TypeCode::LongLong);
            ty.flags.set(FieldFlags::UNSIGNED, true);
            ty
        }
        VariableKind::Double { .. } => FieldType::new(TypeCode::Double),
        _ => FieldType::new(TypeCode::VarString),
    };
    ty.flen = match ty.tp {
        TypeCode::LongLong => 20,
        TypeCode::Double => 23,
        _ => 1024,
    };
    Ok(ty)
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
    let eval = EvalContext::new(StatementFacts {
        now_micros: ctx.now().as_microsecond(),
        time_zone: ctx.vars.time_zone.clone(),
        sql_mode: ctx.vars.sql_mode,
        writes,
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
        locks: Some(ctx.engine.user_locks.clone()),
        sequences: Some(ctx.sequences.clone()),
        // The fields are listed explicitly, because `..Default::default()` would allocate unused defaults for
        // the other fields on every statement.
        ignore: AtomicBool::new(false),
        sets_last_insert_id: AtomicBool::new(false),
        warnings: Default::default(),
        variables: Default::default(),
        subqueries: Default::default(),
        row_number: AtomicU64::new(1),
        waits: Default::default(),
        random: Default::default(),
        of_tables: Default::default(),
    });
    match params {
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
        system.insert((name.clone(), *global), system_variable(ctx, name, *global)?);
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
pub fn take_over(ctx: &mut SessionContext, eval: &EvalContext, variables: &RunVariables) -> Option<u64> {
    for warning in eval.warnings.list() {
        ctx.warnings.push(warning.level, warning.code, warning.message);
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
