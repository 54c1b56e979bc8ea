//! Parses CREATE, ALTER, DROP and RENAME USER, including account names and authentication options.

use super::ast::*;
use super::cursor::{Cursor, Parse, ParseFailure};
use super::{password, role};
use crate::token::{Symbol, Token};
use ilmenite_error::Error;

/// Parses an account name: `user`, `'user'@'host'` or CURRENT_USER.
pub(crate) fn account_name(c: &mut Cursor) -> Parse<AccountName> {
    if c.word("CURRENT_USER") {
        if c.symbol(Symbol::LParen) {
            c.expect(Symbol::RParen)?;
        }
        return Ok(AccountName {
            user: String::new(),
            host: String::new(),
            current: true,
        });
    }
    let user = c.name_or_string()?;
    let mut host = "%".to_string();
    if let Token::UserVariable(name) = c.peek() {
        c.skip(1);
        host = name.to_string();
        if host.is_empty() && !c.peek_symbol(Symbol::Percent) {
            host = c.name_or_string()?;
        }
        // In `@10.0.0.%` and `@%`, the `%` is a separate token.
        while c.symbol(Symbol::Percent) {
            host.push('%');
        }
    }
    Ok(AccountName {
        user,
        host: host.to_lowercase(),
        current: false,
    })
}

fn auth_spec(c: &mut Cursor) -> Parse<AuthSpec> {
    let mut auth = AuthSpec::default();
    if !c.word("IDENTIFIED") {
        return Ok(auth);
    }
    if c.word("WITH") {
        auth.plugin = Some(c.name_or_string()?.to_lowercase());
        if c.word("AS") {
            auth.hash = Some(c.string_or_hex()?);
        } else if c.word("BY") {
            auth.password = Some(c.string()?);
        }
    } else {
        c.expect_word("BY")?;
        if c.word("PASSWORD") {
            auth.hash = Some(c.string()?);
        } else {
            auth.password = Some(c.string()?);
        }
    }
    Ok(auth)
}

/// Parses the optional clause `REPLACE 'current password'`.
pub(crate) fn current_password(c: &mut Cursor) -> Parse<Option<String>> {
    c.word("REPLACE").then(|| c.string()).transpose()
}

/// Parses the authentication options of ALTER USER, where REPLACE may follow a new password.
fn changed_auth_spec(c: &mut Cursor) -> Parse<AuthSpec> {
    let mut auth = auth_spec(c)?;
    if auth.password.is_some() {
        auth.current_password = current_password(c)?;
    }
    Ok(auth)
}

/// Parses the TLS requirements that follow REQUIRE.
fn tls_requirement(c: &mut Cursor) -> Parse<TlsRequirement> {
    match c.any_word(&["NONE", "SSL", "X509"]) {
        Some("NONE") => return Ok(TlsRequirement::None),
        Some("SSL") => return Ok(TlsRequirement::Ssl),
        Some(_) => return Ok(TlsRequirement::X509),
        None => {}
    }
    let (mut subject, mut issuer, mut cipher) = (None, None, None);
    loop {
        let said = match c.any_word(&["SUBJECT", "ISSUER", "CIPHER"]) {
            Some("SUBJECT") => &mut subject,
            Some("ISSUER") => &mut issuer,
            Some(_) => &mut cipher,
            None => break,
        };
        if said.is_some() {
            return c.stop();
        }
        *said = Some(c.string()?);
        c.word("AND");
    }
    if subject.is_none() && issuer.is_none() && cipher.is_none() {
        return c.stop();
    }
    Ok(TlsRequirement::Specified {
        subject,
        issuer,
        cipher,
    })
}

/// Parses the options after the user list. Restrictions that the server would not enforce are rejected.
fn user_options(c: &mut Cursor) -> Parse<UserOptions> {
    let mut options = UserOptions::default();
    let refused = |what: &str| Err(ParseFailure::Error(Error::not_supported_yet(what)));
    while !c.at_end() {
        if c.words(&["ACCOUNT", "LOCK"]) {
            options.locked = Some(true);
        } else if c.words(&["ACCOUNT", "UNLOCK"]) {
            options.locked = Some(false);
        } else if c.word("REQUIRE") {
            options.required = Some(tls_requirement(c)?);
        } else if password::option(c, &mut options.password)? {
            // `password::option` has already consumed and stored the option.
        } else if options.attribute.is_none() && c.word("COMMENT") {
            options.attribute = Some(UserAttribute::Comment(c.string()?));
        } else if options.attribute.is_none() && c.word("ATTRIBUTE") {
            options.attribute = Some(UserAttribute::Json(c.string()?));
        } else if c.word("WITH") {
            return refused("resource limits of an account");
        } else {
            return c.stop();
        }
    }
    Ok(options)
}

fn users(c: &mut Cursor, auth: fn(&mut Cursor) -> Parse<AuthSpec>) -> Parse<Vec<(AccountName, AuthSpec)>> {
    c.list(|c| {
        let name = account_name(c)?;
        Ok((name, auth(c)?))
    })
}

pub(crate) fn create_user(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("USER")?;
    let if_not_exists = c.if_not_exists();
    let users = users(c, auth_spec)?;
    Ok(Statement::Account(Account::Create {
        users,
        if_not_exists,
        default_roles: role::default_roles(c)?,
        options: user_options(c)?,
    }))
}

pub(crate) fn alter_user(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("USER")?;
    let if_exists = c.if_exists();
    if c.words(&["USER"]) {
        // Parse the form `ALTER USER USER() IDENTIFIED BY …`, which changes the current user's password.
        c.expect(Symbol::LParen)?;
        c.expect(Symbol::RParen)?;
        let current = AccountName {
            user: String::new(),
            host: String::new(),
            current: true,
        };
        let auth = changed_auth_spec(c)?;
        return Ok(Statement::Account(Account::Alter {
            users: vec![(current, auth)],
            if_exists,
            options: UserOptions::default(),
        }));
    }
    let users = users(c, changed_auth_spec)?;
    // DEFAULT ROLE cannot be combined with other changes.
    let only_names = users.iter().all(|(_, auth)| *auth == AuthSpec::default());
    if only_names && let Some(roles) = role::default_roles(c)? {
        let users = users.into_iter().map(|(name, _)| name).collect();
        return Ok(Statement::Account(Account::SetDefaultRoles {
            roles,
            users,
            if_exists,
        }));
    }
    Ok(Statement::Account(Account::Alter {
        users,
        if_exists,
        options: user_options(c)?,
    }))
}

pub(crate) fn drop_user(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("USER")?;
    let if_exists = c.if_exists();
    Ok(Statement::Account(Account::Drop {
        users: c.list(account_name)?,
        if_exists,
    }))
}

/// Parses RENAME USER, after the keyword RENAME.
pub(crate) fn rename_user(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("USER")?;
    let renames = c.list(|c| {
        let from = account_name(c)?;
        c.expect_word("TO")?;
        Ok((from, account_name(c)?))
    })?;
    Ok(Statement::Account(Account::Rename(renames)))
}
