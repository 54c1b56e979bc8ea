//! Plans the FROM and WHERE clauses: predicate placement, join reordering and join method selection.
//!
//! - `join::unit` flattens inner joins into units. Each unit is a single source, which `join::source` plans,
//!   or a whole outer join.
//! - `join::graph` builds the join graph and estimates cardinalities, and `join::reorder` searches for the
//!   cheapest join order.
//! - `join::method` chooses each join's method. `join::index_join` plans index joins, `join::merge_join`
//!   plans merge joins, and `join::lateral` plans lateral joins.
//! - `join::semi_to_inner_join` lets the subquery of a semi-join drive the join, and
//!   `join::semi_join_reorder` reorders consecutive semi-joins and anti-joins.

pub(crate) mod graph;
pub(crate) mod index_join;
mod lateral;
mod merge_join;
pub(crate) mod method;
mod reorder;
mod semi_join_reorder;
mod semi_to_inner_join;
pub(crate) mod source;
pub(crate) mod unit;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op};
use ilmenite_plan::expr_analysis::is_fixed;
use ilmenite_plan::{JoinKind, Node, NodeKind};
use ilmenite_types::Datum;

use super::Planner;
use super::access::WantedOrder;
use super::node_builders::filter;
use crate::condition::{equality, has_op, has_subquery, implied_by_or, is_stored_call, rejects_null};
use crate::logical::join_tree::{FromTree, mask};
use crate::optimizer_switch::Optimization;
use crate::rewrite::outer_join_simplification::simplify_outer_joins;
use unit::{FromPlan, JoinUnit, flatten};

/// The assumed number of input rows needed for each output row when a join or filter below a LIMIT discards
/// rows. The planner may choose index lookups based on this guess. If the true ratio is higher, the lookups
/// cost a few times as much as a hash join. If it is lower, they avoid nearly the whole cost of a hash join.
const LEFT_OUT: u64 = 20;

impl Planner<'_> {
    /// Plans the FROM and WHERE clauses of the block.
    pub(crate) fn plan_from(
        &mut self,
        mut tree: FromTree,
        conditions: Vec<Expr>,
        order: &WantedOrder,
        limit: Option<u64>,
    ) -> Result<FromPlan> {
        // Predicates with side effects are evaluated last. They must run only on rows that pass all other
        // predicates, and only after the previous result row has been returned.
        let (last, mut conditions): (Vec<Expr>, _) = conditions.into_iter().partition(Expr::has_effect);
        self.may_lose_rows |= !last.is_empty();
        if !self.forms.is_empty() {
            self.join_subqueries(&mut tree, &mut conditions)?;
            let plain = Vec::from_iter(
                conditions
                    .iter()
                    .filter(|condition| !has_subquery(condition))
                    .cloned(),
            );
            for condition in &mut conditions {
                self.members_by_row(condition, &plain)?;
            }
            self.members_on_demand(&mut conditions)?;
            self.exists_as_members(&tree, &mut conditions, limit)?;
        }
        self.read_indexed(&mut conditions)?;
        let implied = conditions
            .iter()
            .flat_map(|condition| implied_by_or(&self.block, condition));
        let implied: Vec<Expr> = implied.collect();
        conditions.extend(implied);
        self.count_values_around(&conditions);

        if self.env.may(Optimization::OuterToInner) {
            // A predicate may reject NULLs only now that it reads a generated column.
            simplify_outer_joins(&self.block, &mut tree, &conditions);
            if self.block.outer_joins
                && !self.block.is_lateral(&tree)
                && self.env.assigned.borrow().is_empty()
            {
                self.inner_first(&mut tree);
            }
        }
        if self.env.mode.explains {
            self.record_predicates(&tree, &conditions);
        }
        let FromPlan { node, ordered } = self.plan_tree(tree, conditions, order, limit)?;
        let node = super::node_builders::filter(node, last);
        Ok(FromPlan { node, ordered })
    }

    /// Rewrites `(a LEFT JOIN b) JOIN c` to `(a JOIN c) LEFT JOIN b` if the inner join does not reference
    /// `b`. This allows more join orders, because join reordering treats an outer join as a single input.
    fn inner_first(&self, tree: &mut FromTree) {
        if let FromTree::Join { left, right, .. } = tree {
            self.inner_first(left);
            self.inner_first(right);
            self.sink(tree);
            self.unnest(tree);
        }
    }

    /// Rewrites `a LEFT JOIN (b LEFT JOIN c)` to `(a LEFT JOIN b) LEFT JOIN c`, so that both `b` and `c` can
    /// be read by index lookups for the rows of `a`. This is valid if the first join does not reference `c`
    /// and the second join's predicate is null-rejecting on `b`.
    fn unnest(&self, tree: &mut FromTree) {
        let FromTree::Join {
            kind: JoinKind::Left,
            right,
            on,
            ..
        } = tree
        else {
            return;
        };
        let FromTree::Join {
            kind: JoinKind::Left,
            left: middle,
            right: last,
            on: within,
            ..
        } = &**right
        else {
            return;
        };
        let (middle, last) = (mask(middle), mask(last));
        let sources = |expr: &Expr| self.block.sources_of(expr);
        // The rewrite from `a LEFT JOIN (b LEFT JOIN c)` to `(a LEFT JOIN b) LEFT JOIN c` requires an
        // equality between `b` and `c`. Without one, it could increase the number of rows that are compared
        // with every row of `c`.
        let ties = |condition: &Expr| {
            equality(condition, middle, last, sources).is_some()
                && rejects_null(&self.block, condition, middle)
        };
        let counts_runs = |condition: &Expr| has_subquery(condition) || condition.is_volatile();
        if on.iter().any(|condition| sources(condition) & last != 0)
            || !within.iter().any(ties)
            || within.iter().any(counts_runs)
        {
            return;
        }
        let mut outer = std::mem::replace(&mut **right, FromTree::Source(0));
        if let FromTree::Join { left: kept, .. } = &mut outer {
            std::mem::swap(right, kept);
            std::mem::swap(tree, kept);
            self.unnest(kept);
        }
        *tree = outer;
    }

    /// Pushes an inner join below the outer joins that are its inputs.
    fn sink(&self, tree: &mut FromTree) {
        let FromTree::Join {
            kind: JoinKind::Inner,
            left,
            right,
            on,
            straight: false,
        } = tree
        else {
            return;
        };
        let read = on.iter().fold(0, |read, on| read | self.block.sources_of(on));
        let may_rise = |side: &FromTree| matches!(side, FromTree::Join { kind: JoinKind::Left, right, .. } if mask(right) & read == 0);
        let Some(side) = [left, right].into_iter().find(|side| may_rise(side)) else {
            return;
        };
        let mut outer = std::mem::replace(&mut **side, FromTree::Source(0));
        if let FromTree::Join { left: kept, .. } = &mut outer {
            std::mem::swap(side, kept);
            std::mem::swap(tree, kept);
            self.sink(kept);
        }
        *tree = outer;
    }

    pub(crate) fn plan_tree(
        &mut self,
        tree: FromTree,
        conditions: Vec<Expr>,
        order: &WantedOrder,
        limit: Option<u64>,
    ) -> Result<FromPlan> {
        self.plan_with((tree, None), conditions, order, limit)
    }

    /// Plans the join tree. If `more` is given, it is an additional input that is inner-joined to the tree.
    fn plan_with(
        &mut self,
        (tree, more): (FromTree, Option<JoinUnit>),
        mut pending: Vec<Expr>,
        order: &WantedOrder,
        limit: Option<u64>,
    ) -> Result<FromPlan> {
        let mut units = Vec::from_iter(more);
        let fixed_order = flatten(tree, &mut units, &mut pending);
        // Push down the predicates. A predicate that references no table is applied on top of the joins, and
        // a predicate on a single join input is pushed into that input. A predicate that runs a subquery for
        // each row is deferred until joins or semi-joins have reduced the row count, if there are any.
        let alone = units.len() == 1;
        let all_waits = !alone || pending.iter().any(|condition| self.is_semi_join(condition));
        // Do not defer predicates past a lateral table. JSON_TABLE fails on invalid JSON, so rows that the
        // query rejects must not reach it.
        let all_waits = all_waits && (alone || !units.iter().any(|unit| self.block.is_lateral(&unit.tree)));
        let mut constants = Vec::new();
        let (mut between, mut late) = (Vec::new(), Vec::new());
        // Process IN subqueries last, because whether one can drive the access to a table depends on the
        // table's other predicates.
        pending.sort_by_key(|condition| self.is_semi_join(condition));
        let here = units.iter().fold(0, |here, unit| here | unit.sources);
        for condition in pending {
            let set = self.block.sources_of(&condition);
            if set & !here != 0 {
                return Err(Error::bug(
                    "a predicate references a table that has not been joined yet",
                ));
            }
            let is_late = all_waits && self.is_late(&condition);
            // As in MySQL, a stored function in ON runs only for the rows that have a match.
            let needs_match = !alone && set.is_power_of_two() && has_op(&condition, is_stored_call);
            if needs_match || (set == 0 && !self.is_semi_join(&condition)) {
                constants.push(condition);
                continue;
            }
            match units.iter_mut().find(|unit| set & !unit.sources == 0) {
                // If the only join input is an outer join, it also receives the subquery predicates that
                // would otherwise be deferred, because it may be able to push them into its left side.
                Some(unit) if !is_late || (alone && unit.is_outer_join()) => unit.conditions.push(condition),
                Some(unit) if self.finds_rows(unit, &condition)? => unit.conditions.push(condition),
                None if self.is_key_by_subquery(&condition) => between.push((condition, set)),
                _ if is_late || has_subquery(&condition) => late.push((condition, set)),
                _ => between.push((condition, set)),
            }
        }
        let never = constants.iter().any(|condition| {
            condition
                .const_value()
                .is_some_and(|value| matches!(value, Datum::Int(0) | Datum::Null | Datum::UInt(0)))
        });
        constants.retain(|condition| {
            !condition
                .const_value()
                .is_some_and(|value| matches!(value, Datum::Int(n) if *n != 0))
        });
        if never {
            return Ok(FromPlan {
                node: Node::new(0.0, NodeKind::Empty),
                ordered: true,
            });
        }
        let mut joined = if units.len() == 1 {
            let unit = units
                .pop()
                .ok_or_else(|| Error::bug("the FROM clause has no tables to plan"))?;
            let limit = limit.filter(|_| constants.is_empty() && late.is_empty());
            let joined = self.plan_unit(unit, order, limit)?;
            let late = late.into_iter().map(|(condition, _)| condition).collect();
            FromPlan {
                node: self.kept(joined.node, late)?,
                ..joined
            }
        } else {
            self.order_joins(units, (between, late), fixed_order, (order, limit))?
        };
        joined.node = filter(joined.node, constants);
        Ok(joined)
    }

    /// Returns the ON predicates of an outer join, extended by transitivity. If ON equates two integer
    /// columns, each predicate in `of_left` that compares the left column with constants is copied to the
    /// right column. This applies only if the right side is a derived table or a join, which has no index for
    /// lookups but can be planned with the extra predicates.
    fn with_carried(&self, mut on: Vec<Expr>, of_left: &[Expr], right: &FromTree) -> Vec<Expr> {
        if matches!(*right, FromTree::Source(source) if self.block.sources[source].table().is_some()) {
            return on;
        }
        let right = mask(right);
        let is_int = |expr: &Expr| matches!(expr.op, Op::Column { .. }) && expr.field_type().is_integer();
        let sides = on
            .iter()
            .filter_map(|on| equality(on, !right, right, |expr| self.block.sources_of(expr)));
        let mut carried = Vec::new();
        for (left, right) in sides.filter(|(left, right)| is_int(left) && is_int(right)) {
            for condition in of_left {
                if matches!(
                    condition.op,
                    Op::CompareInt(_) | Op::Compare(..) | Op::Between { .. } | Op::In { .. }
                ) && condition.args[0] == *left
                    && condition.args[1..].iter().all(is_fixed)
                {
                    let mut condition = condition.clone();
                    condition.args[0] = right.clone();
                    carried.push(condition);
                }
            }
        }
        on.extend(carried);
        on
    }

    /// Plans one input of join reordering (a `JoinUnit`), which is a single FROM entry or a whole outer join,
    /// semi-join or anti-join.
    fn plan_unit(&mut self, unit: JoinUnit, order: &WantedOrder, limit: Option<u64>) -> Result<FromPlan> {
        match unit.tree {
            _ if !unit.distinct.is_empty() => self.plan_distinct(unit),
            FromTree::Source(source) => self.plan_source(source, unit.conditions, order, limit),
            FromTree::Join {
                kind: JoinKind::Inner,
                ..
            } => Err(Error::bug(
                "an inner join was not flattened before join reordering",
            )),
            FromTree::Join {
                kind,
                left,
                right,
                on,
                ..
            } => {
                let (left_set, right_set) = (mask(&left), mask(&right));
                // WHERE predicates that reference only the left side can be pushed below the join.
                let (below, above): (Vec<_>, Vec<_>) = unit
                    .conditions
                    .into_iter()
                    .partition(|c| self.block.sources_of(c) & !left_set == 0);
                let on = self.with_carried(on, &below, &right);
                let (conditions, on): (Vec<_>, Vec<_>) = on.into_iter().partition(|c| {
                    let set = self.block.sources_of(c);
                    set != 0 && set & !right_set == 0 && !has_op(c, is_stored_call)
                });
                let right = JoinUnit {
                    conditions,
                    ..JoinUnit::of(*right)
                };
                if kind == JoinKind::Semi
                    && let Some(right) = self.as_leading((&left, &below), (&right, &on), limit)?
                {
                    return self.plan_with((*left, Some(right)), [below, above, on].concat(), order, limit);
                }
                // An unfiltered left join returns each left row at least once, so the LIMIT applies to its
                // left input too. Otherwise the number of left rows needed is unknown and must be guessed.
                let keeps_all = kind == JoinKind::Left && above.is_empty();
                let enough = limit.map(|limit| {
                    if keeps_all {
                        limit
                    } else {
                        limit.saturating_mul(LEFT_OUT)
                    }
                });
                self.may_lose_rows |= !keeps_all;
                let mut outer = self.plan_tree(*left, below, order, enough)?;
                if let Some(enough) = enough.filter(|_| outer.ordered) {
                    outer.node.rows = outer.node.rows.min(enough as f64);
                }
                let keeps_order = outer.ordered && !order.is_empty();
                let mut node = self.outer_join(kind, (outer.node, left_set), right, on, keeps_order)?;
                semi_join_reorder::sink(&mut node);
                Ok(FromPlan {
                    node: self.kept(node, above)?,
                    ordered: outer.ordered,
                })
            }
        }
    }
}
