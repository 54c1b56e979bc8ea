//! Binds derived tables and lateral tables, and registers the queries that several places read.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_expr::Op;
use ilmenite_parser::sql::{DerivedTable, Query};
use ilmenite_plan::ResultColumn;

use super::Binder;
use super::query::QueryUse;
use crate::logical::query::{LogicalBody, LogicalQuery, Subquery};
use crate::logical::source::{DerivedColumn, Source, SourceKind, same_name};
use crate::logical::{SharedKind, SharedQuery, resolve_shared};

/// The position and the columns of an entry of `LogicalPlan::shared`.
#[derive(Clone)]
pub(super) struct SharedReference(usize, Arc<[ResultColumn]>);

impl SharedReference {
    /// Returns a query that reads the shared rows.
    pub(super) fn query(&self) -> LogicalQuery {
        LogicalQuery::of(LogicalBody::Shared(self.0), self.1.clone())
    }
}

impl Binder<'_> {
    pub(super) fn derived_table(&mut self, level: usize, table: &DerivedTable) -> Result<Source> {
        let DerivedTable {
            lateral,
            query,
            alias,
            columns,
        } = table;
        if *lateral {
            return self.lateral(level, alias, columns, |binder, carrier| {
                binder.query_in_from(query, Some(carrier))
            });
        }
        let calls_before = self.volatile_calls;
        let query = self.query_in_from(query, self.around(level))?;
        derived_source(self.sampled_once(query, calls_before), alias.clone(), columns)
    }

    /// Binds a table that may reference the preceding tables, by calling `bind` with its carrier block. If the table
    /// has no outer references, it is an ordinary derived table.
    pub(super) fn lateral(
        &mut self,
        level: usize,
        alias: &str,
        names: &[String],
        bind: impl FnOnce(&mut Self, usize) -> Result<LogicalQuery>,
    ) -> Result<Source> {
        let calls_before = self.volatile_calls;
        let carrier = self.open_carrier(level);
        let query = bind(self, carrier)?;
        let outer = self.close_block()?.outer;
        if outer.is_empty() {
            return derived_source(self.sampled_once(query, calls_before), alias.to_owned(), names);
        }
        let (subquery, columns) = (self.next_subquery_id(), derived_columns(&query, names)?);
        self.blocks[level].add_subquery(
            Subquery::new(subquery, query, None, self.volatile_calls > calls_before),
            outer,
        );
        Ok(Source::new(
            alias.to_owned(),
            None,
            columns.len(),
            SourceKind::Lateral { subquery, columns },
        ))
    }

    pub(super) fn query_in_from(&mut self, query: &Query, around: Option<usize>) -> Result<LogicalQuery> {
        self.enter()?;
        let query = self.query(query, around, QueryUse::Rows)?;
        self.leave();
        Ok(query)
    }

    /// Returns the query block that holds the enclosing subquery's outer references, so that a derived table inside
    /// the subquery can use them too. Returns `None` outside a subquery.
    pub(super) fn around(&self, level: usize) -> Option<usize> {
        self.blocks[level]
            .parent
            .filter(|&parent| self.blocks[parent].carrier)
    }

    /// Materializes a derived table that numbers its rows with a user variable, because its readers expect the
    /// variable's final value. Inside a subquery, which may run many times, it also materializes a table that
    /// initializes a variable or draws a random sample (`ORDER BY RAND() LIMIT n`). `calls_before` is the value of
    /// `volatile_calls` before the table was bound.
    pub(super) fn sampled_once(&mut self, mut query: LogicalQuery, calls_before: usize) -> LogicalQuery {
        if self.volatile_calls == calls_before
            || query.block.has_locks()
            || !query.outer_references().is_empty()
        {
            return query;
        }
        let assigns = query.has_volatile(|op| matches!(op, Op::Assign(_)));
        let is_materialized = match self.blocks.iter().any(|block| block.carrier) {
            true => assigns || resolve_shared(&self.shared, &query).limit.is_some(),
            false => assigns && !(query.block.sources.is_empty() && query.plain_select().is_some()),
        };
        if !is_materialized {
            return query;
        }
        self.volatile_calls = calls_before;
        self.share("sample".into(), SharedKind::Materialized, query)
            .query()
    }

    pub(super) fn share(&mut self, name: String, kind: SharedKind, query: LogicalQuery) -> SharedReference {
        let reference = SharedReference(self.shared.len(), query.columns.clone());
        self.shared.push(SharedQuery {
            name,
            kind,
            query: Some(query),
        });
        reference
    }
}

/// Creates the source for a derived table. `names` replaces the query's column names unless it is empty.
pub(super) fn derived_source(query: LogicalQuery, alias: String, names: &[String]) -> Result<Source> {
    let columns = derived_columns(&query, names)?;
    let query = Some(Box::new(query));
    Ok(Source::new(
        alias,
        None,
        columns.len(),
        SourceKind::Derived { query, columns },
    ))
}

fn derived_columns(query: &LogicalQuery, names: &[String]) -> Result<Vec<DerivedColumn>> {
    if !names.is_empty() && names.len() != query.columns.len() {
        return Err(Error::view_wrong_list());
    }
    let mut columns: Vec<DerivedColumn> = Vec::with_capacity(query.columns.len());
    for (at, column) in query.columns.iter().enumerate() {
        let name = names.get(at).unwrap_or(&column.name).clone();
        if columns.iter().any(|known| same_name(&known.name, &name)) {
            return Err(Error::duplicate_column(name));
        }
        columns.push(DerivedColumn::of(column, name));
    }
    Ok(columns)
}
