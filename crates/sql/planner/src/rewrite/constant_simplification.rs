//! Removes the parts of an OR in WHERE whose truth value is known at planning time. Applications often write an
//! optional filter as `? IS NULL OR a = ?`.

use ilmenite_error::Result;
use ilmenite_expr::{Coercibility, Expr, Op};
use ilmenite_plan::expr_analysis::walk;

use crate::condition::{all_of, branches_of, either, is_volatile, split_and};
use crate::context::PlanEnv;
use crate::logical::LogicalPlan;

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    plan.each_select(env, &mut |_, select| {
        Ok(select.tree.is_some() && simplify(&mut select.conditions, env))
    })
}

fn simplify(open: &mut Vec<Expr>, env: &PlanEnv<'_>) -> bool {
    let mut changed = false;
    for condition in std::mem::take(open) {
        let mut decides = false;
        if matches!(condition.op, Op::Or) && !is_volatile(&condition) {
            walk(&condition, &mut |node| {
                let is_junction = matches!(node.op, Op::Or | Op::And);
                decides |= is_junction && node.args.iter().any(|part| truth_of(env, part).is_some());
            });
        }
        if !decides {
            open.push(condition);
            continue;
        }
        changed = true;
        let mut branches = branches_of(&condition);
        branches.retain(|branch| branch.iter().all(|part| truth_of(env, part) != Some(false)));
        branches
            .iter_mut()
            .for_each(|branch| branch.retain(|part| truth_of(env, part).is_none()));
        match branches.len() {
            _ if branches.iter().any(Vec::is_empty) => {}
            0 => open.push(Expr::null()),
            1 => open.append(&mut branches[0]),
            _ => {
                let branches = branches.into_iter().map(|branch| all_of(&condition, branch));
                split_and(either(&condition, branches), open);
            }
        }
    }
    changed
}

/// Returns whether the predicate is true, if that is the same for every execution of the plan and
/// evaluating the predicate raises no error or warning.
fn truth_of(env: &PlanEnv<'_>, condition: &Expr) -> Option<bool> {
    /// Returns whether a constant condition depends on the value of a parameter, or `None` for other conditions.
    fn needs_values(expr: &Expr) -> Option<bool> {
        match (&expr.op, &expr.args[..]) {
            // A cached plan is valid only for parameters of the same types, and NULL has its own. The variables of
            // stored programs have declared types.
            (Op::IsNull { .. }, [x]) if matches!(x.op, Op::Param(_)) => {
                Some(x.coercibility() == Coercibility::Implicit)
            }
            (Op::Param(_), _) => Some(true),
            (Op::Const { .. } | Op::IsNull { .. } | Op::Not | Op::CompareInt(_) | Op::Compare(..), args) => {
                args.iter()
                    .try_fold(false, |needs, arg| Some(needs | needs_values(arg)?))
            }
            _ => None,
        }
    }
    if needs_values(condition)? && !env.asks_for_values() {
        return None;
    }
    let eval = &env.eval;
    let (mark, before) = (eval.warnings.mark(), eval.warnings.count());
    let truth = condition
        .eval_bool(&[], eval)
        .ok()
        .filter(|_| eval.warnings.count() == before);
    eval.warnings.back_to(&mark);
    Some(truth? == Some(true))
}
