//! Plans UNION, EXCEPT, INTERSECT and recursive CTEs.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Comparer, Expr, assigned, coerced, in_encoding_of};
use ilmenite_plan::{Node, NodeKind, QueryPlan, RecursiveCtePlan, ResultColumn, SetKind, SetOp, Union};
use ilmenite_types::TypeCode;

use super::Planner;
use super::node_builders::project;
use crate::logical::query::{LogicalQuery, MAX_QUERY_DEPTH, RecursiveQuery, SetStep, bits_as_number};

impl Planner<'_> {
    pub(super) fn set_operation(
        &mut self,
        branches: Vec<LogicalQuery>,
        steps: &[SetStep],
        columns: &[ResultColumn],
    ) -> Result<Node> {
        let keys = Vec::from_iter(
            columns
                .iter()
                .map(|column| Comparer::for_type(&column.field_type)),
        );
        let (mut branches, mut open) = (branches.into_iter(), Vec::<SetOpSubplan>::new());
        let unpaired = || Error::bug("a set operation is missing an operand");
        for step in steps {
            let rows = match *step {
                SetStep::Branch => {
                    let branch = self.plan_input(branches.next().ok_or_else(unpaired)?)?;
                    SetOpSubplan::of(converted(branch, columns), 1)
                }
                SetStep::Union(all) => {
                    let right = open.pop().ok_or_else(unpaired)?;
                    open.pop().ok_or_else(unpaired)?.union(right, all, &keys)
                }
                SetStep::Operation(kind, all) => {
                    let right = open.pop().ok_or_else(unpaired)?;
                    open.pop()
                        .ok_or_else(unpaired)?
                        .operation(right, kind, all, &keys)?
                }
            };
            open.push(rows);
        }
        Ok(open.pop().ok_or_else(unpaired)?.into_node(&keys))
    }

    pub(super) fn recursive(&mut self, query: RecursiveQuery, columns: &[ResultColumn]) -> Result<Node> {
        let RecursiveQuery {
            id,
            anchor,
            members,
            distinct,
        } = query;
        let seeds = self.plan_input(anchor)?;
        let mut inputs = Vec::with_capacity(members.len());
        for member in members {
            let plan = self.plan_input(member)?;
            inputs.push(converted_with(plan, |at, expr| stored_value(expr, &columns[at])));
        }

        let rows = inputs.iter().map(|input| input.rows).sum();
        let union = Union {
            inputs,
            distinct: 0,
            keys: Vec::new(),
        };
        let comparers = || {
            columns
                .iter()
                .map(|c| Comparer::for_type(&c.field_type))
                .collect()
        };
        let recursive = RecursiveCtePlan {
            subquery: id,
            seeds: converted(seeds, columns),
            step: Node::new(rows, NodeKind::Union(Box::new(union))),
            distinct: distinct.then(comparers),
        };
        // The number of iterations is unknown, so assume 10.
        let rows = recursive.seeds.rows * 10.0;
        Ok(Node::new(rows, NodeKind::Recursive(Box::new(recursive))))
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

/// Returns a branch's plan with each column converted to the result type of the set operation.
fn converted(branch: QueryPlan, columns: &[ResultColumn]) -> Node {
    converted_with(branch, |at, expr| cast_value(expr, &columns[at]))
}

fn cast_value(expr: Expr, column: &ResultColumn) -> Expr {
    let expr = in_encoding_of(expr, &column.field_type);
    match column.field_type.tp {
        TypeCode::Bit => expr,
        _ if column.field_type.is_blob() => coerced(expr, &column.field_type),
        _ => coerced(bits_as_number(expr), &column.field_type),
    }
}

/// Converts a value of a recursive member. A number or time must fit the column's type, as in an INSERT.
fn stored_value(expr: Expr, column: &ResultColumn) -> Expr {
    let ty = &column.field_type;
    match ty.is_string()
        || matches!(
            ty.tp,
            TypeCode::Null | TypeCode::Json | TypeCode::Double | TypeCode::Timestamp
        ) {
        true => cast_value(expr, column),
        false => assigned(expr, ty, &column.name),
    }
}

fn converted_with(branch: QueryPlan, convert: impl Fn(usize, Expr) -> Expr) -> Node {
    let given = branch.columns.iter().enumerate();
    let exprs = Vec::from_iter(given.map(|(at, column)| convert(at, column.value(at))));
    if exprs.iter().all(|expr| expr.args.is_empty()) {
        return branch.root;
    }
    project(branch.root, exprs)
}
