//! Parses DECLARE for variables, conditions, cursors and handlers.

use ilmenite_error::Error;

use super::body::ProgramParser;
use super::compound::is_query;
use super::definition::variable_type;
use crate::ast::*;
use crate::cursor::{Cursor, Parse, ParseFailure};
use crate::diagnostics::sql_state;

impl ProgramParser<'_, '_> {
    /// Parses a declaration after DECLARE.
    pub(super) fn declaration(&mut self) -> Parse<Declaration> {
        let c = &mut *self.c;
        if let Some(action) = c.any_word(&["CONTINUE", "EXIT"]) {
            c.expect_words(&["HANDLER", "FOR"])?;
            return Ok(Declaration::Handler {
                exits: action == "EXIT",
                conditions: c.list(handler_condition)?,
                body: self.statement()?,
            });
        }
        if c.peek_word_at(1, "CONDITION") {
            let name = c.identifier()?;
            c.expect_words(&["CONDITION", "FOR"])?;
            let value = code_or_state(c)?;
            return Ok(Declaration::Condition { name, value });
        }
        if c.peek_word_at(1, "CURSOR") {
            let name = c.identifier()?;
            c.expect_words(&["CURSOR", "FOR"])?;
            let offset = c.offset();
            return match self.sql_statement()? {
                BodyStatement::Sql(query) if is_query(&query) => Ok(Declaration::Cursor { name, query }),
                BodyStatement::SelectInto { .. } => Err(Error::cursor_with_into().into()),
                _ => Err(ParseFailure::At(offset)),
            };
        }
        let names = c.list(Cursor::identifier)?;
        let data_type = variable_type(c)?;
        let default = c.word("DEFAULT").then(|| self.shared_expr()).transpose()?;
        Ok(Declaration::Variables {
            names,
            data_type,
            default,
        })
    }
}

fn handler_condition(c: &mut Cursor) -> Parse<HandlerCondition> {
    Ok(HandlerCondition::Value(if c.word("SQLWARNING") {
        ConditionValue::Warning
    } else if c.words(&["NOT", "FOUND"]) {
        ConditionValue::NotFound
    } else if c.word("SQLEXCEPTION") {
        ConditionValue::Exception
    } else if let Ok(name) = c.identifier() {
        return Ok(HandlerCondition::Named(name));
    } else {
        code_or_state(c)?
    }))
}

fn code_or_state(c: &mut Cursor) -> Parse<ConditionValue> {
    if let Some(state) = sql_state(c)? {
        return Ok(ConditionValue::SqlState(state));
    }
    match c.unsigned()? {
        0 => Err(Error::wrong_value("CONDITION", 0).into()),
        // MySQL accepts codes that no error can have.
        code => Ok(ConditionValue::ErrorCode(code.try_into().unwrap_or(u32::MAX))),
    }
}
