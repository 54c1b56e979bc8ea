//! Finds the databases that stored SQL text names, and renames one of them.
//!
//! The text is only tokenized, because a program can contain any statement. In `a.b`, the name `a` is a database
//! or a table. A doubtful case counts as a database, because renaming a table's qualifier only makes the text
//! fail, whereas a missed database would let a copy change its original.

use ilmenite_catalog::Name;
use ilmenite_parser::{LexMode, SourceToken, source_tokens};
use ilmenite_types::identifier;

/// The words that no column name can follow.
const BEFORE_OBJECTS: [&str; 8] = [
    "CALL", "EXISTS", "INTO", "JOIN", "SEQUENCE", "TABLE", "TO", "VIEW",
];

/// Returns whether a database has a table, view or sequence. Both names are in lower case.
pub(super) type ObjectLookup<'a> = &'a dyn Fn(&str, &str) -> bool;

/// A view's query, a program's body or a default expression.
pub(super) struct StoredText {
    tokens: Vec<SourceToken>,
}

impl StoredText {
    pub(super) fn new(text: &str, sql_mode: u64) -> Self {
        StoredText {
            tokens: source_tokens(text.as_bytes(), LexMode::of_sql_mode(sql_mode)),
        }
    }

    pub(super) fn has_keyword(&self, words: &[&str]) -> bool {
        self.tokens
            .iter()
            .any(|token| words.iter().any(|word| token.is(word)))
    }

    /// Returns whether the text seems to call the routine `name`.
    pub(super) fn calls(&self, name: &Name) -> bool {
        (0..self.tokens.len()).any(|at| self.is_named(at, &name.lower) && self.is_call(at))
    }

    pub(super) fn prepares_statement(&self) -> bool {
        (0..self.tokens.len()).any(|at| self.is(at, "PREPARE") && self.is(at + 2, "FROM"))
    }

    /// Returns the tokens that name `database`.
    pub(super) fn uses_of(&self, database: &Name, has_object: ObjectLookup<'_>) -> Vec<&SourceToken> {
        let named = Vec::from_iter((0..self.tokens.len()).filter(|at| self.is_named(*at, &database.lower)));
        let has_such_table =
            ["new", "old"].contains(&&*database.lower) || named.iter().any(|at| !self.is(at + 1, "."));
        let qualifies_object = |at: usize| {
            let Some(object) = self.tokens.get(at + 2).filter(|token| token.is_name()) else {
                // GRANT and REVOKE name a database as `ON name.*`.
                return self.follows(at, "ON");
            };
            let object = object.text.to_lowercase();
            let is_certain = |at: &usize| {
                self.is_named(at + 2, &object) && BEFORE_OBJECTS.iter().any(|word| self.follows(*at, word))
            };
            !has_such_table
                || self.is(at + 3, ".")
                || self.is(at + 3, "(")
                || has_object(&database.lower, &object)
                || named.iter().any(is_certain)
        };
        let is_database = |at: &&usize| match self.is(**at + 1, ".") {
            true => !self.follows(**at, ".") && qualifies_object(**at),
            false => self.is_statement_subject(**at),
        };
        named
            .iter()
            .filter(is_database)
            .map(|at| &self.tokens[*at])
            .collect()
    }

    /// Returns whether the token follows `DATABASE` or `SCHEMA`, as in DROP DATABASE IF EXISTS.
    fn is_statement_subject(&self, at: usize) -> bool {
        let mut before = self.tokens[..at].iter().rev();
        let word = before.find(|token| !["IF", "NOT", "EXISTS"].iter().any(|word| token.is(word)));
        word.is_some_and(|word| word.is("DATABASE") || word.is("SCHEMA"))
    }

    fn is_call(&self, at: usize) -> bool {
        let start = if self.follows(at, ".") {
            at.saturating_sub(2)
        } else {
            at
        };
        self.is(at + 1, "(") || self.follows(start, "CALL")
    }

    fn is_named(&self, at: usize, lower: &str) -> bool {
        self.tokens
            .get(at)
            .is_some_and(|token| token.is_name() && token.text.to_lowercase() == lower)
    }

    fn is(&self, at: usize, text: &str) -> bool {
        self.tokens.get(at).is_some_and(|token| token.is(text))
    }

    fn follows(&self, at: usize, text: &str) -> bool {
        at > 0 && self.is(at - 1, text)
    }
}

/// Replaces the database `from` with `to` in `text`.
pub(super) fn rename_in(
    text: &mut String,
    sql_mode: u64,
    [from, to]: [&Name; 2],
    has_object: ObjectLookup<'_>,
) {
    let quoted = identifier(&to.original);
    for token in StoredText::new(text, sql_mode)
        .uses_of(from, has_object)
        .iter()
        .rev()
    {
        text.replace_range(token.range.clone(), &quoted);
    }
}
