//! Row-at-a-time evaluation. This module dispatches on the operator and evaluates the operands, and the
//! kernels compute the results.

mod condition;
mod numeric_context;
mod subquery;

use std::borrow::Cow;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::arith::{self, ArithOp, ArithResultInfo, NumberKind};
use ilmenite_kernel::compare::{self, CmpOp, Comparer};
use ilmenite_kernel::context::{EvalContext, UserVariable};
use ilmenite_kernel::time_unit::IntervalUnit;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_kernel::value;
use ilmenite_kernel::{binary_bitwise, cast, time_arith};
use ilmenite_types::{Datum, TypeCode};

use crate::node::{Args, Expr, Op, Purity};

impl Expr {
    /// Evaluates the expression for one row. A decimal result is rounded to the scale of its type.
    pub fn eval(&self, row: &[Datum], ctx: &EvalContext) -> Result<Datum> {
        let value = self.eval_exact(row, ctx)?;
        // Intermediate decimals keep extra digits, so that (1/3)*3 is 1. Round only the final result to the
        // type's scale.
        if let Datum::Decimal(d) = &value
            && i32::from(d.scale()) != self.ty.decimal
            && self.ty.tp == TypeCode::NewDecimal
            && !self.shows_own_digits()
        {
            return Ok(Datum::Decimal(value::round_decimal(d, self.ty.decimal)));
        }
        Ok(value)
    }

    /// Returns whether this is the value of a changing user variable, whose type is only an upper bound.
    fn shows_own_digits(&self) -> bool {
        match self.op {
            Op::UserVariable { assigned: true, .. } | Op::Assign(_) => {
                self.ty.decimal == types::MAX_DECIMAL_SCALE
            }
            Op::Selected(_) => self.args[0].shows_own_digits(),
            _ => false,
        }
    }

    /// Evaluates the expression, borrowing the value if it is a column, parameter or constant. A decimal may
    /// have more digits than its type's scale, so use `eval` for values that the client sees.
    pub fn eval_ref<'a>(&'a self, row: &'a [Datum], ctx: &'a EvalContext) -> Result<Cow<'a, Datum>> {
        match &self.op {
            Op::Const { value, .. } => Ok(Cow::Borrowed(value)),
            Op::Column { slot, name } => slot_of(row, *slot, name).map(Cow::Borrowed),
            Op::Outer { slot, name } => slot_of(ctx.outer(), *slot, name).map(Cow::Borrowed),
            Op::Param(index) => ctx
                .params()
                .get(*index)
                .map(Cow::Borrowed)
                .ok_or_else(|| Error::wrong_arguments("EXECUTE")),
            _ => self.eval_exact(row, ctx).map(Cow::Owned),
        }
    }

    /// Evaluates the expression without rounding to the type's scale, so a quotient keeps its extra digits.
    /// This is the value used for assignment to a column.
    pub fn eval_exact(&self, row: &[Datum], ctx: &EvalContext) -> Result<Datum> {
        let operand = |at: usize| self.args[at].eval_ref(row, ctx);
        let number = |at: usize| self.args[at].eval_for_number(row, ctx);
        let decimal = |at: usize| self.args[at].eval_for_decimal(row, ctx);
        let integer = |at: usize| self.args[at].eval_for_integer(row, ctx);
        match &self.op {
            Op::Const { .. } | Op::Column { .. } | Op::Outer { .. } | Op::Param(_) => {
                self.eval_ref(row, ctx).map(Cow::into_owned)
            }
            Op::And
            | Op::Or
            | Op::HashedOr(_)
            | Op::Xor
            | Op::Not
            | Op::IsNull { .. }
            | Op::IsTruth { .. }
            | Op::CompareInt(_)
            | Op::Compare(..)
            | Op::Between { .. }
            | Op::In { .. }
            | Op::Like { .. } => Ok(match self.eval_bool(row, ctx)? {
                None => Datum::Null,
                Some(b) => Datum::Int(i64::from(b)),
            }),
            Op::Aggregate { name, .. } | Op::Window { name, .. } => Err(Error::bug(format!(
                "the planner did not replace {name} with a column reference"
            ))),
            Op::Grouping => self.rollup_bits(row, ctx),
            Op::UserVariable {
                name,
                assigned: false,
            } => Ok(user_variable(name, ctx)),
            Op::UserVariable { name, .. } => {
                ctx.waits.once(self.place(), || self.assigned_variable(name, ctx))
            }
            Op::Assign(name) => ctx.waits.once(self.place(), || {
                let value = self.args[0].eval_exact(row, ctx)?;
                let variables = ctx.variables.get().ok_or_else(|| {
                    Error::bug("cannot assign to a user variable: the statement has no variable store")
                })?;
                variables.set_user_variable(name, UserVariable::new(value.clone(), &self.ty))?;
                Ok(value)
            }),
            Op::SystemVariable { name, global } => system_variable(name, *global, ctx),
            Op::Case => match self.branch(row, ctx)? {
                Some(branch) => branch.eval_exact(row, ctx),
                None => Ok(Datum::Null),
            },
            Op::Coalesce => self.coalesce(row, ctx),
            Op::NullIf(comparer) => self.null_if(comparer, row, ctx),
            Op::Cast { target, .. } => self.converted(target, row, ctx),
            Op::ArithInt(op) => {
                let (l, r) = (operand(0)?, operand(1)?);
                if let (Datum::Int(l), Datum::Int(r)) = (&*l, &*r)
                    && let Some(result) = op.on_ints(*l, *r)
                {
                    return Ok(Datum::Int(result));
                }
                self.arith(*op, NumberKind::Int, &l, &r, ctx)
            }
            Op::Arith(op @ ArithOp::IntDiv, kind) => {
                self.arith(*op, *kind, &*decimal(0)?, &*decimal(1)?, ctx)
            }
            Op::Arith(op, kind) => self.arith(*op, *kind, &*number(0)?, &*number(1)?, ctx),
            Op::Negate(kind) => arith::negate(self.target(), *kind, &*number(0)?, ctx),
            Op::Bit(op) if self.ty.is_string() => binary_bitwise::bit(*op, &*operand(0)?, &*operand(1)?, ctx),
            Op::Bit(op) => arith::bit(*op, &*integer(0)?, &*integer(1)?, ctx),
            Op::BitNot if self.ty.is_string() => Ok(binary_bitwise::bit_not(&*operand(0)?)),
            Op::BitNot => arith::bit_not(&*integer(0)?, ctx),
            Op::Collate => self.args[0].eval(row, ctx),
            Op::Let => self.with_bound_values(row, ctx),
            Op::Bound(at) => slot_of(row, row.len().wrapping_sub(at + 1), "operand").cloned(),
            Op::Selected(_) => self.args[0].eval_exact(row, ctx),
            Op::Relevance => self.args[0].eval_exact(row, ctx).map(|value| match value {
                Datum::Null => Datum::Double(0.0),
                relevance => relevance,
            }),
            Op::Row => Err(Error::operand_columns(1)),
            Op::Subquery {
                id, usage, comparers, ..
            } => subquery::eval(&self.args, row, ctx, *id, *usage, comparers),
            Op::DateArith { unit, subtract } => self.date_arith(*unit, *subtract, row, ctx),
            Op::Extract(unit) => time_arith::extract(&*self.named(0, row, ctx)?, *unit, ctx),
            Op::TimestampDiff(unit) => {
                let (from, to) = (self.named(0, row, ctx)?, self.named(1, row, ctx)?);
                time_arith::timestamp_diff(&from, &to, *unit, ctx)
            }
            Op::JsonValue(value) => ctx.made(value.of(&*operand(0)?, ctx)?),
            Op::Func(def) if def.purity >= Purity::Volatile => ctx
                .waits
                .once(self.place(), || Args { expr: self, row, ctx }.call(def)),
            Op::Func(def) => Args { expr: self, row, ctx }.call(def),
            Op::StoredFunction(call) => self.call_stored(call, row, ctx),
        }
    }

    fn rollup_bits(&self, row: &[Datum], ctx: &EvalContext) -> Result<Datum> {
        let Some((keys, positions)) = self.args.split_first() else {
            return Err(Error::bug("GROUPING was evaluated without arguments"));
        };
        let keys = value::to_i64(&keys.eval(row, ctx)?, ctx)?;
        let mut bits = 0;
        for position in positions {
            let rolled_up = value::to_i64(&position.eval(row, ctx)?, ctx)? >= keys;
            bits = bits << 1 | i64::from(rolled_up);
        }
        Ok(Datum::Int(bits))
    }

    /// Reads a user variable that the statement also assigns to. The assignment may have changed the
    /// variable's type, so the value is converted to the compiled type.
    fn assigned_variable(&self, name: &str, ctx: &EvalContext) -> Result<Datum> {
        let value = user_variable(name, ctx);
        Ok(match (types::eval_type(&self.ty), &value) {
            (_, Datum::Null)
            | (EvalType::Int, Datum::Int(_) | Datum::UInt(_))
            | (EvalType::Real, Datum::Float(_) | Datum::Double(_))
            | (EvalType::Decimal, Datum::Decimal(_))
            | (EvalType::String, Datum::Bytes(_)) => value,
            (EvalType::Int, _) if self.ty.is_unsigned() => Datum::UInt(value::to_bits(&value, ctx)?),
            (EvalType::Int, _) => Datum::Int(value::to_i64(&value, ctx)?),
            (EvalType::Real, _) => Datum::Double(value::to_f64(&value, ctx)?),
            (EvalType::Decimal, _) => Datum::Decimal(value::to_decimal(&value, ctx)?),
            (EvalType::String, _) => Datum::Bytes(value::to_text(&value)),
            _ => value,
        })
    }

    /// Describes this expression's result to the arithmetic kernel: its signedness, and its text for overflow
    /// errors.
    pub(crate) fn target(&self) -> ArithResultInfo<'_> {
        ArithResultInfo {
            unsigned: self.ty.is_unsigned(),
            shown: self,
        }
    }

    fn arith(&self, op: ArithOp, kind: NumberKind, l: &Datum, r: &Datum, ctx: &EvalContext) -> Result<Datum> {
        arith::arith(self.target(), op, kind, l, r, ctx)
    }

    fn converted(&self, target: &cast::CastTarget, row: &[Datum], ctx: &EvalContext) -> Result<Datum> {
        let x = &self.args[0];
        let from = match target {
            cast::CastTarget::Double | cast::CastTarget::Float => x.eval_for_number(row, ctx)?,
            cast::CastTarget::Decimal { .. } => x.eval_for_decimal(row, ctx)?,
            cast::CastTarget::Time { .. } => x.coerce_temporal(x.eval_ref(row, ctx)?),
            _ => x.eval_ref(row, ctx)?,
        };
        let value = cast::cast(&from, &x.ty, target, ctx)?;
        match (&*from, &value) {
            // A cast result that is no longer than its input string usually shares the input's buffer, so it
            // is not charged to the memory tracker again.
            (Datum::Bytes(from), Datum::Bytes(to)) if to.len() <= from.len() => Ok(value),
            _ => ctx.made(value),
        }
    }

    /// Evaluates an [`Op::Let`], which computes volatile operands once for a body that uses them several
    /// times. Their values are appended to the row in reverse order, and the body's [`Op::Bound`] nodes read
    /// them there.
    fn with_bound_values(&self, row: &[Datum], ctx: &EvalContext) -> Result<Datum> {
        let (body, operands) = self
            .args
            .split_last()
            .ok_or_else(|| Error::bug("a Let expression has no body"))?;
        let mut extended = Vec::with_capacity(row.len() + operands.len());
        extended.extend_from_slice(row);
        for operand in operands {
            extended.push(operand.eval_exact(row, ctx)?);
        }
        extended[row.len()..].reverse();
        body.eval_exact(&extended, ctx)
    }

    /// Returns the result expression that a CASE selects for this row, or `None` if no branch matches and
    /// there is no ELSE.
    fn branch(&self, row: &[Datum], ctx: &EvalContext) -> Result<Option<&Expr>> {
        let (pairs, otherwise) = self.args.as_chunks::<2>();
        for pair in pairs {
            if pair[0].eval_bool(row, ctx)? == Some(true) {
                return Ok(Some(&pair[1]));
            }
        }
        Ok(otherwise.first())
    }

    fn coalesce(&self, row: &[Datum], ctx: &EvalContext) -> Result<Datum> {
        for arg in &self.args {
            let value = arg.eval_exact(row, ctx)?;
            if value != Datum::Null {
                return Ok(value);
            }
        }
        Ok(Datum::Null)
    }

    fn null_if(&self, comparer: &Comparer, row: &[Datum], ctx: &EvalContext) -> Result<Datum> {
        let value = self.args[0].eval_exact(row, ctx)?;
        let other = self.args[1].eval_ref(row, ctx)?;
        match compare::compare(CmpOp::Eq, comparer, &value, &other, ctx)? {
            Some(true) => Ok(Datum::Null),
            _ => Ok(value),
        }
    }

    fn date_arith(
        &self,
        unit: IntervalUnit,
        subtract: bool,
        row: &[Datum],
        ctx: &EvalContext,
    ) -> Result<Datum> {
        let date = self.named(0, row, ctx)?;
        let amount = match unit.is_composite() {
            true => self.named(1, row, ctx)?,
            false => self.args[1].eval_for_number(row, ctx)?,
        };
        time_arith::date_arith(&date, &amount, (unit, subtract), &self.ty, ctx)
    }

    /// Converts `given`, a value of this expression, from a string back to a date or time if the expression
    /// returns its temporal result as a string, as date arithmetic on a string does. Other values are
    /// unchanged.
    pub(crate) fn coerce_temporal<'v>(&self, given: Cow<'v, Datum>) -> Cow<'v, Datum> {
        if !self.is_moment_as_text() {
            return given;
        }
        let moment = value::moment_of_text(&given);
        moment.map_or(given, Cow::Owned)
    }

    /// Evaluates operand `at` for use as a date, time or interval. ENUM and SET values are converted to their
    /// names.
    fn named<'a>(&'a self, at: usize, row: &'a [Datum], ctx: &'a EvalContext) -> Result<Cow<'a, Datum>> {
        let ty = &self.args[at].ty;
        Ok(match self.args[at].eval_ref(row, ctx)? {
            Cow::Borrowed(value) => value::by_name(value, ty),
            Cow::Owned(value) => Cow::Owned(value::by_name(&value, ty).into_owned()),
        })
    }
}

#[inline]
fn slot_of<'a>(row: &'a [Datum], slot: usize, name: &str) -> Result<&'a Datum> {
    row.get(slot).ok_or_else(|| {
        Error::bug(format!(
            "cannot read column {name} from slot {slot}: the row has only {} values",
            row.len()
        ))
    })
}

fn user_variable(name: &str, ctx: &EvalContext) -> Datum {
    match ctx.variables.get() {
        Some(variables) => variables.user_variable(name),
        None => Datum::Null,
    }
}

fn system_variable(name: &str, global: bool, ctx: &EvalContext) -> Result<Datum> {
    match ctx.variables.get() {
        Some(variables) => variables.system_variable(name, global),
        None => Err(Error::unknown_system_variable(name)),
    }
}
