//! Binds the clauses of a SELECT, in the order that name resolution requires.

use super::select_list::BoundSelectItem;
use crate::binder::from::FromTree;
use crate::binder::{Binder, Clause};
use crate::condition::{split_and, split_where};
use crate::query::{TrailingClauses, ordinal};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, WindowCall};
use ilmenite_parser::sql::Select;

/// The clauses of a SELECT after name resolution.
pub(crate) struct BoundSelect {
    /// The join tree, or `None` if there is no FROM clause.
    pub tree: Option<FromTree>,
    /// The conjuncts of the WHERE clause.
    pub conditions: Vec<Expr>,
    pub items: Vec<BoundSelectItem>,
    /// The GROUP BY expressions.
    pub keys: Vec<Expr>,
    /// The conjuncts of the HAVING clause.
    pub having: Vec<Expr>,
    /// The ORDER BY expressions, each with a flag that is true for descending order.
    pub order: Vec<(Expr, bool)>,
    pub distinct: bool,
    pub calc_found_rows: bool,
    /// Whether the query aggregates, either with GROUP BY or over all rows as one group.
    pub grouped: bool,
    pub windows: Vec<WindowCall>,
}

impl BoundSelect {
    /// Returns the GROUP BY or DISTINCT expressions, for which the result has one row per combination of
    /// values.
    pub(crate) fn one_row_of(&self) -> Option<Vec<&Expr>> {
        if self.grouped {
            return (!self.keys.is_empty()).then(|| self.keys.iter().collect());
        }
        let is_distinct = self.distinct && self.having.is_empty() && self.windows.is_empty();
        is_distinct.then(|| self.items.iter().map(|item| &item.expr).collect())
    }

    /// Returns whether each result row depends on only one input row, which is the case without grouping,
    /// DISTINCT and window functions.
    pub(crate) fn one_by_one(&self) -> bool {
        !self.grouped && !self.distinct && self.windows.is_empty()
    }
}

impl Binder<'_> {
    pub(super) fn clauses(
        &mut self,
        level: usize,
        select: &Select,
        tail: &TrailingClauses<'_>,
    ) -> Result<BoundSelect> {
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
        self.name_windows(level, &select.windows)?;
        let items = self.items(level, &select.items, tree.is_some())?;
        let keys = self.group_keys(level, &select.group_by)?;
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
        Ok(BoundSelect {
            tree,
            conditions,
            grouped,
            items,
            keys,
            having,
            order,
            distinct: select.distinct,
            calc_found_rows: select.calc_found_rows,
            windows: std::mem::take(&mut self.blocks[level].windows),
        })
    }
}
