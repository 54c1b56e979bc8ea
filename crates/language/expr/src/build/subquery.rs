//! Compiles subquery expressions, including the comparisons with the subquery's rows.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::compare::CmpOp;
use ilmenite_kernel::types;
use ilmenite_parser::sql::{CompareOp, Expr as Ast, Query};

use super::ExprBuilder;
use super::operators::comparison_op;
use crate::node::{Coercibility, Expr, Op, SubqueryUse};
use crate::scope::BoundSubquery;
use crate::typing::parameter::is_temporal;
use crate::typing::temporal_operands::check_times;
use crate::typing::{cast, compare};

impl ExprBuilder<'_> {
    /// Compiles `x IN (SELECT …)`.
    pub(super) fn in_subquery(&mut self, x: &Ast, query: &Query, negated: bool) -> Result<Expr> {
        let left = self.expr(x)?;
        self.subquery(Some(left), query, SubqueryUse::In { negated })
    }

    /// Compiles a comparison of a row with a subquery, such as `(a, b) = (SELECT …)`, in either operand
    /// order. Returns `None` for other comparisons.
    pub(super) fn row_with_query(&mut self, op: CmpOp, left: &Ast, right: &Ast) -> Result<Option<Expr>> {
        let (op, row, query) = match (query_of(left), query_of(right)) {
            (None, Some(query)) if is_row(left) => (op, left, query),
            (Some(query), None) if is_row(right) => (op.swapped(), right, query),
            _ => return Ok(None),
        };
        let row = self.expr(row)?;
        self.subquery(Some(row), query, SubqueryUse::Row(op)).map(Some)
    }

    /// Compiles a subquery that stands for a value. One of several columns becomes a row, in which each column has
    /// its own copy of the query.
    pub(super) fn value_of_query(&mut self, query: &Query) -> Result<Expr> {
        let first = self.scope.subquery(query, SubqueryUse::Scalar)?;
        if first.columns.len() == 1 {
            return self.bound_subquery(None, first, SubqueryUse::Scalar);
        }
        let mut row = Vec::with_capacity(first.columns.len());
        for (at, (ty, coercibility)) in first.columns.iter().enumerate() {
            let mut bound = match at {
                0 => first.clone(),
                _ => self.scope.subquery(query, SubqueryUse::Scalar)?,
            };
            let column = Expr::column(at, ty.clone(), "");
            self.scope
                .compared(bound.id, SubqueryUse::Scalar, vec![column], &[]);
            bound.columns = vec![(ty.clone(), *coercibility)];
            row.push(self.bound_subquery(None, bound, SubqueryUse::Scalar)?);
        }
        Ok(Expr::new(Op::Row, row, types::null()))
    }

    pub(super) fn subquery(&mut self, left: Option<Expr>, query: &Query, usage: SubqueryUse) -> Result<Expr> {
        let bound = self.scope.subquery(query, usage)?;
        self.bound_subquery(left, bound, usage)
    }

    fn bound_subquery(
        &mut self,
        left: Option<Expr>,
        bound: BoundSubquery,
        usage: SubqueryUse,
    ) -> Result<Expr> {
        let lefts = match left {
            Some(row) if matches!(row.op, Op::Row) => row.args,
            Some(one) => vec![one],
            None => Vec::new(),
        };
        if !matches!(usage, SubqueryUse::Exists { .. } | SubqueryUse::Scalar)
            && bound.columns.len() != lefts.len()
        {
            return Err(Error::operand_columns(lefts.len()));
        }
        let mut args = Vec::with_capacity(lefts.len());
        let mut comparers = Vec::new();
        let mut rights = Vec::new();
        for (mut left, (ty, coercibility)) in lefts.into_iter().zip(&bound.columns) {
            let mut right = Expr::column(rights.len(), ty.clone(), "").with_coercibility(*coercibility);
            let constant = bound.constants.iter().find(|(at, _)| *at == rights.len());
            match (constant.filter(|_| is_temporal(&left.ty)), usage) {
                // As in MySQL, `x IN (SELECT constant)` converts the constant as `x = constant` does.
                (Some((_, constant)), SubqueryUse::In { .. }) if !bound.has_tables => {
                    right = constant.clone()
                }
                (Some((_, constant)), SubqueryUse::In { .. } | SubqueryUse::Row(_)) => {
                    check_times(&left, constant, self.scope.usage())?;
                }
                _ => {}
            }
            check_times(&left, &right, self.scope.usage())?;
            comparers.push(compare::settle(&mut left, &mut right, "IN")?);
            rights.push(right);
            args.push(left);
        }
        self.scope.compared(bound.id, usage, rights, &comparers);
        let (ty, coercibility) = match usage {
            SubqueryUse::Scalar => match &bound.columns[..] {
                [(one, coercibility)] => (types::without_key_flags(one), *coercibility),
                _ => return Err(Error::operand_columns(1)),
            },
            _ => (types::boolean(), Coercibility::Numeric),
        };
        let op = Op::Subquery {
            id: bound.id,
            usage,
            comparers: comparers.into(),
            rows: bound.rows,
            fixed: bound.fixed,
            has_effect: bound.has_effect,
        };
        // A subquery returns an ENUM or SET value as a string.
        Ok(cast::members_to_text(
            Expr::new(op, args, ty).with_coercibility(coercibility),
        ))
    }

    pub(super) fn quantified(&mut self, left: &Ast, op: CompareOp, query: &Query, any: bool) -> Result<Expr> {
        let op = comparison_op(op);
        let left = self.expr(left)?;
        let usage = match (any, op) {
            (true, CmpOp::Eq) => SubqueryUse::In { negated: false },
            (false, CmpOp::Ne) => SubqueryUse::In { negated: true },
            // Row operands are allowed only with `= ANY` and `<> ALL`.
            _ if matches!(left.op, Op::Row) => return Err(Error::operand_columns(1)),
            (true, op) => SubqueryUse::Any(op),
            (false, op) => SubqueryUse::All(op),
        };
        self.subquery(Some(left), query, usage)
    }
}

/// Returns the query if `ast` is just a subquery, possibly in parentheses.
fn query_of(ast: &Ast) -> Option<&Query> {
    match ast.without_parentheses() {
        Ast::Subquery(query) => Some(query),
        _ => None,
    }
}

/// Returns whether `ast` is a row constructor: `(a, b)` or `ROW(a, b)`.
fn is_row(ast: &Ast) -> bool {
    matches!(ast.without_parentheses(), Ast::Row(_))
}
