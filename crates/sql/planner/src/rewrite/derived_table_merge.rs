//! Derived table merging (view merging). A derived table that has only tables and predicates, and from which
//! only plain columns are read, is replaced by its tables. They take over its slots, and then take part in
//! join reordering and index selection like any other table.

use ilmenite_error::Result;
use ilmenite_expr::{Expr, Op};
use ilmenite_plan::{JoinKind, Slot};

use crate::context::PlanEnv;
use crate::logical::LogicalPlan;
use crate::logical::block::{MAX_SOURCES, QueryBlock};
use crate::logical::flattenable::SlotRemapper;
use crate::logical::join_tree::FromTree;
use crate::logical::query::FlattenableQuery;
use crate::logical::source::SourceKind;

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    plan.each_select(env, &mut |block, select| {
        let before = block.sources.len();
        // A write relies on its derived tables being read before it changes their rows.
        if let Some(tree) = select.tree.as_mut().filter(|_| !block.is_write) {
            merge_derived(block, tree, &mut select.conditions);
        }
        Ok(block.sources.len() > before)
    })
}

/// Merges the eligible derived tables in `tree`. Their predicates are added to `conditions`, or to the ON
/// clause if the derived table is on the right side of an outer join.
fn merge_derived(block: &mut QueryBlock, tree: &mut FromTree, conditions: &mut Vec<Expr>) {
    match tree {
        FromTree::Source(source) => {
            if let Some(tables) = tables_of(block, *source, conditions) {
                *tree = tables;
            }
        }
        FromTree::Join {
            kind,
            left,
            right,
            on,
            ..
        } => {
            merge_derived(block, left, conditions);
            merge_derived(
                block,
                right,
                if *kind == JoinKind::Inner { conditions } else { on },
            );
        }
    }
}

fn tables_of(block: &mut QueryBlock, derived: usize, conditions: &mut Vec<Expr>) -> Option<FromTree> {
    let query = block.sources[derived].query_mut()?;
    let joinable = FlattenableQuery::of_derived(query).filter(|_| query.is_pure())?;
    let (outer_joins, optional) = (query.block.outer_joins, query.block.optional);
    let first = block.sources.len();
    let mut read: Vec<((usize, usize), Slot)> = Vec::new();
    for (column, slot) in block.used_columns(derived) {
        let Op::Column { slot: inner, .. } = joinable.selected.get(column)?.op else {
            return None;
        };
        // A table column can have only one slot, so merging is impossible if two columns that are read
        // map to the same table column.
        if read.iter().any(|(known, _)| *known == joinable.owners[inner]) {
            return None;
        }
        read.push((joinable.owners[inner], slot));
    }
    if first + joinable.tables.len() > MAX_SOURCES {
        return None;
    }
    block.sources.extend(joinable.tables);
    block.outer_joins |= outer_joins;
    block.optional |= optional << first;
    for source in first..block.sources.len() {
        block.optional |= (block.optional >> derived & 1) << source;
    }
    for ((source, column), slot) in read {
        block.sources[first + source].slots[column] = Some(slot);
        block.owners[slot] = first + source;
    }
    block.sources[derived].slots.clear();
    block.sources[derived].hidden.clear();
    block.sources[derived].kind = SourceKind::View { columns: Vec::new() };
    let mut moving = SlotRemapper {
        first,
        owners: joinable.owners,
        outer: None,
    };
    // Put the derived table's predicates first, because the outer predicates must not be evaluated on
    // rows that the derived table excludes.
    let own = joinable
        .conditions
        .into_iter()
        .map(|condition| moving.expr(block, condition));
    conditions.splice(0..0, own);
    Some(moving.tree(block, joinable.tree))
}
