//! `INSERT … SELECT … ON DUPLICATE KEY UPDATE a = s.b`: columns of the query's tables. The query gives them too, behind those
//! that are inserted.

use std::ops::ControlFlow;

use ilmenite_error::Result;
use ilmenite_expr::{Coercibility, words_of_call};
use ilmenite_types::FieldType;
use sqlparser::ast::{
    Assignment, Expr as Ast, GroupByExpr, Ident, Query, SelectItem, SetExpr, Visit, Visitor,
};

use super::row::own_source;
use crate::binder::{Binder, DerivedColumn, SourceKind, VisibleColumn, same_name};
use crate::context::TableUse;

/// The columns that are read so.
#[derive(Default)]
pub(super) struct SourceColumns {
    /// As they are written, each once.
    pub names: Vec<Vec<Ident>>,
    pub types: Vec<FieldType>,
}

impl SourceColumns {
    /// The query with the columns that `updates` read of its tables; `None` when there are none. `own`: what names the table
    /// that is written to, and the row that would have been inserted.
    pub(super) fn add_to(
        &mut self,
        query: &Query,
        updates: &[Assignment],
        table: &TableUse,
        own: &[&str],
    ) -> Option<Query> {
        let mut query = query;
        while let (SetExpr::Query(inner), None, None, None) = (
            query.body.as_ref(),
            &query.with,
            &query.order_by,
            &query.limit_clause,
        ) {
            // In parentheses.
            query = inner;
        }
        let SetExpr::Select(select) = query.body.as_ref() else {
            return None;
        };
        // A row of several, or one that stands for others like it, has no such columns.
        let grouped = !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
        if select.from.is_empty() || select.distinct.is_some() || grouped {
            return None;
        }
        let mut found = Names {
            table,
            own,
            depth: 0,
            words: Vec::new(),
            names: &mut self.names,
        };
        for update in updates {
            let _ = update.value.visit(&mut found);
        }
        if self.names.is_empty() {
            return None;
        }
        let mut query = crate::copy::copied(query);
        if let SetExpr::Select(select) = query.body.as_mut() {
            let columns = self.names.iter().map(|name| match &name[..] {
                [column] => Ast::Identifier(column.clone()),
                _ => Ast::CompoundIdentifier(name.clone()),
            });
            select.projection.extend(columns.map(SelectItem::UnnamedExpr));
        }
        Some(query)
    }

    /// Each as a table of one column, behind the sources there are.
    pub(super) fn add_sources(
        &self,
        binder: &mut Binder<'_>,
        level: usize,
        table: &TableUse,
        visible: &mut Vec<VisibleColumn>,
    ) -> Result<()> {
        for (name, ty) in self.names.iter().zip(&self.types) {
            let at = binder.blocks[level].sources.len();
            let mut name = name.iter().rev().map(|part| part.value.clone());
            let kind = SourceKind::Derived {
                plan: None,
                origin: None,
                columns: vec![DerivedColumn {
                    name: name.next().unwrap_or_default(),
                    field_type: ty.clone(),
                    coercibility: Coercibility::Implicit,
                    never_null: false,
                }],
            };
            let alias = name.next();
            let mut source = own_source(table, alias.as_deref().unwrap_or_default(), kind);
            source.database = name.next();
            source.slots = vec![None];
            binder.blocks[level].sources.push(source);
            binder.blocks[level].slot(at, 0);
            if alias.is_none() {
                visible.push(VisibleColumn {
                    source: at,
                    column: 0,
                });
            }
        }
        Ok(())
    }
}

/// Gathers names that are neither of the table that is written to nor of the new row.
struct Names<'n> {
    table: &'n TableUse,
    own: &'n [&'n str],
    /// So many subqueries deep, where names are first of all theirs.
    depth: usize,
    /// Arguments that are still to be met and are no columns, by where they lie.
    words: Vec<*const Ast>,
    names: &'n mut Vec<Vec<Ident>>,
}

impl Visitor for Names<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Ast) -> ControlFlow<()> {
        if let Some(at) = self.words.iter().rposition(|word| std::ptr::eq(*word, expr)) {
            self.words.remove(at);
            return ControlFlow::Continue(());
        }
        let name = match expr {
            Ast::Function(call) => {
                self.words.extend(words_of_call(call).map(std::ptr::from_ref));
                return ControlFlow::Continue(());
            }
            Ast::Identifier(column) => std::slice::from_ref(column),
            Ast::CompoundIdentifier(name) => name,
            _ => return ControlFlow::Continue(()),
        };
        let own = match name {
            [column] => {
                let mut columns = self.table.info.public_columns();
                let word = column.quote_style.is_none()
                    && (column.value.starts_with('@') || column.value.eq_ignore_ascii_case("default"));
                word || columns.any(|own| same_name(&own.name.original, &column.value))
            }
            [.., table, _] => {
                table.value.starts_with("@@") || self.own.iter().any(|own| same_name(own, &table.value))
            }
            [] => true,
        };
        if self.depth == 0 && !own && !self.names.iter().any(|known| known == name) {
            self.names.push(name.to_vec());
        }
        ControlFlow::Continue(())
    }
}
