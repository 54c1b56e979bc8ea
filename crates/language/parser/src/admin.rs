//! Parses ADMIN statements and SPLIT TABLE.

use ilmenite_base::ErrorClass;

use super::ast::*;
use super::cursor::{Cursor, Parse, ParseFailure};
use crate::token::{Symbol, Token};
use ilmenite_error::Error;

pub(crate) fn admin(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("ADMIN")?;
    let found = if c.words(&["SHOW", "DDL"]) {
        show_ddl(c)?
    } else if c.words(&["WAIT", "FOR", "DDL"]) {
        Admin::WaitForJobs(job_ids(c)?)
    } else if c.words(&["CANCEL", "DDL"]) {
        Admin::CancelJobs(job_ids(c)?)
    } else if c.words(&["PAUSE", "DDL"]) {
        Admin::PauseJobs(job_ids(c)?)
    } else if c.words(&["RESUME", "DDL"]) {
        Admin::ResumeJobs(job_ids(c)?)
    } else if c.words(&["COMPLETE", "DDL"]) {
        Admin::CompleteJobs(job_ids(c)?)
    } else if c.words(&["UNDO", "DDL"]) {
        Admin::UndoJobs(job_ids(c)?)
    } else if c.words(&["PURGE", "DDL"]) {
        Admin::PurgeJobs(job_ids(c)?)
    } else if c.words(&["FORCE", "DDL"]) {
        Admin::ForceJobs(job_ids(c)?)
    } else if c.words(&["ALTER", "DDL", "JOBS"]) {
        alter_job(c)?
    } else if c.words(&["APPLY", "FILE"]) {
        file(c, FileAction::Apply)?
    } else if c.words(&["CHECK", "FILE"]) {
        file(c, FileAction::Check)?
    } else if c.words(&["RECORD", "FILE"]) {
        file(c, FileAction::Record)?
    } else if c.words(&["FORGET", "FILE"]) {
        Admin::ForgetFile(c.expr()?)
    } else if c.words(&["CHECK", "TABLE"]) {
        Admin::CheckTables(c.table_names()?)
    } else if c.words(&["CHECK", "INDEX"]) {
        Admin::CheckIndex {
            table: c.table_name()?,
            index: c.identifier()?,
        }
    } else if c.words(&["CHECKSUM", "TABLE"]) {
        Admin::ChecksumTables(c.table_names()?)
    } else if c.words(&["SHOW", "STANDBYS"]) {
        Admin::ShowStandbys
    } else if c.word("SWITCHOVER") {
        Admin::Switchover
    } else if c.words(&["SHOW", "UPGRADE"]) {
        Admin::ShowUpgrade
    } else if c.words(&["FINALIZE", "UPGRADE"]) {
        Admin::FinalizeUpgrade
    } else if let Some(statement) = super::migration::migration(c)? {
        Admin::Migration(statement)
    } else if let Some(what) = unsupported(c) {
        c.skip_rest();
        Admin::Unsupported(what)
    } else {
        return c.stop();
    };
    Ok(Statement::Admin(found))
}

fn file(c: &mut Cursor, action: FileAction) -> Parse<Admin> {
    let name = c.expr()?;
    c.expect_word("FROM")?;
    let text = c.expr()?;
    let after = (action == FileAction::Apply && c.words(&["AFTER", "JOB"])).then(|| c.signed());
    Ok(Admin::File {
        action,
        name,
        text,
        after: after.transpose()?,
    })
}

pub(crate) fn split_table(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("SPLIT")?;
    c.words(&["REGION", "FOR"]);
    c.word("PARTITION");
    c.expect_word("TABLE")?;
    let table = c.table_name()?;
    let partitions = match c.word("PARTITION") {
        true => c.parenthesized_list(false, Cursor::identifier)?,
        false => Vec::new(),
    };
    let index = match c.word("INDEX") {
        true if c.word("PRIMARY") => Some("PRIMARY".into()),
        true => Some(c.identifier()?),
        false => None,
    };
    let points = if c.word("BY") {
        SplitPoints::By(c.list(|c| c.parenthesized_list(false, Cursor::expr))?)
    } else {
        c.expect_word("BETWEEN")?;
        let lower = c.parenthesized_list(false, Cursor::expr)?;
        c.expect_word("AND")?;
        let upper = c.parenthesized_list(false, Cursor::expr)?;
        c.expect_word("REGIONS")?;
        SplitPoints::Between {
            lower,
            upper,
            regions: c.unsigned()?,
        }
    };
    Ok(Statement::Admin(Admin::Split(Box::new(SplitTable {
        table,
        partitions,
        index,
        points,
    }))))
}

fn show_ddl(c: &mut Cursor) -> Parse<Admin> {
    if c.words(&["JOB", "QUERIES"]) {
        if c.word("LIMIT") {
            let first = c.unsigned()?;
            let (offset, limit) = if c.comma() {
                (first, c.unsigned()?)
            } else if c.word("OFFSET") {
                (c.unsigned()?, first)
            } else {
                (0, first)
            };
            return Ok(Admin::ShowDdlJobQueriesLimit { limit, offset });
        }
        return Ok(Admin::ShowDdlJobQueries {
            ids: c.list(Cursor::signed)?,
        });
    }
    if c.word("JOBS") {
        let limit = if matches!(c.peek(), Token::Number(..)) {
            Some(c.unsigned()?)
        } else {
            None
        };
        let filter = if c.word("WHERE") { Some(c.expr()?) } else { None };
        return Ok(Admin::ShowDdlJobs { limit, filter });
    }
    Ok(Admin::ShowDdl)
}

pub(crate) fn job_ids(c: &mut Cursor) -> Parse<Vec<i64>> {
    if c.any_word(&["JOBS", "JOB"]).is_none() {
        return c.stop();
    }
    c.list(Cursor::signed)
}

fn alter_job(c: &mut Cursor) -> Parse<Admin> {
    let id = c.signed()?;
    if c.word("SOURCE_URI") {
        c.expect(Symbol::Eq)?;
        let uri = c.string()?;
        return Ok(Admin::AlterJobSource { id, uri });
    }
    let (mut thread, mut batch_size, mut max_write_speed) = (None, None, None);
    loop {
        let slot = match c.any_word(&["THREAD", "BATCH_SIZE", "MAX_WRITE_SPEED"]) {
            Some("THREAD") => &mut thread,
            Some("BATCH_SIZE") => &mut batch_size,
            Some(_) => &mut max_write_speed,
            None => return c.stop(),
        };
        c.expect(Symbol::Eq)?;
        if slot.is_some() {
            return Err(ParseFailure::Error(Error::other(
                ErrorClass::User,
                "an option of ADMIN ALTER DDL JOBS is specified more than once",
            )));
        }
        *slot = Some(c.expr()?);
        if !c.comma() {
            break;
        }
    }
    Ok(Admin::AlterJob {
        id,
        thread,
        batch_size,
        max_write_speed,
    })
}

fn unsupported(c: &mut Cursor) -> Option<&'static str> {
    const KNOWN: &[(&[&str], &str)] = &[
        (&["RECOVER", "INDEX"], "ADMIN RECOVER INDEX"),
        (&["CLEANUP", "INDEX"], "ADMIN CLEANUP INDEX"),
        (&["CLEANUP", "TABLE"], "ADMIN CLEANUP TABLE LOCK"),
        (&["REPAIR", "TABLE"], "ADMIN REPAIR TABLE"),
        (&["RELOAD"], "ADMIN RELOAD"),
        (&["PLUGINS"], "ADMIN PLUGINS"),
        (&["SHOW"], "this form of ADMIN SHOW"),
        (&["CAPTURE"], "ADMIN CAPTURE BINDINGS"),
        (&["EVOLVE"], "ADMIN EVOLVE BINDINGS"),
        (&["FLUSH"], "ADMIN FLUSH"),
    ];
    KNOWN
        .iter()
        .find_map(|(words, name)| c.words(words).then_some(*name))
}
