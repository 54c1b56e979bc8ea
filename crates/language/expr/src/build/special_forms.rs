//! Compiles CASE, TRIM, and the functions that take a unit of time.

use ilmenite_error::Result;
use ilmenite_kernel::time_unit::IntervalUnit;
use ilmenite_kernel::types;
use ilmenite_parser::sql::{Expr as Ast, TimeUnit, TrimSide};

use super::ExprBuilder;
use super::volatile_bindings::VolatileBindings;
use crate::node::{Expr, Op};
use crate::typing::{compare, control_flow, time};

impl ExprBuilder<'_> {
    pub(super) fn case(
        &mut self,
        operand: Option<&Ast>,
        conditions: &[(Ast, Ast)],
        otherwise: Option<&Ast>,
    ) -> Result<Expr> {
        let mut once = VolatileBindings::default();
        let operand = operand
            .map(|x| self.operand(x))
            .transpose()?
            .map(|x| once.bind(x));
        let mut args = Vec::with_capacity(conditions.len() * 2 + 1);
        let sought = conditions.iter().map(|(when, _)| self.operand(when));
        let sought = sought.collect::<Result<Vec<_>>>()?;
        let of_all = match &operand {
            Some(x) => {
                self.count_copies(x, sought.len())?;
                compare::collation_among(std::iter::once(x).chain(&sought), "CASE")?
            }
            None => None,
        };
        for ((_, result), condition) in conditions.iter().zip(sought) {
            args.push(match &operand {
                Some(x) => compare::case_equality(x.clone(), condition, of_all)?,
                None => condition,
            });
            args.push(self.operand(result)?);
        }
        if let Some(otherwise) = otherwise {
            args.push(self.operand(otherwise)?);
        }
        let case = control_flow::case(args, "CASE")?;
        Ok(once.around(self.finish_choice(case)?))
    }

    pub(super) fn trim(&mut self, side: Option<TrimSide>, removed: Option<&Ast>, text: &Ast) -> Result<Expr> {
        let name = match side {
            None | Some(TrimSide::Both) => "TRIM",
            Some(TrimSide::Leading) => "LTRIM",
            Some(TrimSide::Trailing) => "RTRIM",
        };
        match removed {
            Some(removed) => self.call(name, &[text, removed]),
            None => self.call(name, &[text]),
        }
    }

    pub(super) fn extract(&mut self, unit: TimeUnit, x: &Ast) -> Result<Expr> {
        let x = self.operand(x)?;
        let unit = IntervalUnit::from_name(unit.name())?;
        let ty = types::int(unit.extract_width());
        self.finish(Expr::new(Op::Extract(unit), vec![x.into_moment()], ty))
    }

    pub(super) fn timestamp_diff(&mut self, unit: TimeUnit, from: &Ast, to: &Ast) -> Result<Expr> {
        let unit = IntervalUnit::from_name(unit.name())?;
        let args = vec![self.operand(from)?, self.operand(to)?];
        self.finish(Expr::new(Op::TimestampDiff(unit), args, types::int(21)))
    }

    pub(super) fn date_arith(
        &mut self,
        date: &Ast,
        amount: &Ast,
        unit: TimeUnit,
        subtract: bool,
    ) -> Result<Expr> {
        let unit = IntervalUnit::from_name(unit.name())?;
        let (date, amount) = (self.operand(date)?, self.operand(amount)?);
        self.finish(time::date_arith(date, amount, unit, subtract))
    }
}
