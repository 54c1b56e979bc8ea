//! The table of MySQL statements, clauses and hints, with whether each is supported, rejected, or ignored
//! with a warning.
//!
//! `information_schema.sql_features` exposes the table, and a test runs the example of every row. The grammar
//! uses the table to recognize unsupported statements and ignored table options. Other ignored clauses are
//! reported through `Cursor::ignore`.
//!
//! The rows are in `statements`, `definitions` and `clauses`, and `row` defines their type.

mod clauses;
mod definitions;
mod row;
mod statements;

use super::cursor::Cursor;

pub use row::{Feature, FeatureKind, Support};

pub fn all_features() -> impl Iterator<Item = &'static Feature> {
    [statements::FEATURES, definitions::FEATURES, clauses::FEATURES]
        .into_iter()
        .flatten()
}

/// Returns the name of the unsupported MySQL statement at the cursor, if there is one. `said` holds the
/// leading keywords that were already consumed.
pub(crate) fn refused_statement(c: &Cursor, said: &str) -> Option<&'static str> {
    let refused =
        all_features().filter(|f| f.kind == FeatureKind::Statement && f.support == Support::Refused(1235));
    refused.map(|f| f.name).find(|name| {
        let rest = name.strip_prefix(said);
        rest.is_some_and(|rest| {
            rest.split(' ')
                .enumerate()
                .all(|(at, word)| c.peek_word_at(at, word))
        })
    })
}

/// Returns the names of the table options that are ignored with a warning.
pub(crate) fn ignored_table_options() -> impl Iterator<Item = &'static str> {
    all_features()
        .filter(|f| f.kind == FeatureKind::TableOption && f.support == Support::Warned(1618))
        .map(|f| f.name)
}

pub(crate) fn is_warned_of(name: &str) -> bool {
    all_features().any(|f| f.name == name && matches!(f.support, Support::Warned(_)))
}
