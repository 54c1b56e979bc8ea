//! Plans the FROM and WHERE clauses: predicate pushdown, outer join simplification, subquery unnesting, join
//! reordering and join method selection.
//!
//! Logical rewrites:
//! - `rewrite::derived_table_merge` merges simple derived tables into the outer query, and
//!   `rewrite::outer_join_elimination` removes outer joins that cannot affect the result. Both run before the
//!   rest of join planning.
//! - `rewrite::subquery_unnesting` converts EXISTS and IN subqueries to joins, and
//!   `rewrite::subquery_flattening` flattens the subqueries nested within them.
//! - `rewrite::exists_to_in` converts an EXISTS that cannot become a join to IN, so that the subquery can
//!   drive an index lookup.
//! - `rewrite::join_predicate_pushdown` pushes join predicates into derived tables and IN subqueries.
//! - `rewrite::lazy_in_subquery` defers the expensive filters of an IN subquery until a value is probed.
//!
//! Join planning:
//! - `join::unit` flattens inner joins into units. Each unit is a single source, which `join::source` plans,
//!   or a whole outer join.
//! - `join::graph` builds the join graph and estimates cardinalities, and `join::reorder` searches for the
//!   cheapest join order.
//! - `join::method` chooses each join's method. `join::index_join` plans index joins, `join::merge_join`
//!   plans merge joins, and `join::lateral` plans lateral joins.
//! - `rewrite::semi_to_inner_join` lets the subquery of a semi-join drive the join, and
//!   `rewrite::semi_join_reorder` reorders consecutive semi-joins and anti-joins.
//! - `rewrite::subquery_predicates` costs and applies the predicates that contain subqueries.

pub(crate) mod graph;
pub(crate) mod index_join;
mod lateral;
mod merge_join;
pub(crate) mod method;
mod reorder;
pub(crate) mod source;
pub(crate) mod unit;

use ilmenite_plan::expr_analysis::is_fixed;
use ilmenite_plan::{JoinKind, Node, NodeKind};
use ilmenite_types::Datum;

use super::access::WantedOrder;
use super::node_builders::filter;
use crate::binder::Binder;
use crate::binder::from::FromTree;
use crate::condition::{equality, rejects_null};
use crate::optimizer_switch::Optimization;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op};
use method::has_subquery;
use unit::{FromPlan, JoinUnit, flatten, mask};

/// The assumed number of input rows needed for each output row when a join or filter below a LIMIT discards
/// rows. The planner may choose index lookups based on this guess. If the true ratio is higher, the lookups
/// cost a few times as much as a hash join. If it is lower, they avoid nearly the whole cost of a hash join.
const LEFT_OUT: u64 = 20;

impl Binder<'_> {
    /// Plans the FROM and WHERE clauses of block `level`.
    pub(crate) fn plan_from(
        &mut self,
        level: usize,
        tree: FromTree,
        conditions: Vec<Expr>,
        order: &WantedOrder,
        limit: Option<u64>,
    ) -> Result<FromPlan> {
        // Predicates with side effects are evaluated last. They must run only on rows that pass all other
        // predicates, and only after the previous result row has been returned.
        let (last, conditions): (Vec<Expr>, _) = conditions.into_iter().partition(Expr::has_effect);
        self.blocks[level].may_lose_rows |= !last.is_empty();
        let mut conditions = self.settled(conditions);
        // Do not convert subqueries to joins if there is a lateral table. The new join would run after the
        // lateral table, whereas the subquery should filter the lateral table's input.
        let mut tree = match self.is_lateral(level, &tree) {
            true => tree,
            false => self.join_subqueries(level, tree, &mut conditions)?,
        };
        if !self.origins.is_empty() {
            let plain = Vec::from_iter(
                conditions
                    .iter()
                    .filter(|condition| !has_subquery(condition))
                    .cloned(),
            );
            for condition in &mut conditions {
                self.members_by_row(level, condition, &plain)?;
            }
        }
        self.members_on_demand(level, &mut conditions)?;
        self.exists_as_members(level, &tree, &mut conditions, limit)?;
        self.read_indexed(level, &mut conditions)?;
        let implied = conditions
            .iter()
            .flat_map(|condition| self.implied(level, condition));
        let implied: Vec<Expr> = implied.collect();
        conditions.extend(implied);
        self.count_values_around(level, &conditions);

        if self.env.may(Optimization::OuterToInner) {
            tree = self.inner_where_same(level, tree, &conditions);
            if self.blocks[level].outer_joins
                && !self.is_lateral(level, &tree)
                && self.env.assigned.borrow().is_empty()
            {
                self.inner_first(level, &mut tree);
            }
        }
        let FromPlan { node, ordered } = self.plan_tree(level, tree, conditions, order, limit)?;
        let node = super::node_builders::filter(node, last);
        Ok(FromPlan { node, ordered })
    }

    /// Outer join simplification: converts an outer join to an inner join if a predicate above it rejects the
    /// NULL-extended rows.
    fn inner_where_same(&self, level: usize, tree: FromTree, above: &[Expr]) -> FromTree {
        let FromTree::Join {
            kind,
            left,
            right,
            on,
            straight,
        } = tree
        else {
            return tree;
        };
        let mut kind = kind;
        if kind == JoinKind::Left {
            let set = mask(&right);
            if above
                .iter()
                .any(|condition| rejects_null(&self.blocks[level], condition, set))
            {
                kind = JoinKind::Inner;
            }
        }
        // The predicates of an inner join or semi-join constrain both of its inputs. The ON clause of an
        // outer join constrains only its right input.
        let both: Vec<Expr>;
        let (for_left, for_right): (&[Expr], &[Expr]) = if matches!(kind, JoinKind::Inner | JoinKind::Semi) {
            both = above.iter().chain(&on).cloned().collect();
            (&both, &both)
        } else {
            (above, &on)
        };
        let left = Box::new(self.inner_where_same(level, *left, for_left));
        let right = Box::new(self.inner_where_same(level, *right, for_right));
        FromTree::Join {
            kind,
            left,
            right,
            on,
            straight,
        }
    }

    /// Rewrites `(a LEFT JOIN b) JOIN c` to `(a JOIN c) LEFT JOIN b` if the inner join does not reference
    /// `b`. This allows more join orders, because join reordering treats an outer join as a single input.
    fn inner_first(&self, level: usize, tree: &mut FromTree) {
        if let FromTree::Join { left, right, .. } = tree {
            self.inner_first(level, left);
            self.inner_first(level, right);
            self.sink(level, tree);
            self.unnest(level, tree);
        }
    }

    /// Rewrites `a LEFT JOIN (b LEFT JOIN c)` to `(a LEFT JOIN b) LEFT JOIN c`, so that both `b` and `c` can
    /// be read by index lookups for the rows of `a`. This is valid if the first join does not reference `c`
    /// and the second join's predicate is null-rejecting on `b`.
    fn unnest(&self, level: usize, tree: &mut FromTree) {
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
        let sources = |expr: &Expr| self.sources_of(level, expr);
        // The rewrite from `a LEFT JOIN (b LEFT JOIN c)` to `(a LEFT JOIN b) LEFT JOIN c` requires an
        // equality between `b` and `c`. Without one, it could increase the number of rows that are compared
        // with every row of `c`.
        let ties = |condition: &Expr| {
            equality(condition, middle, last, sources).is_some()
                && rejects_null(&self.blocks[level], condition, middle)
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
            self.unnest(level, kept);
        }
        *tree = outer;
    }

    /// Pushes an inner join below the outer joins that are its inputs.
    fn sink(&self, level: usize, tree: &mut FromTree) {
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
        let read = on.iter().fold(0, |read, on| read | self.sources_of(level, on));
        let may_rise = |side: &FromTree| matches!(side, FromTree::Join { kind: JoinKind::Left, right, .. } if mask(right) & read == 0);
        let Some(side) = [left, right].into_iter().find(|side| may_rise(side)) else {
            return;
        };
        let mut outer = std::mem::replace(&mut **side, FromTree::Source(0));
        if let FromTree::Join { left: kept, .. } = &mut outer {
            std::mem::swap(side, kept);
            std::mem::swap(tree, kept);
            self.sink(level, kept);
        }
        *tree = outer;
    }

    pub(crate) fn plan_tree(
        &mut self,
        level: usize,
        tree: FromTree,
        conditions: Vec<Expr>,
        order: &WantedOrder,
        limit: Option<u64>,
    ) -> Result<FromPlan> {
        self.plan_with(level, (tree, None), conditions, order, limit)
    }

    /// Plans the join tree. If `more` is given, it is an additional input that is inner-joined to the tree.
    fn plan_with(
        &mut self,
        level: usize,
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
        let all_waits = all_waits && (alone || !units.iter().any(|unit| self.is_lateral(level, &unit.tree)));
        let mut constants = Vec::new();
        let (mut between, mut late) = (Vec::new(), Vec::new());
        // Process IN subqueries last, because whether one can drive the access to a table depends on the
        // table's other predicates.
        pending.sort_by_key(|condition| self.is_semi_join(condition));
        let here = units.iter().fold(0, |here, unit| here | unit.sources);
        for condition in pending {
            let set = self.sources_of(level, &condition);
            if set & !here != 0 {
                return Err(Error::bug(
                    "a predicate references a table that has not been joined yet",
                ));
            }
            let is_late = all_waits && self.is_late(&condition);
            if set == 0 && !self.is_semi_join(&condition) {
                constants.push(condition);
                continue;
            }
            match units.iter_mut().find(|unit| set & !unit.sources == 0) {
                // If the only join input is an outer join, it also receives the subquery predicates that
                // would otherwise be deferred, because it may be able to push them into its left side.
                Some(unit) if !is_late || (alone && unit.is_outer_join()) => unit.conditions.push(condition),
                Some(unit) if self.finds_rows(level, unit, &condition)? => unit.conditions.push(condition),
                None if self.is_key_by_subquery(level, &condition) => between.push((condition, set)),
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
            let joined = self.plan_unit(level, unit, order, limit)?;
            let late = late.into_iter().map(|(condition, _)| condition).collect();
            FromPlan {
                node: self.kept(joined.node, late)?,
                ..joined
            }
        } else {
            self.order_joins(level, units, (between, late), fixed_order, (order, limit))?
        };
        joined.node = filter(joined.node, constants);
        Ok(joined)
    }

    /// Returns the ON predicates of an outer join, extended by transitivity. If ON equates two integer
    /// columns, each predicate in `of_left` that compares the left column with constants is copied to the
    /// right column. This applies only if the right side is a derived table or a join, which has no index for
    /// lookups but can be planned with the extra predicates.
    fn with_carried(&self, level: usize, mut on: Vec<Expr>, of_left: &[Expr], right: &FromTree) -> Vec<Expr> {
        if matches!(*right, FromTree::Source(source) if self.blocks[level].sources[source].table().is_some())
        {
            return on;
        }
        let right = mask(right);
        let is_int = |expr: &Expr| matches!(expr.op, Op::Column { .. }) && expr.field_type().is_integer();
        let sides = on
            .iter()
            .filter_map(|on| equality(on, !right, right, |expr| self.sources_of(level, expr)));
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
    fn plan_unit(
        &mut self,
        level: usize,
        unit: JoinUnit,
        order: &WantedOrder,
        limit: Option<u64>,
    ) -> Result<FromPlan> {
        match unit.tree {
            _ if !unit.distinct.is_empty() => self.plan_distinct(level, unit),
            FromTree::Source(source) => self.plan_source(level, source, unit.conditions, order, limit),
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
                    .partition(|c| self.sources_of(level, c) & !left_set == 0);
                let on = self.with_carried(level, on, &below, &right);
                let (conditions, on): (Vec<_>, Vec<_>) = on.into_iter().partition(|c| {
                    let set = self.sources_of(level, c);
                    set != 0 && set & !right_set == 0
                });
                let right = JoinUnit {
                    conditions,
                    ..JoinUnit::of(*right)
                };
                if kind == JoinKind::Semi
                    && let Some(right) = self.as_leading(level, (&left, &below), (&right, &on), limit)?
                {
                    return self.plan_with(
                        level,
                        (*left, Some(right)),
                        [below, above, on].concat(),
                        order,
                        limit,
                    );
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
                self.blocks[level].may_lose_rows |= !keeps_all;
                let mut outer = self.plan_tree(level, *left, below, order, enough)?;
                if let Some(enough) = enough.filter(|_| outer.ordered) {
                    outer.node.rows = outer.node.rows.min(enough as f64);
                }
                let keeps_order = outer.ordered && !order.is_empty();
                let mut node =
                    self.outer_join(level, kind, (outer.node, left_set), right, on, keeps_order)?;
                crate::rewrite::semi_join_reorder::sink(&mut node);
                Ok(FromPlan {
                    node: self.kept(node, above)?,
                    ordered: outer.ordered,
                })
            }
        }
    }
}
