//! Plans a whole statement: its materialized queries, its own query, and the rows that it writes.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op};
use ilmenite_plan::{
    InsertPlan, InsertSource, Limit, Node, NodeKind, PlannedStatementKind, QueryPlan, SubqueryPlan,
    SubqueryResultMode,
};
use ilmenite_types::TypeCode;

use super::node_builders::{keep_digits, limited, project, sort, sort_key, whole_row};
use super::query::{into_nested_plan, plan_query};
use super::{MaterializedQuery, Nesting, Planner, Subplans};
use crate::context::PlanEnv;
use crate::logical::join_tree::FromTree;
use crate::logical::query::{BoundSelect, LogicalBody, LogicalQuery};
use crate::logical::{Action, LogicalPlan, SharedQuery, update_exprs};

pub(crate) fn plan_statement(env: &PlanEnv<'_>, logical: LogicalPlan) -> Result<PlannedStatementKind> {
    let LogicalPlan {
        action,
        query,
        row_subqueries,
        shared,
        subquery_count,
    } = logical;
    let mut subplans = Subplans::default();
    subplans.plans.resize_with(subquery_count, || None);
    subplans.ids.extend(0..subquery_count);
    for (at, SharedQuery { name, query, .. }) in shared.into_iter().enumerate() {
        let Some(query) = query else { continue };
        let id = match &query.body {
            LogicalBody::Recursive(recursive) => Some(recursive.id),
            _ => None,
        };
        let is_filtered = !query.pushed.is_empty();
        let (plan, depth) = plan_query(env, &mut subplans, query, Nesting::default())?;
        let subquery = subplans.store(id, all_rows_of(into_nested_plan(plan)), depth);
        subplans.shared.insert(
            at,
            MaterializedQuery {
                name,
                subquery,
                is_filtered,
            },
        );
    }
    if let Some(owner) = row_subqueries {
        plan_query(env, &mut subplans, *owner, Nesting::default())?;
    }
    Ok(match (action, query) {
        (Action::Return, Some(query)) => {
            let mut plan = Box::new(plan_query(env, &mut subplans, *query, Nesting::default())?.0);
            if env.mode.all_digits {
                keep_digits(&mut plan.root, 0..plan.columns.len());
            }
            PlannedStatementKind::Query {
                plan,
                subqueries: finished(subplans),
            }
        }
        (Action::Insert(mut insert), query) => {
            if let Some(query) = query {
                let (plan, _) = plan_query(env, &mut subplans, *query, Nesting::default())?;
                insert.source = inserted_rows(&insert, plan);
            }
            insert.subqueries = finished(subplans);
            PlannedStatementKind::Insert(insert)
        }
        (Action::Update(mut update), Some(query)) => {
            let (rows, values) = written_rows(env, &mut subplans, *query)?;
            update_exprs(&mut update)
                .zip(values)
                .for_each(|(expr, value)| *expr = value);
            (update.rows, update.subqueries) = (rows, finished(subplans));
            PlannedStatementKind::Update(update)
        }
        (Action::Delete(mut delete), Some(query)) => {
            (delete.rows, _) = written_rows(env, &mut subplans, *query)?;
            delete.subqueries = finished(subplans);
            PlannedStatementKind::Delete(delete)
        }
        (_, None) => return Err(Error::bug("the statement has no query")),
    })
}

/// Returns the plans by subquery ID. The ID of a subquery that a rewrite removed gets an empty plan.
fn finished(subplans: Subplans) -> Vec<SubqueryPlan> {
    let empty = || all_rows_of(QueryPlan::of(Node::new(0.0, NodeKind::Empty), Vec::new()));
    subplans
        .plans
        .into_iter()
        .map(|plan| plan.unwrap_or_else(empty))
        .collect()
}

fn all_rows_of(plan: QueryPlan) -> SubqueryPlan {
    SubqueryPlan {
        plan,
        outer: Vec::new(),
        keyed: None,
        wanted: SubqueryResultMode::All,
        volatile: false,
    }
}

fn inserted_rows(insert: &InsertPlan, mut plan: QueryPlan) -> InsertSource {
    // Quotients and averages are normally inserted with more digits than they display. Do not
    // keep those digits if the target is a DECIMAL column with exactly the displayed scale. The
    // stored value is the same either way, and rounding on assignment would raise a note for
    // every row.
    let takes_other_digits = |at: &usize| {
        let to = &insert.table.info.columns[insert.columns[*at]].field_type;
        to.tp != TypeCode::NewDecimal || to.decimal != plan.columns[*at].field_type.decimal
    };
    keep_digits(
        &mut plan.root,
        (0..insert.columns.len()).filter(takes_other_digits),
    );
    InsertSource::Query(Box::new(into_nested_plan(plan)))
}

/// Plans the rows of an UPDATE or DELETE. Also returns the query's select list, which the write evaluates itself.
fn written_rows(
    env: &PlanEnv<'_>,
    subplans: &mut Subplans,
    mut query: LogicalQuery,
) -> Result<(Node, Vec<Expr>)> {
    let mut planner = Planner::new(env, subplans, Nesting::default());
    planner.enter(&mut query)?;
    let LogicalBody::Select(BoundSelect {
        tree: Some(tree),
        conditions,
        order,
        items,
        ..
    }) = query.body
    else {
        return Err(Error::bug("the query of a write has no tables"));
    };
    let rows = planner.target_rows(tree, conditions, order, query.limit)?;
    planner.leave();
    Ok((rows, items))
}

impl Planner<'_> {
    fn target_rows(
        &mut self,
        tree: FromTree,
        conditions: Vec<Expr>,
        order: Vec<(Expr, bool)>,
        limit: Option<Limit>,
    ) -> Result<Node> {
        // Request index order only if there is a LIMIT. Otherwise all rows are read anyway, and it is better to
        // sort them afterwards.
        let wanted = self
            .wanted_order(&order)
            .filter(|_| limit.is_some() || needs_index_order(&conditions, &order));
        let pushed = limit
            .as_ref()
            .and_then(|limit| limit.known_rows)
            .filter(|_| order.is_empty() || wanted.is_some());
        let joined = self.plan_from(tree, conditions, wanted.as_deref().unwrap_or(&[]), pushed)?;
        let mut node = joined.node;
        let is_in_order = order.is_empty() || (wanted.is_some() && joined.ordered);
        if !is_in_order {
            let width = self.block.width;
            let mut exprs = whole_row(width);
            let keys = order
                .into_iter()
                .map(|(expr, descending)| sort_key(&mut exprs, expr, descending))
                .collect();
            node = sort(project(node, exprs), keys, limit.clone());
        }
        if let Some(limit) = limit {
            node = limited(node, limit);
        }
        Ok(node)
    }
}

/// Returns whether rows should be read in index order although there is no LIMIT. MySQL does so for a range
/// of the sort key, and a condition with an effect then sees the earlier deletions.
fn needs_index_order(conditions: &[Expr], order: &[(Expr, bool)]) -> bool {
    let Some(Op::Column { slot, .. }) = order.first().map(|(key, _)| &key.op) else {
        return false;
    };
    let mut restricted = Vec::new();
    let plain = conditions.iter().filter(|condition| !condition.has_effect());
    plain.for_each(|condition| condition.slots(&mut restricted));
    restricted.contains(slot) && conditions.iter().any(Expr::has_effect)
}
