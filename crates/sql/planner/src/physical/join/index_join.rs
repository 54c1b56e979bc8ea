//! Index nested loop joins. For each outer row, the inner side is read by key lookups. The inner side is a
//! single table, or a chain of inner-joined tables that are looked up one after another.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op, SubqueryUse};
use ilmenite_plan::{Join, JoinKind, JoinMethod, Node, NodeKind, Union, UniqueSides};

use super::method::PendingJoin;
use super::unit::{JoinUnit, flatten};
use crate::condition::{equal_sides, has_subquery};
use crate::logical::join_tree::FromTree;
use crate::logical::keys::base_keys;
use crate::physical::Planner;
use crate::physical::access::{AccessRequest, CostedAccessPath, TableAccessPlan, WantedOrder};

/// The maximum number of tables on the inner side of an index join. No lookup order is searched for more
/// tables.
pub(crate) const MAX_TABLES: usize = 8;

/// The plan for reading the inner side of an index join for one outer row.
pub(crate) struct IndexLookupPlan {
    /// The source index and access paths of each table, in lookup order.
    steps: Vec<(usize, TableAccessPlan)>,
    /// The residual predicates, which are evaluated on the joined rows.
    later: Vec<Expr>,
    pub cost: f64,
    pub rows: f64,
}

impl IndexLookupPlan {
    /// Returns whether the lookup provides the requested order. Point lookups do not, because they are
    /// fetched in batches in arbitrary order.
    pub(super) fn is_ordered(&self) -> bool {
        let mut choices = self.steps.iter().flat_map(|(_, paths)| &paths.choices);
        choices.all(|choice| choice.ordered && !choice.path.is_point())
    }
}

impl Planner<'_> {
    /// Plans how an index join looks up its inner side, `unit`, for each row of the outer tables in
    /// `available`. Returns `None` unless the inner side consists of tables that can all be reached through
    /// keys. `first` optionally gives a required order and the approximate number of rows needed.
    pub(crate) fn lookup(
        &self,
        mut available: u64,
        unit: &JoinUnit,
        on: &[Expr],
        first: Option<(&WantedOrder, u64)>,
    ) -> Result<Option<IndexLookupPlan>> {
        let is_later = |condition: &Expr| has_subquery(condition) && !self.is_key_by_subquery(condition);
        let (later, on): (Vec<Expr>, Vec<Expr>) = on.iter().cloned().partition(is_later);
        let (mut units, mut open) = (Vec::new(), [&unit.conditions[..], &on].concat());
        let is_fixed = flatten(unit.tree.clone(), &mut units, &mut open);
        let table = |unit: &JoinUnit| match unit.tree {
            FromTree::Source(source) => self.block.sources[source].table().map(|_| source),
            FromTree::Join { .. } => None,
        };
        let tables: Option<Vec<usize>> = units.iter().map(table).collect();
        let Some(mut tables) = tables.filter(|tables| !is_fixed && tables.len() <= MAX_TABLES) else {
            return Ok(None);
        };
        let mut lookup = IndexLookupPlan {
            steps: Vec::new(),
            later,
            cost: 0.0,
            rows: 1.0,
        };
        while !tables.is_empty() {
            let is_decided = |source: usize, condition: &Expr| {
                self.block.sources_of(condition) & !(available | 1 << source) == 0
            };
            let mut next = Vec::new();
            for source in tables.iter().copied() {
                let conditions = open.iter().filter(|condition| is_decided(source, condition));
                let conditions: Vec<Expr> = conditions.cloned().collect();
                let request = AccessRequest {
                    available,
                    order: first.map_or(&[], |(order, _)| order),
                    limit: first.map(|(_, rows)| rows),
                    about: first.is_some(),
                    ..AccessRequest::alone(source, &conditions)
                };
                let paths = self.choose_paths(&request)?;
                next.extend(self.reads_others(&paths).then_some((source, paths)));
            }
            let price = |paths: &TableAccessPlan| paths.cost + paths.rows;
            let cheapest = next
                .into_iter()
                .min_by(|(_, a), (_, b)| price(a).total_cmp(&price(b)));
            let Some((source, paths)) = cheapest else {
                return Ok(None);
            };
            open.retain(|condition| !is_decided(source, condition));
            tables.retain(|other| *other != source);
            available |= 1 << source;
            lookup.cost += lookup.rows * paths.cost;
            lookup.rows *= paths.rows;
            lookup.steps.push((source, paths));
        }
        lookup.later.extend(open);
        Ok(Some(lookup))
    }

    fn reads_others(&self, paths: &TableAccessPlan) -> bool {
        let mut values = Vec::new();
        let bounds = paths.choices.iter().flat_map(|choice| choice.path.bounds());
        bounds.for_each(|bound| bound.exprs(&mut values));
        values.into_iter().any(|value| self.block.sources_of(value) != 0)
    }

    /// Returns whether the predicate equates a unique key with a scalar subquery that is correlated to other
    /// tables. An example is `o.id = (SELECT … u.id …)`, which finds each user's newest order. The subquery
    /// can run once for each outer row and supply the lookup key.
    pub(super) fn is_key_by_subquery(&self, condition: &Expr) -> bool {
        let block = &self.block;
        equal_sides(condition).any(|(column, value)| {
            let (Op::Column { slot, .. }, Op::Subquery { id, usage, .. }) = (&column.op, &value.op) else {
                return false;
            };
            let (read, bound) = (self.block.sources_of(value), self.subplans.plans.get(id.0));
            let is_key = |(source, column): (usize, usize)| {
                let keys = base_keys(self.env, &block.sources[source]);
                block.sources[source].table().is_some()
                    && read >> source & 1 == 0
                    && keys.contains(&vec![column])
            };
            *usage == SubqueryUse::Scalar
                && read != 0
                && bound
                    .and_then(Option::as_ref)
                    .is_some_and(|subquery| !subquery.volatile)
                && block.owner(*slot).is_some_and(is_key)
        })
    }

    pub(super) fn by_index(&self, sides: PendingJoin, lookup: IndexLookupPlan) -> Result<Node> {
        let join = |kind, left, right, right_slots, conditions, unique| Join {
            kind,
            left,
            right,
            returns_rows_early: false,
            unique,
            right_slots,
            method: JoinMethod::Index,
            conditions,
        };
        let (mut right, mut slots) = (None::<Node>, Vec::new());
        for (source, paths) in lookup.steps {
            let (table, of_table) = (self.looked_up_by(source, paths)?, self.block.slots_of(source));
            slots.extend_from_slice(&of_table);
            right = Some(match right {
                None => table,
                Some(before) => {
                    let rows = before.rows * table.rows;
                    let joined = join(
                        JoinKind::Inner,
                        before,
                        table,
                        of_table,
                        Vec::new(),
                        UniqueSides::default(),
                    );
                    Node::new(rows, NodeKind::Join(Box::new(joined)))
                }
            });
        }
        let right = right.ok_or_else(|| Error::bug("an index join has no inner table"))?;
        let unique = self.unique_sides(&sides, &right);
        let joined = join(sides.kind, sides.left, right, slots, lookup.later, unique);
        Ok(Node::new(sides.rows, NodeKind::Join(Box::new(joined))))
    }

    fn looked_up_by(&self, source: usize, paths: TableAccessPlan) -> Result<Node> {
        let table = |mut choice: CostedAccessPath| {
            let (rows, candidates) = (choice.rows, std::mem::take(&mut choice.candidates));
            let scan = self.table_scan(source, choice)?;
            Ok(Node::new(rows, NodeKind::Table(Arc::new(scan))).among(candidates))
        };
        let tables = paths.choices.into_iter().map(table).collect::<Result<_>>()?;
        Ok(index_merge(tables, paths.rows))
    }
}

/// Combines scans that return disjoint rows of one table into an index merge. A single scan is returned
/// unchanged.
pub(super) fn index_merge(mut inputs: Vec<Node>, rows: f64) -> Node {
    if inputs.len() == 1 {
        return inputs.remove(0);
    }
    let union = Union {
        inputs,
        distinct: 0,
        keys: Vec::new(),
    };
    Node::new(rows, NodeKind::IndexMerge(Box::new(union)))
}
