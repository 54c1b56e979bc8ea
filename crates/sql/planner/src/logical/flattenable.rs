//! Queries that can be merged into another block, and the mapping of their slots to that block.

use ilmenite_expr::{Expr, Op};
use ilmenite_plan::EvalRequirements;
use ilmenite_plan::expr_analysis::is_fixed;

use super::block::QueryBlock;
use super::join_tree::FromTree;
use super::keys::base_keys;
use super::query::{FlattenableQuery, LogicalQuery};
use super::source::Source;
use crate::condition::{equal_sides, is_compared_as_itself, is_volatile};
use crate::context::PlanEnv;

impl FlattenableQuery {
    /// Captures a derived table whose rows are exactly those of a join of base tables.
    pub(crate) fn of_derived(query: &LogicalQuery) -> Option<Self> {
        let select = query.plain_select().filter(|select| select.order.is_empty())?;
        FlattenableQuery::with_outer_joins(
            &query.block,
            select.tree.as_ref()?,
            &select.conditions,
            select.items.clone(),
        )
    }

    /// Captures a bound query for conversion to a join. Returns `None` if the query involves more than base
    /// tables, inner joins and simple predicates.
    pub(crate) fn of(
        block: &QueryBlock,
        tree: &FromTree,
        conditions: &[Expr],
        selected: Vec<Expr>,
    ) -> Option<Self> {
        FlattenableQuery::with_outer_joins(block, tree, conditions, selected).filter(|_| !block.outer_joins)
    }

    fn with_outer_joins(
        block: &QueryBlock,
        tree: &FromTree,
        conditions: &[Expr],
        selected: Vec<Expr>,
    ) -> Option<Self> {
        let mut exprs: Vec<&Expr> = conditions.iter().chain(selected.first()).collect();
        tree.conditions(&mut exprs);
        if exprs
            .iter()
            .any(|expr| !EvalRequirements::of([*expr]).nothing() || is_volatile(expr))
        {
            return None;
        }
        if block.hints.are_given || block.has_locks() {
            return None;
        }
        let tables = block.sources.iter().map(|source| {
            let table = source.table()?;
            // Do not convert a subquery whose table has hidden columns, which back expression indexes. Those
            // indexes are matched only against a query's own predicates, so they could not be used after the
            // conversion to a join.
            let plain = table.info.columns.len() == source.slots.len() && source.read_for.is_none();
            plain.then(|| Source {
                slots: vec![None; source.slots.len()],
                ..source.clone()
            })
        });
        Some(FlattenableQuery {
            tree: tree.clone(),
            conditions: conditions.to_vec(),
            selected,
            tables: tables.collect::<Option<_>>()?,
            owners: (0..block.width)
                .map(|slot| block.owner(slot))
                .collect::<Option<_>>()?,
        })
    }

    /// Returns whether the subquery's predicates select at most one row of its only table through a unique
    /// key.
    pub(crate) fn has_one_row(&self, env: &PlanEnv<'_>) -> bool {
        let is_given = |column: &usize| {
            self.conditions.iter().any(|condition| {
                equal_sides(condition).any(|(own, other)| {
                    matches!(own.op, Op::Column { slot, .. } if self.owners[slot].1 == *column)
                        && is_compared_as_itself(condition, own)
                        && is_fixed(other)
                })
            })
        };
        matches!(&self.tables[..], [only] if base_keys(env, only).iter().any(|key| key.iter().all(is_given)))
    }

    /// Returns whether the first selected column is a unique key of the subquery's only table.
    pub(crate) fn selects_key(&self, env: &PlanEnv<'_>) -> bool {
        let Op::Column { slot, .. } = &self.selected[0].op else {
            return false;
        };
        let column = self.owners[*slot].1;
        self.tables.len() == 1
            && base_keys(env, &self.tables[0])
                .iter()
                .any(|key| key[..] == [column])
    }
}

/// Remaps the expressions and join tree of a subquery to the slots and sources of the block into which it is
/// merged.
pub(crate) struct SlotRemapper {
    /// The index of the subquery's first table among the FROM entries of the query block into which it is
    /// merged.
    pub first: usize,
    pub owners: Vec<(usize, usize)>,
    /// The replacement expressions for the subquery's outer references. With `None`, they remain outer
    /// references of the destination block.
    pub outer: Option<Vec<Expr>>,
}

impl SlotRemapper {
    pub(crate) fn expr(&mut self, block: &mut QueryBlock, mut expr: Expr) -> Expr {
        match &expr.op {
            Op::Outer { slot, .. } => match &self.outer {
                Some(outer) => outer[*slot].clone(),
                None => expr,
            },
            Op::Column { slot, name } => {
                let (source, column) = self.owners[*slot];
                let slot = block.slot(self.first + source, column);
                let name = name.clone();
                expr.op = Op::Column { slot, name };
                expr
            }
            _ => {
                let args = std::mem::take(&mut expr.args).into_iter();
                expr.args = args.map(|arg| self.expr(block, arg)).collect();
                expr
            }
        }
    }

    pub(crate) fn tree(&mut self, block: &mut QueryBlock, tree: FromTree) -> FromTree {
        match tree {
            FromTree::Source(at) => FromTree::Source(self.first + at),
            FromTree::Join {
                kind,
                left,
                right,
                on,
                straight,
            } => FromTree::Join {
                kind,
                left: Box::new(self.tree(block, *left)),
                right: Box::new(self.tree(block, *right)),
                on: on
                    .into_iter()
                    .map(|condition| self.expr(block, condition))
                    .collect(),
                straight,
            },
        }
    }
}
