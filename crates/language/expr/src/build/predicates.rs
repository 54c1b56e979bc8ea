//! Compiles the IN, BETWEEN, LIKE and REGEXP predicates.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::compare::{CmpOp, Comparer, InSet};
use ilmenite_kernel::like::escape_of;
use ilmenite_kernel::mode::SqlMode;
use ilmenite_kernel::types;
use ilmenite_parser::sql::Expr as Ast;
use ilmenite_types::Datum;

use super::ExprBuilder;
use super::volatile_bindings::VolatileBindings;
use crate::node::{Expr, Op};
use crate::typing::pattern::Escape;
use crate::typing::temporal_operands::{check_times, flag_invalid_time};
use crate::typing::{compare, pattern};

impl ExprBuilder<'_> {
    pub(super) fn in_list(&mut self, x: &Ast, list: &[Ast], negated: bool) -> Result<Expr> {
        let mut once = VolatileBindings::default();
        let x = once.bind(self.expr(x)?);
        let list = list.iter().map(|item| self.expr(item)).collect::<Result<_>>()?;
        Ok(once.around(self.is_among(x, list, negated)?))
    }

    fn is_among(&mut self, x: Expr, mut list: Vec<Expr>, negated: bool) -> Result<Expr> {
        if matches!(x.op, Op::Row) {
            self.count_copies(&x, list.len())?;
            if let [only] = &list[..] {
                check_times(&x, only, self.scope.usage())?;
            }
            let equal = list
                .into_iter()
                .map(|item| compare::comparison(CmpOp::Eq, x.clone(), item))
                .collect::<Result<Vec<_>>>()?;
            return self.finish(any_or_none(equal, negated));
        }
        if let [_] = &list[..]
            && let Some(only) = list.pop()
        {
            // `a IN (b)` is `a = b`.
            let op = if negated { CmpOp::Ne } else { CmpOp::Eq };
            return self.finish(self.compared(op, x, only)?);
        }
        let as_moments = compare::are_moments(&x, &list);
        let of_all = compare::collation_among(std::iter::once(&x).chain(&list), "IN")?;
        let all_constant = list.iter().all(Expr::is_constant);
        // The conversion of the left operand can depend on the list item. For example, an ENUM is compared
        // with strings by member name and with numbers by member index. Build a separate IN list for each
        // converted form of the left operand.
        let mut lists: Vec<(Vec<Expr>, Vec<Comparer>)> = Vec::new();
        for mut item in list {
            if !x.args.is_empty() {
                self.scope.check_cancelled()?;
            }
            let mut left = x.clone();
            let comparer = match as_moments {
                true => {
                    flag_invalid_time(&left, &mut item);
                    compare::settle_moments(&mut left, &mut item)
                }
                false => compare::settle_listed(&mut left, &mut item, of_all, all_constant)?,
            };
            match lists.iter_mut().find(|(args, _)| args[0] == left) {
                Some((args, comparers)) => {
                    args.push(item);
                    comparers.push(comparer);
                }
                None => lists.push((vec![left, item], vec![comparer])),
            }
        }
        let several = lists.len() > 1;
        if several {
            self.count_copies(&x, lists.len())?;
        }
        let mut found = Vec::with_capacity(lists.len());
        for (args, comparers) in lists {
            let set = constants_of(&args[1..]).and_then(|known| InSet::build(&known, &comparers));
            let op = Op::In {
                negated: negated && !several,
                comparers: comparers.into(),
                set: set.map(Into::into),
            };
            found.push(self.finish(Expr::new(op, args, types::boolean()))?);
        }
        self.finish(any_or_none(found, negated && several))
    }

    pub(super) fn between(&mut self, x: &Ast, negated: bool, low: &Ast, high: &Ast) -> Result<Expr> {
        let (mut x, mut l, mut h) = (self.operand(x)?, self.operand(low)?, self.operand(high)?);
        let (low, high) = compare::settle_between(&mut x, &mut l, &mut h)?;
        self.finish(Expr::new(
            Op::Between { negated, low, high },
            vec![x, l, h],
            types::boolean(),
        ))
    }

    pub(super) fn like(
        &mut self,
        x: &Ast,
        pattern: &Ast,
        escape: Option<&Ast>,
        negated: bool,
    ) -> Result<Expr> {
        let (x, pattern) = (self.operand(x)?, self.operand(pattern)?);
        let no_backslash = self.options.sql_mode.has(SqlMode::NO_BACKSLASH_ESCAPES);
        let escape = match escape {
            None => Escape::Known((!no_backslash).then_some('\\')),
            Some(ast) => {
                let given = self.operand(ast)?;
                match &given.op {
                    Op::Const { value, .. } => Escape::Known(escape_of(value, no_backslash)?),
                    Op::Param(_) | Op::UserVariable { .. } => Escape::Given(given),
                    _ => return Err(Error::wrong_arguments("ESCAPE")),
                }
            }
        };
        let built = pattern::like(x, pattern, escape, negated)?;
        self.finish(built)
    }

    pub(super) fn regexp(&mut self, x: &Ast, pattern: &Ast, negated: bool) -> Result<Expr> {
        let found = self.call("REGEXP_LIKE", &[x, pattern])?;
        Ok(if negated { self.not(found) } else { found })
    }
}

/// Returns the OR of `conditions`, or its negation if `negated` is set.
fn any_or_none(conditions: Vec<Expr>, negated: bool) -> Expr {
    let any = compare::or(conditions);
    match negated {
        true => Expr::new(Op::Not, vec![any], types::boolean()),
        false => any,
    }
}

fn constants_of(list: &[Expr]) -> Option<Vec<&Datum>> {
    list.iter().map(Expr::const_value).collect()
}
