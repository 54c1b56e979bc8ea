//! The number of a choice. A choice between a text or number and a document, time, member, bits or hexadecimal literal is a text,
//! but what is chosen is asked for its own number, not for that of its text: 20240131 and not 2024. Only CAST to an integer goes by
//! the text, as in MySQL.

use std::borrow::Cow;

use ilmenite_error::Result;
use ilmenite_types::{Datum, TypeCode};

use crate::context::EvalContext;
use crate::node::{Expr, Op};
use crate::value;

impl Expr {
    /// The document, time, member or bits of which this is the text that nobody asked for.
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

    /// Whether it is such a choice: by IF, CASE or NULLIF, or by GREATEST or LEAST with a TIME.
    pub(crate) fn chooses_own_number(&self) -> bool {
        let has_own = |result: &Expr| {
            result.behind_text().is_some() || result.hex_number().is_some() || result.chooses_own_number()
        };
        match &self.op {
            _ if !self.ty.is_string() => false,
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

    /// As `eval_ref`, where a number is wanted: such a choice gives what it chooses as what that is.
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

    /// The number of such a choice, or of one of the values that it is among. `None` is NULL.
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
            _ => match self.hex_number() {
                Some(number) => Ok(Datum::UInt(number)),
                None => self.behind_text().unwrap_or(self).eval_exact(row, ctx),
            },
        }
    }
}
