//! Join method selection: index nested loop join, hash join, merge join (see `join::merge_join`) or plain
//! nested loop join.

use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, Comparer, Expr, Op};
use ilmenite_plan::{Candidate, Join, JoinKind, JoinMethod, Node, NodeKind, Slot, UniqueSides};
use ilmenite_types::{Datum, FieldType, TypeCode};

use super::graph::{JoinInputEstimate, classes};
use super::merge_join::compared_column;
use super::unit::JoinUnit;
use crate::condition::{equality, sides_of};
use crate::logical::join_tree::FromTree;
use crate::physical::Planner;
use crate::physical::candidates::best_of;
use crate::physical::cost::{self, hashed, looked_up, paired};

/// The description of a join whose left input is planned and whose method is still to be chosen.
pub(crate) struct PendingJoin {
    pub kind: JoinKind,
    pub left: Node,
    /// Bit sets of the sources on each side of the join.
    pub left_set: u64,
    pub right_set: u64,
    pub on: Vec<Expr>,
    /// The estimated number of output rows.
    pub rows: f64,
    /// Whether the join must preserve the order of the left rows.
    pub keeps_order: bool,
}

impl Planner<'_> {
    /// Plans a left outer join, semi-join or anti-join, and chooses its join method.
    pub(super) fn outer_join(
        &mut self,
        kind: JoinKind,
        (left, left_set): (Node, u64),
        right: JoinUnit,
        on: Vec<Expr>,
        keeps_order: bool,
    ) -> Result<Node> {
        let mut sides = PendingJoin {
            kind,
            left_set,
            right_set: right.sources,
            rows: left.rows,
            left,
            on,
            keeps_order,
        };
        if let Some(subquery) = self.query_of(&right) {
            return Ok(self.by_run(sides, right, subquery));
        }
        if let Some(subquery) = self.derived_by_row(&sides, &right)? {
            return Ok(self.by_run(sides, right, subquery));
        }
        self.check_is_whole(&right)?;
        let left = self.input_of(left_set, &sides.left);
        // Plan the right side now unless it is a single table. The right side may itself be a tree of inner
        // joins.
        let (input, planned) = match self.input(&right)? {
            Some(input) => (input, None),
            None => {
                let (tree, conditions) = (right.tree.clone(), right.conditions.clone());
                let node = self.plan_tree(tree, conditions, &[], None)?.node;
                (self.input_of(right.sources, &node), Some(node))
            }
        };
        let (rows, cost) = (input.rows, input.cost);
        self.count_rows(&mut sides, [left, input]);
        let lookup = self.lookup(left_set, &right, &sides.on, None)?;
        let sources = |expr: &Expr| self.block.sources_of(expr);
        let are_equal = |on: &Expr| equality(on, left_set, right.sources, sources).is_some();
        let by_rows = match sides.on.iter().any(are_equal) {
            true => cost + hashed(sides.left.rows, rows),
            false => cost + paired(sides.left.rows, rows),
        };
        let by_index = lookup
            .as_ref()
            .map(|lookup| looked_up(sides.left.rows, lookup.cost));
        let hints = &self.block.hints;
        let is_forced = self.is_forced(&right) || hints.by_index & right.sources != 0;
        let may_be = hints.by_hash & (left_set | right.sources) == 0;
        let is_by_index = by_index.is_some_and(|by_index| is_forced || (may_be && by_index <= by_rows));
        let weighed = [(true, by_index), (false, Some(by_rows))].into_iter();
        let weighed = weighed
            .filter(|_| self.env.mode.weighs)
            .filter_map(|(by_index, cost)| {
                Some(Candidate {
                    way: self.join_in_words(by_index, left_set, right.sources),
                    rows: sides.rows,
                    cost: cost?,
                    is_chosen: by_index == is_by_index,
                })
            });
        let candidates = best_of(weighed.collect());
        let node = match (lookup.filter(|_| is_by_index), planned) {
            (Some(lookup), _) => self.by_index(sides, lookup)?,
            (None, Some(right)) => self.by_rows(sides, right),
            (None, None) => {
                let right = self.plan_unit(right, &[], None)?.node;
                self.by_rows(sides, right)
            }
        };
        Ok(node.among(candidates))
    }

    /// Describes a join candidate by its method and table aliases, for example `IndexJoin of a, b with c`.
    pub(super) fn join_in_words(&self, by_index: bool, left: u64, right: u64) -> String {
        let names = |set: u64| {
            let sources = self.block.sources.iter().enumerate();
            let within = sources.filter(|(at, _)| set >> at & 1 == 1);
            within
                .map(|(_, source)| &source.alias[..])
                .collect::<Vec<_>>()
                .join(", ")
        };
        match (by_index, right) {
            (_, 0) => format!("subquery filter on the rows of {}", names(left)),
            (true, _) => format!("IndexJoin of {} with {}", names(left), names(right)),
            (false, _) => format!("HashJoin of {} with {}", names(left), names(right)),
        }
    }

    /// Estimates the cardinality of the join according to its kind, and stores it in `sides.rows`.
    fn count_rows(&mut self, sides: &mut PendingJoin, inputs: [JoinInputEstimate; 2]) {
        let both = sides.left_set | sides.right_set;
        let mut on = sides.on.iter().map(|on| (on.clone(), both)).collect();
        let classes = classes(&mut on);
        let graph = self.graph(inputs.into(), classes, on);
        let (pairs, left) = (graph.rows(0b11), sides.left.rows);
        sides.rows = match sides.kind {
            JoinKind::Inner => pairs,
            JoinKind::Left => pairs.max(left),
            JoinKind::Semi => pairs.min(left) * cost::OTHER,
            JoinKind::Anti => left - pairs.min(left) * cost::OTHER,
        };
    }

    fn is_forced(&self, unit: &JoinUnit) -> bool {
        match unit.tree {
            FromTree::Source(source) => self.block.sources[source].hints.only.is_some(),
            FromTree::Join { .. } => false,
        }
    }

    /// Determines the sides on which the join's equalities cover a unique key.
    pub(super) fn unique_sides(&self, sides: &PendingJoin, right: &Node) -> UniqueSides {
        let sources = |expr: &Expr| self.block.sources_of(expr);
        let equated = |on| {
            let (left, right) = equality(on, sides.left_set, sides.right_set, sources)?;
            Some([left, right].map(|side| compared_column(on, side).map(|key| key.slot)))
        };
        let equated: Vec<_> = sides.on.iter().filter_map(equated).collect();
        let is_unique = |node: &Node, side: usize| {
            let is_equated = |slot: &Slot| equated.iter().any(|pair| pair[side] == Some(*slot));
            self.keys_of_rows(node)
                .iter()
                .any(|key| key.iter().all(is_equated))
        };
        UniqueSides {
            left: is_unique(&sides.left, 0),
            right: is_unique(right, 1) || is_one_lookup(right),
        }
    }

    /// Builds a join that uses no index lookups: a merge join or hash join if there are equality predicates,
    /// and a nested loop join otherwise.
    pub(super) fn by_rows(&self, mut sides: PendingJoin, mut right: Node) -> Node {
        let unique = self.unique_sides(&sides, &right);
        let merged = self.merged(&mut sides, &mut right);
        let (mut keys, mut conditions) = (Vec::new(), Vec::new());
        if merged.is_some() {
            conditions = std::mem::take(&mut sides.on);
        }
        for condition in sides.on {
            let sources = |expr: &Expr| self.block.sources_of(expr);
            let Some((l, r)) = equality(&condition, sides.left_set, sides.right_set, sources) else {
                keys.extend(null_safe_keys(
                    &condition,
                    sides.left_set,
                    sides.right_set,
                    sources,
                ));
                conditions.push(condition);
                continue;
            };
            let comparer = match &condition.op {
                Op::Compare(CmpOp::Eq, comparer) => comparer.clone(),
                _ => Comparer::Int,
            };
            keys.push((l.clone(), r.clone(), comparer));
        }
        let block = &self.block;
        let is_right = |slot: &usize| sides.right_set & (1 << block.owners[*slot]) != 0;
        let join = Join {
            kind: sides.kind,
            left: sides.left,
            right,
            returns_rows_early: false,
            unique,
            right_slots: (0..block.width).filter(is_right).collect(),
            method: match merged {
                Some(keys) => JoinMethod::Merge { keys },
                None if keys.is_empty() => JoinMethod::Loop,
                None => JoinMethod::Hash { keys },
            },
            conditions,
        };
        Node::new(sides.rows, NodeKind::Join(Box::new(join)))
    }
}

/// Returns whether a node reads one value of a unique key.
fn is_one_lookup(node: &Node) -> bool {
    let NodeKind::Table(scan) = &node.kind else {
        return false;
    };
    scan.partitions.is_none()
        && scan.path.is_point()
        && scan.path.bounds().iter().all(|bound| bound.points() == Some(1))
}

/// Derives a hash join key from `l <=> r` on columns of similar types, by mapping NULL to a substitute value.
/// The predicate must still be evaluated, to distinguish NULL from a real occurrence of that value.
fn null_safe_keys(
    condition: &Expr,
    left: u64,
    right: u64,
    sources: impl Fn(&Expr) -> u64,
) -> Option<(Expr, Expr, Comparer)> {
    let comparer = match &condition.op {
        Op::Compare(CmpOp::NullSafeEq, comparer) => comparer.clone(),
        Op::CompareInt(CmpOp::NullSafeEq) => Comparer::Int,
        _ => return None,
    };
    let (l, r) = sides_of(condition, left, right, sources)?;
    let (of_l, of_r) = (l.field_type(), r.field_type());
    let is_plain = |ty: &FieldType| ty.is_integer() || ty.tp == TypeCode::NewDecimal;
    let is_text = |ty: &FieldType| matches!(ty.tp, TypeCode::Varchar | TypeCode::VarString);
    let is_column = |side: &Expr| matches!(side.op, Op::Column { .. });
    let of_a_kind = (is_plain(of_l) && is_plain(of_r)) || (is_text(of_l) && is_text(of_r));
    let filled = |side: &Expr| {
        let ty = side.field_type();
        let instead = Expr::constant(Datum::instead_of_null(ty), ty.clone());
        Expr::new(Op::Coalesce, vec![side.clone(), instead], ty.clone())
    };
    (of_a_kind && is_column(l) && is_column(r)).then(|| (filled(l), filled(r), comparer))
}
