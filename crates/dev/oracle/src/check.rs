//! Implements the test oracles. Each oracle compares a statement's result with another result that must be
//! equivalent.

mod confirmation;
mod pushdown;

use std::collections::BTreeMap;

use mysql_async::Value;

use crate::client::{Client, Outcome};
use crate::compare::{ComparisonMode, difference, falsified, fault};
use crate::generator::DEFAULT_SETTINGS;
use crate::parameters::{self, unescaped};
use crate::rewrite::Rewrite;
use crate::server::Server;
use crate::tree::{Style, Tree};
use pushdown::PushdownCounts;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OracleKind {
    /// Runs one statement on Ilmenite and on the reference server. After a write, also compares the contents
    /// of all tables.
    Peer,
    /// Runs a query with different indexes, with no index, with a forced join order, and after each of the
    /// test case's SET statements. All results must agree.
    Paths,
    /// Runs a query as SQL text and as a prepared statement whose parameters are the query's literals.
    Prepared,
    /// Ternary logic partitioning, given a select list, a FROM clause and a predicate. The rows for which the
    /// predicate is true, false and unknown must together equal all rows.
    Partition,
    /// SQLancer's non-optimizing reference check (NoREC), given a select list, a FROM clause and a predicate.
    /// The number of rows that the predicate selects in WHERE must equal the number of rows for which it is
    /// true in the select list.
    Counted,
    /// Checks that DELETE removes exactly the rows that SELECT returns for the same table and predicate.
    Deleted,
    /// Runs a write or a schema change, and then checks that all indexes are consistent with their tables.
    Checked,
    /// Runs a query before and after an ALTER that must not change its result.
    Altered,
    /// Checks read-your-writes, given a query, two writes and optimizer settings. Inside a transaction, the
    /// query must see the first write exactly as it does after commit, and all access paths must agree. The
    /// second write must be invisible after it is rolled back to a savepoint.
    Uncommitted,
    /// Runs a query with coprocessor push-down on and off. The results must be identical.
    Pushdown,
}

/// A test case: the setup statements, the statements under test, and the oracle that checks them.
#[derive(Debug, Clone)]
pub(crate) struct Case {
    pub(crate) way: OracleKind,
    pub(crate) given: ComparisonMode,
    pub(crate) setup: Vec<Tree>,
    pub(crate) subject: Vec<Tree>,
}

impl Case {
    pub(crate) fn mentions(&self, word: &str) -> bool {
        let mut all = self.setup.iter().chain(&self.subject);
        all.any(|tree| tree.sql(Style::Plain).contains(word))
    }

    /// Returns whether the case's first statement is a write or a schema change.
    pub(crate) fn is_change(&self) -> bool {
        matches!(self.way, OracleKind::Checked | OracleKind::Peer) && !self.is_query()
    }

    pub(crate) fn is_query(&self) -> bool {
        let text = self.subject[0].sql(Style::Plain);
        ["SELECT", "WITH", "("].iter().any(|word| text.starts_with(word))
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Difference {
    /// A short description of the difference. It stays the same while the reducer shrinks a case that
    /// triggers the same bug.
    pub(crate) kind: String,
    /// The executed statements and their outcomes.
    pub(crate) seen: Vec<(String, Outcome)>,
}

impl Difference {
    /// Returns the error of a statement that fails on only one side: the side (0 or 1), code and message.
    pub(crate) fn one_sided_error(&self) -> Option<(usize, u16, &str)> {
        let sides = ["only the first fails", "only the second fails"];
        let side = sides.iter().position(|side| self.kind.starts_with(side))?;
        self.seen.iter().rev().find_map(|(_, outcome)| match outcome {
            Outcome::Error { code, text } if self.kind.contains(&code.to_string()) => {
                Some((side, *code, &text[..]))
            }
            _ => None,
        })
    }

    /// Returns whether one of Ilmenite's outcomes is a bug regardless of the result that it is compared with.
    pub(crate) fn is_fault(&self) -> bool {
        self.seen
            .iter()
            .any(|(sql, outcome)| sql != OTHER && fault(outcome).is_some())
    }
}

/// Runs test cases over connections to Ilmenite and to the reference servers.
pub(crate) struct CaseRunner {
    pub(crate) ours: Client,
    /// The connections to a reference server, or to the nodes of one cluster. Test cases use them
    /// round-robin.
    pub(crate) peers: Vec<Client>,
    /// The number of checked statements that failed, by error code. Such statements provide little coverage.
    pub(crate) refused: BTreeMap<u16, usize>,
    /// Ilmenite's outcome for the last case's statement.
    pub(crate) our_outcome: Option<Outcome>,
    /// Whether the reference server could not parse the last test case's statement.
    is_peer_syntax_error: bool,
    /// Whether the reference server failed to respond to the last test case's statement.
    pub(crate) is_peer_gone: bool,
    /// Whether a setup statement failed on only one server, so that the tables differed before the test
    /// began.
    pub(crate) is_uneven: bool,
    /// The style in which a test case's statement is rendered as SQL for the reference servers.
    pub(crate) style: Style,
    /// The rewrite of the statement under test, and of views, for the reference server.
    rewrite: Rewrite,
    /// Whether Ilmenite's first answer in each case is replaced with a wrong one, to test the excuses.
    pub(crate) falsifies: bool,
    pub(crate) pushdown: PushdownCounts,
    database: String,
    /// The CREATE statements of the objects that exist in the database, or `None` if they are unknown.
    made: Option<Vec<String>>,
}

const NO_SUCH_KEY: u16 = 1176;
const NOT_GROUPED: [u16; 2] = [1055, 1140];
const OUT_OF_QUOTA: u16 = 8175;
/// The label shown in place of the SQL text above the reference server's outcome in a report. It means that
/// the preceding statement was also run on that server.
const OTHER: &str = "-- the other server";
/// The query that lists the tables to compare. It excludes views, and the table `counted`, whose
/// AUTO_INCREMENT values are unspecified.
const TABLES: &str = "SELECT table_name FROM information_schema.tables \
                      WHERE table_schema = DATABASE() AND table_type = 'BASE TABLE' AND table_name <> 'counted'";
pub(crate) const DATABASE: &str = "oracle";

impl CaseRunner {
    pub(crate) fn new(ours: &Server, peers: &[Server], database: &str) -> CaseRunner {
        let client = |server: &Server| Client::new(server.place.clone());
        CaseRunner {
            ours: Client::ours(ours.place.clone()),
            peers: peers.iter().map(client).collect(),
            refused: BTreeMap::new(),
            our_outcome: None,
            rewrite: Rewrite::default(),
            falsifies: false,
            is_peer_syntax_error: false,
            is_peer_gone: false,
            is_uneven: false,
            pushdown: PushdownCounts::default(),
            database: database.to_owned(),
            made: None,
            style: Style::Plain,
        }
    }

    /// Sets the initialization statements that each new connection runs.
    pub(crate) fn greet(&mut self, ours: &[String], peers: &[String]) {
        let name = &self.database;
        let database = [
            format!("CREATE DATABASE IF NOT EXISTS {name}"),
            format!("USE {name}"),
        ];
        self.ours.greet([ours, &database].concat());
        for peer in &mut self.peers {
            peer.greet([peers, &database].concat());
        }
    }

    /// Resets the database to the state produced by `setup`. Existing tables are emptied instead of
    /// recreated, because recreating them is slow on the reference servers.
    pub(crate) async fn fresh(&mut self, setup: &[Tree]) {
        let mut statements: Vec<String> = setup.iter().map(|tree| tree.sql(Style::Plain)).collect();
        let (wanted, others): (Vec<String>, Vec<String>) = statements
            .iter()
            .cloned()
            .partition(|sql| sql.starts_with("CREATE"));
        let name = &self.database;
        let mut begin = Vec::new();
        match self.made.take() {
            Some(made) => {
                for sql in made.iter().rev() {
                    let words: Vec<&str> = sql.splitn(4, ' ').collect();
                    let (kind, name) = (words[1], words[2]);
                    if made != wanted && (kind == "VIEW" || !wanted.contains(sql)) {
                        begin.push(format!("DROP {kind} IF EXISTS {name}"));
                        continue;
                    }
                    statements.retain(|other| other != sql);
                    begin.extend((kind == "TABLE").then(|| format!("DELETE FROM {name}")));
                }
            }
            None => begin.extend([
                format!("DROP DATABASE IF EXISTS {name}"),
                format!("CREATE DATABASE {name} CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"),
                format!("USE {name}"),
            ]),
        }
        self.made = others.iter().all(|sql| changes_rows(sql)).then_some(wanted);
        self.is_uneven = false;
        for sql in begin.into_iter().chain(statements) {
            // Render view definitions for the reference server in the same style as its queries, because a
            // view is part of the queries that read it.
            let mut views = setup.iter().filter(|_| sql.starts_with("CREATE VIEW"));
            let view = views.find(|tree| tree.sql(Style::Plain) == sql);
            let theirs = view.map_or_else(|| sql.clone(), |tree| self.rewrite.apply(&tree.sql(self.style)));
            let Some(peer) = self.peers.first_mut() else {
                self.ours.run(&sql).await;
                continue;
            };
            let (ours, theirs) = on_both(&mut self.ours, peer, &sql, &theirs).await;
            self.is_uneven |= !changes_rows(&sql) && fails(&ours) != fails(&theirs);
        }
        for peer in self.peers.iter_mut().skip(1) {
            peer.run(&format!("USE {name}")).await;
        }
    }

    /// Returns whether the statement selects a column that is not functionally dependent on its GROUP BY. Any
    /// value from the group would be a correct result.
    pub(crate) async fn is_undetermined(&mut self, case: &Case) -> bool {
        let strict = "SET @mode = @@sql_mode, sql_mode = 'ONLY_FULL_GROUP_BY'";
        let explain = format!("EXPLAIN FORMAT = ROW {}", case.subject[0].sql(Style::Plain));
        let explain = explain.replace("?`", "").replace('`', "");
        self.ours.run(strict).await;
        let outcome = self.ours.run(&explain).await;
        self.ours.run("SET sql_mode = @mode").await;
        matches!(outcome, Outcome::Error { code, .. } if NOT_GROUPED.contains(&code))
    }

    /// Resets the database, runs the case, and returns the difference found, if any.
    pub(crate) async fn judge(&mut self, case: &Case) -> Option<Difference> {
        self.fresh(&case.setup).await;
        self.differs(case).await
    }

    /// Runs the case on the current tables and returns the difference found, if any.
    pub(crate) async fn differs(&mut self, case: &Case) -> Option<Difference> {
        let subject = &case.subject;
        let texts: Vec<String> = subject.iter().map(|tree| tree.sql(Style::Plain)).collect();
        match &mut self.made {
            Some(made) if texts[0].starts_with("CREATE") => made.push(texts[0].clone()),
            made if case.way == OracleKind::Altered || texts[0].starts_with("ALTER") => *made = None,
            _ => {}
        }
        let next = 1.min(self.peers.len());
        self.peers.rotate_left(next);
        let mut look = RunningOracleCheck {
            ours: &mut self.ours,
            given: case.given.of_statement(&texts[0]),
            seen: Vec::new(),
            falsifies: self.falsifies,
        };
        let kind = match case.way {
            OracleKind::Peer => match self.peers.first_mut() {
                Some(peer) => {
                    let theirs = self.rewrite.apply(&subject[0].sql(self.style));
                    look.beside(peer, &texts[0], &theirs).await
                }
                None => None,
            },
            OracleKind::Paths => look.paths(&subject[0], &texts[1..]).await,
            OracleKind::Prepared => look.prepared(&subject[0]).await,
            OracleKind::Partition => look.partition(&texts).await,
            OracleKind::Counted => look.counted(&texts).await,
            OracleKind::Deleted => look.deleted(&texts).await,
            OracleKind::Checked => look.checked(&texts[0]).await,
            OracleKind::Altered => look.altered(&texts).await,
            OracleKind::Pushdown => {
                let kind = look.pushdown(&subject[0], &mut self.pushdown).await;
                kind.unwrap_or_else(Some)
            }
            OracleKind::Uncommitted => {
                let kind = look.uncommitted(&subject[0], &texts[1..]).await;
                look.ours.run("ROLLBACK").await;
                kind.unwrap_or_else(Some)
            }
        };
        self.our_outcome = look.seen.first().map(|(_, outcome)| outcome.clone());
        if let (None, Some(Outcome::Error { code, .. })) = (&kind, &self.our_outcome) {
            *self.refused.entry(*code).or_default() += 1;
        }
        self.is_peer_syntax_error = matches!(look.seen.get(1), Some((_, Outcome::Error { code: 1064, .. })));
        self.is_peer_gone = matches!(look.seen.get(1), Some((sql, Outcome::Broken(_))) if sql == OTHER);
        if self.is_peer_gone {
            self.made = None;
            return None;
        }
        kind.map(|kind| Difference {
            kind,
            seen: look.seen,
        })
    }
}

fn changes_rows(sql: &str) -> bool {
    ["INSERT", "REPLACE", "UPDATE", "DELETE"]
        .iter()
        .any(|word| sql.starts_with(word))
}

fn fails(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Error { .. })
}

/// Runs a statement on both servers. If a write fails on only one of them, it is rolled back on both.
async fn on_both(ours: &mut Client, peer: &mut Client, sql: &str, theirs: &str) -> (Outcome, Outcome) {
    if !changes_rows(sql) {
        // Ignore the affected row count of DDL, because it depends on the ALTER algorithm.
        let uncounted = |outcome| match outcome {
            Outcome::Done { .. } => Outcome::Done { affected: 0 },
            other => other,
        };
        let outcomes = tokio::join!(parameters::run(ours, sql), parameters::run(peer, theirs));
        return (uncounted(outcomes.0), uncounted(outcomes.1));
    }
    ours.run("BEGIN").await;
    peer.run("BEGIN").await;
    let outcomes = tokio::join!(parameters::run(ours, sql), parameters::run(peer, theirs));
    let end = match fails(&outcomes.0) == fails(&outcomes.1) {
        true => "COMMIT",
        false => "ROLLBACK",
    };
    ours.run(end).await;
    peer.run(end).await;
    outcomes
}

/// The state of one running check, including the outcomes recorded so far.
struct RunningOracleCheck<'a> {
    ours: &'a mut Client,
    given: ComparisonMode,
    seen: Vec<(String, Outcome)>,
    falsifies: bool,
}

/// A statement's outcome. `Err` describes an outcome that is a bug without any comparison.
type OutcomeOrBug = Result<Outcome, String>;

impl RunningOracleCheck<'_> {
    async fn ask(&mut self, sql: String) -> OutcomeOrBug {
        let outcome = self.ours.run(&sql).await;
        self.saw(sql, outcome)
    }

    fn saw(&mut self, sql: String, mut outcome: Outcome) -> OutcomeOrBug {
        if self.falsifies && self.seen.is_empty() {
            outcome = falsified(outcome);
        }
        self.seen.push((sql, outcome.clone()));
        match fault(&outcome) {
            Some(kind) => Err(kind),
            None => Ok(outcome),
        }
    }

    async fn beside(&mut self, peer: &mut Client, sql: &str, theirs: &str) -> Option<String> {
        let (ours, theirs) = on_both(self.ours, peer, sql, theirs).await;
        if self.ours.is_overworked_like(peer) {
            return None;
        }
        let ours = match self.saw(sql.to_owned(), ours) {
            Ok(outcome) => outcome,
            Err(kind) => return Some(kind),
        };
        self.seen.push((OTHER.into(), theirs.clone()));
        if let Some(kind) = difference(&ours, &theirs, self.given) {
            return Some(kind);
        }
        if matches!(ours, Outcome::Rows(_)) {
            return None;
        }
        let Outcome::Rows(tables) = self.ours.run(TABLES).await else {
            return Some("the tables cannot be listed".into());
        };
        for table in tables.into_iter().flatten().flatten() {
            let sql = format!("SELECT * FROM {table}");
            let (ours, theirs) = (self.ours.run(&sql).await, peer.run(&sql).await);
            if let Some(kind) = fault(&ours).or_else(|| difference(&ours, &theirs, ComparisonMode::ROWS)) {
                self.seen.push((sql, ours));
                self.seen.push((OTHER.into(), theirs));
                return Some(format!("the table afterwards: {kind}"));
            }
        }
        None
    }

    async fn paths(&mut self, query: &Tree, settings: &[String]) -> Option<String> {
        let plain = match self.ask(query.sql(Style::Plain)).await {
            Ok(outcome) => outcome,
            Err(kind) => return Some(kind),
        };
        let shown = self.seen.len();
        for style in [
            Style::NoIndex,
            Style::Index(0),
            Style::Index(1),
            Style::Index(2),
            Style::Straight,
        ] {
            let sql = query.sql(style);
            if sql == self.seen[shown - 1].0 {
                continue;
            }
            self.seen.truncate(shown);
            match self.ask(sql).await {
                Err(kind) => return Some(kind),
                // Skip this access path, because the hinted index was dropped by an ALTER or removed while
                // the test case was being minimized.
                Ok(Outcome::Error {
                    code: NO_SUCH_KEY, ..
                }) => {}
                Ok(outcome) => {
                    let kind = difference(&plain, &outcome, self.given);
                    if kind.is_some() {
                        return kind;
                    }
                }
            }
        }
        for settings in settings {
            self.seen.truncate(shown);
            if let Ok(Outcome::Error { code, .. }) = self.ask(settings.clone()).await {
                return Some(format!("the SET statement fails with error {code}"));
            }
            let answer = self.ask(query.sql(Style::Plain)).await;
            self.ours.run(DEFAULT_SETTINGS).await;
            let kind = match answer {
                Err(kind) => Some(kind),
                Ok(Outcome::Error {
                    code: OUT_OF_QUOTA, ..
                }) => None,
                Ok(outcome) => difference(&plain, &outcome, self.given),
            };
            if kind.is_some() {
                return kind;
            }
        }
        None
    }

    async fn prepared(&mut self, query: &Tree) -> Option<String> {
        let plain = match self.ask(query.sql(Style::Plain)).await {
            Ok(outcome) => outcome,
            Err(kind) => return Some(kind),
        };
        let (sql, literals) = query.with_parameters();
        let parameters: Vec<Value> = literals.iter().map(|literal| parameter(literal)).collect();
        // Execute with other values first, to check that the cached plan does not depend on the values that
        // it was built for.
        let others = parameters.iter().map(another).collect();
        if let Some(kind) = fault(&self.ours.execute(&sql, others).await) {
            return Some(kind);
        }
        let outcome = self.ours.execute(&sql, parameters).await;
        match self.saw(format!("{sql} -- with {}", literals.join(", ")), outcome) {
            Err(kind) => Some(kind),
            Ok(outcome) => {
                // Ignore trailing zeros, because a temporal function derives its result's fractional digits
                // from a literal argument, but cannot do so from a `?` parameter.
                let given = ComparisonMode {
                    zeros: false,
                    ..self.given
                };
                difference(&plain, &outcome, given)
            }
        }
    }

    async fn partition(&mut self, texts: &[String]) -> Option<String> {
        let [values, from, condition] = texts else {
            return None;
        };
        let whole = match self.ask(format!("SELECT {values} FROM {from}")).await {
            Ok(outcome) => outcome,
            Err(kind) => return Some(kind),
        };
        let mut parts = Vec::new();
        let mut errors = Vec::new();
        for form in [
            condition.clone(),
            format!("NOT ({condition})"),
            format!("({condition}) IS NULL"),
        ] {
            match self
                .ask(format!("SELECT {values} FROM {from} WHERE {form}"))
                .await
            {
                Ok(Outcome::Rows(rows)) => parts.extend(rows),
                Ok(error) => errors.push(error),
                Err(kind) => return Some(kind),
            }
        }
        match (errors.first(), errors.len()) {
            (None, _) => {}
            // The queries for the true, false and unknown rows all failed, so the predicate itself is
            // invalid.
            (_, 3) => return None,
            (Some(error), _) => return difference(&whole, error, self.given),
        }
        difference(&whole, &Outcome::Rows(parts), self.given)
    }

    async fn counted(&mut self, texts: &[String]) -> Option<String> {
        let [_, from, condition] = texts else { return None };
        let through = self.ask(format!("SELECT 1 FROM {from} WHERE {condition}")).await;
        let all = self
            .ask(format!("SELECT ({condition}) IS TRUE FROM {from}"))
            .await;
        match (through, all) {
            (Ok(through), Ok(Outcome::Rows(rows))) => {
                let is_true = |row: &Vec<Option<String>>| row[0].as_deref() == Some("1");
                let true_ones = rows.into_iter().filter(is_true).collect();
                difference(&through, &Outcome::Rows(true_ones), self.given)
            }
            (Ok(through), Ok(error)) => difference(&through, &error, self.given),
            (Err(kind), _) | (_, Err(kind)) => Some(kind),
        }
    }

    async fn deleted(&mut self, texts: &[String]) -> Option<String> {
        let [table, condition] = texts else { return None };
        let kept = self
            .ask(format!("SELECT * FROM {table} WHERE ({condition}) IS NOT TRUE"))
            .await;
        self.ours.run("BEGIN").await;
        let done = self.ask(format!("DELETE FROM {table} WHERE {condition}")).await;
        let left = self.ask(format!("SELECT * FROM {table}")).await;
        self.ours.run("ROLLBACK").await;
        match (kept, done, left) {
            // In strict mode, a failed value conversion aborts a DELETE but not a SELECT.
            (Ok(_), Ok(Outcome::Error { .. }), Ok(_)) => None,
            (Ok(kept), Ok(_), Ok(left)) => difference(&kept, &left, self.given),
            (Err(kind), ..) | (_, Err(kind), _) | (.., Err(kind)) => Some(kind),
        }
    }

    async fn checked(&mut self, sql: &str) -> Option<String> {
        if let Err(kind) = self.ask(sql.to_owned()).await {
            return Some(kind);
        }
        let Outcome::Rows(tables) = self.ours.run(TABLES).await else {
            return Some("the tables cannot be listed".into());
        };
        for table in tables.into_iter().flatten().flatten() {
            match self.ask(format!("ADMIN CHECK TABLE {table}")).await {
                Err(kind) => return Some(kind),
                Ok(Outcome::Error { code, .. }) => {
                    return Some(format!("ADMIN CHECK TABLE fails with error {code}"));
                }
                Ok(_) => {}
            }
        }
        None
    }

    async fn altered(&mut self, texts: &[String]) -> Option<String> {
        let [query, alteration] = texts else { return None };
        let before = match self.ask(query.clone()).await {
            Ok(outcome) => outcome,
            Err(kind) => return Some(kind),
        };
        if let Some(kind) = self.checked(alteration).await {
            return Some(kind);
        }
        match self.ask(query.clone()).await {
            Ok(after) => difference(&before, &after, self.given),
            Err(kind) => Some(kind),
        }
    }

    async fn uncommitted(&mut self, query: &Tree, texts: &[String]) -> Result<Option<String>, String> {
        let [kept, undone, settings @ ..] = texts else {
            return Ok(None);
        };
        let sql = query.sql(Style::Plain);
        self.ask("BEGIN".into()).await?;
        self.ask(kept.clone()).await?;
        let within = self.ask(sql.clone()).await?;
        self.ask("SAVEPOINT s".into()).await?;
        self.ask(undone.clone()).await?;
        let shown = self.seen.len();
        if let Some(kind) = self.paths(query, settings).await {
            return Ok(Some(kind));
        }
        self.seen.truncate(shown);
        self.ask("ROLLBACK TO s".into()).await?;
        if let Some(kind) = difference(&within, &self.ask(sql.clone()).await?, self.given) {
            return Ok(Some(kind));
        }
        if let Some(kind) = self.checked("COMMIT").await {
            return Ok(Some(kind));
        }
        Ok(difference(&within, &self.ask(sql).await?, self.given))
    }
}

/// Converts a literal to a parameter. Unquoted integers are sent as integers, and all other literals as
/// strings.
fn parameter(literal: &str) -> Value {
    let text = literal.trim_matches('\'');
    if text.len() == literal.len()
        && let Ok(number) = literal.parse::<u64>()
    {
        return match i64::try_from(number) {
            Ok(number) => Value::Int(number),
            Err(_) => Value::UInt(number),
        };
    }
    Value::Bytes(unescaped(text).into_bytes())
}

/// Returns a different parameter value of the same type.
fn another(parameter: &Value) -> Value {
    match parameter {
        Value::Int(number) => Value::Int(number ^ 1),
        Value::Bytes(text) => Value::Bytes(
            text.iter()
                .map(|byte| {
                    if *byte == b'0' {
                        b'1'
                    } else {
                        byte.to_ascii_uppercase()
                    }
                })
                .collect(),
        ),
        other => other.clone(),
    }
}
