//! Decides which conditions of a DML statement are evaluated between its writes, so that they see the changes
//! of the earlier rows and of their triggers.

use ilmenite_catalog::TriggerInfo;
use ilmenite_expr::{Expr, Op};
use ilmenite_plan::{JoinKind, ResolvedTable};

use crate::context::PlanEnv;
use crate::logical::block::QueryBlock;
use crate::logical::join_tree::FromTree;

/// Returns the position in `targets` of the first source of the FROM clause with which the join may start.
pub(super) fn leading_target(tree: &FromTree, targets: &[usize]) -> Option<usize> {
    match tree {
        FromTree::Source(source) => targets.iter().position(|target| target == source),
        FromTree::Join {
            kind: JoinKind::Inner,
            straight: false,
            left,
            right,
            ..
        } => leading_target(left, targets).or_else(|| leading_target(right, targets)),
        FromTree::Join { left, .. } => leading_target(left, targets),
    }
}

/// Puts the targets of a multi-table DELETE in the order of FROM, in which MySQL deletes from them if that is the join
/// order.
pub(super) fn order_deletions(tree: &FromTree, targets: &mut [usize]) {
    let mut joined = Vec::new();
    tree.sources(&mut joined);
    targets.sort_by_key(|target| joined.iter().position(|source| source == target));
}

/// Gives an effect (`Expr::has_effect`) and a place in `conditions` to each condition of an UPDATE or DELETE
/// whose result can change while the statement runs. As in MySQL, a join reads user variables only once.
pub(super) fn expose_changing_conditions(
    env: &PlanEnv<'_>,
    block: &QueryBlock,
    tree: &mut FromTree,
    conditions: &mut Vec<Expr>,
) {
    let FromTree::Source(source) = tree else {
        return lift_effects(tree, conditions);
    };
    let Some(table) = block.sources[*source]
        .table()
        .filter(|_| env.variables.borrow().user)
    else {
        return;
    };
    let mut for_ranges = Vec::new();
    for condition in conditions.iter_mut().filter(|condition| !condition.has_effect()) {
        let (original, mut slots) = (condition.clone(), Vec::new());
        condition.slots(&mut slots);
        // A condition without columns is evaluated once, and key ranges use the variables' initial values.
        if !slots.is_empty() && mark_variables(env, table, condition) && may_select_ranges(block, condition) {
            for_ranges.push(original);
        }
    }
    conditions.extend(for_ranges);
}

/// Moves the conditions with effects from the ON clauses of inner joins to `conditions`.
fn lift_effects(tree: &mut FromTree, conditions: &mut Vec<Expr>) {
    if let FromTree::Join {
        kind,
        left,
        right,
        on,
        ..
    } = tree
    {
        lift_effects(left, conditions);
        if *kind == JoinKind::Inner {
            lift_effects(right, conditions);
            conditions.extend(on.extract_if(.., |condition| condition.has_effect()));
        }
    }
}

/// Returns whether a condition may limit the keys or partitions that are scanned.
pub(crate) fn may_select_ranges(block: &QueryBlock, condition: &Expr) -> bool {
    let mut slots = Vec::new();
    condition.slots(&mut slots);
    let mut columns = slots.into_iter().filter_map(|slot| block.owner(slot));
    columns.any(|(source, column)| {
        block.sources[source]
            .table()
            .is_some_and(|table| selects_ranges(table, column))
    })
}

fn selects_ranges(table: &ResolvedTable, column: usize) -> bool {
    let info = &table.info;
    let mut parts = info.indexes.iter().flat_map(|index| &index.columns);
    parts.any(|part| part.offset == column)
        || info.handle_column().is_some_and(|key| key.offset == column)
        || info.partition.is_some()
}

/// Marks the user variables that the statement's programs may assign. Returns whether there are any.
fn mark_variables(env: &PlanEnv<'_>, table: &ResolvedTable, expr: &mut Expr) -> bool {
    let mut is_marked = false;
    if let Op::UserVariable { name, assigned } = &mut expr.op {
        let calls_functions = !env.variables.borrow().functions.is_empty();
        is_marked = calls_functions || triggers_may_assign(env, table, Some(name));
        *assigned |= is_marked;
    }
    for arg in &mut expr.args {
        is_marked |= mark_variables(env, table, arg);
    }
    is_marked
}

/// Returns whether a trigger of the table may assign the user variable, or any variable if none is given.
/// That is assumed if its body mentions the variable or a routine.
pub(super) fn triggers_may_assign(env: &PlanEnv<'_>, table: &ResolvedTable, variable: Option<&str>) -> bool {
    let is_call = |word: &str| {
        let (database, name) = word.split_once('.').unwrap_or((&table.database, word));
        word == "call" || !matches!(env.context.stored_function(database, name), Ok(None))
    };
    let may_assign = |trigger: &TriggerInfo| {
        let body = trigger.body.to_lowercase().replace(['`', '"', '\''], "");
        let mut words = body.split(|c: char| !c.is_alphanumeric() && !"_$.".contains(c));
        body.contains(&format!("@{}", variable.unwrap_or_default())) || words.any(is_call)
    };
    table.info.triggers.iter().any(may_assign)
}
