//! Binds recursive CTEs (WITH RECURSIVE), in which the recursive members read the rows of the previous
//! iteration.

use std::sync::Arc;

use ilmenite_parser::sql::{
    JoinKind, NamedTable, Query, QueryBody, SetOp, SetOperation, TableRef, Walk, walk_relations,
};
use ilmenite_plan::{
    Node, NodeKind, QueryPlan, RecursiveCtePlan, ResultColumn, SubqueryPlan, SubqueryResultMode, Union,
};

use super::binder::{Binder, CteDef, same_name};
use super::query::TrailingClauses;
use super::set_operations::converted;
use crate::physical::node_builders::limited;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Comparer, SubqueryId, common_type};
use ilmenite_types::{FieldFlags, FieldType, TypeCode};

/// The anchor query (`seeds`) and the recursive members (`steps`) of a recursive CTE.
struct RecursiveCteParts<'q> {
    seeds: (&'q QueryBody, &'q [SetOperation]),
    steps: &'q [SetOperation],
    distinct: bool,
}

impl Binder<'_> {
    /// Binds a recursive CTE and returns its subquery ID. The caller must have removed later CTEs from the
    /// scope.
    pub(crate) fn recursive(&mut self, cte: &CteDef) -> Result<SubqueryId> {
        let id = SubqueryId(self.subqueries.len());
        self.subqueries.push(None);
        let query = &*cte.query;
        self.enter()?;
        let before = match &query.with {
            Some(with) => self.with(query, with, None)?,
            None => self.ctes.len(),
        };
        let plan = self.recursive_query(cte, id, query)?;
        self.ctes.truncate(before);
        self.leave();
        let levels = self.levels(&plan, id.0 + 1, &[])?;
        self.levels_of_subqueries.insert(id.0, levels);
        self.subqueries[id.0] = Some(SubqueryPlan {
            wanted: SubqueryResultMode::All,
            plan,
            outer: Vec::new(),
            keyed: None,
            volatile: false,
        });
        Ok(id)
    }

    fn recursive_query(&mut self, cte: &CteDef, id: SubqueryId, query: &Query) -> Result<QueryPlan> {
        let tail = self.tail_of(query)?;
        if !tail.order_by.is_empty() {
            let what = "ORDER BY over UNION in recursive Common Table Expression";
            return Err(Error::not_supported_yet(what));
        }
        let RecursiveCteParts {
            seeds,
            steps,
            distinct,
        } = parts(&query.body, &cte.name)?;
        let seeds = match seeds {
            (only, []) => self.body(only, None, TrailingClauses::default())?,
            (first, rest) => self.set_operation(first, rest, None, &TrailingClauses::default())?,
        };
        let mut columns: Vec<ResultColumn> = seeds.columns.to_vec();
        for (at, column) in columns.iter_mut().enumerate() {
            if matches!(column.field_type.tp, TypeCode::Enum | TypeCode::Set) {
                // Widen ENUM and SET to a string type, because the recursive members may produce any string,
                // including members of other ENUM or SET types.
                column.field_type = common_type(&[&column.value(at); 2], "UNION")?.0;
            }
            column.never_null = false;
            let ty = &mut column.field_type;
            ty.flags.set(FieldFlags::NOT_NULL, false);
            if ty.is_integer() {
                // Widen to BIGINT, because the recursive members may exceed the range of the anchor's type.
                ty.tp = TypeCode::LongLong;
            } else if ty.tp == TypeCode::NewDecimal {
                ty.flen = 65;
            }
            if let Some(name) = cte.columns.get(at) {
                column.name.clone_from(name);
            }
        }
        let columns: Arc<[ResultColumn]> = columns.into();
        self.ctes.push(CteDef {
            working: Some((id, columns.clone())),
            ..cte.clone()
        });
        let mut inputs = Vec::with_capacity(steps.len());
        for step in steps {
            let plan = self.body(&step.operand, None, TrailingClauses::default())?;
            if groups(&plan.root) {
                return Err(Error::cte_aggregates(&cte.name));
            }
            if plan.columns.len() != columns.len() {
                return Err(Error::different_column_counts());
            }
            // A cast to an integer type would wrap a value that is out of range. Other numbers therefore
            // reach the executor unconverted (see `RecursiveCtePlan::integers`).
            let mut wanted = columns.to_vec();
            for (wanted, given) in wanted.iter_mut().zip(plan.columns.iter()) {
                if let Some(wider) = type_before_range_check(&wanted.field_type, &given.field_type) {
                    wanted.field_type = wider;
                }
            }
            inputs.push(converted(plan, &wanted));
        }
        self.ctes.pop();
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
            subquery: id.0,
            seeds: converted(seeds, &columns),
            step: Node::new(rows, NodeKind::Union(Box::new(union))),
            distinct: distinct.then(comparers),
            integers: (0..)
                .zip(columns.iter())
                .filter(|(_, column)| column.field_type.is_integer())
                .map(|(at, column)| (at, column.clone()))
                .collect(),
        };
        // The number of iterations is unknown, so assume 10.
        let rows = recursive.seeds.rows * 10.0;
        let mut root = Node::new(rows, NodeKind::Recursive(Box::new(recursive)));
        if let Some(limit) = tail.limit {
            root = limited(root, limit);
        }
        Ok(QueryPlan::of(root, columns.to_vec()))
    }
}

/// Returns the type in which a recursive member's values of type `given` are checked against the range of an
/// integer column. Returns `None` if the column is not an integer or can hold all of those values.
fn type_before_range_check(column: &FieldType, given: &FieldType) -> Option<FieldType> {
    let fits = given.is_integer() && given.is_unsigned() == column.is_unsigned();
    if !column.is_integer() || fits {
        return None;
    }
    Some(match given.tp {
        TypeCode::Float | TypeCode::Double => given.clone(),
        _ => FieldType {
            flen: 65,
            decimal: 0,
            ..FieldType::new(TypeCode::NewDecimal)
        },
    })
}

fn parts<'q>(body: &'q QueryBody, cte: &str) -> Result<RecursiveCteParts<'q>> {
    let (first, rest) = match body {
        QueryBody::Parenthesized(inner) if inner.is_bare() => return parts(&inner.body, cte),
        QueryBody::Compound { first, rest } => (&**first, rest),
        _ => return Err(Error::cte_without_union(cte)),
    };
    let is_step = |part: &&SetOperation| part.op == SetOp::Union && refers_to(&part.operand, cte);
    let (seeds, steps) = rest.split_at(rest.len() - rest.iter().rev().take_while(is_step).count());
    steps
        .iter()
        .rev()
        .try_for_each(|step| check_step(&step.operand, cte))?;
    if steps.is_empty() || refers_to(first, cte) || seeds.iter().any(|seed| refers_to(&seed.operand, cte)) {
        return Err(Error::cte_without_seed(cte));
    }
    Ok(RecursiveCteParts {
        seeds: (first, seeds),
        steps,
        distinct: steps.iter().any(|step| !step.all),
    })
}

/// Checks that a recursive member references the CTE exactly once, directly in its FROM clause, and not on
/// the nullable side of an outer join. Its output then depends on each row of the CTE independently.
fn check_step(step: &QueryBody, cte: &str) -> Result<()> {
    let mut count = 0;
    walk_relations(step, &mut |relation| {
        count += usize::from(is_named(relation, cte));
    });
    let mut body = step;
    while let QueryBody::Parenthesized(query) = body {
        body = &query.body;
    }
    let tables = match body {
        QueryBody::Select(select) => tables_of(&select.from),
        _ => Vec::new(),
    };
    let is_cte = |factor: &TableRef| matches!(factor, TableRef::Named(name) if is_named(name, cte));
    if count != 1 || !tables.iter().any(|(factor, _)| is_cte(factor)) {
        return Err(Error::cte_read_twice(cte));
    }
    match tables
        .iter()
        .any(|(factor, optional)| *optional && is_cte(factor))
    {
        true => Err(Error::cte_is_optional(cte)),
        false => Ok(()),
    }
}

/// Returns the tables in FROM, each with a flag that is true if the table is on the nullable side of an outer
/// join.
fn tables_of(from: &[TableRef]) -> Vec<(&TableRef, bool)> {
    let mut tables = Vec::new();
    let mut open = Vec::from_iter(from.iter().map(|table| (table, false)));
    while let Some((table, optional)) = open.pop() {
        match table {
            TableRef::Join(join) => open.extend([
                (&join.left, optional || join.kind == JoinKind::Right),
                (&join.right, optional || join.kind == JoinKind::Left),
            ]),
            _ => tables.push((table, optional)),
        }
    }
    tables
}

/// Returns whether the query computes aggregates or window functions.
fn groups(node: &Node) -> bool {
    match &node.kind {
        NodeKind::Aggregate(_) | NodeKind::Window(_) => true,
        NodeKind::Filter { input, .. }
        | NodeKind::Project { input, .. }
        | NodeKind::Distinct { input, .. }
        | NodeKind::Sort { input, .. }
        | NodeKind::Limit { input, .. }
        | NodeKind::Cut { input, .. } => groups(input),
        _ => false,
    }
}

/// Returns whether the query references an unqualified table with this name.
pub(crate) fn refers_to(query: &dyn Walk, name: &str) -> bool {
    let mut found = false;
    walk_relations(query, &mut |relation| {
        found |= is_named(relation, name);
    });
    found
}

/// Returns whether `relation` is `name` without a database qualifier.
fn is_named(relation: &NamedTable, name: &str) -> bool {
    relation.name.database.is_none() && same_name(&relation.name.name, name)
}
