//! Parses CREATE VIEW and ALTER VIEW.

use super::account;
use super::ast::*;
use super::cursor::{Cursor, Parse};
use crate::grammar::{QueryOwner, query_text};
use crate::token::Symbol;

/// The object types that can follow ALGORITHM, DEFINER or SQL SECURITY in CREATE or ALTER.
const OBJECTS: &[&str] = &[
    "VIEW",
    "TABLE",
    "PROCEDURE",
    "FUNCTION",
    "TRIGGER",
    "EVENT",
    "SEQUENCE",
];

/// The maximum number of tokens between CREATE and the object type.
const LONGEST_PREFIX: usize = 20;

/// Returns whether the tokens after CREATE or ALTER define a view.
pub(crate) fn is_next(c: &Cursor) -> bool {
    let prefix = ["VIEW", "OR", "ALGORITHM", "DEFINER", "SQL"];
    let object = (0..LONGEST_PREFIX).find_map(|at| OBJECTS.iter().find(|word| c.peek_word_at(at, word)));
    prefix.iter().any(|word| c.peek_word(word)) && object == Some(&"VIEW")
}

/// Parses a view definition after CREATE or ALTER.  
pub(crate) fn view(c: &mut Cursor, alter: bool) -> Parse<Ddl> {
    let replace = !alter && c.words(&["OR", "REPLACE"]);
    let mut algorithm = ViewAlgorithm::Undefined;
    if c.word("ALGORITHM") {
        c.expect(Symbol::Eq)?;
        algorithm = match c.any_word(&["UNDEFINED", "MERGE", "TEMPTABLE"]) {
            Some("MERGE") => ViewAlgorithm::Merge,
            Some("TEMPTABLE") => ViewAlgorithm::TempTable,
            Some(_) => ViewAlgorithm::Undefined,
            None => return c.stop(),
        };
    }
    let mut definer = None;
    if c.word("DEFINER") {
        c.expect(Symbol::Eq)?;
        definer = Some(account::account_name(c)?);
    }
    let mut invoker = false;
    if c.words(&["SQL", "SECURITY"]) {
        invoker = match c.any_word(&["DEFINER", "INVOKER"]) {
            Some(word) => word == "INVOKER",
            None => return c.stop(),
        };
    }
    c.expect_word("VIEW")?;
    let view = c.table_name()?;
    let mut columns = Vec::new();
    if c.symbol(Symbol::LParen) {
        columns = c.list(Cursor::identifier)?;
        c.expect(Symbol::RParen)?;
    }
    c.expect_word("AS")?;
    let query = query_text(c, QueryOwner::View)?;
    let mut check = ViewCheck::None;
    if c.word("WITH") {
        check = match c.any_word(&["LOCAL", "CASCADED"]) {
            Some("LOCAL") => ViewCheck::Local,
            _ => ViewCheck::Cascaded,
        };
        c.expect_words(&["CHECK", "OPTION"])?;
    }
    Ok(Ddl::CreateView(CreateView {
        view,
        replace,
        alter,
        columns,
        algorithm,
        definer,
        invoker,
        query,
        check,
    }))
}
