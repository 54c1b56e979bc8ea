//! Binds UPDATE and DELETE: their target tables, row selection and assignments.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{ColumnName, Expr, SortOrder};
use ilmenite_parser::sql::{
    ColumnRef, Delete, Expr as Ast, LogicalOp, OrderItem, TableName, TableRef, Update,
};
use ilmenite_plan::{
    AssignmentPlan, DeletePlan, Limit, Node, NodeKind, Privilege, TargetTable, UpdatePlan, ids_of,
};

use super::assignment::{add_on_update, value_or_default};
use super::check_option::{checks_of_update, refuse_rejoining};
use super::row_order::{expose_changing_conditions, leading_target, order_deletions};
use crate::binder::query::ordinal;
use crate::binder::{Binder, Clause};
use crate::condition::split_where;
use crate::logical::join_tree::FromTree;
use crate::logical::query::{BoundSelect, LogicalBody, LogicalQuery};
use crate::logical::{Action, LogicalPlan, update_exprs};

/// Binds the table references of an UPDATE or DELETE. Privileges are checked separately: write privileges
/// when the targets are resolved, and SELECT privileges by `check_reads`.
fn bind_targets(
    binder: &mut Binder<'_>,
    level: usize,
    from: &[TableRef],
    hints: &[String],
) -> Result<FromTree> {
    binder.blocks[level].is_write = true;
    let mut tree = binder
        .bind_from(level, from)?
        .ok_or_else(|| Error::syntax("''"))?;
    if binder.take_hints(level, hints) {
        tree.keep_order();
    }
    Ok(tree)
}

/// Builds the `TargetTable` for a FROM entry that an UPDATE or DELETE modifies. The caller must check that
/// the user may modify the table.
fn make_target(binder: &mut Binder<'_>, level: usize, source: usize) -> Result<TargetTable> {
    let block = &mut binder.blocks[level];
    let table = block.sources[source].table().cloned();
    let table = table.ok_or_else(|| Error::bug("the target of an UPDATE or DELETE is not a base table"))?;
    Ok(TargetTable {
        partitions: ids_of(&table.info, &block.sources[source].hints.partitions),
        table,
        key_slot: block.key_slot(source),
        raw_slot: block.raw_slot(source),
    })
}

/// Checks the SELECT privilege on every table that the statement reads: tables that are not in `targets`, and
/// targets whose columns are referenced.
fn check_reads(binder: &Binder<'_>, level: usize, targets: &[usize]) -> Result<()> {
    let block = &binder.blocks[level];
    let named = block.sources.iter().enumerate();
    for (at, source) in named.filter(|(_, source)| source.read_for.is_none()) {
        let is_target = targets.iter().any(|target| block.belongs_to(*target, at));
        let is_read = !is_target || source.columns_used().next().is_some();
        if let (true, Some(table)) = (is_read, source.named_table()) {
            binder
                .env
                .check_columns(Privilege::Select, table, source.columns_used())?;
            binder.check_readable(source, source.columns_used())?;
        }
    }
    Ok(())
}

/// Binds the query that selects the rows to update or delete, applying WHERE, ORDER BY and LIMIT.
fn target_rows(
    binder: &mut Binder<'_>,
    level: usize,
    mut tree: FromTree,
    selection: Option<&Ast>,
    order_by: &[OrderItem],
    limit: Option<&Ast>,
) -> Result<(BoundSelect, Option<Limit>)> {
    let mut conditions = std::mem::take(&mut binder.blocks[level].view_conditions);
    if let Some(selection) = selection {
        let condition = binder.expr(level, Clause::Where, selection)?;
        split_where(&binder.blocks[level], condition, &mut conditions)?;
    }
    expose_changing_conditions(binder.env, &binder.blocks[level], &mut tree, &mut conditions);
    for item in order_by {
        // Reject ORDER BY with a column position, because UPDATE and DELETE have no select list that it could
        // refer to.
        ordinal(&item.expr, 0)?;
    }
    let mut order: Vec<(Expr, bool)> = Vec::with_capacity(order_by.len());
    for item in order_by {
        let key = binder.expr(level, Clause::OrderBy, &item.expr)?;
        order.extend(SortOrder::of(item).keys(key));
    }
    let limit: Option<Limit> = binder.limit(limit, None)?;
    if order.is_empty() && limit.is_some() {
        order = std::mem::take(&mut binder.blocks[level].view_order);
    }
    Ok((
        BoundSelect {
            tree: Some(tree),
            conditions,
            order,
            ..BoundSelect::default()
        },
        limit,
    ))
}

/// Completes the logical plan of an UPDATE or DELETE, whose block is still open.
fn finish_write(
    mut binder: Binder<'_>,
    action: Action,
    select: BoundSelect,
    mut limit: Option<Limit>,
) -> Result<LogicalPlan> {
    let ignores = match &action {
        Action::Update(update) => update.ignore,
        Action::Delete(delete) => delete.ignore,
        _ => false,
    };
    if let Some(limit) = limit.as_mut().filter(|_| ignores) {
        // Skipped rows may not count, so the scan must be able to read beyond the limit.
        limit.varies = true;
    }
    let query = LogicalQuery::new(
        binder.close_block()?.bound,
        LogicalBody::Select(select),
        Arc::default(),
    );
    Ok(binder.finish(action, Some(LogicalQuery { limit, ..query })))
}

/// Returns whether one of the conjuncts of a condition is an EXISTS or IN subquery.
fn has_semi_join(condition: &Ast) -> bool {
    match condition.without_parentheses() {
        Ast::Logical {
            op: LogicalOp::And,
            operands,
        } => operands.iter().any(has_semi_join),
        other => matches!(
            other,
            Ast::Exists { negated: false, .. } | Ast::InQuery { negated: false, .. }
        ),
    }
}

pub(in crate::binder) fn bind_update(mut binder: Binder<'_>, update: &Update) -> Result<LogicalPlan> {
    let env = binder.env;
    if let Some(with) = &update.with {
        binder.with(update, with, None)?;
    }
    let level = binder.open_block(None);
    let tree = bind_targets(&mut binder, level, &update.tables, &update.hints)?;
    let is_multi_table = matches!(tree, FromTree::Join { .. });
    let mut sources: Vec<usize> = Vec::new();
    let mut assignments = Vec::with_capacity(update.assignments.len());
    for assignment in &update.assignments {
        let name = &assignment.column;
        let (named, column) = binder.assigned_column(level, name)?;
        let (source, column) = binder.changed_column(level, Privilege::Update, named, column)?;
        let mut others = sources.iter();
        if binder.blocks[level].belongs_to(source, named)
            && named != source
            && others.any(|other| *other != source && binder.blocks[level].belongs_to(*other, named))
        {
            let view = binder.blocks[level].sources[named].named_table();
            let name = view.map(|view| format!("{}.{}", view.database, view.info.name));
            return Err(Error::view_multiple_update(name.unwrap_or_default()));
        }
        let target = sources
            .iter()
            .position(|known| *known == source)
            .unwrap_or_else(|| {
                sources.push(source);
                sources.len() - 1
            });
        let Some(table) = binder.blocks[level].sources[source].table().cloned() else {
            return Err(Error::non_updatable_table(name, "UPDATE"));
        };
        let row = (source, &*table.info);
        let value = value_or_default(&mut binder, level, row, &table, column, &assignment.value)?;
        assignments.push(AssignmentPlan {
            target,
            column,
            slot: None,
            value,
            automatic: false,
        });
    }
    let mut targets = Vec::with_capacity(sources.len());
    for (at, source) in sources.iter().enumerate() {
        let target = make_target(&mut binder, level, *source)?;
        if binder.blocks[level].sources[*source].read_for.is_none() {
            let own = assignments.iter().filter(|assignment| assignment.target == at);
            let assigned = own.map(|assignment| assignment.column);
            env.check_columns(Privilege::Update, &target.table, assigned)?;
        }
        add_on_update(env, &target.table, at, &mut assignments, |_| None)?;
        targets.push(target);
    }
    refuse_moving_twice(&binder, level, &sources, &targets, &assignments)?;
    let assigned = Vec::from_iter(assignments.iter().map(|one| (sources[one.target], one.column)));
    refuse_rejoining(&binder, level, &tree, &assigned)?;
    let leading_target = leading_target(&tree, &sources);
    let (mut select, limit) = target_rows(
        &mut binder,
        level,
        tree,
        update.filter.as_ref(),
        &update.order_by,
        update.limit.as_ref(),
    )?;
    check_reads(&binder, level, &sources)?;
    let checks = checks_of_update(&mut binder, level, &sources);
    for assignment in &mut assignments {
        assignment.slot = binder.blocks[level].sources[sources[assignment.target]].slots[assignment.column];
    }
    let ignore = update.ignore;
    let mut plan = Box::new(UpdatePlan {
        is_multi_table,
        is_semi_join: update.order_by.is_empty()
            && update.limit.is_none()
            && update.filter.as_ref().is_some_and(has_semi_join),
        is_ordered: !update.order_by.is_empty(),
        leading_target,
        rows: Node::new(0.0, NodeKind::Empty),
        targets,
        assignments,
        checks,
        ignore,
        subqueries: Vec::new(),
    });
    select
        .items
        .extend(update_exprs(&mut plan).map(|expr| std::mem::replace(expr, Expr::null())));
    finish_write(binder, Action::Update(plan), select, limit)
}

/// Returns error 1706 if a table is updated under two aliases and an assignment changes its clustered key,
/// which would move the row.
fn refuse_moving_twice(
    binder: &Binder<'_>,
    level: usize,
    sources: &[usize],
    targets: &[TargetTable],
    assignments: &[AssignmentPlan],
) -> Result<()> {
    for (at, target) in targets.iter().enumerate() {
        let info = &target.table.info;
        let Some(before) = targets[..at]
            .iter()
            .position(|other| other.table.info.id == info.id)
        else {
            continue;
        };
        let clustered = info.indexes.iter().filter(|index| info.is_clustered(index));
        let parts = clustered.flat_map(|index| index.columns.iter().map(|part| part.offset));
        let key: Vec<usize> = parts
            .chain(info.handle_column().map(|column| column.offset))
            .collect();
        let moves = |a: &AssignmentPlan| [before, at].contains(&a.target) && key.contains(&a.column);
        if assignments.iter().any(moves) {
            let alias = |target: usize| &binder.blocks[level].sources[sources[target]].alias;
            return Err(Error::moved_under_two_names(alias(before), alias(at)));
        }
    }
    Ok(())
}

impl Binder<'_> {
    /// Resolves the target column of an UPDATE assignment to a source index and column index.
    fn assigned_column(&mut self, level: usize, name: &ColumnRef) -> Result<(usize, usize)> {
        let name = ColumnName::from(name);
        self.find_in_block(level, &name, Clause::Fields)?
            .ok_or_else(|| Error::unknown_column(name, Clause::Fields.as_str()))
    }
}

pub(in crate::binder) fn bind_delete(mut binder: Binder<'_>, delete: &Delete) -> Result<LogicalPlan> {
    if let Some(with) = &delete.with {
        binder.with(delete, with, None)?;
    }
    let level = binder.open_block(None);
    let tree = bind_targets(&mut binder, level, &delete.tables, &delete.hints)?;
    let names = &delete.targets;
    let multiple = !names.is_empty();
    let sources: Vec<usize> = if multiple {
        let sources = names.iter().map(|name| named_target(&binder, level, name));
        sources.collect::<Result<_>>()?
    } else {
        let mut named = binder.blocks[level].sources.iter();
        vec![named.position(|source| source.read_for.is_none()).unwrap_or(0)]
    };
    let sources = sources
        .into_iter()
        .map(|source| binder.deleted_source(level, source));
    let mut sources: Vec<usize> = sources.collect::<Result<_>>()?;
    if sources.len() > 1 {
        order_deletions(&tree, &mut sources);
    }
    let mut targets = Vec::with_capacity(sources.len());
    for source in &sources {
        targets.push(make_target(&mut binder, level, *source)?);
    }
    let leading_target = leading_target(&tree, &sources);
    let (select, limit) = target_rows(
        &mut binder,
        level,
        tree,
        delete.filter.as_ref(),
        &delete.order_by,
        delete.limit.as_ref(),
    )?;
    check_reads(&binder, level, &sources)?;
    let deleted = &binder.blocks[level].sources[sources[0]];
    if deleted.read_for.is_some() && !delete.returning.is_empty() {
        return Err(Error::not_supported_yet("RETURNING with a view"));
    }
    let (table, alias) = (targets[0].table.clone(), deleted.alias.clone());
    let plan = Box::new(DeletePlan {
        returning: super::returning::bind_returning(&mut binder, &table, &alias, &delete.returning)?,
        ignore: delete.ignore,
        leading_target,
        rows: Node::new(0.0, NodeKind::Empty),
        targets,
        subqueries: Vec::new(),
    });
    finish_write(binder, Action::Delete(plan), select, limit)
}

/// Resolves a target table name of a multi-table DELETE to a source index.
fn named_target(binder: &Binder<'_>, level: usize, name: &TableName) -> Result<usize> {
    let (database, table) = (name.database.as_deref(), &name.name);
    let mut sources = binder.blocks[level].sources.iter();
    let source = sources.position(|source| source.is_named(database, table));
    source.ok_or_else(|| Error::unknown_table(table, "MULTI DELETE"))
}
