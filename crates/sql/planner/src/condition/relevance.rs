//! Analyzes predicates on the relevance of a full-text search.

use ilmenite_expr::{CmpOp, EvalContext, Expr, Op};
use ilmenite_plan::Slot;
use ilmenite_plan::expr_analysis::walk;
use ilmenite_types::Datum;

/// Returns whether the expression contains `MATCH … AGAINST`.
pub(crate) fn has_relevance(expr: &Expr) -> bool {
    matches!(expr.op, Op::Relevance) || expr.args.iter().any(has_relevance)
}

/// Returns the slot of a relevance, if the predicate's value for a row depends on nothing else.
pub(crate) fn sole_relevance(condition: &Expr) -> Option<Slot> {
    let mut found = None;
    walk(condition, &mut |node| found = found.or(node.relevance_slot()));
    let (slot, mut is_sole) = (found?, true);
    walk(condition, &mut |node| {
        is_sole &= match &node.op {
            Op::Column { slot: other, .. } => *other == slot,
            Op::Subquery { .. } | Op::Aggregate { .. } | Op::Window { .. } => false,
            op => !op.is_volatile(),
        }
    });
    is_sole.then_some(slot)
}

/// Returns whether the predicate rejects every row that the search does not find, in every execution.
pub(crate) fn requires_match(condition: &Expr) -> bool {
    let Some(slot) = sole_relevance(condition) else {
        return false;
    };
    let mut is_constant = condition.depends_on_session(&[]).is_none();
    walk(condition, &mut |node| {
        is_constant &= !matches!(node.op, Op::Param(_) | Op::Outer { .. })
    });
    let unmatched = vec![Datum::Double(0.0); slot + 1];
    is_constant
        && condition
            .eval_bool(&unmatched, &EvalContext::for_tables())
            .is_ok_and(|truth| truth != Some(true))
}

/// Returns whether the predicate is a lower bound on a relevance that is known only at execution time, such
/// as `MATCH … > ?`. Such a bound is rarely negative, so it usually requires a match.
pub(crate) fn may_require_match(condition: &Expr) -> bool {
    let (relevance, bound) = match (&condition.op, &condition.args[..]) {
        (Op::Compare(CmpOp::Gt | CmpOp::Ge, _), [relevance, bound])
        | (Op::Compare(CmpOp::Lt | CmpOp::Le, _), [bound, relevance]) => (relevance, bound),
        _ => return false,
    };
    relevance.relevance_slot().is_some() && bound.const_value().is_none()
}
