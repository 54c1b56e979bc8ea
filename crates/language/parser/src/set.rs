//! Parses all forms of SET.

use super::account;
use super::ast::*;
use super::column::charset_words;
use super::cursor::{Cursor, Parse};
use super::role;
use crate::sql;
use crate::token::{Symbol, Token};

pub(crate) fn set(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("SET")?;
    if c.words(&["DEFAULT", "ROLE"]) {
        return role::set_default_role(c);
    }
    if let Some(item) = alone(c)? {
        return Ok(Statement::Set(vec![item]));
    }
    // SESSION or GLOBAL before one assignment also applies to the following assignments.
    let mut scope = SetScope::Unsaid;
    let items = c.list(|c| item(c, &mut scope))?;
    Ok(Statement::Set(items))
}

/// Parses SET PASSWORD, SET ROLE and SET TRANSACTION, which cannot be combined with other assignments.
fn alone(c: &mut Cursor) -> Parse<Option<SetItem>> {
    if c.peek_word("PASSWORD") {
        c.word("PASSWORD");
        let account = if c.word("FOR") {
            Some(account::account_name(c)?)
        } else {
            None
        };
        c.expect(Symbol::Eq)?;
        let password = if c.word("PASSWORD") {
            c.expect(Symbol::LParen)?;
            let text = c.string()?;
            c.expect(Symbol::RParen)?;
            text
        } else {
            c.string()?
        };
        return Ok(Some(SetItem::Password {
            account,
            password,
            current_password: account::current_password(c)?,
        }));
    }
    if c.word("ROLE") {
        return Ok(Some(SetItem::Role(role::choice(c)?)));
    }
    let (scope, ahead) = if c.peek_word("SESSION") || c.peek_word("LOCAL") {
        (SetScope::Session, 1)
    } else if c.peek_word("GLOBAL") {
        (SetScope::Global, 1)
    } else {
        (SetScope::Unsaid, 0)
    };
    if c.peek_word_at(ahead, "TRANSACTION") {
        c.skip(ahead + 1);
        return transaction(c, scope).map(Some);
    }
    Ok(None)
}

fn transaction(c: &mut Cursor, scope: SetScope) -> Parse<SetItem> {
    let (mut isolation, mut read_only) = (None, None);
    loop {
        if c.words(&["ISOLATION", "LEVEL"]) {
            let level = if c.words(&["READ", "UNCOMMITTED"]) {
                "READ-UNCOMMITTED"
            } else if c.words(&["READ", "COMMITTED"]) {
                "READ-COMMITTED"
            } else if c.words(&["REPEATABLE", "READ"]) {
                "REPEATABLE-READ"
            } else if c.word("SERIALIZABLE") {
                "SERIALIZABLE"
            } else {
                return c.stop();
            };
            isolation = Some(level.to_string());
        } else if c.words(&["READ", "ONLY"]) {
            read_only = Some(true);
        } else if c.words(&["READ", "WRITE"]) {
            read_only = Some(false);
        } else {
            return c.stop();
        }
        if !c.comma() {
            return Ok(SetItem::Transaction {
                scope,
                isolation,
                read_only,
            });
        }
    }
}

pub(crate) fn item(c: &mut Cursor, scope: &mut SetScope) -> Parse<SetItem> {
    if c.word("NAMES") {
        if c.word("DEFAULT") {
            return Ok(SetItem::Names {
                charset: None,
                collate: None,
            });
        }
        let charset = Some(c.name_or_string()?);
        let collate = if c.word("COLLATE") {
            Some(c.name_or_string()?)
        } else {
            None
        };
        return Ok(SetItem::Names { charset, collate });
    }
    if charset_words(c) {
        c.symbol(Symbol::Eq);
        if c.word("DEFAULT") {
            return Ok(SetItem::CharacterSet(None));
        }
        return Ok(SetItem::CharacterSet(Some(c.name_or_string()?)));
    }
    if let Token::SystemVariable(name) = c.peek() {
        c.skip(1);
        return system_variable(c, name);
    }
    if let Ok(name) = c.user_variable() {
        c.expect_assignment()?;
        return Ok(SetItem::UserVariable {
            name,
            value: c.expr()?,
        });
    }
    // SESSION, LOCAL or GLOBAL is a variable name and not a scope if `=` or `:=` directly follows it.
    if !c.peek_assignment_at(1) {
        if c.any_word(&["SESSION", "LOCAL"]).is_some() {
            *scope = SetScope::Session;
        } else if c.any_word(&["GLOBAL", "PERSIST"]).is_some() {
            *scope = SetScope::Global;
        }
    }
    variable(c, *scope)
}

/// Parses `name = value`.
pub(crate) fn variable(c: &mut Cursor, scope: SetScope) -> Parse<SetItem> {
    let name = variable_name(c)?;
    c.expect_assignment()?;
    Ok(SetItem::Variable {
        scope,
        name,
        value: value(c)?,
    })
}

/// Parses `name` or `name.part`, such as `validate_password.policy`.
fn variable_name(c: &mut Cursor) -> Parse<String> {
    let mut name = c.name_or_string()?;
    if c.symbol(Symbol::Dot) {
        name = format!("{name}.{}", c.name_or_string()?);
    }
    Ok(name.to_lowercase())
}

/// Parses the rest of a system variable assignment, after the token `@@first`.
fn system_variable(c: &mut Cursor, first: &str) -> Parse<SetItem> {
    let scope = match first.to_ascii_lowercase().as_str() {
        "session" | "local" => SetScope::Session,
        "global" | "persist" => SetScope::Global,
        _ => SetScope::Unsaid,
    };
    let name = if scope != SetScope::Unsaid {
        c.expect(Symbol::Dot)?;
        variable_name(c)?
    } else if c.symbol(Symbol::Dot) {
        format!("{first}.{}", c.name_or_string()?).to_lowercase()
    } else {
        first.to_lowercase()
    };
    c.expect_assignment()?;
    let is_characteristic = matches!(
        &*name,
        "transaction_isolation" | "transaction_read_only" | "tx_isolation" | "tx_read_only"
    );
    Ok(SetItem::Variable {
        // An earlier GLOBAL or SESSION keyword does not apply to `@@x`.
        scope: match scope {
            SetScope::Unsaid if is_characteristic => SetScope::NextTransaction,
            SetScope::Unsaid => SetScope::Session,
            scope => scope,
        },
        name,
        value: value(c)?,
    })
}

fn value(c: &mut Cursor) -> Parse<SetExpr> {
    if let Some(text) = c.peek().name()
        && matches!(c.peek_at(1), Token::End | Token::Symbol(Symbol::Comma))
    {
        let quoted = matches!(c.peek(), Token::QuotedName(_));
        let upper = text.to_ascii_uppercase();
        if !quoted && upper == "DEFAULT" {
            c.skip(1);
            return Ok(SetExpr::Default);
        }
        let literal = matches!(upper.as_str(), "NULL" | "TRUE" | "FALSE");
        let function =
            upper.starts_with("CURRENT_") || upper.starts_with("UTC_") || upper.starts_with("LOCALTIME");
        if quoted || !(literal || function) {
            c.skip(1);
            return Ok(SetExpr::Word(text.to_owned()));
        }
    }
    Ok(match c.expr()? {
        sql::Expr::Column(column) if column.table.is_none() => SetExpr::Word(column.name),
        expr => SetExpr::Expr(expr),
    })
}
