//! Derives the unique keys of tables and queries. A key is a list of column positions.

use ilmenite_catalog::TableInfo;
use ilmenite_expr::{Expr, Op};
use ilmenite_plan::Interval;

use super::block::QueryBlock;
use super::join_tree::FromTree;
use super::query::{LogicalBody, LogicalQuery};
use super::source::{Source, is_unique_key};
use super::traversal::with_stack;
use super::{SharedQuery, resolve_shared};
use crate::condition::range_analysis::match_condition;
use crate::condition::same_expr;
use crate::context::PlanEnv;

/// Returns the table's unique NOT NULL keys. A unique index that is newer than the statement's snapshot
/// is ignored, because the snapshot may contain duplicates.
pub(crate) fn keys_of_table(env: &PlanEnv<'_>, table: &TableInfo) -> Vec<Vec<usize>> {
    let handle = table.handle_column().map(|column| vec![column.offset]);
    let unique = table
        .indexes
        .iter()
        .filter(|index| is_unique_key(table, index) && env.may_read(index));
    let indexes = unique.map(|index| index.columns.iter().map(|part| part.offset).collect());
    handle.into_iter().chain(indexes).collect()
}

/// Returns the unique keys of a source if it is a base table.
pub(crate) fn base_keys(env: &PlanEnv<'_>, source: &Source) -> Vec<Vec<usize>> {
    source
        .table()
        .map_or_else(Vec::new, |table| keys_of_table(env, &table.info))
}

/// Returns the unique keys of a base table or derived table.
pub(crate) fn keys_of_source(env: &PlanEnv<'_>, shared: &[SharedQuery], source: &Source) -> Vec<Vec<usize>> {
    match source.query() {
        Some(query) => with_stack(|| keys_of_query(env, shared, query)),
        None => base_keys(env, source),
    }
}

fn keys_of_query(env: &PlanEnv<'_>, shared: &[SharedQuery], query: &LogicalQuery) -> Vec<Vec<usize>> {
    let LogicalQuery { block, body, .. } = resolve_shared(shared, query);
    let select = match body {
        LogicalBody::Select(select) if !block.rollup => select,
        LogicalBody::Sorted { input, .. } => return keys_of_query(env, shared, input),
        _ => return Vec::new(),
    };
    if select.grouped {
        let position = |key| select.items.iter().position(|item| same_expr(item, key));
        return Vec::from_iter(select.keys.iter().map(position).collect::<Option<Vec<_>>>());
    }
    let Some(source) = select
        .tree
        .as_ref()
        .and_then(|tree| unrepeated_source(env, block, tree))
    else {
        return Vec::new();
    };
    let position = |column| {
        let wanted = source.slot_of(column)?;
        select
            .items
            .iter()
            .position(|item| matches!(item.op, Op::Column { slot, .. } if slot == wanted))
    };
    let keys = keys_of_source(env, shared, source).into_iter();
    keys.filter_map(|key| key.into_iter().map(position).collect())
        .collect()
}

/// Returns the first source of the tree, if no join can repeat its rows.
fn unrepeated_source<'b>(env: &PlanEnv<'_>, block: &'b QueryBlock, tree: &FromTree) -> Option<&'b Source> {
    match tree {
        FromTree::Source(at) => Some(&block.sources[*at]),
        FromTree::Join { left, right, on, .. } => match **right {
            FromTree::Source(at) if finds_one(env, block, at, on) => unrepeated_source(env, block, left),
            _ => None,
        },
    }
}

/// Returns whether `on` equates every column of a unique key of the table with a single value, so that at
/// most one row matches.
pub(crate) fn finds_one(env: &PlanEnv<'_>, block: &QueryBlock, at: usize, on: &[Expr]) -> bool {
    let source = &block.sources[at];
    if source.table().is_none() || on.iter().any(Expr::is_volatile) {
        return false;
    }
    let is_given = |value: &Expr| block.sources_of(value) & (1 << at) == 0;
    let is_tied = |column: &usize| {
        let mut matched = on.iter().filter_map(|on| {
            match_condition(
                on,
                source.slot_of(*column)?,
                source.column(*column).1,
                &is_given,
                &env.eval,
            )
        });
        matched.any(|matched| {
            matched.exact && matches!(matched.union[..], [Interval::Point { null_safe: false, .. }])
        })
    };
    base_keys(env, source).iter().any(|key| key.iter().all(is_tied))
}
