//! Binds the select list: expands wildcards and derives the names and metadata of the result columns.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op};
use ilmenite_parser::sql::{Expr as Ast, Select, SelectItem, Span};
use ilmenite_plan::{Privilege, PrivilegeExtent, ResultColumn, WildcardExpansion};
use ilmenite_types::FieldFlags;

use crate::binder::expr_format::{named_column, written};
use crate::binder::query::{QueryUse, TrailingClauses, ordinal};
use crate::binder::{Binder, Clause, NamedSelectItem};
use crate::condition::constant_one;
use crate::logical::block::QueryBlock;
use crate::logical::source::SourceKind;

/// A bound select list item.
pub(crate) struct BoundSelectItem {
    pub expr: Expr,
    pub column: ResultColumn,
}

/// The maximum number of columns in a result.
const MAX_ITEMS: usize = u16::MAX as usize;

impl Binder<'_> {
    /// Binds the select list as the query's reader needs it.
    pub(super) fn select_list(
        &mut self,
        level: usize,
        select: &Select,
        tail: &TrailingClauses<'_>,
    ) -> Result<Vec<BoundSelectItem>> {
        let unnamed = |expr: Expr| BoundSelectItem {
            column: ResultColumn::computed("", expr.field_type().clone()),
            expr,
        };
        if let (QueryUse::Existence, [SelectItem::Star { table: None, .. }]) = (tail.usage, &select.items[..])
            && !select.from.is_empty()
            && select.having.is_none()
            && tail.order_by.is_empty()
            && !(select.distinct && tail.limit.as_ref().is_some_and(|limit| limit.offset.is_some()))
            && !select.group_by.iter().any(|key| ordinal(key, 1).is_err())
        {
            let items = vec![unnamed(constant_one())];
            self.names_known(level, &items);
            return Ok(items);
        }
        let mut items = self.items(level, &select.items, !select.from.is_empty())?;
        if let QueryUse::WithColumns(names) = tail.usage {
            for name in names {
                items.push(unnamed(self.named(level, &name.into(), true)?));
            }
        }
        Ok(items)
    }

    pub(in crate::binder) fn items(
        &mut self,
        level: usize,
        projection: &[SelectItem],
        has_from: bool,
    ) -> Result<Vec<BoundSelectItem>> {
        let (mut items, mut counted) = (Vec::<BoundSelectItem>::with_capacity(projection.len()), 0);
        for item in projection {
            // A subquery may reference the aliases of earlier select list items.
            self.names_known(level, &items);
            // Check the limits on the number of columns and on expression size after each item, not only at
            // the end, because every `*` adds a copy of all the expressions that it expands to.
            if items.len() > MAX_ITEMS {
                return Err(Error::too_many_columns());
            }
            for item in &items[std::mem::replace(&mut counted, items.len())..] {
                self.env.options.count_copies(&item.expr, 1)?;
            }
            match item {
                SelectItem::Expr { expr: ast, alias } => {
                    let expr = self.expr(level, Clause::Fields, ast)?;
                    let column = self.result_column(level, &expr, alias.clone(), ast);
                    let expr = expr.into_selected();
                    items.push(BoundSelectItem { expr, column });
                }
                SelectItem::Star { table: None, span } => {
                    if !has_from {
                        return Err(Error::no_tables_used());
                    }
                    let columns: Vec<(usize, usize)> = match &self.blocks[level].visible {
                        Some(visible) => visible
                            .iter()
                            .filter(|column| !column.is_unlisted)
                            .map(|column| (column.source, column.column))
                            .collect(),
                        None => {
                            let sources = self.blocks[level].sources.iter().enumerate();
                            sources
                                .filter(|(_, s)| s.read_for.is_none())
                                .flat_map(|(at, s)| s.listed_columns().map(move |column| (at, column)))
                                .collect()
                        }
                    };
                    for source in 0..self.blocks[level].sources.len() {
                        self.check_all_read(level, source)?;
                    }
                    self.star(level, *span, columns.iter().copied());
                    for (source, column) in columns {
                        items.push(self.column_item(level, source, column));
                    }
                }
                SelectItem::Star {
                    table: Some(name),
                    span,
                } => {
                    let (database, table) = (name.database.as_deref(), &name.name);
                    let mut columns = Vec::new();
                    for (at, source) in self.blocks[level].sources.iter().enumerate() {
                        if source.is_named(database, table) {
                            self.check_all_read(level, at)?;
                            columns.extend(source.listed_columns().map(|column| (at, column)));
                        }
                    }
                    if columns.is_empty() {
                        return Err(Error::unknown_table(table, "field list"));
                    }
                    self.star(level, *span, columns.iter().copied());
                    for (source, column) in columns {
                        items.push(self.column_item(level, source, column));
                    }
                }
            }
        }
        self.names_known(level, &items);
        Ok(items)
    }

    fn names_known(&mut self, level: usize, items: &[BoundSelectItem]) {
        let selected = &mut self.blocks[level].selected;
        let new = items[selected.len()..].iter().map(|item| NamedSelectItem {
            name: item.column.name.clone(),
            expr: item.expr.clone(),
            is_column: !item.column.original_name.is_empty(),
        });
        selected.extend(new);
    }

    /// Records the expansion of a `*`. A view definition needs it, because a view keeps the columns that
    /// existed when it was created.
    fn star(&self, level: usize, span: Span, columns: impl Iterator<Item = (usize, usize)>) {
        if !self.env.mode.describing || !self.views.is_empty() {
            return;
        }
        let sources = &self.blocks[level].sources;
        let named = columns.map(|(source, column)| {
            let source = &sources[source];
            (source.alias.clone(), source.column(column).0.to_owned())
        });
        // Some queries are bound more than once.
        let mut stars = self.env.stars.borrow_mut();
        stars.retain(|star| star.place != span.range());
        stars.push(WildcardExpansion {
            place: span.range(),
            columns: named.collect(),
        });
    }

    /// Returns error 1142 unless the user may read all columns of the source, so that `*` does not reveal the
    /// names of unreadable columns.
    pub(super) fn check_all_read(&self, level: usize, source: usize) -> Result<()> {
        let source = &self.blocks[level].sources[source];
        match (source.readable, source.named_table()) {
            (PrivilegeExtent::Columns, Some(table)) => self.env.check_all_columns(Privilege::Select, table),
            _ => Ok(()),
        }
    }

    pub(super) fn column_item(&mut self, level: usize, source: usize, column: usize) -> BoundSelectItem {
        let expr = self.blocks[level].column_expr(source, column);
        let column = column_of(&self.blocks[level], source, column, None, &expr);
        BoundSelectItem { expr, column }
    }

    fn result_column(&self, level: usize, expr: &Expr, alias: Option<String>, ast: &Ast) -> ResultColumn {
        let block = &self.blocks[level];
        // Resolve a view column by name. Its expression does not identify it, because several view columns
        // may have the same expression.
        if block.sources.iter().any(|source| source.view.is_some())
            && !matches!(expr.op, Op::Param(_))
            && let Some(name) = named_column(ast)
            && let Ok(Some((source, column))) = self.find_in_block(level, &name, Clause::Fields)
            && matches!(block.sources[source].kind, SourceKind::View { .. })
        {
            return column_of(block, source, column, alias, expr);
        }
        if let Op::Column { slot, .. } = &expr.op
            && let Some((source, column)) = block.owner(*slot)
        {
            // The result column keeps the letter case used in the query, except that a view column keeps its
            // declared name.
            let named = &block.sources[block.as_named(source, column).0].kind;
            let written = match ast {
                _ if matches!(named, SourceKind::View { .. }) => None,
                _ if matches!(named, SourceKind::Virtual { table } if table.is_view()) => None,
                Ast::Column(column) => Some(column.name.clone()),
                _ => None,
            };
            return column_of(block, source, column, alias.or(written), expr);
        }
        let name = alias.unwrap_or_else(|| written(ast));
        ResultColumn {
            coercibility: expr.coercibility(),
            ..ResultColumn::computed(name, expr.field_type().clone())
        }
    }
}

fn column_of(
    block: &QueryBlock,
    source: usize,
    column: usize,
    name: Option<String>,
    expr: &Expr,
) -> ResultColumn {
    let (source, column) = block.as_named(source, column);
    let may_be_missing = block.optional & 1 << source != 0;
    let source = &block.sources[source];
    let (own, ty) = source.column(column);
    let original_table = match &source.kind {
        _ if source.view.is_some() => source.alias.clone(),
        SourceKind::Table(table) => table.info.name.original.clone(),
        SourceKind::Virtual { table } => table.name().to_owned(),
        SourceKind::Derived { .. }
        | SourceKind::Lateral { .. }
        | SourceKind::View { .. }
        | SourceKind::NewRow { .. } => String::new(),
    };
    let mut ty = ty.clone();
    if may_be_missing {
        ty.flags.set(FieldFlags::NOT_NULL, false);
    }
    ResultColumn {
        name: name.unwrap_or_else(|| own.to_owned()),
        original_name: own.to_owned(),
        table: source.alias.clone(),
        original_table,
        schema: source.database.clone().unwrap_or_default(),
        field_type: ty,
        coercibility: expr.coercibility(),
        // `select::nullability` sets this after all clauses have been bound.
        never_null: false,
    }
}
