//! Parses BACKUP and RESTORE, which use TiDB's syntax, and EXPORT.

use super::ast::*;
use super::cursor::{Cursor, Parse, ParseFailure};
use super::with_options::{WithOption, format, options};
use crate::grammar::{QueryOwner, query_text, starts_query};
use crate::sql::QueryText;
use crate::token::Symbol;
use ilmenite_error::Error;

pub(crate) fn backup(c: &mut Cursor) -> Parse<Statement> {
    if c.words(&["BACKUP", "LOGS"]) {
        c.expect_word("TO")?;
        return Ok(Statement::BackupLogs(BackupLogs::Start(c.string()?)));
    }
    let restores = c.any_word(&["BACKUP", "RESTORE"]) == Some("RESTORE");
    let of = tables(c)?;
    let to = match (restores && c.word("TO"), &of) {
        (false, _) => None,
        (true, BackupSelection::Databases(names)) if names.len() == 1 => Some(TableName {
            database: None,
            name: c.identifier()?,
        }),
        (true, BackupSelection::Tables(tables)) if tables.len() == 1 => Some(c.table_name()?),
        (true, _) => return c.stop(),
    };
    c.expect_word(if restores { "FROM" } else { "TO" })?;
    let mut backup = Backup {
        restores,
        of,
        to,
        uri: c.string()?,
        bytes_per_second: 0,
        concurrency: 0,
        snapshot: None,
        former: None,
        until: None,
        keep: None,
        checksum: true,
        with_settings: None,
    };
    while !c.at_end() {
        option(c, &mut backup)?;
    }
    Ok(Statement::Backup(Box::new(backup)))
}

fn tables(c: &mut Cursor) -> Parse<BackupSelection> {
    if c.any_word(&["DATABASE", "SCHEMA"]).is_none() {
        c.expect_word("TABLE")?;
        return Ok(BackupSelection::Tables(c.table_names()?));
    }
    match c.symbol(Symbol::Star) {
        true => Ok(BackupSelection::Everything),
        false => Ok(BackupSelection::Databases(c.list(Cursor::identifier)?)),
    }
}

fn option(c: &mut Cursor, backup: &mut Backup) -> Parse<()> {
    if c.word("SEND_CREDENTIALS_TO_TIKV") {
        let statement = if backup.restores { "RESTORE" } else { "BACKUP" };
        let refused = Error::not_supported_yet(format!("SEND_CREDENTIALS_TO_TIKV in {statement}"));
        return Err(ParseFailure::Error(refused));
    }
    let own: &[&str] = match backup.restores {
        true => &["UNTIL"],
        false => &["LAST_BACKUP", "INCREMENTAL", "KEEP"],
    };
    let of_both = [
        "RATE_LIMIT",
        "CONCURRENCY",
        "SNAPSHOT",
        "CHECKSUM",
        "WITH_SYS_TABLE",
    ];
    let at = c.offset();
    let Some(name) = c.any_word(own).or_else(|| c.any_word(&of_both)) else {
        return c.stop();
    };
    c.symbol(Symbol::Eq);
    let count = |c: &mut Cursor| c.unsigned().map(|count| u32::try_from(count).unwrap_or(u32::MAX));
    match name {
        "RATE_LIMIT" => {
            backup.bytes_per_second = c.unsigned()?.saturating_mul(1 << 20);
            c.expect_word("MB")?;
            c.expect(Symbol::Slash)?;
            c.expect_word("SECOND")?;
        }
        "CONCURRENCY" => backup.concurrency = count(c)?,
        "SNAPSHOT" => backup.snapshot = Some(moment(c)?),
        "LAST_BACKUP" => backup.former = Some(moment(c)?),
        "INCREMENTAL" => backup.former = Some(PointInTimeSpec::Newest),
        "KEEP" => backup.keep = Some(count(c)?),
        "CHECKSUM" => backup.checksum = switch(c)?,
        "WITH_SYS_TABLE" => backup.with_settings = Some(switch(c)?),
        _ if c.word("END") => backup.until = Some(PointInTimeSpec::Newest),
        _ => {
            c.expect_word("TIMESTAMP")?;
            backup.until = Some(moment(c)?);
        }
    }
    match backup.keep == Some(0) || (backup.until.is_some() && backup.snapshot.is_some()) {
        true => Err(ParseFailure::At(at)),
        false => Ok(()),
    }
}

fn switch(c: &mut Cursor) -> Parse<bool> {
    match c.any_word(&["TRUE", "REQUIRED", "OPTIONAL", "FALSE", "OFF"]) {
        Some(word) => Ok(!matches!(word, "FALSE" | "OFF")),
        None => Ok(c.unsigned()? != 0),
    }
}

fn moment(c: &mut Cursor) -> Parse<PointInTimeSpec> {
    if c.peek_string() {
        return Ok(moment_of_text(c.string()?));
    }
    let number = c.unsigned()?;
    let unit_seconds = match c.any_word(&["SECOND", "MINUTE", "HOUR", "DAY"]) {
        None => return Ok(PointInTimeSpec::Timestamp(number)),
        Some("SECOND") => 1,
        Some("MINUTE") => 60,
        Some("HOUR") => 3600,
        Some(_) => 24 * 3600,
    };
    c.expect_word("AGO")?;
    Ok(PointInTimeSpec::SecondsAgo(number.saturating_mul(unit_seconds)))
}

/// Interprets a string as a point in time. A number with more than 14 digits is a store timestamp, because a
/// date and time has at most 14.
fn moment_of_text(text: String) -> PointInTimeSpec {
    match text.parse() {
        Ok(timestamp) if text.len() > 14 => PointInTimeSpec::Timestamp(timestamp),
        _ => PointInTimeSpec::Time(text),
    }
}

pub(crate) fn export(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("EXPORT")?;
    let of = match c.word("QUERY") {
        true => ExportSelection::Query(exported_query(c)?),
        false => ExportSelection::Tables(tables(c)?),
    };
    c.expect_word("TO")?;
    let mut export = Export {
        of,
        uri: c.string()?,
        format: format(c)?.unwrap_or_default(),
        csv: CsvOptions::default(),
        compression: None,
        file_bytes: None,
        concurrency: 0,
        snapshot: None,
    };
    options(c, |with| export_option(&mut export, with))?;
    Ok(Statement::Export(Box::new(export)))
}

/// Parses the query in the string after EXPORT QUERY.
fn exported_query(c: &mut Cursor) -> Parse<QueryText> {
    let refused = || Error::export_failed("the exported query must be a SELECT without parameter markers");
    Ok(crate::syntax_error::parse_with(&c.string()?, c.mode, |c| {
        if !starts_query(c) {
            return Err(refused().into());
        }
        let query = query_text(c, QueryOwner::Statement)?;
        while c.semicolon() {}
        match c.facts.params == 0 && c.facts.into.is_empty() {
            true => Ok(query),
            false => Err(refused().into()),
        }
    })?)
}

fn export_option(export: &mut Export, with: &WithOption) -> Result<(), Error> {
    let (csv, name) = (&mut export.csv, with.name.as_str());
    match name {
        "fields_terminated_by" => csv.fields_terminated_by = Some(with.text(1..)?),
        "fields_enclosed_by" => csv.fields_enclosed_by = Some(with.text(..=1)?),
        "fields_escaped_by" => csv.fields_escaped_by = Some(with.text(..=1)?),
        "fields_defined_null_by" => csv.fields_defined_null_by = Some(with.text(..)?),
        "lines_terminated_by" => csv.lines_terminated_by = Some(with.text(1..)?),
        "header" => csv.header = with.flag()?,
        "escape_formulas" => csv.escape_formulas = with.flag()?,
        "rfc4180" => csv.rfc4180 = with.flag()?,
        "byte_order_mark" => csv.byte_order_mark = with.flag()?,
        "compression" => export.compression = Some(with.one_of(&["gzip", "zstd"])?),
        "file_size" => export.file_bytes = Some(with.bytes()?),
        "thread" | "snapshot" if matches!(export.of, ExportSelection::Query(_)) => {
            return Err(Error::import_option_unsupported(name, "EXPORT QUERY"));
        }
        "thread" => export.concurrency = u32::try_from(with.number(1)?).unwrap_or(u32::MAX),
        "snapshot" => {
            let timestamp = with
                .number(1)
                .map(|number| PointInTimeSpec::Timestamp(number as u64));
            export.snapshot = Some(timestamp.or_else(|_| with.text(1..).map(moment_of_text))?);
        }
        unknown => return Err(Error::import_option_unknown(unknown)),
    }
    match export.format == DataFormat::Csv || *csv == CsvOptions::default() {
        true => Ok(()),
        false => Err(Error::import_option_unsupported(name, export.format.as_str())),
    }
}
