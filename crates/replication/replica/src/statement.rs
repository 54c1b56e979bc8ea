//! Classifies the statements in the source's log: transaction control, statement-format DML, and the rest,
//! which `ddl` follows.

use ilmenite_binlog::Query;
use ilmenite_error::Result;
use ilmenite_parser::{
    LexMode, SourceDialect, SourceToken, Statement as Parsed, parse_single, source_tokens, sql,
};
use ilmenite_store::Precondition;

use crate::errors::{STATEMENT_FORMAT, permanent};
use crate::filter::{Filter, same_name};
use crate::source_info::SourceInfo;

/// A statement of the source that is neither transaction control nor DML.
pub struct Statement<'a> {
    pub query: &'a Query,
    /// The time of the event, in seconds since the epoch.
    pub timestamp: u32,
    /// A name that is the same whenever this statement is replayed, and differs from that of all others.
    pub id: &'a str,
    /// The transaction's position, for messages.
    pub position: &'a str,
    pub filter: &'a Filter,
    pub source: &'a SourceInfo,
    /// The conditions under which this node may still apply changes.
    pub fence: &'a [Precondition],
    /// Whether a migration copies a table again if its statement cannot be followed.
    pub can_copy: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StatementKind {
    Begin,
    Commit,
    Rollback,
    Savepoint(String),
    RollbackTo(String),
    XaStart,
    XaCommit(String),
    XaRollback(String),
    /// A statement that needs no action, such as XA END. Temporary tables are among them, because only
    /// statement-format DML could read them.
    NoAction,
    /// A statement that changes rows, or calls a stored function that does.
    Dml,
    Other,
}

impl StatementKind {
    pub(crate) fn of(text: &[u8]) -> StatementKind {
        use StatementKind::*;
        let (first, after_first) = next_word(without_prefixes(text));
        let (second, after_second) = next_word(after_first);
        match (&first[..], &second[..]) {
            (b"BEGIN", b"") => Begin,
            (b"COMMIT", _) => Commit,
            (b"ROLLBACK", b"TO") => RollbackTo(savepoint_name(after_second)),
            (b"ROLLBACK", _) => Rollback,
            (b"SAVEPOINT", _) => Savepoint(savepoint_name(after_first)),
            (b"XA", b"START") => XaStart,
            (b"XA", b"COMMIT") => XaCommit(xid_name(after_second)),
            (b"XA", b"ROLLBACK") => XaRollback(xid_name(after_second)),
            (b"XA", b"END") | (b"RELEASE", b"SAVEPOINT") | (b"CREATE" | b"DROP", b"TEMPORARY") => NoAction,
            (b"INSERT" | b"REPLACE" | b"UPDATE" | b"DELETE" | b"LOAD", _) => Dml,
            (b"SELECT" | b"DO" | b"CALL" | b"WITH", _) => Dml,
            _ => Other,
        }
    }
}

/// Returns the position of a statement's verb. MariaDB logs the prefixes `SET STATEMENT … FOR` and `ANALYZE` with
/// the statement that they run.
pub(crate) fn verb_position(tokens: &[SourceToken]) -> usize {
    let is = |at: usize, word: &str| tokens.get(at).is_some_and(|token| token.is(word));
    let mut at = 0;
    while is(at, "SET") && is(at + 1, "STATEMENT") {
        // A value can have FOR in parentheses, as in SUBSTRING.
        let mut depth = 0;
        let ends_prefix = |token: &SourceToken| {
            depth += i32::from(token.is("(")) - i32::from(token.is(")"));
            depth == 0 && token.is("FOR")
        };
        let Some(end) = tokens[at..].iter().position(ends_prefix) else {
            return at;
        };
        at += end + 1;
    }
    let analyzed = at + if is(at + 1, "FORMAT") { 4 } else { 1 };
    let writes = ["UPDATE", "DELETE", "INSERT", "REPLACE"]
        .iter()
        .any(|verb| is(analyzed, verb));
    if is(at, "ANALYZE") && writes { analyzed } else { at }
}

/// Returns a statement's text from its verb on.
fn without_prefixes(text: &[u8]) -> &[u8] {
    // Most statements are BEGIN or COMMIT, which are not worth tokenizing.
    if !matches!(&next_word(text).0[..], b"SET" | b"ANALYZE") {
        return text;
    }
    let mode = LexMode {
        source: Some(SourceDialect::Mariadb),
        ..LexMode::default()
    };
    let tokens = source_tokens(text, mode);
    let verb = tokens.get(verb_position(&tokens));
    verb.map_or(text, |verb| &text[verb.range.start..])
}

/// Returns the next keyword in uppercase and the text after it. Comments are skipped, but the contents of an
/// executable comment count as text.
fn next_word(mut text: &[u8]) -> (Vec<u8>, &[u8]) {
    let after = |text: &[u8], end: &[u8]| {
        let found = text.windows(end.len()).position(|window| window == end);
        found.map_or(text.len(), |at| at + end.len())
    };
    loop {
        text = match text.trim_ascii_start() {
            [b'/', b'*', b'!', rest @ ..] | [b'/', b'*', b'M', b'!', rest @ ..] => {
                &rest[rest.iter().take_while(|byte| byte.is_ascii_digit()).count()..]
            }
            [b'/', b'*', rest @ ..] => &rest[after(rest, b"*/")..],
            [b'#', rest @ ..] | [b'-', b'-', rest @ ..] => &rest[after(rest, b"\n")..],
            [b'*', b'/', rest @ ..] | [b'(', rest @ ..] => rest,
            rest => {
                let len = rest.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
                return (rest[..len].to_ascii_uppercase(), &rest[len..]);
            }
        };
    }
}

/// Normalizes a savepoint's name, whose quotes depend on the session's settings.
fn savepoint_name(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text.trim_ascii()).to_lowercase();
    for quote in ["`", "\""] {
        if let Some(inner) = text.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote)) {
            return inner.replace(&quote.repeat(2), quote);
        }
    }
    text
}

/// Normalizes an XID, which the source always writes as `X'…',X'…',1`.
pub(crate) fn xid_name(text: &[u8]) -> String {
    String::from_utf8_lossy(text.trim_ascii()).to_uppercase()
}

/// Fails if a statement-format DML statement writes to a table for which `is_followed` holds. The statements
/// of checksum and heartbeat tools do not. With a `filter`, it also fails if the statement may write to
/// followed tables that it does not name.
pub(crate) fn check_dml(
    query: &Query,
    is_followed: &dyn Fn(&str, &str) -> bool,
    filter: Option<&Filter>,
) -> Result<()> {
    let what = match dml_tables(query) {
        None => filter.map(|_| "a statement whose tables are unknown".to_owned()),
        Some(DmlTables { written, named }) => {
            let direct = written
                .iter()
                .find(|(database, table)| is_followed(database, table));
            // MySQL lists the databases of all tables that the statement has opened.
            let indirect = query.status.updated_databases.iter().find(|database| {
                filter.is_some_and(|filter| filter.follows_database(database))
                    && !named.iter().any(|(of, _)| same_name(of, database))
            });
            direct
                .map(|(database, table)| format!("a statement on {database}.{table}"))
                .or(indirect.map(|database| {
                    format!("a statement whose trigger, function or view uses the database {database}")
                }))
        }
    };
    what.map_or(Ok(()), |what| {
        Err(permanent(
            STATEMENT_FORMAT,
            format!(
                "the source logged {what} instead of the changed rows; set binlog_format = ROW on the source"
            ),
        ))
    })
}

/// The tables in a statement's text, each with its database.
struct DmlTables {
    written: Vec<(String, String)>,
    named: Vec<(String, String)>,
}

/// Returns the tables of a statement, or `None` if they cannot be determined.
fn dml_tables(query: &Query) -> Option<DmlTables> {
    let qualified = |table: &sql::TableName| {
        let database = table.database.as_ref().unwrap_or(&query.database);
        (database.clone(), table.name.clone())
    };
    let mut named = Vec::new();
    let written = match parse_single(without_prefixes(&query.text), LexMode::default())
        .ok()?
        .statement
    {
        Parsed::LoadData(load) => vec![qualified(&load.table)],
        Parsed::Query(statement) => {
            sql::walk_relations(&*statement, &mut |table| named.push(qualified(&table.name)));
            match &*statement {
                sql::Statement::Insert(insert) => vec![qualified(&insert.table.name)],
                sql::Statement::Update(_) | sql::Statement::Delete(_) => named.clone(),
                sql::Statement::Query(_) => return None,
            }
        }
        _ => return None,
    };
    named.extend(written.clone());
    (!written.is_empty()).then_some(DmlTables { written, named })
}

#[cfg(test)]
mod tests {
    use super::StatementKind::*;
    use super::*;

    #[test]
    fn statements_are_classified_through_comments_and_quotes() {
        for (text, kind) in [
            ("BEGIN", Begin),
            ("SAVEPOINT `A``b`", Savepoint("a`b".into())),
            ("ROLLBACK TO \"a`b\"", RollbackTo("a`b".into())),
            ("XA COMMIT X'6a',X'',1", XaCommit("X'6A',X'',1".into())),
            ("DROP /*!40005 TEMPORARY */ TABLE IF EXISTS `t`", NoAction),
            ("/* app */ -- x\n insert into t values (1)", Dml),
            ("/* INSERT */ /*!40000 ALTER TABLE t DISABLE KEYS */", Other),
            ("/* never closed", Other),
            ("SET STATEMENT max_statement_time=60 FOR UPDATE t SET a = 1", Dml),
            (
                "set statement a='x for y', b=MID('1' FROM 1 FOR 1) for SET STATEMENT c=1 FOR delete from t",
                Dml,
            ),
            (
                "/*M!100102 SET STATEMENT a=1 FOR */ REPLACE INTO t VALUES (1)",
                Dml,
            ),
            (
                "SET STATEMENT a=1 FOR ANALYZE FORMAT=JSON UPDATE t SET a = 1",
                Dml,
            ),
            ("ANALYZE DELETE FROM t", Dml),
            ("ANALYZE TABLE t", Other),
            ("SET STATEMENT a=1 FOR ALTER TABLE t FORCE", Other),
            ("SET PASSWORD FOR `update` = 'x'", Other),
        ] {
            assert_eq!(StatementKind::of(text.as_bytes()), kind, "{text}");
        }
    }

    #[test]
    fn statement_format_dml_passes_only_if_it_writes_to_no_followed_table() {
        let filter = Filter {
            do_databases: vec!["shop".into()],
            ..Filter::default()
        };
        for (text, passes) in [
            ("REPLACE INTO percona.checksums SELECT COUNT(*) FROM t", true),
            ("UPDATE mysql.rds_heartbeat2 SET value = 1", true),
            ("DELETE FROM percona.checksums WHERE db = 'shop'", true),
            ("INSERT INTO t VALUES (1)", false),
            ("UPDATE percona.checksums c JOIN shop.t SET t.a = 1", false),
            ("DELETE FROM t", false),
            ("SELECT percona.f()", false),
            ("INSERT INTO", false),
            (
                "SET STATEMENT a=60 FOR INSERT INTO mysql.rds_heartbeat2 VALUES (1, 2)",
                true,
            ),
            ("SET STATEMENT a=60 FOR UPDATE t SET a = 1", false),
        ] {
            let query = Query {
                database: "shop".into(),
                text: text.into(),
                ..Query::default()
            };
            let is_followed = |database: &str, table: &str| filter.follows(database, table);
            assert_eq!(
                check_dml(&query, &is_followed, Some(&filter)).is_ok(),
                passes,
                "{text}"
            );
        }
    }
}
