//! Binds complete queries: the WITH clause, the body (a SELECT, a set operation or VALUES), and the trailing
//! ORDER BY, LIMIT and locking clauses.

use ilmenite_parser::sql::{Expr as Ast, Literal, Lock, Query, QueryBody, deep_clone};
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::traversal::levels;
use ilmenite_plan::{Limit, QueryPlan, ResultColumn, SortKey, limit_number};

use super::binder::{Binder, Clause, NamedSelectItem};
use crate::physical::node_builders::{cut, limited, project, sort, sort_key};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, SortOrder};

/// The maximum stack space that binding one query level needs, and the size of the new stack segment that is
/// allocated when less than that remains.
const STACK_LEFT_BYTES: usize = 256 << 10;
const STACK_BYTES: usize = 2 << 20;

/// Predicates and a row limit that the consumer of a query offers for pushdown. The query may ignore them,
/// because the consumer enforces them too.
#[derive(Default, Clone, Copy)]
pub(crate) struct PushdownRequest<'q> {
    /// The predicates, which refer to the query's result columns.
    pub conditions: &'q [Expr],
    /// The maximum number of rows that the consumer reads.
    pub enough: Option<u64>,
}

/// The clauses that follow a query's body: ORDER BY, LIMIT and the locking clause.
#[derive(Default)]
pub(crate) struct TrailingClauses<'q> {
    pub order_by: Vec<(&'q Ast, SortOrder)>,
    pub limit: Option<Limit>,
    pub locks: &'q [Lock],
    pub asked: PushdownRequest<'q>,
}

/// The maximum depth of a plan. It prevents stack overflow, because each operator uses stack space while it
/// pulls rows from its input.
const MAX_LEVELS: usize = 400;

impl Binder<'_> {
    /// Binds a query that is nested in a statement. It may reference the columns of `parent` and of the
    /// blocks that enclose `parent`.
    pub(crate) fn query_under(&mut self, query: &Query, parent: Option<usize>) -> Result<QueryPlan> {
        self.query_for(query, parent, PushdownRequest::default())
    }

    /// Binds a nested query like `query_under`, and pushes the predicates and limit in `asked` into it where
    /// possible.
    pub(crate) fn query_for(
        &mut self,
        query: &Query,
        parent: Option<usize>,
        asked: PushdownRequest<'_>,
    ) -> Result<QueryPlan> {
        let plan = self.whole_query(query, parent, asked)?;
        Ok(settled(plan))
    }

    /// Binds a query that may be the top-level statement.
    pub(crate) fn whole_query(
        &mut self,
        query: &Query,
        parent: Option<usize>,
        asked: PushdownRequest<'_>,
    ) -> Result<QueryPlan> {
        let first_within = self.subqueries.len();
        let ctes = match &query.with {
            Some(with) => Some(self.with(query, with, parent)?),
            None => None,
        };
        // Grow the stack on demand, so that queries can nest as deeply as `enter` allows, regardless of the
        // thread's stack size.
        let plan = with_stack(|| {
            let mut tail = self.tail_of(query)?;
            // Do not push predicates into a query with a LIMIT, because filtering first would change which
            // rows the LIMIT selects.
            if tail.limit.is_none() {
                tail.asked = asked;
            }
            self.body(&query.body, parent, tail)
        });
        if let Some(before) = ctes {
            self.ctes.truncate(before);
        }
        let plan = plan?;
        self.levels(&plan, first_within, &[])?;
        Ok(plan)
    }

    /// Returns the depth of the operator stack needed to execute the plan. It includes the nested subqueries,
    /// whose IDs start at `first_within`, and the subqueries in the plan's outer references. Returns error
    /// 1436 (stack overrun) if the depth exceeds `MAX_LEVELS`. The separate limits on joins, windows and
    /// query nesting are not enough, because a query that approaches all of them is as deep as their product.
    pub(crate) fn levels(&self, plan: &QueryPlan, first_within: usize, outer: &[Expr]) -> Result<usize> {
        let of = |id: usize| self.levels_of_subqueries.get(&id).copied().unwrap_or(0);
        let within = first_within..self.subqueries.len();
        let mut below = within.map(of).max().unwrap_or(0);
        for expr in outer {
            walk(expr, &mut |node| {
                if let ilmenite_expr::Op::Subquery { id, .. } = &node.op {
                    below = below.max(expr.depth() + of(id.0));
                }
            });
        }
        // Take the larger of two depths. The first includes every materialized CTE that the plan scans, even
        // one planned earlier. The second adds `below`, which covers the subqueries and only those CTEs that
        // this plan was the first to reference.
        Some(levels(&plan.root, of).max(levels(&plan.root, |_| 0) + below))
            .filter(|levels| *levels <= MAX_LEVELS)
            .ok_or_else(Error::stack_overrun)
    }

    pub(crate) fn tail_of<'q>(&mut self, query: &'q Query) -> Result<TrailingClauses<'q>> {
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
            locks: &query.locks,
            asked: PushdownRequest::default(),
        })
    }

    /// Binds LIMIT and OFFSET. As in MySQL's grammar, only integer literals, parameters and a stored program's
    /// variables are allowed.
    pub(crate) fn limit(&mut self, count: Option<&Ast>, offset: Option<&Ast>) -> Result<Option<Limit>> {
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

    pub(crate) fn body(
        &mut self,
        body: &QueryBody,
        parent: Option<usize>,
        tail: TrailingClauses<'_>,
    ) -> Result<QueryPlan> {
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
                // A locking clause after the parentheses applies to the query inside them.
                let with_locks = (!tail.locks.is_empty()).then(|| Query {
                    locks: [&query.locks[..], tail.locks].concat(),
                    ..deep_clone(&**query)
                });
                let mut inner = self.whole_query(
                    with_locks.as_ref().unwrap_or(query),
                    parent,
                    PushdownRequest {
                        enough: None,
                        ..tail.asked
                    },
                )?;
                // SQL_CALC_FOUND_ROWS applies to the whole statement, even if it is in parentheses.
                if !inner.calc_found_rows {
                    inner = settled(inner);
                }
                self.leave();
                self.finish_rows(inner, tail)
            }
            QueryBody::Compound { first, rest } => {
                let plan = self.set_operation(first, rest, parent, &tail)?;
                self.finish_rows(plan, tail)
            }
            QueryBody::Values(values) => {
                let plan = self.values(values, parent)?;
                self.finish_rows(plan, tail)
            }
        }
    }

    /// Applies ORDER BY and LIMIT to the result columns of an already planned query.
    fn finish_rows(&mut self, plan: QueryPlan, tail: TrailingClauses<'_>) -> Result<QueryPlan> {
        if tail.order_by.is_empty() && tail.limit.is_none() {
            return Ok(plan);
        }
        let counts = plan.calc_found_rows;
        let QueryPlan {
            mut root, columns, ..
        } = settled(plan);
        let has_limit = tail.limit.is_some();
        // With SQL_CALC_FOUND_ROWS, all rows must be counted, so the consumer of the rows applies the LIMIT.
        let (limit, calc_limit) = if counts {
            (None, tail.limit)
        } else {
            (tail.limit, None)
        };
        if !tail.order_by.is_empty() {
            let width = columns.len();
            let (exprs, keys) = self.order_of_columns(&columns, &tail.order_by)?;
            let extra = exprs.len() > width;
            if extra {
                root = project(root, exprs);
            }
            root = sort(root, keys, limit.clone());
            if extra {
                root = cut(root, width);
            }
        }
        if let Some(limit) = limit {
            root = limited(root, limit);
        }
        Ok(QueryPlan {
            root,
            columns,
            calc_found_rows: counts,
            calc_limit,
            has_limit,
        })
    }

    /// Binds ORDER BY against a query's result columns. Returns a projection of those columns followed by any
    /// extra sort expressions, and the sort keys.
    fn order_of_columns(
        &mut self,
        columns: &[ResultColumn],
        order_by: &[(&Ast, SortOrder)],
    ) -> Result<(Vec<Expr>, Vec<SortKey>)> {
        let mut exprs: Vec<Expr> = columns
            .iter()
            .enumerate()
            .map(|(at, column)| column.value(at))
            .collect();
        let mut keys = Vec::with_capacity(order_by.len());
        for (ast, order) in order_by {
            let expr = match ordinal(ast, columns.len())? {
                Some(at) => exprs[at].clone(),
                None => {
                    let level = self.open_block(None);
                    let names = columns.iter().map(|column| column.name.clone());
                    let selected = names.zip(exprs.iter().cloned());
                    self.blocks[level].selected = selected
                        .map(|(name, expr)| NamedSelectItem {
                            name,
                            expr,
                            is_column: true,
                        })
                        .collect();
                    let built = self.expr(level, Clause::OrderBy, ast);
                    self.close_block()?;
                    built?
                }
            };
            for (key, descending) in order.keys(expr) {
                keys.push(sort_key(&mut exprs, key, descending));
            }
        }
        Ok((exprs, keys))
    }
}

/// Returns the zero-based column position for a positional reference such as `ORDER BY 2`, or `None` for any
/// other expression.
pub(crate) fn ordinal(ast: &Ast, columns: usize) -> Result<Option<usize>> {
    let Ast::Literal(Literal::Number(number)) = ast.without_parentheses() else {
        return Ok(None);
    };
    match number.parse::<usize>() {
        Ok(at) if (1..=columns).contains(&at) => Ok(Some(at - 1)),
        Ok(at) => Err(Error::unknown_column(at, Clause::OrderBy.as_str())),
        Err(_) => Ok(None),
    }
}

/// Prepares a plan for use as a nested query. A LIMIT that was left for the consumer of the rows to apply
/// (`calc_limit`) is moved into the operator tree. SQL_CALC_FOUND_ROWS has no effect on a nested query.
pub(crate) fn settled(mut plan: QueryPlan) -> QueryPlan {
    if let Some(limit) = plan.calc_limit.take() {
        plan.root = limited(plan.root, limit);
    }
    plan.calc_found_rows = false;
    plan
}

/// Runs one level of a recursion, on a new stack segment if the current one is nearly full.
pub(crate) fn with_stack<T>(level: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(STACK_LEFT_BYTES, STACK_BYTES, level)
}
