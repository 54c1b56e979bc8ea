//! Finds what an expression needs for its evaluation: subqueries, the current row, or time.

use ilmenite_expr::{Expr, Op, SubqueryId};

/// Calls `f` for each node of the expression, in pre-order.
pub fn walk(expr: &Expr, f: &mut impl FnMut(&Expr)) {
    f(expr);
    for arg in &expr.args {
        walk(arg, f);
    }
}

/// The prerequisites for evaluating a set of expressions: the subqueries that must run first, and whether
/// evaluation may block or take long.
#[derive(Debug, Default)]
pub struct EvalRequirements {
    /// The subqueries that must run before the expressions are evaluated.
    pub subqueries: Vec<SubqueryId>,
    /// The subset of `subqueries` that must run only if evaluation reaches them, because they have side
    /// effects and appear in a conditional branch.
    pub if_reached: Vec<SubqueryId>,
    /// Whether evaluation may block, either in a function call or to wait for a subquery.
    pub waits: bool,
    /// Whether evaluation may take a long time for a single row.
    pub long: bool,
}

impl EvalRequirements {
    pub fn of<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> EvalRequirements {
        let mut needs = EvalRequirements::default();
        for expr in exprs {
            subqueries(expr, &mut needs.subqueries);
            if !needs.subqueries.is_empty() {
                effects_in_branches(expr, false, &mut needs.if_reached);
            }
            needs.waits |= expr.may_wait() || !needs.if_reached.is_empty();
            needs.long |= expr.may_be_long();
        }
        needs
    }

    #[inline]
    pub fn nothing(&self) -> bool {
        self.subqueries.is_empty() && !self.waits && !self.long
    }
}

/// Collects the IDs of the subqueries that appear anywhere in an expression.
pub fn subqueries(expr: &Expr, into: &mut Vec<SubqueryId>) {
    walk(expr, &mut |node| {
        if let Op::Subquery { id, .. } = &node.op
            && !into.contains(id)
        {
            into.push(*id);
        }
    });
}

/// Collects the subqueries that have side effects and are evaluated conditionally, after the first argument
/// of CASE, COALESCE, AND or OR.
fn effects_in_branches(expr: &Expr, is_branch: bool, into: &mut Vec<SubqueryId>) {
    if let Op::Subquery {
        id, has_effect: true, ..
    } = &expr.op
        && is_branch
        && !into.contains(id)
    {
        into.push(*id);
    }
    let chooses = matches!(
        expr.op,
        Op::Case | Op::Coalesce | Op::And | Op::Or | Op::HashedOr(_)
    );
    for (at, arg) in expr.args.iter().enumerate() {
        effects_in_branches(arg, is_branch || (chooses && at > 0), into);
    }
}

/// Returns whether the expression is independent of the current row and is constant for the whole statement,
/// or for one execution of the subquery that contains it.
pub fn is_fixed(expr: &Expr) -> bool {
    let mut fixed = true;
    walk(expr, &mut |node| {
        fixed &= match &node.op {
            Op::Column { .. } | Op::Aggregate { .. } | Op::Window { .. } | Op::Subquery { .. } | Op::Row => {
                false
            }
            op => !op.is_volatile(),
        }
    });
    fixed
}
