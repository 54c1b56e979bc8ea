//! Subquery unnesting: converts EXISTS and IN subqueries to joins.
//!
//! - EXISTS becomes a semi-join, and NOT EXISTS becomes an anti-join.
//! - EXISTS and IN become inner joins if a unique key guarantees at most one match.
//! - Any other IN is treated as EXISTS if it is correlated or there are few outer rows.
//!
//! The subquery must be a SELECT with only tables and predicates. Its bound form is saved as a
//! `FlattenableQuery`. When the outer query is planned, the subquery's tables become sources of the outer
//! block that no name can refer to.

use crate::binder::from::FromTree;
use crate::binder::{Binder, FlattenableQuery, IndexHints, QueryBlock, Source, SourceKind};
use crate::condition::{equal_sides, is_compared_as_itself, is_volatile};
use crate::optimizer_switch::Optimization;
use crate::physical::access::AccessRequest;
use crate::physical::cost;
use crate::safety_limits::work;
use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, Expr, Op, SubqueryUse};
use ilmenite_plan::expr_analysis::is_fixed;
use ilmenite_plan::{EvalRequirements, JoinKind, PrivilegeExtent, ResolvedTable};
use ilmenite_types::FieldFlags;

/// The maximum number of tables in one query block, as in MySQL.
pub(crate) const MAX_SOURCES: usize = 61;

impl FlattenableQuery {
    /// Captures a bound query for conversion to a join. Returns `None` if the query involves more than base
    /// tables, inner joins and simple predicates.
    pub(crate) fn of(
        block: &QueryBlock,
        tree: &FromTree,
        conditions: &[Expr],
        selected: Vec<Expr>,
        is_distinct: bool,
    ) -> Option<Self> {
        let mut exprs: Vec<&Expr> = conditions.iter().chain(selected.first()).collect();
        tree.conditions(&mut exprs);
        if exprs
            .iter()
            .any(|expr| !EvalRequirements::of([*expr]).nothing() || is_volatile(expr))
        {
            return None;
        }
        if block.outer_joins {
            return None;
        }
        let tables = block.sources.iter().map(|source| {
            let table = source.table()?;
            // Do not convert a subquery whose table has hidden columns, which back expression indexes. Those
            // indexes are matched only against a query's own predicates, so they could not be used after the
            // conversion to a join.
            let plain = table.info.columns.len() == source.slots.len() && source.read_for.is_none();
            let named = (
                source.alias.clone(),
                source.database.clone(),
                table.clone(),
                source.hints.clone(),
            );
            plain.then_some(named)
        });
        Some(FlattenableQuery {
            tree: tree.clone(),
            conditions: conditions.to_vec(),
            selected,
            is_distinct,
            tables: tables.collect::<Option<_>>()?,
            owners: (0..block.width)
                .map(|slot| block.owner(slot))
                .collect::<Option<_>>()?,
        })
    }

    /// Returns whether the subquery's predicates select at most one row of its only table through a unique
    /// key.
    fn has_one_row(&self, binder: &Binder<'_>, sources: &[Source]) -> bool {
        let is_given = |column: &usize| {
            self.conditions.iter().any(|condition| {
                equal_sides(condition).any(|(own, other)| {
                    matches!(own.op, Op::Column { slot, .. } if self.owners[slot].1 == *column)
                        && is_compared_as_itself(condition, own)
                        && is_fixed(other)
                })
            })
        };
        matches!(sources, [only] if binder.keys_of_source(only).iter().any(|key| key.iter().all(is_given)))
    }

    /// Returns whether the first selected column is a unique key of the subquery's only table.
    fn selects_key(&self, binder: &Binder<'_>, sources: &[Source]) -> bool {
        let Op::Column { slot, .. } = &self.selected[0].op else {
            return false;
        };
        let column = self.owners[*slot].1;
        sources.len() == 1
            && binder
                .keys_of_source(&sources[0])
                .iter()
                .any(|key| key[..] == [column])
    }
}

impl Binder<'_> {
    /// Converts eligible subquery predicates to joins, removes them from `conditions`, and returns the
    /// extended join tree.
    pub(crate) fn join_subqueries(
        &mut self,
        level: usize,
        mut tree: FromTree,
        conditions: &mut Vec<Expr>,
    ) -> Result<FromTree> {
        // The privileges on a write's tables are checked after this rewrite, and not as the definer of a view.
        let has_views = self.blocks[level]
            .sources
            .iter()
            .any(|source| source.read_for.is_some());
        let is_write = self.changing == Some(level) && !has_views;
        if !(self.blocks[level].groups || is_write) || !self.env.may(Optimization::SemiJoin) {
            return Ok(tree);
        }
        let is_subquery = |condition: &Expr| matches!(condition.op, Op::Subquery { .. });
        if !conditions.iter().any(is_subquery) {
            return Ok(tree);
        }
        let plain: Vec<Expr> = conditions
            .iter()
            .filter(|condition| !is_subquery(condition))
            .cloned()
            .collect();
        for condition in std::mem::take(conditions) {
            let Op::Subquery { id, usage, .. } = &condition.op else {
                conditions.push(condition);
                continue;
            };
            let outer = self.subqueries[id.0]
                .as_ref()
                .map(|subquery| subquery.outer.clone());
            let (Some(joinable), Some(outer)) = (self.joinable.remove(&id.0), outer) else {
                conditions.push(condition);
                continue;
            };
            let sources: Vec<Source> = joinable.tables.iter().map(source_of).collect();
            let is_int = |expr: &Expr| expr.field_type().is_integer();
            // A join keeps a write from streaming its rows. It pays only if it avoids locking the whole subquery.
            let is_worthwhile = !is_write
                || matches!(&condition.args[..], [x] if outer.is_empty() && self.is_asked_seldom(level, x, &plain, id.0)?);
            if !is_worthwhile {
                conditions.push(condition);
                continue;
            }
            let kind = match (usage, &condition.args[..]) {
                (SubqueryUse::Exists { negated: false }, _) if !outer.is_empty() => {
                    match joinable.has_one_row(self, &sources) {
                        true => JoinKind::Inner,
                        false => JoinKind::Semi,
                    }
                }
                (SubqueryUse::Exists { negated: true }, _) if !outer.is_empty() => JoinKind::Anti,
                (SubqueryUse::In { negated: false }, [x])
                    if is_int(x) && is_int(&joinable.selected[0]) && joinable.selects_key(self, &sources) =>
                {
                    JoinKind::Inner
                }
                (SubqueryUse::In { negated }, [x])
                    if self.is_as_exists(level, x, &joinable.selected[0], *negated)
                        && (!outer.is_empty() || self.is_asked_seldom(level, x, &plain, id.0)?) =>
                {
                    if *negated { JoinKind::Anti } else { JoinKind::Semi }
                }
                _ => {
                    conditions.push(condition);
                    continue;
                }
            };
            if self.blocks[level].sources.len() + sources.len() > MAX_SOURCES {
                conditions.push(condition);
                continue;
            }
            let mut moving = SlotRemapper {
                first: self.blocks[level].sources.len(),
                owners: joinable.owners,
                outer: Some(outer),
            };
            let block = &mut self.blocks[level];
            block.sources.extend(sources);
            let mut right = moving.tree(block, joinable.tree);
            let mut on: Vec<Expr> = joinable
                .conditions
                .into_iter()
                .map(|condition| moving.expr(block, condition))
                .collect();
            // Move the subquery's ON predicates up to the new join, because they may reference outer columns
            // that are available only there.
            right.take_conditions(&mut on);
            if let [x] = &condition.args[..] {
                let selected = moving.expr(block, joinable.selected[0].clone());
                on.push(ilmenite_expr::comparison(CmpOp::Eq, x.clone(), selected)?);
            }
            tree = FromTree::Join {
                kind,
                left: Box::new(tree),
                right: Box::new(right),
                on,
                straight: false,
            };
        }
        Ok(tree)
    }

    /// Returns whether `x [NOT] IN (SELECT selected …)` is true exactly when
    /// `[NOT] EXISTS (… AND x = selected)` is true.
    fn is_as_exists(&self, level: usize, x: &Expr, selected: &Expr, negated: bool) -> bool {
        let is_fit = |expr: &Expr| {
            matches!(expr.op, Op::Column { .. })
                && (!negated || expr.field_type().flags.has(FieldFlags::NOT_NULL))
        };
        let block = &self.blocks[level];
        let source = self.sources_of(level, x);
        is_fit(x)
            && is_fit(selected)
            && block.sources[source.trailing_zeros() as usize].table().is_some()
            && (!negated || block.optional & source == 0)
    }

    /// Returns whether, for `x IN (SELECT …)`, so few rows of the table of `x` pass `conditions` that one
    /// lookup for each row is cheaper than running the whole subquery.
    fn is_asked_seldom(&self, level: usize, x: &Expr, conditions: &[Expr], subquery: usize) -> Result<bool> {
        let (rows, whole) = (
            self.rows_that_ask(level, x, conditions)?,
            self.subqueries[subquery].as_ref(),
        );
        // Locks outweigh the overhead of a lookup.
        let lookup = if self.env.locks_all_reads { 1.0 } else { cost::RUN };
        Ok(rows
            .zip(whole)
            .is_some_and(|(rows, whole)| rows * lookup < work(&whole.plan.root)))
    }

    /// Estimates how many rows of the table of `x` satisfy `conditions`. Returns `None` if `x` is not a base
    /// table column.
    pub(crate) fn rows_that_ask(&self, level: usize, x: &Expr, conditions: &[Expr]) -> Result<Option<f64>> {
        let block = &self.blocks[level];
        let source = match x.op {
            Op::Column { slot, .. } => block.owner(slot).map(|(source, _)| source),
            _ => None,
        };
        let Some(source) = source.filter(|source| block.sources[*source].table().is_some()) else {
            return Ok(None);
        };
        let own = conditions
            .iter()
            .filter(|condition| self.sources_of(level, condition) == 1 << source);
        let own: Vec<Expr> = own.cloned().collect();
        Ok(Some(
            self.choose_path(&AccessRequest::alone(level, source, &own))?.rows,
        ))
    }
}

pub(crate) fn source_of(
    (alias, database, table, hints): &(String, Option<String>, ResolvedTable, IndexHints),
) -> Source {
    Source {
        alias: alias.clone(),
        database: database.clone(),
        slots: vec![None; table.info.columns.len()],
        kind: SourceKind::Table(table.clone()),
        hidden: Vec::new(),
        key_slot: None,
        raw_slot: None,
        lock: None,
        hints: hints.clone(),
        readable: PrivilegeExtent::Table,
        view: None,
        read_for: None,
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
