//! Parses the password options of CREATE USER and ALTER USER: expiry and locking after failed logins.

use super::ast::{LockTime, PasswordLifetime, PasswordOptions};
use super::cursor::{Cursor, Parse, ParseFailure};
use ilmenite_error::Error;

/// Parses one password option, and returns whether there was one.
pub(crate) fn option(c: &mut Cursor, options: &mut PasswordOptions) -> Parse<bool> {
    if c.word("FAILED_LOGIN_ATTEMPTS") {
        options.failed_login_attempts = Some(number(c, 32_767)?);
    } else if c.word("PASSWORD_LOCK_TIME") {
        options.lock_time = Some(if c.word("UNBOUNDED") {
            LockTime::Unbounded
        } else {
            LockTime::Days(number(c, 32_767)?)
        });
    } else if c.words(&["PASSWORD", "EXPIRE"]) {
        if c.word("NEVER") {
            options.lifetime = Some(PasswordLifetime::Never);
        } else if c.word("DEFAULT") {
            options.lifetime = Some(PasswordLifetime::Default);
        } else if c.word("INTERVAL") {
            let days = number(c, u16::MAX)?;
            c.expect_word("DAY")?;
            options.lifetime = Some(PasswordLifetime::Days(days));
        } else {
            options.expired = true;
        }
    } else if c.word("PASSWORD") {
        remembered(c)?;
    } else {
        return Ok(false);
    }
    Ok(true)
}

fn number(c: &mut Cursor, max: u16) -> Parse<u16> {
    let offset = c.offset();
    let number = u16::try_from(c.unsigned()?).ok().filter(|number| *number <= max);
    number.ok_or(ParseFailure::At(offset))
}

/// Parses PASSWORD HISTORY, REUSE INTERVAL and REQUIRE CURRENT. These policies are not implemented, so only
/// the values that disable them are accepted.
fn remembered(c: &mut Cursor) -> Parse<()> {
    let holds = if c.word("HISTORY") {
        c.word("DEFAULT") || c.unsigned()? == 0
    } else if c.words(&["REUSE", "INTERVAL"]) {
        c.word("DEFAULT") || (c.unsigned()? == 0 && c.word("DAY"))
    } else {
        c.expect_words(&["REQUIRE", "CURRENT"])?;
        c.any_word(&["DEFAULT", "OPTIONAL"]).is_some()
    };
    if holds {
        return Ok(());
    }
    Err(ParseFailure::Error(Error::not_supported_yet(
        "PASSWORD HISTORY, REUSE INTERVAL and REQUIRE CURRENT",
    )))
}
