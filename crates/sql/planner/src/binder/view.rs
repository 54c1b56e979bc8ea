//! Expands views in FROM. A view whose rows correspond directly to rows of its tables is merged: its tables
//! become hidden sources of the outer block, and its predicates are added to that block's predicates. Any
//! other view is bound once, and each reference reads it as a derived table.

use std::ops::ControlFlow;

use ilmenite_catalog::{TableId, TableInfo, ViewAlgorithm, ViewCheck};
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::{AggregateKind, BuildOptions, ColumnName, Expr, SortOrder};
use ilmenite_parser::sql::{
    self, AstVisitor, Expr as Ast, OrderItem, Query, QueryBody, Select, SelectItem, TableRef, Walk,
};
use ilmenite_plan::{JoinKind, Privilege, PrivilegeExtent, Resolution, ResolvedTable};
use ilmenite_types::{Collation, FieldType};

use super::derived_table::{SharedReference, derived_source};
use super::expr_format::{named_column, written};
use super::query::ordinal;
use super::{Binder, Clause, NamedSelectItem, OpenView, VisibleColumn};
use crate::condition::relevance::has_relevance;
use crate::condition::split_where;
use crate::logical::SharedKind;
use crate::logical::block::QueryBlock;
use crate::logical::join_tree::FromTree;
use crate::logical::query::LogicalQuery;
use crate::logical::source::{Source, SourceKind, ViewColumn, same_name};

/// The number of query blocks above which a view is merged only at its first reference. Otherwise views whose
/// subqueries each read the previous view twice would take exponential time to bind.
const MAX_MERGED_BLOCKS: usize = 100;

/// Identifies a view together with the user and host of the definer whose privileges apply in it.
pub(super) type ViewKey = (TableId, Option<(String, String)>);

/// The results of binding a view, which its later references reuse.
#[derive(Default)]
pub(super) struct KnownView {
    /// The number of query blocks that merging the view added.
    merged_blocks: usize,
    /// The view's query, with its contributions to `Binder::volatile_calls` and `Binder::effects`.
    rows: Option<(SharedReference, usize, usize)>,
}

impl Binder<'_> {
    /// Expands a view in the FROM clause of block `level`.
    pub(super) fn view(
        &mut self,
        level: usize,
        view: ResolvedTable,
        alias: String,
        readable: PrivilegeExtent,
    ) -> Result<(FromTree, Vec<VisibleColumn>)> {
        let name = format!("{}.{}", view.database, view.info.name);
        let (Some(definition), Some(use_)) = (view.info.view.clone(), view.view.clone()) else {
            return Err(Error::bug("the view has no stored query"));
        };
        if self.views.iter().any(|open| open.info.id == view.info.id) {
            return Err(Error::view_recursive(name));
        }
        self.enter()?;
        let used = (view.database.to_string(), view.info.name.original.clone());
        self.env.variables.borrow_mut().views.insert(used);
        let checks_all = definition.check == ViewCheck::Cascaded
            || self.views.last().is_some_and(|around| around.checks_all);
        self.views.push(OpenView {
            info: view.info.clone(),
            database: view.database.clone(),
            name: name.clone(),
            checks_all,
        });
        let ctes = std::mem::take(&mut self.ctes);
        self.env.acting.borrow_mut().push(use_.rights.clone());
        let checked = checks_all || definition.check == ViewCheck::Local;
        let merged = self.expand(level, &view.info, (use_.query()?, definition.algorithm), checked);
        self.env.acting.borrow_mut().pop();
        self.ctes = ctes;
        self.views.pop();
        self.leave();
        let expanded = merged.map_err(|error| match error.code {
            code::no_such_table
            | code::unknown_database
            | code::unknown_column
            | code::view_invalid
            | code::table_access_denied
            | code::column_access_denied
            | code::db_access_denied
            | code::routine_access_denied
            | code::does_not_exist => Error::view_invalid(&name),
            _ => error,
        })?;
        match expanded {
            ViewExpansion::Rows(query) => {
                let names: Vec<String> = view
                    .info
                    .columns
                    .iter()
                    .map(|c| c.name.original.clone())
                    .collect();
                let source = derived_source(*query, alias, &names).map_err(|_| Error::view_invalid(&name))?;
                self.add_source(
                    level,
                    Source {
                        database: Some(view.database.to_string()),
                        readable,
                        view: Some(view),
                        ..source
                    },
                )
            }
            ViewExpansion::Tables(tree, columns, denied) if columns.len() == view.info.columns.len() => {
                let source = Source::new(
                    alias,
                    Some(view.database.to_string()),
                    columns.len(),
                    SourceKind::View { columns },
                );
                let (_, visible) = self.add_source(
                    level,
                    Source {
                        readable,
                        denied,
                        view: Some(view),
                        ..source
                    },
                )?;
                Ok((tree, visible))
            }
            ViewExpansion::Tables(..) => Err(Error::view_invalid(&name)),
        }
    }

    /// Merges the innermost open view into block `level`, or else returns a reference to its shared query.
    fn expand(
        &mut self,
        level: usize,
        view: &TableInfo,
        (query, algorithm): (&Query, ViewAlgorithm),
        checked: bool,
    ) -> Result<ViewExpansion> {
        let definer = self.env.acting.borrow().iter().flatten().last().map(|rights| {
            let (user, host) = rights.user();
            (user.to_owned(), host.to_owned())
        });
        let key = (view.id, definer);
        let mut known = self.known_views.remove(&key).unwrap_or_default();
        let is_write = self.blocks[level].is_write;
        let (blocks_before, calls_before, effects_before) =
            (self.block_count, self.volatile_calls, self.effects);
        let expansion = match merged_select(query, algorithm, is_write) {
            Some(select)
                if self.fits(level, select)
                    && (is_write || known.merged_blocks <= MAX_MERGED_BLOCKS)
                    && !self.selects_correlated_subquery(select) =>
            {
                let merged = self.merge(level, select, &query.order_by, checked)?;
                known.merged_blocks = self.block_count - blocks_before;
                merged
            }
            _ => {
                let (rows, calls, effects) = match &known.rows {
                    Some(rows) => rows,
                    None => {
                        let query = self.query_in_from(query, None)?;
                        let rows = self.share(view.name.original.clone(), SharedKind::View, query);
                        &*known.rows.insert((
                            rows,
                            usize::from(self.volatile_calls > calls_before),
                            usize::from(self.effects > effects_before),
                        ))
                    }
                };
                self.volatile_calls += calls;
                self.effects += effects;
                ViewExpansion::Rows(Box::new(self.sampled_once(rows.query(), calls_before)))
            }
        };
        self.known_views.insert(key, known);
        Ok(expansion)
    }

    /// Returns the expression options for the view being bound, whose string literals use the collation that
    /// was in effect when the view was created. Returns `None` if the session's options apply.
    pub(super) fn options_of_view(&self) -> Option<BuildOptions> {
        Some(view_options(&self.views.last()?.info, self.env.options.clone()))
    }

    /// While a view is being bound, removes from `visible` the columns that were added to the table after the
    /// view was created.
    pub(super) fn hide_later_columns(
        &self,
        (database, table): (&str, &str),
        visible: &mut Vec<VisibleColumn>,
    ) -> Result<()> {
        let open = self.views.last().and_then(|open| open.info.view.as_deref());
        let view = open.or(self.env.described_view);
        let name = || format!("{database}.{table}").to_lowercase();
        if let Some(known) = view.and_then(|view| view.known_columns.get(&name())) {
            let found = self.env.context.table(database, table, true)?;
            let columns: Vec<_> = found.info.public_columns().collect();
            visible.retain(|at| {
                columns
                    .get(at.column)
                    .is_none_or(|column| known.contains(&column.name.lower))
            });
        }
        Ok(())
    }

    /// Records the meaning of a name or a join in the text of the view that is being described.
    pub(super) fn note_resolution(&self, span: sql::Span, resolution: impl FnOnce() -> Resolution) {
        if self.env.described_view.is_some() && self.views.is_empty() && !span.range().is_empty() {
            let mut resolutions = self.env.resolutions.borrow_mut();
            resolutions.insert((span.start, span.end), resolution());
        }
    }

    /// Keeps the text of the aliased expressions of a select list, if a view is being described.
    pub(super) fn note_select_list(&mut self, level: usize, select: &Select) {
        for item in select.items.iter().filter(|_| self.env.described_view.is_some()) {
            if let SelectItem::Expr {
                expr,
                alias: Some(alias),
            } = item
            {
                let text = match expr.without_parentheses() {
                    // A number would be a position in GROUP BY and ORDER BY.
                    Ast::Literal(_) => format!("COALESCE({expr})"),
                    _ => format!("({expr})"),
                };
                self.blocks[level].aliases.push((alias.clone(), text));
            }
        }
    }

    /// Records that `name` denotes an item of the select list of block `level`.
    pub(super) fn note_alias(&self, level: usize, name: &ColumnName<'_>) {
        let mut aliases = self.blocks[level].aliases.iter();
        if let Some((alias, text)) =
            aliases.find(|(alias, _)| name.table.is_none() && same_name(alias, name.column))
        {
            self.note_resolution(name.span, || Resolution::Alias {
                name: alias.clone(),
                expression: text.clone(),
            });
        }
    }

    /// Returns whether the view can be merged into this block. If the block has outer joins, the view must
    /// select only plain columns, because a computed column would not become NULL in NULL-extended rows.
    fn fits(&self, level: usize, select: &Select) -> bool {
        let is_name = |item: &SelectItem| {
            matches!(
                item,
                SelectItem::Expr {
                    expr: Ast::Column(_),
                    ..
                }
            )
        };
        !self.blocks[level].outer_joins || select.items.iter().all(is_name)
    }

    /// Returns whether a subquery in the select list cannot be bound without the view's own tables.
    fn selects_correlated_subquery(&self, select: &Select) -> bool {
        let mut visitor = MergeBlockerVisitor::new(|query| {
            let mut alone = Binder::new(self.env, None);
            (alone.views, alone.depth) = (self.views.clone(), self.depth);
            alone.query_in_from(query, None).is_ok()
        });
        select.items.iter().any(|item| item.walk(&mut visitor).is_break())
    }

    /// Merges a view: binds its FROM, WHERE and select list into block `level`, in a separate name scope.
    fn merge(
        &mut self,
        level: usize,
        select: &Select,
        order: &[OrderItem],
        checked: bool,
    ) -> Result<ViewExpansion> {
        let block = &mut self.blocks[level];
        let first = block.sources.len();
        let around = (
            block.parent.take(),
            block.visible.take(),
            std::mem::replace(&mut block.first_operand, first),
            std::mem::take(&mut block.selected),
        );
        let tree = self
            .bind_from(level, &select.from)?
            .ok_or_else(|| Error::bug("cannot merge a view that has no FROM clause"))?;
        let mut conditions = Vec::new();
        if let Some(selection) = &select.filter {
            let condition = self.expr(level, Clause::Where, selection)?;
            split_where(&self.blocks[level], condition, &mut conditions)?;
        }
        let block = &mut self.blocks[level];
        if checked {
            let mut checks = conditions.clone();
            block.joined_by(&tree, &mut checks);
            // The index has no entries for a row that is only about to be written.
            if block.is_write && checks.iter().any(has_relevance) {
                return Err(Error::not_supported_yet(
                    "writing to a view whose CHECK OPTION uses MATCH",
                ));
            }
            // Errors name the outermost view, which the statement writes to, even if the check comes from a
            // nested view.
            let name = self.views.first().map(|view| view.name.clone());
            let name = name.unwrap_or_default();
            let checks = checks.into_iter().map(|check| (name.clone(), check));
            block.view_checks.extend(checks);
        }
        block.view_conditions.extend(conditions);
        let is_write = block.is_write;
        // Like MySQL, check an INVOKER view's select items only if the statement uses them.
        let defers = self.is_invoker() && order.is_empty();
        let hides_rows = match self.check_own_sources(level, first) {
            Err(_)
                if defers && is_write && select.filter.is_none() && matches!(tree, FromTree::Source(_)) =>
            {
                true
            }
            checked => checked.map(|()| false)?,
        };
        let (mut columns, mut denied) = (Vec::with_capacity(select.items.len()), Vec::new());
        for item in &select.items {
            let SelectItem::Expr { expr: ast, .. } = item else {
                return Err(Error::bug(
                    "cannot merge a view whose select list contains an unexpanded *",
                ));
            };
            match self.check_columns_named(level, ast) {
                checked if defers => denied.extend((hides_rows || checked.is_err()).then_some(columns.len())),
                checked => checked?,
            }
            columns.push(self.view_column(level, ast)?);
        }
        if !order.is_empty() {
            self.blocks[level].view_order = self.order_of_view(level, select, &columns, order)?;
        }
        if !defers {
            self.check_own_sources(level, first)?;
        }
        let block = &mut self.blocks[level];
        (block.parent, block.visible, block.first_operand, block.selected) = around;
        // Mark the tables just added as belonging to this view, which will be the block's next FROM entry.
        // Tables that belong to a nested view stay assigned to that view.
        let view = block.sources.len();
        let own = block.sources[first..].iter_mut();
        for source in own.filter(|source| source.read_for.is_none()) {
            // The view's reads have been checked in its security context. The outer query must not check them
            // against its own user.
            source.readable = PrivilegeExtent::Table;
            source.denied.clear();
            source.read_for = Some(view);
        }
        Ok(ViewExpansion::Tables(tree, columns, denied))
    }

    /// Returns whether the innermost open view has SQL SECURITY INVOKER.
    pub(super) fn is_invoker(&self) -> bool {
        self.env.acting.borrow().last().is_some_and(Option::is_none)
    }

    /// Checks the SELECT privilege for reading the rows of `source`, and the given columns.
    pub(super) fn check_readable(&self, source: &Source, columns: impl Iterator<Item = usize>) -> Result<()> {
        let Some(table) = source.named_table().filter(|_| is_restricted(source)) else {
            return Ok(());
        };
        let columns = Vec::from_iter(columns);
        if source.denied.len() == source.column_count() || columns.iter().any(|at| source.denied.contains(at))
        {
            return Err(Error::view_invalid(format!(
                "{}.{}",
                table.database, table.info.name
            )));
        }
        match source.readable {
            PrivilegeExtent::Columns => self.env.check_columns(Privilege::Select, table, columns),
            PrivilegeExtent::Table => Ok(()),
        }
    }

    /// Checks the columns that the view being merged has read so far. Its sources start at `first`.
    fn check_own_sources(&self, level: usize, first: usize) -> Result<()> {
        let mut own = self.blocks[level].sources[first..].iter();
        own.try_for_each(|source| self.check_readable(source, source.columns_used()))
    }

    /// Checks the columns of the view's tables that a select item names.
    fn check_columns_named(&mut self, level: usize, item: &Ast) -> Result<()> {
        let mut names = ColumnCollector(Vec::new());
        if self.blocks[level].sources.iter().any(is_restricted) {
            let _ = item.walk(&mut names);
        }
        for name in &names.0 {
            // Binding the item reports an unknown or ambiguous name.
            if let Ok(Some((source, column))) = self.find_in_block(level, &name.into(), Clause::Fields) {
                self.check_readable(&self.blocks[level].sources[source], [column].into_iter())?;
            }
        }
        Ok(())
    }

    /// Binds the view's ORDER BY, which may refer to the view's select list by name or by position.
    fn order_of_view(
        &mut self,
        level: usize,
        select: &Select,
        columns: &[(ViewColumn, FieldType)],
        items: &[OrderItem],
    ) -> Result<Vec<(Expr, bool)>> {
        let block = &mut self.blocks[level];
        for (item, (stands_for, _)) in select.items.iter().zip(columns) {
            let name = match item {
                SelectItem::Expr { expr, alias } => alias.clone().unwrap_or_else(|| written(expr)),
                SelectItem::Star { .. } => {
                    return Err(Error::bug(
                        "cannot merge a view whose select list contains an unexpanded *",
                    ));
                }
            };
            let expr = match stands_for {
                ViewColumn::Column(source, column) => block.column_expr(*source, *column),
                ViewColumn::Computed(expr) => expr.clone(),
            };
            block.selected.push(NamedSelectItem {
                name,
                expr,
                is_column: true,
            });
        }
        let mut keys = Vec::with_capacity(items.len());
        for item in items {
            let key = match ordinal(&item.expr, columns.len())? {
                Some(at) => self.blocks[level].selected[at].expr.clone(),
                None => self.expr(level, Clause::OrderBy, &item.expr)?,
            };
            keys.extend(SortOrder::of(item).keys(key));
        }
        Ok(keys)
    }

    /// Binds one column of a merged view. If it is a plain reference to a table column, no slot is allocated
    /// until the outer query uses it, so that unused columns are not read.
    fn view_column(&mut self, level: usize, ast: &Ast) -> Result<(ViewColumn, FieldType)> {
        if let Some(name) = named_column(ast)
            && let Some((source, column)) = self.find_in_block(level, &name, Clause::Fields)?
        {
            let found = &self.blocks[level].sources[source];
            let ty = found.column(column).1.clone();
            return Ok((ViewColumn::Column(source, column), ty));
        }
        let expr = self.expr(level, Clause::Fields, ast)?;
        let ty = expr.field_type().clone();
        Ok((ViewColumn::Computed(expr), ty))
    }
}

impl QueryBlock {
    /// Collects the inner join predicates of a view for WITH CHECK OPTION. The joins of nested views are
    /// skipped, because each view's own check option covers them.
    fn joined_by(&self, tree: &FromTree, conditions: &mut Vec<Expr>) {
        let FromTree::Join {
            kind,
            left,
            right,
            on,
            ..
        } = tree
        else {
            return;
        };
        let mut sources = Vec::new();
        tree.sources(&mut sources);
        let mut parts = sources.into_iter().map(|mut source| {
            while let Some(view) = self.sources[source].read_for {
                source = view;
            }
            source
        });
        let first = parts.next();
        if parts.all(|part| Some(part) == first) {
            return;
        }
        self.joined_by(left, conditions);
        if *kind == JoinKind::Inner {
            self.joined_by(right, conditions);
            conditions.extend(on.iter().cloned());
        }
    }
}

/// Returns the session's options with the collations that were in effect when the view was created.
pub fn view_options(view: &TableInfo, session: BuildOptions) -> BuildOptions {
    BuildOptions {
        collation: Collation::by_name(&view.collate).unwrap_or(session.collation),
        utf8mb4_collation: view.recorded_collation().unwrap_or(session.utf8mb4_collation),
        ..session
    }
}

enum ViewExpansion {
    Rows(Box<LogicalQuery>),
    /// The view's tables, its columns, and the value of `Source::denied`.
    Tables(FromTree, Vec<(ViewColumn, FieldType)>, Vec<usize>),
}

/// Returns the view's SELECT if the view is mergeable, which means that each view row corresponds to one row
/// of its FROM clause. `changing` is set for DML, where neither an ORDER BY nor a selected subquery
/// prevents merging.
pub(super) fn merged_select(query: &Query, algorithm: ViewAlgorithm, changing: bool) -> Option<&Select> {
    let plain = algorithm != ViewAlgorithm::TempTable
        && query.with.is_none()
        && query.limit.is_none()
        && query.locks.is_empty()
        && (changing || query.order_by.is_empty());
    let select = match &query.body {
        QueryBody::Select(select) => select,
        QueryBody::Parenthesized(in_parentheses) if plain => {
            return merged_select(in_parentheses, algorithm, changing);
        }
        _ => return None,
    };
    let plain = plain
        && select.group_by.is_empty()
        && select.having.is_none()
        && !select.distinct
        && !select.from.is_empty();
    let mut found = MergeBlockerVisitor::new(|_| changing);
    let rows = select
        .items
        .iter()
        .all(|item| !matches!(item, SelectItem::Star { .. }) && item.walk(&mut found).is_continue());
    (plain && rows).then_some(select.as_ref())
}

/// Returns the view's FROM clause if the form of its query permits updates. The view is then updatable if one
/// of those tables is.
pub fn is_updatable(query: &Query, algorithm: ViewAlgorithm) -> Option<&[TableRef]> {
    merged_select(query, algorithm, true).map(|select| &select.from[..])
}

/// A visitor that stops at constructs that prevent view merging: aggregates, window functions, and the subqueries
/// that `allows` rejects.
struct MergeBlockerVisitor<F> {
    allows: F,
    /// The number of subqueries around the current node.
    depth: usize,
}

impl<F: FnMut(&Query) -> bool> MergeBlockerVisitor<F> {
    fn new(allows: F) -> Self {
        MergeBlockerVisitor { allows, depth: 0 }
    }
}

impl<F: FnMut(&Query) -> bool> AstVisitor for MergeBlockerVisitor<F> {
    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        self.depth += 1;
        match self.depth > 1 || (self.allows)(query) {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Ast) -> ControlFlow<()> {
        match expr {
            _ if self.depth > 0 => ControlFlow::Continue(()),
            Ast::Function(call)
                if call.over.is_some()
                    || (call.database.is_none()
                        && AggregateKind::from_name(&call.name.to_uppercase()).is_some()) =>
            {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        }
    }
}

fn is_restricted(source: &Source) -> bool {
    source.readable == PrivilegeExtent::Columns || !source.denied.is_empty()
}

struct ColumnCollector(Vec<sql::ColumnRef>);

impl AstVisitor for ColumnCollector {
    fn visit_column(&mut self, column: &sql::ColumnRef) -> ControlFlow<()> {
        self.0.push(column.clone());
        ControlFlow::Continue(())
    }
}

/// Returns whether the FROM list contains an outer join.
pub(super) fn has_outer_join(list: &[TableRef]) -> bool {
    fn is_outer(table: &TableRef) -> bool {
        let TableRef::Join(join) = table else { return false };
        matches!(join.kind, sql::JoinKind::Left | sql::JoinKind::Right)
            || is_outer(&join.left)
            || is_outer(&join.right)
    }
    list.iter().any(is_outer)
}
