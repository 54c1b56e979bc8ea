//! Parses the statements that inspect or purge this server's binary log. MySQL 8.4 removed the spellings with
//! MASTER and SLAVE, but many clients still send them.

use super::ast::*;
use super::cursor::{Cursor, Parse, ParseFailure};

/// The highest file number that RESET accepts, as in MySQL.
const MAX_FIRST_FILE: u32 = 2_000_000_000;

pub(crate) fn purge(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("PURGE")?;
    if !logs(c) {
        return c.stop();
    }
    Ok(Statement::BinaryLog(if c.word("TO") {
        BinaryLogStatement::PurgeTo(c.string()?)
    } else {
        c.expect_word("BEFORE")?;
        BinaryLogStatement::PurgeBefore(c.expr()?)
    }))
}

fn logs(c: &mut Cursor) -> bool {
    c.words(&["BINARY", "LOGS"]) || c.words(&["MASTER", "LOGS"])
}

/// Parses the words after SHOW, if they name a listing.
pub(crate) fn listing(c: &mut Cursor) -> Option<BinaryLogListing> {
    if logs(c) {
        Some(BinaryLogListing::Files)
    } else if c.words(&["BINARY", "LOG", "STATUS"])
        || c.words(&["MASTER", "STATUS"])
        || c.words(&["BINLOG", "STATUS"])
    {
        Some(BinaryLogListing::Status)
    } else if c.word("REPLICAS") || c.words(&["SLAVE", "HOSTS"]) {
        Some(BinaryLogListing::Replicas)
    } else {
        None
    }
}

/// Parses the optional `TO number` of RESET BINARY LOGS AND GTIDS.
pub(crate) fn first_file(c: &mut Cursor) -> Parse<Option<u32>> {
    if !c.word("TO") {
        return Ok(None);
    }
    let offset = c.offset();
    match u32::try_from(c.unsigned()?) {
        Ok(number @ 1..=MAX_FIRST_FILE) => Ok(Some(number)),
        _ => Err(ParseFailure::At(offset)),
    }
}
