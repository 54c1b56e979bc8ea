//! What ties the inputs of inner joins together, and how many rows that leaves of them.
//!
//! Columns that must all be equal are a class: any two of them join the sides they are on, whether the query says so or not,
//! and a constant that one equals the others equal as well. The rows of a set of inputs do not depend on the order in which
//! they are joined: each class, each further condition counts once.

use super::unit::Unit;
use crate::access::Request;
use crate::binder::{Binder, SourceKind};
use crate::condition::{branches_of, is_fixed};
use crate::from::FromTree;
use crate::guard::work;
use crate::{ColumnBound, Node, Slot, TableUse, cost};
use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, Expr, Op};
use ilmenite_types::{FieldType, TypeCode};

/// What is known of an input.
pub(super) struct Input {
    /// A set of bits; none of a condition.
    pub sources: u64,
    /// Rows that its own conditions leave, and what reading them costs. Of a condition: how much it leaves.
    pub rows: f64,
    pub cost: f64,
    /// Rows without conditions.
    pub whole: f64,
    /// Columns that tell its rows apart.
    pub keys: Vec<Vec<Slot>>,
}

impl Input {
    pub(super) fn of_condition(part: f64) -> Input {
        Input {
            sources: 0,
            rows: part,
            cost: 0.0,
            whole: 1.0,
            keys: Vec::new(),
        }
    }

    /// How many combinations of values these columns have, if a key is among them.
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

pub(super) struct Graph {
    pub inputs: Vec<Input>,
    classes: Vec<Class>,
    others: Vec<Other>,
    /// Two inputs that are tied by several columns which belong together, and how many times as many rows that makes as if each
    /// column were one by itself.
    tied: Vec<(u64, f64)>,
}

/// Columns that are equal in every row of the join.
pub(super) struct Class {
    columns: Vec<Expr>,
    /// How they are compared.
    op: Op,
    members: Vec<Member>,
    /// The bits of their inputs.
    inputs: u64,
}

/// A column of a class, one for each input.
#[derive(Clone)]
struct Member {
    column: Expr,
    /// The input's bit.
    input: u64,
    /// How many values it has, about, and how much of the rows has one.
    values: f64,
    not_null: f64,
}

/// A condition that no class says.
struct Other {
    condition: Expr,
    /// The inputs it reads.
    inputs: u64,
    /// Where it says that something of some inputs equals something of others.
    sides: Option<(u64, u64)>,
    /// How much it leaves.
    part: f64,
}

/// Takes the equalities of columns out of `conditions`.
pub(super) fn classes(conditions: &mut Vec<(Expr, u64)>) -> Vec<Class> {
    let mut classes: Vec<Class> = Vec::new();
    conditions.retain(|(condition, _)| {
        let Some([a, b]) = equal_columns(condition) else {
            return true;
        };
        let mut all = Class {
            columns: vec![a.clone(), b.clone()],
            op: condition.op.clone(),
            members: Vec::new(),
            inputs: 0,
        };
        let joins = |class: &mut Class| {
            class.op == condition.op && class.columns.iter().any(|column| column == a || column == b)
        };
        for class in classes.extract_if(.., joins) {
            let more = class.columns.into_iter();
            let more: Vec<Expr> = more.filter(|column| !all.columns.contains(column)).collect();
            // As they were met.
            all.columns.splice(0..0, more);
        }
        classes.push(all);
        false
    });
    classes
}

/// Both sides of `column = column`, where what equals one of them equals the other.
fn equal_columns(condition: &Expr) -> Option<&[Expr; 2]> {
    if !matches!(
        condition.op,
        Op::CompareInt(CmpOp::Eq) | Op::Compare(CmpOp::Eq, _)
    ) {
        return None;
    }
    let sides: &[Expr; 2] = condition.args[..].try_into().ok()?;
    let columns = sides.iter().all(|side| matches!(side.op, Op::Column { .. }));
    let alike = |a: &FieldType, b: &FieldType| match a.tp {
        TypeCode::NewDecimal | TypeCode::Date | TypeCode::DateTime | TypeCode::Timestamp => a.tp == b.tp,
        _ if a.is_integer() => b.is_integer(),
        _ => a.is_string() && b.is_string() && a.collation == b.collation,
    };
    (columns && alike(sides[0].field_type(), sides[1].field_type())).then_some(sides)
}

impl Class {
    fn equal(&self, a: &Expr, b: &Expr) -> Expr {
        let ty = FieldType::new(TypeCode::LongLong);
        Expr::new(self.op.clone(), vec![a.clone(), b.clone()], ty)
    }

    /// What one of the columns equals, if that is the same in all rows.
    fn constant(&self, conditions: &[Expr]) -> Option<Expr> {
        conditions.iter().find_map(|condition| {
            let [a, b] = &condition.args[..] else { return None };
            let (column, value) = if is_fixed(b) { (a, b) } else { (b, a) };
            let is_it = condition.op == self.op && is_fixed(value) && self.columns.contains(column);
            is_it.then(|| value.clone())
        })
    }

    /// Of those whose inputs are in the set, one for each.
    fn of(&self, inputs: u64) -> impl Iterator<Item = &Member> {
        self.members
            .iter()
            .filter(move |member| member.input & inputs != 0)
    }

    fn is_between(&self, left: u64, right: u64) -> bool {
        self.inputs & left != 0 && self.inputs & right != 0
    }
}

impl Binder<'_> {
    /// Gives each unit what classes say of its columns alone. Classes that have one value tie nothing together any more.
    pub(super) fn spread(&self, level: usize, classes: &mut Vec<Class>, units: &mut [Unit]) {
        classes.retain(|class| {
            let constant = units.iter().find_map(|unit| class.constant(&unit.conditions));
            for unit in units.iter_mut() {
                let of_unit = |column: &&Expr| self.sources_of(level, column) & unit.sources != 0;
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

    /// A query in FROM has no index to be looked up in, but can be planned for the list that an integer of its class is among.
    pub(super) fn carry_lists(&self, level: usize, classes: &[Class], units: &mut [Unit]) {
        let sources = &self.blocks[level].sources;
        let is_query = |at: usize| matches!(sources[at].kind, SourceKind::Derived { .. });
        for class in classes {
            let is_list = |condition: &&Expr| match (&condition.op, &condition.args[..]) {
                (Op::In { negated: false, .. }, [x, items @ ..]) => {
                    x.field_type().is_integer() && class.columns.contains(x) && items.iter().all(is_fixed)
                }
                _ => false,
            };
            for column in &class.columns {
                let source = self.sources_of(level, column);
                let is_own = |unit: &Unit| unit.sources == source;
                let own = units.iter().position(is_own);
                let Some(own) = own.filter(|_| is_query(source.trailing_zeros() as usize)) else {
                    continue;
                };
                let others = units.iter().filter(|unit| unit.sources != source);
                let list = others.flat_map(|unit| &unit.conditions).find(is_list).cloned();
                if let Some(mut list) = list {
                    list.args[0] = column.clone();
                    units[own].conditions.push(list);
                }
            }
        }
    }

    /// `others`: conditions over several inputs, with the sources each reads.
    pub(super) fn graph(
        &mut self,
        level: usize,
        inputs: Vec<Input>,
        mut classes: Vec<Class>,
        others: Vec<(Expr, u64)>,
    ) -> Graph {
        for class in &mut classes {
            self.count_values(level, class, &inputs);
        }
        let mut graph = Graph {
            inputs,
            classes,
            others: Vec::new(),
            tied: Vec::new(),
        };
        for (condition, sources) in others {
            let (sides, part) = self.sides_of(level, &graph, &condition);
            graph.others.push(Other {
                condition,
                inputs: graph.inputs_of(sources),
                sides,
                part,
            });
        }
        self.find_tied(level, &mut graph);
        graph
    }

    /// A table, or one that reads those before it; `None` for what is planned by itself.
    pub(super) fn input(&self, level: usize, unit: &Unit) -> Result<Option<Input>> {
        let (FromTree::Source(at), []) = (&unit.tree, &unit.distinct[..]) else {
            return Ok(None);
        };
        let (at, source) = (*at, &self.blocks[level].sources[*at]);
        let (rows, cost, whole) = match &source.kind {
            SourceKind::Table(table) => {
                let choice = self.choose_paths(&Request::alone(level, at, &unit.conditions))?;
                (choice.rows, choice.cost, table.rows)
            }
            SourceKind::Lateral { subquery, .. } => {
                let rows = self.rows_of_run(*subquery);
                (rows, rows, rows)
            }
            _ => return Ok(None),
        };
        // What is guessed of small tables must not make them nothing.
        let rows = rows.max(1.0);
        let slots = |key: Vec<usize>| key.into_iter().map(|column| source.slot_of(column)).collect();
        Ok(Some(Input {
            sources: unit.sources,
            rows,
            cost,
            whole,
            keys: self
                .keys_of_source(source)
                .into_iter()
                .filter_map(slots)
                .collect(),
        }))
    }

    /// Do its conditions name one row of a table, by a unique key?
    pub(super) fn has_one_row(&self, level: usize, unit: &Unit) -> Result<bool> {
        let source = unit.sources.trailing_zeros() as usize;
        if self.blocks[level].sources[source].table().is_none() {
            return Ok(false);
        }
        let path = self
            .choose_path(&Request::alone(level, source, &unit.conditions))?
            .path;
        Ok(path.is_point() && path.bounds().iter().all(ColumnBound::is_surely_one))
    }

    /// What is planned already.
    pub(super) fn input_of(&self, sources: u64, node: &Node) -> Input {
        Input {
            sources,
            rows: node.rows,
            cost: work(node),
            whole: node.rows,
            keys: self.keys_of_rows(node),
        }
    }

    /// A column of which nothing is known has as many values as the keys it refers to, or as the smallest input has rows, but
    /// no fewer than are guessed of any.
    fn count_values(&mut self, level: usize, class: &mut Class, inputs: &[Input]) {
        let mut found: Vec<(Member, Option<f64>, f64)> = Vec::new();
        for column in &class.columns {
            let sources = self.sources_of(level, column);
            let Some(at) = inputs.iter().position(|input| input.sources & sources != 0) else {
                continue;
            };
            let member = Member {
                column: column.clone(),
                input: 1 << at,
                values: 1.0,
                not_null: self.not_null(level, column),
            };
            if !found.iter().any(|(other, ..)| other.input == member.input) {
                let whole = self
                    .table_of(level, column)
                    .map_or(inputs[at].whole, |table| table.rows);
                found.push((member, self.values_of(level, &inputs[at], column), whole));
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
                self.blocks[level].values.push((*slot, values));
            }
            class.inputs |= member.input;
            class.members.push(Member { values, ..member });
        }
    }

    fn table_of(&self, level: usize, column: &Expr) -> Option<&TableUse> {
        let Op::Column { slot, .. } = &column.op else {
            return None;
        };
        let block = &self.blocks[level];
        block.sources[block.owner(*slot)?.0].table()
    }

    /// How many values something of an input has, where that is known.
    fn values_of(&self, level: usize, input: &Input, column: &Expr) -> Option<f64> {
        let Op::Column { slot, .. } = &column.op else {
            return None;
        };
        if let Some(values) = self.distinct(level, std::iter::once(column)) {
            return Some(values);
        }
        let alone = input.keys.iter().any(|key| key[..] == [*slot]);
        self.values_of_table(level, column)
            .or(alone.then_some(input.whole))
    }

    fn values_of_table(&self, level: usize, column: &Expr) -> Option<f64> {
        let Op::Column { slot, .. } = &column.op else {
            return None;
        };
        let block = &self.blocks[level];
        let (source, at) = block.owner(*slot)?;
        let source = &block.sources[source];
        let rows = source.table()?.rows;
        let keys = self.keys_of_source(source);
        keys.iter().any(|key| key[..] == [at]).then_some(rows)
    }

    /// Columns that equal a key of the rows around this query have as many values as there are such rows, at most.
    pub(super) fn count_values_around(&mut self, level: usize, conditions: &[Expr]) {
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
                let rows = self
                    .table_of(level, own)
                    .map_or(f64::INFINITY, |table| table.rows);
                if let Some(values) = self.values_around(level, *around) {
                    self.blocks[level].values.push((*slot, values.min(rows).max(1.0)));
                }
            }
        }
    }

    /// Finds pairs of inputs that several classes tie: of a key's columns, and of those that statistics know together, there are fewer
    /// combinations than could be.
    fn find_tied(&self, level: usize, graph: &mut Graph) {
        for (at, input) in graph.inputs.iter().enumerate() {
            for other in at + 1..graph.inputs.len() {
                let pair = 1 << at | 1 << other;
                let member = |class: &Class, at: usize| class.of(1 << at).next().cloned();
                let of_both = |class| Some([member(class, at)?, member(class, other)?]);
                let both: Vec<[Member; 2]> = graph.classes.iter().filter_map(of_both).collect();
                if both.len() < 2 {
                    continue;
                }
                let apart: f64 = both.iter().map(|[a, b]| a.values.max(b.values)).product();
                let sides = [(0, input), (1, &graph.inputs[other])];
                let together = sides.into_iter().filter_map(|(side, input)| {
                    let columns = both.iter().map(|members| &members[side].column);
                    self.distinct(level, columns.clone()).or(input.rows_by(columns))
                });
                let times = apart / together.reduce(f64::max).unwrap_or(apart).max(1.0);
                if times > 1.0 {
                    graph.tied.push((pair, times));
                }
            }
        }
    }

    /// The query that a subquery stands in is the one around the block that carries its columns.
    fn values_around(&self, level: usize, slot: Slot) -> Option<f64> {
        let carrier = &self.blocks[self.blocks[level].parent?];
        let column = carrier.outer.get(slot).filter(|_| carrier.carrier)?;
        self.values_of_table(carrier.parent?, column)
    }

    /// Of an equality the inputs of both sides; and how much of all pairs the condition leaves.
    fn sides_of(&self, level: usize, graph: &Graph, condition: &Expr) -> (Option<(u64, u64)>, f64) {
        if matches!(condition.op, Op::Or) {
            // Where each branch has an equality of inputs, no more pairs are left than these leave together.
            let of_branch = |branch: &Vec<Expr>| {
                let parts = branch.iter().map(|part| self.sides_of(level, graph, part));
                parts
                    .filter_map(|(sides, part)| sides.map(|_| part))
                    .reduce(f64::min)
            };
            let part: Option<f64> = branches_of(condition).iter().map(of_branch).sum();
            return (None, part.map_or(cost::OTHER, |part| part.min(cost::OTHER)));
        }
        let inputs_of = |expr: &Expr| graph.inputs_of(self.sources_of(level, expr));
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
        // Two columns count as those of a class do.
        let of_column = |side: &Expr| {
            let at = graph.members(inputs_of(side)).next()?;
            self.values_of(level, &graph.inputs[at], side)
        };
        if equal_columns(condition).is_some()
            && let Some(known) = condition.args.iter().filter_map(of_column).reduce(f64::max)
        {
            return (Some(sides), 1.0 / known.max(1.0));
        }
        let values = condition.args.iter().map(|side| {
            let inputs = graph.members(inputs_of(side)).map(|at| &graph.inputs[at]);
            let values = inputs.map(|input| self.values_of(level, input, side).unwrap_or(input.whole));
            values.fold(1.0, f64::max)
        });
        // By a key each row finds one.
        let of_both = if self.is_key_by_subquery(level, condition) {
            f64::max
        } else {
            f64::min
        };
        (Some(sides), 1.0 / values.reduce(of_both).unwrap_or(1.0).max(1.0))
    }
}

impl Graph {
    /// The inputs that have any of the sources.
    pub(super) fn inputs_of(&self, sources: u64) -> u64 {
        let inputs = self.inputs.iter().enumerate();
        let read = inputs.filter(|(_, input)| input.sources & sources != 0);
        read.fold(0, |set, (at, _)| set | 1 << at)
    }

    pub(super) fn members(&self, set: u64) -> impl Iterator<Item = usize> {
        // From bit to bit: this is asked for each of thousands of pairs of sets.
        let rests = std::iter::successors(Some(set), |rest| Some(rest & rest.wrapping_sub(1)));
        let lowest = rests.map(|rest| rest.trailing_zeros() as usize);
        lowest.take_while(|at| *at < self.inputs.len())
    }

    pub(super) fn sources(&self, set: u64) -> u64 {
        self.members(set)
            .fold(0, |sources, at| sources | self.inputs[at].sources)
    }

    /// Rows of the inputs joined, in whatever order.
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
        rows * others.map(|other| other.part).product::<f64>() * tied.map(|(_, times)| times).product::<f64>()
    }

    /// Which classes and conditions decide about pairs of two sets: bits, the same for all that decide the same. (Those beyond
    /// the width share one.)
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

    /// Is something of one set equal to something of the other?
    pub(super) fn are_equal(&self, left: u64, right: u64) -> bool {
        let in_order = |(a, b): (u64, u64)| a & !left == 0 && b & !right == 0;
        let mut classes = self.classes.iter();
        classes.any(|class| class.is_between(left, right))
            || self
                .others
                .iter()
                .filter_map(|other| other.sides)
                .any(|(a, b)| in_order((a, b)) || in_order((b, a)))
    }

    /// The conditions that joining two sets has to see to.
    pub(super) fn between(&self, left: u64, right: u64) -> Vec<Expr> {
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

impl Other {
    fn is_between(&self, left: u64, right: u64) -> bool {
        self.inputs & !(left | right) == 0 && self.inputs & !left != 0 && self.inputs & !right != 0
    }
}
