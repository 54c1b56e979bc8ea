//! Plans UNION, EXCEPT, INTERSECT and VALUES. Each result column gets a common type that can hold the values
//! of all branches.

use ilmenite_parser::sql::{self, Expr as Ast, QueryBody, SetOperation};
use ilmenite_plan::{Node, NodeKind, QueryPlan, ResultColumn, SetKind, SetOp, Union};

use super::binder::{Binder, Clause, MAX_QUERY_DEPTH};
use super::condition::keeps_groups;
use super::query::{PushdownRequest, TrailingClauses, settled};
use crate::physical::node_builders::project;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Coercibility, Comparer, Expr, Op, coerced, common_type};
use ilmenite_types::{Collation, FieldFlags, FieldType, TypeCode};

/// One element of a set operation tree in postfix order.
enum SetOpElement<'q> {
    Branch(&'q QueryBody),
    /// The union of the two preceding operands. The flag is true for UNION ALL.
    Union(bool),
    Operation(SetKind, bool),
}

/// Unwraps parenthesized set operations that have no clauses of their own. Their branches then take part in
/// determining the column types of the whole result.
fn without_parentheses(mut body: &QueryBody) -> &QueryBody {
    while let QueryBody::Parenthesized(query) = body
        && matches!(
            query.body,
            QueryBody::Compound { .. } | QueryBody::Parenthesized(_)
        )
        && query.is_bare()
    {
        body = &query.body;
    }
    body
}

/// Appends a chain of set operations to `parts`, in postfix order.
fn flatten<'q>(first: &'q QueryBody, rest: &'q [SetOperation], parts: &mut Vec<SetOpElement<'q>>) {
    match without_parentheses(first) {
        QueryBody::Compound { first, rest } => flatten(first, rest, parts),
        branch => parts.push(SetOpElement::Branch(branch)),
    }
    for SetOperation { op, all, operand } in rest {
        flatten(operand, &[], parts);
        parts.push(match op {
            sql::SetOp::Union => SetOpElement::Union(*all),
            sql::SetOp::Except => SetOpElement::Operation(SetKind::Except, *all),
            sql::SetOp::Intersect => SetOpElement::Operation(SetKind::Intersect, *all),
        });
    }
}

/// The plan for a subtree of set operations: a concatenation of `inputs`, of which the first `distinct` are
/// deduplicated.
struct SetOpSubplan {
    inputs: Vec<Node>,
    distinct: usize,
    /// The nesting depth of the operators in this subtree.
    depth: usize,
}

impl SetOpSubplan {
    fn of(node: Node, depth: usize) -> SetOpSubplan {
        SetOpSubplan {
            inputs: vec![node],
            distinct: 0,
            depth,
        }
    }

    fn operation(
        self,
        other: SetOpSubplan,
        kind: SetKind,
        all: bool,
        keys: &[Comparer],
    ) -> Result<SetOpSubplan> {
        let depth = self.depth.max(other.depth) + 1;
        // Limit the depth, because nested operators execute recursively.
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
        Ok(SetOpSubplan::of(
            Node::new(rows, NodeKind::SetOp(Box::new(set))),
            depth,
        ))
    }

    fn union(mut self, other: SetOpSubplan, all: bool, keys: &[Comparer]) -> SetOpSubplan {
        self.depth = self.depth.max(other.depth);
        // If this union removes duplicates anyway, the right operand does not need its own deduplication.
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
        first: &QueryBody,
        rest: &[SetOperation],
        parent: Option<usize>,
        tail: &TrailingClauses<'_>,
    ) -> Result<QueryPlan> {
        let conditions: Vec<Expr> = tail
            .asked
            .conditions
            .iter()
            .filter(|asked| keeps_groups(asked))
            .cloned()
            .collect();
        let asked = PushdownRequest {
            conditions: &conditions,
            enough: None,
        };
        let mut parts = Vec::new();
        flatten(first, rest, &mut parts);
        let mut branches = Vec::with_capacity(parts.len() / 2 + 1);
        let (volatile_before, locking_before) = (self.volatile_calls, self.env.locking_blocks.get());
        self.enter()?;
        let last = parts
            .iter()
            .rposition(|part| matches!(part, SetOpElement::Branch(_)));
        for (at, part) in parts.iter().enumerate() {
            if let SetOpElement::Branch(branch) = part {
                // A trailing locking clause applies only to the last branch.
                let own = TrailingClauses {
                    asked,
                    locks: if Some(at) == last { tail.locks } else { &[] },
                    ..TrailingClauses::default()
                };
                branches.push(self.body(branch, parent, own)?);
            }
        }
        let calc_found_rows = branches.first().is_some_and(|first| first.calc_found_rows);
        let columns = common_columns(&branches)?;
        // Do not push the LIMIT into branches with volatile calls or locks, because their side effects must
        // apply to all rows.
        let is_pure =
            self.volatile_calls == volatile_before && self.env.locking_blocks.get() == locking_before;
        let is_all = parts
            .iter()
            .all(|part| matches!(part, SetOpElement::Branch(_) | SetOpElement::Union(true)));
        if is_pure && is_all && !calc_found_rows && parent.is_none() {
            let written = parts.iter().filter_map(|part| match part {
                SetOpElement::Branch(branch) => Some(*branch),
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
        let mut open: Vec<SetOpSubplan> = Vec::new();
        let unpaired = || Error::bug("a set operation is missing an operand");
        for part in parts {
            let rows = match part {
                SetOpElement::Branch(_) => SetOpSubplan::of(inputs.next().ok_or_else(unpaired)?, 1),
                SetOpElement::Union(all) => {
                    let right = open.pop().ok_or_else(unpaired)?;
                    open.pop().ok_or_else(unpaired)?.union(right, all, &keys)
                }
                SetOpElement::Operation(kind, all) => {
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

    pub(crate) fn values(&mut self, values: &[Vec<Ast>], parent: Option<usize>) -> Result<QueryPlan> {
        let level = self.open_block(parent);
        let mut rows: Vec<Vec<Expr>> = Vec::with_capacity(values.len());
        for row in values {
            if row.is_empty() || row.contains(&Ast::Default) {
                return Err(Error::syntax(
                    "at an empty row or DEFAULT in VALUES outside INSERT",
                ));
            }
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

/// Returns the result columns of a set operation. They have the names of the first branch and the common
/// types of all branches.
fn common_columns(branches: &[QueryPlan]) -> Result<Vec<ResultColumn>> {
    let Some(first) = branches.first() else {
        return Err(Error::bug("a set operation has no branches"));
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
        // Conversion to the common type may turn a non-NULL value into NULL.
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

/// Converts a BIT value to its unsigned integer value, for a result column that also has values of other
/// types.
fn bits_as_number(expr: Expr) -> Expr {
    let mut number = FieldType::new(TypeCode::LongLong);
    number.flags.set(FieldFlags::UNSIGNED, true);
    match is_of_bits(&expr) {
        true => coerced(expr, &number),
        false => expr,
    }
}

/// Converts a BIT value to its decimal digits as a binary string, for a result column that also has strings.
/// The whole column then becomes a binary string.
fn bits_as_digits(expr: Expr) -> Expr {
    let mut digits = FieldType::new(TypeCode::VarString);
    (digits.collation, digits.flen) = (Collation::BINARY, 20);
    match is_of_bits(&expr) {
        true => coerced(bits_as_number(expr), &digits).with_coercibility(Coercibility::Implicit),
        false => expr,
    }
}

/// Returns a branch's plan with each column converted to the result type of the set operation.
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
