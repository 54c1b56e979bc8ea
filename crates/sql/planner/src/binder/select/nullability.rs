//! Infers which result columns of a SELECT are never NULL. The information is only result metadata, and does
//! not affect the plan.

use ilmenite_expr::{Expr, Op};
use ilmenite_plan::Slot;

use super::select_list::BoundSelectItem;
use crate::logical::block::QueryBlock;
use crate::logical::source::SourceKind;

/// Sets `never_null` on each select list item. It must run before the items are rewritten. `keys` holds the
/// grouping keys if the query aggregates.
pub(super) fn mark_never_null(block: &QueryBlock, items: &mut [BoundSelectItem], keys: Option<&[Expr]>) {
    // An aggregate without GROUP BY returns a row even for empty input, and all plain columns are NULL in
    // that row.
    let is_one_group = keys.is_some_and(|keys| keys.is_empty());
    let left_out = keys.filter(|_| block.rollup).unwrap_or_default();
    let known = |part: &Expr| match &part.op {
        _ if left_out.contains(part) => Some(false),
        Op::Column { .. } | Op::Subquery { .. } if is_one_group || block.rollup => Some(false),
        Op::Column { slot, .. } => Some(has_values(block, *slot)),
        _ => None,
    };
    for item in items {
        item.column.never_null = item.expr.is_never_null(&known);
    }
}

/// Returns whether the slot is non-NULL in every row that the FROM clause produces.
fn has_values(block: &QueryBlock, slot: Slot) -> bool {
    let Some((at, column)) = block.owner(slot) else {
        return false;
    };
    let source = &block.sources[at];
    let never_null = match &source.kind {
        SourceKind::Derived { columns, .. } | SourceKind::Lateral { columns, .. } => {
            columns[column].never_null
        }
        SourceKind::Table(_) | SourceKind::Virtual { .. } => source.column(column).1.is_not_null(),
        SourceKind::View { .. } | SourceKind::NewRow { .. } => false,
    };
    never_null && block.optional & 1 << at == 0
}
