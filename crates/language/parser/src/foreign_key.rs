//! Parses foreign key definitions.

use super::ast::*;
use super::cursor::{Cursor, Parse};
use crate::token::Symbol;

/// Parses `FOREIGN KEY [name] (columns) REFERENCES …`.
pub(crate) fn foreign_key(c: &mut Cursor, name: Option<String>, keys_before: usize) -> Parse<ForeignKeyDef> {
    c.expect_words(&["FOREIGN", "KEY"])?;
    c.source_condition();
    c.if_not_exists();
    let index_name = match c.peek_symbol(Symbol::LParen) {
        true => None,
        false => Some(c.identifier()?),
    };
    c.expect(Symbol::LParen)?;
    let columns = c.list(Cursor::identifier)?;
    c.expect(Symbol::RParen)?;
    c.expect_word("REFERENCES")?;
    Ok(ForeignKeyDef {
        name,
        index_name,
        keys_before,
        columns,
        ..references(c)?
    })
}

/// Parses the table, columns and actions that follow REFERENCES.
pub(crate) fn references(c: &mut Cursor) -> Parse<ForeignKeyDef> {
    let mut key = ForeignKeyDef {
        name: None,
        index_name: None,
        keys_before: 0,
        columns: Vec::new(),
        ref_table: c.table_name()?,
        ref_columns: Vec::new(),
        on_delete: None,
        on_update: None,
    };
    if c.symbol(Symbol::LParen) {
        key.ref_columns = c.list(Cursor::identifier)?;
        c.expect(Symbol::RParen)?;
    }
    if c.word("MATCH") {
        if c.any_word(&["FULL", "PARTIAL", "SIMPLE"]).is_none() {
            return c.stop();
        }
        c.ignore("MATCH");
    }
    while c.word("ON") {
        let event = c.any_word(&["DELETE", "UPDATE"]);
        let action = action(c);
        let place = match event {
            Some("DELETE") => &mut key.on_delete,
            _ => &mut key.on_update,
        };
        if event.is_none() || action.is_none() || place.is_some() {
            return c.stop();
        }
        *place = action;
    }
    Ok(key)
}

fn action(c: &mut Cursor) -> Option<ReferenceAction> {
    use ReferenceAction::*;
    [
        (&["SET", "NULL"][..], SetNull),
        (&["SET", "DEFAULT"], SetDefault),
        (&["NO", "ACTION"], NoAction),
        (&["CASCADE"], Cascade),
        (&["RESTRICT"], Restrict),
    ]
    .into_iter()
    .find_map(|(words, action)| c.words(words).then_some(action))
}
