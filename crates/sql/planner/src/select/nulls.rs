//! Which columns of a SELECT's result are never NULL. No plan goes by it: it is what others are told.

use ilmenite_expr::{Expr, Op};

use super::items::Item;
use crate::Slot;
use crate::binder::{Block, SourceKind};

/// Of the select list as it is written, before anything is moved. `keys`: what rows are grouped by, if they are.
pub(super) fn mark_never_null(block: &Block, items: &mut [Item], keys: Option<&[Expr]>) {
    // It is there without any row, too.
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

/// Whether every row of FROM has a value there.
fn has_values(block: &Block, slot: Slot) -> bool {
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
