//! Gives the constant keys of WITH ROLLUP an identity.
//!
//! A key is NULL in the summary rows, and so is every expression that equals it. In
//! `SELECT 1 AS x, COUNT(*) + 1 … GROUP BY x WITH ROLLUP`, the second `1` must not count as that key, and
//! `HAVING x IS NULL` must not be folded.

use ilmenite_expr::Expr;

use super::select_list::BoundSelectItem;
use crate::binder::OpenBlock;
use crate::logical::source::{SourceKind, ViewColumn};

impl OpenBlock {
    /// Identifies the constant columns of merged views, which may become keys. It must precede the select
    /// list.
    pub(super) fn identify_view_constants(&mut self) {
        for source in &mut self.sources {
            let SourceKind::View { columns } = &mut source.kind else {
                continue;
            };
            for (column, _) in columns {
                if let ViewColumn::Computed(expr) = column
                    && expr.const_value().is_some()
                {
                    *expr = expr.clone().into_identified();
                }
            }
        }
    }

    /// Identifies each constant key with the select list items that consist of that constant.
    pub(super) fn identify_constant_keys(&mut self, keys: &mut [Expr], items: &mut [BoundSelectItem]) {
        let constants = keys.iter().filter(|key| key.const_value().is_some());
        for constant in Vec::from_iter(constants.cloned()) {
            let identified = constant.clone().into_identified();
            let named = self.selected.iter_mut().map(|item| &mut item.expr);
            let selected = items.iter_mut().map(|item| &mut item.expr).chain(named);
            for expr in keys.iter_mut().chain(selected).filter(|expr| **expr == constant) {
                *expr = identified.clone();
            }
        }
    }
}
