//! Evaluates string-typed conditional expressions (IF, CASE and similar) and TEXT columns in numeric context.
//!
//! If one branch is a string or number and another is a JSON, temporal, ENUM, SET or BIT value or a
//! hexadecimal literal, the result type is a string. In numeric context, however, the selected value is
//! converted directly and not through its string form: the date 2024-01-31 gives 20240131, not 2024. As in
//! MySQL, only a CAST to an integer uses the string.
//!
//! A TEXT or BLOB column also has a conversion of its own. MySQL takes the leading number of its value and,
//! unlike for other strings, raises no warning about the rest. Only a conversion to DECIMAL requires a number.

use std::borrow::Cow;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::value;
use ilmenite_types::{Datum, TypeCode};

use crate::node::{Expr, Op};

impl Expr {
    /// Returns the operand if this expression is an implicit cast of a JSON, temporal, ENUM, SET or BIT value
    /// to a string.
    pub(crate) fn behind_text(&self) -> Option<&Expr> {
        let (Op::Cast { implicit: true, .. }, [of]) = (&self.op, &self.args[..]) else {
            return None;
        };
        let codes = [
            TypeCode::Json,
            TypeCode::Duration,
            TypeCode::Enum,
            TypeCode::Set,
            TypeCode::Bit,
        ];
        (self.ty.is_string() && (of.ty.is_time() || codes.contains(&of.ty.tp))).then_some(of)
    }

    /// Returns whether this is a string-typed conditional expression that, in numeric context, converts its
    /// selected branch directly to a number and not by way of a string. This applies to IF, CASE and NULLIF,
    /// and to GREATEST and LEAST with a TIME argument. It also returns true for a TEXT or BLOB column and for
    /// COALESCE, whose strings are converted without a warning.
    pub(crate) fn chooses_own_number(&self) -> bool {
        let has_own = |result: &Expr| {
            result.behind_text().is_some() || result.hex_number().is_some() || result.chooses_own_number()
        };
        match &self.op {
            _ if !self.ty.is_string() => false,
            Op::Column { .. } | Op::Outer { .. } => self.is_text_column(),
            Op::Coalesce => !self.is_constant(),
            Op::Case => {
                let mut results = self.args.iter().skip(1).step_by(2).chain(self.args.last());
                results.any(has_own)
            }
            Op::NullIf(_) => has_own(&self.args[0]),
            Op::Func(def) if matches!(def.name, "GREATEST" | "LEAST") => {
                let mut converted = self.args.iter().filter_map(Expr::behind_text);
                converted.any(|of| of.ty.tp == TypeCode::Duration)
            }
            _ => false,
        }
    }

    /// Returns whether this is a TEXT or BLOB column, or a COALESCE that has one among its arguments.
    pub(crate) fn is_text_column(&self) -> bool {
        match self.op {
            Op::Column { .. } | Op::Outer { .. } => {
                self.ty.is_blob() && !self.ty.is_geometry() && !self.ty.is_vector()
            }
            Op::Coalesce => self.args.iter().any(Expr::is_text_column),
            _ => false,
        }
    }

    /// Evaluates the expression like `eval_for_number`, for use as an integer.
    #[inline]
    pub(crate) fn eval_for_integer<'a>(
        &'a self,
        row: &'a [Datum],
        ctx: &'a EvalContext,
    ) -> Result<Cow<'a, Datum>> {
        match self.is_text_column() {
            true => self.leading_number(b".eE", || Ok(()), row, ctx).map(Cow::Owned),
            false => self.eval_for_number(row, ctx),
        }
    }

    /// Evaluates the expression like `eval_for_number`, for use as a decimal.
    #[inline]
    pub(crate) fn eval_for_decimal<'a>(
        &'a self,
        row: &'a [Datum],
        ctx: &'a EvalContext,
    ) -> Result<Cow<'a, Datum>> {
        if !self.is_text_column() {
            return self.eval_for_number(row, ctx);
        }
        let no_number = || ctx.lossy(Error::incorrect_value_for_column("DECIMAL", "0", "", -1));
        self.leading_number(b"", no_number, row, ctx).map(Cow::Owned)
    }

    /// Returns the leading number of a TEXT column, up to the first byte of `stops`. The result is a string,
    /// so that exact arithmetic gets all its digits. If there is no number, it calls `no_number` and returns 0.
    fn leading_number(
        &self,
        stops: &[u8],
        no_number: impl FnOnce() -> Result<()>,
        row: &[Datum],
        ctx: &EvalContext,
    ) -> Result<Datum> {
        let value = self.eval_ref(row, ctx)?;
        let Datum::Bytes(text) = &*value else {
            return Ok(value.into_owned());
        };
        let before_stop = text.iter().take_while(|byte| !stops.contains(byte)).count();
        Ok(Datum::Bytes(match value::double_prefix(&text[..before_stop]).1 {
            0 => no_number().map(|()| (&b"0"[..]).into())?,
            len => text.slice(..len),
        }))
    }

    /// Evaluates the expression for use as a number. This is the same as `eval_ref`, except that a
    /// string-typed IF, CASE or similar returns its selected branch in the branch's original type (see
    /// `chooses_own_number`).
    #[inline]
    pub(crate) fn eval_for_number<'a>(
        &'a self,
        row: &'a [Datum],
        ctx: &'a EvalContext,
    ) -> Result<Cow<'a, Datum>> {
        match self.chooses_own_number() {
            true => self.chosen(row, ctx).map(Cow::Owned),
            false => self.eval_ref(row, ctx),
        }
    }

    /// Returns the numeric value of a conditional expression (see `chooses_own_number`) or of one of its
    /// branches. `None` means NULL.
    pub(super) fn chosen_number(&self, row: &[Datum], ctx: &EvalContext) -> Result<Option<f64>> {
        match self.chosen(row, ctx)? {
            Datum::Null => Ok(None),
            known => value::to_f64(&known, ctx).map(Some),
        }
    }

    fn chosen(&self, row: &[Datum], ctx: &EvalContext) -> Result<Datum> {
        match &self.op {
            Op::Case if self.chooses_own_number() => match self.branch(row, ctx)? {
                Some(branch) => branch.chosen(row, ctx),
                None => Ok(Datum::Null),
            },
            Op::NullIf(_) if self.chooses_own_number() => match self.eval_exact(row, ctx)? {
                Datum::Null => Ok(Datum::Null),
                _ => self.args[0].chosen(row, ctx),
            },
            Op::Func(def) if self.chooses_own_number() => {
                let mut numbers = Vec::with_capacity(self.args.len());
                for arg in &self.args {
                    let Some(number) = arg.chosen_number(row, ctx)? else {
                        return Ok(Datum::Null);
                    };
                    numbers.push(number);
                }
                let extreme = match def.name {
                    "LEAST" => numbers.into_iter().reduce(f64::min),
                    _ => numbers.into_iter().reduce(f64::max),
                };
                Ok(extreme.map_or(Datum::Null, Datum::Double))
            }
            Op::Column { .. } | Op::Outer { .. } | Op::Coalesce if self.chooses_own_number() => {
                self.leading_number(b"", || Ok(()), row, ctx)
            }
            _ => match self.hex_number() {
                Some(number) => Ok(Datum::UInt(number)),
                None => self.behind_text().unwrap_or(self).eval_exact(row, ctx),
            },
        }
    }
}
