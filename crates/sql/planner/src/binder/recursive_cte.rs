//! Binds recursive CTEs (WITH RECURSIVE), in which the recursive members read the rows of the previous
//! iteration.

use std::ops::ControlFlow;
use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_expr::common_type;
use ilmenite_parser::sql::{
    Expr, JoinKind, NamedTable, Query, QueryBody, SetOp, SetOperation, TableRef, Walk, walk_expressions,
    walk_relations,
};
use ilmenite_plan::ResultColumn;
use ilmenite_types::{FieldFlags, TypeCode};

use super::Binder;
use super::cte::CteDef;
use super::query::TrailingClauses;
use crate::logical::query::{LogicalBody, LogicalQuery, RecursiveQuery};
use crate::logical::source::same_name;

/// The anchor query (`seeds`) and the recursive members (`steps`) of a recursive CTE.
struct RecursiveCteParts<'q> {
    seeds: (&'q QueryBody, &'q [SetOperation]),
    steps: &'q [SetOperation],
    distinct: bool,
}

impl Binder<'_> {
    /// Binds a recursive CTE. The caller must have removed later CTEs from the
    /// scope. Its query may reference the outer row of `parent`.
    pub(super) fn recursive(&mut self, cte: &CteDef, parent: Option<usize>) -> Result<LogicalQuery> {
        let id = self.next_subquery_id();
        let query = &*cte.query;
        self.enter()?;
        let before = match &query.with {
            Some(with) => self.with(query, with, parent)?,
            None => self.ctes.len(),
        };
        let bound = self.recursive_query(cte, id, query, parent)?;
        self.ctes.truncate(before);
        self.leave();
        Ok(bound)
    }

    fn recursive_query(
        &mut self,
        cte: &CteDef,
        id: usize,
        query: &Query,
        parent: Option<usize>,
    ) -> Result<LogicalQuery> {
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
        let mut has_variables = false;
        walk_expressions(seeds.0, &mut |expr| {
            has_variables |= matches!(expr, Expr::UserVariable(_) | Expr::Parameter(_));
            ControlFlow::Continue(())
        });
        let seeds = match seeds {
            (only, []) => self.body(only, parent, TrailingClauses::default())?,
            (first, rest) => self.set_operation(first, rest, parent, &[])?,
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
            if has_variables && ty.tp == TypeCode::NewDecimal {
                // The precision of a variable or parameter is only that of its current value.
                ty.flen = 65;
            }
            if let Some(name) = cte.columns.get(at) {
                column.name.clone_from(name);
            }
        }
        let members = self.members(cte, (id, columns[..].into()), steps, parent)?;
        let body = LogicalBody::Recursive(Box::new(RecursiveQuery {
            id,
            anchor: seeds,
            members,
            distinct,
        }));
        Ok(LogicalQuery {
            limit: tail.limit,
            ..LogicalQuery::of(body, columns.into())
        })
    }

    /// Binds the recursive members, which read the `working` table.
    fn members(
        &mut self,
        cte: &CteDef,
        working: (usize, Arc<[ResultColumn]>),
        steps: &[SetOperation],
        parent: Option<usize>,
    ) -> Result<Vec<LogicalQuery>> {
        let width = working.1.len();
        self.ctes.push(CteDef {
            working: Some(working),
            ..cte.clone()
        });
        let mut members = Vec::with_capacity(steps.len());
        for step in steps {
            let member = self.body(&step.operand, parent, TrailingClauses::default())?;
            if groups(&member) {
                return Err(Error::cte_aggregates(&cte.name));
            }
            if member.columns.len() != width {
                return Err(Error::different_column_counts());
            }
            members.push(member);
        }
        self.ctes.pop();
        Ok(members)
    }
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
fn groups(query: &LogicalQuery) -> bool {
    match &query.body {
        LogicalBody::Select(select) => select.grouped || !select.windows.is_empty(),
        LogicalBody::Sorted { input, .. } => groups(input),
        _ => false,
    }
}

/// Returns whether the query references an unqualified table with this name.
pub(super) fn refers_to(query: &dyn Walk, name: &str) -> bool {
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
