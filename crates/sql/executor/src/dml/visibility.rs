//! Analyzes which of its own changes a statement can see, through its scans and its stored programs.

use ilmenite_catalog::{TableInfo, TriggerEvent};
use ilmenite_expr::{Expr, SubqueryId};
use ilmenite_plan::expr_analysis::subqueries as add_subqueries;
use ilmenite_plan::traversal::visit;
use ilmenite_plan::{
    AccessPath, InsertSource, JoinMethod, Node, NodeKind, PlannedStatement, PlannedStatementKind,
    SubqueryPlan, SubqueryResultMode, TableScan, TargetTable,
};

use super::cascade::has_cascades;
use crate::statement_locks::has_node;

/// Returns whether a statement must be given its transaction as `TxnHandle::Shared`.
pub fn shares_transaction(planned: &PlannedStatement) -> bool {
    observes_writes(planned) || fires_triggers(planned)
}

/// Returns whether the expressions for a row can depend on the processing of the earlier rows, through stored
/// functions or user variables.
pub(crate) fn observes_writes(planned: &PlannedStatement) -> bool {
    if planned.calls_stored_functions() || !planned.variables.user {
        return planned.calls_stored_functions();
    }
    match &planned.kind {
        PlannedStatementKind::Query { .. } => false,
        PlannedStatementKind::Insert(plan) => {
            let mut updates = plan.on_duplicate.iter().flat_map(|update| &update.assignments);
            plan.triggers_assign_variables || updates.any(|update| update.value.has_effect())
        }
        PlannedStatementKind::Update(plan) => has_node(&plan.rows, is_filter_with_effect),
        PlannedStatementKind::Delete(plan) => has_node(&plan.rows, is_filter_with_effect),
    }
}

pub(super) fn is_filter_with_effect(kind: &NodeKind) -> bool {
    matches!(kind, NodeKind::Filter { conditions, .. } if conditions.iter().any(Expr::has_effect))
}

/// Returns whether a statement can fire a trigger.
fn fires_triggers(planned: &PlannedStatement) -> bool {
    let any_has = |targets: &[TargetTable], event| {
        let mut tables = targets.iter().map(|target| &target.table.info);
        tables.any(|table| has_trigger(table, event))
    };
    match &planned.kind {
        PlannedStatementKind::Query { .. } => false,
        PlannedStatementKind::Insert(plan) => {
            insert_fires_triggers(&plan.table.info, plan.replace)
                || (plan.on_duplicate.is_some() && has_trigger(&plan.table.info, TriggerEvent::Update))
        }
        PlannedStatementKind::Update(plan) => any_has(&plan.targets, TriggerEvent::Update),
        PlannedStatementKind::Delete(plan) => any_has(&plan.targets, TriggerEvent::Delete),
    }
}

/// Returns whether inserting rows into `table` can fire a trigger. `replaces` is set for REPLACE.
pub fn insert_fires_triggers(table: &TableInfo, replaces: bool) -> bool {
    has_trigger(table, TriggerEvent::Insert) || (replaces && has_trigger(table, TriggerEvent::Delete))
}

fn has_trigger(table: &TableInfo, event: TriggerEvent) -> bool {
    table.triggers.iter().any(|trigger| trigger.event == event)
}

/// Returns the table scans of a statement, including those of its subqueries.
pub fn scans_of(planned: &PlannedStatement) -> Vec<&TableScan> {
    let root = match &planned.kind {
        PlannedStatementKind::Query { plan, .. } => Some(&plan.root),
        PlannedStatementKind::Insert(plan) => match &plan.source {
            InsertSource::Values(..) => None,
            InsertSource::Query(query) => Some(&query.root),
        },
        PlannedStatementKind::Update(plan) => Some(&plan.rows),
        PlannedStatementKind::Delete(plan) => Some(&plan.rows),
    };
    scans_in(root, planned.subqueries())
}

pub(super) fn scans_in<'p>(root: Option<&'p Node>, subqueries: &'p [SubqueryPlan]) -> Vec<&'p TableScan> {
    let mut scans = Vec::new();
    for root in subqueries.iter().map(|subquery| &subquery.plan.root).chain(root) {
        visit(root, &mut |node| {
            if let NodeKind::Table(scan) = &node.kind {
                scans.push(&**scan);
            }
        });
    }
    scans
}

/// Returns whether a write to `table`, or its cascade, may change the rows of `scan`.
pub(super) fn is_affected(scan: &TableScan, table: &TableInfo) -> bool {
    scan.table.id == table.id || (has_cascades(table) && !scan.table.foreign_keys.own.is_empty())
}

/// Returns whether a target may be written before those that the statement lists earlier. A parent table may not,
/// because the statement may rely on changing the children first.
pub(super) fn may_write_first(targets: &[TargetTable], at: usize) -> bool {
    at == 0 || targets[at].table.info.foreign_keys.referred_by.is_empty()
}

/// Returns the scans that supply the rows of a target.
pub(super) fn scans_of_target<'p>(rows: &'p Node, target: &TargetTable) -> Vec<&'p TableScan> {
    let mut scans = scans_in(Some(rows), &[]);
    scans.retain(|scan| scan.raw_slot == Some(target.raw_slot));
    scans
}

/// Returns whether the target's table is joined to itself. Derived tables and subqueries do not count.
pub(super) fn is_self_joined(rows: &Node, target: &TargetTable) -> bool {
    match &rows.kind {
        NodeKind::Table(scan) => {
            scan.table.id == target.table.info.id && scan.raw_slot != Some(target.raw_slot)
        }
        NodeKind::Join(join) => {
            is_self_joined(&join.left, target)
                || (join.kind.gives_pairs() && is_self_joined(&join.right, target))
        }
        NodeKind::Filter { input, .. } => is_self_joined(input, target),
        NodeKind::SemiJoin(join) => is_self_joined(&join.input, target),
        _ => false,
    }
}

/// Returns whether assigning the columns that `is_assigned` accepts can change a row's position in the scan.
pub(super) fn moves_rows(scan: &TableScan, is_assigned: impl Fn(usize) -> bool) -> bool {
    let table = &scan.table;
    let is_scanned = |id| matches!(scan.path, AccessPath::Index { index, .. } if index == id);
    let keys = table
        .indexes
        .iter()
        .filter(|index| table.is_clustered(index) || is_scanned(index.id));
    let parts = keys
        .flat_map(|index| &index.columns)
        .map(|part| &table.columns[part.offset]);
    parts
        .chain(table.handle_column())
        .any(|column| is_assigned(column.offset) || column.is_generated())
}

/// Returns whether a subquery of `exprs` would see writes to `table` if it ran after them. If `is_run_first`,
/// the expressions are evaluated before the first write, so a subquery with a cached result does not.
pub(super) fn rereads_table<'e>(
    exprs: impl IntoIterator<Item = &'e Expr>,
    plans: &[SubqueryPlan],
    table: &TableInfo,
    is_run_first: bool,
) -> bool {
    if !scans_in(None, plans).iter().any(|scan| is_affected(scan, table)) {
        return false;
    }
    let mut pending = Vec::new();
    exprs
        .into_iter()
        .for_each(|expr| add_subqueries(expr, &mut pending));
    pending.retain(|id| !is_run_first || plans[id.0].volatile || !plans[id.0].outer.is_empty());
    let (mut is_visited, mut reads) = (vec![false; plans.len()], false);
    while let Some(SubqueryId(id)) = pending.pop() {
        if std::mem::replace(&mut is_visited[id], true) {
            continue;
        }
        let plan = &plans[id];
        if let SubqueryResultMode::OnDemand { whole, .. } = plan.wanted {
            pending.push(SubqueryId(whole));
        }
        plan.outer
            .iter()
            .for_each(|expr| add_subqueries(expr, &mut pending));
        visit(&plan.plan.root, &mut |node| {
            node.exprs()
                .into_iter()
                .for_each(|expr| add_subqueries(expr, &mut pending));
            match &node.kind {
                NodeKind::Table(scan) => reads |= is_affected(scan, table),
                NodeKind::Cte(scan) => pending.push(SubqueryId(scan.subquery)),
                NodeKind::SemiJoin(join) => pending.push(SubqueryId(join.subquery)),
                NodeKind::Join(join) => {
                    if let JoinMethod::Apply { subquery, .. } = join.method {
                        pending.push(SubqueryId(subquery));
                    }
                }
                // `Node::exprs` omits the expressions of these operators.
                NodeKind::Values { .. }
                | NodeKind::JsonTable { .. }
                | NodeKind::Window(_)
                | NodeKind::Virtual(_) => reads = true,
                _ => {}
            }
        });
    }
    reads
}
