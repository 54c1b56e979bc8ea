//! Prints the query of a view so that it has the same meaning when a dump creates the view again.
//!
//! A view's stored text depends on two things that a dump lacks: the `sql_mode` of its creation, and the columns that its
//! tables had then. Text that depends on neither stays as it was written.

use std::borrow::Cow;
use std::collections::BTreeSet;

use ilmenite_catalog::{TableInfo, ViewInfo};
use ilmenite_error::{Result, code};
use ilmenite_plan::{Resolution, Resolutions};
use ilmenite_types::identifier;

use super::views::{ViewSource, describe, query_of, statements};
use crate::context::SessionContext;

impl SessionContext {
    /// Returns the definition with a query that can be parsed in the default `sql_mode`, and resolved against the
    /// current columns. A definition that is not a view is returned unchanged.
    pub fn with_portable_query<'t>(
        &self,
        database: &str,
        table: &'t TableInfo,
    ) -> Result<Cow<'t, TableInfo>> {
        let Some(stored) = &table.view else {
            return Ok(Cow::Borrowed(table));
        };
        let later = self.later_columns(stored);
        if stored.sql_mode == 0 && later.is_empty() {
            return Ok(Cow::Borrowed(table));
        }
        // The printed tree gives each expression an alias, so a qualifier cannot rename a derived table's column.
        let mut view = ViewInfo {
            select: query_of(&*statements(self, stored)?)?.to_string(),
            sql_mode: 0,
            ..ViewInfo::clone(stored)
        };
        // The expressions that replace aliases have names of their own, which the second pass qualifies.
        for _ in 0..2 {
            match describe(
                self,
                table,
                ViewSource {
                    database,
                    view: &view,
                },
            ) {
                Ok((planned, _)) => view.select = resolved(&view.select, &planned.resolutions, &later),
                Err(error) if error.code == code::query_interrupted => return Err(error),
                // The definition of an invalid view is still shown, because it is needed to repair the view.
                Err(_) => break,
            }
        }
        Ok(Cow::Owned(TableInfo {
            view: Some(Box::new(view)),
            ..table.clone()
        }))
    }

    /// Returns the lowercase names of the columns that were added to the view's tables after its creation.
    fn later_columns(&self, view: &ViewInfo) -> BTreeSet<String> {
        let (schema, mut later) = (self.schema(), BTreeSet::new());
        for (name, known) in &view.known_columns {
            let table = name
                .split_once('.')
                .and_then(|(database, table)| schema.table(database, table));
            let columns = table.iter().flat_map(|table| table.public_columns());
            later.extend(
                columns
                    .map(|column| column.name.lower.clone())
                    .filter(|name| !known.contains(name)),
            );
        }
        later
    }
}

/// Qualifies the columns and expands the aliases whose names are also in `later`, and names the columns of each NATURAL
/// join.
fn resolved(query: &str, resolutions: &Resolutions, later: &BTreeSet<String>) -> String {
    let mut edits = Vec::new();
    for (&(start, end), resolution) in resolutions {
        match resolution {
            Resolution::Column { table, column } if later.contains(&column.to_lowercase()) => {
                edits.push((start..start, format!("{}.", identifier(table))));
            }
            Resolution::Alias { name, expression } if later.contains(&name.to_lowercase()) => {
                edits.push((start..end, expression.clone()));
            }
            Resolution::Column { .. } | Resolution::Alias { .. } => {}
            Resolution::NaturalJoin(columns) => {
                let columns = Vec::from_iter(columns.iter().map(|column| identifier(column)));
                let condition = match columns.is_empty() {
                    true => " ON TRUE".to_owned(),
                    false => format!(" USING ({})", columns.join(", ")),
                };
                edits.extend([
                    (start..start + "NATURAL ".len(), String::new()),
                    (end..end, condition),
                ]);
            }
        }
    }
    edits.sort_by_key(|(range, _)| std::cmp::Reverse(range.start));
    let mut query = query.to_owned();
    for (range, text) in edits {
        query.replace_range(range, &text);
    }
    query
}
