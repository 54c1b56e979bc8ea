//! Whole queries: what stands after a query's body (ORDER BY, LIMIT, FOR UPDATE), whether that is a SELECT or one of `sets`.

use sqlparser::ast::{
    Expr as Ast, LimitClause, LockType, NonBlock, ObjectName, OrderByKind, Query, SetExpr, Value,
};

use super::binder::{Binder, Clause, Selected};
use super::inputs::levels;
use super::ops::{cut, limited, project, sort, sort_key};
use super::{Limit, LockMode, LockWait, QueryPlan, SortKey};
use crate::ResultColumn;
use ilmenite_error::{Error, Result};
use ilmenite_expr::Expr;

/// What one query takes of the stack at the most, and what is taken anew when less is left.
const STACK_LEFT_BYTES: usize = 256 << 10;
const STACK_BYTES: usize = 2 << 20;

/// What its reader asks of a query's rows, and sees to itself: the query may go by it, or not.
#[derive(Default, Clone, Copy)]
pub(crate) struct Asked<'q> {
    /// Over its columns.
    pub conditions: &'q [Expr],
    /// No more are read.
    pub enough: Option<u64>,
}

/// What stands after the body of a query.
#[derive(Default)]
pub(crate) struct Tail<'q> {
    pub order_by: Vec<(&'q Ast, bool)>,
    pub limit: Option<Limit>,
    pub lock: Option<LockMode>,
    /// FOR UPDATE OF: only these tables.
    pub lock_of: Vec<&'q ObjectName>,
    pub asked: Asked<'q>,
}

impl Tail<'_> {
    /// Rows that are locked by others will be left out, and others take their place before a LIMIT.
    pub(crate) fn skips_locked(&self) -> bool {
        self.lock.is_some_and(|lock| lock.wait == LockWait::SkipLocked)
    }
}

/// Each operator takes stack while its input is asked for rows.
const MAX_LEVELS: usize = 400;

impl Binder<'_> {
    /// Binds a query that is part of a statement; its columns may also come from the blocks from `parent` outwards.
    pub(crate) fn query_under(&mut self, query: &Query, parent: Option<usize>) -> Result<QueryPlan> {
        self.query_for(query, parent, Asked::default())
    }

    /// As `query_under`, for one who does not need all rows.
    pub(crate) fn query_for(
        &mut self,
        query: &Query,
        parent: Option<usize>,
        asked: Asked<'_>,
    ) -> Result<QueryPlan> {
        let plan = self.whole_query(query, parent, asked)?;
        Ok(self.as_part(plan))
    }

    /// Binds a query that may be the statement.
    pub(crate) fn whole_query(
        &mut self,
        query: &Query,
        parent: Option<usize>,
        asked: Asked<'_>,
    ) -> Result<QueryPlan> {
        if query.fetch.is_some() || query.for_clause.is_some() || query.format_clause.is_some() {
            return Err(Error::not_supported_yet("FETCH and FOR XML"));
        }
        let first_within = self.subqueries.len();
        let ctes = match &query.with {
            Some(with) => Some(self.with(query, with, parent)?),
            None => None,
        };
        // Queries in queries go as deep as `enter` allows, whatever the thread's stack is.
        let plan = stacker::maybe_grow(STACK_LEFT_BYTES, STACK_BYTES, || {
            let mut tail = self.tail_of(query)?;
            // A LIMIT counts the other rows too.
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

    /// How deep who runs the plan goes, with the subqueries from that number on and what it reads of the row around it. The bounds on
    /// joins, windows and queries each hold within one block, and would multiply: 1436.
    pub(crate) fn levels(&self, plan: &QueryPlan, first_within: usize, outer: &[Expr]) -> Result<usize> {
        let of = |id: usize| self.levels_of_subqueries.get(&id).copied().unwrap_or(0);
        let within = first_within..self.subqueries.len();
        let mut below = within.map(of).max().unwrap_or(0);
        for expr in outer {
            crate::condition::walk(expr, &mut |node| {
                if let ilmenite_expr::Op::Subquery { id, .. } = &node.op {
                    below = below.max(expr.depth() + of(id.0));
                }
            });
        }
        // Shared plans that it was the first to name are among those within; others are not.
        Some(levels(&plan.root, of).max(levels(&plan.root, |_| 0) + below))
            .filter(|levels| *levels <= MAX_LEVELS)
            .ok_or_else(Error::stack_overrun)
    }

    pub(crate) fn tail_of<'q>(&mut self, query: &'q Query) -> Result<Tail<'q>> {
        let order_by = match &query.order_by {
            None => Vec::new(),
            Some(order_by) => match &order_by.kind {
                OrderByKind::Expressions(items) => {
                    items.iter().map(|item| (&item.expr, descending(item))).collect()
                }
                OrderByKind::All(_) => return Err(Error::syntax("'ALL'")),
            },
        };
        let limit = match &query.limit_clause {
            None => None,
            Some(LimitClause::LimitOffset {
                limit,
                offset,
                limit_by,
            }) => {
                if !limit_by.is_empty() {
                    return Err(Error::syntax("'BY'"));
                }
                self.limit(limit.as_ref(), offset.as_ref().map(|offset| &offset.value))?
            }
            Some(LimitClause::OffsetCommaLimit { offset, limit }) => self.limit(Some(limit), Some(offset))?,
        };
        // The store knows no shared locks: FOR SHARE takes what FOR UPDATE takes.
        let lock = match &query.locks[..] {
            [] => None,
            [first, rest @ ..] if rest.iter().any(|lock| lock.nonblock != first.nonblock) => {
                return Err(Error::not_supported_yet(
                    "locking clauses that wait in different ways",
                ));
            }
            [first, ..] => Some(LockMode {
                wait: match first.nonblock {
                    Some(NonBlock::Nowait) => LockWait::Nowait,
                    Some(NonBlock::SkipLocked) => LockWait::SkipLocked,
                    None => LockWait::Wait,
                },
                is_for_update: query.locks.iter().any(|lock| lock.lock_type == LockType::Update),
            }),
        };
        let all = query.locks.iter().any(|lock| lock.of.is_none());
        let named = query.locks.iter().filter_map(|lock| lock.of.as_ref());
        Ok(Tail {
            order_by,
            limit,
            lock,
            lock_of: if all { Vec::new() } else { named.collect() },
            asked: Asked::default(),
        })
    }

    /// LIMIT and OFFSET: numbers and parameters only, as in MySQL's grammar.
    pub(crate) fn limit(&mut self, count: Option<&Ast>, offset: Option<&Ast>) -> Result<Option<Limit>> {
        if count.is_none() && offset.is_none() {
            return Ok(None);
        }
        let mut one = |ast: &Ast| -> Result<Expr> {
            let allowed = match ast {
                Ast::Value(value) => match &value.value {
                    Value::Number(digits, _) => digits.to_string().parse::<u64>().is_ok(),
                    Value::Placeholder(_) => true,
                    _ => false,
                },
                _ => false,
            };
            if !allowed {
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
        body: &SetExpr,
        parent: Option<usize>,
        tail: Tail<'_>,
    ) -> Result<QueryPlan> {
        match body {
            SetExpr::Select(select) if tail.lock.is_some() => self.locking_select(select, parent, tail),
            SetExpr::Select(select) => self.select(select, parent, tail),
            // `(SELECT …) ORDER BY t.a`: the parentheses say nothing.
            SetExpr::Query(query) if is_bare(query) && matches!(*query.body, SetExpr::Select(_)) => {
                self.body(&query.body, parent, tail)
            }
            SetExpr::Query(query) => {
                // `(SELECT … LIMIT 1) ORDER BY …`: the inner query is done before what stands outside of it.
                self.enter()?;
                let inner = self.query_for(
                    query,
                    parent,
                    Asked {
                        enough: None,
                        ..tail.asked
                    },
                )?;
                self.leave();
                if tail.lock.is_some() {
                    let what = "locks behind a query's parentheses: none are taken";
                    self.env.warn(Error::not_supported_yet(what));
                }
                self.finish_rows(inner, tail)
            }
            SetExpr::SetOperation { .. } => {
                let plan = self.set_operation(body, parent, &tail)?;
                self.finish_rows(plan, tail)
            }
            SetExpr::Values(values) => {
                let plan = self.values(values, parent)?;
                self.finish_rows(plan, tail)
            }
            _ => Err(Error::not_supported_yet("this statement as a query")),
        }
    }

    /// ORDER BY and LIMIT over the columns of a finished query.
    fn finish_rows(&mut self, plan: QueryPlan, tail: Tail<'_>) -> Result<QueryPlan> {
        if tail.order_by.is_empty() && tail.limit.is_none() {
            return Ok(plan);
        }
        let counts = plan.calc_found_rows;
        let QueryPlan {
            mut root, columns, ..
        } = settled(plan);
        let has_limit = tail.limit.is_some();
        // LIMIT of rows that are all counted is left to who sends them.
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
            lock: None,
            lock_keys: 0..0,
            calc_found_rows: counts,
            calc_limit,
            has_limit,
        })
    }

    /// The columns, with what ORDER BY computes of them after, and the keys.
    fn order_of_columns(
        &mut self,
        columns: &[ResultColumn],
        order_by: &[(&Ast, bool)],
    ) -> Result<(Vec<Expr>, Vec<SortKey>)> {
        let mut exprs: Vec<Expr> = columns
            .iter()
            .enumerate()
            .map(|(at, column)| column.value(at))
            .collect();
        let mut keys = Vec::with_capacity(order_by.len());
        for (ast, descending) in order_by {
            let expr = match ordinal(ast, columns.len())? {
                Some(at) => exprs[at].clone(),
                None => {
                    let level = self.open_block(None);
                    let names = columns.iter().map(|column| column.name.clone());
                    let selected = names.zip(exprs.iter().cloned());
                    self.blocks[level].selected = selected
                        .map(|(name, expr)| Selected {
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
            keys.push(sort_key(&mut exprs, expr, *descending));
        }
        Ok((exprs, keys))
    }
}

/// Nothing stands before its body, or behind it.
pub(crate) fn is_bare(query: &Query) -> bool {
    let has_tail = query.order_by.is_some()
        || query.limit_clause.is_some()
        || query.fetch.is_some()
        || !query.locks.is_empty();
    query.with.is_none() && !has_tail
}

pub(crate) fn descending(item: &sqlparser::ast::OrderByExpr) -> bool {
    matches!(item.options.sort, Some(sqlparser::ast::OrderBySort::Desc))
}

/// A row count as LIMIT takes it.
pub fn limit_number(value: &ilmenite_types::Datum) -> Result<u64> {
    use ilmenite_types::Datum;
    match value {
        Datum::Int(n) => u64::try_from(*n).map_err(|_| Error::wrong_arguments("LIMIT")),
        Datum::UInt(n) => Ok(*n),
        // Drivers send numbers as text.
        Datum::Bytes(text) => std::str::from_utf8(text)
            .ok()
            .and_then(|text| text.trim().parse().ok())
            .ok_or_else(|| Error::wrong_arguments("LIMIT")),
        _ => Err(Error::wrong_arguments("LIMIT")),
    }
}

/// `ORDER BY 2`: the position, from 0.
pub(crate) fn ordinal(ast: &Ast, columns: usize) -> Result<Option<usize>> {
    let value = match ast {
        Ast::Value(value) => value,
        Ast::Nested(inner) => return ordinal(inner, columns),
        _ => return Ok(None),
    };
    let sqlparser::ast::Value::Number(number, _) = &value.value else {
        return Ok(None);
    };
    match number.to_string().parse::<usize>() {
        Ok(at) if (1..=columns).contains(&at) => Ok(Some(at - 1)),
        Ok(at) => Err(Error::unknown_column(at, Clause::OrderBy.as_str())),
        Err(_) => Ok(None),
    }
}

/// The LIMIT that whoever sends the rows would apply, counting on, applied here: nobody counts the rows of a part.
pub(crate) fn settled(mut plan: QueryPlan) -> QueryPlan {
    if let Some(limit) = plan.calc_limit.take() {
        plan.root = limited(plan.root, limit);
    }
    plan.calc_found_rows = false;
    plan
}
