//! UNION, EXCEPT, INTERSECT, and VALUES: rows of several branches, whose columns take types that hold what all branches give.

use sqlparser::ast::{SetExpr, SetOperator, SetQuantifier, Values};

use super::binder::{Binder, Clause, MAX_QUERY_DEPTH};
use super::condition::keeps_groups;
use super::ops::project;
use super::query::{Asked, Tail, settled};
use crate::{Node, NodeKind, QueryPlan, ResultColumn, SetKind, SetOp, Union};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Coercibility, Comparer, Expr, Op, coerced, common_type};
use ilmenite_types::{Collation, FieldFlags, FieldType, TypeCode};

/// What a tree of set operations is made of.
enum Part<'q> {
    Branch(&'q SetExpr),
    /// Of the two before it; whether ALL.
    Union(bool),
    Operation(SetKind, bool),
}

/// Set operations that stand in parentheses, and nothing behind them there, are of the whole: its columns hold what all branches
/// give, theirs too.
fn without_parentheses(mut body: &SetExpr) -> &SetExpr {
    while let SetExpr::Query(query) = body
        && matches!(*query.body, SetExpr::SetOperation { .. } | SetExpr::Query(_))
        && query.with.is_none()
        && query.order_by.is_none()
        && query.limit_clause.is_none()
        && query.fetch.is_none()
        && query.locks.is_empty()
        && query.for_clause.is_none()
        && query.format_clause.is_none()
    {
        body = &query.body;
    }
    body
}

/// The tree as a list, operations after what they are of: chains of them are long, and trees as deep.
fn parts(body: &SetExpr) -> Result<Vec<Part<'_>>> {
    let mut parts = Vec::new();
    let mut open = vec![body];
    while let Some(next) = open.pop() {
        let next = without_parentheses(next);
        let SetExpr::SetOperation {
            left,
            op,
            set_quantifier,
            right,
        } = next
        else {
            parts.push(Part::Branch(next));
            continue;
        };
        let all = match set_quantifier {
            SetQuantifier::All => true,
            SetQuantifier::Distinct | SetQuantifier::None => false,
            _ => return Err(Error::syntax("'BY'")),
        };
        parts.push(match op {
            SetOperator::Union => Part::Union(all),
            SetOperator::Except | SetOperator::Minus => Part::Operation(SetKind::Except, all),
            SetOperator::Intersect => Part::Operation(SetKind::Intersect, all),
        });
        open.extend([&**left, &**right]);
    }
    parts.reverse();
    Ok(parts)
}

/// Rows of part of a tree: those of the inputs one after another, the first `distinct` of them without repetition.
struct Rows {
    inputs: Vec<Node>,
    distinct: usize,
    /// How many operations stand over each other in it.
    depth: usize,
}

impl Rows {
    fn of(node: Node, depth: usize) -> Rows {
        Rows {
            inputs: vec![node],
            distinct: 0,
            depth,
        }
    }

    fn operation(self, other: Rows, kind: SetKind, all: bool, keys: &[Comparer]) -> Result<Rows> {
        let depth = self.depth.max(other.depth) + 1;
        // Their operators run within each other.
        if depth > MAX_QUERY_DEPTH {
            return Err(Error::too_deeply_nested());
        }
        let (left, right) = (self.into_node(keys), other.into_node(keys));
        let rows = left.rows;
        let set = SetOp {
            kind,
            all,
            left,
            right,
            keys: keys.to_vec(),
        };
        Ok(Rows::of(Node::new(rows, NodeKind::SetOp(Box::new(set))), depth))
    }

    fn union(mut self, other: Rows, all: bool, keys: &[Comparer]) -> Rows {
        self.depth = self.depth.max(other.depth);
        // Rows that come once in the end need not do so before.
        if !all || other.distinct == 0 {
            self.inputs.extend(other.inputs);
        } else {
            self.inputs.push(other.into_node(keys));
        }
        if !all {
            self.distinct = self.inputs.len();
        }
        self
    }

    fn into_node(mut self, keys: &[Comparer]) -> Node {
        if self.inputs.len() == 1
            && let Some(only) = self.inputs.pop()
        {
            return only;
        }
        let rows = self.inputs.iter().map(|input| input.rows).sum();
        let union = Union {
            inputs: self.inputs,
            distinct: self.distinct,
            keys: keys.to_vec(),
        };
        Node::new(rows, NodeKind::Union(Box::new(union)))
    }
}

impl Binder<'_> {
    pub(crate) fn set_operation(
        &mut self,
        body: &SetExpr,
        parent: Option<usize>,
        tail: &Tail<'_>,
    ) -> Result<QueryPlan> {
        let conditions: Vec<Expr> = tail
            .asked
            .conditions
            .iter()
            .filter(|asked| keeps_groups(asked))
            .cloned()
            .collect();
        let asked = Asked {
            conditions: &conditions,
            enough: None,
        };
        let parts = parts(body)?;
        let mut branches = Vec::with_capacity(parts.len() / 2 + 1);
        let (volatile_before, first_within) = (self.volatile_calls, self.subqueries.len());
        self.enter()?;
        let last = parts.iter().rposition(|part| matches!(part, Part::Branch(_)));
        for (at, part) in parts.iter().enumerate() {
            if let Part::Branch(branch) = part {
                // A lock at the end is the last branch's.
                let own = Tail {
                    asked,
                    lock: tail.lock.filter(|_| Some(at) == last),
                    lock_of: tail.lock_of.clone(),
                    ..Tail::default()
                };
                let plan = self.body(branch, parent, own)?;
                branches.push(if plan.lock.is_some() {
                    self.as_part(plan)
                } else {
                    plan
                });
            }
        }
        let calc_found_rows = branches.first().is_some_and(|first| first.calc_found_rows);
        let columns = common_columns(&branches)?;
        // What has an effect has it for all rows.
        let is_pure = self.volatile_calls == volatile_before && !self.locks_within(first_within);
        let is_all = parts
            .iter()
            .all(|part| matches!(part, Part::Branch(_) | Part::Union(true)));
        if is_pure && is_all && !calc_found_rows && parent.is_none() {
            let written = parts.iter().filter_map(|part| match part {
                Part::Branch(branch) => Some(*branch),
                _ => None,
            });
            for (branch, plan) in written.zip(&mut branches) {
                if let Some(first) = self.first_of_branch((branch, &*plan), &columns, tail)? {
                    *plan = first;
                }
            }
        }
        self.leave();
        let keys: Vec<Comparer> = columns
            .iter()
            .map(|c| Comparer::for_type(&c.field_type))
            .collect();
        let mut inputs = branches.into_iter().map(|branch| converted(branch, &columns));
        let mut open: Vec<Rows> = Vec::new();
        let unpaired = || Error::bug("a set operation without its branches");
        for part in parts {
            let rows = match part {
                Part::Branch(_) => Rows::of(inputs.next().ok_or_else(unpaired)?, 1),
                Part::Union(all) => {
                    let right = open.pop().ok_or_else(unpaired)?;
                    open.pop().ok_or_else(unpaired)?.union(right, all, &keys)
                }
                Part::Operation(kind, all) => {
                    let right = open.pop().ok_or_else(unpaired)?;
                    open.pop()
                        .ok_or_else(unpaired)?
                        .operation(right, kind, all, &keys)?
                }
            };
            open.push(rows);
        }
        let whole = open.pop().ok_or_else(unpaired)?;
        Ok(QueryPlan {
            calc_found_rows,
            ..QueryPlan::of(whole.into_node(&keys), columns)
        })
    }

    pub(crate) fn values(&mut self, values: &Values, parent: Option<usize>) -> Result<QueryPlan> {
        let level = self.open_block(parent);
        let mut rows: Vec<Vec<Expr>> = Vec::with_capacity(values.rows.len());
        for row in &values.rows {
            let exprs = row.iter().map(|ast| self.expr(level, Clause::Fields, ast));
            rows.push(exprs.collect::<Result<_>>()?);
        }
        self.close_block()?;
        let width = rows.first().ok_or_else(|| Error::syntax("'VALUES'"))?.len();
        if let Some(at) = rows.iter().position(|row| row.len() != width) {
            return Err(Error::column_count_mismatch(at + 1));
        }
        let mut columns = Vec::with_capacity(width);
        for at in 0..width {
            let given: Vec<&Expr> = rows.iter().map(|row| &row[at]).collect();
            let (ty, coercibility) = common_type(&given, "VALUES")?;
            columns.push(ResultColumn {
                coercibility,
                never_null: true,
                ..ResultColumn::computed(format!("column_{at}"), ty)
            });
        }
        for row in &mut rows {
            for (expr, column) in row.iter_mut().zip(&mut columns) {
                let given = std::mem::replace(expr, Expr::null());
                *expr = coerced(given, &column.field_type);
                column.never_null &= expr.is_never_null(&|_| None);
            }
        }
        let root = Node::new(rows.len() as f64, NodeKind::Values { rows });
        Ok(QueryPlan::of(root, columns))
    }
}

/// The columns of the whole: called as the first branch calls them.
fn common_columns(branches: &[QueryPlan]) -> Result<Vec<ResultColumn>> {
    let Some(first) = branches.first() else {
        return Err(Error::bug("no branch of a set operation"));
    };
    let width = first.columns.len();
    if branches.iter().any(|branch| branch.columns.len() != width) {
        return Err(Error::different_column_counts());
    }
    let mut columns = Vec::with_capacity(width);
    for at in 0..width {
        let given = branches.iter().map(|branch| branch.columns[at].value(at));
        let mut given: Vec<Expr> = given.collect();
        if !given
            .iter()
            .all(|expr| is_of_bits(expr) || expr.field_type().tp == TypeCode::Null)
        {
            let has_text = given.iter().any(|expr| expr.field_type().is_string());
            let convert = if has_text { bits_as_digits } else { bits_as_number };
            given = given.into_iter().map(convert).collect();
        }
        let (ty, coercibility) = common_type(&given.iter().collect::<Vec<_>>(), "UNION")?;
        // Converting may make NULL of a value.
        let column_has_value = |part: &Expr| matches!(part.op, Op::Column { .. }).then_some(true);
        let never_null = branches.iter().zip(given).all(|(branch, expr)| {
            branch.columns[at].never_null && coerced(expr, &ty).is_never_null(&column_has_value)
        });
        columns.push(ResultColumn {
            coercibility,
            never_null,
            ..ResultColumn::computed(first.columns[at].name.clone(), ty)
        });
    }
    Ok(columns)
}

fn is_of_bits(expr: &Expr) -> bool {
    expr.field_type().tp == TypeCode::Bit
}

/// In a column that has values of other types as well, bits are the number that they mean.
fn bits_as_number(expr: Expr) -> Expr {
    let mut number = FieldType::new(TypeCode::LongLong);
    number.flags.set(FieldFlags::UNSIGNED, true);
    match is_of_bits(&expr) {
        true => coerced(expr, &number),
        false => expr,
    }
}

/// Beside texts the digits of that number are a binary string, so that the whole column is one.
fn bits_as_digits(expr: Expr) -> Expr {
    let mut digits = FieldType::new(TypeCode::VarString);
    (digits.collation, digits.flen) = (Collation::BINARY, 20);
    match is_of_bits(&expr) {
        true => coerced(bits_as_number(expr), &digits).with_coercibility(Coercibility::Implicit),
        false => expr,
    }
}

/// A branch's rows with each column brought to its type in the whole.
pub(crate) fn converted(branch: QueryPlan, columns: &[ResultColumn]) -> Node {
    let branch = settled(branch);
    let given = branch
        .columns
        .iter()
        .enumerate()
        .map(|(at, column)| column.value(at));
    let exprs: Vec<Expr> = given
        .zip(columns)
        .map(|(expr, column)| match column.field_type.tp {
            TypeCode::Bit => expr,
            _ => coerced(bits_as_number(expr), &column.field_type),
        })
        .collect();
    if exprs.iter().all(|expr| expr.args.is_empty()) {
        return branch.root;
    }
    project(branch.root, exprs)
}
