//! Parses SHOW statements.

use super::ast::*;
use super::column::charset_words;
use super::cursor::{Cursor, Parse};
use super::{account, binary_log, stored_programs};
use crate::token::Symbol;

pub(crate) fn show(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("SHOW")?;
    if let Some(listing) = binary_log::listing(c) {
        return Ok(Statement::BinaryLog(BinaryLogStatement::Show(
            listing,
            filter(c)?,
        )));
    }
    if c.words(&["BINLOG", "EVENTS"]) {
        let events = ShowBinlogEvents {
            file: c.word("IN").then(|| c.string()).transpose()?,
            position: c.word("FROM").then(|| c.unsigned()).transpose()?,
            limit: limit(c)?,
        };
        return Ok(Statement::BinaryLog(BinaryLogStatement::ShowEvents(events)));
    }
    if c.words(&["BACKUP", "LOGS", "METADATA"]) {
        c.expect_word("FROM")?;
        return Ok(Statement::BackupLogs(BackupLogs::ShowMetadata(c.string()?)));
    }
    if let Some(status) = crate::replica::show_status(c, filter)? {
        return Ok(status);
    }
    let what = what(c)?;
    let filter = filter(c)?;
    Ok(Statement::Show(Box::new(Show { what, filter })))
}

/// Parses an optional LIMIT clause, and returns its offset and row count.
fn limit(c: &mut Cursor) -> Parse<Option<(u64, u64)>> {
    if !c.word("LIMIT") {
        return Ok(None);
    }
    let first = c.unsigned()?;
    Ok(Some(if c.comma() {
        (first, c.unsigned()?)
    } else if c.word("OFFSET") {
        (c.unsigned()?, first)
    } else {
        (0, first)
    }))
}

fn filter(c: &mut Cursor) -> Parse<Option<ShowFilter>> {
    if c.word("LIKE") {
        return Ok(Some(ShowFilter::Like(c.string()?)));
    }
    if c.word("WHERE") {
        return Ok(Some(ShowFilter::Where(c.expr()?)));
    }
    Ok(None)
}

/// Parses an optional `{FROM | IN} database`.
fn in_database(c: &mut Cursor) -> Parse<Option<String>> {
    if c.any_word(&["FROM", "IN"]).is_some() {
        return Ok(Some(c.identifier()?));
    }
    Ok(None)
}

/// Parses `{FROM | IN} table [{FROM | IN} database]`.
fn in_table(c: &mut Cursor) -> Parse<TableName> {
    if c.any_word(&["FROM", "IN"]).is_none() {
        return c.stop();
    }
    let mut table = c.table_name()?;
    if let Some(database) = in_database(c)? {
        table.database = Some(database);
    }
    Ok(table)
}

fn what(c: &mut Cursor) -> Parse<ShowTarget> {
    if c.any_word(&["DATABASES", "SCHEMAS"]).is_some() {
        return Ok(ShowTarget::Databases);
    }
    if c.word("EXTENDED") {
        c.ignore("EXTENDED");
    }
    if let Some(what) = transfers(c) {
        return Ok(what);
    }
    let full = c.word("FULL");
    if c.word("TABLES") {
        return Ok(ShowTarget::Tables {
            database: in_database(c)?,
            full,
        });
    }
    if c.any_word(&["COLUMNS", "FIELDS"]).is_some() {
        return Ok(ShowTarget::Columns {
            table: in_table(c)?,
            full,
            column: None,
        });
    }
    if c.word("PROCESSLIST") {
        return Ok(ShowTarget::ProcessList { full });
    }
    if full && !c.peek_word("TRIGGERS") {
        return c.stop();
    }
    if c.words(&["TABLE", "STATUS"]) {
        return Ok(ShowTarget::TableStatus {
            database: in_database(c)?,
        });
    }
    if c.words(&["OPEN", "TABLES"]) {
        return Ok(ShowTarget::OpenTables {
            database: in_database(c)?,
        });
    }
    if c.word("TABLE") {
        let table = c.table_name()?;
        let index = if c.word("INDEX") {
            Some(c.identifier()?)
        } else {
            None
        };
        c.expect_word("REGIONS")?;
        return Ok(ShowTarget::Regions { table, index });
    }
    if c.any_word(&["INDEX", "INDEXES", "KEYS"]).is_some() {
        return Ok(ShowTarget::Indexes { table: in_table(c)? });
    }
    if c.word("CREATE") {
        return create(c);
    }
    if let Some(found) = variables_and_status(c) {
        return Ok(found);
    }
    if let Some(found) = diagnostics(c)? {
        return Ok(found);
    }
    if let Some(view) = statistics(c) {
        return Ok(ShowTarget::Statistics(view));
    }
    if c.word("IMPORT") {
        return imports(c);
    }
    if c.words(&["STORAGE", "ENGINES"]) || c.word("ENGINES") {
        return Ok(ShowTarget::Engines);
    }
    if c.words(&["ENGINE", "INNODB", "STATUS"]) {
        return Ok(ShowTarget::EngineStatus);
    }
    if charset_words(c) {
        return Ok(ShowTarget::Charset);
    }
    match c.any_word(&["COLLATION", "PLUGINS", "PRIVILEGES"]) {
        Some("COLLATION") => return Ok(ShowTarget::Collation),
        Some("PLUGINS") => return Ok(ShowTarget::Plugins),
        Some(_) => return Ok(ShowTarget::Privileges),
        None => {}
    }
    if c.word("GRANTS") {
        let account = if c.word("FOR") {
            Some(account::account_name(c)?)
        } else {
            None
        };
        let using = if account.is_some() && c.word("USING") {
            c.list(account::account_name)?
        } else {
            Vec::new()
        };
        return Ok(ShowTarget::Grants { account, using });
    }
    programs(c)?.map_or_else(|| empty(c), Ok)
}

fn programs(c: &mut Cursor) -> Parse<Option<ShowTarget>> {
    if c.word("TRIGGERS") {
        let database = in_database(c)?;
        return Ok(Some(ShowTarget::Triggers { database }));
    }
    if c.word("EVENTS") {
        let database = in_database(c)?;
        return Ok(Some(ShowTarget::Events { database }));
    }
    let Some(kind) = stored_programs::routine_kind(c) else {
        return Ok(None);
    };
    c.expect_word("STATUS")?;
    Ok(Some(ShowTarget::RoutineStatus(kind)))
}

fn transfers(c: &mut Cursor) -> Option<ShowTarget> {
    if c.words(&["BACKUP", "LOGS", "STATUS"]) {
        return Some(ShowTarget::BackupLogs);
    }
    Some(ShowTarget::Transfers(
        match c.any_word(&["BACKUPS", "RESTORES", "EXPORTS"])? {
            "BACKUPS" => Transfer::Backup,
            "RESTORES" => Transfer::Restore,
            _ => Transfer::Export,
        },
    ))
}

fn imports(c: &mut Cursor) -> Parse<ShowTarget> {
    if c.word("GROUPS") {
        return Ok(ShowTarget::ImportGroups(None));
    }
    if c.word("GROUP") {
        return Ok(ShowTarget::ImportGroups(Some(c.string()?)));
    }
    if c.word("JOBS") {
        return Ok(ShowTarget::Imports(None));
    }
    c.expect_word("JOB")?;
    Ok(ShowTarget::Imports(Some(c.signed()?)))
}

fn create(c: &mut Cursor) -> Parse<ShowTarget> {
    if c.word("TABLE") {
        return Ok(ShowTarget::CreateTable(c.table_name()?));
    }
    if c.word("VIEW") {
        return Ok(ShowTarget::CreateView(c.table_name()?));
    }
    if c.word("SEQUENCE") {
        return Ok(ShowTarget::CreateSequence(c.table_name()?));
    }
    if c.any_word(&["DATABASE", "SCHEMA"]).is_some() {
        let if_not_exists = c.if_not_exists();
        return Ok(ShowTarget::CreateDatabase {
            name: c.identifier()?,
            if_not_exists,
        });
    }
    if c.word("USER") {
        return Ok(ShowTarget::CreateUser(account::account_name(c)?));
    }
    stored_programs::show_create(c)
}

fn variables_and_status(c: &mut Cursor) -> Option<ShowTarget> {
    for (scope, global) in [
        (Some("GLOBAL"), true),
        (Some("SESSION"), false),
        (Some("LOCAL"), false),
        (None, false),
    ] {
        for (word, is_status) in [("VARIABLES", false), ("STATUS", true)] {
            let found = match scope {
                Some(scope) => c.words(&[scope, word]),
                None => c.word(word),
            };
            if found {
                return Some(if is_status {
                    ShowTarget::Status { global }
                } else {
                    ShowTarget::Variables { global }
                });
            }
        }
    }
    None
}

fn statistics(c: &mut Cursor) -> Option<StatisticsView> {
    let views = [
        ("STATS_META", StatisticsView::Meta),
        ("STATS_HISTOGRAMS", StatisticsView::Histograms),
        ("STATS_TOPN", StatisticsView::TopN),
        ("STATS_BUCKETS", StatisticsView::Buckets),
        ("STATS_HEALTHY", StatisticsView::Healthy),
        ("STATS_LOCKED", StatisticsView::Locked),
    ];
    let found = views.into_iter().find(|(word, _)| c.word(word));
    found.map(|(_, view)| view)
}

fn diagnostics(c: &mut Cursor) -> Parse<Option<ShowTarget>> {
    if let Some(word) = c.any_word(&["WARNINGS", "ERRORS"]) {
        return Ok(Some(ShowTarget::Warnings {
            errors_only: word == "ERRORS",
            limit: limit(c)?,
        }));
    }
    if c.word("COUNT") {
        c.expect(Symbol::LParen)?;
        c.expect(Symbol::Star)?;
        c.expect(Symbol::RParen)?;
        return match c.any_word(&["WARNINGS", "ERRORS"]) {
            Some(word) => Ok(Some(ShowTarget::WarningCount {
                errors_only: word == "ERRORS",
            })),
            None => c.stop(),
        };
    }
    Ok(None)
}

fn empty(c: &mut Cursor) -> Parse<ShowTarget> {
    use EmptyShow::*;
    let found = if c.word("PROFILES") {
        Profiles
    } else if c.word("PROFILE") {
        c.skip_rest();
        Profile
    } else {
        return c.stop();
    };
    Ok(ShowTarget::Empty(found))
}
