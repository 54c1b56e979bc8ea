//! Binds the clauses of a SELECT, in the order that name resolution requires.

mod constant_keys;
mod functional_dependency;
mod grouping;
mod nullability;
mod select_list;

use ilmenite_error::{Error, Result};
use ilmenite_expr::Expr;
use ilmenite_parser::sql::Select;
use ilmenite_plan::ResultColumn;
use ilmenite_types::FieldFlags;

use super::query::{TrailingClauses, ordinal};
use super::{Binder, Clause};
use crate::condition::{split_and, split_where};
use crate::logical::query::{BoundSelect, LogicalBody, LogicalQuery};
use nullability::mark_never_null;

impl Binder<'_> {
    pub(super) fn select(
        &mut self,
        select: &Select,
        parent: Option<usize>,
        tail: TrailingClauses<'_>,
    ) -> Result<LogicalQuery> {
        let level = self.open_block(parent);
        self.blocks[level].groups = true;
        let (mut clauses, columns) = self.clauses(level, select, &tail)?;
        self.check_columns_read(level)?;
        self.lock_tables(level, &tail.locks)?;
        let block = self.close_block()?.bound;
        if clauses.grouped {
            self.check_grouping(&block, &mut clauses)?;
        }
        Ok(LogicalQuery {
            block,
            body: LogicalBody::Select(clauses),
            columns: columns.into(),
            limit: tail.limit,
            calc_found_rows: select.calc_found_rows,
            pushed: Vec::new(),
        })
    }

    fn clauses(
        &mut self,
        level: usize,
        select: &Select,
        tail: &TrailingClauses<'_>,
    ) -> Result<(BoundSelect, Vec<ResultColumn>)> {
        let mut tree = self.bind_from(level, &select.from)?;
        let as_written = self.take_hints(level, &select.hints);
        if let Some(tree) = &mut tree
            && (as_written || select.straight_join)
        {
            tree.keep_order();
        }
        // Put the predicates of views first, because the query's own predicates could raise warnings that
        // reveal values in rows that a view hides.
        let mut conditions = std::mem::take(&mut self.blocks[level].view_conditions);
        if let Some(selection) = &select.filter {
            let condition = self.expr(level, Clause::Where, selection)?;
            split_where(&self.blocks[level], condition, &mut conditions)?;
        }
        self.blocks[level].rollup = select.rollup;
        if select.rollup {
            self.blocks[level].identify_view_constants();
        }
        self.name_windows(level, &select.windows)?;
        self.note_select_list(level, select);
        let mut items = self.select_list(level, select, tail)?;
        let mut keys = self.group_keys(level, &select.group_by)?;
        if select.rollup {
            self.blocks[level].identify_constant_keys(&mut keys, &mut items);
        }
        self.blocks[level].grouped.clone_from(&keys);
        let mut having = Vec::new();
        if let Some(ast) = &select.having {
            let condition = self.expr(level, Clause::Having, ast)?;
            split_and(condition, &mut having);
        }
        let grouped = !keys.is_empty() || !self.blocks[level].aggregates.is_empty();
        let mut order: Vec<(Expr, bool)> = Vec::with_capacity(tail.order_by.len());
        for (item_at, (ast, sort_order)) in tail.order_by.iter().enumerate() {
            let expr = match ordinal(ast, items.len())? {
                Some(at) => items[at].expr.clone(),
                None => self.expr(level, Clause::OrderBy, ast)?,
            };
            if !grouped && !self.blocks[level].aggregates.is_empty() {
                return Err(Error::aggregate_in_order_alone(item_at + 1));
            }
            order.extend(sort_order.keys(expr));
        }
        if grouped && keys.is_empty() {
            // An aggregate without GROUP BY returns one row, so drop ORDER BY. Its expressions are then
            // exempt from the ONLY_FULL_GROUP_BY check.
            order.clear();
        }
        mark_never_null(&self.blocks[level], &mut items, grouped.then_some(&keys[..]));
        for item in items
            .iter_mut()
            .filter(|item| select.rollup && keys.contains(&item.expr))
        {
            item.column.field_type.flags.set(FieldFlags::NOT_NULL, false);
        }
        // Groups are distinct already if all of their keys are selected.
        let is_selected = |key: &Expr| items.iter().any(|item| item.expr == *key);
        let distinct = select.distinct && !(grouped && !select.rollup && keys.iter().all(is_selected));
        let (items, columns) = items.into_iter().map(|item| (item.expr, item.column)).unzip();
        let clauses = BoundSelect {
            tree,
            conditions,
            grouped,
            items,
            keys,
            having,
            order,
            distinct,
            limit_is_optional: false,
            windows: std::mem::take(&mut self.blocks[level].windows),
        };
        Ok((clauses, columns))
    }
}
