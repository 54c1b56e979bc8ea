//! Binds GROUP BY, and enforces ONLY_FULL_GROUP_BY.

use std::cell::LazyCell;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op, SqlMode};
use ilmenite_parser::sql::Expr as Ast;
use ilmenite_plan::expr_analysis::walk;

use super::functional_dependency::DependencySet;
use crate::binder::query::ordinal;
use crate::binder::{Binder, Clause};
use crate::condition::same_expr;
use crate::logical::block::QueryBlock;
use crate::logical::query::{BoundSelect, over_groups, reads_rows_only};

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

    /// Returns error 1055 or 1140 if an expression after grouping reads a column that can vary within a group.
    pub(super) fn check_grouping(&self, block: &QueryBlock, select: &mut BoundSelect) -> Result<()> {
        if !self.env.options.sql_mode.has(SqlMode::ONLY_FULL_GROUP_BY) {
            return Ok(());
        }
        let BoundSelect {
            tree,
            conditions,
            keys,
            items,
            having,
            order,
            windows,
            ..
        } = select;
        // Functional dependencies do not hold with ROLLUP, because keys are NULL in super-aggregate rows.
        let determined = LazyCell::new(|| match block.rollup {
            true => vec![false; block.width],
            false => DependencySet::of(self, block, tree.as_ref(), conditions).determined(block, keys),
        });
        for (expr, number, clause) in over_groups(items, having, order, windows) {
            let mut varying = None;
            block.inspect(expr, &mut |node| {
                let is_grouped = keys.iter().any(|key| same_expr(key, node))
                    || matches!(node.op, Op::Grouping)
                    || (node.is_any_value() && reads_rows_only(node));
                if let Op::Column { slot, name } = &node.op
                    && !is_grouped
                    && !determined[*slot]
                {
                    varying.get_or_insert_with(|| name.clone());
                }
                !is_grouped
            });
            match varying {
                Some(name) if keys.is_empty() => return Err(Error::mix_of_group_func(number, clause, name)),
                Some(name) => return Err(Error::not_in_group_by(number, clause, name)),
                None => {}
            }
        }
        Ok(())
    }
}
