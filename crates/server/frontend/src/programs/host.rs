//! Evaluates the expressions and runs the statements of a stored program in a session.

use std::sync::Arc;

use ilmenite_base::memory::LARGE_VALUE_BYTES;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result, Warnings, code};
use ilmenite_executor::{OkInfo, ResultSink, StatementContext, StatementOutcome};
use ilmenite_expr::{UserVariable, convert_for_column, value};
use ilmenite_parser::{Call, Ddl, ParsedStatement, SetItem, Statement, TransactionStatement, sql};
use ilmenite_program::{Host, Program, RowBuffer, Target, TypedValue, VariableKind};
use ilmenite_session::SessionContext;
use ilmenite_session::program_state::{ResultUse, Slot, convert_instant};
use ilmenite_session::statement::{ExpressionPlan, StoredResult, run_prepared, with_eval_context};
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};
use jiff::tz::TimeZone;

use super::cache::Plans;
use super::connection::Connection;
use crate::session::Session;
use crate::set::set_by_hints;

/// The length, in characters, of the type that every string operand of CASE gets. A type that followed the
/// length of each value would invalidate the program's plans.
const CASE_STRING_CHARS: i32 = 16_383;

pub(super) struct ProgramHost<'a> {
    pub connection: Connection<'a>,
    pub sink: &'a mut dyn ResultSink,
    plans: &'a mut Plans,
    /// The `?` parameters of a client's prepared CALL.
    params: &'a [Datum],
    /// The client's statement, which runs the program directly or through other programs.
    outer: Arc<StatementContext>,
    /// The running program. It is `None` for a client's own CALL, SIGNAL or GET DIAGNOSTICS.
    program: Option<&'a Program>,
    assigned: &'a mut [bool],
}

impl<'a> ProgramHost<'a> {
    pub(super) fn new(
        connection: Connection<'a>,
        sink: &'a mut dyn ResultSink,
        plans: &'a mut Plans,
        params: &'a [Datum],
    ) -> Self {
        ProgramHost {
            outer: connection.ctx().statement.outermost(),
            connection,
            sink,
            plans,
            params,
            program: None,
            assigned: &mut [],
        }
    }

    /// Connects the host to the program whose frame the session has. `assigned` records the slots that the
    /// program assigns.
    pub(super) fn running(&mut self, program: &'a Program, assigned: &'a mut [bool]) {
        self.program = Some(program);
        self.assigned = assigned;
    }

    /// Runs one statement with the steps that a client's statement also has: hints, the process list, the
    /// rollback of a deadlock victim and accounting. The rows go to `into` if it is given.
    async fn statement(
        &mut self,
        parsed: &ParsedStatement,
        into: Option<&mut StoredResult<'_>>,
    ) -> Result<StatementOutcome> {
        if let Connection::Session(session) = &mut self.connection {
            let ctx = &mut session.ctx;
            ctx.switch_statement(Arc::new(self.outer.of_inner_statement(parsed.text.clone())));
            ctx.txn.set_statement(parsed.text.clone());
            ctx.memory.set_quota(ctx.vars.mem_quota_query_bytes);
            session.entry.begin(ctx.statement.clone(), &ctx.database);
        }
        let ctx = self.connection.ctx_mut();
        let began = ctx.statement.began();
        ctx.digest = parsed.explained_digest.unwrap_or(parsed.digest.hash);
        ctx.warnings
            .configure(ctx.vars.max_error_count, ctx.vars.sql_notes);
        ctx.warnings.warn_all(&parsed.warnings);
        if !sees_variables(&parsed.statement) {
            ctx.program_state.frame.scope = None;
        }
        let unhinted = match &parsed.statement {
            Statement::Query(_) | Statement::Explain(_) if !parsed.settings.is_empty() => {
                Some(Box::pin(set_by_hints(ctx, &parsed.settings)).await)
            }
            _ => None,
        };
        let result = self.dispatch(parsed, into).await;
        let ctx = self.connection.ctx_mut();
        let result = result.map_err(|error| ctx.name_conflict(error));
        if let Some(vars) = unhinted {
            ctx.vars = *vars;
        }
        if let Ok(outcome) = &result {
            ctx.row_count = outcome.rows_sent.map_or(outcome.affected as i64, |_| -1);
            ctx.found_rows = outcome.found_rows.or(outcome.rows_sent).unwrap_or(ctx.found_rows);
        }
        self.roll_back_deadlock_victim(result.as_ref().err()).await;
        if let Connection::Session(session) = &mut self.connection {
            session.count_inner(parsed, began.elapsed(), &result);
            session.entry.begin(self.outer.clone(), &session.ctx.database);
        }
        result
    }

    async fn dispatch(
        &mut self,
        parsed: &ParsedStatement,
        into: Option<&mut StoredResult<'_>>,
    ) -> Result<StatementOutcome> {
        let ctx = self.connection.ctx_mut();
        if let Statement::Query(query) = &parsed.statement {
            let plan = self.plans.queries.entry(address(parsed)).or_default();
            return match into {
                Some(into) => into.fill(ctx, query, plan, &[]).await,
                None => run_prepared(ctx, query, plan, &[], self.sink).await,
            };
        }
        match &mut self.connection {
            Connection::Session(session) => Box::pin(session.dispatch(parsed, &[], self.sink)).await,
            Connection::Nested(ctx, _) if can_run_nested(&parsed.statement) => {
                Box::pin(Session::run_in_context(ctx, parsed, &[], self.sink)).await
            }
            Connection::Nested(..) => Err(Error::commit_in_function_or_trigger()),
        }
    }

    /// Rolls back the transaction after a deadlock, before a handler can run further statements in it. For a
    /// trigger or function, the outer statement does that.
    async fn roll_back_deadlock_victim(&mut self, error: Option<&Error>) {
        if let Connection::Session(session) = &mut self.connection
            && error.is_some_and(|error| error.code == code::deadlock && !error.is_signalled())
            && let Err(error) = Box::pin(session.ctx.txn.rollback()).await
        {
            tracing::warn!(%error, "cannot roll back the transaction of a deadlock victim");
        }
    }

    /// Ends the result set that is being sent, and announces that another result follows.
    pub(super) async fn finish_result(&mut self) -> Result<()> {
        let Connection::Session(session) = &mut self.connection else {
            return Ok(());
        };
        let info = OkInfo {
            warnings: session.ctx.warnings.count_u16(),
            session: session.status(),
            more_results: true,
            ..OkInfo::default()
        };
        let finished = self
            .outer
            .cancel
            .run_until_cancelled(self.sink.finish(info))
            .await;
        finished.unwrap_or_else(|| Err(self.outer.stop_error()))
    }

    /// Evaluates an expression. `target` is the name and type of the variable that must be able to hold it.
    async fn run_expression(
        &mut self,
        expr: &sql::Expr,
        strict: bool,
        target: Option<(&str, &FieldType)>,
    ) -> Result<TypedValue> {
        if let (Connection::Session(session), Some(_)) = (&mut self.connection, self.program) {
            // NOW() advances between the instructions of a procedure, but not of a trigger or function.
            let statement = self.outer.of_inner_statement(self.outer.text.clone());
            session.ctx.switch_statement(Arc::new(statement));
        }
        let ctx = self.connection.ctx_mut();
        let plan = self.plans.expressions.entry(address(expr));
        let plan = plan.or_insert_with(|| ExpressionPlan::new(expr));
        ctx.program_state.result_use = match strict {
            true => ResultUse::StoredStrictly,
            false => ResultUse::Stored,
        };
        let zone = ctx.vars.time_zone.clone();
        // A literal writes nothing, and the assignment has its own rules for a binary one.
        let target = target.filter(|_| !is_binary_literal(expr));
        let mut result = plan.evaluate(ctx, self.params, target).await;
        if let Ok((value, field_type)) = &mut result {
            // A stored function in the expression may have changed the time zone.
            convert_instant(value, field_type, &zone, &ctx.vars.time_zone);
        }
        let result = result.map_err(|error| ctx.name_conflict(error));
        ctx.program_state.result_use = ResultUse::Sent;
        self.roll_back_deadlock_victim(result.as_ref().err()).await;
        let (value, mut field_type) = result?;
        // As in MySQL, UNSIGNED marks the binary strings that are numbers when a numeric variable receives them.
        if is_binary_literal(expr) {
            field_type.flags.set(FieldFlags::UNSIGNED, true);
        }
        Ok(TypedValue { value, field_type })
    }

    fn assign_slot(&mut self, at: usize, typed: TypedValue, strict: bool) -> Result<()> {
        let variable = self.program.and_then(|program| program.variables.get(at));
        let ctx = self.connection.ctx_mut();
        let missing = || Error::bug("a variable was assigned outside its program");
        let layout = ctx.program_state.frame.layout.as_mut().ok_or_else(missing)?;
        let value = if variable.is_some_and(|variable| matches!(variable.kind, VariableKind::CaseValue)) {
            let TypedValue {
                mut value,
                field_type,
            } = case_operand(typed);
            convert_instant(&mut value, &field_type, &ctx.vars.time_zone, &TimeZone::UTC);
            if layout.slots[at].field_type != field_type {
                // The cached plans refer to the old layout, so it is copied and they become invalid.
                Arc::make_mut(layout).slots[at].field_type = field_type;
            }
            value
        } else {
            let layout = layout.clone();
            convert(ctx, typed, &layout.slots[at], strict)?
        };
        ctx.program_state.frame.values[at] = value;
        self.assigned[at] = true;
        Ok(())
    }
}

impl Drop for ProgramHost<'_> {
    fn drop(&mut self) {
        self.connection.ctx_mut().program_state.result_use = ResultUse::Sent;
        if let Connection::Session(session) = &mut self.connection {
            session.ctx.switch_statement(self.outer.clone());
        }
    }
}

/// Returns the value that a CASE statement compares. As in MySQL, an ENUM or SET is only a string there, and a YEAR
/// is only a number.
fn case_operand(
    TypedValue {
        mut value,
        mut field_type,
    }: TypedValue,
) -> TypedValue {
    match field_type.tp {
        TypeCode::Enum | TypeCode::Set => {
            if value != Datum::Null {
                value = Datum::Bytes(value::text_of(&value, &field_type));
            }
            field_type = FieldType {
                collation: field_type.collation,
                ..FieldType::new(TypeCode::VarString)
            };
        }
        TypeCode::Year => field_type.tp = TypeCode::LongLong,
        _ => {}
    }
    if field_type.is_string() {
        field_type.flen = CASE_STRING_CHARS;
    }
    TypedValue { value, field_type }
}

/// Converts a value to the type of `slot`, as storing it in a column does. A TIMESTAMP is returned in UTC.
pub(super) fn convert(
    ctx: &mut SessionContext,
    mut typed: TypedValue,
    slot: &Slot,
    strict: bool,
) -> Result<Datum> {
    if let Some(error) = &slot.write_error {
        return Err(error.clone());
    }
    let (from, to) = (&typed.field_type, &slot.field_type);
    if let Datum::Bytes(bytes) = &typed.value
        && from.is_binary_string()
        && from.is_unsigned()
        && (to.is_integer() || matches!(to.tp, TypeCode::NewDecimal | TypeCode::Float | TypeCode::Double))
    {
        typed.value = Datum::UInt(value::bits_of_bytes(bytes));
    }
    if fits_unchanged(&typed.value, to) {
        return Ok(typed.value);
    }
    let mut converted = with_eval_context(ctx, strict, |eval| {
        convert_for_column(typed.value, from, to, &slot.name, eval)
    })?;
    convert_instant(&mut converted, to, &ctx.vars.time_zone, &TimeZone::UTC);
    Ok(match converted {
        // A small string may be a slice that would keep a large buffer alive.
        Datum::Bytes(bytes) if bytes.len() < LARGE_VALUE_BYTES => Datum::Bytes(bytes.to_vec().into()),
        other => other,
    })
}

/// Returns whether `value` needs no conversion, for the cases that loop counters make frequent.
fn fits_unchanged(value: &Datum, to: &FieldType) -> bool {
    match value {
        Datum::Null => true,
        Datum::Int(number) if to.is_signed_integer() => {
            let (min, max) = to.integer_range();
            (min..=max as i64).contains(number)
        }
        _ => false,
    }
}

/// Returns whether the names in a statement can refer to the program's variables. Dynamic SQL cannot, and
/// neither can a definition that outlives the call.
fn sees_variables(statement: &Statement) -> bool {
    match statement {
        Statement::Prepare { .. } | Statement::Execute { .. } => false,
        Statement::Ddl(ddl) => matches!(&**ddl, Ddl::CreateTable(_)),
        _ => true,
    }
}

/// Returns whether a statement other than a query or DML leaves the transaction of an outer statement intact.
/// The compiler reports more specific errors for MySQL's other statements.
fn can_run_nested(statement: &Statement) -> bool {
    match statement {
        Statement::Set(_) | Statement::Do(_) | Statement::Kill { .. } | Statement::QueryInto { .. } => true,
        Statement::Ddl(ddl) => ddl.is_temporary(),
        Statement::Transaction(statement) => matches!(
            statement,
            TransactionStatement::Savepoint(_)
                | TransactionStatement::RollbackTo(_)
                | TransactionStatement::ReleaseSavepoint(_)
        ),
        _ => false,
    }
}

/// Returns whether an expression is a hexadecimal or bit literal.
fn is_binary_literal(expr: &sql::Expr) -> bool {
    matches!(
        expr.without_parentheses(),
        sql::Expr::Literal(sql::Literal::Hex(_) | sql::Literal::Bits(_))
    )
}

fn address<T>(node: &T) -> usize {
    std::ptr::from_ref(node).addr()
}

#[boxed_async]
impl Host for ProgramHost<'_> {
    async fn checkpoint(&mut self) -> Result<()> {
        self.outer.turn().await
    }

    fn begin_instruction(&mut self, scope: usize) {
        self.connection.ctx_mut().program_state.frame.scope = self.program.map(|_| scope);
    }

    async fn evaluate(&mut self, expr: &sql::Expr, strict: bool) -> Result<TypedValue> {
        self.run_expression(expr, strict, None).await
    }

    async fn evaluate_for(&mut self, expr: &sql::Expr, slot: usize) -> Result<TypedValue> {
        // The expression of a trigger or function is part of the outer statement, and has no rollback of its own.
        let layout = match &self.connection {
            Connection::Session(session) => session.ctx.program_state.frame.layout.clone(),
            Connection::Nested(..) => None,
        };
        let target = layout.as_ref().map(|layout| &layout.slots[slot]);
        self.run_expression(expr, true, target.map(|slot| (&*slot.name, &slot.field_type)))
            .await
    }

    async fn test(&mut self, condition: &sql::Expr) -> Result<bool> {
        let strict = self.connection.ctx().program_state.has_strict_caller;
        match self.evaluate(condition, strict).await?.value {
            Datum::Int(number) => Ok(number != 0),
            other => {
                let ctx = self.connection.ctx_mut();
                Ok(with_eval_context(ctx, strict, |eval| value::truth(&other, eval))? == Some(true))
            }
        }
    }

    fn assign(&mut self, target: &Target, typed: TypedValue) -> Result<()> {
        match target {
            Target::Slot(slot) => self.assign_slot(*slot, typed, true),
            Target::User(name) => {
                let variable = UserVariable::new(typed.value, &typed.field_type);
                self.connection.ctx_mut().user_vars.insert(name.clone(), variable);
                Ok(())
            }
        }
    }

    fn assign_leniently(&mut self, target: &Target, typed: TypedValue) -> Result<()> {
        match target {
            Target::Slot(slot) => self.assign_slot(*slot, typed, false),
            Target::User(_) => self.assign(target, typed),
        }
    }

    async fn run(&mut self, parsed: &ParsedStatement) -> Result<()> {
        // An assignment to a user variable is common in loops, and this way its plan is cached.
        if let Statement::Set(items) = &parsed.statement
            && let [SetItem::UserVariable { name, value }] = &items[..]
        {
            let value = self.evaluate(value, false).await?;
            self.set_row_count(0);
            return self.assign(&Target::User(name.clone()), value);
        }
        match self.statement(parsed, None).await?.rows_sent {
            Some(_) => self.finish_result().await,
            None => Ok(()),
        }
    }

    async fn query(&mut self, query: &ParsedStatement, targets: &[Target]) -> Result<RowBuffer> {
        let mut result = StoredResult::new(self.connection.ctx(), targets);
        let outcome = self.statement(query, Some(&mut result)).await;
        result.into_rows(outcome)
    }

    fn in_session_zone(&self, mut typed: TypedValue) -> TypedValue {
        let zone = &self.connection.ctx().vars.time_zone;
        convert_instant(&mut typed.value, &typed.field_type, &TimeZone::UTC, zone);
        typed
    }

    async fn call(&mut self, call: &Call, assignable: &[bool]) -> Result<Vec<(usize, TypedValue)>> {
        let outputs = self.call_procedure(call, assignable).await?.into_iter();
        Ok(outputs.map(|output| (output.position, output.value)).collect())
    }

    async fn end_partial_result(&mut self) -> Result<()> {
        match self.sink.is_sending_rows() {
            true => self.finish_result().await,
            false => Ok(()),
        }
    }

    fn may_handle(&self, error: &Error) -> bool {
        // A broken client connection interrupts a statement without stopping it.
        let is_interrupted = error.code == code::query_interrupted && !error.is_signalled();
        !is_interrupted && !self.outer.cancel.is_cancelled() && self.connection.ctx().may_handle(error)
    }

    fn is_strict(&self) -> bool {
        self.connection.ctx().vars.sql_mode.is_strict()
    }

    fn diagnostics(&mut self) -> &mut Warnings {
        &mut self.connection.ctx_mut().warnings
    }

    fn row_count(&self) -> i64 {
        self.connection.ctx().row_count
    }

    fn set_row_count(&mut self, rows: i64) {
        self.connection.ctx_mut().row_count = rows;
    }
}
