//! Parses GRANT and REVOKE for privileges and roles.

use super::account::account_name;
use super::ast::*;
use super::cursor::{Cursor, Parse, ParseFailure};
use super::role::{begins_role, role_name};
use super::stored_programs::routine_kind;
use crate::token::{Symbol, Token};
use ilmenite_error::Error;

/// An entry in the list after GRANT or REVOKE. A single unquoted word may be a privilege or a role, and only
/// the keyword after the list (ON, or TO or FROM) decides which.
enum Entry {
    Role(AccountName),
    /// A privilege or an unquoted role name: the words as written, joined by single spaces, and an optional
    /// column list.
    Words {
        words: String,
        columns: Vec<String>,
    },
}

fn entry(c: &mut Cursor) -> Parse<Entry> {
    if begins_role(c) {
        return role_name(c).map(Entry::Role);
    }
    let mut words = String::new();
    while let Token::Word(word, _) = c.peek()
        && !c.peek().is_any_word(&["ON", "TO", "FROM"])
    {
        if !words.is_empty() {
            words.push(' ');
        }
        words.push_str(word);
        c.skip(1);
    }
    if words.is_empty() {
        return c.stop();
    }
    let mut columns = Vec::new();
    if c.symbol(Symbol::LParen) {
        columns = c.list(Cursor::identifier)?;
        c.expect(Symbol::RParen)?;
    }
    Ok(Entry::Words { words, columns })
}

impl Entry {
    /// Converts the entry to a privilege, or returns `None` if it can only be a role.
    fn privilege(self) -> Option<PrivilegeName> {
        let Entry::Words { words, columns } = self else {
            return None;
        };
        let name = match words.to_ascii_uppercase() {
            all if all == "ALL PRIVILEGES" => "ALL".into(),
            name => name,
        };
        Some(PrivilegeName { name, columns })
    }

    /// Converts the entry to a role, or returns `None` if it can only be a privilege.
    fn role(self) -> Option<AccountName> {
        match self {
            Entry::Role(name) => Some(name),
            Entry::Words { words, columns } if columns.is_empty() && !words.contains(' ') => {
                Some(AccountName {
                    user: words,
                    host: "%".into(),
                    current: false,
                })
            }
            Entry::Words { .. } => None,
        }
    }
}

pub(crate) fn level(c: &mut Cursor) -> Parse<GrantLevel> {
    c.word("TABLE");
    if c.symbol(Symbol::Star) {
        if c.symbol(Symbol::Dot) {
            c.expect(Symbol::Star)?;
            return Ok(GrantLevel::Global);
        }
        return Ok(GrantLevel::Database(None));
    }
    let first = c.identifier()?;
    if c.symbol(Symbol::Dot) {
        if c.symbol(Symbol::Star) {
            return Ok(GrantLevel::Database(Some(first)));
        }
        return Ok(GrantLevel::Table(TableName {
            database: Some(first),
            name: c.identifier()?,
        }));
    }
    Ok(GrantLevel::Table(TableName {
        database: None,
        name: first,
    }))
}

pub(crate) fn grant_or_revoke(c: &mut Cursor) -> Parse<Statement> {
    let grant = c.word("GRANT");
    if !grant {
        c.expect_word("REVOKE")?;
    }
    let if_exists = !grant && c.if_exists();
    if c.peek_word("PROXY") && c.peek_word_at(1, "ON") {
        return Err(ParseFailure::Error(Error::not_supported_yet("GRANT PROXY")));
    }
    let entries = c.list(entry)?;
    let offset = c.offset();
    let to = if grant { "TO" } else { "FROM" };
    if c.word("ON") {
        let privileges: Option<Vec<_>> = entries.into_iter().map(Entry::privilege).collect();
        let privileges = privileges.ok_or(ParseFailure::At(offset))?;
        let level = match (routine_kind(c), level(c)?) {
            (None, level) => level,
            (Some(kind), GrantLevel::Table(name)) => GrantLevel::Routine(kind, name),
            (Some(_), _) => return Err(Error::illegal_grant().into()),
        };
        c.expect_word(to)?;
        return finish(c, grant, if_exists, privileges, level);
    }
    c.expect_word(to)?;
    let takes_all = match &entries[..] {
        [
            Entry::Words { words: all, .. },
            Entry::Words { words: option, .. },
        ] => {
            (all.eq_ignore_ascii_case("ALL PRIVILEGES") || all.eq_ignore_ascii_case("ALL"))
                && option.eq_ignore_ascii_case("GRANT OPTION")
        }
        _ => false,
    };
    if takes_all && !grant {
        return Ok(Statement::Account(Account::RevokeAll {
            users: c.list(account_name)?,
        }));
    }
    let roles: Option<Vec<_>> = entries.into_iter().map(Entry::role).collect();
    let roles = roles.ok_or(ParseFailure::At(offset))?;
    let users = c.list(account_name)?;
    Ok(Statement::Account(if grant {
        Account::GrantRoles {
            roles,
            users,
            with_admin_option: c.words(&["WITH", "ADMIN", "OPTION"]),
        }
    } else {
        Account::RevokeRoles {
            roles,
            users,
            if_exists,
        }
    }))
}

/// Parses the user list and trailing options of a GRANT or REVOKE of privileges.
fn finish(
    c: &mut Cursor,
    grant: bool,
    if_exists: bool,
    privileges: Vec<PrivilegeName>,
    level: GrantLevel,
) -> Parse<Statement> {
    let users = c.list(account_name)?;
    Ok(Statement::Account(if grant {
        Account::Grant {
            privileges,
            level,
            users,
            with_grant_option: c.words(&["WITH", "GRANT", "OPTION"]),
        }
    } else {
        Account::Revoke {
            privileges,
            level,
            users,
            if_exists,
        }
    }))
}
