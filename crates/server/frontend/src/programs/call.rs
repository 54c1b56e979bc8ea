//! Runs CALL: checks the privilege and the recursion depth, passes the arguments in and the OUT parameters
//! back.

use std::sync::Arc;

use futures::future::BoxFuture;
use ilmenite_catalog::{ParameterMode, RoutineInfo, RoutineKind};
use ilmenite_error::{Error, Result};
use ilmenite_executor::{ProcedureResult, ResultSink, StatementOutcome};
use ilmenite_expr::UserVariable;
use ilmenite_parser::{Call, TableName, sql};
use ilmenite_plan::{Privilege, ResultColumn};
use ilmenite_program::{Host, TypedValue};
use ilmenite_session::SessionContext;
use ilmenite_types::Datum;
use ilmenite_vars::Scope;

use super::activation::Activation;
use super::cache::{self, Definition, Plans};
use super::connection::Connection;
use super::host::{ProgramHost, convert};
use crate::session::Session;

/// The final value of an OUT or INOUT parameter.
pub(super) struct Output {
    /// The parameter's index in the procedure's parameter list.
    pub position: usize,
    pub name: String,
    pub value: TypedValue,
}

impl ProgramHost<'_> {
    /// Calls a procedure, and returns its OUT and INOUT parameters. `assignable` has an entry for each
    /// argument, which is true if the argument can receive a value.
    pub(super) fn call_procedure<'c>(
        &'c mut self,
        call: &'c Call,
        assignable: &'c [bool],
    ) -> BoxFuture<'c, Result<Vec<Output>>> {
        Box::pin(async move {
            let ctx = self.connection.ctx_mut();
            let (database, routine) = find_procedure(ctx, &call.name)?;
            check_call(ctx, &database, &routine, assignable)?;
            let loaded = cache::take(ctx, &database, Definition::Routine(&routine))?;
            let effects = loaded.program.effects;
            if let Connection::Nested(_, caller) = self.connection {
                effects.check_in_function_or_trigger(caller)?;
            }
            if (effects.sends_result_sets || effects.has_dynamic_sql)
                && !self.sink.expect_procedure_result(ProcedureResult::Rows)
            {
                let name = format!("{database}.{}", routine.name.original);
                return Err(Error::procedure_cannot_return_results(name));
            }
            // The arguments are evaluated and converted with the caller's settings and privileges.
            let mut values = Vec::with_capacity(loaded.layout.slots.len());
            for (at, (argument, parameter)) in call.args.iter().zip(&routine.parameters).enumerate() {
                values.push(match parameter.mode {
                    ParameterMode::Out => Datum::Null,
                    ParameterMode::In | ParameterMode::InOut => {
                        let value = self.evaluate(argument, true).await?;
                        convert(self.connection.ctx_mut(), value, &loaded.layout.slots[at], true)?
                    }
                });
            }
            let mut activation =
                Activation::enter(self.connection.reborrow(), &database, loaded, values, None)?;
            activation.run(self.sink).await?;
            let parameters = routine.parameters.iter().enumerate();
            let outputs = parameters.filter(|(_, parameter)| parameter.mode != ParameterMode::In);
            let outputs = outputs.map(|(position, parameter)| Output {
                position,
                name: parameter.name.original.clone(),
                value: TypedValue {
                    value: activation.take_value(position, None),
                    field_type: parameter.field_type.clone(),
                },
            });
            Ok(outputs.collect())
        })
    }
}

/// Returns a procedure and the name of its database. The privilege is checked first, so that the error does
/// not reveal whether the procedure exists.
fn find_procedure(ctx: &SessionContext, name: &TableName) -> Result<(String, Arc<RoutineInfo>)> {
    let (database, kind) = (ctx.database_of(name)?, RoutineKind::Procedure);
    (ctx.privileges).check_routine(Privilege::Execute, database, kind, &name.name)?;
    let view = ctx.engine.catalog.view();
    match view
        .schema(database)
        .zip(view.routine(database, kind, &name.name))
    {
        Some((schema, routine)) => Ok((schema.name.original.clone(), routine.clone())),
        None => Err(Error::does_not_exist(
            kind.as_str(),
            format!("{database}.{}", name.name),
        )),
    }
}

/// Checks the arguments against the procedure's parameters, and the depth of a recursive call.
fn check_call(
    ctx: &SessionContext,
    database: &str,
    routine: &RoutineInfo,
    assignable: &[bool],
) -> Result<()> {
    let name = || format!("{database}.{}", routine.name.original);
    let (expected, got) = (routine.parameters.len(), assignable.len());
    if expected != got {
        let kind = routine.kind.as_str();
        return Err(Error::wrong_argument_count_for_routine(
            kind,
            name(),
            expected,
            got,
        ));
    }
    let mut parameters = routine.parameters.iter().zip(assignable);
    if let Some(at) = parameters.position(|(parameter, may)| parameter.mode != ParameterMode::In && !may) {
        return Err(Error::out_argument_not_variable(at + 1, name()));
    }
    let running = ctx.program_state.call_stack.iter();
    let depth = running.filter(|id| **id == routine.id).count();
    if depth > 0 {
        let limit = ctx.variable("max_sp_recursion_depth", Scope::Session)?;
        if depth > limit.parse().unwrap_or(0) {
            return Err(Error::recursion_limit_exceeded(limit, &routine.name.original));
        }
    }
    Ok(())
}

/// The destination of an OUT parameter in a client's CALL.
enum ClientTarget {
    UserVariable(String),
    /// The `?` parameter with this index.
    Parameter(usize),
}

fn client_target(argument: &sql::Expr) -> Option<ClientTarget> {
    match argument.without_parentheses() {
        sql::Expr::UserVariable(name) => Some(ClientTarget::UserVariable(name.to_lowercase())),
        sql::Expr::Parameter(index) => Some(ClientTarget::Parameter(*index)),
        _ => None,
    }
}

impl Session {
    /// Runs a CALL from a client or from dynamic SQL. `using` names the user variables from which EXECUTE
    /// took `params`. They receive the OUT parameters that are bound to `?`. In the binary protocol, `using`
    /// is empty, and those parameters are sent as a further result set.
    pub(crate) fn run_call<'a>(
        &'a mut self,
        call: &'a Call,
        params: &'a [Datum],
        using: &'a [String],
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, Result<StatementOutcome>> {
        Box::pin(async move {
            let targets: Vec<_> = call.args.iter().map(client_target).collect();
            let assignable: Vec<bool> = targets.iter().map(Option::is_some).collect();
            let mut plans = Plans::default();
            let mut host = ProgramHost::new(Connection::Session(self), sink, &mut plans, params);
            let (mut columns, mut row) = (Vec::new(), Vec::new());
            for output in host.call_procedure(call, &assignable).await? {
                let TypedValue { value, field_type } = output.value;
                let variable = match &targets[output.position] {
                    Some(ClientTarget::UserVariable(name)) => Some(name),
                    Some(ClientTarget::Parameter(index)) => using.get(*index),
                    None => None,
                };
                if let Some(name) = variable {
                    let user_vars = &mut host.connection.ctx_mut().user_vars;
                    user_vars.insert(name.clone(), UserVariable::new(value, &field_type));
                } else {
                    columns.push(ResultColumn::computed(output.name, field_type));
                    row.push(value);
                }
            }
            if !row.is_empty() && host.sink.expect_procedure_result(ProcedureResult::OutParameters) {
                host.sink.columns(&columns.into()).await?;
                host.sink.rows(&[row]).await?;
                host.finish_result().await?;
            }
            Ok(outcome_of_program(host.connection.ctx()))
        })
    }
}

/// Returns the outcome of a statement that ran a program. It reports the rows that the program's last
/// statement affected.
pub(super) fn outcome_of_program(ctx: &SessionContext) -> StatementOutcome {
    StatementOutcome {
        affected: ctx.row_count.max(0) as u64,
        ..StatementOutcome::default()
    }
}
