//! Dispatches on a statement's first keyword, and parses the statements that have a short grammar.

use super::ast::*;
use super::cursor::{Cursor, Parse, ParseFailure};
use super::{
    account, admin, alter, analyze, backup, create, diagnostics, features, grammar, grant, import, load_data,
    set, show, stored_programs,
};
use crate::reserved::Uppercase;
use crate::token::{Symbol, Token};
use ilmenite_error::Error;

/// Parses one statement, which must consume all tokens.
pub(crate) fn parse(c: &mut Cursor) -> Parse<Statement> {
    let statement = one(c)?;
    c.expect_end()?;
    Ok(statement)
}

fn one(c: &mut Cursor) -> Parse<Statement> {
    if grammar::starts_statement(c) {
        return grammar::statement(c).map(Statement::Query);
    }
    let Token::Word(keyword, _) = c.peek() else {
        return c.stop();
    };
    let keyword = Uppercase::of(keyword);
    if matches!(keyword.as_str(), "CREATE" | "DROP" | "SHOW")
        && let Some(statement) = crate::binding::binding(c)?
    {
        return Ok(statement);
    }
    if let Some(name) = features::refused_statement(c, "") {
        return Err(ParseFailure::Error(Error::not_supported_yet(name)));
    }
    match keyword.as_str() {
        "EXPLAIN" | "DESCRIBE" | "DESC" => explain(c),
        "CREATE" => create::create(c),
        "ALTER" => alter::alter(c),
        "DROP" if c.words(&["DROP", "STATS"]) => statistics(c, StatisticsChange::Drop),
        "DROP" => create::drop(c),
        "TRUNCATE" => {
            c.word("TRUNCATE");
            c.word("TABLE");
            let table = c.table_name()?;
            c.source_lock_wait();
            Ok(Ddl::Truncate(table).into())
        }
        "RECOVER" | "FLASHBACK" => recover(c),
        "BACKUP" | "RESTORE" => backup::backup(c),
        "RECOMMEND" => {
            c.expect_words(&["RECOMMEND", "INDEX", "RUN", "FOR"])?;
            Ok(Statement::RecommendIndex(c.string()?))
        }
        "RENAME" => rename(c),
        "SHOW" => show::show(c),
        "ADMIN" => admin::admin(c),
        "SPLIT" => admin::split_table(c),
        "BATCH" => batch(c),
        "SET" => set::set(c),
        "LOAD" => load_data::load_data(c),
        "IMPORT" => import::import_into(c),
        "EXPORT" => backup::export(c),
        "CANCEL" => {
            c.expect_words(&["CANCEL", "IMPORT", "JOB"])?;
            Ok(Statement::CancelImport(c.signed()?))
        }
        "STOP" if c.words(&["STOP", "BACKUP", "LOGS"]) => Ok(Statement::BackupLogs(BackupLogs::Stop)),
        "START" | "STOP" if crate::replica::is_start_or_stop(c) => crate::replica::start_or_stop(c),
        "BEGIN" | "START" | "COMMIT" | "ROLLBACK" | "SAVEPOINT" | "RELEASE" => transaction(c),
        "PREPARE" | "EXECUTE" | "DEALLOCATE" => prepared(c),
        "USE" => {
            c.word("USE");
            Ok(Statement::Use(c.identifier()?))
        }
        "KILL" => kill(c),
        "DO" => {
            c.word("DO");
            // As in a select list, each value may have an alias.
            c.list(|c| c.expr().and_then(|value| grammar::alias(c).map(|_| value)))
                .map(Statement::Do)
        }
        "GRANT" | "REVOKE" => grant::grant_or_revoke(c),
        "FLUSH" => flush(c),
        "PURGE" => crate::binary_log::purge(c),
        "RESET" => crate::replica::reset(c),
        "CHANGE" => crate::replica::change(c),
        "SHUTDOWN" if c.word("SHUTDOWN") => Ok(Statement::Shutdown),
        "LOCK" if c.words(&["LOCK", "STATS"]) => statistics(c, StatisticsChange::Lock),
        "UNLOCK" if c.words(&["UNLOCK", "STATS"]) => statistics(c, StatisticsChange::Unlock),
        "LOCK" => lock_tables(c),
        "UNLOCK" => {
            c.word("UNLOCK");
            match c.any_word(&["TABLES", "TABLE"]) {
                Some(_) => Ok(Statement::UnlockTables),
                None => c.stop(),
            }
        }
        "ANALYZE" | "OPTIMIZE" | "CHECK" | "REPAIR" | "CHECKSUM" => maintain(c),
        "CALL" => stored_programs::call(c),
        "SIGNAL" | "RESIGNAL" => diagnostics::signal(c),
        "GET" => diagnostics::get_diagnostics(c),
        _ => c.stop(),
    }
}

/// Returns whether a DDL statement follows EXPLAIN. TRUNCATE, RECOVER and FLASHBACK are not reserved words.
/// Without a FORMAT clause or a following object type, they name a table to describe.
fn begins_schema_change(c: &Cursor, has_format: bool) -> bool {
    let is_any = |words: &[&str]| words.iter().any(|word| c.peek_word(word));
    let has_object = ["TABLE", "DATABASE", "SCHEMA"]
        .iter()
        .any(|word| c.peek_word_at(1, word));
    is_any(&["ALTER", "CREATE", "DROP", "RENAME"])
        || (is_any(&["TRUNCATE", "RECOVER", "FLASHBACK"]) && (has_format || has_object))
}

/// Returns whether LOAD DATA or IMPORT INTO follows EXPLAIN. IMPORT is not reserved, so without INTO it names
/// a table.
fn begins_load(c: &Cursor) -> bool {
    c.peek_word("LOAD") || (c.peek_word("IMPORT") && c.peek_word_at(1, "INTO"))
}

/// Returns whether BATCH follows EXPLAIN. The word is not reserved, so alone it names a table.
fn begins_batch(c: &Cursor) -> bool {
    c.peek_word("BATCH") && (c.peek_word_at(1, "ON") || c.peek_word_at(1, "LIMIT"))
}

fn batch(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("BATCH")?;
    let mut column = c.word("ON").then(|| c.identifier()).transpose()?;
    while column.is_some() && c.symbol(Symbol::Dot) {
        column = Some(c.identifier()?);
    }
    c.expect_word("LIMIT")?;
    let offset = c.offset();
    let rows = u32::try_from(c.unsigned()?).ok().filter(|rows| *rows > 0);
    let rows = rows.ok_or(ParseFailure::At(offset))?;
    let is_dry_run = c.words(&["DRY", "RUN", "QUERY"]) || c.words(&["DRY", "RUN"]);
    c.require(grammar::starts_statement(c))?;
    let statement = *grammar::statement(c)?;
    if matches!(statement, crate::sql::Statement::Query(_)) {
        let what = "BATCH with a query";
        return Err(ParseFailure::Error(Error::not_supported_yet(what)));
    }
    let batch = Box::new(Batch {
        column,
        rows,
        statement,
    });
    Ok(match is_dry_run {
        false => Statement::Batch(batch),
        true => Statement::Explain(Explain {
            format: ExplainFormat::Row,
            has_format: false,
            is_tidb_format: false,
            into: None,
            database: None,
            analyze: false,
            target: ExplainTarget::Batch(batch),
        }),
    })
}

fn explain(c: &mut Cursor) -> Parse<Statement> {
    c.skip(1);
    let mut format = ExplainFormat::Row;
    let mut name = String::new();
    let mut analyze = c.word("ANALYZE");
    let has_format = c.peek_word("FORMAT") && c.peek_at(1).is(Symbol::Eq);
    if has_format {
        c.skip(2);
        let offset = c.offset();
        name = c.name_or_string()?.to_ascii_lowercase();
        format = match name.as_str() {
            "traditional" | "row" => ExplainFormat::Row,
            "brief" => ExplainFormat::Brief,
            "tree" => ExplainFormat::Tree,
            "candidates" => ExplainFormat::Candidates,
            "dot" => ExplainFormat::Dot,
            "json" | "tidb_json" => ExplainFormat::Json,
            "" => return Err(ParseFailure::At(offset)),
            other => return Err(ParseFailure::Error(Error::unknown_explain_format(other))),
        };
    } else if c.any_word(&["EXTENDED", "PARTITIONS"]).is_some() {
        // The legacy keywords EXTENDED and PARTITIONS are ignored, because EXPLAIN always includes the output
        // that they request.
    }
    analyze |= c.word("ANALYZE");
    let into = c.word("INTO").then(|| c.user_variable()).transpose()?;
    if into.is_some() && format != ExplainFormat::Json {
        return Err(ParseFailure::Error(match has_format {
            true => Error::explain_into_format(name.to_uppercase()),
            false => Error::explain_into_without_format(),
        }));
    }
    let has_database = c.words(&["FOR", "SCHEMA"]) || c.words(&["FOR", "DATABASE"]);
    let database = has_database.then(|| c.identifier()).transpose()?;
    if (into.is_some() || has_database) && !grammar::starts_statement(c) {
        return c.stop();
    }
    let target = if c.words(&["FOR", "CONNECTION"]) {
        ExplainTarget::Connection(c.unsigned()?)
    } else if c.words(&["ADMIN", "UNDO", "DDL"]) {
        ExplainTarget::Undo(crate::admin::job_ids(c)?)
    } else if c.words(&["FOR", "SCRIPT"]) {
        ExplainTarget::Script {
            texts: c.list(Cursor::expr)?,
            validates: c.words(&["WITH", "VALIDATION"]),
        }
    } else if grammar::starts_statement(c) {
        let explained = grammar::statement(c)?;
        // EXPLAIN assigns no variables.
        c.facts.into.clear();
        ExplainTarget::Query(explained)
    } else if begins_schema_change(c, has_format) || begins_load(c) || begins_batch(c) {
        match one(c)? {
            Statement::Batch(batch) => ExplainTarget::Batch(batch),
            Statement::Ddl(ddl) => ExplainTarget::Ddl(ddl),
            Statement::LoadData(load) => ExplainTarget::LoadData(load),
            Statement::ImportInto(import) => ExplainTarget::ImportInto(import),
            _ => return c.stop(),
        }
    } else {
        // Parse `DESCRIBE t [column | 'pattern']`.
        let table = c.table_name()?;
        let (column, filter) = if c.peek_string() {
            (None, Some(ShowFilter::Like(c.string()?)))
        } else if c.at_end() {
            (None, None)
        } else {
            (Some(c.identifier()?), None)
        };
        return Ok(Statement::Show(Box::new(Show {
            what: ShowTarget::Columns {
                table,
                full: false,
                column,
            },
            filter,
        })));
    };
    Ok(Statement::Explain(Explain {
        format,
        has_format,
        is_tidb_format: !matches!(name.as_str(), "" | "traditional" | "tree" | "json"),
        into,
        database,
        analyze,
        target,
    }))
}

fn recover(c: &mut Cursor) -> Parse<Statement> {
    let is_flashback = c.any_word(&["RECOVER", "FLASHBACK"]) == Some("FLASHBACK");
    if is_flashback && c.any_word(&["DATABASE", "SCHEMA"]).is_some() {
        let name = c.identifier()?;
        let (job, to) = job_and_new_name(c)?;
        return Ok(Ddl::Recover(Recover::Database { name, job, to }).into());
    }
    c.expect_word("TABLE")?;
    if !is_flashback && c.words(&["BY", "JOB"]) {
        return Ok(Ddl::Recover(Recover::OfJob(c.signed()?)).into());
    }
    let table = c.table_name()?;
    let (job, to) = match is_flashback {
        true => job_and_new_name(c)?,
        false => (None, None),
    };
    Ok(Ddl::Recover(Recover::Table { table, job, to }).into())
}

fn job_and_new_name(c: &mut Cursor) -> Parse<(Option<i64>, Option<String>)> {
    let job = c.words(&["BY", "JOB"]).then(|| c.signed()).transpose()?;
    let to = c.word("TO").then(|| c.identifier()).transpose()?;
    Ok((job, to))
}

fn rename(c: &mut Cursor) -> Parse<Statement> {
    c.word("RENAME");
    if c.peek_word("USER") {
        return account::rename_user(c);
    }
    if c.any_word(&["TABLE", "TABLES"]).is_none() {
        return c.stop();
    }
    c.source_condition();
    let renames = c.list(|c| {
        let from = c.table_name()?;
        c.source_lock_wait();
        c.expect_word("TO")?;
        Ok((from, c.table_name()?))
    })?;
    Ok(Ddl::RenameTables(renames).into())
}

fn transaction(c: &mut Cursor) -> Parse<Statement> {
    use TransactionStatement::*;
    let statement = if c.word("BEGIN") {
        c.word("WORK");
        let pessimistic = c
            .any_word(&["PESSIMISTIC", "OPTIMISTIC"])
            .map(|word| word == "PESSIMISTIC");
        Begin {
            read_only: None,
            consistent_snapshot: false,
            pessimistic,
        }
    } else if c.word("START") {
        c.expect_word("TRANSACTION")?;
        let mut read_only = None;
        let mut consistent_snapshot = false;
        if !c.at_end() {
            loop {
                if c.words(&["READ", "ONLY"]) {
                    read_only = Some(true);
                } else if c.words(&["READ", "WRITE"]) {
                    read_only = Some(false);
                } else if c.words(&["WITH", "CONSISTENT", "SNAPSHOT"]) {
                    consistent_snapshot = true;
                } else {
                    return c.stop();
                }
                if !c.comma() {
                    break;
                }
            }
        }
        Begin {
            read_only,
            consistent_snapshot,
            pessimistic: None,
        }
    } else if c.word("COMMIT") {
        c.word("WORK");
        Commit(completion(c)?)
    } else if c.word("ROLLBACK") {
        c.word("WORK");
        if c.word("TO") {
            c.word("SAVEPOINT");
            RollbackTo(c.identifier()?)
        } else {
            Rollback(completion(c)?)
        }
    } else if c.word("SAVEPOINT") {
        Savepoint(c.identifier()?)
    } else {
        c.expect_words(&["RELEASE", "SAVEPOINT"])?;
        ReleaseSavepoint(c.identifier()?)
    };
    Ok(Statement::Transaction(statement))
}

fn completion(c: &mut Cursor) -> Parse<Completion> {
    let mut said = Completion::default();
    if c.word("AND") {
        said.chain = Some(!c.word("NO"));
        c.expect_word("CHAIN")?;
    }
    if c.words(&["NO", "RELEASE"]) {
        said.release = Some(false);
    } else if c.word("RELEASE") {
        said.release = Some(true);
    }
    Ok(said)
}

fn prepared(c: &mut Cursor) -> Parse<Statement> {
    if c.word("PREPARE") {
        let name = c.identifier()?.to_lowercase();
        c.expect_word("FROM")?;
        let source = if c.peek_string() {
            PrepareSource::Text(c.string()?)
        } else {
            PrepareSource::Variable(c.user_variable()?)
        };
        return Ok(Statement::Prepare { name, source });
    }
    if c.word("EXECUTE") {
        let name = c.identifier()?.to_lowercase();
        let using = if c.word("USING") {
            c.list(Cursor::user_variable)?
        } else {
            Vec::new()
        };
        return Ok(Statement::Execute { name, using });
    }
    c.expect_words(&["DEALLOCATE", "PREPARE"])?;
    Ok(Statement::Deallocate {
        name: c.identifier()?.to_lowercase(),
    })
}

fn kill(c: &mut Cursor) -> Parse<Statement> {
    c.word("KILL");
    c.word("TIDB");
    let query_only = match c.any_word(&["QUERY", "CONNECTION"]) {
        Some(word) => word == "QUERY",
        None => false,
    };
    Ok(Statement::Kill {
        connection_id: c.expr()?,
        query_only,
    })
}

fn flush(c: &mut Cursor) -> Parse<Statement> {
    c.word("FLUSH");
    c.any_word(&["NO_WRITE_TO_BINLOG", "LOCAL"]);
    if c.word("STATS_DELTA") {
        let targets = c.list(grant::level)?;
        return Ok(Statement::FlushStatistics(targets, c.word("CLUSTER")));
    }
    let mut what = Vec::new();
    if c.any_word(&["TABLES", "TABLE"]).is_some() {
        let mut tables = Vec::new();
        if !c.at_end() && !c.peek_word("WITH") && !c.peek_word("FOR") {
            tables = c.table_names()?;
        }
        if c.words(&["WITH", "READ", "LOCK"]) {
            return Ok(Statement::FlushWithReadLock(tables));
        }
        if !c.at_end() {
            c.expect_words(&["FOR", "EXPORT"])?;
            return Err(ParseFailure::Error(Error::not_supported_yet(
                "FLUSH TABLES ... FOR EXPORT",
            )));
        }
        what.push("TABLES".to_string());
        return Ok(Statement::Flush(what));
    }
    loop {
        let word = c.any_word(&[
            "PRIVILEGES",
            "STATUS",
            "HOSTS",
            "LOGS",
            "BINARY",
            "ENGINE",
            "ERROR",
            "GENERAL",
            "SLOW",
            "RELAY",
            "OPTIMIZER_COSTS",
            "USER_RESOURCES",
        ]);
        match word {
            Some(word) => {
                if matches!(word, "BINARY" | "ENGINE" | "ERROR" | "GENERAL" | "SLOW" | "RELAY") {
                    c.expect_word("LOGS")?;
                }
                what.push(word.to_string());
            }
            None => return c.stop(),
        }
        if !c.comma() {
            return Ok(Statement::Flush(what));
        }
    }
}

fn lock_tables(c: &mut Cursor) -> Parse<Statement> {
    c.word("LOCK");
    if c.any_word(&["TABLES", "TABLE"]).is_none() {
        return c.stop();
    }
    let tables = c.list(|c| {
        let table = c.table_name()?;
        if c.word("AS") || !["READ", "WRITE", "LOW_PRIORITY"].iter().any(|w| c.peek_word(w)) {
            c.identifier()?;
        }
        let write = !c.word("READ");
        if write {
            c.word("LOW_PRIORITY");
            c.expect_word("WRITE")?;
        } else {
            c.word("LOCAL");
        }
        Ok((table, write))
    })?;
    Ok(Statement::LockTables(tables))
}

fn statistics(c: &mut Cursor, change: StatisticsChange) -> Parse<Statement> {
    let tables = c.table_names()?;
    Ok(Statement::Statistics { change, tables })
}

fn maintain(c: &mut Cursor) -> Parse<Statement> {
    let kind = match c.any_word(&["ANALYZE", "OPTIMIZE", "CHECK", "REPAIR", "CHECKSUM"]) {
        Some("ANALYZE") => Maintenance::Analyze(AnalyzeOptions::default()),
        Some("OPTIMIZE") => Maintenance::Optimize,
        Some("CHECK") => Maintenance::Check,
        Some("REPAIR") => Maintenance::Repair,
        _ => Maintenance::Checksum,
    };
    c.any_word(&["NO_WRITE_TO_BINLOG", "LOCAL"]);
    if c.any_word(&["TABLE", "TABLES"]).is_none() {
        return c.stop();
    }
    let tables = c.table_names()?;
    let (mut kind, mut partitions) = (kind, None);
    match kind {
        Maintenance::Analyze(_) => {
            if tables.len() == 1 && c.word("PARTITION") {
                partitions = Some(c.list(Cursor::identifier)?);
            }
            kind = analyze::options(c, tables.len() == 1)?;
        }
        Maintenance::Check | Maintenance::Repair | Maintenance::Checksum => how_thoroughly(c),
        Maintenance::Optimize | Maintenance::Histogram(..) => {}
    }
    Ok(Statement::Maintain {
        kind,
        tables,
        partitions,
    })
}

/// Skips the mode options of CHECK, REPAIR and CHECKSUM, such as QUICK and EXTENDED, because Ilmenite has
/// only one mode.
pub(crate) fn how_thoroughly(c: &mut Cursor) {
    while c
        .any_word(&["QUICK", "FAST", "MEDIUM", "EXTENDED", "CHANGED", "USE_FRM"])
        .is_some()
    {}
    c.words(&["FOR", "UPGRADE"]);
}
