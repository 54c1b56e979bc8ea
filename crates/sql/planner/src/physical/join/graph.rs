//! The join graph: the predicates that connect the inputs of inner joins, and join cardinality estimation.
//!
//! Columns that are transitively equal form an equivalence class. Any two members of a class can serve as a
//! join predicate, even if the query does not compare them directly. If one member equals a constant, all
//! members do.
//!
//! The estimated cardinality of a set of inputs does not depend on the join order, because each class and
//! each other predicate is counted exactly once.

use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, Expr, Op};
use ilmenite_plan::expr_analysis::is_fixed;
use ilmenite_plan::{ColumnBound, Node, ResolvedTable, Slot};
use ilmenite_types::{FieldType, TypeCode};

use super::unit::JoinUnit;
use crate::condition::{branches_of, equal_columns};
use crate::logical::join_tree::FromTree;
use crate::logical::keys::base_keys;
use crate::logical::source::SourceKind;
use crate::physical::Planner;
use crate::physical::access::AccessRequest;
use crate::physical::cost;
use crate::physical::unique_keys::values_of_key;
use crate::safety_limits::work;

/// The largest estimate. Nested joins multiply their estimates, and infinite costs cannot be compared.
const MAX_ESTIMATE: f64 = 1e100;

/// The estimates and unique keys of one join input.
pub(crate) struct JoinInputEstimate {
    /// A bit set of the FROM entries in this join input. It is empty if the input represents a predicate with
    /// a subquery, which join reordering places like a table.
    pub sources: u64,
    /// The estimated number of rows after the input's own filters, and the cost of reading them. For a
    /// subquery predicate, `rows` is the predicate's selectivity.
    pub rows: f64,
    pub cost: f64,
    /// The estimated number of rows before filtering.
    pub whole: f64,
    /// The unique keys of the input, each as a list of slots.
    pub keys: Vec<Vec<Slot>>,
}

impl JoinInputEstimate {
    pub(super) fn of_condition(part: f64) -> JoinInputEstimate {
        JoinInputEstimate {
            sources: 0,
            rows: part,
            cost: 0.0,
            whole: 1.0,
            keys: Vec::new(),
        }
    }

    /// Returns the number of distinct value combinations of `columns`, if they include a unique key.
    fn rows_by<'e>(&self, columns: impl Iterator<Item = &'e Expr> + Clone) -> Option<f64> {
        let has = |slot: &Slot| {
            let mut columns = columns.clone();
            columns.any(|column| matches!(&column.op, Op::Column { slot: s, .. } if s == slot))
        };
        self.keys
            .iter()
            .any(|key| key.iter().all(has))
            .then_some(self.whole)
    }
}

pub(crate) struct JoinGraph {
    pub inputs: Vec<JoinInputEstimate>,
    classes: Vec<EquivalenceClass>,
    others: Vec<ResidualJoinPredicate>,
    /// Correction factors for pairs of inputs that are joined on several correlated columns. Each factor
    /// multiplies the estimate that assumes independent columns.
    tied: Vec<(u64, f64)>,
}

/// An equivalence class: a set of columns that are equal in every row of the join result.
pub(super) struct EquivalenceClass {
    columns: Vec<Expr>,
    /// The equality operator that compares the columns.
    op: Op,
    members: Vec<EquivalenceMember>,
    /// A bit set of the inputs that have a column in this class.
    inputs: u64,
}

/// The column that represents one input in an equivalence class.
#[derive(Clone)]
struct EquivalenceMember {
    column: Expr,
    /// The join input to which the column belongs, as a bit set with one bit.
    input: u64,
    /// The column's estimated number of distinct values, and the fraction of rows in which it is not NULL.
    values: f64,
    not_null: f64,
}

/// A join predicate that is not represented by an equivalence class.
struct ResidualJoinPredicate {
    condition: Expr,
    /// A bit set of the inputs that the predicate references.
    inputs: u64,
    /// If the predicate is an equality between disjoint sets of inputs, the inputs that each operand
    /// references.
    sides: Option<(u64, u64)>,
    /// The predicate's selectivity.
    part: f64,
}

/// Removes the column equalities from `conditions` and groups their columns into equivalence classes.
pub(super) fn classes(conditions: &mut Vec<(Expr, u64)>) -> Vec<EquivalenceClass> {
    let mut classes: Vec<EquivalenceClass> = Vec::new();
    conditions.retain(|(condition, _)| {
        let Some([a, b]) = equal_columns(condition) else {
            return true;
        };
        let mut all = EquivalenceClass {
            columns: vec![a.clone(), b.clone()],
            op: condition.op.clone(),
            members: Vec::new(),
            inputs: 0,
        };
        let joins = |class: &mut EquivalenceClass| {
            class.op == condition.op && class.columns.iter().any(|column| column == a || column == b)
        };
        for class in classes.extract_if(.., joins) {
            let more = class.columns.into_iter();
            let more: Vec<Expr> = more.filter(|column| !all.columns.contains(column)).collect();
            // Keep the columns in order of first appearance.
            all.columns.splice(0..0, more);
        }
        classes.push(all);
        false
    });
    classes
}

impl EquivalenceClass {
    fn equal(&self, a: &Expr, b: &Expr) -> Expr {
        let ty = FieldType::new(TypeCode::LongLong);
        Expr::new(self.op.clone(), vec![a.clone(), b.clone()], ty)
    }

    /// Returns the constant to which one of `conditions` equates a column of this class, if any.
    fn constant(&self, conditions: &[Expr]) -> Option<Expr> {
        conditions.iter().find_map(|condition| {
            let [a, b] = &condition.args[..] else { return None };
            let (column, value) = if is_fixed(b) { (a, b) } else { (b, a) };
            let is_it = condition.op == self.op && is_fixed(value) && self.columns.contains(column);
            is_it.then(|| value.clone())
        })
    }

    /// Returns the members of the class that belong to the given set of inputs. There is at most one member
    /// for each input.
    fn of(&self, inputs: u64) -> impl Iterator<Item = &EquivalenceMember> {
        self.members
            .iter()
            .filter(move |member| member.input & inputs != 0)
    }

    fn is_between(&self, left: u64, right: u64) -> bool {
        self.inputs & left != 0 && self.inputs & right != 0
    }
}

impl Planner<'_> {
    /// Propagates equalities: adds to each join input the predicates that the equivalence classes imply for
    /// its own columns. A class that equals a constant is removed, because it is no longer needed as a join
    /// predicate.
    pub(super) fn spread(&self, classes: &mut Vec<EquivalenceClass>, units: &mut [JoinUnit]) {
        classes.retain(|class| {
            let constant = units.iter().find_map(|unit| class.constant(&unit.conditions));
            for unit in units.iter_mut() {
                let of_unit = |column: &&Expr| self.block.sources_of(column) & unit.sources != 0;
                let own: Vec<&Expr> = class.columns.iter().filter(of_unit).collect();
                let new: Vec<Expr> = match &constant {
                    Some(value) => own.iter().map(|column| class.equal(column, value)).collect(),
                    None => own.windows(2).map(|pair| class.equal(pair[0], pair[1])).collect(),
                };
                let known = &mut unit.conditions;
                for condition in new {
                    let is_it = |other: &Expr| {
                        let turned = other.args.iter().rev().eq(&condition.args);
                        other.op == condition.op && (turned || other.args == condition.args)
                    };
                    if !known.iter().any(is_it) {
                        known.push(condition);
                    }
                }
            }
            constant.is_none()
        });
    }

    /// Builds the join graph. `others` holds the join predicates that belong to no equivalence class, each
    /// with a bit set of the FROM entries that it references.
    pub(super) fn graph(
        &mut self,
        inputs: Vec<JoinInputEstimate>,
        mut classes: Vec<EquivalenceClass>,
        others: Vec<(Expr, u64)>,
    ) -> JoinGraph {
        for class in &mut classes {
            self.count_values(class, &inputs);
        }
        let mut graph = JoinGraph {
            inputs,
            classes,
            others: Vec::new(),
            tied: Vec::new(),
        };
        for (condition, sources) in others {
            let (sides, part) = self.sides_of(&graph, &condition);
            graph.others.push(ResidualJoinPredicate {
                condition,
                inputs: graph.inputs_of(sources),
                sides,
                part,
            });
        }
        self.find_tied(&mut graph);
        graph
    }

    /// Returns the row and cost estimates for a join input that is a base table or a lateral table. Returns
    /// `None` for any other input, which must be planned before it can be estimated.
    pub(crate) fn input(&self, unit: &JoinUnit) -> Result<Option<JoinInputEstimate>> {
        let (FromTree::Source(at), []) = (&unit.tree, &unit.distinct[..]) else {
            return Ok(None);
        };
        let (at, source) = (*at, &self.block.sources[*at]);
        let (rows, cost, whole) = match &source.kind {
            SourceKind::Table(table) => {
                let choice = self.choose_paths(&AccessRequest::alone(at, &unit.conditions))?;
                (choice.rows, choice.cost, table.rows)
            }
            SourceKind::Lateral { subquery, .. } => {
                let rows = self.rows_of_run(*subquery);
                (rows, rows, rows)
            }
            _ => return Ok(None),
        };
        // Assume at least one row, because default selectivities can reduce the estimate for a small table to
        // almost zero.
        let rows = rows.max(1.0);
        let slots = |key: Vec<usize>| key.into_iter().map(|column| source.slot_of(column)).collect();
        Ok(Some(JoinInputEstimate {
            sources: unit.sources,
            rows,
            cost,
            whole,
            keys: base_keys(self.env, source)
                .into_iter()
                .filter_map(slots)
                .collect(),
        }))
    }

    /// Returns whether the join input is a table whose own predicates select at most one row through a unique
    /// key.
    pub(super) fn has_one_row(&self, unit: &JoinUnit) -> Result<bool> {
        let source = unit.sources.trailing_zeros() as usize;
        if self.block.sources[source].table().is_none() {
            return Ok(false);
        }
        let path = self
            .choose_path(&AccessRequest::alone(source, &unit.conditions))?
            .path;
        Ok(path.is_point() && path.bounds().iter().all(ColumnBound::is_surely_one))
    }

    /// Returns the estimates for a join input that has already been planned.
    pub(super) fn input_of(&self, sources: u64, node: &Node) -> JoinInputEstimate {
        JoinInputEstimate {
            sources,
            rows: node.rows.min(MAX_ESTIMATE),
            cost: work(node).min(MAX_ESTIMATE),
            whole: node.rows.min(MAX_ESTIMATE),
            keys: self.keys_of_rows(node),
        }
    }

    /// Estimates the number of distinct values of each member of the class. A column without statistics is
    /// assumed to have the highest count known for another member, such as the key that it references. If no
    /// count is known, the row count of the smallest input is used, but at least `cost::VALUES`. An assumed
    /// count never exceeds the row count of the column's table.
    fn count_values(&mut self, class: &mut EquivalenceClass, inputs: &[JoinInputEstimate]) {
        let mut found: Vec<(EquivalenceMember, Option<f64>, f64)> = Vec::new();
        for column in &class.columns {
            let sources = self.block.sources_of(column);
            let Some(at) = inputs.iter().position(|input| input.sources & sources != 0) else {
                continue;
            };
            let member = EquivalenceMember {
                column: column.clone(),
                input: 1 << at,
                values: 1.0,
                not_null: self.not_null(column),
            };
            if !found.iter().any(|(other, ..)| other.input == member.input) {
                let whole = self.table_of(column).map_or(inputs[at].whole, |table| table.rows);
                found.push((member, self.values_of(&inputs[at], column), whole));
            }
        }
        let known = found.iter().filter_map(|(_, values, _)| *values).reduce(f64::max);
        let least = found.iter().map(|(_, _, rows)| *rows).reduce(f64::min);
        let most = known
            .or(least.map(|least| least.max(cost::VALUES)))
            .unwrap_or(1.0);
        for (member, values, rows) in found {
            let values = values.unwrap_or(most.min(rows)).max(1.0);
            if let (Op::Column { slot, .. }, Some(_)) = (&member.column.op, known) {
                self.values.push((*slot, values));
            }
            class.inputs |= member.input;
            class.members.push(EquivalenceMember { values, ..member });
        }
    }

    fn table_of(&self, column: &Expr) -> Option<&ResolvedTable> {
        let Op::Column { slot, .. } = &column.op else {
            return None;
        };
        let block = &self.block;
        block.sources[block.owner(*slot)?.0].table()
    }

    /// Returns the number of distinct values in a column of a join input, if statistics or a unique key
    /// provide it.
    fn values_of(&self, input: &JoinInputEstimate, column: &Expr) -> Option<f64> {
        let Op::Column { slot, .. } = &column.op else {
            return None;
        };
        if let Some(values) = self.distinct(std::iter::once(column)) {
            return Some(values);
        }
        let alone = input.keys.iter().any(|key| key[..] == [*slot]);
        values_of_key(self.env, &self.block, column).or(alone.then_some(input.whole))
    }

    /// Records distinct value counts inferred from correlation predicates. A column that is equated with a
    /// unique key of an outer table is assumed to have at most as many values as that table has rows.
    pub(super) fn count_values_around(&mut self, conditions: &[Expr]) {
        for condition in conditions {
            let (Op::CompareInt(CmpOp::Eq) | Op::Compare(CmpOp::Eq, _), [a, b]) =
                (&condition.op, &condition.args[..])
            else {
                continue;
            };
            for (own, other) in [(a, b), (b, a)] {
                let (Op::Column { slot, .. }, Op::Outer { slot: around, .. }) = (&own.op, &other.op) else {
                    continue;
                };
                let rows = self.table_of(own).map_or(f64::INFINITY, |table| table.rows);
                if let Some(values) = self.nesting.outer_values.get(*around).copied().flatten() {
                    self.values.push((*slot, values.min(rows).max(1.0)));
                }
            }
        }
    }

    /// Computes correction factors for pairs of inputs that are joined by several equivalence classes. If the
    /// join columns form a unique key or have multi-column statistics, they may have fewer value combinations
    /// than independent columns would.
    fn find_tied(&self, graph: &mut JoinGraph) {
        for (at, input) in graph.inputs.iter().enumerate() {
            for other in at + 1..graph.inputs.len() {
                let pair = 1 << at | 1 << other;
                let member = |class: &EquivalenceClass, at: usize| class.of(1 << at).next().cloned();
                let of_both = |class| Some([member(class, at)?, member(class, other)?]);
                let both: Vec<[EquivalenceMember; 2]> = graph.classes.iter().filter_map(of_both).collect();
                if both.len() < 2 {
                    continue;
                }
                let apart: f64 = both.iter().map(|[a, b]| a.values.max(b.values)).product();
                let sides = [(0, input), (1, &graph.inputs[other])];
                let together = sides.into_iter().filter_map(|(side, input)| {
                    let columns = both.iter().map(|members| &members[side].column);
                    self.distinct(columns.clone()).or(input.rows_by(columns))
                });
                let times = apart / together.reduce(f64::max).unwrap_or(apart).max(1.0);
                if times > 1.0 {
                    graph.tied.push((pair, times));
                }
            }
        }
    }

    /// Returns the inputs that each operand references, if the predicate is a join equality, and the
    /// predicate's join selectivity.
    fn sides_of(&self, graph: &JoinGraph, condition: &Expr) -> (Option<(u64, u64)>, f64) {
        if matches!(condition.op, Op::Or) {
            // If every branch contains a join equality, the sum of their selectivities is an upper bound for
            // the OR.
            let of_branch = |branch: &Vec<Expr>| {
                let parts = branch.iter().map(|part| self.sides_of(graph, part));
                parts
                    .filter_map(|(sides, part)| sides.map(|_| part))
                    .reduce(f64::min)
            };
            let part: Option<f64> = branches_of(condition).iter().map(of_branch).sum();
            return (None, part.map_or(cost::OTHER, |part| part.min(cost::OTHER)));
        }
        let inputs_of = |expr: &Expr| graph.inputs_of(self.block.sources_of(expr));
        let is_equality = matches!(
            condition.op,
            Op::CompareInt(CmpOp::Eq) | Op::Compare(CmpOp::Eq, _)
        );
        let sides = match &condition.args[..] {
            [a, b] if is_equality => (inputs_of(a), inputs_of(b)),
            _ => (0, 0),
        };
        if sides.0 == 0 || sides.1 == 0 || sides.0 & sides.1 != 0 {
            return (None, cost::selectivity([condition]));
        }
        // An equality of two columns is estimated in the same way as an equivalence class.
        let of_column = |side: &Expr| {
            let at = graph.members(inputs_of(side)).next()?;
            self.values_of(&graph.inputs[at], side)
        };
        if equal_columns(condition).is_some()
            && let Some(known) = condition.args.iter().filter_map(of_column).reduce(f64::max)
        {
            return (Some(sides), 1.0 / known.max(1.0));
        }
        let values = condition.args.iter().map(|side| {
            let inputs = graph.members(inputs_of(side)).map(|at| &graph.inputs[at]);
            let values = inputs.map(|input| self.values_of(input, side).unwrap_or(input.whole));
            values.fold(1.0, f64::max)
        });
        // If the predicate equates a unique key with a scalar subquery, each outer row matches one row, so
        // base the selectivity on the larger of the two distinct counts.
        let of_both = if self.is_key_by_subquery(condition) {
            f64::max
        } else {
            f64::min
        };
        (Some(sides), 1.0 / values.reduce(of_both).unwrap_or(1.0).max(1.0))
    }
}

impl JoinGraph {
    /// Returns a bit set of the join inputs that contain any of the FROM entries in `sources`.
    pub(super) fn inputs_of(&self, sources: u64) -> u64 {
        let inputs = self.inputs.iter().enumerate();
        let read = inputs.filter(|(_, input)| input.sources & sources != 0);
        read.fold(0, |set, (at, _)| set | 1 << at)
    }

    pub(super) fn members(&self, set: u64) -> impl Iterator<Item = usize> {
        // Visit only the set bits, because join enumeration calls this for thousands of pairs of sets.
        let rests = std::iter::successors(Some(set), |rest| Some(rest & rest.wrapping_sub(1)));
        let lowest = rests.map(|rest| rest.trailing_zeros() as usize);
        lowest.take_while(|at| *at < self.inputs.len())
    }

    pub(super) fn sources(&self, set: u64) -> u64 {
        self.members(set)
            .fold(0, |sources, at| sources | self.inputs[at].sources)
    }

    /// Returns the estimated cardinality of the join of the inputs in `set`, which is independent of the join
    /// order.
    pub(super) fn rows(&self, set: u64) -> f64 {
        let mut rows: f64 = self.members(set).map(|at| self.inputs[at].rows).product();
        for class in &self.classes {
            let (mut all, mut least, mut count) = (1.0, f64::INFINITY, 0);
            for member in class.of(set) {
                all *= member.values / member.not_null;
                least = member.values.min(least);
                count += 1;
            }
            if count > 1 {
                rows *= least / all;
            }
        }
        let others = self.others.iter().filter(|other| other.inputs & !set == 0);
        let tied = self.tied.iter().filter(|(pair, _)| pair & !set == 0);
        rows *= others.map(|other| other.part).product::<f64>();
        (rows * tied.map(|(_, times)| times).product::<f64>()).min(MAX_ESTIMATE)
    }

    /// Returns a bit set of the equivalence classes and predicates that connect two sets of inputs, for use
    /// as a cache key. Entries numbered 63 and above share the last bit.
    pub(super) fn ties(&self, left: u64, right: u64) -> u64 {
        let bit = |at: usize| 1 << at.min(63);
        let classes = self.classes.iter().enumerate();
        let classes = classes.filter(|(_, class)| class.is_between(left, right));
        let others = self
            .others
            .iter()
            .enumerate()
            .filter(|(_, other)| other.is_between(left, right));
        let others = others.map(|(at, _)| at + self.classes.len());
        classes
            .map(|(at, _)| at)
            .chain(others)
            .fold(0, |set, at| set | bit(at))
    }

    /// Returns whether an equality connects the two sets of inputs.
    pub(crate) fn are_equal(&self, left: u64, right: u64) -> bool {
        let in_order = |(a, b): (u64, u64)| a & !left == 0 && b & !right == 0;
        let mut classes = self.classes.iter();
        classes.any(|class| class.is_between(left, right))
            || self
                .others
                .iter()
                .filter_map(|other| other.sides)
                .any(|(a, b)| in_order((a, b)) || in_order((b, a)))
    }

    /// Returns the predicates that a join of the two sets of inputs must evaluate.
    pub(crate) fn between(&self, left: u64, right: u64) -> Vec<Expr> {
        let of_classes = self.classes.iter().filter_map(|class| {
            let (left, right) = (class.of(left).next()?, class.of(right).next()?);
            Some(class.equal(&left.column, &right.column))
        });
        let others = self.others.iter().filter(|other| other.is_between(left, right));
        of_classes
            .chain(others.map(|other| other.condition.clone()))
            .collect()
    }
}

impl ResidualJoinPredicate {
    fn is_between(&self, left: u64, right: u64) -> bool {
        self.inputs & !(left | right) == 0 && self.inputs & !left != 0 && self.inputs & !right != 0
    }
}
