//! Evaluates predicates with three-valued logic: TRUE, FALSE or UNKNOWN.

use std::borrow::Cow;

use ilmenite_error::Result;
use ilmenite_kernel::compare::{self, CmpOp, Comparer, InSet};
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::like::{LikePattern, escape_of};
use ilmenite_kernel::mode::SqlMode;
use ilmenite_kernel::value;
use ilmenite_types::{Collation, Datum, Duration};

use crate::node::{Expr, Op};

impl Expr {
    /// Evaluates the expression as a predicate. `None` means UNKNOWN.
    pub fn eval_bool(&self, row: &[Datum], ctx: &EvalContext) -> Result<Option<bool>> {
        match &self.op {
            Op::CompareInt(op) => {
                let (l, r) = (self.args[0].eval_ref(row, ctx)?, self.args[1].eval_ref(row, ctx)?);
                if let (Datum::Int(l), Datum::Int(r)) = (&*l, &*r) {
                    return Ok(Some(op.holds(l.cmp(r))));
                }
                compare::compare(*op, &Comparer::Int, &l, &r, ctx)
            }
            Op::Compare(op, comparer) => {
                let (l, r) = (self.args[0].eval_ref(row, ctx)?, self.args[1].eval_ref(row, ctx)?);
                compare::compare(*op, comparer, &l, &r, ctx)
            }
            Op::And => self.until(false, row, ctx),
            Op::Or => self.until(true, row, ctx),
            Op::HashedOr(index) => index.matches(&self.args, row, ctx).map(Some),
            Op::Xor => {
                let (Some(l), Some(r)) = (
                    self.args[0].eval_bool(row, ctx)?,
                    self.args[1].eval_bool(row, ctx)?,
                ) else {
                    return Ok(None);
                };
                Ok(Some(l != r))
            }
            Op::Not => Ok(self.args[0].eval_bool(row, ctx)?.map(|b| !b)),
            Op::IsNull { negated } => {
                let null = *self.args[0].eval_ref(row, ctx)? == Datum::Null;
                Ok(Some(null != *negated))
            }
            Op::IsTruth { truth, negated } => {
                let is = self.args[0].eval_bool(row, ctx)? == Some(*truth);
                Ok(Some(is != *negated))
            }
            Op::Between { negated, low, high } => {
                let inside = self.between(low, high, row, ctx)?;
                Ok(inside.map(|b| b != *negated))
            }
            Op::In {
                negated,
                comparers,
                set,
            } => {
                let found = self.in_list(comparers, set.as_deref(), row, ctx)?;
                Ok(found.map(|b| b != *negated))
            }
            Op::Like {
                negated,
                escape,
                collation,
                pattern,
            } => {
                let found = self.like(*escape, *collation, pattern.as_deref(), row, ctx)?;
                Ok(found.map(|b| b != *negated))
            }
            _ => match self.hex_number() {
                Some(number) => Ok(Some(number != 0)),
                None if self.is_moment_as_text() => {
                    let moment = self.eval_ref(row, ctx)?;
                    let number = || value::number_of_moment(&moment, ctx);
                    (*moment != Datum::Null).then(|| Ok(number()? != 0.0)).transpose()
                }
                None if self.chooses_own_number() => {
                    Ok(self.chosen_number(row, ctx)?.map(|number| number != 0.0))
                }
                None => value::truth(&*self.eval_ref(row, ctx)?, ctx),
            },
        }
    }

    /// Evaluates AND or OR, stopping at the first operand that equals `decisive` (false for AND, true for
    /// OR).
    #[inline]
    fn until(&self, decisive: bool, row: &[Datum], ctx: &EvalContext) -> Result<Option<bool>> {
        let mut unknown = false;
        for arg in &self.args {
            match arg.eval_bool(row, ctx)? {
                Some(b) if b == decisive => return Ok(Some(decisive)),
                None => unknown = true,
                Some(_) => {}
            }
        }
        Ok(if unknown { None } else { Some(!decisive) })
    }

    #[inline]
    fn between(
        &self,
        low: &Comparer,
        high: &Comparer,
        row: &[Datum],
        ctx: &EvalContext,
    ) -> Result<Option<bool>> {
        let value = self.args[0].eval_ref(row, ctx)?;
        let at_least = compare::compare(CmpOp::Ge, low, &value, &*self.args[1].eval_ref(row, ctx)?, ctx)?;
        if at_least == Some(false) {
            return Ok(Some(false));
        }
        let at_most = compare::compare(CmpOp::Le, high, &value, &*self.args[2].eval_ref(row, ctx)?, ctx)?;
        Ok(match (at_least, at_most) {
            (_, Some(false)) => Some(false),
            (Some(true), Some(true)) => Some(true),
            _ => None,
        })
    }

    #[inline]
    fn in_list(
        &self,
        comparers: &[Comparer],
        set: Option<&InSet>,
        row: &[Datum],
        ctx: &EvalContext,
    ) -> Result<Option<bool>> {
        let value = self.args[0].eval_ref(row, ctx)?;
        if let Some(set) = set
            && let Some(found) = set.contains(&value)
        {
            return Ok(found);
        }
        // Convert a string that is compared with a list of numbers only once, so that it raises at most one
        // warning.
        let value = match &*value {
            Datum::Bytes(_) if comparers.iter().all(|comparer| *comparer == Comparer::Real) => {
                Cow::Owned(Datum::Double(value::to_f64(&value, ctx)?))
            }
            _ => value,
        };
        let mut unknown = false;
        for (arg, comparer) in self.args[1..].iter().zip(comparers) {
            let item = arg.eval_ref(row, ctx)?;
            let equal = match (comparer, &*value, &*item) {
                // IN has two special rules for looking up a TIME among strings. A string that is not a valid
                // TIME matches nothing, not even 00:00:00. A datetime string matches by its time of day only
                // if the string is a constant.
                (Comparer::Duration, Datum::Duration(time), Datum::Bytes(text)) => {
                    let listed = value::to_duration(&item, ctx)?;
                    let is_equal = listed.is_some_and(|listed| listed.micros() == time.micros());
                    Some(is_equal && (!Duration::is_in_moment(text) || arg.is_constant()))
                }
                _ => compare::compare(CmpOp::Eq, comparer, &value, &item, ctx)?,
            };
            match equal {
                Some(true) => return Ok(Some(true)),
                None => unknown = true,
                Some(false) => {}
            }
        }
        Ok(if unknown { None } else { Some(false) })
    }

    fn like(
        &self,
        escape: Option<char>,
        collation: Collation,
        compiled: Option<&LikePattern>,
        row: &[Datum],
        ctx: &EvalContext,
    ) -> Result<Option<bool>> {
        let text = self.args[0].eval_ref(row, ctx)?;
        if *text == Datum::Null {
            return Ok(None);
        }
        if let (Some(compiled), Datum::Bytes(text)) = (compiled, &*text) {
            return compiled.matches(text, collation, ctx).map(Some);
        }
        let pattern = self.args[1].eval_ref(row, ctx)?;
        if *pattern == Datum::Null {
            return Ok(None);
        }
        let escape = match self.args.get(2) {
            Some(escape) => {
                let no_backslash = ctx.sql_mode.has(SqlMode::NO_BACKSLASH_ESCAPES);
                escape_of(&*escape.eval_ref(row, ctx)?, no_backslash)?
            }
            None => escape,
        };
        let text = value::text_of(&text, &self.args[0].ty);
        let pattern = value::text_of(&pattern, &self.args[1].ty);
        let pattern = LikePattern::compile(&pattern, escape, collation);
        pattern.matches(&text, collation, ctx).map(Some)
    }
}
