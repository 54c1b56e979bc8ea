//! Builds queries that select the types inside JSON documents.
//!
//! A server sends a document only as text, in which a decimal looks like a double and a date like a string. A
//! query therefore also lists the `JSON_TYPE` of each value, separated by commas: first of the root, then of
//! the members of all objects, and then of the elements of all arrays. The containers are in document order.

use crate::source_server::{Flavor, SourceServer};
use ilmenite_session::summary::COPY_COMMENT;

/// The statement without which a long list of types would be truncated.
pub(crate) const ALLOW_LONG_LISTS: &str = "SET group_concat_max_len = 1073741824";

/// The method by which a server lists the types.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum TypeListing {
    JsonTable,
    /// A loop with BENCHMARK, because MySQL 5.7 has no JSON_TABLE. It reads a materialized derived table, because
    /// each iteration would otherwise collect the document's values again.
    Loop,
    /// TiDB can run neither query. The list is NULL.
    Unavailable,
}

impl TypeListing {
    pub(crate) fn of(source: &SourceServer) -> TypeListing {
        match source.flavor {
            Flavor::TiDb => TypeListing::Unavailable,
            Flavor::MySql if !source.is_mysql_since((8, 0, 4)) => TypeListing::Loop,
            _ => TypeListing::JsonTable,
        }
    }
}

/// A builder of a query on one table. Its methods return expressions for the select list.
pub(crate) struct SelectBuilder {
    listing: TypeListing,
    /// The select list of the derived table, if the query needs one.
    derived: Option<Vec<String>>,
}

impl SelectBuilder {
    pub(crate) fn new(listing: TypeListing, has_json: bool) -> SelectBuilder {
        let derived = (has_json && listing == TypeListing::Loop).then(Vec::new);
        SelectBuilder { listing, derived }
    }

    /// Selects an expression on the table's columns.
    pub(crate) fn value(&mut self, expression: &str) -> String {
        let Some(derived) = &mut self.derived else {
            return expression.to_owned();
        };
        let alias = format!("ilmenite_{}", derived.len());
        derived.push(format!("{expression} AS {alias}"));
        alias
    }

    /// Selects the list of types in a JSON column, whose name is quoted.
    pub(crate) fn json_types(&mut self, column: &str) -> String {
        let root = self.value(&format!("JSON_TYPE({column})"));
        let nested = self.value(&format!("JSON_EXTRACT({column}, '$**.*', '$**[*]')"));
        match self.listing {
            TypeListing::JsonTable => format!(
                "CONCAT_WS(',', {root}, (SELECT GROUP_CONCAT(IFNULL(JSON_TYPE(ilmenite_value), 'NULL')) \
                 FROM JSON_TABLE({nested}, '$[*]' COLUMNS (ilmenite_value JSON PATH '$')) ilmenite_values))"
            ),
            TypeListing::Loop => format!(
                "IF((@at := -1) + LENGTH(@types := IFNULL({root}, '')) + BENCHMARK(IFNULL(JSON_LENGTH({nested}), 0), \
                 @types := CONCAT(@types, ',', JSON_TYPE(JSON_EXTRACT({nested}, CONCAT('$[', @at := @at + 1, ']'))))) \
                 > 0, @types, '')"
            ),
            TypeListing::Unavailable => "NULL".to_owned(),
        }
    }

    /// Returns the query. `rows` is the table with its WHERE and ORDER BY clauses.
    pub(crate) fn finish(self, list: &str, rows: &str, limit: Option<u64>) -> String {
        match (self.derived, limit) {
            // The LIMIT keeps the derived table from being merged.
            (Some(derived), _) => format!(
                "SELECT {COPY_COMMENT} {list} FROM (SELECT {} FROM {rows} LIMIT {}) selected",
                derived.join(", "),
                limit.unwrap_or(u64::MAX)
            ),
            (None, Some(limit)) => format!("SELECT {COPY_COMMENT} {list} FROM {rows} LIMIT {limit}"),
            (None, None) => format!("SELECT {COPY_COMMENT} {list} FROM {rows}"),
        }
    }
}
