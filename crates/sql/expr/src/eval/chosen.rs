//! The number of a choice. A choice between a text or number and a document, time or member is a text, but what is chosen is asked
//! for its own number, not for that of its text: 20240131 and not 2024.

use ilmenite_error::Result;
use ilmenite_types::{Datum, TypeCode};

use crate::context::EvalContext;
use crate::node::{Expr, Op};
use crate::value;

impl Expr {
    /// The document, time or member of which this is the text that nobody asked for.
    pub(crate) fn behind_text(&self) -> Option<&Expr> {
        let (Op::Cast { implicit: true, .. }, [of]) = (&self.op, &self.args[..]) else {
            return None;
        };
        let codes = [TypeCode::Json, TypeCode::Duration, TypeCode::Enum, TypeCode::Set];
        (self.ty.is_string() && (of.ty.is_time() || codes.contains(&of.ty.tp))).then_some(of)
    }

    /// Whether it is such a choice: by IF or CASE, or by GREATEST or LEAST with a TIME.
    pub(crate) fn chooses_own_number(&self) -> bool {
        match &self.op {
            _ if !self.ty.is_string() => false,
            Op::Case => {
                let mut results = self.args.iter().skip(1).step_by(2).chain(self.args.last());
                results.any(|result| result.behind_text().is_some() || result.chooses_own_number())
            }
            Op::Func(def) if matches!(def.name, "GREATEST" | "LEAST") => {
                let mut converted = self.args.iter().filter_map(Expr::behind_text);
                converted.any(|of| of.ty.tp == TypeCode::Duration)
            }
            _ => false,
        }
    }

    /// The number of such a choice, or of one of the values that it is among. `None` is NULL.
    pub(super) fn chosen_number(&self, row: &[Datum], ctx: &EvalContext) -> Result<Option<f64>> {
        match &self.op {
            Op::Case if self.chooses_own_number() => match self.branch(row, ctx)? {
                Some(branch) => branch.chosen_number(row, ctx),
                None => Ok(None),
            },
            Op::Func(def) if self.chooses_own_number() => {
                let mut numbers = Vec::with_capacity(self.args.len());
                for arg in &self.args {
                    let Some(number) = arg.chosen_number(row, ctx)? else {
                        return Ok(None);
                    };
                    numbers.push(number);
                }
                Ok(match def.name {
                    "LEAST" => numbers.into_iter().reduce(f64::min),
                    _ => numbers.into_iter().reduce(f64::max),
                })
            }
            _ => match &*self.behind_text().unwrap_or(self).eval_ref(row, ctx)? {
                Datum::Null => Ok(None),
                known => value::to_f64(known, ctx).map(Some),
            },
        }
    }
}
