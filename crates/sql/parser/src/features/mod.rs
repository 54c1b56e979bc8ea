//! What of MySQL's statements, clauses and hints is done here, what is refused, and what is read and changes nothing.
//!
//! `information_schema.sql_features` shows the table, and a test tries every row of it. The grammar reads from it which
//! statements are refused and which options of tables change nothing; other clauses that do are told by `Cursor::ignore`.
//!
//! The rows are in `statements`, `definitions` and `clauses`; `row` says what one is.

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

/// The statement that starts here, after the words `said`, where it is one that MySQL has and we do not.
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

/// The options of tables that change nothing.
pub(crate) fn ignored_table_options() -> impl Iterator<Item = &'static str> {
    all_features()
        .filter(|f| f.kind == FeatureKind::TableOption && f.support == Support::Warned(1618))
        .map(|f| f.name)
}

pub(crate) fn is_warned_of(name: &str) -> bool {
    all_features().any(|f| f.name == name && matches!(f.support, Support::Warned(_)))
}
