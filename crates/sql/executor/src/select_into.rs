//! Evaluates the select list of SELECT … INTO from left to right.
//!
//! The operator returns the values of the first row, which the session then assigns. If an item fails, the row ends
//! with that item and the error follows, because MySQL keeps the assignments before an error. A second row is
//! returned without values, and ends the query.

use ilmenite_base::ErrorClass;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, Expr, Op, StatementFacts, UserVariable, convert_for_column};
use ilmenite_plan::{EvalRequirements, IntoTarget};
use ilmenite_types::Datum;

use crate::result::Row;
use crate::runtime::{Executor, Runtime};

pub(crate) struct IntoVariables<'p> {
    input: Box<dyn Executor + 'p>,
    items: &'p [(Expr, IntoTarget)],
    returned_rows: usize,
    failure: Option<Error>,
}

impl<'p> IntoVariables<'p> {
    pub(crate) fn new(input: Box<dyn Executor + 'p>, items: &'p [(Expr, IntoTarget)]) -> Self {
        IntoVariables {
            input,
            items,
            returned_rows: 0,
            failure: None,
        }
    }
}

#[boxed_async]
impl Executor for IntoVariables<'_> {
    fn skipped_rows(&self) -> u64 {
        self.input.skipped_rows()
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        let wanted = 2 - self.returned_rows;
        if rt.locks.is_some() {
            self.input.want(wanted);
        }
        if wanted == 0 || !self.input.next(rt, out).await? {
            return Ok(false);
        }
        out.truncate(wanted);
        let first = std::mem::take(&mut out[0]);
        out.iter_mut().for_each(Vec::clear);
        if self.returned_rows == 0
            && let Err(error) = evaluate(self.items, rt, &first, &mut out[0]).await
        {
            if error.class() != ErrorClass::User {
                return Err(error);
            }
            self.failure = Some(error);
            out.truncate(1);
        }
        self.returned_rows += out.len();
        Ok(true)
    }
}

/// Appends the value of each item to `values`. An item whose evaluation fails is NULL.
async fn evaluate(
    items: &[(Expr, IntoTarget)],
    rt: &Runtime<'_>,
    row: &[Datum],
    values: &mut Row,
) -> Result<()> {
    let mut rt = Runtime {
        eval: rt.eval.clone(),
        ..*rt
    };
    let last_computed = items
        .iter()
        .rposition(|(expr, _)| !matches!(expr.op, Op::Column { .. }));
    for (at, (expr, target)) in items.iter().enumerate() {
        values.push(Datum::Null);
        let needs = EvalRequirements::of([expr]);
        // Strict mode applies to the value of a program's variable, but not to the rest of the query.
        let eval = match target {
            IntoTarget::Parameter(..) => rt.eval.for_stored_result(),
            IntoTarget::UserVariable(_) => rt.eval.clone(),
        };
        let item = Runtime { eval, ..rt };
        values[at] = item.evaluate(&needs, row, || expr.eval(row, &item.eval)).await?;
        if Some(at) < last_computed {
            make_visible(&mut rt.eval, target, values[at].clone(), expr)?;
        }
    }
    // An item may have assigned the variable of an earlier item, and the session must not undo that.
    let last_effect = items.iter().rposition(|(expr, _)| expr.has_effect());
    for ((expr, target), value) in items.iter().zip(values).take(last_effect.unwrap_or(0)) {
        if let (IntoTarget::UserVariable(name), Some(variables)) = (target, rt.eval.variables.get())
            && let now = variables.user_variable(name)
            && now != UserVariable::new(value.clone(), expr.field_type()).value
        {
            *value = now;
        }
    }
    Ok(())
}

/// Lets the later items read `value`, the result of `expr`, from its variable.
fn make_visible(eval: &mut EvalContext, target: &IntoTarget, value: Datum, expr: &Expr) -> Result<()> {
    match target {
        IntoTarget::UserVariable(name) => {
            if let Some(variables) = eval.variables.get() {
                variables.set_user_variable(name, UserVariable::new(value, expr.field_type()))?;
            }
        }
        IntoTarget::Parameter(at, field_type) => {
            // A separate context discards the warnings, which the real assignment raises again.
            let assigning = EvalContext::new(StatementFacts {
                writes: true,
                sql_mode: eval.sql_mode,
                time_zone: eval.time_zone.clone(),
                now_micros: eval.now_micros,
                cancel: eval.cancel.clone(),
                memory: eval.memory.clone(),
                ..StatementFacts::default()
            });
            let mut params = eval.params().to_vec();
            params[*at] = convert_for_column(value, expr.field_type(), field_type, "variable", &assigning)?;
            *eval = eval.clone().with_params(params);
        }
    }
    Ok(())
}
