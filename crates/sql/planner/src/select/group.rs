//! Plans GROUP BY and aggregation. It binds the grouping keys, and rewrites the expressions evaluated after
//! grouping to read the aggregate operator's output.

use std::collections::{BTreeMap, BTreeSet};

use ilmenite_parser::sql::Expr as Ast;
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::{Aggregate, Node, expr_text};

use super::clauses::BoundSelect;

use super::rollup::{by_levels, grouping_of, order_of_levels, rolled_up};
use super::select_list::BoundSelectItem;
use crate::binder::{Binder, Clause};
use crate::condition::same_expr;
use crate::query::ordinal;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{AggregateCall, Expr, Op, SqlMode, WindowCall};
use ilmenite_types::FieldFlags;

/// The maximum number of grouping keys with ROLLUP. Each row is copied once for each key, and each copy holds
/// all keys, so the cost is quadratic.
const MAX_ROLLUP_KEYS: usize = 127;

impl Binder<'_> {
    pub(super) fn group_keys(&mut self, level: usize, list: &[Ast]) -> Result<Vec<Expr>> {
        let has_levels = self.blocks[level].rollup;
        if has_levels && list.len() > MAX_ROLLUP_KEYS {
            return Err(Error::too_many_columns());
        }
        let mut keys: Vec<Expr> = Vec::with_capacity(list.len());
        for ast in list {
            let expr = match ordinal(ast, self.blocks[level].selected.len()) {
                Ok(Some(at)) => {
                    let selected = &self.blocks[level].selected[at].expr;
                    self.env.options.count_copies(selected, 1)?;
                    selected.clone()
                }
                Ok(None) => self.expr(level, Clause::GroupBy, ast)?,
                Err(_) => return Err(Error::unknown_column(ast, Clause::GroupBy.as_str())),
            };
            let mut aggregate = false;
            walk(&expr, &mut |node| {
                aggregate |= matches!(node.op, Op::Aggregate { .. } | Op::Window { .. })
            });
            if aggregate {
                return Err(Error::wrong_group_field(ast));
            }
            // With ROLLUP, duplicate keys are retained, because each occurrence adds a level.
            if has_levels || !keys.iter().any(|known| same_expr(known, &expr)) {
                keys.push(expr);
            }
        }
        Ok(keys)
    }

    /// Returns the subqueries that appear in grouping keys or aggregate arguments, and so run before
    /// grouping, with the columns that each references. If such a subquery is also used after grouping, that
    /// use takes the value computed for the group's first row, because one subquery plan cannot read both
    /// input rows and grouped rows.
    fn run_below(&self, keys: &[Expr], calls: &[AggregateCall]) -> BTreeMap<usize, Vec<Expr>> {
        let mut below = BTreeMap::new();
        let in_calls = calls.iter().flat_map(|call| &call.args);
        for expr in keys.iter().chain(in_calls) {
            walk(expr, &mut |node| {
                if let Op::Subquery { id, .. } = &node.op
                    && let Some(Some(subquery)) = self.subqueries.get(id.0)
                {
                    let columns: &mut Vec<Expr> = below.entry(id.0).or_default();
                    for expr in &subquery.outer {
                        walk(expr, &mut |node| {
                            if matches!(node.op, Op::Column { .. }) {
                                columns.push(node.clone());
                            }
                        });
                    }
                }
            });
        }
        below
    }

    /// Adds the aggregate operator on top of `input`, and rewrites the later clauses to read its output.
    /// Returns the new plan and the width of its rows.
    pub(super) fn group(
        &mut self,
        level: usize,
        mut input: Node,
        clauses: &mut BoundSelect,
        mut determined: Vec<bool>,
    ) -> Result<(Node, usize)> {
        let BoundSelect {
            keys,
            items,
            having,
            order,
            windows,
            ..
        } = clauses;
        let calls = std::mem::take(&mut self.blocks[level].aggregates);
        let full = self.mode(SqlMode::ONLY_FULL_GROUP_BY);
        let mut firsts: Vec<Expr> = Vec::new();

        let mut grouped_by = keys.clone();
        if self.blocks[level].rollup {
            // Functional dependencies do not hold with ROLLUP, because keys are replaced with NULL in
            // super-aggregate rows.
            determined.fill(false);
            (input, grouped_by) = rolled_up(input, self.blocks[level].width, keys);
            for item in items.iter_mut().filter(|item| keys.contains(&item.expr)) {
                item.column.field_type.flags.set(FieldFlags::NOT_NULL, false);
            }
        }
        let (key_count, call_count) = (grouped_by.len(), calls.len());
        let below = self.run_below(keys, &calls);
        let mut first_of = |node: &Expr| {
            let known = firsts.iter().position(|known| same_expr(known, node));
            known.unwrap_or_else(|| {
                firsts.push(node.clone());
                firsts.len() - 1
            })
        };
        let mut place = |node: &Expr, number: usize, clause: &str| -> Result<Option<Expr>> {
            let moved = |slot: usize| {
                let column = Expr::column(slot, node.field_type().clone(), &expr_text(node));
                Some(column.with_coercibility(node.coercibility()))
            };
            let may_read = |column: &Expr| match &column.op {
                Op::Column { slot, name } if full && !determined[*slot] => Err(match key_count {
                    0 => Error::mix_of_group_func(number, clause, name),
                    _ => Error::not_in_group_by(number, clause, name),
                }),
                _ => Ok(()),
            };
            if let Some(at) = keys.iter().position(|key| same_expr(key, node)) {
                return Ok(moved(at));
            }
            match &node.op {
                Op::Aggregate { index, .. } => Ok(moved(key_count + index)),
                Op::Grouping => grouping_of(&node.args, keys).map(Some),
                Op::Column { .. } => {
                    may_read(node)?;
                    Ok(moved(key_count + call_count + first_of(node)))
                }
                Op::Subquery { id, .. } if below.contains_key(&id.0) => {
                    below[&id.0].iter().try_for_each(may_read)?;
                    Ok(moved(key_count + call_count + first_of(node)))
                }
                // ANY_VALUE() takes its value from the group's first row.
                _ if node.is_any_value() && reads_rows_only(node) => {
                    Ok(moved(key_count + call_count + first_of(node)))
                }
                _ => Ok(None),
            }
        };
        let mut subqueries = BTreeSet::new();
        for (expr, number, clause) in over_groups(items, having, order, windows) {
            let given = std::mem::replace(expr, Expr::null());
            *expr = self.rewrite_all(given, &mut subqueries, &mut |node| place(node, number, clause))?;
        }
        // With ROLLUP, sort by the rollup order wherever ORDER BY leaves the order unspecified.
        let is_rolled_up = self.blocks[level].rollup;
        if is_rolled_up && !clauses.distinct {
            order.extend(order_of_levels(keys));
        }
        let is_read_in_order = is_rolled_up && (clauses.distinct || !windows.is_empty());
        let rows = if key_count == 0 {
            1.0
        } else {
            let groups = self.distinct(level, keys.iter()).unwrap_or(input.rows * 0.8);
            groups.min(input.rows).max(1.0)
        };
        let aggregate = Aggregate {
            input,
            keys: grouped_by,
            calls,
            firsts,
            fallback_scan: None,
        };
        let width = key_count + call_count + aggregate.firsts.len();
        let groups = self.aggregated(level, aggregate, rows)?;
        match is_read_in_order {
            true => Ok((by_levels(groups, width, keys), width)),
            false => Ok((groups, width)),
        }
    }
}

/// Returns all expressions that are evaluated after grouping, each with its position and clause name for
/// error messages.
fn over_groups<'e>(
    items: &'e mut [BoundSelectItem],
    having: &'e mut [Expr],
    order: &'e mut [(Expr, bool)],
    windows: &'e mut [WindowCall],
) -> impl Iterator<Item = (&'e mut Expr, usize, &'static str)> {
    let items = items.iter_mut().enumerate();
    let items = items.map(|(at, item)| (&mut item.expr, at + 1, "SELECT list"));
    let having = having.iter_mut().enumerate();
    let having = having.map(|(at, condition)| (condition, at + 1, "HAVING clause"));
    let order = order.iter_mut().enumerate();
    let order = order.map(|(at, (key, _))| (key, at + 1, "ORDER BY clause"));
    let windows = windows.iter_mut().enumerate().flat_map(|(at, call)| {
        let (read, sorted_by) = call.exprs_mut();
        let read = read.into_iter().map(move |expr| (expr, at + 1, "SELECT list"));
        let sorted_by = sorted_by.into_iter().enumerate();
        read.chain(sorted_by.map(|(at, expr)| (expr, at + 1, OF_WINDOW)))
    });
    items.chain(having).chain(order).chain(windows)
}

const OF_WINDOW: &str = "PARTITION BY or ORDER BY clause of window '<unnamed window>'";

/// Returns whether the expression contains no aggregates, window functions or subqueries.
fn reads_rows_only(expr: &Expr) -> bool {
    let mut only = true;
    walk(expr, &mut |node| {
        only &= !matches!(
            node.op,
            Op::Aggregate { .. } | Op::Window { .. } | Op::Subquery { .. }
        )
    });
    only
}
