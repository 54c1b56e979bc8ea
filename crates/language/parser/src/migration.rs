//! Parses the ADMIN statements that control migration jobs.

use ilmenite_base::ErrorClass;
use ilmenite_error::Error;

use super::ast::{CreateMigration, MigrationStatement, RelayStatement, SwitchOptions};
use super::cursor::{Cursor, Parse};
use super::with_options::{WithOption, options};
use crate::token::Token;

/// Parses the words after ADMIN. Returns `None`, without consuming any, if they are not about migrations.
pub(crate) fn migration(c: &mut Cursor) -> Parse<Option<MigrationStatement>> {
    let statement = if c.words(&["CREATE", "MIGRATION"]) {
        MigrationStatement::Create(create(c)?)
    } else if c.words(&["SHOW", "MIGRATIONS"]) {
        MigrationStatement::ShowJobs
    } else if c.words(&["SHOW", "MIGRATION"]) {
        let id = job_id(c)?;
        match c.any_word(&["OBJECTS", "FINDINGS"]) {
            Some("OBJECTS") => MigrationStatement::ShowObjects(id),
            Some(_) => MigrationStatement::ShowFindings(id),
            None => return c.stop(),
        }
    } else if c.words(&["VERIFY", "MIGRATION"]) {
        MigrationStatement::Verify(job_id(c)?)
    } else if c.words(&["CANCEL", "MIGRATION"]) {
        let id = job_id(c)?;
        match c.word("OPERATION") {
            true => MigrationStatement::CancelOperation(id),
            false => MigrationStatement::Cancel(id),
        }
    } else if c.words(&["RECOPY", "MIGRATION"]) {
        let id = job_id(c)?;
        c.expect_word("TABLES")?;
        MigrationStatement::Recopy(id, c.table_names()?)
    } else if c.words(&["CUT", "OVER", "MIGRATION"]) {
        MigrationStatement::CutOver(job_id(c)?, switch_options(c, true)?)
    } else if c.words(&["FALL", "BACK", "MIGRATION"]) {
        MigrationStatement::FallBack(job_id(c)?, switch_options(c, false)?)
    } else if c.words(&["RELAY", "MIGRATION"]) {
        MigrationStatement::Relay(relay(c)?)
    } else {
        return Ok(None);
    };
    Ok(Some(statement))
}

fn relay(c: &mut Cursor) -> Parse<RelayStatement> {
    if !c.peek_string() {
        return Ok(RelayStatement::Open);
    }
    let token = c.string()?;
    if !c.word("CONNECTION") {
        return Ok(RelayStatement::Receive(token));
    }
    let number = c.unsigned()?;
    let Token::Hex(digits) = c.peek() else {
        return c.stop();
    };
    let Ok(bytes) = hex::decode(&**digits) else {
        return c.stop();
    };
    c.skip(1);
    Ok(RelayStatement::Send(token, number, bytes))
}

fn job_id(c: &mut Cursor) -> Parse<Option<u64>> {
    match c.peek() {
        Token::Number(..) => c.unsigned().map(Some),
        _ => Ok(None),
    }
}

fn create(c: &mut Cursor) -> Parse<CreateMigration> {
    c.expect_word("FROM")?;
    let url = c.string()?;
    c.expect_word("DATABASES")?;
    let mut create = CreateMigration {
        url,
        databases: c.list(Cursor::identifier)?,
        ..CreateMigration::default()
    };
    options(c, |option| {
        match option.name.as_str() {
            "follow" => create.follow = option.flag()?,
            "accounts" => create.accounts = option.flag()?,
            "skip_privilege_check" => create.skip_privilege_check = option.flag()?,
            "check_only" => create.check_only = option.flag()?,
            "relay" => create.relay = Some(option.text(1..)?),
            "threads" => create.threads = Some(option.number(1)?.unsigned_abs()),
            _ => return Err(unknown(option)),
        }
        Ok(())
    })?;
    Ok(create)
}

fn switch_options(c: &mut Cursor, is_cut_over: bool) -> Parse<SwitchOptions> {
    let mut switch = SwitchOptions::default();
    options(c, |option| {
        match option.name.as_str() {
            "advertise" if is_cut_over => switch.advertise = Some(option.text(1..)?),
            "accept_differences" if is_cut_over => switch.accept_differences = option.flag()?,
            "no_reverse" if is_cut_over => switch.no_reverse = option.flag()?,
            "trusted_accounts" if is_cut_over => switch.trusted_accounts = Some(option.text(1..)?),
            "timeout" => switch.timeout_seconds = Some(option.number(1)?.unsigned_abs()),
            "dry_run" => switch.dry_run = option.flag()?,
            _ => return Err(unknown(option)),
        }
        Ok(())
    })?;
    Ok(switch)
}

fn unknown(option: &WithOption) -> Error {
    Error::other(
        ErrorClass::User,
        format!("this migration statement has no option {}", option.name),
    )
}
