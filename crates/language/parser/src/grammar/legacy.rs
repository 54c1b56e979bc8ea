//! Skips the clauses of other dialects that released versions accepted and ignored. These functions consume
//! nothing unless `Cursor::allows_legacy` holds, so they cannot change the meaning of a valid MySQL statement.

use std::collections::HashMap;

use super::name::column_list;
use super::query::order_by;
use crate::column::data_type;
use crate::cursor::{Cursor, Parse};
use crate::sql::SelectItem;
use crate::token::{Lexeme, Symbol, Token};

/// Skips the type in `alias (column type)`.
pub(super) fn column_type(c: &mut Cursor) -> Parse<()> {
    if c.allows_legacy() && c.peek().name().is_some() {
        data_type(c)?;
    }
    Ok(())
}

pub(super) fn after_call(c: &mut Cursor) -> Parse<()> {
    if !c.allows_legacy() {
        return Ok(());
    }
    if c.words(&["WITHIN", "GROUP"]) {
        c.parenthesized(order_by)?;
    }
    if !c.peek_word_at(2, "OVER") && !c.words(&["IGNORE", "NULLS"]) {
        c.words(&["RESPECT", "NULLS"]);
    }
    Ok(())
}

const SAMPLING_METHODS: [&str; 4] = ["BERNOULLI", "SYSTEM", "ROW", "BLOCK"];

pub(super) fn before_table_alias(c: &mut Cursor) -> Parse<()> {
    if !c.allows_legacy() {
        return Ok(());
    }
    c.words(&["WITH", "ORDINALITY"]);
    // The words that begin a sample are not reserved, so they are an alias unless a method or a size follows.
    let next = c.peek_at(1);
    if next.is_any_word(&SAMPLING_METHODS)
        || matches!(next, Token::Number(_))
        || (next.is(Symbol::LParen) && matches!(c.peek_at(2), Token::Number(_)))
    {
        sample(c)?;
    }
    Ok(())
}

pub(super) fn after_table_alias(c: &mut Cursor) -> Parse<()> {
    if !c.allows_legacy() {
        return Ok(());
    }
    column_list(c)?;
    if c.peek_at(1).is(Symbol::LParen) && c.word("WITH") {
        c.parenthesized_list(false, Cursor::expr)?;
    }
    sample(c)
}

fn sample(c: &mut Cursor) -> Parse<()> {
    if c.any_word(&["TABLESAMPLE", "SAMPLE"]).is_some() {
        c.any_word(&SAMPLING_METHODS);
        let amount = |c: &mut Cursor| c.expr().map(|_| c.any_word(&["ROWS", "PERCENT"]));
        match c.peek() {
            Token::Symbol(Symbol::LParen) => c.parenthesized(amount)?,
            _ => amount(c)?,
        };
        if c.any_word(&["REPEATABLE", "SEED"]).is_some() {
            c.parenthesized(Cursor::expr)?;
        }
    }
    Ok(())
}

pub(super) fn before_join(c: &mut Cursor) {
    if c.allows_legacy() {
        c.word("GLOBAL");
    }
}

/// Skips SQLite's `OR action` after INSERT or UPDATE.
pub(super) fn conflict_action(c: &mut Cursor) -> Parse<()> {
    if c.allows_legacy() && c.word("OR") {
        c.expect_any_word(&["REPLACE", "ROLLBACK", "ABORT", "FAIL"])?;
    }
    Ok(())
}

/// Restores the names by which a stored view refers to the expressions of a select list, which starts at the
/// token `first`. If the list contained a word that can end one, as in `t.order` or IS DISTINCT FROM, released
/// versions changed the spacing and the case of those names.
pub(super) fn column_names(c: &Cursor, first: usize, items: &mut [SelectItem]) {
    const ENDS: [&str; 12] = [
        "FROM",
        "WHERE",
        "UNION",
        "EXCEPT",
        "INTERSECT",
        "ORDER",
        "GROUP",
        "HAVING",
        "LIMIT",
        "INTO",
        "FOR",
        "WINDOW",
    ];
    let tokens = &c.lexed.tokens;
    let mut words = tokens[first..c.index()]
        .iter()
        .filter_map(|next| next.token.name());
    if !c.mode.stored || !words.any(|word| ENDS.iter().any(|end| end.eq_ignore_ascii_case(word))) {
        return;
    }
    let references = c.legacy_names.get_or_init(|| quoted_columns(tokens));
    for item in items {
        if let SelectItem::Expr {
            alias: Some(name), ..
        } = item
            && let Some(Some(only)) = references.get(&folded(name))
        {
            name.clone_from(only);
        }
    }
}

fn folded(name: &str) -> String {
    name.to_lowercase().split_whitespace().collect()
}

/// Maps the folded form of each name to its spelling, or to `None` if it has several or is not always
/// qualified and quoted.
fn quoted_columns(tokens: &[Lexeme]) -> HashMap<String, Option<String>> {
    let mut names = HashMap::new();
    for pair in tokens.windows(2) {
        if let Some(name) = pair[1].token.name() {
            let is_reference = pair[0].token.is(Symbol::Dot) && matches!(pair[1].token, Token::QuotedName(_));
            let spelling = names.entry(folded(name)).or_insert_with(|| Some(name.to_owned()));
            spelling.take_if(|known| !is_reference || known != name);
        }
    }
    names
}
