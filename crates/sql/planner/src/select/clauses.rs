//! The clauses of a SELECT bound, in the order they mean something.

use sqlparser::ast::{Distinct, GroupByExpr, GroupByWithModifier, Select, TableFactor};

use super::items::Item;
use crate::binder::{Binder, Clause};
use crate::condition::{split_and, split_where};
use crate::from::FromTree;
use crate::query::{Tail, ordinal};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, WindowCall};

/// A SELECT with its names resolved.
pub(super) struct Clauses {
    /// `None` without FROM.
    pub tree: Option<FromTree>,
    /// WHERE, split at AND.
    pub conditions: Vec<Expr>,
    pub items: Vec<Item>,
    /// GROUP BY.
    pub keys: Vec<Expr>,
    /// Split at AND.
    pub having: Vec<Expr>,
    /// ORDER BY; whether descending.
    pub order: Vec<(Expr, bool)>,
    pub distinct: bool,
    pub calc_found_rows: bool,
    /// By keys, or all rows as one group.
    pub grouped: bool,
    pub windows: Vec<WindowCall>,
}

impl Clauses {
    /// The values for each combination of which the result has one row.
    pub(super) fn one_row_of(&self) -> Option<Vec<&Expr>> {
        if self.grouped {
            return (!self.keys.is_empty()).then(|| self.keys.iter().collect());
        }
        let is_distinct = self.distinct && self.having.is_empty() && self.windows.is_empty();
        is_distinct.then(|| self.items.iter().map(|item| &item.expr).collect())
    }

    /// Is each row of the result one that is read, whatever the others are?
    pub(super) fn one_by_one(&self) -> bool {
        !self.grouped && !self.distinct && self.windows.is_empty()
    }
}

impl Binder<'_> {
    pub(super) fn clauses(&mut self, level: usize, select: &Select, tail: &Tail<'_>) -> Result<Clauses> {
        // SELECT … FROM DUAL is SELECT without FROM.
        let from_dual = matches!(&select.from[..], [one] if one.joins.is_empty() && is_dual(&one.relation));
        let mut tree = if from_dual {
            None
        } else {
            self.bind_from(level, &select.from)?
        };
        let modifiers = select.select_modifiers.as_ref();
        let as_written = self.take_hints(level, &select.optimizer_hints);
        if let Some(tree) = &mut tree
            && (as_written || modifiers.is_some_and(|m| m.straight_join))
        {
            tree.keep_order();
        }
        // Those of views first: the others might warn of values in rows that they hide.
        let mut conditions = std::mem::take(&mut self.blocks[level].view_conditions);
        if let Some(selection) = &select.selection {
            let condition = self.expr(level, Clause::Where, selection)?;
            split_where(&self.blocks[level], condition, &mut conditions)?;
        }
        self.blocks[level].rollup = matches!(&select.group_by,
            GroupByExpr::Expressions(_, modifiers) if modifiers.contains(&GroupByWithModifier::Rollup));
        self.name_windows(level, &select.named_window)?;
        let items = self.items(level, &select.projection, tree.is_some())?;
        let keys = self.group_keys(level, &select.group_by)?;
        self.blocks[level].grouped.clone_from(&keys);
        let mut having = Vec::new();
        if let Some(ast) = &select.having {
            let condition = self.expr(level, Clause::Having, ast)?;
            split_and(condition, &mut having);
        }
        let grouped = !keys.is_empty() || !self.blocks[level].aggregates.is_empty();
        let mut order: Vec<(Expr, bool)> = Vec::with_capacity(tail.order_by.len());
        for (ast, descending) in &tail.order_by {
            let expr = match ordinal(ast, items.len())? {
                Some(at) => items[at].expr.clone(),
                None => self.expr(level, Clause::OrderBy, ast)?,
            };
            if !grouped && !self.blocks[level].aggregates.is_empty() {
                return Err(Error::aggregate_in_order_alone(order.len() + 1));
            }
            order.push((expr, *descending));
        }
        if grouped && keys.is_empty() {
            // Of all rows together there is one row: whatever its order names need not be the same for all.
            order.clear();
        }
        let distinct = match &select.distinct {
            None | Some(Distinct::All) => false,
            Some(Distinct::Distinct) => true,
            Some(Distinct::On(_)) => return Err(Error::syntax("'ON'")),
        };
        Ok(Clauses {
            tree,
            conditions,
            grouped,
            items,
            keys,
            having,
            order,
            distinct,
            calc_found_rows: modifiers.is_some_and(|m| m.sql_calc_found_rows),
            windows: std::mem::take(&mut self.blocks[level].windows),
        })
    }
}

fn is_dual(factor: &TableFactor) -> bool {
    matches!(factor, TableFactor::Table { name, alias: None, .. }
        if matches!(&name.0[..], [one] if one.as_ident().is_some_and(|i| i.value.eq_ignore_ascii_case("dual"))))
}
