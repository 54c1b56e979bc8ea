//! Parses the statements that control the replica. MASTER and SLAVE are older names for SOURCE and REPLICA.

use ilmenite_error::Error;

use super::ast::*;
use super::cursor::{Cursor, Parse, ParseFailure};
use crate::token::{Symbol, Token};

const REPLICA: &[&str] = &["REPLICA", "SLAVE"];

/// The options of MySQL and MariaDB that are not implemented, without their `SOURCE_` or `MASTER_` prefix.
const REFUSED_OPTIONS: &[&str] = &[
    "ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS",
    "BIND",
    "COMPRESSION_ALGORITHMS",
    "CONNECTION_AUTO_FAILOVER",
    "DELAY",
    "DO_DOMAIN_IDS",
    "GTID_ONLY",
    "IGNORE_DOMAIN_IDS",
    "IGNORE_SERVER_IDS",
    "NETWORK_NAMESPACE",
    "PRIVILEGE_CHECKS_USER",
    "PUBLIC_KEY_PATH",
    "RELAY_LOG_FILE",
    "RELAY_LOG_POS",
    "REQUIRE_ROW_FORMAT",
    "REQUIRE_TABLE_PRIMARY_KEY_CHECK",
    "SSL_CAPATH",
    "SSL_CIPHER",
    "SSL_CRL",
    "SSL_CRLPATH",
    "TLS_CIPHERSUITES",
    "TLS_VERSION",
    "ZSTD_COMPRESSION_LEVEL",
];

/// The longest heartbeat period, as in MySQL.
const MAX_HEARTBEAT_SECONDS: f64 = 4_294_967.0;

fn refuse<T>(what: impl std::fmt::Display) -> Parse<T> {
    Err(ParseFailure::Error(Error::not_supported_yet(what)))
}

/// Returns whether the statement at the cursor is START REPLICA or STOP REPLICA.
pub(crate) fn is_start_or_stop(c: &Cursor) -> bool {
    REPLICA.iter().any(|word| c.peek_word_at(1, word))
}

pub(crate) fn change(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("CHANGE")?;
    let statement = if c.words(&["REPLICATION", "FILTER"]) {
        ReplicaStatement::ChangeFilter(c.list(filter_rule)?)
    } else {
        if !c.word("MASTER") {
            c.expect_words(&["REPLICATION", "SOURCE"])?;
        }
        c.expect_word("TO")?;
        ReplicaStatement::ChangeSource(c.list(source_option)?)
    };
    default_channel(c)?;
    Ok(Statement::Replica(statement))
}

/// Parses an optional FOR CHANNEL clause, which may only name the default channel.
fn default_channel(c: &mut Cursor) -> Parse<()> {
    if c.words(&["FOR", "CHANNEL"]) && !c.string()?.is_empty() {
        return refuse("named replication channels");
    }
    Ok(())
}

fn source_option(c: &mut Cursor) -> Parse<SourceOption> {
    use SourceOption::*;
    let offset = c.offset();
    let name = c.name_or_string()?.to_ascii_uppercase();
    let short = name
        .strip_prefix("SOURCE_")
        .or_else(|| name.strip_prefix("MASTER_"));
    if REFUSED_OPTIONS.contains(&short.unwrap_or(&name)) {
        return refuse(format!("the replication option {name}"));
    }
    c.expect(Symbol::Eq)?;
    Ok(match short {
        Some("HOST") => Host(c.string()?),
        Some("PORT") => {
            let offset = c.offset();
            Port(u16::try_from(c.unsigned()?).map_err(|_| ParseFailure::At(offset))?)
        }
        Some("USER") => User(c.string()?),
        Some("PASSWORD") => Password(c.string()?),
        Some("LOG_FILE") => LogFile(c.string()?),
        Some("LOG_POS") => LogPosition(c.unsigned()?),
        Some("AUTO_POSITION") => AutoPosition(c.unsigned()? != 0),
        Some("USE_GTID") => match c.any_word(&["SLAVE_POS", "REPLICA_POS", "CURRENT_POS", "NO"]) {
            Some(word) => AutoPosition(word != "NO"),
            None => return c.stop(),
        },
        Some("CONNECT_RETRY") => ConnectRetrySeconds(c.unsigned()?),
        Some("RETRY_COUNT") => RetryCount(c.unsigned()?),
        Some("HEARTBEAT_PERIOD") => HeartbeatMillis(heartbeat_millis(c)?),
        Some("SSL") => Ssl(c.unsigned()? != 0),
        Some("SSL_CA") => SslCa(c.string()?),
        Some("SSL_CERT") => SslCert(c.string()?),
        Some("SSL_KEY") => SslKey(c.string()?),
        Some("SSL_VERIFY_SERVER_CERT") => VerifyServerCert(c.unsigned()? != 0),
        None if matches!(&*name, "GET_SOURCE_PUBLIC_KEY" | "GET_MASTER_PUBLIC_KEY") => {
            GetPublicKey(c.unsigned()? != 0)
        }
        _ => return Err(ParseFailure::At(offset)),
    })
}

/// Parses a number of seconds, which may have a fraction.
fn heartbeat_millis(c: &mut Cursor) -> Parse<u64> {
    let seconds = match c.peek() {
        Token::Number(digits) => digits.parse::<f64>().ok(),
        _ => None,
    };
    let Some(seconds) = seconds.filter(|seconds| *seconds <= MAX_HEARTBEAT_SECONDS) else {
        return c.stop();
    };
    c.skip(1);
    Ok((seconds * 1000.0).round() as u64)
}

fn filter_rule(c: &mut Cursor) -> Parse<FilterRule> {
    Ok(if c.word("REPLICATE_DO_DB") {
        FilterRule::DoDatabases(values(c, Cursor::identifier)?)
    } else if c.word("REPLICATE_IGNORE_DB") {
        FilterRule::IgnoreDatabases(values(c, Cursor::identifier)?)
    } else if c.word("REPLICATE_DO_TABLE") {
        FilterRule::DoTables(values(c, qualified_table)?)
    } else if c.word("REPLICATE_IGNORE_TABLE") {
        FilterRule::IgnoreTables(values(c, qualified_table)?)
    } else if c.word("REPLICATE_WILD_DO_TABLE") {
        FilterRule::WildDoTables(values(c, table_pattern)?)
    } else if c.word("REPLICATE_WILD_IGNORE_TABLE") {
        FilterRule::WildIgnoreTables(values(c, table_pattern)?)
    } else if c.word("REPLICATE_REWRITE_DB") {
        return refuse("the replication filter REPLICATE_REWRITE_DB");
    } else {
        return c.stop();
    })
}

/// Parses `= (value, …)`. The list may be empty.
fn values<'t, T>(c: &mut Cursor<'t>, one: fn(&mut Cursor<'t>) -> Parse<T>) -> Parse<Vec<T>> {
    c.expect(Symbol::Eq)?;
    c.parenthesized_list(true, one)
}

fn qualified_table(c: &mut Cursor) -> Parse<(String, String)> {
    let table = c.table_name()?;
    match table.database {
        Some(database) => Ok((database, table.name)),
        None => c.stop(),
    }
}

fn table_pattern(c: &mut Cursor) -> Parse<String> {
    let pattern = c.string()?;
    match pattern.contains('.') {
        true => Ok(pattern),
        false => Err(ParseFailure::Error(Error::invalid_wild_table_pattern())),
    }
}

pub(crate) fn start_or_stop(c: &mut Cursor) -> Parse<Statement> {
    let is_start = c.any_word(&["START", "STOP"]) == Some("START");
    c.any_word(REPLICA);
    let threads = threads(c)?;
    let statement = if is_start {
        let until = c.word("UNTIL").then(|| until(c)).transpose()?;
        let credentials = ["USER", "PASSWORD", "DEFAULT_AUTH", "PLUGIN_DIR"];
        if credentials.iter().any(|word| c.peek_word(word)) {
            return refuse("credentials in START REPLICA; set them with CHANGE REPLICATION SOURCE TO");
        }
        ReplicaStatement::Start(threads, until)
    } else {
        ReplicaStatement::Stop(threads)
    };
    default_channel(c)?;
    Ok(Statement::Replica(statement))
}

fn threads(c: &mut Cursor) -> Parse<ReplicaThreads> {
    let thread = |c: &mut Cursor| c.any_word(&["IO_THREAD", "RELAY_THREAD", "SQL_THREAD"]);
    let Some(first) = thread(c) else {
        return Ok(ReplicaThreads::Both);
    };
    let is_applier = first == "SQL_THREAD";
    let mut has_both = false;
    while c.comma() {
        let Some(next) = thread(c) else { return c.stop() };
        has_both |= (next == "SQL_THREAD") != is_applier;
    }
    Ok(match (has_both, is_applier) {
        (true, _) => ReplicaThreads::Both,
        (false, true) => ReplicaThreads::Applier,
        (false, false) => ReplicaThreads::Receiver,
    })
}

fn until(c: &mut Cursor) -> Parse<UntilClause> {
    if let Some(word) = c.any_word(&["SQL_BEFORE_GTIDS", "SQL_AFTER_GTIDS", "MASTER_GTID_POS"]) {
        c.expect(Symbol::Eq)?;
        return Ok(match word {
            "SQL_BEFORE_GTIDS" => UntilClause::BeforeGtids(c.string()?),
            _ => UntilClause::AfterGtids(c.string()?),
        });
    }
    if let Some(word) = c.any_word(&["RELAY_LOG_FILE", "RELAY_LOG_POS", "SQL_AFTER_MTS_GAPS"]) {
        return refuse(format!("START REPLICA UNTIL {word}"));
    }
    match &c.list(source_option)?[..] {
        [SourceOption::LogFile(file), SourceOption::LogPosition(offset)]
        | [SourceOption::LogPosition(offset), SourceOption::LogFile(file)] => {
            Ok(UntilClause::Position(file.clone(), *offset))
        }
        _ => Err(ParseFailure::Error(Error::bad_until_condition())),
    }
}

pub(crate) fn reset(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("RESET")?;
    let (mut replica, mut binary_log, mut first_file) = (None, false, None);
    c.list(|c| {
        if c.any_word(REPLICA).is_some() {
            replica = Some(c.word("ALL"));
            default_channel(c)
        } else if c.word("MASTER") || c.words(&["BINARY", "LOGS", "AND", "GTIDS"]) {
            binary_log = true;
            first_file = crate::binary_log::first_file(c)?;
            Ok(())
        } else {
            c.stop()
        }
    })?;
    Ok(Statement::Replica(ReplicaStatement::Reset {
        replica,
        binary_log,
        first_file,
    }))
}

/// Parses the rest of SHOW REPLICA STATUS, if it comes next. `filter` parses LIKE or WHERE.
pub(crate) fn show_status(
    c: &mut Cursor,
    filter: fn(&mut Cursor) -> Parse<Option<ShowFilter>>,
) -> Parse<Option<Statement>> {
    let old_names = c.words(&["SLAVE", "STATUS"]) || c.words(&["ALL", "SLAVES", "STATUS"]);
    if !old_names && !c.words(&["REPLICA", "STATUS"]) {
        return Ok(None);
    }
    Ok(Some(Statement::Replica(ReplicaStatement::ShowStatus {
        old_names,
        other_channel: c.words(&["FOR", "CHANNEL"]) && !c.string()?.is_empty(),
        filter: filter(c)?,
    })))
}
