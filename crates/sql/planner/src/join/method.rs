//! How two sides are joined: by an index for each left row, by a hash table, or every pair.

use std::sync::Arc;

use super::graph::{Input, classes};
use super::unit::Unit;
use crate::access::{Choice, Request};
use crate::binder::Binder;
use crate::candidates::{Candidate, best_of};
use crate::condition::{equality, walk};
use crate::cost::{hashed, looked_up, paired};
use crate::from::FromTree;
use crate::{Join, JoinKind, JoinMethod, Node, NodeKind, cost};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{CmpOp, Comparer, Expr, Op};

/// Two sides about to be joined.
pub(super) struct Sides {
    pub kind: JoinKind,
    pub left: Node,
    /// The sources of each side.
    pub left_set: u64,
    pub right_set: u64,
    pub on: Vec<Expr>,
    /// Expected of the join.
    pub rows: f64,
}

impl Binder<'_> {
    /// Joins what may have no row for one of the left, or is only to have some or none.
    pub(super) fn outer_join(
        &mut self,
        level: usize,
        kind: JoinKind,
        (left, left_set): (Node, u64),
        right: Unit,
        on: Vec<Expr>,
    ) -> Result<Node> {
        let mut sides = Sides {
            kind,
            left_set,
            right_set: right.sources,
            rows: left.rows,
            left,
            on,
        };
        if self.query_of(level, &right).is_some() {
            return self.by_run(level, sides, right);
        }
        self.check_is_whole(level, &right)?;
        let left = self.input_of(left_set, &sides.left);
        if let Some(input) = self.input(level, &right)? {
            let (rows, cost) = (input.rows, input.cost);
            self.count_rows(level, &mut sides, [left, input]);
            let plain: Vec<Expr> = sides.on.iter().filter(|on| !has_subquery(on)).cloned().collect();
            let choice = self.index_for(level, left_set, &right, &plain)?;
            let sources = |expr: &Expr| self.sources_of(level, expr);
            let are_equal = |on: &Expr| equality(on, left_set, right.sources, sources).is_some();
            let by_rows = match plain.iter().any(are_equal) {
                true => cost + hashed(sides.left.rows, rows),
                false => cost + paired(sides.left.rows, rows),
            };
            let by_index = choice.map(|choice| looked_up(sides.left.rows, choice.cost));
            let hints = &self.blocks[level].hints;
            let is_forced = self.is_forced(level, &right) || hints.by_index & right.sources != 0;
            let may_be = hints.by_hash & (left_set | right.sources) == 0;
            let is_by_index = by_index.is_some_and(|by_index| is_forced || (may_be && by_index <= by_rows));
            let weighed = [(true, by_index), (false, Some(by_rows))].into_iter();
            let weighed = weighed
                .filter(|_| self.env.mode.weighs)
                .filter_map(|(by_index, cost)| {
                    Some(Candidate {
                        way: self.join_in_words(level, by_index, left_set, right.sources),
                        rows: sides.rows,
                        cost: cost?,
                        is_chosen: by_index == is_by_index,
                    })
                });
            let candidates = best_of(weighed.collect());
            if is_by_index {
                return Ok(self.by_index(level, sides, right)?.among(candidates));
            }
            let right = self.plan_unit(level, right, &[], None)?.node;
            return Ok(self.by_rows(level, sides, right).among(candidates));
        }
        // Not only a unit: inner joins may be optional as a whole.
        let sources = right.sources;
        let right = self
            .plan_tree(level, right.tree, right.conditions, &[], None)?
            .node;
        let inputs = [left, self.input_of(sources, &right)];
        self.count_rows(level, &mut sides, inputs);
        Ok(self.by_rows(level, sides, right))
    }

    /// `IndexJoin of a, b with c`, by the sources of each side.
    pub(super) fn join_in_words(&self, level: usize, by_index: bool, left: u64, right: u64) -> String {
        let names = |set: u64| {
            let sources = self.blocks[level].sources.iter().enumerate();
            let within = sources.filter(|(at, _)| set >> at & 1 == 1);
            within
                .map(|(_, source)| &source.alias[..])
                .collect::<Vec<_>>()
                .join(", ")
        };
        match (by_index, right) {
            (_, 0) => format!("a subquery for the rows of {}", names(left)),
            (true, _) => format!("IndexJoin of {} with {}", names(left), names(right)),
            (false, _) => format!("HashJoin of {} with {}", names(left), names(right)),
        }
    }

    /// What is expected of an outer join of the two.
    fn count_rows(&mut self, level: usize, sides: &mut Sides, inputs: [Input; 2]) {
        let both = sides.left_set | sides.right_set;
        let mut on = sides.on.iter().map(|on| (on.clone(), both)).collect();
        let classes = classes(&mut on);
        let graph = self.graph(level, inputs.into(), classes, on);
        let (pairs, left) = (graph.rows(0b11), sides.left.rows);
        sides.rows = match sides.kind {
            JoinKind::Inner => pairs,
            JoinKind::Left => pairs.max(left),
            JoinKind::Semi => pairs.min(left) * cost::OTHER,
            JoinKind::Anti => left - pairs.min(left) * cost::OTHER,
        };
    }

    /// The path by which `unit`, if it is a table, is read for each row of `available`.
    pub(super) fn index_for(
        &self,
        level: usize,
        available: u64,
        unit: &Unit,
        on: &[Expr],
    ) -> Result<Option<Choice>> {
        let FromTree::Source(source) = unit.tree else {
            return Ok(None);
        };
        if self.blocks[level].sources[source].table().is_none() {
            return Ok(None);
        }
        let conditions: Vec<Expr> = unit.conditions.iter().chain(on).cloned().collect();
        let choice = self.choose_path(&Request {
            available,
            ..Request::alone(level, source, &conditions)
        })?;
        let mut exprs = Vec::new();
        choice
            .path
            .bounds()
            .iter()
            .for_each(|bound| bound.exprs(&mut exprs));
        let mut reads_left = false;
        for expr in exprs {
            walk(expr, &mut |node| {
                reads_left |= matches!(node.op, Op::Column { .. })
            });
        }
        Ok(reads_left.then_some(choice))
    }

    fn is_forced(&self, level: usize, unit: &Unit) -> bool {
        match unit.tree {
            FromTree::Source(source) => self.blocks[level].sources[source].hints.only.is_some(),
            FromTree::Join { .. } => false,
        }
    }

    pub(super) fn by_index(&mut self, level: usize, sides: Sides, right: Unit) -> Result<Node> {
        let (later, on): (Vec<Expr>, Vec<Expr>) = sides.on.into_iter().partition(has_subquery);
        let choice = self.index_for(level, sides.left_set, &right, &on)?;
        let (FromTree::Source(source), Some(mut choice)) = (right.tree, choice) else {
            return Err(Error::bug("an index join of what is no table"));
        };
        let (per_row, candidates) = (choice.rows, std::mem::take(&mut choice.candidates));
        let scan = self.table_scan(level, source, choice)?;
        let join = Join {
            kind: sides.kind,
            left: sides.left,
            right: Node::new(per_row, NodeKind::Table(Arc::new(scan))).among(candidates),
            few_wanted: false,
            right_slots: self.blocks[level].slots_of(source),
            method: JoinMethod::Index,
            // The others chose the path.
            conditions: later,
        };
        Ok(Node::new(sides.rows, NodeKind::Join(Box::new(join))))
    }

    /// By what is equal on both sides, or every pair.
    pub(super) fn by_rows(&self, level: usize, sides: Sides, right: Node) -> Node {
        let (mut keys, mut conditions) = (Vec::new(), Vec::new());
        for condition in sides.on {
            let sources = |expr: &Expr| self.sources_of(level, expr);
            let Some((l, r)) = equality(&condition, sides.left_set, sides.right_set, sources) else {
                conditions.push(condition);
                continue;
            };
            let comparer = match &condition.op {
                Op::Compare(CmpOp::Eq, comparer) => comparer.clone(),
                _ => Comparer::Int,
            };
            keys.push((l.clone(), r.clone(), comparer));
        }
        let block = &self.blocks[level];
        let is_right = |slot: &usize| sides.right_set & (1 << block.owners[*slot]) != 0;
        let join = Join {
            kind: sides.kind,
            left: sides.left,
            right,
            few_wanted: false,
            right_slots: (0..block.width).filter(is_right).collect(),
            method: match keys.is_empty() {
                true => JoinMethod::Loop,
                false => JoinMethod::Hash { keys },
            },
            conditions,
        };
        Node::new(sides.rows, NodeKind::Join(Box::new(join)))
    }
}

/// Such a condition needs the whole row, and is not for choosing a path by.
pub(super) fn has_subquery(condition: &Expr) -> bool {
    let mut found = false;
    walk(condition, &mut |node| {
        found |= matches!(node.op, Op::Subquery { .. })
    });
    found
}
