//! Parses SIGNAL, RESIGNAL and GET DIAGNOSTICS.

use ilmenite_error::Error;

use crate::ast::*;
use crate::cursor::{Cursor, Parse, ParseFailure};
use crate::grammar::variable_name;
use crate::sql;
use crate::token::Symbol;

pub(crate) fn signal(c: &mut Cursor) -> Parse<Statement> {
    let resignal = c.any_word(&["SIGNAL", "RESIGNAL"]) == Some("RESIGNAL");
    let condition = match sql_state(c)? {
        Some(state) => Some(SignalCondition::SqlState(state)),
        None if resignal && (c.at_end() || c.peek_word("SET")) => None,
        None => Some(SignalCondition::Named(c.identifier()?)),
    };
    let mut items: Vec<(ConditionItem, sql::Expr)> = Vec::new();
    let mut more = c.word("SET");
    while more {
        if c.peek_word(ConditionItem::ReturnedSqlstate.as_str()) {
            return c.stop();
        }
        let item = condition_item(c)?;
        c.expect(Symbol::Eq)?;
        let value = simple_value(c)?;
        if items.iter().any(|(known, _)| *known == item) {
            return Err(Error::duplicate_condition_item(item.as_str()).into());
        }
        items.push((item, value));
        more = c.comma();
    }
    Ok(Statement::Signal(Box::new(Signal {
        resignal,
        condition,
        items,
    })))
}

/// Parses an optional `SQLSTATE [VALUE] 'state'`. Class 00 means success, so it is not a condition.
pub(crate) fn sql_state(c: &mut Cursor) -> Parse<Option<[u8; 5]>> {
    if !c.word("SQLSTATE") {
        return Ok(None);
    }
    c.word("VALUE");
    let text = c.string()?;
    let is_valid = |byte: &u8| byte.is_ascii_digit() || byte.is_ascii_uppercase();
    match <[u8; 5]>::try_from(text.as_bytes()) {
        Ok(state) if state.iter().all(is_valid) && !state.starts_with(b"00") => Ok(Some(state)),
        _ => Err(Error::bad_sql_state(text).into()),
    }
}

fn condition_item(c: &mut Cursor) -> Parse<ConditionItem> {
    let found = ConditionItem::ALL.into_iter().find(|item| c.word(item.as_str()));
    found.map_or_else(|| c.stop(), Ok)
}

/// Parses a literal or the name of a variable, because MySQL allows no other expression in these statements.
fn simple_value(c: &mut Cursor) -> Parse<sql::Expr> {
    use sql::Expr::{Column, Introduced, Literal, SystemVariable, Temporal, UserVariable};
    let offset = c.offset();
    let value = c.expr()?;
    let is_simple = matches!(
        value,
        Literal(_)
            | Introduced { .. }
            | Temporal { .. }
            | Column(_)
            | UserVariable(_)
            | SystemVariable { .. }
    );
    match is_simple {
        true => Ok(value),
        false => Err(ParseFailure::At(offset)),
    }
}

pub(crate) fn get_diagnostics(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("GET")?;
    let stacked = c.any_word(&["CURRENT", "STACKED"]) == Some("STACKED");
    c.expect_word("DIAGNOSTICS")?;
    let condition = c.word("CONDITION").then(|| simple_value(c)).transpose()?;
    let items = c.list(|c| {
        let target = variable_name(c)?;
        c.expect(Symbol::Eq)?;
        let item = if condition.is_some() {
            DiagnosticsItem::Condition(condition_item(c)?)
        } else if c.word("NUMBER") {
            DiagnosticsItem::Number
        } else {
            c.expect_word("ROW_COUNT")?;
            DiagnosticsItem::RowCount
        };
        Ok((target, item))
    })?;
    Ok(Statement::GetDiagnostics(Box::new(GetDiagnostics {
        stacked,
        condition,
        items,
    })))
}
