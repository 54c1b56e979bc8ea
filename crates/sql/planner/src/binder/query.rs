//! Binds complete queries: the WITH clause, the body (a SELECT, a set operation or VALUES), and the trailing
//! ORDER BY, LIMIT and locking clauses.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, SortOrder};
use ilmenite_parser::sql::{ColumnRef, Expr as Ast, Literal, Lock, Query, QueryBody};
use ilmenite_plan::{Limit, limit_number};

use super::expr_format::bare_key;
use super::{Binder, Clause, NamedSelectItem};
use crate::logical::query::{LogicalBody, LogicalQuery};
use crate::logical::traversal::with_stack;

/// The use that a statement makes of a query, as far as it affects the select list.
#[derive(Default, Clone, Copy)]
pub(super) enum QueryUse<'q> {
    #[default]
    Rows,
    /// EXISTS, for which `*` reads no column.
    Existence,
    /// The source of an INSERT, which also returns the columns that ON DUPLICATE KEY UPDATE reads.
    WithColumns(&'q [ColumnRef]),
}

/// The clauses that follow a query's body: ORDER BY, LIMIT and the locking clause.
#[derive(Default)]
pub(super) struct TrailingClauses<'q> {
    pub order_by: Vec<(&'q Ast, SortOrder)>,
    pub limit: Option<Limit>,
    pub locks: Vec<&'q Lock>,
    pub usage: QueryUse<'q>,
}

impl Binder<'_> {
    /// Binds a query. It may reference the columns of `parent` and of the blocks that enclose `parent`.
    pub(super) fn query(
        &mut self,
        query: &Query,
        parent: Option<usize>,
        usage: QueryUse<'_>,
    ) -> Result<LogicalQuery> {
        self.locked_query(query, parent, usage, &[])
    }

    /// Binds a query to which the locking clauses after its parentheses apply too.
    fn locked_query(
        &mut self,
        query: &Query,
        parent: Option<usize>,
        usage: QueryUse<'_>,
        locks: &[&Lock],
    ) -> Result<LogicalQuery> {
        let ctes = self.ctes.len();
        if let Some(with) = &query.with {
            self.with(query, with, parent)?;
        }
        let mut tail = TrailingClauses {
            usage,
            ..self.tail_of(query)?
        };
        tail.locks.extend(locks);
        let bound = with_stack(|| self.body(&query.body, parent, tail));
        self.ctes.truncate(ctes);
        bound
    }

    pub(super) fn tail_of<'q>(&mut self, query: &'q Query) -> Result<TrailingClauses<'q>> {
        let order_by = Vec::from_iter(
            query
                .order_by
                .iter()
                .map(|item| (&item.expr, SortOrder::of(item))),
        );
        let limit = match &query.limit {
            Some(limit) => self.limit(Some(&limit.count), limit.offset.as_ref())?,
            None => None,
        };
        Ok(TrailingClauses {
            order_by,
            limit,
            locks: query.locks.iter().collect(),
            usage: QueryUse::Rows,
        })
    }

    /// Binds LIMIT and OFFSET. As in MySQL's grammar, only integer literals, parameters and a stored program's
    /// variables are allowed.
    pub(super) fn limit(&mut self, count: Option<&Ast>, offset: Option<&Ast>) -> Result<Option<Limit>> {
        if count.is_none() && offset.is_none() {
            return Ok(None);
        }
        let mut one = |ast: &Ast| -> Result<Expr> {
            if let Ast::Column(column) = ast
                && self.env.context.program_variable(None, &column.name)?.is_none()
            {
                return Err(Error::syntax(format!("'{ast}'")));
            }
            let level = self.open_block(None);
            let built = self.expr(level, Clause::Fields, ast);
            self.close_block()?;
            built
        };
        let count = count.map(&mut one).transpose()?;
        let offset = offset.map(&mut one).transpose()?;
        self.env.type_parameters(|types| {
            count
                .iter()
                .chain(&offset)
                .for_each(|rows| types.derive_count(rows))
        });
        let known = |expr: &Option<Expr>, absent: u64| match expr {
            None => Some(absent),
            Some(expr) => {
                let value = match &expr.op {
                    ilmenite_expr::Op::Param(index) => self.env.eval.params().get(*index),
                    _ => expr.const_value(),
                };
                value.and_then(|value| limit_number(value).ok())
            }
        };
        let known_rows = known(&count, u64::MAX)
            .zip(known(&offset, 0))
            .map(|(c, o)| c.saturating_add(o));
        Ok(Some(Limit {
            varies: self.env.mode.keep
                && count
                    .iter()
                    .chain(&offset)
                    .any(|expr| expr.const_value().is_none()),
            count,
            offset,
            known_rows: known_rows.filter(|n| *n != u64::MAX),
        }))
    }

    pub(super) fn body(
        &mut self,
        body: &QueryBody,
        parent: Option<usize>,
        tail: TrailingClauses<'_>,
    ) -> Result<LogicalQuery> {
        match body {
            QueryBody::Select(select) => self.select(select, parent, tail),
            // In `(SELECT …) ORDER BY t.a`, the parentheses have no effect.
            QueryBody::Parenthesized(query)
                if query.is_bare() && matches!(query.body, QueryBody::Select(_)) =>
            {
                self.body(&query.body, parent, tail)
            }
            QueryBody::Parenthesized(query) => {
                // In `(SELECT … LIMIT 1) ORDER BY …`, the inner clauses apply before the outer clauses.
                self.enter()?;
                let usage = if tail.order_by.is_empty() && tail.limit.is_none() {
                    tail.usage
                } else {
                    QueryUse::Rows
                };
                let inner = self.locked_query(query, parent, usage, &tail.locks)?;
                self.leave();
                self.finish_rows(inner, tail)
            }
            QueryBody::Compound { first, rest } => {
                let rows = self.set_operation(first, rest, parent, &tail.locks)?;
                self.finish_rows(rows, tail)
            }
            QueryBody::Values(values) => {
                let rows = self.values(values, parent)?;
                self.finish_rows(rows, tail)
            }
        }
    }

    /// Applies ORDER BY and LIMIT to the result columns of a query.
    fn finish_rows(&mut self, input: LogicalQuery, tail: TrailingClauses<'_>) -> Result<LogicalQuery> {
        if tail.order_by.is_empty() && tail.limit.is_none() {
            return Ok(input);
        }
        let (columns, calc_found_rows) = (input.columns.clone(), input.calc_found_rows);
        let level = self.open_block(None);
        let named = columns.iter().enumerate().map(|(at, column)| NamedSelectItem {
            name: column.name.clone(),
            expr: column.value(at),
            is_column: true,
        });
        self.blocks[level].selected = named.collect();
        let mut order = Vec::with_capacity(tail.order_by.len());
        for (ast, direction) in tail.order_by {
            let key = match ordinal(ast, columns.len())? {
                Some(at) => columns[at].value(at),
                None => self.expr(level, Clause::OrderBy, ast)?,
            };
            order.extend(direction.keys(key));
        }
        let body = LogicalBody::Sorted {
            input: Box::new(input),
            order,
        };
        Ok(LogicalQuery {
            limit: tail.limit,
            calc_found_rows,
            ..LogicalQuery::new(self.close_block()?.bound, body, columns)
        })
    }
}

/// Returns the zero-based column position for a positional reference such as `ORDER BY 2`, or `None` for any
/// other expression.
pub(super) fn ordinal(ast: &Ast, columns: usize) -> Result<Option<usize>> {
    let Ast::Literal(Literal::Number(number)) = bare_key(ast) else {
        return Ok(None);
    };
    match number.parse::<usize>() {
        Ok(at) if (1..=columns).contains(&at) => Ok(Some(at - 1)),
        Ok(at) => Err(Error::unknown_column(at, Clause::OrderBy.as_str())),
        Err(_) => Ok(None),
    }
}
