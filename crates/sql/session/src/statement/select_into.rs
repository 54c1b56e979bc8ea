//! Completes the plan of SELECT … INTO with the operator that evaluates the select list from left to right.
//!
//! In `SELECT x + 10, x * 2 INTO x, y`, the second item sees the new value of `x`, while WHERE and the other
//! clauses see the old one. As in MySQL, the items of a query with DISTINCT or a set operation see the old values,
//! because they are computed before any row is assigned.

use std::mem::{replace, take};

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op};
use ilmenite_plan::{IntoTarget, Limit, Node, NodeKind, PlannedStatement, PlannedStatementKind};
use ilmenite_program::Target;
use ilmenite_types::{Datum, FieldType, TypeCode};

use crate::context::SessionContext;

/// Adds the operator to the plan. Fails with error 1222 unless the query has a column for each variable.
pub(super) fn plan_assignments(ctx: &SessionContext, planned: &mut PlannedStatement) -> Result<()> {
    let frame = &ctx.program_state.frame;
    let targets = &frame.into_targets[..];
    // A stored function may read the user variable of an earlier item.
    planned.variables.user |= planned.calls_stored_functions()
        && targets
            .iter()
            .rev()
            .skip(1)
            .any(|target| matches!(target, Target::User(_)));
    let PlannedStatementKind::Query { plan, .. } = &mut planned.kind else {
        return Err(Error::bug("a statement with INTO is not a query"));
    };
    if plan.columns.len() != targets.len() {
        return Err(Error::different_column_counts());
    }
    // SQL_CALC_FOUND_ROWS needs all rows, and its LIMIT is applied to the plan's output.
    if plan.calc_limit.is_some() {
        return Ok(());
    }
    let root = &mut plan.root;
    let mut values = remove_projection(root).unwrap_or_else(|| {
        let columns = plan.columns.iter().enumerate();
        let columns = columns.map(|(at, column)| Expr::column(at, column.field_type.clone(), &column.name));
        let mut values: Vec<Expr> = columns.collect();
        defer_past_sort(root, targets, &mut values);
        values
    });
    for (at, value) in values.iter_mut().take(targets.len()).enumerate() {
        mark_assigned(value, &targets[..at]);
    }
    // The limit goes below the new operator, whose consumer must read on to receive a postponed error.
    if !replace(&mut plan.has_limit, true) && frame.layout.is_none() && ctx.vars.sql_select_limit < 2 {
        let count = Datum::Int(ctx.vars.sql_select_limit as i64);
        let count = Some(Expr::constant(count, FieldType::new(TypeCode::LongLong)));
        let limit = Limit {
            count,
            ..Limit::default()
        };
        let input = Box::new(detach(root));
        *root = Node::new(1.0, NodeKind::Limit { input, limit });
    }
    let slots = frame.layout.as_ref().map_or(&[][..], |layout| &layout.slots);
    let targets = targets.iter().map(|target| match target {
        Target::Slot(at) => IntoTarget::Parameter(*at, slots[*at].field_type.clone()),
        Target::User(name) => IntoTarget::UserVariable(name.clone()),
    });
    let (input, items) = (Box::new(detach(root)), values.into_iter().zip(targets).collect());
    *root = Node::new(1.0, NodeKind::IntoVariables { input, items });
    Ok(())
}

fn detach(node: &mut Node) -> Node {
    replace(node, Node::new(0.0, NodeKind::Empty))
}

/// Removes the query's projection and returns its expressions, if no operator reads their values.
fn remove_projection(node: &mut Node) -> Option<Vec<Expr>> {
    let (values, input) = match &mut node.kind {
        NodeKind::Limit { input, .. } => return remove_projection(input),
        NodeKind::Cut { input, .. } => (remove_projection(input)?, input),
        NodeKind::Project { input, exprs } => (take(exprs), input),
        _ => return None,
    };
    *node = detach(input);
    Some(values)
}

/// Finds the items of a projection below a sort that read an earlier item's variable, or to which strict mode
/// applies, and makes `values` compute them again after the sort. Returns the projection's new width.
fn defer_past_sort(node: &mut Node, targets: &[Target], values: &mut [Expr]) -> Option<usize> {
    match &mut node.kind {
        NodeKind::Limit { input, .. } | NodeKind::Sort { input, .. } => {
            defer_past_sort(input, targets, values)
        }
        NodeKind::Cut { input, width } => {
            *width = defer_past_sort(input, targets, values)?;
            Some(*width)
        }
        NodeKind::Project { exprs, .. } => {
            for (at, value) in values.iter_mut().enumerate() {
                let item = &exprs[at];
                let is_strict =
                    matches!(targets[at], Target::Slot(_)) && !item.args.is_empty() && !item.is_volatile();
                if is_strict || reads_any(item, &targets[..at]) && !item.has_effect() {
                    *value = exprs[at].clone();
                    read_from_output(value, exprs);
                }
            }
            Some(exprs.len())
        }
        _ => None,
    }
}

fn reads_any(expr: &Expr, targets: &[Target]) -> bool {
    match &expr.op {
        Op::Param(slot) => targets.contains(&Target::Slot(*slot)),
        Op::UserVariable { name, .. } => targets.contains(&Target::User(name.to_string())),
        _ => expr.args.iter().any(|arg| reads_any(arg, targets)),
    }
}

/// Marks the reads of the user variables in `targets`, whose types may have changed since planning.
fn mark_assigned(expr: &mut Expr, targets: &[Target]) {
    if let Op::UserVariable { name, assigned } = &mut expr.op {
        *assigned |= targets.contains(&Target::User(name.to_string()));
    }
    expr.args.iter_mut().for_each(|arg| mark_assigned(arg, targets));
}

/// Rewrites `expr` to run on the output of `projection`, to which it appends the input values that it needs.
fn read_from_output(expr: &mut Expr, projection: &mut Vec<Expr>) {
    if matches!(expr.op, Op::Column { .. } | Op::Subquery { .. }) {
        let output = Expr::column(projection.len(), expr.field_type().clone(), &expr.to_string());
        projection.push(replace(expr, output));
    }
    expr.args
        .iter_mut()
        .for_each(|arg| read_from_output(arg, projection));
}
