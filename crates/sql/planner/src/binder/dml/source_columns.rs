//! Supports references to the source query's tables in `INSERT … SELECT … ON DUPLICATE KEY UPDATE a = s.b`.
//! The referenced columns are appended to the query's select list, after the inserted columns.

use std::ops::ControlFlow;

use ilmenite_error::Result;
use ilmenite_expr::{Coercibility, words_of_call};
use ilmenite_parser::sql::{Assignment, AstVisitor, ColumnRef, Expr as Ast, Query, QueryBody, Walk};
use ilmenite_plan::ResolvedTable;
use ilmenite_types::FieldType;

use super::assignment::{find_column, own_source};
use crate::binder::{Binder, VisibleColumn};
use crate::logical::query::{LogicalBody, LogicalQuery};
use crate::logical::source::{DerivedColumn, Source, SourceKind, same_name};

/// The columns of the source query's tables that ON DUPLICATE KEY UPDATE references.
#[derive(Default)]
pub(super) struct SourceColumns {
    /// The column names as written in the statement, without duplicates.
    pub names: Vec<ColumnRef>,
    pub types: Vec<FieldType>,
    /// The columns of the query's tables that have the name of a target column. They are never read, because
    /// a name that could mean either column is ambiguous.
    namesakes: Vec<Source>,
}

impl SourceColumns {
    /// Collects the columns of the tables of `query` that the assignments in `updates` reference.
    /// `own` lists the qualifiers that refer to the target table or to the row that would have been inserted.
    pub(super) fn collect(
        &mut self,
        binder: &Binder<'_>,
        query: &Query,
        updates: &[Assignment],
        table: &ResolvedTable,
        own: &[&str],
    ) {
        let mut query = query;
        while let QueryBody::Parenthesized(inner) = &query.body
            && query.is_bare()
        {
            // Unwrap a parenthesized query.
            query = inner;
        }
        let QueryBody::Select(select) = &query.body else {
            return;
        };
        // With GROUP BY or DISTINCT, a result row represents several source rows, so source columns cannot be
        // referenced.
        if select.from.is_empty() || select.distinct || !select.group_by.is_empty() {
            return;
        }
        let mut found = SourceColumnCollector {
            is_stored_function: &|name| binder.overrides_built_in(name),
            table,
            own,
            depth: 0,
            words: Vec::new(),
            names: &mut self.names,
        };
        for update in updates {
            let _ = update.value.walk(&mut found);
        }
    }

    /// Finds the columns of the tables of the bound `query` that share their name with a column of `table`,
    /// which is the target under the name `alias`.
    pub(super) fn find_namesakes(&mut self, query: &LogicalQuery, table: &ResolvedTable, alias: &str) {
        match &query.body {
            LogicalBody::Sorted { input, .. } => return self.find_namesakes(input, table, alias),
            // The tables of a query with aggregation are out of scope.
            LogicalBody::Select(select) if !select.grouped => {}
            _ => return,
        }
        let (mut qualified, mut others, mut database) = (Vec::new(), Vec::new(), None);
        for source in query
            .block
            .sources
            .iter()
            .filter(|source| source.read_for.is_none())
        {
            let mut columns = &mut others;
            if same_name(&source.alias, alias) {
                columns = &mut qualified;
                database.clone_from(&source.database);
            }
            let names = table.info.public_columns().map(|column| &column.name.original);
            for (name, ty) in names
                .filter_map(|name| source.find(name))
                .map(|at| source.column(at))
            {
                columns.push(derived_column(name, ty));
            }
        }
        for (alias, database, columns) in [(alias, database, qualified), ("", None, others)] {
            if !columns.is_empty() {
                let (width, kind) = (columns.len(), SourceKind::Derived { query: None, columns });
                self.namesakes
                    .push(Source::new(alias.to_owned(), database, width, kind));
            }
        }
    }

    /// Makes the referenced columns of the INSERT's source query resolvable by name, by adding each to the
    /// query block as a separate single-column FROM entry.
    pub(super) fn add_sources(
        &self,
        binder: &mut Binder<'_>,
        level: usize,
        table: &ResolvedTable,
        visible: &mut Vec<VisibleColumn>,
    ) -> Result<()> {
        for source in &self.namesakes {
            let at = binder.blocks[level].sources.len();
            visible.extend((0..source.slots.len()).map(|column| VisibleColumn::new(at, column)));
            binder.blocks[level].sources.push(source.clone());
        }
        for (name, ty) in self.names.iter().zip(&self.types) {
            let at = binder.blocks[level].sources.len();
            let kind = SourceKind::Derived {
                query: None,
                columns: vec![derived_column(&name.name, ty)],
            };
            let alias = &name.table;
            let mut source = own_source(table, alias.as_deref().unwrap_or_default(), kind);
            source.database.clone_from(&name.database);
            source.slots = vec![None];
            binder.blocks[level].sources.push(source);
            binder.blocks[level].slot(at, 0);
            if alias.is_none() {
                visible.push(VisibleColumn::new(at, 0));
            }
        }
        Ok(())
    }
}

fn derived_column(name: &str, ty: &FieldType) -> DerivedColumn {
    DerivedColumn {
        name: name.to_owned(),
        field_type: ty.clone(),
        coercibility: Coercibility::Implicit,
        never_null: false,
    }
}

/// A visitor that collects the column names that belong neither to the target table nor to the new row.
struct SourceColumnCollector<'n> {
    is_stored_function: &'n dyn Fn(&str) -> bool,
    table: &'n ResolvedTable,
    own: &'n [&'n str],
    /// The current subquery depth. Names inside a subquery are not collected, because they resolve to the
    /// subquery's tables first.
    depth: usize,
    /// The addresses of syntax tree nodes that the visitor must skip when it reaches them. They are function
    /// arguments that parse as column names but name sequences.
    words: Vec<*const Ast>,
    names: &'n mut Vec<ColumnRef>,
}

impl AstVisitor for SourceColumnCollector<'_> {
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
                let words = words_of_call(call).filter(|_| !(self.is_stored_function)(&call.name));
                self.words.extend(words.map(std::ptr::from_ref));
                return ControlFlow::Continue(());
            }
            Ast::Column(name) => name,
            _ => return ControlFlow::Continue(()),
        };
        let own = match &name.table {
            None => find_column(self.table, &name.name).is_ok(),
            Some(table) => self.own.iter().any(|own| same_name(own, table)),
        };
        if self.depth == 0 && !own && !self.names.iter().any(|known| known == name) {
            self.names.push(name.clone());
        }
        ControlFlow::Continue(())
    }
}
