//! Parses role statements. A role is an account that is granted to other accounts.

use super::account::account_name;
use super::ast::*;
use super::cursor::{Cursor, Parse, ParseFailure};
use crate::token::Token;

/// Parses `role` or `'role'@'host'`. CURRENT_USER is not allowed.
pub(crate) fn role_name(c: &mut Cursor) -> Parse<AccountName> {
    let offset = c.offset();
    let name = account_name(c)?;
    if name.current || name.user.is_empty() {
        return Err(ParseFailure::At(offset));
    }
    Ok(name)
}

/// Parses the rest of CREATE ROLE.
pub(crate) fn create_role(c: &mut Cursor) -> Parse<Statement> {
    let if_not_exists = c.if_not_exists();
    Ok(Statement::Account(Account::CreateRoles {
        roles: c.list(role_name)?,
        if_not_exists,
    }))
}

/// Parses the rest of DROP ROLE.
pub(crate) fn drop_role(c: &mut Cursor) -> Parse<Statement> {
    let if_exists = c.if_exists();
    Ok(Statement::Account(Account::DropRoles {
        roles: c.list(role_name)?,
        if_exists,
    }))
}

/// Parses the role selection after SET ROLE.
pub(crate) fn choice(c: &mut Cursor) -> Parse<RoleChoice> {
    if c.word("DEFAULT") {
        return Ok(RoleChoice::Default);
    }
    if c.words(&["ALL", "EXCEPT"]) {
        return Ok(RoleChoice::AllExcept(c.list(role_name)?));
    }
    lasting_choice(c)
}

/// Parses a selection of default roles: `{NONE | ALL | role, …}`.
fn lasting_choice(c: &mut Cursor) -> Parse<RoleChoice> {
    Ok(match c.any_word(&["NONE", "ALL"]) {
        Some("NONE") => RoleChoice::None,
        Some(_) => RoleChoice::All,
        None => RoleChoice::These(c.list(role_name)?),
    })
}

/// Parses the rest of SET DEFAULT ROLE.
pub(crate) fn set_default_role(c: &mut Cursor) -> Parse<Statement> {
    let roles = lasting_choice(c)?;
    c.expect_word("TO")?;
    Ok(Statement::Account(Account::SetDefaultRoles {
        roles,
        users: c.list(account_name)?,
        if_exists: false,
    }))
}

/// Parses the optional `DEFAULT ROLE …` clause of CREATE USER and ALTER USER.
pub(crate) fn default_roles(c: &mut Cursor) -> Parse<Option<RoleChoice>> {
    if !c.words(&["DEFAULT", "ROLE"]) {
        return Ok(None);
    }
    lasting_choice(c).map(Some)
}

/// Returns whether the next token can only start a role name, and not a privilege name.
pub(crate) fn begins_role(c: &Cursor) -> bool {
    match c.peek() {
        Token::String(_) | Token::QuotedName(_) => true,
        Token::Word(..) => matches!(c.peek_at(1), Token::UserVariable(_)),
        _ => false,
    }
}
