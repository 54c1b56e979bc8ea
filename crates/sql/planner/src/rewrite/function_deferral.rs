//! Moves the calls of stored functions from the select list of a derived or lateral table to their readers.
//!
//! A function can fail or write, so it matters for which rows it runs. MySQL merges such a derived table, and
//! therefore calls the function only for the rows that the outer query keeps, once for each reference. Here the
//! derived table returns the function's inputs instead, which has the same effect.

use ilmenite_catalog::ViewAlgorithm;
use ilmenite_error::Result;
use ilmenite_expr::{Expr, Op};
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::expr_text;
use ilmenite_types::{Datum, FieldType, TypeCode};

use crate::condition::{
    constant_one, equality, expr_bytes, has_op, has_subquery, is_stored_call, over_columns, same_expr,
    walk_mut,
};
use crate::context::PlanEnv;
use crate::logical::block::QueryBlock;
use crate::logical::query::{LogicalBody, LogicalQuery};
use crate::logical::source::{Source, SourceKind};
use crate::logical::traversal::Reach;
use crate::logical::{Action, LogicalPlan};

/// The maximum depth and size of a moved expression. Each nesting level could otherwise double it.
const MAX_DEPTH: usize = 64;
const MAX_BYTES: usize = 256 << 10;

pub(super) fn apply(plan: &mut LogicalPlan, env: &PlanEnv<'_>) -> Result<bool> {
    if env.variables.borrow().functions.is_empty() {
        return Ok(false);
    }
    let (root, for_duplicates) = (
        plan.query.as_deref().map(std::ptr::from_ref),
        read_for_duplicates(plan),
    );
    plan.bottom_up(env, &mut |query| {
        let repeated = if root == Some(std::ptr::from_ref(query)) {
            for_duplicates
        } else {
            0
        };
        let mut changed = false;
        for source in 0..query.block.sources.len() {
            for (column, item) in deferrable_items(&mut query.block, source) {
                env.eval.check_cancelled()?;
                changed |= defer(query, (source, column), item, repeated >> source & 1 == 1, env)?;
            }
        }
        Ok(changed)
    })
}

/// Returns the bit set of the sources that ON DUPLICATE KEY UPDATE reads. Its references are additional select list
/// items, so they would repeat a deferred call even for the rows that are not duplicates.
fn read_for_duplicates(plan: &LogicalPlan) -> u64 {
    let (Action::Insert(insert), Some(query)) = (&plan.action, &plan.query) else {
        return 0;
    };
    let LogicalBody::Select(select) = &query.body else {
        return 0;
    };
    let additional = select.items.iter().skip(insert.columns.len());
    additional.fold(0, |set, item| set | query.block.sources_of(item))
}

/// Returns the columns of a source that call stored functions, with their expressions, if MySQL would merge it.
fn deferrable_items(block: &mut QueryBlock, source: usize) -> Vec<(usize, Expr)> {
    let targets = block.sources.iter().filter(|source| source.key_slot.is_some());
    let targets = Vec::from_iter(targets.filter_map(Source::table).map(|table| table.info.id));
    let view = block.sources[source]
        .view
        .as_ref()
        .and_then(|view| view.info.view.as_ref());
    let mut is_materialized = view.is_some_and(|view| view.algorithm == ViewAlgorithm::TempTable);
    let Some(query) = block.query_of_mut(source) else {
        return Vec::new();
    };
    is_materialized |= query.has_volatile(|op| matches!(op, Op::Assign(_)));
    query.each_query(Reach::Subqueries, &mut |query| {
        let mut tables = query.block.sources.iter().filter_map(Source::table);
        is_materialized |= tables.any(|table| targets.contains(&table.info.id));
    });
    let Some(select) = query.plain_select().filter(|_| !is_materialized) else {
        return Vec::new();
    };
    let is_deferrable = |item: &Expr| {
        has_op(item, is_stored_call)
            && !must_stay(item)
            && item.depth() <= MAX_DEPTH
            && expr_bytes(item) <= MAX_BYTES
            && !select.order.iter().any(|(key, _)| same_expr(key, item))
    };
    let items = select.items.iter().enumerate();
    items
        .filter(|(_, item)| is_deferrable(item))
        .map(|(at, item)| (at, item.clone()))
        .collect()
}

/// Returns whether an item has a part that can neither move to the reader nor become an input of the moved
/// item.
fn must_stay(expr: &Expr) -> bool {
    match &expr.op {
        _ if is_random_input(expr) => false,
        Op::StoredFunction(_) | Op::Bound(_) => expr.args.iter().any(must_stay),
        Op::Subquery { .. } => true,
        op => op.is_volatile() || expr.args.iter().any(must_stay),
    }
}

/// Returns whether this is a call such as `RAND()`. It stays in the derived table, so that each row has one
/// value.
fn is_random_input(expr: &Expr) -> bool {
    expr.op.is_volatile()
        && matches!(expr.op, Op::Func(_))
        && !expr.has_effect()
        && expr.args.iter().all(|arg| arg.const_value().is_some())
}

/// Replaces the references to a column of a derived table with `item`, which is the column's definition.
/// `is_read_for_duplicates` means that ON DUPLICATE KEY UPDATE reads the table.
fn defer(
    query: &mut LogicalQuery,
    (source, column): (usize, usize),
    item: Expr,
    is_read_for_duplicates: bool,
    env: &PlanEnv<'_>,
) -> Result<bool> {
    let unused = Expr::constant(Datum::Null, item.field_type().clone());
    if let Some(own) = query.block.sources[source].slot_of(column) {
        let is_reference = |op: &Op| matches!(op, Op::Column { slot, .. } if *slot == own);
        let mut references = 0;
        query.each_expr(&mut |expr| {
            walk(expr, &mut |node| {
                references += usize::from(is_reference(&node.op))
            })
        });
        let repeats_calls = is_read_for_duplicates || is_joined_on(query, source, &is_reference);
        if repeats_calls && is_filtered_first(query, source, &is_reference) {
            return Ok(false);
        }
        if !env.may_copy(references * expr_bytes(&item)) {
            return Ok(false);
        }
        let value = over_derived_row(&mut query.block, source, item)?;
        query.each_expr(&mut |expr| {
            walk_mut(expr, &mut |node| {
                if is_reference(&node.op) {
                    *node = value.clone();
                }
            })
        });
        query.block.sources[source].slots[column] = None;
    }
    if let Some(LogicalQuery {
        body: LogicalBody::Select(select),
        ..
    }) = query.block.query_of_mut(source)
    {
        select.items[column] = unused;
    }
    Ok(true)
}

/// Returns the predicates of the query's WHERE and ON clauses.
fn conditions_of(query: &LogicalQuery) -> Vec<&Expr> {
    let mut conditions = Vec::new();
    if let LogicalBody::Select(select) = &query.body {
        conditions.extend(&select.conditions);
        select
            .tree
            .iter()
            .for_each(|tree| tree.conditions(&mut conditions));
    }
    conditions
}

/// Returns whether predicate pushdown applies all predicates on the source's other columns before its select
/// list, so that a function there runs for no row that they reject.
fn is_filtered_first(query: &mut LogicalQuery, source: usize, is_reference: &dyn Fn(&Op) -> bool) -> bool {
    let may_skip_rows = query
        .block
        .query_of_mut(source)
        .is_some_and(LogicalQuery::may_skip_rows);
    let block = &query.block;
    let plain_column = |slot: usize, column: &Expr| {
        let items = &block.query_of(source)?.plain_select()?.items;
        let item = &items[block.sources[source].column_at(slot)?];
        matches!(item.op, Op::Column { .. }).then(|| column.clone())
    };
    let is_pushed = |condition: &Expr| {
        may_skip_rows
            && !condition.is_volatile()
            && !has_subquery(condition)
            && over_columns(condition, &plain_column).is_some()
    };
    let reads_column = |condition: &Expr| {
        let mut found = false;
        block.inspect(condition, &mut |node| {
            found |= is_reference(&node.op);
            true
        });
        found
    };
    let is_filter =
        |condition: &&Expr| block.sources_of(condition) == 1 << source && !reads_column(condition);
    conditions_of(query).into_iter().filter(is_filter).all(is_pushed)
}

/// Returns whether a join or a subquery needs the column's value. The function would then run for each pair
/// of rows, rather than for each row. A join does not count if an equality on other columns finds its pairs.
fn is_joined_on(query: &LogicalQuery, source: usize, is_reference: &dyn Fn(&Op) -> bool) -> bool {
    let mut conditions = conditions_of(query);
    conditions.retain(|condition| query.block.sources_of(condition).count_ones() > 1);
    let finds_pairs = |condition: &&Expr| {
        !has_op(condition, is_reference)
            && !condition.has_effect()
            && equality(condition, 1 << source, !(1 << source), |side| {
                query.block.sources_of(side)
            })
            .is_some()
    };
    let paired = conditions
        .iter()
        .copied()
        .filter(finds_pairs)
        .fold(0, |set, condition| set | query.block.sources_of(condition));
    conditions.retain(|condition| query.block.sources_of(condition) & !paired != 0);
    conditions.extend(query.block.correlations.values().flatten());
    conditions.into_iter().any(|expr| has_op(expr, is_reference))
}

/// Rewrites a select list item of a derived table as an expression of the block that reads the table.
fn over_derived_row(block: &mut QueryBlock, source: usize, mut item: Expr) -> Result<Expr> {
    if matches!(item.op, Op::Selected(_)) {
        item = item.args.remove(0);
    }
    // The column is NULL in the unmatched rows of an outer join, even if the function maps NULL to a value.
    if block.optional >> source & 1 == 1 {
        let marker = block
            .query_of(source)
            .and_then(never_null_item)
            .unwrap_or_else(constant_one);
        let marker = exposed(block, source, &marker)?;
        let is_matched = Expr::new(
            Op::IsNull { negated: true },
            vec![marker],
            FieldType::new(TypeCode::LongLong),
        );
        expose_inputs(block, source, &mut item)?;
        let (ty, coercibility) = (item.field_type().clone(), item.coercibility());
        return Ok(Expr::new(Op::Case, vec![is_matched, item], ty)
            .with_coercibility(coercibility)
            .into_selected());
    }
    expose_inputs(block, source, &mut item)?;
    Ok(item.into_selected())
}

/// Returns a plain column that is never NULL. Unlike a constant, it lets the derived table be merged.
fn never_null_item(query: &LogicalQuery) -> Option<Expr> {
    let is_never_null = |item: &&Expr| {
        let Op::Column { slot, .. } = item.op else {
            return false;
        };
        let source = query.block.owners[slot];
        item.field_type().is_not_null()
            && query.block.sources[source].table().is_some()
            && query.block.optional >> source & 1 == 0
    };
    query.plain_select()?.items.iter().find(is_never_null).cloned()
}

fn expose_inputs(block: &mut QueryBlock, source: usize, expr: &mut Expr) -> Result<()> {
    let is_lateral = matches!(block.sources[source].kind, SourceKind::Lateral { .. });
    let is_outer_row = is_lateral && matches!(expr.op, Op::Outer { .. });
    if matches!(expr.op, Op::Column { .. }) || is_outer_row || is_random_input(expr) {
        *expr = exposed(block, source, expr)?;
    }
    expr.args
        .iter_mut()
        .try_for_each(|arg| expose_inputs(block, source, arg))
}

/// Returns the column of the block through which the derived table supplies the value of `inner`.
fn exposed(block: &mut QueryBlock, source: usize, inner: &Expr) -> Result<Expr> {
    let column = block.expose(source, inner)?;
    Ok(Expr::column(
        block.slot(source, column),
        inner.field_type().clone(),
        &expr_text(inner),
    )
    .with_coercibility(inner.coercibility()))
}
