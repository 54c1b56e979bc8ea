//! Parses table options and database options.

use super::ast::*;
use super::column::charset_words;
use super::cursor::{Cursor, Parse, ParseFailure};
use super::features::ignored_table_options;
use crate::sql::TimeUnit;
use crate::token::{Symbol, Token};
use ilmenite_error::Error;

/// The name under which `TableOptions::kept` has the option PRE_SPLIT_REGIONS.
pub const PRE_SPLIT_REGIONS: &str = "PRE_SPLIT_REGIONS";

/// The ignored table options that SHOW CREATE TABLE still displays, in MySQL's order.
pub const SHOWN_TABLE_OPTIONS: &[&str] = &[
    "MIN_ROWS",
    "MAX_ROWS",
    "AVG_ROW_LENGTH",
    "PACK_KEYS",
    "STATS_PERSISTENT",
    "STATS_AUTO_RECALC",
    "STATS_SAMPLE_PAGES",
    "CHECKSUM",
    "DELAY_KEY_WRITE",
    "ROW_FORMAT",
    "KEY_BLOCK_SIZE",
    "COMPRESSION",
];

pub(crate) fn database_options(c: &mut Cursor) -> Parse<CharsetOptions> {
    let mut options = CharsetOptions::default();
    loop {
        c.word("DEFAULT");
        if charset_words(c) {
            c.symbol(Symbol::Eq);
            options.charset = Some(c.name_or_string()?);
        } else if c.word("COLLATE") {
            c.symbol(Symbol::Eq);
            options.collate = Some(c.name_or_string()?);
        } else if c.word("ENCRYPTION") {
            encryption(c)?;
        } else if c.mariadb_words(&["COMMENT"]) {
            c.symbol(Symbol::Eq);
            c.string()?;
        } else {
            return Ok(options);
        }
    }
}

/// Parses table options separated by spaces or commas. Returns whether there were any.
pub(crate) fn table_options(c: &mut Cursor, options: &mut TableOptions) -> Parse<bool> {
    let mut any = false;
    while table_option(c, options)? {
        any = true;
        // Consume a comma between options, but not a comma before the next ALTER TABLE action.
        if c.peek_symbol(Symbol::Comma) && starts_option(c, 1) {
            c.comma();
        }
    }
    Ok(any)
}

/// Consumes the name of a table option if it comes next. MariaDB shows the options of its engines in backticks.
fn option_name(c: &mut Cursor, name: &str) -> bool {
    match c.peek() {
        Token::QuotedName(quoted) if quoted.eq_ignore_ascii_case(name) => {
            c.skip(1);
            true
        }
        _ => c.words(&name.split(' ').collect::<Vec<_>>()),
    }
}

/// Parses the ENCRYPTION option and accepts only 'N'. Ignoring 'Y' would mislead users into believing that
/// their data is encrypted.
fn encryption(c: &mut Cursor) -> Parse<()> {
    c.symbol(Symbol::Eq);
    c.source.is_encrypted = !c.string()?.eq_ignore_ascii_case("N");
    // A replica reports the option as skipped.
    if !c.source.is_encrypted || c.mode.source.is_some() {
        return Ok(());
    }
    Err(ParseFailure::Error(Error::not_supported_yet("ENCRYPTION='Y'")))
}

fn starts_option(c: &Cursor, at: usize) -> bool {
    [
        "DEFAULT",
        "CHARACTER",
        "CHARSET",
        "COLLATE",
        "COMMENT",
        "AUTO_INCREMENT",
        "AUTO_RANDOM_BASE",
        "AUTO_ID_CACHE",
        "SHARD_ROW_ID_BITS",
        "PRE_SPLIT_REGIONS",
        "TTL",
        "TTL_ENABLE",
        "TTL_JOB_INTERVAL",
        "ENGINE",
        "ENCRYPTION",
        "DATA",
        "INDEX",
    ]
    .into_iter()
    .chain(ignored_table_options())
    .any(|word| c.peek_word_at(at, word))
}

/// Parses an option of row expiry if one comes next.
fn expiry_option(c: &mut Cursor, options: &mut ExpiryOptions) -> Parse<bool> {
    if c.word("TTL") {
        c.symbol(Symbol::Eq);
        let column = c.identifier()?;
        c.expect(Symbol::Plus)?;
        c.expect_word("INTERVAL")?;
        let count = match c.peek_string() {
            true => c.string()?,
            false => c.unsigned()?.to_string(),
        };
        let unit = c.take(|token| TimeUnit::by_name(token.name()?))?.name();
        options.lifetime = Some(RowLifetime { column, count, unit });
    } else if c.word("TTL_ENABLE") {
        c.symbol(Symbol::Eq);
        let value = c.string()?;
        options.is_enabled = Some(match &*value.to_ascii_uppercase() {
            "ON" => true,
            "OFF" => false,
            _ => return Err(Error::wrong_value("TTL_ENABLE", value).into()),
        });
    } else if c.word("TTL_JOB_INTERVAL") {
        c.symbol(Symbol::Eq);
        options.job_interval = Some(c.string()?);
    } else if c.words(&["REMOVE", "TTL"]) {
        options.removes = true;
    } else {
        return Ok(false);
    }
    Ok(true)
}

fn table_option(c: &mut Cursor, options: &mut TableOptions) -> Parse<bool> {
    let defaulted = c.peek_word("DEFAULT")
        && ["CHARACTER", "CHARSET", "COLLATE"]
            .iter()
            .any(|w| c.peek_word_at(1, w));
    if defaulted {
        c.word("DEFAULT");
    }
    if charset_words(c) {
        c.symbol(Symbol::Eq);
        options.charset.charset = Some(c.name_or_string()?);
    } else if c.word("COLLATE") {
        c.symbol(Symbol::Eq);
        options.charset.collate = Some(c.name_or_string()?);
    } else if c.word("COMMENT") {
        c.symbol(Symbol::Eq);
        options.comment = Some(c.string()?);
    } else if c.word("AUTO_INCREMENT") || c.word("AUTO_RANDOM_BASE") {
        c.symbol(Symbol::Eq);
        options.auto_increment = Some(c.unsigned()?);
    } else if c.word("AUTO_ID_CACHE") {
        c.symbol(Symbol::Eq);
        options.auto_id_cache = Some(c.unsigned()?);
    } else if c.word("SHARD_ROW_ID_BITS") {
        c.symbol(Symbol::Eq);
        options.shard_row_id_bits = Some(if c.word("DEFAULT") { 0 } else { c.unsigned()? });
    } else if expiry_option(c, &mut options.expiry)? {
        // The source goes on deleting rows during a migration, and its copy must not delete others.
        if c.mode.source.is_some()
            && options.expiry.lifetime.is_some()
            && options.expiry.is_enabled.replace(false) != Some(false)
        {
            c.ignore("TTL_ENABLE");
        }
    } else if c.word("PRE_SPLIT_REGIONS") {
        c.symbol(Symbol::Eq);
        let bits = if c.word("DEFAULT") { 0 } else { c.unsigned()? };
        options.kept.push((PRE_SPLIT_REGIONS, Some(bits.to_string())));
    } else if c.word("ENGINE") {
        c.symbol(Symbol::Eq);
        options.engine = Some(c.name_or_string()?);
    } else if c.word("ENCRYPTION") {
        encryption(c)?;
    } else if c.word("UNION") {
        c.symbol(Symbol::Eq);
        return Err(ParseFailure::Error(Error::not_supported_yet("MERGE tables")));
    } else if let Some(option) = ignored_table_options().find(|option| option_name(c, option)) {
        c.symbol(Symbol::Eq);
        // DEFAULT describes the actual behaviour, so it needs no warning.
        let value = match c.word("DEFAULT") {
            true => None,
            false => Some(match c.unsigned() {
                Ok(number) => number.to_string(),
                Err(_) => c.name_or_string()?,
            }),
        };
        if value.is_some() {
            c.ignore(option);
        }
        if SHOWN_TABLE_OPTIONS.contains(&option) {
            options.kept.push((option, value));
        }
    } else {
        return Ok(false);
    }
    Ok(true)
}
