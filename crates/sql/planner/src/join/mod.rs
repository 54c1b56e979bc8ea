//! FROM and WHERE as a plan: outer joins made inner where that is the same, and conditions pushed to where they can be decided.
//!
//! Inner joins come apart into units (`unit`), each a source (`source` reads it) or an outer join. `graph` is what ties them
//! together (`subquery`: those that subqueries read as well; `nested`: and those within them), `order` the order they are joined in, and `method` how each of them is (`lookup`: by keys; `sorted`: side by side; `semi`: from a subquery's rows; `sieve`: which of several semi and anti joins is first); `late` are conditions with subqueries, `by_row` queries that are run for each of few rows,
//! `demand` subqueries that are finished only for the values asked for, `exists` those that are no joins and lead all the same, `lateral` the tables that can only come after others. Before all that, `merge` takes plain queries in FROM apart, and `unused`
//! leaves out what no row depends on.

mod by_row;
mod demand;
mod exists;
mod graph;
mod late;
mod lateral;
mod lookup;
mod merge;
mod method;
mod nested;
mod order;
mod semi;
mod sieve;
mod sorted;
mod source;
mod subquery;
mod unit;
mod unused;

use ilmenite_types::Datum;

use crate::access::WantedOrder;
use crate::binder::Binder;
use crate::condition::{equality, is_fixed, rejects_null};
use crate::from::FromTree;
use crate::ops::filter;
use crate::switches::Optimization;
use crate::{JoinKind, Node, NodeKind};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op};
use method::has_subquery;
use unit::{Joined, Unit, flatten, mask};

/// Under a LIMIT, so many rows are reckoned with for each that a join or a filter above it lets pass. Where it is more, lookups cost some
/// times what a hash table would; where it is fewer, they save nearly all.
const LEFT_OUT: u64 = 20;

impl Binder<'_> {
    /// Plans FROM and WHERE of block `level`.
    pub(crate) fn plan_from(
        &mut self,
        level: usize,
        tree: FromTree,
        conditions: Vec<Expr>,
        order: &WantedOrder,
        limit: Option<u64>,
    ) -> Result<Joined> {
        // Those with an effect see a row when all else has let it pass, and the one before has gone on its way.
        let (last, conditions): (Vec<Expr>, _) = conditions.into_iter().partition(Expr::has_effect);
        self.blocks[level].may_lose_rows |= !last.is_empty();
        let mut conditions = self.settled(conditions);
        // A join with a subquery would come behind the lateral table, whose input the subquery is to choose.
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
        let Joined { node, ordered } = self.plan_tree(level, tree, conditions, order, limit)?;
        let node = crate::ops::filter(node, last);
        Ok(Joined { node, ordered })
    }

    /// An outer join whose NULL-extended rows a condition above throws away is an inner join.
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
        // What an inner or a semi join asks holds for all below it as well; an outer join's ON only for its right side.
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

    /// `(a LEFT JOIN b) JOIN c` is `(a JOIN c) LEFT JOIN b` where the inner join reads nothing of `b`: inner joins are ordered freely,
    /// and an outer join is a whole to them.
    fn inner_first(&self, level: usize, tree: &mut FromTree) {
        if let FromTree::Join { left, right, .. } = tree {
            self.inner_first(level, left);
            self.inner_first(level, right);
            self.sink(level, tree);
            self.unnest(level, tree);
        }
    }

    /// `a LEFT JOIN (b LEFT JOIN c)` is `(a LEFT JOIN b) LEFT JOIN c` where the first join reads nothing of `c`, and the second finds
    /// nothing for a `b` that is missing: so both can be looked up for the rows of `a`.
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
        // Without an equality each of more rows would be held against all of `c`.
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

    /// Moves an inner join below the outer joins that are its sides.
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

    fn plan_tree(
        &mut self,
        level: usize,
        tree: FromTree,
        conditions: Vec<Expr>,
        order: &WantedOrder,
        limit: Option<u64>,
    ) -> Result<Joined> {
        self.plan_with(level, (tree, None), conditions, order, limit)
    }

    /// The tree, and one more unit that is joined to it.
    fn plan_with(
        &mut self,
        level: usize,
        (tree, more): (FromTree, Option<Unit>),
        mut pending: Vec<Expr>,
        order: &WantedOrder,
        limit: Option<u64>,
    ) -> Result<Joined> {
        let mut units = Vec::from_iter(more);
        let fixed_order = flatten(tree, &mut units, &mut pending);
        // Conditions that read no table decide about all rows at once; those of one unit go into it. What runs a subquery for each
        // row waits until they are few, unless nothing makes them fewer.
        let alone = units.len() == 1;
        let all_waits = !alone || pending.iter().any(|condition| self.is_semi_join(condition));
        // JSON_TABLE fails for what is no JSON: rows that are not wanted must not come to it.
        let all_waits = all_waits && (alone || !units.iter().any(|unit| self.is_lateral(level, &unit.tree)));
        let mut constants = Vec::new();
        let (mut between, mut late) = (Vec::new(), Vec::new());
        // Whether a subquery finds a table's rows depends on what else is asked of them.
        pending.sort_by_key(|condition| self.is_semi_join(condition));
        let here = units.iter().fold(0, |here, unit| here | unit.sources);
        for condition in pending {
            let set = self.sources_of(level, &condition);
            if set & !here != 0 {
                return Err(Error::bug("a condition on a table that is not joined yet"));
            }
            let is_late = all_waits && self.is_late(&condition);
            if set == 0 && !self.is_semi_join(&condition) {
                constants.push(condition);
                continue;
            }
            match units.iter_mut().find(|unit| set & !unit.sources == 0) {
                // An outer join may hold part of its rows against it.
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
            return Ok(Joined {
                node: Node::new(0.0, NodeKind::Empty),
                ordered: true,
            });
        }
        let mut joined = if units.len() == 1 {
            let unit = units.pop().ok_or_else(|| Error::bug("FROM without tables"))?;
            let limit = limit.filter(|_| constants.is_empty() && late.is_empty());
            let joined = self.plan_unit(level, unit, order, limit)?;
            let late = late.into_iter().map(|(condition, _)| condition).collect();
            Joined {
                node: self.kept(joined.node, late)?,
                ..joined
            }
        } else {
            self.order_joins(level, units, (between, late), fixed_order, (order, limit))?
        };
        joined.node = filter(joined.node, constants);
        Ok(joined)
    }

    /// ON of an outer join with a query or a join, and what `of_left` asks of the integers that it equates: these have no index to be
    /// looked up in, but can be planned for those.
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

    /// A source, or an outer join.
    fn plan_unit(
        &mut self,
        level: usize,
        unit: Unit,
        order: &WantedOrder,
        limit: Option<u64>,
    ) -> Result<Joined> {
        match unit.tree {
            _ if !unit.distinct.is_empty() => self.plan_distinct(level, unit),
            FromTree::Source(source) => self.plan_source(level, source, unit.conditions, order, limit),
            FromTree::Join {
                kind: JoinKind::Inner,
                ..
            } => Err(Error::bug("inner joins that did not come apart")),
            FromTree::Join {
                kind,
                left,
                right,
                on,
                ..
            } => {
                let (left_set, right_set) = (mask(&left), mask(&right));
                // WHERE on the left side alone may go below the join.
                let (below, above): (Vec<_>, Vec<_>) = unit
                    .conditions
                    .into_iter()
                    .partition(|c| self.sources_of(level, c) & !left_set == 0);
                let on = self.with_carried(level, on, &below, &right);
                let (conditions, on): (Vec<_>, Vec<_>) = on.into_iter().partition(|c| {
                    let set = self.sources_of(level, c);
                    set != 0 && set & !right_set == 0
                });
                let right = Unit {
                    conditions,
                    ..Unit::of(*right)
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
                // Each row of the left side comes at least once; or else there is no telling how many it takes.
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
                sieve::sink(&mut node);
                Ok(Joined {
                    node: self.kept(node, above)?,
                    ordered: outer.ordered,
                })
            }
        }
    }
}
