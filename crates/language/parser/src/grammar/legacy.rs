//! Skips the clauses of other dialects that released versions accepted and ignored. Stored views and programs
//! may contain them. Without `LexMode::stored` these functions consume nothing, so new statements are rejected.

use super::name::column_list;
use super::query::order_by;
use crate::column::data_type;
use crate::cursor::{Cursor, Parse};
use crate::token::{Symbol, Token};

/// Skips the type in `alias (column type)`.
pub(super) fn column_type(c: &mut Cursor) -> Parse<()> {
    if c.mode.stored && c.peek().name().is_some() {
        data_type(c)?;
    }
    Ok(())
}

pub(super) fn after_call(c: &mut Cursor) -> Parse<()> {
    if !c.mode.stored {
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

pub(super) fn before_table_alias(c: &mut Cursor) {
    if c.mode.stored {
        c.words(&["WITH", "ORDINALITY"]);
    }
}

pub(super) fn after_table_alias(c: &mut Cursor) -> Parse<()> {
    if !c.mode.stored {
        return Ok(());
    }
    column_list(c)?;
    if c.peek_at(1).is(Symbol::LParen) && c.word("WITH") {
        c.parenthesized_list(false, Cursor::expr)?;
    }
    if c.any_word(&["TABLESAMPLE", "SAMPLE"]).is_some() {
        c.any_word(&["BERNOULLI", "SYSTEM", "ROW", "BLOCK"]);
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
    if c.mode.stored {
        c.word("GLOBAL");
    }
}

/// Skips SQLite's `OR action` after INSERT or UPDATE.
pub(super) fn conflict_action(c: &mut Cursor) -> Parse<()> {
    if c.mode.stored && c.word("OR") {
        c.expect_any_word(&["REPLACE", "ROLLBACK", "ABORT", "FAIL"])?;
    }
    Ok(())
}
