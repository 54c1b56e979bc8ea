//! Subquery decorrelation. For a subquery correlated by `WHERE inner = outer`, an additional plan is built
//! that omits this predicate and outputs `inner` as a key column. That plan runs once, and its rows are then
//! looked up by key for each outer row.

use ilmenite_parser::sql::{Query, QueryBody};
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::{CorrelationKey, DecorrelatedPlan, EvalRequirements, QueryPlan, ResultColumn};

use crate::binder::from::FromTree;
use crate::binder::{Binder, CorrelationPredicates, DecorrelationState};
use crate::optimizer_switch::Optimization;
use crate::physical::cost;
use crate::physical::node_builders::keep_digits;
use crate::safety_limits::work;
use crate::select::clauses::BoundSelect;
use crate::select::select_list::BoundSelectItem;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{CmpOp, Comparer, Expr, Op};

impl Binder<'_> {
    /// Builds the decorrelated plan for a subquery whose per-row plan is `by_row`. Returns `None` if the
    /// subquery cannot be decorrelated.
    pub(crate) fn keyed(
        &mut self,
        level: usize,
        query: &Query,
        by_row: &QueryPlan,
        outer: &[Expr],
        all_digits: bool,
    ) -> Option<Box<DecorrelatedPlan>> {
        if outer.is_empty()
            || !self.env.may(Optimization::SubqueryByKey)
            || !is_one_select(query)
            || self.keying.is_some()
            || self.env.mode.describing
        {
            return None;
        }
        let before = self.subqueries.len();
        let (depth, ctes, views) = (self.depth, self.ctes.len(), self.views.len());
        let carrier = self.open_block(Some(level));
        self.blocks[carrier].carrier = true;
        self.keying = Some(DecorrelationState { carrier, found: None });
        let plan = self.query_under(query, Some(carrier));
        // Restore the binder's state, because a failed attempt may have left blocks, CTEs or views open.
        self.blocks.truncate(carrier + 1);
        self.depth = depth;
        self.ctes.truncate(ctes);
        self.views.truncate(views);
        let same_outer = self.close_block().is_ok_and(|carrier| carrier.outer == outer);
        let found = self.keying.take().and_then(|keying| keying.found);
        let (Ok(mut plan), Some(found), true) = (plan, found, same_outer) else {
            self.subqueries.truncate(before);
            return None;
        };
        if all_digits {
            keep_digits(&mut plan.root, 0..found.width);
        }
        let worth_after = work(&plan.root) / (work(&by_row.root) + cost::RUN);
        Some(Box::new(DecorrelatedPlan {
            plan,
            width: found.width,
            keys: found.keys,
            conditions: found.conditions,
            groups_all: found.groups_all,
            worth_after: worth_after.max(1.0) as u64,
        }))
    }

    /// If this block is the subquery being decorrelated, removes its correlation predicates from `clauses`
    /// and adds their columns to the select list.
    pub(crate) fn take_keys(&mut self, level: usize, clauses: &mut BoundSelect) -> Result<()> {
        // Only the subquery being decorrelated is changed, not queries nested in it. Its query block directly
        // follows the carrier block that holds its outer references.
        if self
            .keying
            .as_ref()
            .is_none_or(|keying| level != keying.carrier + 1)
        {
            return Ok(());
        }
        // This error only abandons the decorrelation attempt, and is never shown to the user.
        let cannot = || Error::not_supported_yet("decorrelation of this subquery");
        let plain = !clauses.grouped && !clauses.distinct && clauses.having.is_empty();
        let calls = self.blocks[level].aggregates.iter();
        let args = calls.flat_map(|call| call.args.iter().chain(call.order_by.iter().map(|(expr, _)| expr)));
        let items = clauses.items.iter().map(|item| &item.expr);
        let mut others = args.chain(items).chain(&clauses.keys).chain(&clauses.having);
        let joins_by_outer = |tree: &FromTree| self.joins_by_outer(tree) || self.is_lateral(level, tree);
        // Do not decorrelate a subquery that has HAVING without GROUP BY. For a correlation key with no input
        // rows, its aggregate still returns a row. A key whose row HAVING removed would look the same in the
        // decorrelated result, but must return no row.
        let judges_all = clauses.grouped && clauses.keys.is_empty() && !clauses.having.is_empty();
        if !clauses.windows.is_empty()
            || self.blocks[level].rollup
            || judges_all
            || others.any(|expr| self.reads_around(expr))
            || clauses.tree.as_ref().is_none_or(joins_by_outer)
        {
            return Err(cannot());
        }
        let width = clauses.items.len();
        let (mut keys, mut conditions) = (Vec::new(), Vec::new());
        for condition in std::mem::take(&mut clauses.conditions) {
            if !self.reads_around(&condition) {
                clauses.conditions.push(condition);
            } else if let Some((inner, outer, comparer)) = self.key(&condition) {
                // The decorrelated plan groups by the correlation key, so grouping must treat the same values
                // as equal as the correlation predicate does.
                let own = Comparer::for_type(inner.field_type());
                let groups_alike = comparer == own || (own, &comparer) == (Comparer::Int, &Comparer::Decimal);
                if (clauses.grouped || clauses.distinct) && !groups_alike {
                    return Err(cannot());
                }
                let at = place(&mut clauses.items, inner, width);
                if clauses.grouped {
                    clauses.keys.push(inner.clone());
                }
                keys.push(CorrelationKey {
                    at,
                    outer: outer.clone(),
                    comparer,
                });
            } else if plain && EvalRequirements::of([&condition]).nothing() {
                conditions.push(over_items(condition, &mut clauses.items, width));
            } else {
                return Err(cannot());
            }
        }
        if keys.is_empty() {
            return Err(cannot());
        }
        let groups_all = clauses.grouped && clauses.keys.len() == keys.len();
        clauses.order.clear();
        if let Some(keying) = &mut self.keying {
            keying.found = Some(CorrelationPredicates {
                width,
                keys,
                conditions,
                groups_all,
            });
        }
        Ok(())
    }

    /// Returns whether the expression, or a subquery in it, has an outer reference.
    fn reads_around(&self, expr: &Expr) -> bool {
        let mut reads = false;
        walk(expr, &mut |node| {
            reads |= match &node.op {
                Op::Outer { .. } => true,
                Op::Subquery { id, .. } => match self.subqueries.get(id.0) {
                    Some(Some(subquery)) => subquery.outer.iter().any(|outer| self.reads_around(outer)),
                    _ => true,
                },
                _ => false,
            }
        });
        reads
    }

    fn joins_by_outer(&self, tree: &FromTree) -> bool {
        match tree {
            FromTree::Source(_) => false,
            FromTree::Join { left, right, on, .. } => {
                on.iter().any(|condition| self.reads_around(condition))
                    || self.joins_by_outer(left)
                    || self.joins_by_outer(right)
            }
        }
    }

    /// Matches a correlation predicate of the form `inner = outer` or `outer = inner`. Returns the inner
    /// operand, the outer operand and the comparer.
    fn key<'e>(&self, condition: &'e Expr) -> Option<(&'e Expr, &'e Expr, Comparer)> {
        let comparer = match &condition.op {
            Op::CompareInt(CmpOp::Eq) => Comparer::Int,
            Op::Compare(CmpOp::Eq, comparer) => comparer.clone(),
            _ => return None,
        };
        let [a, b] = &condition.args[..] else { return None };
        let is_inner = |expr: &Expr| !self.reads_around(expr) && EvalRequirements::of([expr]).nothing();
        let is_outer = |expr: &Expr| {
            let mut only = expr.has_outer() && EvalRequirements::of([expr]).nothing();
            walk(expr, &mut |node| {
                only &= !matches!(node.op, Op::Column { .. }) && !node.op.is_volatile()
            });
            only
        };
        match () {
            () if is_inner(a) && is_outer(b) => Some((a, b, comparer)),
            () if is_inner(b) && is_outer(a) => Some((b, a, comparer)),
            () => None,
        }
    }
}

/// Returns whether the query is a single SELECT without WITH, LIMIT or a locking clause.
pub(crate) fn is_one_select(query: &Query) -> bool {
    matches!(query.body, QueryBody::Select(_))
        && query.with.is_none()
        && query.limit.is_none()
        && query.locks.is_empty()
}

/// Returns the position of `expr` among the extra output columns that follow the first `width` columns,
/// appending it if necessary.
fn place(items: &mut Vec<BoundSelectItem>, expr: &Expr, width: usize) -> usize {
    if let Some(at) = items[width..].iter().position(|item| item.expr == *expr) {
        return width + at;
    }
    items.push(BoundSelectItem {
        column: ResultColumn::computed("", expr.field_type().clone()),
        expr: expr.clone(),
    });
    items.len() - 1
}

/// Rewrites a predicate to read the query's output row, and appends the columns that it needs to `items`.
fn over_items(mut condition: Expr, items: &mut Vec<BoundSelectItem>, width: usize) -> Expr {
    if matches!(condition.op, Op::Column { .. }) {
        let at = place(items, &condition, width);
        return Expr::column(at, condition.field_type().clone(), "")
            .with_coercibility(condition.coercibility());
    }
    let args = std::mem::take(&mut condition.args).into_iter();
    condition.args = args.map(|arg| over_items(arg, items, width)).collect();
    condition
}
